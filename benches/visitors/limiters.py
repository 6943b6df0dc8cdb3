"""Starts the two limiters of the comparison on free ports of this machine, and reads their CPU time and memory."""

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

HOST = "127.0.0.1"
PACKAGES = "nginx libnginx-mod-http-lua lua-nginx-redis redis-server wrk"
START_SECONDS = 30
CATALOG = """
anonymous = {{ license = "public" }}
customer = [{{ id = "public" }}, {{ id = "acme" }}]
license = [{{ id = "public", customer = "public", plan = "public" }}, {{ id = "acme", customer = "acme", plan = "pro" }}]
[[plan]]
id = "public"
limit = [{{ name = "each", per = "ip", {limit}, after_crash = "refund" }}]
[[plan]]
id = "pro"
limit = [{{ name = "monthly", quota = 10_000_000, window = "month" }}, {{ name = "rate", rate = "200/s", burst = 400 }}]
"""

Detour = Callable[[int], int]
"""Given the port of a node or of Redis, returns the port at which the edge or nginx reaches it."""


@dataclass
class Limiter:
    name: str
    port: int
    pids: list[int]
    key: str | None = None
    """The key of a paying customer."""

    def processes(self) -> list[Path]:
        children = (Path(f"/proc/{pid}/task/{pid}/children").read_text().split() for pid in self.pids)
        return [Path(f"/proc/{pid}") for pid in [*self.pids, *(child for some in children for child in some)]]

    def cpu_seconds(self) -> float:
        fields = [(process / "stat").read_text().rpartition(")")[2].split() for process in self.processes()]
        return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")

    def resident_bytes(self) -> int:
        return sum(int((it / "statm").read_text().split()[1]) for it in self.processes()) * os.sysconf("SC_PAGE_SIZE")


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


def start(stack: ExitStack, directory: Path, *command: str | Path) -> int:
    try:
        process = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    except OSError as error:
        sys.exit(f"Cannot run {command[0]}: {error}. This needs the Debian packages {PACKAGES}.")
    stack.enter_context(process)
    stack.callback(process.terminate)
    return process.pid


def wait_for(port: int) -> None:
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex((HOST, port)) == 0:
                return
        time.sleep(0.05)
    sys.exit(f"Nothing listens on port {port}.")


def start_tollgate(
    stack: ExitStack, directory: Path, binary: Path, nodes: int, limit: str, detour: Detour = int
) -> Limiter:
    """Starts `tollgate standalone`, or so many nodes and one edge. `limit` has the fields of the limit per address."""
    http, *ports = free_ports(1 + 3 * nodes)
    quic, admin, metrics = (",".join(map(str, ports[at::3])) for at in range(3))
    os.environ.update(
        TOLLGATE_ADDR=",".join(f"{HOST}:{port}" for port in ports[1::3]),
        TOLLGATE_TLS_DIR=str(directory / "files/admin"),
        TOLLGATE_LOG="warn",
        TOLLGATE_EDGE__HTTP__ALLOW_LIMITS="true",
        TOLLGATE_EDGE__HTTP__LISTEN=f"{HOST}:{http}",
    )

    def run(arguments: str) -> str:
        return subprocess.check_output([binary, "--output", "json", *arguments.split()], cwd=directory, text=True)

    kind = "--standalone" if nodes == 1 else f"--cluster visitors --edge a --journal-dir {directory}"
    run(
        f"cluster init --dir files {kind} --node {','.join([HOST] * nodes)} --data-dir {directory} "
        f"--quic-port {quic} --admin-port {admin} --metrics-port {metrics}"
    )
    if nodes == 1:
        pids = [start(stack, directory, binary, "standalone", "--config", "files/server/tollgate-server.toml")]
    else:
        configs = sorted(directory.glob("files/node-*/node.toml"))
        pids = [start(stack, directory, binary, "server", "--config", config) for config in configs]
        edge = directory / "files/edge-a/edge.toml"
        for port in ports[::3]:
            edge.write_text(edge.read_text().replace(f'{HOST}:{port}"', f'{HOST}:{detour(port)}"'))
        pids.append(start(stack, directory, binary, "edge", "--config", edge))
    run("status --wait")
    (directory / "catalog.toml").write_text(CATALOG.format(limit=limit))
    run("apply -f catalog.toml --reason benchmark")
    key = json.loads(run("key create --license acme --reason benchmark"))["credential"]
    wait_for(http)
    return Limiter("Tollgate", http, pids, key)


def start_nginx_with_redis(
    stack: ExitStack, directory: Path, per_second: float, burst: int, detour: Detour = int
) -> Limiter:
    """Starts nginx with one worker for each core, and a Redis that writes nothing to disk."""
    http, redis = free_ports(2)
    (directory / "limiter.lua").write_text(Path(__file__).with_name("limiter.lua").read_text())
    (directory / "nginx.conf").write_text(
        f"""load_module /usr/lib/nginx/modules/ndk_http_module.so;
        load_module /usr/lib/nginx/modules/ngx_http_lua_module.so;
        daemon off; pid nginx.pid; error_log stderr; worker_processes auto;
        events {{ worker_connections 4096; }}
        http {{
            access_log off;
            keepalive_requests 1000000000;
            init_by_lua_block {{ limiter = dofile('{directory}/limiter.lua') }}
            server {{
                listen {HOST}:{http} reuseport;
                location / {{ content_by_lua_block {{ limiter({detour(redis)}, {per_second}, {burst}) }} }}
            }}
        }}"""
    )
    pids = [
        start(stack, directory, "redis-server", "--bind", HOST, "--port", str(redis), "--save", ""),
        start(stack, directory, "/usr/sbin/nginx", "-p", directory, "-c", "nginx.conf"),
    ]
    wait_for(redis)
    wait_for(http)
    return Limiter("nginx, Lua, Redis", http, pids)
