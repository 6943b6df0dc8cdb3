"""The JSON bodies of the edge's HTTP API. docs/reference/http-api.md explains every field."""

from typing import Any, Literal, NotRequired, TypedDict


class RequestFields(TypedDict, total=False):
    """Describes a request to your API."""

    credential: str
    license: str
    method: str
    path: str
    url: str
    headers: dict[str, str]
    cost: int
    costs: dict[str, int]
    scopes: list[str]
    feature: str
    user: str
    attributes: dict[str, str]
    client_ip: str
    explain: bool


class CheckFields(RequestFields, total=False):
    """The body of a check."""

    peek: bool


class ReportFields(RequestFields, total=False):
    """The body of a report."""

    time: str
    """When the work was admitted, in RFC 3339."""


class ReserveFields(RequestFields, total=False):
    """The body of a reservation. Its costs are the most that the request can use."""

    ttl_ms: int
    partial: bool
    on_expiry: Literal["charge", "refund"]


class _LimitState(TypedDict):
    name: str
    kind: str
    limit: int
    remaining: int
    reset_ms: int | None


class Limit(_LimitState):
    """One limit of the caller's plan, as a decision shows it."""

    applies: bool


class Decision(TypedDict):
    """The answer to a check or a report. A refusal is a decision too, so read `allowed`."""

    allowed: bool
    verdict: str
    reason: str
    refused_by: NotRequired[str]
    overage: NotRequired[str]
    customer: str | None
    license: str | None
    plan: str | None
    environment: NotRequired[str | None]
    route: str | None
    detail: str | None
    limits: list[Limit]
    retry_after_ms: int | None
    revision: str
    stale_ms: int | None
    explain: NotRequired[list[str]]
    repeated: NotRequired[bool]


class Reserved(Decision):
    """The answer to a reservation. Both fields are None after a refusal and for a public route."""

    reserved: dict[str, int] | None
    reservation: str | None
    charge_on: NotRequired[str]
    """This is `success` if a request that fails is to be released."""
    private: NotRequired[bool]
    """True if the response is to be kept out of shared caches."""


class Extended(TypedDict):
    """The answer to an extension, with the units that are held now."""

    allowed: bool
    reason: str
    refused_by: NotRequired[str]
    reserved: dict[str, int]
    environment: NotRequired[str]


class Settled(TypedDict):
    """The units that were charged on the meter `requests`, and on each meter."""

    settled: int
    costs: NotRequired[dict[str, int]]
    environment: NotRequired[str | None]


class EntitledLimit(_LimitState):
    """One limit of the caller's plan, as the entitlements show it."""

    meter: str
    routes: list[str]
    overage: str
    overage_cap: int | None
    shadow: bool


class Entitlements(TypedDict):
    """What a key may do, and what remains of its limits."""

    customer: str
    license: str
    plan: str
    key: str | None
    environment: NotRequired[str]
    status: str
    expires: str | None
    expiry_reason: str | None
    scopes: list[str]
    features: dict[str, Any]
    seats: dict[str, int] | None
    limits: list[EntitledLimit]


class LimitFields(TypedDict):
    """A call of the plain rate limiter. A matching rule of the namespace wins over `limit` and `period`."""

    namespace: str
    identifier: str
    limit: NotRequired[int]
    period: NotRequired[str]
    burst: NotRequired[int]
    cost: NotRequired[int]
    peek: NotRequired[bool]
    wait_ms: NotRequired[int]
    """How long the call may wait for its turn."""


class LimitResult(TypedDict):
    """The answer of the plain rate limiter. `limit` and `remaining` are None under an unlimited rule."""

    allowed: bool
    reason: NotRequired[str]
    limit: int | None
    remaining: int | None
    retry_after_ms: int | None
    reset_ms: int


class LimitResults(TypedDict):
    """The answer to a batch. It is allowed if all of its calls are."""

    allowed: bool
    results: list[LimitResult]
