"""ASGI middleware that lets only the requests through which the edge allows."""

import ipaddress
import logging
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, MutableMapping
from typing import Any, Literal
from urllib.parse import quote

from .admission import RESERVED, Admission, Caller, HttpRequest, admit
from .client import Client, EdgeUnreachable
from .hang_up import PatientConnection, Receive, Send
from .messages import ReserveFields
from .rechecks import Rechecks
from .replies import Refusal, refusal
from .running import RunningRequest

Scope = MutableMapping[str, Any]
App = Callable[[Scope, Receive, Send], Awaitable[None]]

_log = logging.getLogger("tollgate")
_BEARER = re.compile(rb"(^|,)\s*bearer\s", re.IGNORECASE)
_OWN_KEY = re.compile(rb"tg_(live|test)_")


def caller_of(scope: Mapping[str, Any]) -> Caller:
    """Returns the caller of an ASGI scope, or of a Starlette or FastAPI request or WebSocket."""
    caller = scope.get("tollgate")
    if not isinstance(caller, Caller):
        raise LookupError("This request did not pass through TollgateMiddleware.")
    return caller


class TollgateMiddleware:
    """Asks the edge about every HTTP request and WebSocket handshake.

    `fail` says what happens when no edge answers: "closed" responds with a 503, and "open" lets the request through
    without an identity. `reserve` returns the fields of a reservation for a request whose cost is known only at its
    end, and None for any other. `credential_headers` are removed before the application sees the request.
    A reserved request whose usage is incomplete learns only after `hang_up_wait` seconds that its client has gone.
    A stream or WebSocket ends when its caller is no longer accepted, which is checked every `recheck_every` seconds.
    """

    def __init__(
        self,
        app: App,
        *,
        client: Client,
        fail: Literal["closed", "open"] = "closed",
        reserve: Callable[[HttpRequest], ReserveFields | None] | None = None,
        credential_headers: Iterable[str] = ("authorization", "x-api-key"),
        hang_up_wait: float = 5.0,
        recheck_every: float = 2.0,
    ) -> None:
        if fail not in ("closed", "open"):
            raise ValueError('`fail` must be "closed" or "open".')
        if isinstance(credential_headers, str):
            raise ValueError("`credential_headers` must be a list of names.")
        if not 0 <= hang_up_wait <= 86_400:
            raise ValueError("`hang_up_wait` must be a number of seconds from 0 to 86400.")
        if not 0 <= recheck_every <= 86_400:
            raise ValueError("`recheck_every` must be a number of seconds up to 86400, or 0 for never.")
        self._app = app
        self._rechecks = Rechecks(client, recheck_every) if recheck_every else None
        self._hang_up_wait = hang_up_wait
        self._client = client
        self._fail = fail
        self._reserve = reserve
        self._credential_headers = {name.lower().encode() for name in credential_headers}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            return await self._app(scope, receive, send)
        if scope["type"] not in ("http", "websocket"):
            raise ValueError(f"TollgateMiddleware cannot check a connection of type {scope['type']!r}.")
        request = _describe(scope)
        outcome = await self._decide(request)
        if isinstance(outcome, Refusal):
            return await _refuse(scope, receive, send, outcome)

        if scope["type"] == "http" and outcome.caller.reservation is not None:
            connection = PatientConnection(receive, send, outcome.caller, self._hang_up_wait)
            receive, send = connection.receive, connection.send

        running = RunningRequest(self._client, outcome, send)
        visible = [header for header in request.headers if not self._is_hidden(*header, outcome.caller)]
        admitted = {**scope, "headers": visible + outcome.caller.headers(), "tollgate": outcome.caller}
        await running.run(lambda: self._app(admitted, receive, running.send), self._rechecks)

    async def _decide(self, request: HttpRequest) -> Admission | Refusal:
        try:
            return await admit(self._client, request, self._reserve(request) if self._reserve else None)
        except EdgeUnreachable as error:
            _log.warning("A request could not be checked, and fails %s. %s", self._fail, error)
        if self._fail == "open":
            return Admission(Caller(failed_open=True), [])
        return refusal("unavailable", "The request cannot be checked at the moment. Try again shortly.")

    def _is_hidden(self, name: bytes, value: bytes, caller: Caller) -> bool:
        # Other schemes of Authorization belong to the application.
        is_credential = name in self._credential_headers and (name != b"authorization" or _BEARER.search(value))
        # So does everything on a public route, apart from the keys that Tollgate made.
        if caller.customer is None and not caller.failed_open and not _OWN_KEY.search(value):
            is_credential = False
        return bool(is_credential or RESERVED.match(name))


def _describe(scope: Scope) -> HttpRequest:
    # Routers leave `raw_path` as it is when they pass a request to a mounted application.
    if raw_path := scope.get("raw_path"):
        path = raw_path.partition(b"?")[0].decode("latin-1")
    else:
        root, path = scope.get("root_path", ""), scope["path"]
        path = quote(path if f"{path}/".startswith(f"{root}/") else root + path, safe="/:@!$&'()*+,;=")
    try:
        client_ip = str(ipaddress.ip_address((scope.get("client") or [""])[0].partition("%")[0]))
    except ValueError:
        client_ip = None
    return HttpRequest(
        method=scope.get("method", "GET"),
        scheme="https" if scope.get("scheme") in ("https", "wss") else "http",
        path=path,
        query=scope.get("query_string", b"").decode("latin-1"),
        client_ip=client_ip,
        headers=[(name.lower(), value) for name, value in scope["headers"]],
    )


async def _refuse(scope: Scope, receive: Receive, send: Send, reply: Refusal) -> None:
    kind = "http.response"
    if scope["type"] == "websocket":
        if (await receive())["type"] != "websocket.connect":
            return
        if "websocket.http.response" not in (scope.get("extensions") or {}):
            # A server without this extension answers the handshake with a plain 403.
            return await send({"type": "websocket.close", "code": 1008})
        kind = "websocket.http.response"
    # WebSocket servers add the length themselves, and clients reject a response that has it twice.
    length = [(b"content-length", str(len(reply.body)).encode())] if scope["type"] == "http" else []
    await send({"type": f"{kind}.start", "status": reply.status, "headers": reply.headers + length})
    await send({"type": f"{kind}.body", "body": reply.body})
