"""`quorate-export --kafka`, with a broker of its own."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
import zlib
from concurrent.futures import Future, ThreadPoolExecutor
from types import SimpleNamespace
from uuid import uuid4

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AclBinding, AclBindingFilter, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from test_export import PROGRAM, applied_everywhere, example, execute, published
from test_python import patient

import quorate
from broker import PASSWORD, Broker
from cluster import NODES, PATIENCE_S
from quorate.export._brokers import Brokers
from quorate.export._kafka_settings import read_settings


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with Broker(tmp_path_factory.mktemp("kafka"), "-XX:TieredStopAtLevel=1") as broker:
        yield broker


def eventually(condition):
    """More patient than that of conftest.py, because the exporter itself waits a minute for a broker's answer."""
    deadline = time.monotonic() + 5 * PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def headers(record):
    return {name: value.decode() for name, value in record.headers() or []}


def send_many(cluster, word):
    """More messages than one window of a backward read, or one step of the search for a cut, covers."""
    commands = [f"{word} {number}".encode() for number in range(5000)]
    with quorate.Client(patient(cluster)) as client:
        for pending in client.submit_many(commands):
            pending.result()
    return commands


class Export:
    """One topic, and the exporters that write to it."""

    def __init__(self, broker, directory):
        self.broker = broker
        self.directory = directory
        self.processes = []
        self.admin = broker.admin()
        self.topic = uuid4().hex

    def start(self, cluster, *flags):
        log = self.directory / f"export-{len(self.processes)}.log"
        command = [sys.executable, PROGRAM, "--client=client.toml", f"--kafka={self.broker.address}", "--topic", self.topic]
        with open(log, "w") as stderr:
            process = subprocess.Popen([*command, *flags], cwd=cluster.directory, stderr=stderr)
        process.said = log.read_text
        self.processes.append(process)
        return process

    def follow(self, cluster, *flags):
        process = self.start(cluster, *flags)
        eventually(lambda: "copying to" in process.said() or process.poll() is not None)
        assert process.poll() is None, process.said()
        return process

    def run(self, cluster, *flags, code=0):
        process = self.start(cluster, "--no-follow", f"--give-up-after={3 * PATIENCE_S}", *flags)
        assert process.wait(5 * PATIENCE_S) == code, process.said()
        assert "Traceback" not in process.said()
        return process.said()

    def records(self):
        return list(self.broker.records(self.topic))

    def contents(self):
        """The values of the messages, and the kind and number of any other record."""
        found = [(headers(record), record.value()) for record in self.records()]
        return [value if it["kind"] == "bytes" else (it["kind"], int(it["overall_number"])) for it, value in found if it]

    def producer(self, **config):
        return Producer(self.broker.config() | config)

    def write_as_another_program(self, topic, value, key=None):
        producer = self.producer(**{"enable.idempotence": True})
        producer.produce(topic, value, key)
        assert producer.flush(PATIENCE_S) == 0

    def create(self, topic, partitions=1, **config):
        self.admin.create_topics([NewTopic(topic, partitions, config=config)])[topic].result()
        eventually(lambda: self.exists(topic))

    def exists(self, topic):
        return topic in self.admin.list_topics(timeout=PATIENCE_S).topics

    def configure(self, name, value):
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", self.topic, incremental_configs=[entry])
        self.admin.incremental_alter_configs([resource])[resource].result()
        eventually(lambda: self.admin.describe_configs([resource])[resource].result()[name].value == value)

    def allow(self, kind, name, *operations):
        for operation in operations:
            fields = [kind, name, "literal", "User:export", "*", operation, "allow"]
            [answer] = self.admin.create_acls([AclBinding(*fields)]).values()
            answer.result()
            eventually(lambda fields=fields: self.admin.describe_acls(AclBindingFilter(*fields)).result())

    def log_file(self, suffix=""):
        [file] = (self.broker.directory / "data" / f"{self.topic}{suffix}-0").glob("*.log")
        return file

    def sizes(self):
        """What a sync would make safe now, once the open transactions have ended."""
        for suffix in ["", ".progress"]:
            list(self.broker.records(self.topic + suffix))
        return {suffix: self.log_file(suffix).stat().st_size for suffix in ["", ".progress"]}

    def store_progress_as_0_1_8(self, **changes):
        *_, last = self.broker.records(f"{self.topic}.progress")
        fields = {name: value for name, value in json.loads(last.value()).items() if name != "tail"}
        self.write_as_another_program(f"{self.topic}.progress", json.dumps(fields | {"version": 1} | changes), b"progress")

    def expire_before(self, offset):
        [answer] = self.admin.delete_records([TopicPartition(self.topic, 0, offset)]).values()
        answer.result()


