"""Asks the edge about one HTTP request, and turns the answer into an admission or a refusal."""

import re
from dataclasses import dataclass, field, replace

import httpx

from .client import Client, EdgeError, EdgeUnreachable, is_problem
from .messages import ReserveFields
from .replies import Headers, Refusal, bad_request, encoded, rate_limit_headers, refusal

# The limits of an edge of any release, less some room for the headers that the HTTP client adds.
_HEADERS_MAX = 96
_HEADER_BYTES_MAX = 60 * 1024

# Some frameworks read an underscore or a dot in a header's name as a hyphen.
RESERVED = re.compile(rb"x[-_.]tollgate[-_.]")
_METHOD_OVERRIDE = re.compile(rb"x[-_.](http[-_.]method([-_.]override)?|method[-_.]override)")
# These describe the client's connection or body, or are set by the middleware alone.
_NOT_FORWARDED = re.compile(
    rb"connection|keep-alive|proxy-connection|te|trailer|transfer-encoding|upgrade|expect|host|content-length"
    rb"|x-forwarded-(method|uri|proto|host|for|content-length)"
)
_NAME = re.compile(rb"[-!#$%&'*+.^_`|~0-9a-z]+")
_CONTROL = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_HOST = re.compile(r"[-\w.:\[\]]+", re.ASCII)
_FOR_THE_CLIENT = re.compile(rb"(x-)?ratelimit(-.+)?|x-tollgate-overage")
_OF_A_REFUSAL = re.compile(
    rb"(x-)?ratelimit(-.+)?|x-tollgate-.+|content-type|cache-control|retry-after|x-should-retry|www-authenticate"
)


@dataclass(frozen=True)
class HttpRequest:
    """A request as the client sent it. `path` is not decoded, and includes any mount point."""

    method: str
    scheme: str
    path: str
    client_ip: str | None
    query: str = field(repr=False)
    headers: Headers = field(repr=False)

    def header(self, name: str) -> str:
        """The values of a header, joined with commas, or an empty string."""
        wanted = name.lower().encode()
        return ", ".join(value.decode("latin-1") for found, value in self.headers if found == wanted)

    @property
    def target(self) -> str:
        """The path with the query."""
        return f"{self.path}?{self.query}" if self.query else self.path


@dataclass(frozen=True)
class Caller:
    """Who made a request. `customer` is None on a public route, and if the middleware failed open."""

    customer: str | None = None
    license: str | None = None
    plan: str | None = None
    key: str | None = None
    """The key's public id, which is safe to log."""
    user: str | None = None
    scopes: tuple[str, ...] = ()
    overage: str | None = None
    """The name of the quota that this request went beyond."""
    failed_open: bool = False
    """True if no edge answered, so that nothing is known about the caller."""
    reservation: str | None = None
    reserved: dict[str, int] = field(default_factory=dict)
    usage: dict[str, int] = field(default_factory=dict)
    """The handler puts the real costs of a reserved request here, by meter."""
    environment: str | None = None
    """Either `live` or `test`. A test key is never billed, so do the real work only for `live`."""

    def headers(self) -> Headers:
        """The X-Tollgate-* headers that a gateway would give the application."""
        names = ("customer", "license", "plan", "key", "environment", "user", "overage")
        values = {name: getattr(self, name) for name in names}
        values["scopes"] = " ".join(self.scopes)
        return encoded({f"x-tollgate-{name}": value for name, value in values.items() if value})


@dataclass(frozen=True)
class Admission:
    """The request may reach the application."""

    caller: Caller
    response_headers: Headers
    is_private: bool = False
    """True if the response is to be kept out of shared caches."""
    is_free_on_failure: bool = False
    ticket: str | None = None
    """What the edge needs, with the response's status, if the request has no reservation and may be free."""
    described: Headers = field(default_factory=list, repr=False)
    """The request as the edge is asked about it."""


