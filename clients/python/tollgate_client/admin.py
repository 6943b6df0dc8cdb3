"""The calls of the admin API that an application's back end needs."""

import math
import re
import ssl
import uuid
from collections.abc import Mapping
from typing import Any, Self, Unpack, cast
from urllib.parse import quote, urlencode

import anyio
import httpx

from . import admin_messages as api
from .client import TollgateError


class AdminError(TollgateError):
    """A call failed. `status` is 0 if no node answered, and `problem` is the RFC 9457 document, if there is one.

    With a status of 0 or from 500 on, a change may have been made. Repeat it with this `idempotency_key`.
    """

    def __init__(self, message: str, status: int, problem: dict[str, Any], idempotency_key: str | None) -> None:
        super().__init__(message)
        self.status = status
        self.problem = problem
        self.idempotency_key = idempotency_key


class ApprovalPending(TollgateError):
    """The change request `change` waits for a second person. A new key's `credential` works once it is approved."""

    def __init__(self, change: int, credential: str | None) -> None:
        super().__init__(f"Change request {change} waits for approval.")
        self.change = change
        self.credential = credential


def _segment(name: str) -> str:
    if name in ("", ".", ".."):
        raise ValueError("An id must not be empty, `.` or `..`.")
    return quote(name, safe="")


def _header(name: str, value: str) -> str:
    if not re.fullmatch(r"[!-~]+", value):
        raise ValueError(f"`{name}` must consist of printable ASCII characters, without spaces.")
    return value


def _given(**fields: object) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}


