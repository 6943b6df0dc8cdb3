"""The client against a real edge."""

import asyncio
import traceback
from datetime import UTC, datetime

import pytest
from conftest import DEADLINE
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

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
            work = {"credential": edge.key, "costs": {"tokens": 3}, "time": datetime.now(UTC).isoformat()}
            assert (await client.report(**work, idempotency_key="job-1"))["allowed"]
            assert (await client.report(**work, idempotency_key="job-1"))["repeated"]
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


def test_only_a_call_that_the_edge_asks_for_is_repeated(serve):
    keys, problems = [], []

    async def answer(request):
        keys.append(request.headers.get("idempotency-key"))
        if not problems:
            return JSONResponse({"allowed": True})
        problem = {"type": f"/problems/{problems.pop()}"}
        return JSONResponse(problem, 503, {"retry-after": "0"}, "application/problem+json")

    url = "http://" + serve(Starlette(routes=[Route("/v1/{endpoint}", answer, methods=["POST"])]))

    def attempts(call, problem, repeat_for=DEADLINE):
        """The key of each attempt of a call that the edge refuses twice, and whether the call succeeded."""

        async def run():
            async with Client(url, timeout=DEADLINE, repeat_for=repeat_for) as client:
                await call(client)

        keys[:], problems[:] = [], [problem] * 2
        try:
            asyncio.run(run())
        except EdgeError:
            return list(keys), False
        return list(keys), True

    unreachable = "reservation-unreachable"
    assert attempts(lambda client: client.settle("r"), unreachable) == ([None] * 3, True)
    assert attempts(lambda client: client.release("r"), unreachable) == ([None] * 3, True)
    first, second = (attempts(lambda client: client.extend("r", ttl_ms=1), unreachable)[0] for _ in range(2))
    assert first == [first[0]] * 3 and first[0] not in (None, second[0])
    assert attempts(lambda client: client.settle("r"), unreachable, repeat_for=0) == ([None], False)
    assert attempts(lambda client: client.report(idempotency_key="e1"), "report-unconfirmed") == (["e1"] * 3, True)
    assert attempts(lambda client: client.report(), "report-unconfirmed") == ([None], False)
    assert attempts(lambda client: client.settle("r"), "busy") == ([None], False)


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
    with pytest.raises(ValueError, match="`repeat_for`"):
        Client("http://127.0.0.1", repeat_for=-1)
