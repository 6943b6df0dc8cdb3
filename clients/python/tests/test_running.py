"""What the middleware does while a request runs and when it ends."""

import asyncio

import anyio
import httpx
import pytest
from conftest import DEADLINE, until
from fastapi import FastAPI, Response, WebSocket
from fastapi.responses import StreamingResponse
from test_asgi import HTTP, always, ask, open_socket
from websockets.exceptions import ConnectionClosed

from tollgate_client import Client, TollgateMiddleware
from tollgate_client.admission import Admission, Caller
from tollgate_client.rechecks import Rechecks


class Counting(Client):
    """Counts the requests that were settled in any way."""

    ended = 0

    async def _send(self, path, *rest):
        response = await super()._send(path, *rest)
        self.ended += path in ("/v1/auth/finish", "/v1/release", "/v1/settle")
        return response


def application(client, **options):
    api = FastAPI()
    api.add_middleware(TollgateMiddleware, client=client, recheck_every=0.05, **options)

    @api.get("/api/job/broken")
    def broken():
        def words():
            yield "one\n"
            raise FileNotFoundError

        return StreamingResponse(words())

    @api.get("/api/job/{status}")
    def job(status: int, caching: str = "max-age=60"):
        if not status:
            raise RuntimeError("The handler failed.")
        return Response(status_code=status, headers={"cache-control": caching})

    @api.get("/api/chat/endless")
    def endless():
        async def words():
            yield "one\n"
            await asyncio.Event().wait()

        return StreamingResponse(words())

    @api.websocket("/api/chat/socket")
    async def socket(websocket: WebSocket):
        await websocket.accept()
        await websocket.receive()

    return api


@pytest.mark.parametrize("reserve", [None, always])
def test_a_failure_is_free_and_a_success_is_private(edge, serve, reserve):
    client = Counting(edge.url, timeout=DEADLINE)
    api = f"http://{serve(application(client, reserve=reserve))}/api/job"
    key = {"X-API-Key": edge.create_key("acme-jobs")["credential"]}
    with pytest.raises(httpx.RemoteProtocolError):
        ask(f"{api}/broken", key)
    until(lambda: client.ended == 1)
    for number, (path, status, caching) in enumerate(
        [("0", 500, None), ("404?caching=public", 404, "public"), ("200", 200, "max-age=60, private")], 2
    ):
        response = ask(f"{api}/{path}", key)
        assert (response.status_code, response.headers.get("cache-control")) == (status, caching)
        until(lambda number=number: client.ended == number)
    assert ask(f"{api}/200", key).status_code == 429


def test_streams_end_when_their_key_is_revoked(edge, serve):
    address = serve(application(Client(edge.url, timeout=DEADLINE)))
    key = edge.create_key("acme-shop")
    headers = {"X-API-Key": key["credential"]}
    socket = open_socket(address, headers)
    with HTTP.stream("GET", f"http://{address}/api/chat/endless", headers=headers) as response:
        lines = response.iter_lines()
        assert next(lines) == "one"
        edge.revoke(key["key"])
        with pytest.raises(httpx.RemoteProtocolError):
            next(lines)
    with pytest.raises(ConnectionClosed, match="credential_revoked"):
        socket.recv(DEADLINE)


def test_the_streams_of_one_key_share_their_rechecks():
    class Refusing:
        asked = 0

        async def recheck(self, headers):
            self.asked += 1
            return "credential_revoked"

    async def watch_all(client):
        rechecks, responding = Rechecks(client, 0.5), anyio.Event()
        responding.set()
        admission = Admission(Caller(customer="acme"), [], described=[(b"x-api-key", b"a")])
        return await asyncio.gather(*(rechecks.refusal(admission, responding) for _ in range(200)))

    client = Refusing()
    assert set(asyncio.run(watch_all(client))) == {"credential_revoked"}
    assert client.asked < 20
