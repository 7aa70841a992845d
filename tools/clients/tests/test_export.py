"""`quorate-export`, with a PostgreSQL server of its own."""

import contextlib
import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path
from uuid import uuid4

import pytest
from conftest import QUORATE, ROOT, SETTINGS, eventually
from psycopg import sql
from test_python import patient

import quorate
from cluster import NODES, PATIENCE_S, Cluster
from postgres import Postgres

PROGRAM = Path(quorate.__file__).parents[1] / "bin/quorate-export"


@pytest.fixture(scope="module")
def server():
    # A crash of the server's processes loses nothing without fsync.
    with Postgres("fsync=off") as server:
        yield server


class Export:
    """One schema, and the exporters that write to it."""

    def __init__(self, server, directory):
        self.server, self.directory, self.processes = server, directory, []
        # It needs every kind of quoting.
        self.schema = f"a \"B'; %s {{}} {uuid4().hex[:8]}"

    def start(self, cluster, *flags, **environment):
        log = self.directory / f"export-{len(self.processes)}.log"
        command = [sys.executable, PROGRAM, "--client=client.toml", f"--database={self.server.url}", "--schema", self.schema]
        with open(log, "w") as stderr:
            process = subprocess.Popen(
                [*command, *flags], cwd=cluster.directory, stderr=stderr, env=os.environ | environment
            )
        process.said = log.read_text
        self.processes.append(process)
        return process

    def follow(self, cluster, *flags):
        process = self.start(cluster, *flags)
        eventually(lambda: "copying to" in process.said() or process.poll() is not None)
        assert process.poll() is None, process.said()
        return process

    def run(self, cluster, *flags, code=0, **environment):
        process = self.start(cluster, "--no-follow", f"--give-up-after={PATIENCE_S}", *flags, **environment)
        assert process.wait(3 * PATIENCE_S) == code, process.said()
        return process.said()

    def connect(self):
        connection = self.server.connect()
        connection.execute(sql.SQL("SET search_path = {}").format(sql.Identifier(self.schema)))
        return connection

    def query(self, statement):
        with self.connect() as connection:
            return connection.execute(statement).fetchall()

    def data(self, table="messages"):
        return [data for (data,) in self.query(f"SELECT data FROM {table} ORDER BY overall_number")]

    def count(self):
        return self.query("SELECT count(*) FROM messages")[0][0]


@pytest.fixture
def export(server, tmp_path):
    export = Export(server, tmp_path)
    yield export
    for process in export.processes:
        process.kill()
        process.wait()


def example(name, directory, *settings):
    return Cluster(QUORATE.parent / "examples" / name, directory, "", [*SETTINGS, *settings])


def client(cluster, identity):
    credential = cluster.directory / f"{identity}.credential"
    return quorate.Client(quorate.Config(cluster.client_file, timeout=PATIENCE_S, credential_file=credential))


def execute(cluster, *commands):
    with quorate.Client(patient(cluster)) as sender:
        for command in commands:
            sender.execute(command)


def published(cluster, stream, *flags):
    """Reads one stream with the command line, independently of the subscription that the exporter uses."""
    text = cluster.run("subscribe", f"--stream={stream}", "--json", "--no-follow", *flags, node=cluster.leader())
    return [json.loads(line) for line in text.splitlines()]


def applied_everywhere(cluster):
    """`--no-follow` ends with the messages of whichever node it reads, so each running node must have them all."""
    running = [node for node in NODES if cluster.processes[node].poll() is None]

    def sequence(node):
        with contextlib.suppress(RuntimeError):
            return json.loads(cluster.run("status", "--json", node=node))["sequence"]
        return -1

    last = sequence(cluster.leader())
    eventually(lambda: min(map(sequence, running)) >= last)


EXPORTER = "--credential=export.credential"


@pytest.fixture
def exchange(tmp_path):
    with example("exchange", tmp_path) as cluster:
        cluster.run("identity", "issue", "operator", "export", "alice", "bob", "carol", "risk")
        cluster.run("identity", "grant", "export", "--all")
        with client(cluster, "operator") as operator:
            operator.execute({"List": "ACME"})
            operator.execute({"List": "ZEBRA.B"})
        applied_everywhere(cluster)
        yield cluster


def text(value, length=1):
    return list(str(value).ljust(length).encode())


def enter(token, side, shares, price, symbol="ACME"):
    terms = [text(token, 14), text(side), shares, text(symbol, 8), price, 99_998, text("FIRM", 4), text("Y")]
    return {"Ouch": {"Enter": [terms, [text("P"), text("N"), 0, text("N")], None]}}


