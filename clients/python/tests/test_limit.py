"""The plain rate limiter, against a real edge."""

import anyio
import pytest
from conftest import DEADLINE

from tollgate_client import Client, EdgeError

LOGIN = {"namespace": "login", "identifier": "python@example.com", "limit": 2, "period": "15m"}


def test_limit_refund_and_reset(edge):
    async def main():
        async with Client(edge.url, timeout=DEADLINE) as client:
            assert [(await client.limit(**LOGIN))["allowed"] for _ in range(3)] == [True, True, False]
            await client.refund(**LOGIN)
            assert (await client.limit(**LOGIN, peek=True))["remaining"] == 1
            await client.reset(**LOGIN)
            batch = await client.limit_batch([LOGIN, {**LOGIN, "limit": 0}])
            assert (batch["allowed"], [it["remaining"] for it in batch["results"]]) == (False, [1, 0])
            with pytest.raises(EdgeError) as error:
                await client.limit(**{**LOGIN, "period": "soon"})
            assert (error.value.status, error.value.problem["field"]) == (400, "period")

    anyio.run(main)


def test_a_wait_may_outlast_the_timeout(edge):
    async def main():
        turn = {"namespace": "partner", "identifier": "python", "limit": 1, "period": "2s", "wait_ms": 60_000}
        async with Client(edge.url, timeout=0.5) as client:
            assert [(await client.limit(**turn))["allowed"] for _ in range(2)] == [True, True]

    anyio.run(main)
