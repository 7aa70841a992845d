"""A Kafka broker of its own on loopback, for the export's benchmark and tests."""

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition
from confluent_kafka.admin import AdminClient

from cluster import PATIENCE_S, reserve_ports

JARS = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).resolve().parents[3] / "target")).resolve() / "clients/kafka"
PASSWORD = "open=sesame#1"
# A JVM starts slowly on a busy host.
_START_S = 5 * PATIENCE_S


class Broker:
    """`address` is open to all. `secure_address` needs TLS with `certificate`, SASL as `export` with PASSWORD, and ACLs."""

    def __init__(self, directory: Path, *java_options: str) -> None:
        self.directory = directory
        self.certificate = directory / "certificate.pem"
        logging = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        self._java = ["java", "-Xmx512m", "-XX:+UseSerialGC", logging, *java_options, "-cp", f"{JARS}/*"]
        self._server: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> "Broker":
        if not JARS.is_dir():
            raise RuntimeError(f"{JARS} does not exist; run .ci/clients-build")
        self._ports = reserve_ports()
        try:
            self._configure(self._ports.getsockname()[1] + 1)
            self._run(*self._java, "kafka.tools.StorageTool", "format", "-t", "cXVvcmF0ZS10ZXN0LWthZg", "-c", "properties")
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        self.kill()
        self._ports.close()

    def start(self) -> None:
        with open(self.directory / "log", "ab") as log:
            command = [*self._java, "kafka.Kafka", "properties"]
            self._server = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)
        admin = self.admin()
        deadline = time.monotonic() + _START_S
        while self._server.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(KafkaException):
                if admin.list_topics(timeout=2).brokers:
                    return
            time.sleep(0.1)
        raise RuntimeError(f"Kafka has not started: {(self.directory / 'log').read_text()}")

    def kill(self) -> None:
        if self._server is not None:
            self._server.kill()
            self._server.wait()

    def config(self) -> dict[str, str | int | float | bool]:
        return {"bootstrap.servers": self.address, "log_level": 0, "reconnect.backoff.max.ms": 500}

    def admin(self) -> AdminClient:
        return AdminClient(self.config())

    def consumer(self, topic: str) -> Consumer:
        """Starts at the oldest record."""
        consumer = self._unassigned_consumer("read_committed")
        consumer.assign([TopicPartition(topic, 0, 0)])
        return consumer

    def _unassigned_consumer(self, isolation: str) -> Consumer:
        config = {"group.id": "test", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 50}
        return Consumer({**self.config(), **config, "isolation.level": isolation, "auto.offset.reset": "earliest"})

    def records(self, topic: str) -> Iterator[Message]:
        """The committed records, once every transaction that has begun has ended."""
        # This one must not fetch: librdkafka can deadlock if it is closed just as it learns that its offset has expired.
        with contextlib.closing(self._unassigned_consumer("read_uncommitted")) as consumer:
            end = consumer.get_watermark_offsets(TopicPartition(topic, 0), PATIENCE_S)[1]
        with contextlib.closing(self.consumer(topic)) as consumer:
            while (record := consumer.poll(PATIENCE_S)) is not None:
                if (error := record.error()) is None:
                    yield record
                elif error.code() == KafkaError._PARTITION_EOF and (record.offset() or 0) >= end:
                    return
        raise RuntimeError(f"{topic} has not reached offset {end}")

    def _configure(self, port: int) -> None:
        self.address = f"127.0.0.1:{port}"
        self.secure_address = f"127.0.0.1:{port + 1}"
        controller = f"127.0.0.1:{port + 2}"
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key.pem"]
        name = ["-subj", "/CN=broker", "-addext", "subjectAltName=IP:127.0.0.1"]
        self._run("openssl", "req", "-x509", *key, *name, "-out", self.certificate.name)
        (self.directory / "store.pem").write_text((self.directory / "key.pem").read_text() + self.certificate.read_text())
        login = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_export="{PASSWORD}";'
        settings = [
            "process.roles=broker,controller",
            "node.id=1",
            f"controller.quorum.voters=1@{controller}",
            f"listeners=PLAINTEXT://{self.address},SASL_SSL://{self.secure_address},CONTROLLER://{controller}",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
            "controller.listener.names=CONTROLLER",
            "sasl.enabled.mechanisms=PLAIN",
            f"listener.name.sasl_ssl.plain.sasl.jaas.config={login}",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
            "ssl.keystore.type=PEM",
            "ssl.keystore.location=store.pem",
            "log.dirs=data",
            "log.cleaner.dedupe.buffer.size=4194304",
            "broker.heartbeat.interval.ms=500",
            "offsets.topic.num.partitions=1",
            "offsets.topic.replication.factor=1",
            "transaction.state.log.num.partitions=1",
            "transaction.state.log.replication.factor=1",
            "transaction.state.log.min.isr=1",
        ]
        (self.directory / "properties").write_text("\n".join(settings))

    def _run(self, *command: str) -> None:
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=_START_S)
        if done.returncode != 0:
            raise RuntimeError(f"{command}: {done.stdout}{done.stderr}")