def trade_until(stop, cluster, identity, side):
    with client(cluster, identity) as trader:
        trader.execute({"Login": None})
        tokens = itertools.count()
        while not stop.wait(0.02):
            orders = [enter(token, side, 1 + token % 7, 100_000) for token in itertools.islice(tokens, 5)]
            for pending in trader.submit_many(orders):
                pending.result()


def test_rows_equal_the_streams_after_the_leader_the_exporter_and_the_database_are_killed(exchange, export):
    stop, seen = threading.Event(), set()

    def advance():
        """Waits for more rows, and notes what a reader sees meanwhile."""
        goal = export.count() + 200
        deadline = time.monotonic() + PATIENCE_S
        with export.connect() as connection:
            while (sample := connection.execute("SELECT count(*), max(entry) FROM messages").fetchone())[0] < goal:
                seen.add(sample)
                assert time.monotonic() < deadline and exporter.poll() is None, exporter.said()
                time.sleep(0.005)

    exporter = export.follow(exchange, EXPORTER)
    with ThreadPoolExecutor() as pool:
        traders = [pool.submit(trade_until, stop, exchange, *trader) for trader in [("alice", "B"), ("bob", "S")]]
        try:
            advance()
            exchange.kill(leader := exchange.leader())
            exchange.leader()
            advance()
            exchange.restart(leader)
            for _ in range(2):
                exporter.kill()
                exporter = export.follow(exchange, EXPORTER)
                advance()
                export.server.crash()
                export.server.start()
                advance()
            # The node that the exporter reads is the first in the client file.
            exchange.kill(0)
            advance()
        finally:
            stop.set()
        for trader in traders:
            trader.result()

    keys = ["stream", "number", "sequence", "timestamp", "hex"]
    messages = [it for stream in ["itch", "@alice", "@bob"] for it in published(exchange, stream, EXPORTER)]
    eventually(lambda: export.count() >= len(messages))
    rows = export.query(
        "SELECT stream, number, entry, timestamp_ns, encode(data, 'hex') FROM messages ORDER BY overall_number"
    )
    assert sorted(rows) == sorted(tuple(message[key] for key in keys) for message in messages)
    entries = [row[2] for row in rows]
    assert entries == sorted(entries)
    whole = {(count, entry) for entry, count in {entry: count for count, entry in enumerate(entries, 1)}.items()}
    assert len(seen) > 5 and seen <= whole
    assert "the database is unavailable" in exporter.said()


def fix_message(sender, number, kind, fields):
    now = time.strftime("%Y%m%d-%H:%M:%S", time.gmtime())
    fields = {35: kind, 34: number, 49: sender, 52: now, 56: "VENUE", **fields, **({60: now} if kind == "D" else {})}
    body = "".join(f"{tag}={value}\x01" for tag, value in fields.items())
    start = f"8=FIX.4.4\x019={len(body)}\x01{body}".encode()
    return start + b"10=%03d\x01" % (sum(start) % 256)


@contextlib.contextmanager
def fix_session(cluster, identity):
    """Yields a function that sends an order, and waits for a report with the given field."""
    (cluster.directory / "fix.toml").write_text(
        f'client = "client.toml"\ncomp_id = "VENUE"\ncluster_timeout_s = {PATIENCE_S}\n'
        f'dictionary = "{ROOT}/tools/examples/exchange/fix.xml"\n'
        f'[[counterparty]]\ncomp_id = "{identity}"\ncredential = "{identity}.credential"\nno_password = true\n'
    )
    address, numbers = ("127.0.0.1", cluster.port + 20), itertools.count(1)

    def connect():
        with contextlib.suppress(ConnectionRefusedError):
            return socket.create_connection(address, PATIENCE_S)
        return None

    def send(kind, fields, awaited):
        connection.sendall(fix_message(identity, next(numbers), kind, fields))
        received = b""
        while f"\x01{awaited}\x01".encode() not in received:
            more = connection.recv(4096)
            assert more, received
            received += more

    command = [cluster.program, "fix-gateway", "--config=fix.toml", "--listen={}:{}".format(*address)]
    with subprocess.Popen(command, cwd=cluster.directory) as gateway:
        try:
            with eventually(connect) as connection:
                send("A", {98: 0, 108: 120}, "35=A")
                yield lambda fields, awaited: send("D", fields, awaited)
        finally:
            gateway.kill()


