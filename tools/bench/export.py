#!/usr/bin/env python3
"""Compares the rows a second of `quorate-export` with those of COPY, or of its export to Kafka, in alternating rounds.

It starts three nodes of the `payments` example and a PostgreSQL server. Run it with a Python that has the
package `quorate[postgres]`, and for --kafka `quorate[kafka]` too. docs/internals/measuring.md explains the figures.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients/bench"))

from psycopg import sql

import quorate
from cluster import DATA_DIR, PATIENCE_S, Cluster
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


def run(cluster: Cluster, *flags: str) -> float:
    """Returns the seconds from the start of the exporter's process to its exit."""
    command = [sys.executable, "-m", "quorate.export", f"--client={cluster.client_file}", "--no-follow", *flags]
    began = time.perf_counter()
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(done.stderr)
    return time.perf_counter() - began


def export(cluster: Cluster, server: Postgres, schema: str, *flags: str) -> float:
    return run(cluster, f"--database={server.url}", f"--schema={schema}", *flags)


def drop(server: Postgres, schema: str) -> int:
    """Returns how many rows the schema had."""
    with server.connect() as database:
        name = sql.Identifier(schema)
        count = database.execute(sql.SQL("SELECT count(*) FROM {}.messages").format(name)).fetchall()[0][0]
        database.execute(sql.SQL("DROP SCHEMA {} CASCADE").format(name))
        database.execute("CHECKPOINT")
    return int(count)


def compare(sides: dict[str, Callable[[], tuple[float, int]]], rows: int, rounds: int) -> None:
    """Each of the two sides returns its seconds, and the rows that it has written."""
    first, second = sides
    ratios = []
    print(f"round  {first + ' rows/s':>17}  {second + ' rows/s':>17}  ratio")
    for number in range(1, rounds + 1):
        rates = {}
        for side in (first, second) if number % 2 == 1 else (second, first):
            seconds, found = sides[side]()
            if found != rows:
                sys.exit(f"{side} wrote {found} rows instead of {rows}")
            rates[side] = rows / seconds
        ratios.append(rates[first] / rates[second])
        print(f"{number:5}  {rates[first]:17,.0f}  {rates[second]:17,.0f}  {ratios[-1]:5.2f}", flush=True)
    print(f"median ratio {statistics.median(ratios):.2f}, from {min(ratios):.2f} to {max(ratios):.2f}")


def to_postgres(cluster: Cluster, server: Postgres) -> tuple[float, int]:
    return export(cluster, server, "timed"), drop(server, "timed")


def measure_copy(cluster: Cluster, server: Postgres, rows: int, rounds: int) -> None:
    export(cluster, server, "sample")
    with server.connect() as database:
        with database.cursor().copy(f"COPY sample.messages ({COLUMNS}) TO STDOUT") as output:
            text = b"".join(output)

        def copy() -> tuple[float, int]:
            database.execute("CREATE SCHEMA timed; CREATE TABLE timed.messages (LIKE sample.messages INCLUDING ALL)")
            began = time.perf_counter()
            with database.cursor().copy(f"COPY timed.messages ({COLUMNS}) FROM STDIN") as target:
                target.write(text)
            return time.perf_counter() - began, drop(server, "timed")

        overhead = export(cluster, server, "empty", "--start=new")
        drop(server, "empty")
        print(f"{rows} rows a round; the exporter's times include about {overhead:.2f} s for its start and exit")
        compare({"exporter": lambda: to_postgres(cluster, server), "COPY": copy}, rows, rounds)


def measure_kafka(cluster: Cluster, server: Postgres, rows: int, rounds: int) -> None:
    # The comparison with COPY does not need confluent-kafka.
    from broker import Broker

    with tempfile.TemporaryDirectory() as directory, Broker(Path(directory)) as broker:
        admin = broker.admin()

        def to_kafka(*flags: str) -> tuple[float, int]:
            topic = f"timed-{time.monotonic_ns()}"
            seconds = run(cluster, f"--kafka={broker.address}", f"--topic={topic}", *flags)
            count = sum(1 for _ in broker.records(topic))
            admin.delete_topics([topic])[topic].result()
            return seconds, count

        # The JVM compiles the broker during a round that does not count.
        to_kafka()
        print(
            f"{rows} rows a round; the exporter's start and exit add about {to_kafka('--start=new')[0]:.2f} s for Kafka, "
            f"and {export(cluster, server, 'empty', '--start=new'):.2f} s for PostgreSQL"
        )
        compare({"Kafka": to_kafka, "PostgreSQL": lambda: to_postgres(cluster, server)}, rows, rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the `payments` example")
    parser.add_argument("--rows", type=int, default=1_000_000, help="messages to export [default: 1000000]")
    parser.add_argument("--rounds", type=int, default=5, help="rounds of each side [default: 5]")
    parser.add_argument("--kafka", action="store_true", help="compare with the export to Kafka; run .ci/clients-build first")
    given = parser.parse_args()
    if given.rows < 1 or given.rounds < 1:
        parser.error("--rows and --rounds must be at least 1")
    with (
        tempfile.TemporaryDirectory(dir=DATA_DIR) as directory,
        Cluster(given.program.resolve(), Path(directory), "", SETTINGS) as cluster,
        Postgres() as server,
    ):
        load(cluster, given.rows)
        measure = measure_kafka if given.kafka else measure_copy
        measure(cluster, server, given.rows, given.rounds)


if __name__ == "__main__":
    main()