@pytest.fixture
def export(broker, tmp_path):
    export = Export(broker, tmp_path)
    yield export
    for process in export.processes:
        process.kill()
        process.wait()


def test_consumer_gets_each_message_once_after_the_leader_the_exporter_and_the_broker_are_killed(fresh, export):
    stop = threading.Event()
    seen = []

    def send():
        with quorate.Client(patient(fresh)) as client:
            while not stop.wait(0.02):
                for pending in client.submit_many(uuid4().bytes for _ in range(5)):
                    pending.result()

    def has_read(goal):
        assert exporter.poll() is None, exporter.said()
        seen.extend(record for record in consumer.consume(10_000, 0.05) if record.error() is None)
        return len(seen) >= goal

    def advance():
        """Waits for messages that are not published yet."""
        goal = len(published(fresh, "commands")) + 20
        eventually(lambda: has_read(goal))

    exporter = export.follow(fresh)
    with contextlib.closing(export.broker.consumer(export.topic)) as consumer, ThreadPoolExecutor() as pool:
        sender = pool.submit(send)
        try:
            advance()
            fresh.kill(leader := fresh.leader())
            advance()
            fresh.restart(leader)
            for _ in range(2):
                exporter.kill()
                exporter = export.follow(fresh)
                advance()
            export.broker.kill()
            export.broker.start()
            advance()
        finally:
            stop.set()
        sender.result()
        messages = published(fresh, "commands")
        eventually(lambda: has_read(len(messages)))
    expected = []
    for message in messages:
        data = bytes.fromhex(message["hex"])
        numbers = {"number": message["number"], "entry": message["sequence"], "timestamp_ns": message["timestamp"]}
        fields = {"kind": "bytes", "overall_number": message["number"], **numbers, "crc32": f"{zlib.crc32(data):08x}"}
        expected.append((b"commands", data, {name: str(value) for name, value in fields.items()}))
    for records in [seen, export.records()]:
        assert [(record.key(), record.value(), headers(record)) for record in records] == expected


def test_newer_exporter_fences_an_older_one_but_a_lost_transaction_does_not(fresh, export):
    first = export.follow(fresh)
    second = export.follow(fresh)
    assert first.wait(5 * PATIENCE_S) == 1 and "another exporter has taken over" in first.said()

    second.send_signal(signal.SIGSTOP)
    os.waitpid(second.pid, os.WUNTRACED)
    execute(fresh, b"one")
    third = export.follow(fresh)
    second.send_signal(signal.SIGCONT)
    assert second.wait(5 * PATIENCE_S) == 1 and "another exporter has taken over" in second.said()

    # What a successor leaves if it dies in a transaction. Neither its record nor its position may count.
    eventually(lambda: export.contents() == [b"one"])
    third.send_signal(signal.SIGSTOP)
    os.waitpid(third.pid, os.WUNTRACED)
    dead = export.producer(**{"transactional.id": f"quorate-export.{export.topic}"})
    dead.init_transactions(PATIENCE_S)
    progress = json.loads(list(export.broker.records(f"{export.topic}.progress"))[-1].value())
    dead.begin_transaction()
    dead.produce(export.topic, b"aborted", headers={"kind": "bytes"})
    for _ in range(40):
        dead.produce(f"{export.topic}.progress", json.dumps(progress | {"exporter": 99}), "progress")
    assert dead.flush(PATIENCE_S) == 0
    execute(fresh, b"two")
    third.send_signal(signal.SIGCONT)
    eventually(lambda: export.contents() == [b"one", b"two"])
    assert third.poll() is None


def test_cuts_of_restores_are_announced_even_after_the_topic_has_expired(fresh, export):
    def restore():
        for node in NODES:
            fresh.kill(node)
        fresh.run("recover", "--from=backup", f"--to-entry={entry}", "--yes", node=0)
        fresh.restart(0)

    kept = [b"kept", b"kept too"]
    execute(fresh, *kept)
    applied_everywhere(fresh)
    entry = published(fresh, "commands")[-1]["sequence"]
    fresh.run("stop", "--cluster")
    fresh.run("backup", "--to=backup", node=0)
    restore()
    lost = send_many(fresh, "lost")
    export.run(fresh)
    export.write_as_another_program(export.topic, b"stray")

    restore()
    second = send_many(fresh, "second")
    said = export.run(fresh, "--discard-from=1", code=1)
    assert "stopped at a cut" in said and f"{export.topic}: {len(lost)}\n" in said and "--discard-from 3," in said
    for _ in range(2):
        export.run(fresh, "--discard-from=3")
    assert export.contents() == [*kept, *lost, ("cut", 3), *second]

    # The messages before the first cut are not counted again.
    restore()
    execute(fresh, b"third", b"third too")
    said = export.run(fresh, code=1)
    assert f"{export.topic}: {len(second)}\n" in said and "--discard-from 3," in said
    export.expire_before(export.records()[-len(second)].offset())
    assert "an overall number from 1 to 3," in export.run(fresh, "--discard-from=4", code=1)
    export.run(fresh, "--discard-from=3")
    assert export.contents() == [*second, ("cut", 3), b"third", b"third too"]