def test_view_turns_ouch_and_fix_fills_into_trades(exchange, export):
    with client(exchange, "operator") as operator:
        operator.execute({"GrantDropCopy": {"reader": "risk", "trader": "carol"}})
    with client(exchange, "alice") as alice, client(exchange, "bob") as bob, fix_session(exchange, "carol") as carol:
        alice.execute({"Login": None})
        bob.execute({"Login": None})
        # Both traders use the same tokens.
        alice.execute(enter("a", "B", 100, 102_500))
        bob.execute(enter("a", "S", 60, 100_000))
        bob.execute(enter("b", "T", 999_999, 1_999_999_900, "ZEBRA.B"))
        replacement = [text("c", 14), 999_999, 1_999_999_899, 99_998, text("Y"), text("N"), 0]
        bob.execute({"Ouch": {"Replace": [text("b", 14), replacement]}})
        alice.execute(enter("b", "B", 999_990, 1_999_999_900, "ZEBRA.B"))
        carol({11: "x", 55: "ACME", 54: 2, 38: 50, 40: 2, 44: "10.01"}, "150=F")
        alice.execute(enter("c", "B", 3, 200_000))
        alice.execute(enter("d", "S", 5, 1))
        alice.execute(enter("e", "B", 1, 1))
    applied_everywhere(exchange)
    export.run(exchange, EXPORTER)
    with export.connect() as connection:
        connection.execute((ROOT / "tools/examples/exchange/trades.sql").read_text())
    assert export.query("SELECT trade, symbol, shares, price, buyer, seller FROM trades ORDER BY trade") == [
        (1, "ACME", 60, Decimal("10.25"), "alice", "bob"),
        (2, "ZEBRA.B", 999_990, Decimal("199999.9899"), "alice", "bob"),
        (3, "ACME", 40, Decimal("10.25"), "alice", "carol"),
        (4, "ACME", 3, Decimal("10.01"), "alice", "carol"),
        (5, "ACME", 1, Decimal("0.0001"), "alice", "alice"),
    ]
    assert export.query("SELECT count(*) FROM fills") == [(10,)]
    assert export.query("SELECT count(*) FROM messages WHERE stream = '@risk' AND position('150=F' IN data) > 0") == [(2,)]
    executed = [message["sequence"] for message in published(exchange, "itch") if message["hex"].startswith("45")]
    assert [entry for (entry,) in export.query("SELECT entry FROM trades ORDER BY trade")] == executed

    # Without the credential, the private streams would be skipped.
    assert "was filled as export, and reading without a credential" in export.run(exchange, code=1)


def test_missing_grant_stops_the_export_unless_it_is_partial(exchange, export):
    with client(exchange, "alice") as alice:
        alice.execute({"Login": None})
        alice.execute(enter("a", "B", 100, 102_500))
    applied_everywhere(exchange)
    assert "risk may not read some of the messages" in export.run(exchange, "--credential=risk.credential", code=1)
    export.run(exchange, "--credential=risk.credential", "--partial")
    assert export.query("SELECT DISTINCT stream FROM messages") == [("itch",)]


def test_values_are_exact_json_and_a_nul_does_not_stop_the_export(orders, export):
    export.run(orders, "--start=new")
    prices = ["a\0b", "\\u0000", "\\\0", 'tab\t"quote"\n\\.\n\x01é💱', "", None]
    placed = [
        {"id": list(uuid4().bytes), "side": "Buy", "quantity": 1, "price": price, "expires": 2**64 - 1, "allocations": {}}
        for price in prices
    ]
    execute(orders, *({"Place": order} for order in placed))
    applied_everywhere(orders)
    export.run(orders, "--start=new")
    rows = export.query("SELECT value, data, timestamp_ns, extract(epoch FROM time) FROM messages ORDER BY 3, number")
    rows, schema = rows[-len(placed) :], quorate.Schema(patient(orders))
    for order, (value, data, timestamp_ns, seconds) in zip(placed, rows, strict=True):
        assert value == order | {"price": order["price"] and order["price"].replace("\0", "\ufffd")}
        assert schema.decode("stream:placed", data) == order
        assert seconds * 10**6 == timestamp_ns // 1000


