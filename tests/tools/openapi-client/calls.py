"""Generates a client from ./openapi.json, and makes a back end's calls with it.

Usage: TOLLGATE_TOKEN=... calls.py URL
"""

import importlib
import os
import subprocess
import sys
import typing
from pathlib import Path
from typing import Any

Path("generator.json").write_text('{"post_hooks": []}')
OPTIONS = "--path openapi.json --meta none --config generator.json --output-path generated --fail-on-warning"
subprocess.run([sys.executable, "-m", "openapi_python_client", "generate", *OPTIONS.split()], check=True)
sys.path.insert(0, ".")
CLIENT = importlib.import_module("generated").AuthenticatedClient(sys.argv[1], token=os.environ["TOLLGATE_TOKEN"])
OPERATIONS = {
    file.stem: importlib.import_module(".".join(file.with_suffix("").parts))
    for file in Path("generated/api").glob("*/[a-z]*.py")
}


def call(operation: str, *path: str, **body: object) -> Any:
    """Sends a request with the generated types, and returns the parsed answer."""
    send = OPERATIONS[operation].sync_detailed
    arguments = {}
    if body:
        hint = typing.get_type_hints(send)["body"]
        arguments["body"] = (typing.get_args(hint) or [hint])[0].from_dict({**body, "reason": "a test"})
    response = send(*path, client=CLIENT, **arguments)
    assert response.status_code in (200, 201) and response.parsed is not None, (operation, response.content)
    return response.parsed


for plan in ("first", "second"):
    call("post_plans", id=plan, limit=[{"name": "monthly", "quota": 100, "window": "month"}])
signed_up = call("post_signups", customer={"id": "ann", "name": "Ann"}, license={"plan": "first"})
assert signed_up.customer.name == "Ann" and signed_up.credential.startswith("tg_live_")
assert call("post_keys_by_id_rotate", signed_up.key.id, overlap_ms=0).credential != signed_up.credential
assert call("post_keys", license="ann").credential.startswith("tg_live_")
assert call("patch_licenses_by_id", "ann", plan="second").former_plans[0].plan == ["first", None]
call("post_credits", license="ann", meter="requests", units=50)
assert call("get_licenses_by_id_entitlements", "ann").limits[0].remaining == 150
assert "/portal#link=" in call("post_portal_sessions", customer="ann").url

call("post_anonymous", license="ann")
assert any(key.caller for key in call("get_keys").keys)
for listing in ("customers", "licenses", "plans", "routes", "credits", "statements", "summaries", "audit", "status"):
    call(f"get_{listing}")