async def admit(client: Client, request: HttpRequest, reserve: ReserveFields | None) -> Admission | Refusal:
    """Decides a request. Raises EdgeUnreachable only for failures that the request's sender cannot cause."""
    described = {
        "x-forwarded-method": request.method,
        "x-forwarded-uri": request.target,
        "x-forwarded-proto": request.scheme,
        "x-forwarded-host": request.header("host"),
        "x-forwarded-for": request.client_ip,
        "x-forwarded-content-length": request.header("content-length"),
    }
    passed = [(name, value) for name, value in request.headers if not _NOT_FORWARDED.fullmatch(name)]
    passed += [(name.encode(), value.encode("latin-1", "replace")) for name, value in described.items() if value]
    passed = [(name, value.strip(b" \t")) for name, value in passed if not RESERVED.match(name)]
    # Such a request would break the connection to the edge, which must not count as an outage.
    if len(passed) > _HEADERS_MAX or sum(len(name) + len(value) + 4 for name, value in passed) > _HEADER_BYTES_MAX:
        return bad_request("The request's headers are too many or too long.", 431)
    if any(not _NAME.fullmatch(name) or _CONTROL.search(value) for name, value in passed):
        return bad_request("A header of the request contains a character that is not allowed.")
    if reserve is not None:
        outcome = await _reserve(client, request, reserve)
        # The application has named the caller itself, so the request's headers may say nothing about it.
        is_named = "credential" in reserve or "license" in reserve or "headers" in reserve
        return outcome if isinstance(outcome, Refusal) or is_named else replace(outcome, described=passed)

    answer = await client.begin(passed)
    if answer.status_code != 200 or answer.headers.get("tollgate-allowed") != "true":
        return _relayed(answer)
    found = {name.removeprefix("x-tollgate-"): value for name, value in answer.headers.items()}
    caller = Caller(
        customer=found.get("customer"),
        license=found.get("license"),
        plan=found.get("plan"),
        key=found.get("key"),
        environment=found.get("environment"),
        user=found.get("user"),
        scopes=tuple(found.get("scopes", "").split()),
        overage=found.get("overage"),
    )
    return Admission(
        caller,
        _selected(answer, _FOR_THE_CLIENT),
        is_private="tollgate-private" in answer.headers,
        ticket=answer.headers.get("tollgate-ticket"),
        described=passed,
    )


async def _reserve(client: Client, request: HttpRequest, own: ReserveFields) -> Admission | Refusal:
    # Forward auth refuses these headers, but /v1/reserve does not look for them.
    for name, value in request.headers:
        if _METHOD_OVERRIDE.fullmatch(name) and value.decode("latin-1").upper() not in ("", request.method):
            detail = "This API does not accept a header that overrides the method. "
            return refusal("insufficient_scope", detail + "Send the request with the method that it needs.")

    # Only a signature needs the URL and the cookies. A Host with a slash in it must not change the path.
    host = request.header("host")
    is_signed = bool(request.header("signature-input") and _HOST.fullmatch(host)) and "#" not in request.target
    names = {name.decode("latin-1") for name, _ in request.headers if not RESERVED.match(name)}
    headers = {name: request.header(name) for name in names if is_signed or name != "cookie"}
    fields: ReserveFields = {"method": request.method, "headers": headers, "client_ip": request.client_ip or ""}
    if is_signed:
        fields["url"] = f"{request.scheme}://{host}{request.target}"
    else:
        fields["path"] = request.path
    fields.update(own)
    try:
        decision = await client.reserve(**fields)
    except EdgeError as error:
        if error.problem.get("type") == "/problems/shutting-down":
            raise EdgeUnreachable("The edge is shutting down.") from None
        return _relayed(error.response)
    if "allowed" not in decision:
        raise EdgeUnreachable("The answer is not a decision. Check that the URL is an edge's.")
    if not decision["allowed"]:
        return refusal(decision["reason"], decision["detail"], decision)

    caller = Caller(
        customer=decision["customer"],
        license=decision["license"],
        plan=decision["plan"],
        environment=decision.get("environment"),
        user=own.get("user"),
        overage=decision.get("overage"),
        reservation=decision["reservation"],
        reserved=decision["reserved"] or {},
    )
    overage = {"x-tollgate-overage": caller.overage} if caller.overage else {}
    return Admission(
        caller,
        encoded(rate_limit_headers(decision) | overage),
        is_private=decision.get("private", False),
        is_free_on_failure=decision.get("charge_on") == "success",
    )


def _relayed(answer: httpx.Response) -> Refusal:
    if answer.is_client_error or (answer.is_server_error and is_problem(answer)):
        return Refusal(answer.status_code, _selected(answer, _OF_A_REFUSAL), answer.content)
    raise EdgeUnreachable(f"The answer with status {answer.status_code} is not an edge's.")


def _selected(answer: httpx.Response, names: re.Pattern[bytes]) -> Headers:
    return [(name.lower(), value) for name, value in answer.headers.raw if names.fullmatch(name.lower())]