def test_newer_exporter_fences_one_that_is_idle_or_paused_in_a_transaction(fresh, export):
    first, second = export.follow(fresh), export.follow(fresh)
    assert first.wait(PATIENCE_S) == 1 and "another exporter has taken over" in first.said()

    with export.connect() as connection, connection.transaction():
        connection.execute("LOCK messages IN SHARE MODE")
        execute(fresh, b"one")
        eventually(lambda: export.query("SELECT 1 FROM pg_locks WHERE relation = 'messages'::regclass AND NOT granted"))
        second.send_signal(signal.SIGSTOP)
        os.waitpid(second.pid, os.WUNTRACED)
    third = export.follow(fresh)
    execute(fresh, b"two")
    eventually(lambda: export.count() == 2)
    second.send_signal(signal.SIGCONT)
    assert second.wait(PATIENCE_S) == 1 and "another exporter has taken over" in second.said()

    # An exporter that cannot read the cluster stops no other.
    fresh.run("identity", "issue", "gone")
    fresh.run("identity", "revoke", "gone")
    export.run(fresh, "--credential=gone.credential", code=1)
    execute(fresh, b"three")
    eventually(lambda: export.count() == 3)
    assert export.data() == [b"one", b"two", b"three"] and third.poll() is None
    assert export.query("SELECT count(value) FROM messages") == [(0,)]


def test_stalled_server_process_and_dropped_table_are_named(fresh, export):
    exporter = export.follow(fresh, "--give-up-after=3")
    [(backend,)] = export.query(
        "SELECT pid FROM pg_stat_activity WHERE application_name = 'quorate-export' ORDER BY backend_start DESC LIMIT 1"
    )
    os.kill(backend, signal.SIGSTOP)
    try:
        eventually(lambda: "it has not answered for 3" in exporter.said())
    finally:
        os.kill(backend, signal.SIGCONT)
    exporter.kill()
    with export.connect() as connection:
        connection.execute("DROP TABLE messages")
    execute(fresh, b"one")
    assert "a table is gone" in export.run(fresh, code=1)


def test_cut_stops_the_export_until_the_lost_rows_are_discarded(fresh, sequencer, export):
    survivor = (fresh.leader() + 1) % len(NODES)
    execute(fresh, b"kept")
    applied_everywhere(fresh)
    fresh.kill(survivor)
    execute(fresh, b"lost", b"lost too")
    applied_everywhere(fresh)
    export.run(fresh)
    assert "but the client file is for cluster" in export.run(sequencer, "--discard-from=1", code=1)
    for node in NODES:
        fresh.kill(node)
    fresh.run("recover", "--yes", node=survivor)
    fresh.restart(survivor)
    execute(fresh, b"new")

    for flags in [[], ["--discard-from=1"], ["--skip-gap=oldest"]]:
        said = export.run(fresh, *flags, code=1)
        assert "stopped at a cut" in said and ".messages: 2\n" in said and "--discard-from 2," in said
    assert export.data() == [b"kept", b"lost", b"lost too"]
    for _ in range(2):
        export.run(fresh, "--discard-from=2")
        assert (export.data(), export.data("discarded")) == ([b"kept", b"new"], [b"lost", b"lost too"])


def test_second_restore_discards_only_the_lost_rows(fresh, export):
    def restore():
        for node in NODES:
            fresh.kill(node)
        fresh.run("recover", "--from=backup", f"--to-entry={entry}", "--yes", node=0)
        fresh.restart(0)

    execute(fresh, b"kept", b"kept too")
    applied_everywhere(fresh)
    entry = published(fresh, "commands")[-1]["sequence"]
    fresh.run("stop", "--cluster")
    fresh.run("backup", "--to=backup", node=0)
    restore()
    execute(fresh, b"lost")
    export.run(fresh)
    restore()
    execute(fresh, b"new")
    assert "--discard-from 3," in export.run(fresh, "--discard-from=1", code=1)
    with export.connect() as connection:
        connection.execute("UPDATE progress SET cluster = 'earlier'")
    assert "pass --adopt" in export.run(fresh, "--discard-from=3", code=1)
    export.run(fresh, "--discard-from=3", "--adopt")
    export.run(fresh)
    assert (export.data(), export.data("discarded")) == ([b"kept", b"kept too", b"new"], [b"lost"])


def test_typed_client_decodes_its_stored_replies(exchange):
    config = quorate.Config(exchange.client_file, credential_file=exchange.directory / "operator.credential")
    with quorate.Client.open_session(config, "lister")[0] as first:
        reply = first.execute({"List": "NEW"})
    second, takeover = quorate.Client.open_session(config, "lister")
    with second:
        assert quorate.Schema(config).stored_reply(takeover.replies[-1]) == reply


