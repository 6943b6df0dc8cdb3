"""The requests and answers of the admin calls. Answers have further fields, which the OpenAPI document lists."""

from typing import Any, Literal, NotRequired, Required, TypedDict

OnSwitch = Literal["keep", "prorate", "reset"]
PortalArea = Literal["usage", "keys", "statements"]


class Change(TypedDict):
    """What every change takes. Changes with the same `idempotency_key` are made once."""

    reason: str
    idempotency_key: NotRequired[str]


class NewCustomer(TypedDict, total=False):
    id: Required[str]
    name: str
    metadata: dict[str, str]
    time_zone: str
    billing_day: int


class NewLicense(TypedDict, total=False):
    plan: Required[str]
    id: str
    plan_version: int
    status: str
    expires: str
    seats: int
    billing_anchor: str


class NewKey(TypedDict, total=False):
    name: str
    environment: Literal["live", "test"]
    metadata: dict[str, str]
    scopes: list[str]
    expires: str
    allow_ip: list[str]


class Customer(TypedDict):
    id: str
    name: str | None
    metadata: dict[str, str]


class License(TypedDict):
    id: str
    customer: str
    plan: str
    status: str
    scheduled: NotRequired[dict[str, Any]]
    warnings: NotRequired[list[str]]


class Key(TypedDict):
    id: str
    name: str | None
    license: str
    environment: str
    revoked: bool
    suspended: bool
    last_used_ms: int | None


class SignedUp(TypedDict):
    """`credential` is None in the answer to a repeated call, because secrets are not stored."""

    customer: Customer
    license: License
    key: Key
    credential: str | None


class KeySecret(TypedDict):
    """`key` is the public id. `credential` is None in the answer to a repeated call."""

    key: str
    credential: str | None


class Credit(TypedDict):
    id: int
    units: int
    expires_at_ms: int | None
    order: NotRequired[str]
    repeated: NotRequired[bool]


class EntitledLimit(TypedDict):
    name: str
    kind: Literal["quota", "rate", "permits"]
    meter: str
    per: str
    limit: int
    used: int | None
    remaining: int | None
    reset_ms: int | None


class LicenseEntitlements(TypedDict):
    """`refused` says why all requests are refused, if they are."""

    customer: str
    license: str
    plan: str
    status: str
    refused: str | None
    scopes: list[str]
    features: dict[str, bool | int | str]
    limits: list[EntitledLimit]


class PortalLink(TypedDict):
    url: str
    expires_ms: int
