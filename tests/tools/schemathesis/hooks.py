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


def sometimes(generated, known):
    """Replaces about half of all strings, always the same ones, with the name of something that exists."""
    if known is None or not isinstance(generated, str):
        return generated
    return known if zlib.crc32(generated.encode(errors="replace")) % 2 == 0 else generated


def with_known_names(value):
    if not isinstance(value, dict):
        return value
    return {field: sometimes(with_known_names(inner), KNOWN_FIELDS.get(field)) for field, inner in value.items()}


@schemathesis.hook
def before_call(_context, case, _kwargs):
    """Lets generated requests get past the 404, and keeps generated addresses out of the cluster."""
    if EXCLUDED.fullmatch(f"{case.method.upper()} {case.path}"):
        raise RuntimeError(f"{case.method} {case.path} must be left out by schemathesis.toml")
    case.body = with_known_names(case.body)
    case.query = with_known_names(case.query)
    case.path_parameters = with_known_names(case.path_parameters)
    if case.path_parameters and "id" in case.path_parameters:
        collection = case.path.split("/")[3]
        case.path_parameters["id"] = sometimes(case.path_parameters["id"], KNOWN_IDS.get(collection))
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
