"""The client against a real edge."""

import asyncio
import traceback

import pytest
from conftest import DEADLINE

from tollgate_client import Client, EdgeError, EdgeUnreachable


async def decided(call):
    """Repeats a call while a busy machine makes the edge answer `unavailable`."""
    async with asyncio.timeout(DEADLINE):
        while True:
            if (answer := await call())["reason"] != "unavailable":
                return answer


def test_every_endpoint(edge):
    async def story():
        async with Client(edge.url, timeout=DEADLINE) as client:
            chat = {"credential": edge.key, "method": "POST", "path": "/api/chat/1"}
            assert (await decided(lambda: client.check(**chat)))["customer"] == "acme"
            assert (await decided(lambda: client.check(**chat | {"credential": ""})))["reason"] == "credential_missing"
            assert (await decided(lambda: client.report(credential=edge.key, costs={"tokens": 3})))["allowed"]
            assert (await client.entitlements(edge.key))["scopes"] == ["orders:read"]

            held = (await decided(lambda: client.reserve(**chat)))["reservation"]
            assert (await decided(lambda: client.extend(held, costs={"tokens": 5})))["reserved"]["tokens"] == 505
            settled = await client.settle(held, {"tokens": 7})
            assert settled == {"settled": 1, "costs": {"requests": 1, "tokens": 7}, "environment": "live"}
            with pytest.raises(EdgeError) as raised:
                await client.settle(held)
            assert (raised.value.status, raised.value.problem["type"]) == (404, "/problems/no-such-reservation")

            held = (await decided(lambda: client.reserve(**chat)))["reservation"]
            assert await client.release(held) == {"settled": 0, "environment": "live"}

    asyncio.run(story())


def test_an_outage_is_an_error_without_the_key(edge, dead_edge):
    async def check():
        async with Client(dead_edge, timeout=0.05) as client:
            await client.check(credential=edge.key)

    with pytest.raises(EdgeUnreachable) as raised:
        asyncio.run(check())
    assert raised.value.__context__ is None
    assert edge.key not in "".join(traceback.format_exception(raised.value))


def test_bad_settings_are_named():
    with pytest.raises(ValueError, match="`url`"):
        Client("edge:8081")
    with pytest.raises(ValueError, match="`timeout`"):
        Client("http://127.0.0.1", timeout=0)
