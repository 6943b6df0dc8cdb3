"""Measures how long a check takes when the cluster is far from the edge, beside a Redis that is as far from nginx.

`cargo xtask distance` runs this. One client sends one check after another. The run fails if any is refused.
"""

import argparse
import itertools
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from ipaddress import IPv4Address
from pathlib import Path

from limiters import HOST, start_nginx_with_redis, start_tollgate
from relay import Relays

RATE, BURST = 200, 400
WARM_SECONDS, PAUSE_SECONDS = 3, 0.01


def measure(port: int, callers: Iterator[dict[str, str]], seconds: float) -> tuple[list[float], int]:
    """Returns the milliseconds of each check, and how many were refused."""
    times, refused, ends = [], 0, time.monotonic() + seconds
    with closing(HTTPConnection(HOST, port)) as connection:
        while (began := time.monotonic()) < ends:
            headers = {"X-Original-Method": "GET", "X-Original-URI": "/", **next(callers)}
            connection.request("GET", "/v1/auth/nginx", None, headers)
            answer = connection.getresponse()
            answer.read()
            times.append((time.monotonic() - began) * 1000)
            refused += answer.status != 200
            time.sleep(PAUSE_SECONDS)
    return times, refused


def compare(stack: ExitStack, binary: Path, round_trip_ms: int, seconds: float) -> int:
    """Prints the rows of one distance, and returns how many checks were refused."""
    directory, relays = Path(stack.enter_context(tempfile.TemporaryDirectory())), Relays(round_trip_ms)
    ours = start_tollgate(stack, directory, binary, 3, f'rate = "{RATE}/s", burst = {BURST}', relays.udp)
    peer = start_nginx_with_redis(stack, directory, RATE, BURST, relays.tcp)
    visitors = ({"X-Forwarded-For": str(IPv4Address("11.0.0.0") + it)} for it in itertools.count())
    cases: list[tuple[str, int, Iterator[dict[str, str]]]] = [
        ("Tollgate, a busy customer", ours.port, itertools.repeat({"Authorization": f"Bearer {ours.key}"})),
        ("Tollgate, ever new addresses", ours.port, visitors),
        (peer.name, peer.port, itertools.repeat({"X-Forwarded-For": "203.0.113.7"})),
    ]
    all_refused = 0
    for name, port, callers in cases:
        measure(port, callers, WARM_SECONDS)
        times, refused = measure(port, callers, seconds)
        p99 = statistics.quantiles(times, n=100, method="inclusive")[-1]
        print(f"{round_trip_ms:7} ms  {name:30}{len(times):7}{statistics.median(times):9.2f}{p99:9.2f}{refused:9}")
        all_refused += refused
    return all_refused


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--round-trip-ms", type=int, nargs="+", default=[0, 80, 200])
    parser.add_argument("--seconds", type=float, default=15, help="for each row")
    options = parser.parse_args()
    print(f"round trip  {'':30}{'checks':>7}{'p50 ms':>9}{'p99 ms':>9}{'refused':>9}")
    refused = 0
    for round_trip_ms in options.round_trip_ms:
        with ExitStack() as stack:
            refused += compare(stack, options.binary.resolve(), round_trip_ms, options.seconds)
    sys.exit(1 if refused else 0)


if __name__ == "__main__":
    main()