class Admin:
    """Calls the node at `url` with an admin token. `ca` is the path of the cluster's `ca.pem`. No call is repeated."""

    def __init__(self, url: str, token: str, *, ca: str | None = None, timeout: float = 25.0) -> None:
        if not re.match(r"https?://[^/]", url):
            raise ValueError("`url` must be an http or https URL, such as https://localhost:8082.")
        if not 0 < timeout < math.inf:
            raise ValueError("`timeout` must be a positive number of seconds.")
        self._url = url.rstrip("/") + "/admin/v1"
        self._timeout = timeout
        self._http = httpx.AsyncClient(
            headers={"authorization": "Bearer " + _header("token", token)},
            verify=ssl.create_default_context(cafile=ca),
            trust_env=False,
            timeout=None,
            # A node serves 16 connections for each token, and closes each after a minute, which could hit a call.
            limits=httpx.Limits(max_connections=16, max_keepalive_connections=0),
        )

    async def sign_up(
        self,
        customer: api.NewCustomer,
        license: api.NewLicense,
        key: api.NewKey | None = None,
        **change: Unpack[api.Change],
    ) -> api.SignedUp:
        """Creates a customer, a license and a key: either all three or none."""
        body = _given(customer=customer, license=license, key=key)
        return cast(api.SignedUp, await self._change("POST", "/signups", body, change))

    async def keys(self, license: str) -> list[api.Key]:
        """Lists all keys of a license, including the revoked ones."""
        keys: list[api.Key] = []
        path, after = f"/keys?license={_segment(license)}", ""
        while True:
            page = await self.request("GET", path + after)
            keys += page["keys"]
            if page["next"] is None:
                return keys
            after = "&" + urlencode({"after": page["next"]})

    async def create_key(
        self, license: str, key: api.NewKey | None = None, **change: Unpack[api.Change]
    ) -> api.KeySecret:
        """Creates a key, whose secret is in this answer only."""
        return cast(api.KeySecret, await self._change("POST", "/keys", {**(key or {}), "license": license}, change))

    async def rotate_key(
        self, key: str, *, overlap_ms: int | None = None, **change: Unpack[api.Change]
    ) -> api.KeySecret:
        """Gives a key a new secret. The old one works for `overlap_ms`, which is one day by default."""
        path = f"/keys/{_segment(key)}/rotate"
        return cast(api.KeySecret, await self._change("POST", path, _given(overlap_ms=overlap_ms), change))

    async def revoke_key(self, key: str, **change: Unpack[api.Change]) -> None:
        """Ends a key for good."""
        await self._change("POST", f"/keys/{_segment(key)}/revoke", {}, change)

    async def change_plan(
        self,
        license: str,
        plan: str,
        *,
        on_switch: api.OnSwitch | None = None,
        at: str | None = None,
        status: str | None = None,
        new_period: bool | None = None,
        billing_anchor: str | None = None,
        **change: Unpack[api.Change],
    ) -> api.License:
        """Moves a license to another plan: now, or `at` a date, a time or `period-end`.

        `new_period` ends the running billing period now, and `billing_anchor` is a time on whose day and
        hour periods renew. These two and `status` cannot be combined with `at`.
        """
        fields = _given(
            plan=plan, on_switch=on_switch, at=at, status=status, new_period=new_period, billing_anchor=billing_anchor
        )
        body: Mapping[str, object] = fields if at is None else {"scheduled": fields}
        return cast(api.License, await self._change("PATCH", f"/licenses/{_segment(license)}", body, change))

    async def add_credits(
        self,
        license: str,
        meter: str,
        units: int,
        *,
        expires: str | None = None,
        order: str | None = None,
        **change: Unpack[api.Change],
    ) -> api.Credit:
        """Adds prepaid units, once for each `order` of the license. This needs the role `billing` or `admin`."""
        body = _given(license=license, meter=meter, units=units, expires=expires, order=order)
        return cast(api.Credit, await self._change("POST", "/credits", body, change))

    async def entitlements(self, license: str) -> api.LicenseEntitlements:
        """Shows what a license may do, and what it has left."""
        return cast(api.LicenseEntitlements, await self.request("GET", f"/licenses/{_segment(license)}/entitlements"))

    async def create_portal_session(
        self, customer: str, *, allow: list[api.PortalArea] | None = None, return_url: str | None = None
    ) -> api.PortalLink:
        """Creates a link that signs a customer in to the portal once."""
        body = _given(customer=customer, allow=allow, return_url=return_url)
        return cast(api.PortalLink, await self.request("POST", "/portal-sessions", body))

    async def revoke_portal_sessions(self, customer: str) -> int:
        """Signs a customer out of the portal everywhere, and returns how many sessions and links have ended."""
        return int((await self.request("POST", "/portal-sessions/revoke", {"customer": customer}))["changed"])

    async def request(
        self, method: str, path: str, body: Mapping[str, object] | None = None, *, idempotency_key: str | None = None
    ) -> dict[str, Any]:
        """Makes any other call. `path` is the part after `/admin/v1`."""
        headers = {} if idempotency_key is None else {"idempotency-key": _header("idempotency_key", idempotency_key)}
        response, cause = None, ""
        try:
            with anyio.fail_after(self._timeout):
                response = await self._http.request(method, self._url + path, json=body, headers=headers)
        except (TimeoutError, httpx.RequestError) as error:
            cause = str(error) if isinstance(error, httpx.ConnectError) else type(error).__name__
        # This is raised outside the handler, because httpx's exception holds the request with its token.
        if response is None:
            raise AdminError(f"No node answered ({cause}).", 0, {}, idempotency_key)
        status = response.status_code
        try:
            answer = response.json()
        except ValueError:
            answer = None
        if not isinstance(answer, dict):
            raise AdminError(f"The answer has status {status}, and is not a JSON object.", status, {}, idempotency_key)
        if status == 202 and "change" in answer:
            raise ApprovalPending(answer["change"], answer.get("credential"))
        if not response.is_success:
            message = f"The node answered with status {status}. {answer.get('detail', '')}".strip()
            raise AdminError(message, status, answer, idempotency_key)
        return answer

    async def aclose(self) -> None:
        """Closes the connections to the node."""
        await self._http.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _change(self, method: str, path: str, body: Mapping[str, object], change: api.Change) -> dict[str, Any]:
        # A misspelled `idempotency_key` must not be ignored.
        if change.keys() - {"idempotency_key"} != {"reason"}:
            raise TypeError(f"Expected `reason` and optionally `idempotency_key`, but got {sorted(change)}.")
        key = change.get("idempotency_key", str(uuid.uuid4()))
        return await self.request(method, path, {**body, "reason": change["reason"]}, idempotency_key=key)
