"""Sends checks from ever new addresses to Tollgate, and to nginx with Lua and Redis, as fast as the machine can.

`cargo xtask visitors` runs this. The limiters take turns. Meanwhile one address keeps exceeding its limit, and a paying
customer keeps to its own. The run fails if Tollgate refuses a visitor or the customer, or admits too much of that address.
The same is then done with `/v1/limit`, for ever new identifiers and for one hot one.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path

from limiters import HOST, PACKAGES, Limiter, start_nginx_with_redis, start_tollgate

PATH = "/v1/auth/nginx"
CONNECTIONS, ROUND_SECONDS, ROUNDS_MIN = 64, 5, 3
BURST = 100
FIRST_ADDRESS = 11 << 24
ABUSER = {"X-Forwarded-For": "203.0.113.7"}
PAUSE_SECONDS = 0.02
HOT_PER_SECOND = 1_000_000
COLUMNS = f"{'allowed/s':>11}{'refused/s':>11}{'CPU µs':>8}{'p99 ms':>8}"


@dataclass
class Caller:
    """One caller beside the visitors, and what has become of its checks."""

    headers: dict[str, str]
    allowed: int = 0
    refused: int = 0

    def call(self, port: int, seconds: float) -> None:
        ends = time.monotonic() + seconds
        with closing(HTTPConnection(HOST, port)) as connection:
            while time.monotonic() < ends:
                connection.request("GET", PATH, None, {"X-Original-Method": "GET", "X-Original-URI": "/", **self.headers})
                answer = connection.getresponse()
                answer.read()
                self.allowed += answer.status == 200
                self.refused += answer.status != 200
                time.sleep(PAUSE_SECONDS)


@dataclass
class Trial:
    limiter: Limiter
    call: list[str] = field(default_factory=list)
    """The further arguments of limits.lua, if the trial is one of the plain rate limiter."""
    abuser: Caller = field(default_factory=lambda: Caller(ABUSER))
    customer: Caller = field(default_factory=lambda: Caller({}))
    address: int = FIRST_ADDRESS
    allowed: int = 0
    refused: int = 0
    seconds: float = 0
    cpu_seconds: float = 0
    p99_ms: list[float] = field(default_factory=list)

    def visit(self, seconds: int) -> list[int]:
        """Runs wrk, and returns the requests, microseconds, p99 in microseconds, and refusals."""
        name, path = ("limits.lua", "/v1/limit") if self.call else ("visits.lua", PATH)
        script, url = Path(__file__).with_name(name), f"http://{HOST}:{self.limiter.port}{path}"
        command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "--timeout", "10s", "-s", str(script), url]
        try:
            output = subprocess.check_output([*command, "--", str(self.address), *self.call], text=True)
        except OSError as error:
            sys.exit(f"Cannot run wrk: {error}. This needs the Debian packages {PACKAGES}.")
        *figures, failures, self.address = map(int, output.rpartition("result ")[2].split())
        if failures:
            sys.exit(f"{failures} requests to {self.limiter.name} got no answer.")
        return figures

    def measure_round(self) -> None:
        callers = [] if self.call else [self.abuser]
        if self.limiter.key:
            self.customer.headers["Authorization"] = f"Bearer {self.limiter.key}"
            callers.append(self.customer)
        before = self.limiter.cpu_seconds()
        with ThreadPoolExecutor() as pool:
            calls = [pool.submit(caller.call, self.limiter.port, ROUND_SECONDS) for caller in callers]
            requests, microseconds, p99_us, refused = self.visit(ROUND_SECONDS)
            for call in calls:
                call.result()
        self.cpu_seconds += self.limiter.cpu_seconds() - before
        self.allowed += requests - refused
        self.refused += refused
        self.seconds += microseconds / 1e6
        self.p99_ms.append(p99_us / 1000)

    def figures(self) -> str:
        calls = self.allowed + self.refused
        return (
            f"{self.limiter.name:18}{calls:10}{self.allowed / self.seconds:11.0f}{self.refused / self.seconds:11.1f}"
            f"{self.cpu_seconds / calls * 1e6:8.1f}{statistics.median(self.p99_ms):8.1f}"
        )


def measure_calls(title: str, limiters: list[Limiter], call: list[str]) -> int:
    """Measures one kind of call to the plain rate limiter. Returns how often Tollgate refused it or the customer."""
    trials = [Trial(limiter, call) for limiter in limiters]
    for trial in trials:
        trial.visit(2)
    for _ in range(ROUNDS_MIN):
        for trial in trials:
            trial.measure_round()
    print(f"\n/v1/limit, {title}\n{'':18}{'calls':>10}{COLUMNS}")
    for trial in trials:
        print(trial.figures())
    return trials[0].refused + trials[0].customer.refused


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--nodes", type=int, choices=[1, 3, 5], default=1, help="1 runs `tollgate standalone`")
    parser.add_argument("--visitors", type=int, default=1_000_000, help="go on until Tollgate has seen so many")
    parser.add_argument("--per-hour", type=int, default=6000, help=f"the rate of an address, with a burst of {BURST}")
    parser.add_argument("--quota", action="store_true", help=f"give an address {BURST} checks a month; implies --alone")
    parser.add_argument("--alone", action="store_true", help="leave out nginx and Redis")
    return parser.parse_args()


def main(stack: ExitStack, options: argparse.Namespace) -> None:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    per_second = 0 if options.quota else options.per_hour / 3600
    limit = f'quota = {BURST}, window = "month"' if options.quota else f'rate = "{options.per_hour}/h", burst = {BURST}'
    ours = Trial(start_tollgate(stack, directory, options.binary.resolve(), options.nodes, limit))
    trials = [ours]
    if not options.quota and not options.alone:
        trials.append(Trial(start_nginx_with_redis(stack, directory, per_second, BURST)))
    # An edge that has just started needs a moment to hear of the catalog.
    time.sleep(2)
    for trial in trials:
        trial.visit(2)
    idle = [trial.limiter.resident_bytes() for trial in trials]
    began = time.monotonic()
    while len(ours.p99_ms) < ROUNDS_MIN or ours.allowed + ours.refused < options.visitors:
        for trial in trials:
            trial.measure_round()
    bound = BURST + per_second * (time.monotonic() - began) * 1.01

    print(f"{limit}; nodes: {options.nodes}; {CONNECTIONS} connections; {len(ours.p99_ms)} rounds of {ROUND_SECONDS} s")
    print(f"{'':18}{'visitors':>10}{COLUMNS}{'MB':>7}{'B more each':>13}")
    for it, idle_bytes in zip(trials, idle, strict=True):
        visitors, resident = it.allowed + it.refused, it.limiter.resident_bytes()
        print(f"{it.figures()}{resident / 1e6:7.0f}{(resident - idle_bytes) / visitors:13.0f}")
    abuser, customer = ours.abuser, ours.customer
    print(f"Tollgate admitted {abuser.allowed} of the abuser's {abuser.allowed + abuser.refused}, of at most {bound:.0f}.")
    print(f"It refused {ours.refused} visitors, and {customer.refused} of {customer.allowed + customer.refused} paid checks.")

    limiters = [trial.limiter for trial in trials]
    stated = [str(BURST), "1mo"] if options.quota else [str(options.per_hour), "1h"]
    refused = measure_calls("ever new identifiers", limiters, ["1", *stated, str(BURST)])
    if limiters[1:]:
        (directory / "hot").mkdir()
        limiters[1] = start_nginx_with_redis(stack, directory / "hot", HOT_PER_SECOND, HOT_PER_SECOND)
    refused += measure_calls("one hot identifier", limiters, ["0", str(HOT_PER_SECOND), "1s", str(HOT_PER_SECOND)])
    if refused or ours.refused or customer.refused or abuser.allowed > bound:
        sys.exit(1)


if __name__ == "__main__":
    with ExitStack() as running:
        main(running, parse_arguments())
