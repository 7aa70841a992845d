#!/usr/bin/env python3
"""Loads millions of accounts into three nodes of the `payments` example, with default timeouts.

At each size it takes snapshots, restarts a follower and runs a report. At the end it replaces a
follower. It exits with 1 if there was an election. docs/internals/measuring.md explains the figures.
"""

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path
from typing import IO, Any

MIB = 1024 * 1024
# The longest that any one step may take.
PATIENCE_S = 900
# The follower that is measured, restarted and replaced.
MEASURED = 2
# How long the idle cluster is measured.
REST_S = 3


class Cluster:
    def __init__(self, program: str, folder: Path, hot: str, port: int) -> None:
        self.program, self.folder, self.hot, self.port = program, folder, hot, port
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        # Each node's longest duty cycle: its CPU time in ms, and the step that it was in.
        self.longest: dict[int, tuple[float, str]] = {}

    def create(self, *settings: str) -> None:
        self.run(
            "init",
            "--nodes",
            3,
            "--dir",
            ".",
            "--base-port",
            self.port,
            "--transport",
            "unicast",
            *(f"--set={setting}" for setting in settings),
        )
        for node in range(3):
            self.start(node)
        for node in range(3):
            self.wait_until_synced(node)
        client = "in_flight_max = 8192\n" + self.at(0, "config", "client")
        (self.folder / "client.toml").write_text(client)
        (self.folder / "client.key").touch(0o600)
        (self.folder / "client.key").write_text(self.at(0, "key", "clients"))

    def run(self, *words: object, stdin: IO[str] | None = None) -> str:
        command = [self.program, *map(str, words)]
        done = subprocess.run(
            command, cwd=self.folder, capture_output=True, text=True, timeout=PATIENCE_S, check=False, stdin=stdin
        )
        if done.returncode != 0:
            sys.exit(f"`{' '.join(command[1:])}` failed: {done.stderr.strip() or done.stdout}")
        return done.stdout

    def at(self, node: int, *words: object) -> str:
        return self.run(*words, "--config", f"node-{node}.toml")

    def status(self, node: int) -> dict[str, Any]:
        return dict(json.loads(self.at(node, "status", "--json")))

    def start(self, node: int) -> None:
        command = [self.program, "node", "--config", f"node-{node}.toml", "--set", f"node.hot_dir={self.hot}/{node}"]
        with open(self.folder / f"node-{node}.out", "a") as out:
            self.nodes[node] = subprocess.Popen(command, cwd=self.folder, stdout=out, stderr=out)

    def wait_until_synced(self, node: int) -> None:
        self.at(node, "health", "--synced", "--wait", f"{PATIENCE_S}s")

    def stop(self, node: int) -> None:
        self.nodes[node].terminate()
        self.nodes[node].wait(PATIENCE_S)
        del self.nodes[node]

    def kill(self) -> None:
        for process in self.nodes.values():
            process.kill()
            process.wait()

    def term(self) -> int:
        return max(int(self.status(node)["term"]) for node in self.nodes)

    def note_cycles(self, step: str) -> None:
        for node in self.nodes:
            ms = self.status(node)["words"]["longest_cycle_cpu_ns"] / 1e6
            if ms > self.longest.get(node, (-1, ""))[0]:
                self.longest[node] = (ms, step)

    def memory(self, node: int) -> int:
        """Resident bytes, without the hot tier and the page cache."""
        status = Path(f"/proc/{self.nodes[node].pid}/status").read_text()
        return 1024 * int(status.split("RssAnon:")[1].split()[0])

    def thread(self, node: int, name: str) -> tuple[float, int]:
        """The CPU seconds and the page faults of a thread, or of the main thread."""
        pid = self.nodes[node].pid
        tasks = Path(f"/proc/{pid}/task")
        named = (task for task in tasks.iterdir() if (task / "comm").read_text().startswith(name))
        task = next(named) if name else tasks / str(pid)
        faults = int((task / "stat").read_text().rsplit(")", 1)[1].split()[7])
        return int((task / "schedstat").read_text().split()[0]) / 1e9, faults

    def shares_at_rest(self) -> list[float]:
        """The share of a CPU that each node takes without clients."""

        def cpu_s(pid: int) -> float:
            threads = Path(f"/proc/{pid}/task").iterdir()
            return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1e9

        # The work that follows the last command ends first.
        time.sleep(1)
        before = {process.pid: cpu_s(process.pid) for process in self.nodes.values()}
        began = time.monotonic()
        time.sleep(REST_S)
        return [(cpu_s(pid) - used_s) / (time.monotonic() - began) for pid, used_s in before.items()]

    def open_accounts(self, accounts: Iterable[int]) -> None:
        with tempfile.TemporaryFile("w+", dir=self.folder) as lines:
            lines.writelines(f'{{"Open":{{"account":{n},"balance":1}}}}\n' for n in accounts)
            lines.seek(0)
            self.run("send", "--client", "client.toml", "--timeout", 60, stdin=lines)
        for node in self.nodes:
            self.wait_until_synced(node)

    def snapshot_all(self, nodes: Iterable[int]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: self.at(node, "snapshot"), nodes))

    def snapshot(self, node: int) -> tuple[float, int]:
        """Returns the seconds that it took, and the node's peak memory."""
        began, peak = time.monotonic(), 0
        command = [self.program, "snapshot", "--config", f"node-{node}.toml"]
        with subprocess.Popen(command, cwd=self.folder, stdout=subprocess.DEVNULL) as asking:
            while asking.poll() is None:
                peak = max(peak, self.memory(node))
                time.sleep(0.005)
        if asking.returncode != 0:
            sys.exit(f"node {node} took no snapshot")
        return time.monotonic() - began, peak

    def report(self, accounts: int) -> None:
        """The query `null` sums all balances, and each account has a balance of 1."""
        answer = self.at(0, "replay", "--query", "null").splitlines()[-1]
        if str(accounts) not in answer.split():
            sys.exit(f"the report should be {accounts}, but it is {answer.strip()}")

    def wait_for_purge(self, nodes: Iterable[int]) -> None:
        """A small run has too little log to purge, so this gives up after a minute."""
        outputs, end = [self.folder / f"node-{node}.out" for node in nodes], time.monotonic() + 60
        while time.monotonic() < end and not all("Q-1150" in it.read_text() for it in outputs):
            time.sleep(0.2)

    def replace(self, old: int, new: int) -> None:
        self.stop(old)
        self.at(0, "member", "remove", old)
        self.at(0, "member", "add", "--data", f"127.0.0.1:{self.port + 50}", "--dir", ".")
        self.at(new, "cert", "node", "--authority", "authority.pem")
        self.start(new)
        self.wait_until_synced(new)
        self.at(0, "member", "promote", new)


