"""Relays on loopback that delay everything by half of a round trip in each direction."""

import asyncio
import threading
from collections.abc import Callable
from typing import cast

from limiters import HOST


class Datagrams(asyncio.DatagramProtocol):
    """Passes datagrams on between one client and a port."""

    def __init__(self, target: int, delay: float) -> None:
        self.target, self.delay = (HOST, target), delay
        self.client: tuple[str, int] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        if addr != self.target:
            self.client = addr
        to = self.client if addr == self.target else self.target
        asyncio.get_running_loop().call_later(self.delay, self.transport.sendto, data, to)


class Relays:
    """Each method starts a relay to a port, and returns the relay's own port."""

    def __init__(self, round_trip_ms: int) -> None:
        self.delay = round_trip_ms / 2000
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def udp(self, target: int) -> int:
        start = self.loop.create_datagram_endpoint(lambda: Datagrams(target, self.delay), (HOST, 0))
        transport, _ = asyncio.run_coroutine_threadsafe(start, self.loop).result()
        return int(transport.get_extra_info("sockname")[1])

    def tcp(self, target: int) -> int:
        async def serve(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
            from_server, to_server = await asyncio.open_connection(HOST, target)
            await asyncio.gather(self.copy(from_client, to_server.write), self.copy(from_server, to_client.write))

        server = asyncio.run_coroutine_threadsafe(asyncio.start_server(serve, HOST, 0), self.loop).result()
        return int(server.sockets[0].getsockname()[1])

    async def copy(self, reader: asyncio.StreamReader, write: Callable[[bytes], None]) -> None:
        while data := await reader.read(65536):
            self.loop.call_later(self.delay, write, data)
