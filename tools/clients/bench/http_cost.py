#!/usr/bin/env python3
"""Measure what the HTTP gateway costs, in alternating rounds on one cluster of the example `payments`.

The figures are the time that it adds to the C client's p50 for a lone transfer, its rate with many sessions as a fraction of
its rate for /healthz, and the subscriptions that the nodes count while many callers follow one stream. Each is the median of
the rounds. The first tenth of a round's latencies is warm-up.
"""

import argparse
import contextlib
import json
import resource
import statistics
import subprocess
import tempfile
import time
from http.client import HTTPResponse
from pathlib import Path

from closed_loop import PACKAGE, build_c, positive
from cluster import DATA_DIR, PATIENCE_S, Cluster
from http_gateway import Caller, Gateway, subscribers

TRANSFER = {"Transfer": {"from": "1", "to": "1", "amount": "1"}}
# The same command as the service encodes it.
TRANSFER_BYTES = "\x01\x01\x01\x01"


def latencies_ns(*command: str | Path) -> list[int]:
    latencies = [int(line) for line in subprocess.check_output(command).split()]
    if not latencies:
        raise SystemExit("no request was answered within a round; raise --seconds")
    return latencies


def p50_us(latencies: list[int]) -> float:
    return statistics.median(latencies[len(latencies) // 10 :]) / 1000


class Loads:
    """Each method measures one round."""

    def __init__(self, options: argparse.Namespace, cluster: Cluster, gateway: Gateway, built: Path) -> None:
        self.options = options
        self.cluster = cluster
        self.gateway = gateway
        self.caller = gateway.caller("alice", "--valid-for=1d")
        self.native = build_c("closed_loop", options.profile, built)
        self.load = built / "http_load"
        subprocess.run(["cc", "-O2", PACKAGE / "bench/http_load.c", "-o", self.load], check=True)
        self.caller.call("PUT", f"{self.caller.session()}/commands/1", {"Open": {"account": 1, "balance": 1}})

    def request(self, paths: list[str]) -> list[int]:
        arguments = [self.gateway.port, self.caller.token, json.dumps(TRANSFER), self.options.seconds, *paths]
        return latencies_ns(self.load, *map(str, arguments))

    def send(self, sessions: int) -> list[int]:
        paths = [self.caller.session() for _ in range(sessions)]
        latencies = self.request(paths)
        for path in paths:
            self.caller.call("DELETE", path)
        return latencies

    def native_p50_us(self) -> float:
        return p50_us(latencies_ns(self.native, self.cluster.client_file, str(self.options.commands), TRANSFER_BYTES))

    def http_p50_us(self) -> float:
        return p50_us(self.send(1))

    def floor_per_s(self) -> float:
        return len(self.request(["/healthz"] * self.options.sessions)) / float(self.options.seconds)

    def http_per_s(self) -> float:
        return len(self.send(self.options.sessions)) / float(self.options.seconds)


def count_subscriptions(cluster: Cluster, caller: Caller, followers: int) -> int:
    """Counts once every follower has had a live message, and the count has had time to settle."""
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(caller.open("GET", "/streams/paid")) for _ in range(followers)]
        read_until(streams, b'"position"')
        caller.call("POST", "/commands", TRANSFER, {"Idempotency-Key": f"followers-{followers}"})
        read_until(streams, b'"message"')
        deadline = time.monotonic() + PATIENCE_S
        while (count := subscribers(cluster)) > 1 and time.monotonic() < deadline:
            time.sleep(0.5)
        return count


def read_until(streams: list[HTTPResponse], wanted: bytes) -> None:
    for stream in streams:
        if not any(wanted in line for line in stream):
            raise SystemExit(f"a stream with status {stream.status} has ended before {wanted.decode()}")


def measure(options: argparse.Namespace, loads: Loads) -> dict[str, float]:
    methods = [loads.native_p50_us, loads.http_p50_us, loads.floor_per_s, loads.http_per_s]
    rounds = []
    for number in range(options.rounds):
        one = {method.__name__: method() for method in (methods[::-1] if number % 2 else methods)}
        one["added_p50_us"] = one["http_p50_us"] - one["native_p50_us"]
        one["http_to_floor"] = one["http_per_s"] / one["floor_per_s"]
        one["subscriptions"] = count_subscriptions(loads.cluster, loads.caller, options.followers)
        print(f"round {number + 1}:", ", ".join(f"{key} {one[key]:.2f}" for key in sorted(one)), flush=True)
        rounds.append(one)
    return {key: round(statistics.median(one[key] for one in rounds), 3) for key in rounds[0]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("payments", type=Path, help="the example's program")
    parser.add_argument("gateway", type=Path, help="the program quorate-http")
    parser.add_argument("--profile", default="release", choices=["release", "dev"], help="how to build the C client")
    parser.add_argument("--rounds", type=positive, default=9, help="rounds of each load")
    parser.add_argument("--seconds", type=positive, default=2, help="length of an HTTP round")
    parser.add_argument("--commands", type=positive, default=10_000, help="commands in a round of the C client")
    parser.add_argument("--sessions", type=positive, default=256, help="sessions that send together")
    parser.add_argument("--followers", type=positive, default=1000, help="callers that follow the stream")
    parser.add_argument("--dir", default=DATA_DIR, help="where the nodes keep their data")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the nodes")
    options = parser.parse_args()
    for program in (options.payments, options.gateway):
        if not program.is_file():
            parser.error(f"cannot find the program {program}")
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    # The gateway may notice the end of one round's streams only during the next.
    limits = [f"--sessions-max={options.sessions + 1}", f"--streams-max={options.followers * options.rounds}"]
    with (
        tempfile.TemporaryDirectory() as built,
        tempfile.TemporaryDirectory(dir=options.dir) as data,
        Cluster(options.payments.absolute(), Path(data).absolute(), "", options.set) as cluster,
    ):
        cluster.run("identity", "issue", "alice")
        with Gateway(options.gateway.absolute(), cluster, 0, *limits) as gateway:
            print(json.dumps(measure(options, Loads(options, cluster, gateway, Path(built)))))


if __name__ == "__main__":
    main()