def test_each_message_is_in_the_topic_once_after_the_broker_has_lost_the_end_of_either_topic(fresh, broker, tmp_path):
    # A commit marker's size. Without it, the transaction stays open.
    marker = 78
    # The sizes of the files after the power loss, from those after the first and the second transaction.
    losses = {
        "messages": lambda first, second: {"": first[""]},
        "all-messages": lambda first, second: {"": 0},
        "marker": lambda first, second: {"": second[""] - marker},
        "progress": lambda first, second: {".progress": first[".progress"]},
        "progress-marker": lambda first, second: {".progress": second[".progress"] - marker},
        "messages-of-0.1.8": lambda first, second: {"": first[""]},
        "idle": lambda first, second: {"": first[""]},
    }
    exports = {name: Export(broker, tmp_path / name) for name in losses}
    sent = [b"one", b"two", b"three"]
    sizes = {name: [] for name in losses}
    for export in exports.values():
        export.directory.mkdir()
    try:
        for command in sent[:2]:
            execute(fresh, command)
            applied_everywhere(fresh)
            for name, export in exports.items():
                export.run(fresh)
                sizes[name].append(export.sizes())
        exports["messages-of-0.1.8"].store_progress_as_0_1_8()
        idle = exports["idle"]
        survivor = idle.follow(fresh)
        broker.kill()
        for name, export in exports.items():
            for suffix, size in losses[name](*sizes[name]).items():
                os.truncate(export.log_file(suffix), size)
        broker.start()
        eventually(lambda: "disagreed" in survivor.said())
        assert idle.contents() == sent[:2]
        execute(fresh, sent[2])
        applied_everywhere(fresh)
        for export in exports.values():
            export.run(fresh)
        assert {name: export.contents() for name, export in exports.items()} == dict.fromkeys(exports, sent)
    finally:
        for process in exports["idle"].processes:
            process.kill()
            process.wait()


def test_progress_of_0_1_8_and_expired_or_deleted_records_cause_no_repeat(fresh, export):
    def copy(command):
        execute(fresh, command)
        applied_everywhere(fresh)
        return export.run(fresh)

    copy(b"one")
    *_, first = export.broker.records(f"{export.topic}.progress")
    export.store_progress_as_0_1_8()
    assert "disagreed" not in copy(b"two")
    export.store_progress_as_0_1_8(position=json.loads(first.value())["position"])
    assert "disagreed" in copy(b"three")
    assert export.contents() == [b"one", b"two", b"three"]

    export.expire_before(export.records()[-1].offset() + 1)
    copy(b"four")
    assert export.contents() == [b"four"]
    export.admin.delete_topics([export.topic])[export.topic].result()
    eventually(lambda: not export.exists(export.topic))
    export.create(export.topic)
    copy(b"five")
    assert export.contents() == [b"five"]


def test_cut_is_noticed_although_the_progress_is_behind_the_topic(fresh, export):
    execute(fresh, b"kept")
    applied_everywhere(fresh)
    export.run(fresh)
    *_, first = export.broker.records(f"{export.topic}.progress")
    fresh.run("backup", "--to=backup", node=0)
    execute(fresh, b"lost")
    applied_everywhere(fresh)
    export.run(fresh)
    export.write_as_another_program(f"{export.topic}.progress", first.value(), b"progress")
    for node in NODES:
        fresh.kill(node)
    fresh.run("recover", "--from=backup", "--yes", node=0)
    fresh.restart(0)
    execute(fresh, b"other")
    assert "--discard-from 2," in export.run(fresh, code=1)
    export.run(fresh, "--discard-from=2")
    assert export.contents() == [b"kept", b"lost", ("cut", 2), b"other"]


