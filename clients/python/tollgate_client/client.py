"""The client of the edges' HTTP API."""

import math
import re
import uuid
from collections.abc import Mapping, Sequence
from typing import Any, Self, Unpack, cast

import anyio
import httpx

from .messages import (
    CheckFields,
    Decision,
    Entitlements,
    Extended,
    LimitFields,
    LimitResult,
    LimitResults,
    ReportFields,
    Reserved,
    ReserveFields,
    Settled,
)

PROBLEM_JSON = "application/problem+json"
# The problems after which a call is safe to repeat, and may then succeed.
_REPEATED = ("/problems/reservation-unreachable", "/problems/report-unconfirmed")


class TollgateError(Exception):
    """A call failed. The message never contains a credential."""


class EdgeUnreachable(TollgateError):
    """No edge answered in time. The edge may still have counted the request."""


class EdgeError(TollgateError):
    """The edge answered with an error. `problem` is its RFC 9457 document, or empty if it sent none."""

    def __init__(self, response: httpx.Response) -> None:
        self.response = response
        self.status = response.status_code
        self.problem: dict[str, Any] = _json(response) if is_problem(response) else {}
        super().__init__(f"The edge answered with status {self.status}. {self.problem.get('detail', '')}".strip())


def is_problem(response: httpx.Response) -> bool:
    """True if the body is an RFC 9457 document."""
    return bool(response.headers.get("content-type") == PROBLEM_JSON)


def _json(response: httpx.Response) -> dict[str, Any]:
    try:
        body = response.json()
    except ValueError:
        body = None
    if not isinstance(body, dict):
        raise EdgeUnreachable("The answer is not a JSON object. Check that the URL is an edge's.")
    return body


def _longest_wait(limits: Sequence[LimitFields]) -> float:
    """The seconds that the edge may hold these calls. It explains a `wait_ms` that is no number itself."""
    waits = (fields.get("wait_ms") for fields in limits)
    return max((wait / 1000 for wait in waits if isinstance(wait, int) and wait > 0), default=0)