def measure(cluster: Cluster, first: int, size: int, empty_bytes: int) -> dict[str, str]:
    """Grows the state from `first` to `size` accounts. Returns one column of the table."""
    _, faults = cluster.thread(MEASURED, "quorate-core")
    cluster.open_accounts(range(first, size - 1))
    faults = cluster.thread(MEASURED, "quorate-core")[1] - faults
    cluster.note_cycles(f"growing to {size:,}")

    # These replay the load. The measured one replays only the last account.
    cluster.snapshot_all(cluster.nodes)
    cluster.open_accounts([size - 1])
    before_s, _ = cluster.thread(MEASURED, "quorate-snap")
    snapshot_s, peak_bytes = cluster.snapshot(MEASURED)
    snapshot_cpu_s = cluster.thread(MEASURED, "quorate-snap")[0] - before_s
    file_bytes = cluster.status(MEASURED)["snapshot"]["newest"]["bytes"]
    cluster.note_cycles(f"snapshots at {size:,}")

    cluster.stop(MEASURED)
    began = time.monotonic()
    cluster.start(MEASURED)
    cluster.wait_until_synced(MEASURED)
    restart_s, (restart_cpu_s, _) = time.monotonic() - began, cluster.thread(MEASURED, "")
    # A node keeps the memory that a snapshot has freed, so only a fresh process shows the state alone.
    state_bytes = cluster.memory(MEASURED) - empty_bytes

    began = time.monotonic()
    cluster.report(size)
    report_s = time.monotonic() - began
    cluster.note_cycles(f"restart and report at {size:,}")
    return {
        "accounts": f"{size:,}",
        "state in memory, MiB": f"{state_bytes / MIB:.0f}",
        "peak during a snapshot, of the state": f"{(peak_bytes - empty_bytes) / state_bytes:.2f}",
        "snapshot file, MiB": f"{file_bytes / MIB:.1f}",
        "snapshot, s": f"{snapshot_s:.2f}",
        "snapshot, CPU s": f"{snapshot_cpu_s:.2f}",
        "restart, s": f"{restart_s:.2f}",
        "restart, CPU s": f"{restart_cpu_s:.2f}",
        "report, s": f"{report_s:.2f}",
        "core's page faults per 1,000 accounts": f"{1000 * faults / (size - first):.2f}",
    }