@pytest.mark.parametrize(("brokers", "replicas"), [(1, 1), (2, 2), (5, 3)])
@pytest.mark.parametrize("refusal", [None, KafkaError.POLICY_VIOLATION, KafkaError.INVALID_CONFIG])
def test_topic_gets_up_to_three_replicas_and_the_settings_that_are_allowed(brokers, replicas, refusal, monkeypatch):
    created = []

    def create_topics(topics, request_timeout):
        [topic] = topics
        answer = Future()
        if topic.replication_factor > brokers:
            answer.set_exception(KafkaException(KafkaError(KafkaError.INVALID_REPLICATION_FACTOR)))
        elif refusal and "segment.ms" in topic.config:
            answer.set_exception(KafkaException(KafkaError(refusal)))
        else:
            answer.set_result(created.append((topic.replication_factor, topic.config)))
        return {topic.topic: answer}

    monkeypatch.setattr(Brokers, "_client", lambda *_: SimpleNamespace(create_topics=create_topics))
    monkeypatch.setattr(Brokers, "partitions", lambda *_: len(created))
    Brokers("", {}, PATIENCE_S).create("topic", {"segment.ms": "1"}, {"cleanup.policy": "compact"})
    assert created == [(replicas, {"cleanup.policy": "compact"} if refusal else {"segment.ms": "1"})]


def test_values_are_json_and_a_gap_is_announced(tmp_path, export):
    order = {
        "id": list(uuid4().bytes),
        "side": "Buy",
        "quantity": 1,
        "price": "é\0",
        "expires": 2**64 - 1,
        "allocations": {},
    }

    def has_deleted_the_next_message():
        execute(cluster, *({"Place": order | {"id": list(uuid4().bytes), "price": "9" * 4000}} for _ in range(20)))
        applied_everywhere(cluster)
        oldest = [cluster.run("subscribe", "--stream=placed", "--from=oldest", "-n1", node=node) for node in NODES]
        return min(int(line.split()[0]) for line in oldest) > 2

    with example("orders", tmp_path, "output.retention_bytes=262144", "output.reader_bytes=0") as cluster:
        execute(cluster, {"Place": order})
        applied_everywhere(cluster)
        export.run(cluster)
        eventually(has_deleted_the_next_message)
        export.run(cluster, "--skip-gap=oldest")
    first, gap, following, *_ = export.records()
    quoted = order | {"expires": str(2**64 - 1)}
    assert (first.key(), headers(first)["kind"], json.loads(first.value())) == (b"placed", "json", quoted)
    assert first.timestamp()[1] == int(headers(first)["timestamp_ns"]) // 1_000_000
    notice = {"kind": "gap", "overall_number": 2, "last_overall_number": int(headers(following)["overall_number"]) - 1}
    assert json.loads(gap.value()) == notice and headers(gap) == {name: str(value) for name, value in notice.items()}


def test_too_large_message_stops_the_export_until_it_fits_or_is_set_aside(fresh, export):
    export.create(export.topic, **{"max.message.bytes": "2000"})
    # Together, the small ones exceed the limit too.
    small = [os.urandom(300) for _ in range(20)]
    large = os.urandom(3000)
    execute(fresh, *small, large, large + b"!", b"")
    applied_everywhere(fresh)
    assert "overall number 21 (message 21 of commands) needs max.message.bytes=3512" in export.run(fresh, code=1)
    export.configure("max.message.bytes", "3512")
    assert "overall number 22 " in export.run(fresh, "--set-aside")
    assert export.contents() == [*small, large, ("refused", 22), b""]


def test_unsuitable_topics_are_refused(sequencer, export):
    export.create(export.topic, 2)
    assert "has 2 partitions" in export.run(sequencer, code=1)

    export.topic = uuid4().hex
    export.create(export.topic, **{"cleanup.policy": "compact"})
    assert "has cleanup.policy=compact" in export.run(sequencer, code=1)
    export.write_as_another_program(export.topic, b"value", b"key")
    assert "has been written to" in export.run(sequencer, code=1)
    assert not export.exists(f"{export.topic}.progress")

    export.topic = uuid4().hex
    export.create(f"{export.topic}.progress", **{"cleanup.policy": "compact,delete"})
    assert "could delete the position" in export.run(sequencer, code=1)

    export.topic = uuid4().hex
    export.run(sequencer, "--start=new")
    export.admin.delete_topics([export.topic])[export.topic].result()
    eventually(lambda: not export.exists(export.topic))
    assert "is gone" in export.run(sequencer, code=1)
    export.write_as_another_program(f"{export.topic}.progress", b'{"version": 2}', b"progress")
    assert "another program or a newer exporter" in export.run(sequencer, code=1)


