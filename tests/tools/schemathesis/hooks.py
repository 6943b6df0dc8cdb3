"""Hooks and checks for running schemathesis against a `tollgate dev` with the sample catalog."""

import re
import time
import zlib

import requests
import schemathesis

# schemathesis.toml leaves these operations out, and says why.
EXCLUDED = re.compile(r"(POST|PUT|PATCH) /admin/v1/(nodes|nodes/.id./remove|(sinks|webhooks|identity-providers)(/.id.)?)")

# What exists in the cluster, by the name of a field and by the collection in a path.
KNOWN_FIELDS = {"customer": "acme", "license": "acme-free", "plan": "free", "meter": "requests", "period": "2020-01"}
KNOWN_IDS = {"customers": "globex", "licenses": "globex-pro", "plans": "pro", "routes": "export"}

# Only a hang takes this long.
PATIENCE_SECONDS = 60


def checksum(value):
    return zlib.crc32(ascii(value).encode())


def plausible(value):
    """Gives the fields of a generated object valid names, and drops its reason and its empty strings."""
    if isinstance(value, list):
        return [plausible(inner) for inner in value]
    if not isinstance(value, dict):
        return value
    fields = {}
    for field, inner in value.items():
        if not isinstance(inner, str):
            fields[field] = plausible(inner)
        elif field in KNOWN_FIELDS:
            fields[field] = KNOWN_FIELDS[field]
        elif field in ("id", "name", "user"):
            fields[field] = f"generated-{checksum(value)}"
        elif inner and field != "reason":
            fields[field] = inner
    return fields


@schemathesis.hook
def before_call(_context, case, _kwargs):
    """Lets generated requests reach the ledger, and keeps generated addresses out of the cluster."""
    if EXCLUDED.fullmatch(f"{case.method.upper()} {case.path}"):
        raise RuntimeError(f"{case.method} {case.path} must be left out by schemathesis.toml")
    # Nearly every generated request would be refused for its first name or header. Two in three, always
    # the same ones, are therefore corrected. The others are sent as they were generated.
    body = case.body if isinstance(case.body, dict) else None
    if checksum([body, case.query, case.path_parameters]) % 3:
        case.body, case.query = plausible(case.body), plausible(case.query)
        for header in ("If-Match", "Idempotency-Key"):
            (case.headers or {}).pop(header, None)
        known = {**KNOWN_FIELDS, "id": KNOWN_IDS.get(case.path.split("/")[3])}
        for name, value in (case.path_parameters or {}).items():
            case.path_parameters[name] = known.get(name) or value
    # An edge would fetch the signing keys of an identity provider.
    if isinstance(case.body, dict) and isinstance(case.body.get("file"), dict):
        case.body["file"].pop("identity_provider", None)
    elif isinstance(case.body, dict) and isinstance(case.body.get("file"), list):
        case.body["file"] = []


@schemathesis.check
def no_lasting_server_error(_context, response, _case):
    """Fails on any 5xx. A busy machine can cause a 503 or 504, so those must first persist."""
    status, deadline = response.status_code, time.monotonic() + PATIENCE_SECONDS
    while status in (503, 504) and time.monotonic() < deadline:
        time.sleep(0.2)
        with requests.Session() as session:
            status = session.send(response.request, allow_redirects=False).status_code
    if status >= 500:
        raise AssertionError(f"the node answered {status}")
