#!/usr/bin/env python3
"""Run many sessions on one C gateway while the leader is killed again and again, and check the log afterwards.

Each acknowledged command must be in the log once, at the entry that its reply named. No command may be there twice
or out of its session's order, and none that was reported as not sent. The last line is a summary in JSON. The exit
code is 1 if one of these rules is broken, or if any command failed, as it does after the timeout of 10 s.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from closed_loop import build_c, positive
from cluster import DATA_DIR, NODES, PATIENCE_S, Cluster

# The values of quorate_status.
OK, UNKNOWN = 0, 10

Command = tuple[int, int]
"""A session's index, and the index of one of its commands."""


def fail_over(cluster: Cluster, program: "subprocess.Popen[str]", options: argparse.Namespace) -> None:
    assert program.stdin and program.stdout
    questions, answers = program.stdin, program.stdout

    def replies() -> int:
        print(file=questions, flush=True)
        return int(answers.readline())

    def wait_for_service() -> None:
        """Waits for as many replies as there are sessions, beyond those that can be on their way."""
        wanted, deadline = replies() + options.sessions * (options.depth + 1), time.monotonic() + PATIENCE_S
        while replies() < wanted:
            if time.monotonic() > deadline:
                sys.exit(f"the sessions got too few replies in {PATIENCE_S} s")
            time.sleep(0.05)
        time.sleep(options.seconds)

    if answers.readline() != "open\n":
        sys.exit("the sessions could not be opened")
    wait_for_service()
    for number in range(options.failovers):
        leader = cluster.leader()
        print(f"failover {number + 1}: killing node {leader}", flush=True)
        cluster.kill(leader)
        wait_for_service()
        cluster.restart(leader)
        for node in NODES:
            cluster.wait_until_synced(node)
    questions.close()


def violations(results: dict[Command, tuple[int, int]], stream: list[tuple[Command, int]]) -> Counter[str]:
    """`results` has each command's status and log entry, and `stream` the applied commands with their entries."""
    found: Counter[str] = Counter()
    entries, last = dict(stream), dict[int, int]()
    found["applied_twice"] = len(stream) - len(entries)
    for (session, number), _ in stream:
        found["out_of_order"] += number < last.get(session, 0)
        found["applied_but_not_sent"] += results.get((session, number), (-1, 0))[0] not in (OK, UNKNOWN)
        last[session] = number
    found["falsely_acknowledged"] = sum(
        status == OK and entries.get(command) != sequence for command, (status, sequence) in results.items()
    )
    return found


def applied(cluster: Cluster) -> list[tuple[Command, int]]:
    command = ["subscribe", "--stream=commands", "--from=1", "--no-follow", "--json"]
    lines = cluster.run(*command, node=cluster.leader(), timeout_s=10 * PATIENCE_S)
    messages = ((line["text"][1:].split("-"), line["sequence"]) for line in map(json.loads, lines.splitlines()))
    return [((int(session), int(number)), sequence) for (session, number), sequence in messages]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--quorate", default="quorate", help="the node program")
    parser.add_argument("--profile", default="release", choices=["release", "dev"], help="how to build the library")
    parser.add_argument("--sessions", type=positive, default=1000, help="sessions on the gateway")
    parser.add_argument("--depth", type=positive, default=4, help="the most unanswered commands of a session, up to 64")
    parser.add_argument("--interval-ms", type=positive, default=100, help="the least time between a session's commands")
    parser.add_argument("--failovers", type=positive, default=5, help="how often to kill the leader")
    parser.add_argument("--seconds", type=float, default=2, help="how long to run undisturbed around each failover")
    parser.add_argument("--dir", default=DATA_DIR, help="where the nodes keep their data")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the nodes")
    options = parser.parse_args()
    if (quorate := shutil.which(options.quorate)) is None:
        parser.error(f"cannot find the program {options.quorate}; pass --quorate PATH")
    if options.depth > 64:
        parser.error(f"--depth is {options.depth}; the limit is 64")

    settings = [f"group.sessions_max={options.sessions + 16}", *options.set]
    with tempfile.TemporaryDirectory() as built, tempfile.TemporaryDirectory(dir=options.dir) as data:
        driver, log = build_c("gateway_failover", options.profile, Path(built)), Path(built) / "results"
        with Cluster(Path(quorate).absolute(), Path(data).absolute(), "sequencer", settings) as cluster:
            load = map(str, (options.sessions, options.depth, options.interval_ms))
            command = [str(driver), str(cluster.client_file), *load, str(log)]
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
                try:
                    fail_over(cluster, program, options)
                    status = program.wait(PATIENCE_S)
                finally:
                    program.kill()
            stream = applied(cluster)
        rows = [list(map(int, line.split())) for line in log.read_text().splitlines()]

    broken = violations({(session, number): (end, sequence) for session, number, end, sequence, _ in rows}, stream)
    failed, latencies_ms = sum(row[2] != OK for row in rows), [row[4] / 1e6 for row in rows]
    summary = {"sessions": options.sessions, "failovers": options.failovers, "commands": len(rows), "failed": failed}
    latency = {"p50_ms": round(statistics.median(latencies_ms), 1), "max_ms": round(max(latencies_ms), 1)}
    print(json.dumps(summary | dict(broken) | latency))
    sys.exit(1 if status or failed or broken.total() else 0)


if __name__ == "__main__":
    main()
