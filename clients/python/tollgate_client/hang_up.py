"""Lets a response go on for a while after its client has gone, so that it can still report its usage."""

from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

import anyio
import anyio.lowlevel

from .admission import Caller

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]


class PatientConnection:
    """Hides a hang-up from the application for up to `wait` seconds, if its caller's usage is incomplete.

    Frameworks stop a streamed response as soon as they learn of a hang-up. A client could then take its answer, leave
    before the usage is set, and pay only what was reserved.
    """

    def __init__(self, receive: Receive, send: Send, caller: Caller, wait: float) -> None:
        self._receive = receive
        self._send = send
        self._caller = caller
        self._wait = wait
        self._deadline: float | None = None
        self._is_complete = False

    async def receive(self) -> Message:
        """Returns the next message, and delays one that says that the client has gone."""
        message = await self._receive()
        if message["type"] == "http.disconnect" and (seconds := self._time_left()) > 0:
            await anyio.sleep(seconds)
        return message

    async def send(self, message: Message) -> None:
        """Sends a message, or discards it if the client has gone."""
        try:
            await self._send(message)
        except OSError:
            if self._time_left() <= 0:
                raise
        if message["type"] == "http.response.body" and not message.get("more_body"):
            self._is_complete = True
        elif self._deadline is not None:
            # Sending no longer waits for anything, and must not keep other requests from running.
            await anyio.lowlevel.checkpoint()

    def _time_left(self) -> float:
        """Notes that the client has gone, and returns for how long that is still hidden."""
        if self._deadline is None:
            self._deadline = anyio.current_time() + self._wait
        return 0 if self._is_complete or _has_reported(self._caller) else self._deadline - anyio.current_time()


def _has_reported(caller: Caller) -> bool:
    """True if the caller's usage is not empty and has every reserved meter."""
    # The edge adds one unit of `requests` to a reservation by itself, and handlers do not report that.
    awaited = {meter for meter, units in caller.reserved.items() if meter != "requests" or units > 1}
    return bool(caller.usage) and awaited <= caller.usage.keys()