class Client:
    """Calls the edge at `url`, which may be a load balancer. An attempt takes at most `timeout` seconds.

    A call is repeated only if the edge asks for that and it cannot count twice, for up to `repeat_for` seconds.
    """

    def __init__(self, url: str, *, timeout: float = 5.0, repeat_for: float = 30.0) -> None:
        if not re.match(r"https?://[^/]", url):
            raise ValueError("`url` must be an http or https URL, such as http://127.0.0.1:8081.")
        if not 0 < timeout < math.inf:
            raise ValueError("`timeout` must be a positive number of seconds.")
        if not 0 <= repeat_for < math.inf:
            raise ValueError("`repeat_for` must be a number of seconds, or 0.")
        self._repeat_for = repeat_for
        self._url = url.rstrip("/")
        self._timeout = timeout
        # A proxy that the environment names would see every key. A limit on connections would make
        # a burst of requests look like an outage of the edge.
        limits = httpx.Limits(max_connections=None, max_keepalive_connections=100)
        self._http = httpx.AsyncClient(trust_env=False, timeout=None, limits=limits)

    async def check(self, **fields: Unpack[CheckFields]) -> Decision:
        """Decides one request, and counts it if it is allowed."""
        return cast(Decision, await self._call("/v1/check", fields))

    async def report(self, *, idempotency_key: str | None = None, **fields: Unpack[ReportFields]) -> Decision:
        """Counts usage that has already happened. Reports of a license with the same `idempotency_key` count once."""
        if idempotency_key is None:
            return cast(Decision, await self._call("/v1/report", fields))
        if not re.fullmatch(r"[!-~]{1,255}", idempotency_key):
            raise ValueError("`idempotency_key` must consist of 1 to 255 printable ASCII characters, without spaces.")
        return cast(Decision, await self._call_again("/v1/report", fields, idempotency_key))

    async def reserve(self, **fields: Unpack[ReserveFields]) -> Reserved:
        """Holds units until `settle` or `release` is called, at any edge."""
        return cast(Reserved, await self._call("/v1/reserve", fields))

    async def extend(
        self, reservation: str, *, ttl_ms: int | None = None, costs: dict[str, int] | None = None
    ) -> Extended:
        """Gives a reservation more time, more units, or both."""
        body = dict(reservation=reservation, ttl_ms=ttl_ms, costs=costs)
        return cast(Extended, await self._call_again("/v1/extend", body, str(uuid.uuid4())))

    async def settle(self, reservation: str, costs: dict[str, int] | None = None) -> Settled:
        """Charges the real costs. Meters that `costs` does not name count as they were reserved."""
        body = dict(reservation=reservation, costs=costs or None)
        return cast(Settled, await self._call_again("/v1/settle", body))

    async def release(self, reservation: str) -> Settled:
        """Ends a reservation and charges nothing."""
        return cast(Settled, await self._call_again("/v1/release", dict(reservation=reservation)))

    async def limit(self, **fields: Unpack[LimitFields]) -> LimitResult:
        """Limits any string. With `wait_ms` it waits for its turn, and may take that much longer than `timeout`."""
        return cast(LimitResult, await self._call("/v1/limit", fields, wait=_longest_wait([fields])))

    async def limit_batch(self, limits: Sequence[LimitFields]) -> LimitResults:
        """Decides up to 100 limits, each by itself."""
        return cast(LimitResults, await self._call("/v1/limit", {"limits": list(limits)}, wait=_longest_wait(limits)))

    async def reset(self, **fields: Unpack[LimitFields]) -> None:
        """Gives an identifier its whole limit again. Pass the limit and the period of its calls."""
        await self._call("/v1/limit/reset", fields)

    async def refund(self, **fields: Unpack[LimitFields]) -> None:
        """Gives the `cost` of an allowed call back to its identifier."""
        await self._call("/v1/limit/refund", fields)

    async def entitlements(self, credential: str, *, header: str = "authorization") -> Entitlements:
        """Shows what a key may do. `header` must be one of the edge's `credential_headers`."""
        if not re.fullmatch(r"[!-~]+", credential):
            raise ValueError("`credential` must consist of printable ASCII characters.")
        headers = [(header.encode(), f"Bearer {credential}".encode())]
        return cast(Entitlements, await self._call("/v1/entitlements", None, headers))

    async def forward_auth(self, headers: Sequence[tuple[bytes, bytes]]) -> httpx.Response:
        """Asks `/v1/auth` as a gateway does, and returns the answer whatever its status is."""
        return await self._send("/v1/auth", None, headers)

    async def begin(self, headers: Sequence[tuple[bytes, bytes]]) -> httpx.Response:
        """Works like `forward_auth`. If the answer has a `Tollgate-Ticket`, pass that to `finish`."""
        return await self._send("/v1/auth?settles", None, headers)

    async def finish(self, ticket: str, status: int) -> None:
        """Tells the edge the status of a request whose route is charged only on success."""
        response = await self._send("/v1/auth/finish", dict(ticket=ticket, status=status), ())
        if not response.is_success:
            raise EdgeError(response)

    async def recheck(self, headers: Sequence[tuple[bytes, bytes]]) -> str | None:
        """The reason why the caller of a running request is no longer accepted, if there is one."""
        response = await self._send("/v1/auth/recheck", None, headers)
        is_refused = response.status_code in (401, 402, 403)
        return str(response.headers["x-tollgate-reason"]) if is_refused and is_problem(response) else None

    async def aclose(self) -> None:
        """Closes the connections to the edge."""
        await self._http.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _call_again(
        self, path: str, body: Mapping[str, object], idempotency_key: str | None = None
    ) -> dict[str, Any]:
        headers = [] if idempotency_key is None else [(b"idempotency-key", idempotency_key.encode())]
        deadline = anyio.current_time() + self._repeat_for
        while True:
            try:
                return await self._call(path, body, headers)
            except EdgeError as error:
                asked = error.response.headers.get("retry-after", "")
                pause = int(asked) if re.fullmatch(r"[0-9]{1,9}", asked) else 1
                if error.problem.get("type") not in _REPEATED or anyio.current_time() + pause >= deadline:
                    raise
            await anyio.sleep(pause)

    async def _call(
        self, path: str, body: Mapping[str, object] | None, headers: Sequence[tuple[bytes, bytes]] = (), wait: float = 0
    ) -> dict[str, Any]:
        response = await self._send(path, body, headers, wait)
        if response.status_code != 200:
            raise EdgeError(response)
        return _json(response)

    async def _send(
        self, path: str, body: Mapping[str, object] | None, headers: Sequence[tuple[bytes, bytes]], wait: float = 0
    ) -> httpx.Response:
        request = httpx.Request("GET" if body is None else "POST", self._url + path, headers=headers, json=body)
        try:
            with anyio.fail_after(self._timeout + wait):
                return await self._http.send(request)
        except TimeoutError:
            message = f"The edge did not answer within {self._timeout + wait} s."
        except httpx.RequestError as error:
            message = f"The edge cannot be reached ({type(error).__name__})."
        # This is raised outside the handlers, because httpx's exception holds the request with its key.
        raise EdgeUnreachable(message)