def benchmark(cluster: Cluster, sizes: list[int]) -> int:
    """Returns the number of elections."""
    # With little log retained, a new member has to start from a snapshot.
    cluster.create("retention.size_bytes=16MiB")
    cluster.open_accounts([0])
    shares = cluster.shares_at_rest()
    term, empty_bytes, columns = cluster.term(), cluster.memory(MEASURED), []
    for first, size in pairwise([1, *sizes]):
        columns.append(measure(cluster, first, size, empty_bytes))
        print(f"{size:,} accounts: {cluster.term() - term} elections so far", file=sys.stderr)
    # Retention keeps the log from the older of two snapshots on.
    cluster.snapshot_all([0, 1])
    cluster.wait_for_purge([0, 1])
    began = time.monotonic()
    cluster.replace(MEASURED, 3)
    replaced_s = time.monotonic() - began
    cluster.note_cycles("replacing a node")

    for row in columns[0]:
        print(f"{row:<40}" + "".join(f"{column[row]:>12}" for column in columns))
    print("CPU of each idle node: " + ", ".join(f"{share:.2%}" for share in shares))
    source = "a snapshot" if cluster.status(3)["snapshot"]["newest"] else "the log"
    print(f"replacing a node: {replaced_s:.1f} s, from {source}")
    for node, (ms, step) in cluster.longest.items():
        print(f"longest duty cycle of node {node}: {ms:.2f} ms of CPU ({step})")
    elections = cluster.term() - term
    print(f"elections: {elections}")
    return elections


def sizes_of(text: str) -> list[int]:
    sizes = [int(size) for size in text.split(",")]
    if sizes != sorted(set(sizes)) or sizes[0] < 500_000:
        raise argparse.ArgumentTypeError("expected rising numbers, from 500000 on")
    return sizes


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the `payments` example, optimised")
    parser.add_argument(
        "--accounts", type=sizes_of, default="1000000,10000000", help="measure at these sizes (default: %(default)s)"
    )
    parser.add_argument("--dir", help="put the data here (default: the temporary directory)")
    parser.add_argument(
        "--base-port", type=int, default=7600, help="use up to 60 loopback ports from this one on (default: %(default)s)"
    )
    args = parser.parse_args()
    program = shutil.which(args.program)
    if program is None:
        parser.error(f"{args.program} is not a program")
    with tempfile.TemporaryDirectory(dir=args.dir) as folder, tempfile.TemporaryDirectory(dir="/dev/shm") as hot:
        cluster = Cluster(str(Path(program).resolve()), Path(folder).resolve(), hot, args.base_port)
        try:
            return 1 if benchmark(cluster, args.accounts) else 0
        finally:
            cluster.kill()


if __name__ == "__main__":
    sys.exit(main())