def test_tls_and_sasl_settings_pass_through_and_no_secret_is_printed(fresh, export, tmp_path):
    def run(code, *lines):
        (tmp_path / "settings").write_text("\n".join(lines))
        (tmp_path / "settings").chmod(0o600)
        flags = [f"--kafka={export.broker.secure_address}", f"--kafka-settings={tmp_path / 'settings'}"]
        said = export.run(fresh, *flags, code=code)
        assert "sesame" not in said
        return said

    login = ["security.protocol=SASL_SSL", "sasl.mechanism=PLAIN", "sasl.username=export"]
    trust = f"ssl.ca.location={export.broker.certificate}"
    password = f"sasl.password={PASSWORD}"
    sent = send_many(fresh, "secure")
    applied_everywhere(fresh)
    # The rights that the manual lists.
    export.create(export.topic)
    export.create(f"{export.topic}.progress", **{"cleanup.policy": "compact"})
    export.allow("topic", export.topic, "read", "describe_configs")
    export.allow("topic", f"{export.topic}.progress", "read", "write", "describe_configs")
    export.allow("transactional_id", f"quorate-export.{export.topic}", "write")
    assert "Kafka refuses the export" in run(3, *login, trust, password)
    export.allow("topic", export.topic, "write")
    run(0, *login, trust, password, "compression.type=lz4")
    assert export.contents() == sent
    assert "Invalid username or password" in run(3, *login, trust, "sasl.password=sesame")
    assert "certificate verify failed" in run(3, *login, password)
    assert "security.protocol" in run(2, f"security.protocol={PASSWORD}", password)
    assert "line 2" in run(2, trust, PASSWORD)


def test_wrong_flags_and_an_absent_broker_are_named(sequencer, export):
    for flags, code, expected in [
        (["--schema=other"], 2, "--kafka excludes"),
        (["--topic=a/b"], 2, "letters, digits"),
        (["--kafka=export:sesame@broker:9092"], 2, "expected HOST:PORT"),
        (["--kafka-settings=missing"], 2, "cannot read --kafka-settings missing"),
        # The cluster has reserved this port, and does not use it.
        ([f"--kafka=127.0.0.1:{sequencer.port + 40}", "--give-up-after=1"], 3, "giving up after 1 s"),
    ]:
        said = export.run(sequencer, *flags, code=code)
        assert expected in said and "sesame" not in said


@pytest.mark.parametrize(("flag", "other"), [("--kafka=127.0.0.1", "psycopg"), ("--schema=quorate", "confluent_kafka")])
def test_each_sink_needs_only_its_own_library(flag, other, tmp_path):
    source = f"import sys; sys.modules['{other}'] = None; from quorate.export.__main__ import main; sys.exit(main())"
    command = [sys.executable, "-c", source, "--client=missing.toml", flag]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 2 and "missing.toml" in done.stderr


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_settings_file_may_come_from_any_editor(encoding, tmp_path):
    (tmp_path / "settings").write_bytes("# TLS\r\n\r\n sasl.password = a=#é \r\nclient.id=x".encode(encoding))
    (tmp_path / "settings").chmod(0o644)
    with pytest.raises(quorate.InvalidError, match="chmod 600"):
        read_settings(tmp_path / "settings")
    (tmp_path / "settings").chmod(0o600)
    assert read_settings(tmp_path / "settings") == {"sasl.password": "a=#é", "client.id": "x"}


@pytest.mark.parametrize(
    "line",
    [
        "sesame",
        "sesame=",
        "acks=0",
        "transactional.id=x",
        "client.id=y",
        'sasl.username="a"',
        "sasl.username=a sasl.password=sesame",
    ],
)
def test_wrong_setting_is_named_by_its_line(line, tmp_path):
    (tmp_path / "settings").write_text(f"client.id=x\n{line}\n")
    with pytest.raises(quorate.InvalidError, match="line 2") as error:
        read_settings(tmp_path / "settings")
    assert "sesame" not in str(error.value)


def test_topic_of_0_1_8_keeps_its_bare_integers_and_a_strict_topic_gets_current_timestamps(tmp_path, export):
    def pay():
        execute(cluster, {"Transfer": {"from": 1, "to": 1, "amount": 7}})
        applied_everywhere(cluster)

    with example("payments", tmp_path) as cluster:
        execute(cluster, {"Open": {"account": 1, "balance": 9}})
        pay()
        export.run(cluster)
        export.store_progress_as_0_1_8()
        export.configure("message.timestamp.before.max.ms", "6000")
        for pause_s in (3.1, 0):
            pay()
            time.sleep(pause_s)
            export.run(cluster)
    records = export.records()
    assert [json.loads(record.value())["amount"] for record in records] == ["7", 7, 7]
    assert records[1].timestamp()[1] > int(headers(records[1])["timestamp_ns"]) // 1_000_000 + 3000
