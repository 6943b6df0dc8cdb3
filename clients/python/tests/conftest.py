"""Runs `tollgate dev` and uvicorn on free loopback ports. TOLLGATE_BIN names the binary."""

import json
import os
import socket
import subprocess
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest
import uvicorn

# Only a hang takes this many seconds.
DEADLINE = 120
CATALOG = Path(__file__).parents[2] / "testdata" / "catalog.toml"


def until(look):
    deadline = time.monotonic() + DEADLINE
    while not (found := look()):
        assert time.monotonic() < deadline, "The condition was not met in time."
        time.sleep(0.02)
    return found


@pytest.fixture(scope="session")
def edge(tmp_path_factory):
    program = os.environ["TOLLGATE_BIN"]
    env = {name: value for name, value in os.environ.items() if not name.startswith("TOLLGATE_")}
    options = {"cwd": tmp_path_factory.mktemp("dev"), "env": env, "stdout": subprocess.PIPE, "text": True}

    def create_key(license, *more):
        words = ["key", "create", "--license", license, "--reason", "a test", "--output", "json"]
        done = subprocess.run([program, *words, *more], **options)
        return done.returncode == 0 and json.loads(done.stdout)

    words = ["dev", "--catalog", CATALOG, "--listen", "127.0.0.1:0", "--proxy-listen", "127.0.0.1:0"]
    with subprocess.Popen([program, *words, "--output", "json"], **options) as dev:
        try:
            printed = "{"
            assert dev.stdout.readline() == "{\n", "tollgate dev did not start."
            while (line := dev.stdout.readline()) not in ("}\n", ""):
                printed += line
            key = until(lambda: create_key("acme-shop"))
            greeting = json.loads(printed + "}")
            yield SimpleNamespace(
                url="http://" + greeting["http"],
                admin_url="https://localhost:" + greeting["admin"].split(":")[-1],
                admin_token=greeting["console"].split("#token=")[1],
                ca=str(options["cwd"] / ".tollgate/tls/ca.pem"),
                key=key["credential"],
                create_key=lambda license: until(lambda: create_key(license)),
                revoke=lambda key: subprocess.run([program, "key", "revoke", key, "--reason", "a test"], **options),
                key_id=key["key"],
                test_key=until(lambda: create_key("acme-shop", "--environment", "test"))["credential"],
                signing=until(lambda: create_key("acme-shop", "--signing", "hmac-sha256")),
                suspended=until(lambda: create_key("acme-suspended"))["credential"],
            )
        finally:
            dev.kill()


@pytest.fixture
def serve():
    """Serves an ASGI application, and returns its address."""
    with ExitStack() as stack:

        def start(app, **options):
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            config = uvicorn.Config(app, log_config=None, lifespan="on", timeout_keep_alive=DEADLINE, **options)
            server = uvicorn.Server(config)
            thread = threading.Thread(target=server.run, args=([listener],), daemon=True)
            address = f"127.0.0.1:{listener.getsockname()[1]}"
            thread.start()
            stack.callback(thread.join, DEADLINE)
            stack.callback(setattr, server, "should_exit", True)
            until(lambda: server.started)
            return address

        yield start


@pytest.fixture(params=["refuses", "is silent"])
def dead_edge(request):
    """The URL of a port of our own, on which no edge answers."""
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        if request.param == "is silent":
            port.listen()
        yield f"http://127.0.0.1:{port.getsockname()[1]}"
