"""Asks the edge whether the callers of running streams are still accepted, at a bounded rate."""

import math
import time
from dataclasses import dataclass
from weakref import WeakValueDictionary

import anyio

from .admission import Admission
from .client import Client, TollgateError

# The shortest time between two questions, so that streams leave the client's connections to new requests.
_SPACING = 0.02
_CREDENTIALS = (b"authorization", b"x-api-key")


@dataclass
class _Verdict:
    """The last answer about one credential at one address. All its streams share it."""

    reason: str | None = None
    asked_at: float = -math.inf
    due_at: float = -math.inf


class Rechecks:
    """The rechecks of one middleware."""

    def __init__(self, client: Client, interval: float) -> None:
        self._client = client
        self._interval = interval
        self._verdicts: WeakValueDictionary[object, _Verdict] = WeakValueDictionary()
        self._next_at = -math.inf

    async def refusal(self, admission: Admission, responding: anyio.Event) -> str:
        """Returns the reason once the caller of a response is no longer accepted."""
        admitted_at = time.monotonic()
        await anyio.sleep(self._interval)
        await responding.wait()
        verdict = self._verdicts.setdefault(_identity(admission), _Verdict())
        while True:
            if time.monotonic() >= verdict.due_at:
                await self._ask(admission, verdict)
            if verdict.reason is not None and verdict.asked_at > admitted_at:
                return verdict.reason
            await anyio.sleep(self._interval)

    async def _ask(self, admission: Admission, verdict: _Verdict) -> None:
        now = time.monotonic()
        turn = max(now, self._next_at)
        self._next_at, verdict.due_at = turn + _SPACING, math.inf
        try:
            await anyio.sleep(turn - now)
            asked_at = time.monotonic()
            verdict.reason = await self._client.recheck(admission.described)
            verdict.asked_at = asked_at
        except TollgateError:
            # A stream goes on while no edge answers.
            return
        finally:
            verdict.due_at = turn + self._interval


def _identity(admission: Admission) -> object:
    """What two requests have in common if the edge gives the same answer about both."""
    has_header = any(name in _CREDENTIALS for name, _ in admission.described)
    names = (b"x-forwarded-for", *(_CREDENTIALS if has_header else (b"cookie", b"x-forwarded-uri")))
    caller = admission.caller
    return caller.license, caller.key, caller.user, tuple(it for it in admission.described if it[0] in names)
