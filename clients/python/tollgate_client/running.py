"""An admitted request while the application serves it: its response, its revocation, and its settlement."""

import logging
import re
from collections.abc import Awaitable, Callable

import anyio

from .admission import Admission
from .client import Client, TollgateError
from .hang_up import Message, Send
from .rechecks import Rechecks
from .replies import Headers

_log = logging.getLogger("tollgate")
_RESPONSE_STARTS = ("http.response.start", "websocket.accept", "websocket.http.response.start")
_DECIDES_CACHING = re.compile(rb"(^|,)\s*((private|public|no-store)\s*(,|$)|s-maxage=)", re.IGNORECASE)


class StreamEnded(TollgateError):
    """A response was cut off, because its caller is no longer accepted."""


class RunningRequest:
    """Stands between the application and the server's `send`."""

    def __init__(self, client: Client, admission: Admission, send: Send) -> None:
        self._client = client
        self._admission = admission
        self._send = send
        # The edge takes 0 for a client that left before the response, which is charged.
        self._status = 0
        self._responding = anyio.Event()
        self._has_hung_up = False
        self._is_complete = False
        self._ended_for: str | None = None

    async def send(self, message: Message) -> None:
        """Notes how far the response is, and adds the edge's headers to its start."""
        if self._ended_for is not None:
            raise StreamEnded(f"Tollgate ended the response, for the reason {self._ended_for}.")
        if message["type"] in _RESPONSE_STARTS:
            self._status = message.get("status", 101)
            self._responding.set()
            message = {**message, "headers": self._completed(list(message.get("headers") or ()))}
        elif message["type"] == "websocket.close" or (
            message["type"].endswith(".body") and not message.get("more_body")
        ):
            # A WebSocket that is closed before it is accepted gets a 403.
            self._status, self._is_complete = self._status or 403, True
        try:
            await self._send(message)
        except OSError:
            self._has_hung_up = True
            raise

    async def run(self, serve: Callable[[], Awaitable[None]], rechecks: Rechecks | None) -> None:
        """Runs the application until it ends or its caller is no longer accepted, and settles the request."""
        failure: Exception | None = None
        try:
            async with anyio.create_task_group() as group:
                if rechecks and self._admission.caller.customer and self._admission.described:
                    group.start_soon(self._watch, rechecks, group.cancel_scope)
                try:
                    await serve()
                except Exception as error:
                    # The task group would wrap it, and the application's own handlers would not know it.
                    failure = error
                group.cancel_scope.cancel()
        finally:
            # A request that was cancelled must be settled too. The client's time limits still apply.
            with anyio.CancelScope(shield=True):
                await self._settle(failure)
        if self._ended_for is not None and self._status == 101:
            await self._send({"type": "websocket.close", "code": 1008, "reason": self._ended_for})
        elif self._ended_for is not None:
            # Only an exception makes every server close the connection without the last chunk.
            raise StreamEnded(f"Tollgate ended the response, for the reason {self._ended_for}.")
        elif failure is not None:
            raise failure

    def _completed(self, headers: Headers) -> Headers:
        is_decided = any(name.lower() == b"cache-control" and _DECIDES_CACHING.search(value) for name, value in headers)
        is_private = self._admission.is_private and self._status != 101 and not is_decided
        return headers + self._admission.response_headers + ([(b"cache-control", b"private")] if is_private else [])

    async def _watch(self, rechecks: Rechecks, scope: anyio.CancelScope) -> None:
        reason = await rechecks.refusal(self._admission, self._responding)
        if not self._is_complete:
            self._ended_for = reason
            scope.cancel()

    async def _settle(self, failure: Exception | None) -> None:
        admission, caller = self._admission, self._admission.caller
        # A client that hangs up makes the application fail too, and must not get its request for free.
        is_hang_up = self._has_hung_up or type(failure).__name__.endswith("Disconnect")
        has_failed = failure is not None and not (is_hang_up or self._is_complete or self._ended_for)
        status = 500 if has_failed and self._status != 101 else self._status
        try:
            if admission.ticket is not None:
                await self._client.finish(admission.ticket, status)
            elif caller.reservation is not None and admission.is_free_on_failure and status >= 400:
                await self._client.release(caller.reservation)
            elif caller.reservation is not None:
                await self._client.settle(caller.reservation, caller.usage)
        except TollgateError as error:
            _log.warning("A reservation could not be settled, and is left to expire. %s", error)