def test_refused_row_is_named_and_can_be_set_aside(fresh, export):
    export.run(fresh)
    with export.connect() as connection:
        connection.execute("CREATE INDEX ON messages (data)")
    long = os.urandom(3000)
    execute(fresh, b"before", long, b"after")
    applied_everywhere(fresh)
    said = export.run(fresh, code=1)
    assert "refuses the row with overall number 2 " in said and "trying again" not in said
    assert "`value` is NULL" in export.run(fresh, "--set-aside")
    assert (export.data(), export.data("refused")) == ([b"before", b"after"], [long])


def test_gap_stops_the_export_until_it_is_skipped_to_a_dump_or_the_oldest_message(tmp_path, export):
    def place(count):
        order = {"side": "Buy", "quantity": 1, "price": "9" * 4000, "expires": 0, "allocations": {}}
        execute(cluster, *({"Place": order | {"id": list(uuid4().bytes)}} for _ in range(count)))
        applied_everywhere(cluster)

    def dump(count):
        """Returns the position of a dump with that many orders. A busy host gives a dump little CPU time."""
        for _ in range(600):
            rows = cluster.run("replay", "--dump=orders", "--position-file=position.json", timeout_s=10 * PATIENCE_S)
            if len(rows.splitlines()) == count:
                return json.loads((tmp_path / "position.json").read_text())["after"]
            time.sleep(0.1)
        raise AssertionError("the orders do not reach the disk")

    def overtake(number):
        """Publishes until no node has that message. Returns the last number."""

        def oldest(node):
            return int(cluster.run("subscribe", "--stream=placed", "--from=oldest", "-n1", node=node).split()[0])

        def is_gone():
            place(20)
            return min(map(oldest, NODES)) > number

        eventually(is_gone)
        return published(cluster, "placed", "--from=oldest")[-1]["number"]

    with example("orders", tmp_path, "output.retention_bytes=262144", "output.reader_bytes=0") as cluster:
        place(2)
        export.run(cluster)
        outdated = dump(2)
        last = overtake(3)
        said = export.run(cluster, code=1)
        assert "stopped at a gap" in said and "from overall number 3 on" in said and "--skip-gap oldest" in said
        assert "too old as well" in export.run(cluster, f"--skip-gap={outdated}", code=1)
        assert export.count() == 2

        after = dump(last)
        place(2)
        for _ in range(2):
            export.run(cluster, f"--skip-gap={after}")
        assert export.query("SELECT number FROM messages ORDER BY 1") == [(1,), (2,), (last + 1,), (last + 2,)]
        assert export.query("SELECT first_number, last_number FROM gaps") == [(3, last)]

        end = overtake(last + 3)
        export.run(cluster, "--skip-gap=oldest")
        numbers = (
            "SELECT number FROM messages UNION ALL SELECT generate_series(first_number, last_number) FROM gaps ORDER BY 1"
        )
        assert export.query(numbers) == [(number,) for number in range(1, end + 1)]
        assert export.count() > 4

        export.schema = "late"
        assert "--start oldest" in export.run(cluster, code=1)
        after = dump(end)
        place(1)
        export.run(cluster, f"--start={after}")
        assert export.query("SELECT number FROM messages") == [(end + 1,)]


def test_password_comes_from_the_environment_and_mistakes_are_named(sequencer, export):
    with export.connect() as connection:
        connection.execute("CREATE ROLE clerk LOGIN PASSWORD 'secret'")
        connection.execute(sql.SQL("CREATE SCHEMA {} AUTHORIZATION clerk").format(sql.Identifier(export.schema)))
        connection.execute("CREATE DATABASE latin ENCODING LATIN1 TEMPLATE template0")
        connection.execute("CREATE SCHEMA taken; CREATE TABLE taken.messages ()")
    clerk = f"--database={export.server.url} user=clerk"
    export.run(sequencer, clerk, "--start=new", PGPASSWORD="secret")
    assert "password authentication failed" in export.run(sequencer, clerk, code=3, PGPASSWORD="wrong")
    for flags, code, expected in [
        ([f"--database={export.server.url} dbname=latin"], 1, "encoding LATIN1"),
        ([f"--database={export.server.url} port=1", "--give-up-after=1"], 3, "giving up after 1 s"),
        (["--database=secret"], 2, "--database is neither"),
        (["--schema=taken"], 3, '"messages" already exists'),
        ([f"--schema={'x' * 64}"], 2, "1 to 63 bytes"),
        (["--schema=damaged", "--start=*:1:00"], 2, "position"),
        (["--client=missing.toml"], 2, "missing.toml"),
    ]:
        said = export.run(sequencer, *flags, code=code)
        assert expected in said and "secret" not in said and "Traceback" not in said
