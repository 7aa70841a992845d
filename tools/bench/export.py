#!/usr/bin/env python3
"""Compares the rows a second of `quorate-export` with those of COPY, in alternating rounds.

It starts three nodes of the `payments` example and a PostgreSQL server. Run it with a Python that has the
package `quorate[postgres]`. docs/internals/measuring.md explains the figures.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients/bench"))

from psycopg import sql

import quorate
from cluster import PATIENCE_S, Cluster
from postgres import Postgres
from quorate.export._rows import COLUMNS

ACCOUNTS = 1000
# Idle nodes leave the CPUs to the exporter and the database, and a busy host causes no election.
SETTINGS = ["threads.idle=park", "timing.leader_timeout_ms=2000", "timing.session_timeout_min_ms=60000"]


def load(cluster: Cluster, rows: int) -> None:
    with quorate.Client(quorate.Config(cluster.client_file, timeout=PATIENCE_S)) as client:
        for pending in client.submit_many({"Open": [account, 10**12]} for account in range(ACCOUNTS)):
            pending.result()
        for first in range(0, rows, 5000):
            numbers = range(first, min(rows, first + 5000))
            for pending in client.submit_many({"Transfer": [n % ACCOUNTS, (n + 1) % ACCOUNTS, n + 1]} for n in numbers):
                pending.result()


def export(cluster: Cluster, server: Postgres, schema: str, *flags: str) -> float:
    """Returns the seconds from the start of the process to its exit."""
    command = [sys.executable, "-m", "quorate.export", f"--client={cluster.client_file}", f"--database={server.url}"]
    began = time.perf_counter()
    done = subprocess.run([*command, f"--schema={schema}", "--no-follow", *flags], capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(done.stderr)
    return time.perf_counter() - began


def measure(cluster: Cluster, server: Postgres, rows: int, rounds: int) -> None:
    export(cluster, server, "sample")
    with server.connect() as database:
        with database.cursor().copy(f"COPY sample.messages ({COLUMNS}) TO STDOUT") as output:
            text = b"".join(output)

        def copy() -> float:
            database.execute("CREATE SCHEMA timed; CREATE TABLE timed.messages (LIKE sample.messages INCLUDING ALL)")
            began = time.perf_counter()
            with database.cursor().copy(f"COPY timed.messages ({COLUMNS}) FROM STDIN") as target:
                target.write(text)
            return time.perf_counter() - began

        def drop(schema: str) -> None:
            database.execute(sql.SQL("DROP SCHEMA {} CASCADE").format(sql.Identifier(schema)))
            database.execute("CHECKPOINT")

        sides, ratios = {"exporter": lambda: export(cluster, server, "timed"), "COPY": copy}, []
        overhead = export(cluster, server, "empty", "--start=new")
        drop("empty")
        print(f"{rows} rows a round; the exporter's times include about {overhead:.2f} s for its start and exit")
        print("round  exporter rows/s  COPY rows/s  ratio")
        for number in range(1, rounds + 1):
            rates = {}
            for side in sorted(sides, reverse=number % 2 == 1):
                rates[side] = rows / sides[side]()
                if (found := database.execute("SELECT count(*) FROM timed.messages").fetchall()[0][0]) != rows:
                    sys.exit(f"{side} wrote {found} rows instead of {rows}")
                drop("timed")
            ratios.append(rates["exporter"] / rates["COPY"])
            print(f"{number:5}  {rates['exporter']:15,.0f}  {rates['COPY']:11,.0f}  {ratios[-1]:5.2f}", flush=True)
        print(f"median ratio {statistics.median(ratios):.2f}, from {min(ratios):.2f} to {max(ratios):.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the `payments` example")
    parser.add_argument("--rows", type=int, default=1_000_000, help="messages to export [default: 1000000]")
    parser.add_argument("--rounds", type=int, default=5, help="rounds of each side [default: 5]")
    given = parser.parse_args()
    if given.rows < 1 or given.rounds < 1:
        parser.error("--rows and --rounds must be at least 1")
    with (
        tempfile.TemporaryDirectory() as directory,
        Cluster(given.program.resolve(), Path(directory), "", SETTINGS) as cluster,
        Postgres() as server,
    ):
        load(cluster, given.rows)
        measure(cluster, server, given.rows, given.rounds)


if __name__ == "__main__":
    main()
