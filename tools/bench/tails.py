#!/usr/bin/env python3
"""Measures the latency at fixed rates in a cluster's first minute, and once it reuses its segment files.

A new cluster writes its log into memory and files that it has never used, which lengthens the tail. The data is in
/dev/shm, and needs 9 GiB there. docs/internals/measuring.md explains the figures.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import Any

from scale import PATIENCE_S, Cluster

Json = dict[str, Any]

RATES = [10_000, 100_000]
# The first minute at the higher rate fits into the retained log, so no file is reused in it.
SETTINGS = ["retention.size_bytes=2GiB", "group.durability.leader=memory"]
FILL_RATE = 400_000
ROUNDS = 3
# A hypervisor that takes freed memory away stops the machine now and then, for several seconds.
SETTLE_S = 8


def drive(bench: str, cluster: Cluster, rate: int, seconds: float) -> Json:
    load = f"--client client.toml --payload 288 --rates {rate} --seconds {seconds} --warm-up-ms 0 --timeout 30 --json"
    command = [bench, "drive", *load.split()]
    done = subprocess.run(command, cwd=cluster.folder, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    # An invalid run exits with 1, and its report has the reason.
    if done.returncode not in (0, 1) or "{" not in done.stdout:
        sys.exit(f"`{' '.join(command)}` failed: {done.stderr.strip()}")
    return dict(json.loads(done.stdout.splitlines()[-1]))


def fill_until_files_are_reused(bench: str, cluster: Cluster) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not all(cluster.status(node)["disk"]["recycled_segments"] for node in cluster.nodes):
        if time.monotonic() > deadline:
            sys.exit(f"the nodes have reused no segment file after {PATIENCE_S} s")
        drive(bench, cluster, FILL_RATE, 2)


def row(rate: int, when: str, runs: list[Json]) -> Json:
    latencies = [run["rates"][0]["us"] for run in runs]
    medians = {key: median(it[key] for it in latencies) for key in ["p50", "p99", "p99_9"]}
    return {"rate": rate, "when": when, "us": medians, "why": [why for run in runs for why in run.get("why", [])]}


def measure(args: argparse.Namespace, rate: int) -> list[Json]:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        cluster = Cluster(args.quorate, Path(folder), folder, args.base_port)
        try:
            time.sleep(SETTLE_S)
            cluster.create(*SETTINGS)
            first = drive(args.bench, cluster, rate, 60)
            fill_until_files_are_reused(args.bench, cluster)
            time.sleep(SETTLE_S)
            later = [drive(args.bench, cluster, rate, 10) for _ in range(ROUNDS)]
        finally:
            cluster.kill()
    return [row(rate, "The first minute", [first]), row(rate, "With reused files", later)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", help="the node program, as an absolute path or a name in PATH")
    parser.add_argument("bench", help="quorate-bench, likewise")
    parser.add_argument("--base-port", type=int, default=9400, help="the first port of the cluster on loopback")
    parser.add_argument("--json", action="store_true", help="also print the result as one JSON object on the last line")
    args = parser.parse_args()
    rows = [one for rate in RATES for one in measure(args, rate)]
    why = [reason for one in rows for reason in one["why"]]
    for one in rows:
        print(f"{one['rate']:>7} a second  {one['when']:<18} {one['us']}")
    for reason in why:
        print(f"invalid: {reason}")
    if args.json:
        print(json.dumps({"rows": rows, "why": why}))
    return 1 if why else 0


if __name__ == "__main__":
    sys.exit(main())
