"""The admin calls, over HTTPS against `tollgate dev`."""

import asyncio
import traceback

import pytest
from conftest import DEADLINE

from tollgate_client import Admin, AdminError, ApprovalPending

WHY = {"reason": "a test"}


def run(edge, calls):
    async def connected():
        async with Admin(edge.admin_url, edge.admin_token, ca=edge.ca, timeout=DEADLINE) as admin:
            await calls(admin)

    asyncio.run(connected())


def test_a_back_end_manages_a_customer(edge):
    async def calls(admin):
        first, again = [
            await admin.sign_up({"id": "ann+1@x", "name": "Ann"}, {"plan": "shop"}, idempotency_key="ann", **WHY)
            for _ in range(2)
        ]
        assert first["credential"].startswith("tg_live_")
        assert (again["key"]["id"], again["credential"]) == (first["key"]["id"], None)
        license = first["license"]["id"]

        created = await admin.create_key(license, {"name": "second"}, **WHY)
        rotated = await admin.rotate_key(created["key"], overlap_ms=0, **WHY)
        assert rotated["credential"] not in (None, created["credential"])
        await admin.revoke_key(created["key"], **WHY)
        imported = [{"license": license, "sha256": f"{n:02x}" * 32} for n in range(1, 121)]
        await admin.request("POST", "/keys/import", {"keys": imported, **WHY})
        keys = await admin.keys(license)
        assert (len(keys), [key["name"] for key in keys if key["revoked"]]) == (122, ["second"])

        for _ in range(2):
            await admin.add_credits(license, "tokens", 500, expires="2099-01-01", idempotency_key="order-1", **WHY)
        left = {limit["name"]: limit["remaining"] for limit in (await admin.entitlements(license))["limits"]}
        assert left == {"calls": 1_000_000, "budget": 1_000_500}

        assert (await admin.change_plan(license, "back-office", on_switch="reset", **WHY))["plan"] == "back-office"
        later = await admin.change_plan(license, "shop", at="period-end", **WHY)
        assert (later["plan"], later["scheduled"]["plan"]) == ("back-office", "shop")
        paid = await admin.change_plan(license, "shop", new_period=True, billing_anchor="2027-01-20T14:37:00Z", **WHY)
        assert paid["terms"]["billing_anchor"] == 1_800_455_820_000
        assert "/portal#link=" in (await admin.create_portal_session("ann+1@x", allow=["usage"]))["url"]

    run(edge, calls)


def test_mistakes_and_pending_changes_are_raised(edge):
    async def calls(admin):
        with pytest.raises(AdminError, match="no license") as raised:
            await admin.entitlements("nobody")
        assert (raised.value.status, raised.value.problem["type"]) == (404, "/problems/not-found")
        with pytest.raises(ValueError, match="must not be empty"):
            await admin.keys("")
        with pytest.raises(TypeError, match="idempotencyKey"):
            await admin.add_credits("acme-shop", "tokens", 1, idempotencyKey="order-2", **WHY)
        await admin.request("PUT", "/approval-policy", {"kinds": ["plans"], **WHY})
        with pytest.raises(ApprovalPending):
            await admin.request("POST", "/plans", {"id": "later", **WHY})

    run(edge, calls)


def test_a_node_of_an_unknown_authority_is_not_trusted(edge):
    with pytest.raises(AdminError, match="CERTIFICATE_VERIFY_FAILED"):
        asyncio.run(Admin(edge.admin_url, edge.admin_token, timeout=DEADLINE).keys("acme-shop"))


def test_an_unknown_outcome_names_its_idempotency_key_and_no_token(dead_edge):
    admin = Admin(dead_edge, "tgadmin_secret", timeout=0.2)
    with pytest.raises(AdminError) as raised:
        asyncio.run(admin.revoke_key("abc", **WHY))
    assert raised.value.status == 0 and raised.value.idempotency_key and raised.value.__context__ is None
    assert "tgadmin_secret" not in "".join(traceback.format_exception(raised.value))
