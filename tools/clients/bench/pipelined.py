#!/usr/bin/env python3
"""Measure how many 32-byte commands a second the installed Python package commits on three nodes.

Each way of sending keeps two windows of commands outstanding, and checks every reply. The ways alternate, each in a
process of its own. The last line has their medians, and with --baseline their ratios to that package's `submit`.
"""

import argparse
import asyncio
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import quorate
from closed_loop import positive
from cluster import DATA_DIR, Cluster

WINDOW = [bytes(32)] * 1024


def blocking(client: quorate.Client, way: str, end: float) -> int:
    def send() -> list[quorate.Pending]:
        return client.submit_many(WINDOW) if way == "submit_many" else [client.submit(command) for command in WINDOW]

    older, count = send(), 0
    while older:
        newer = send() if time.monotonic() < end else []
        assert [pending.result() for pending in older] == WINDOW
        older, count = newer, count + len(WINDOW)
    return count


async def with_asyncio(blocking_client: quorate.Client, end: float) -> int:
    client = quorate.AsyncClient(blocking_client)
    older, count = list(map(client.execute, WINDOW)), 0
    while older:
        newer = list(map(client.execute, WINDOW)) if time.monotonic() < end else []
        assert [await future for future in older] == WINDOW
        older, count = newer, count + len(WINDOW)
    return count


def measure(way: str, client_file: str, seconds: float) -> float:
    with quorate.Client(quorate.Config(client_file, timeout=60)) as client:
        blocking(client, "submit", 0)
        began = time.monotonic()
        end = began + seconds
        count = asyncio.run(with_asyncio(client, end)) if way == "asyncio" else blocking(client, way, end)
        return count / (time.monotonic() - began)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--quorate", default="quorate", help="the node program")
    parser.add_argument("--baseline", type=Path, help="a directory with another version, from `pip install --target`")
    parser.add_argument("--rounds", type=positive, default=5, help="rounds per way")
    parser.add_argument("--seconds", type=float, default=0.7, help="the length of a round")
    parser.add_argument("--dir", default=DATA_DIR, help="where the nodes keep their data")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the nodes")
    parser.add_argument("--measure", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.measure:
        print(measure(options.measure[0], options.measure[1], options.seconds))
        return
    if (program := shutil.which(options.quorate)) is None:
        parser.error(f"cannot find the program {options.quorate}; pass --quorate PATH")
    if options.baseline and not (options.baseline / "quorate/__init__.py").exists():
        parser.error(f"--baseline: {options.baseline} does not contain the package quorate")

    ways = ["submit", "asyncio", *(["submit_many"] if hasattr(quorate.Client, "submit_many") else [])]
    rates: dict[str, list[float]] = {way: [] for way in ways + (["baseline"] if options.baseline else [])}
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as data,
        Cluster(Path(program).absolute(), Path(data).absolute(), "echo", options.set) as cluster,
    ):
        for number in range(options.rounds):
            for way in sorted(rates, reverse=number % 2 == 1):
                environment = {**os.environ, "PYTHONPATH": str(options.baseline)} if way == "baseline" else None
                flags = [f"--seconds={options.seconds}", "--measure", way, str(cluster.client_file)]
                rates[way].append(float(subprocess.check_output([sys.executable, __file__, *flags], env=environment)))
            print(f"round {number + 1}:", ", ".join(f"{way} {found[-1]:,.0f}/s" for way, found in rates.items()))
    summary: dict[str, float] = {way: round(statistics.median(found)) for way, found in rates.items()}
    if options.baseline:
        summary |= {f"{way}_to_baseline": round(summary[way] / summary["baseline"], 2) for way in ways}
    print(json.dumps(summary))


if __name__ == "__main__":
    main()
