"""Guards an ASGI application with the installed wheel, and prints its answers. The arguments are an edge and a key."""

import asyncio
import sys

import httpx
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.types import Receive, Scope, Send
from tollgate_client import Client, TollgateMiddleware, caller_of


async def name_the_customer(scope: Scope, receive: Receive, send: Send) -> None:
    await PlainTextResponse(caller_of(Request(scope)).customer)(scope, receive, send)


async def main(edge: str, key: str) -> None:
    guarded = TollgateMiddleware(name_the_customer, client=Client(edge, timeout=60))
    async with httpx.AsyncClient(transport=httpx.ASGITransport(guarded), base_url="http://api.test") as api:
        print("python", (await api.get("/hello")).status_code)
        allowed = await api.get("/hello", headers={"Authorization": f"Bearer {key}"})
        print("python", allowed.status_code, allowed.text)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
