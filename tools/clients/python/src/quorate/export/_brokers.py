"""The requests to Kafka's brokers, each with a deadline. They all concern partition 0."""

import collections
import concurrent.futures
import contextlib
import itertools
import logging
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

from confluent_kafka import (
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, OffsetSpec  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewTopic

from .._errors import InvalidError
from ._kafka_settings import without_secrets
from ._records import Record

LOGIN_ERRORS = (KafkaError._AUTHENTICATION, KafkaError._SSL)
_CONNECT_S = 10
_POLL_S = 0.05
# Reading backwards holds one window of offsets in memory.
_WINDOW_FIRST = 16
_WINDOW_MAX = 16_384
_INT_MAX = 2**31 - 1
# The range of librdkafka's `message.max.bytes`.
_MESSAGE_BYTES_MIN = 1000
_MESSAGE_BYTES_MAX = 10**9
_BATCH_BYTES_MAX = 10**6
# In the order of preference.
_REPLICAS = (3, 2, 1)
# How brokers refuse a number of replicas or a setting.
_REFUSALS = (KafkaError.INVALID_REPLICATION_FACTOR, KafkaError.INVALID_CONFIG, KafkaError.POLICY_VIOLATION)

# The library logs a fatal error at any level, which the exporter reports itself.
_SILENT = logging.Logger(__name__, logging.CRITICAL + 1)

_T = TypeVar("_T")


def code(error: KafkaException) -> int:
    return int(error.args[0].code())


def _timed_out(seconds: float) -> KafkaException:
    return KafkaException(KafkaError(KafkaError._TIMED_OUT, f"no answer within {seconds} s"))


class Brokers:
    def __init__(self, addresses: str, settings: dict[str, str], answer_s: float) -> None:
        self._settings = settings
        self._answer_s = answer_s
        # A request that times out does not say why, but the library reports each failed connection.
        self.failures: collections.deque[KafkaError] = collections.deque(maxlen=16)
        self._config: dict[str, Any] = {
            "client.id": "quorate-export",
            **settings,
            "bootstrap.servers": addresses,
            "allow.auto.create.topics": False,
            "socket.keepalive.enable": True,
            "socket.nagle.disable": True,
            "reconnect.backoff.max.ms": 1000,
            "log_level": 0,
            "logger": _SILENT,
            "error_cb": self.failures.append,
        }
        self._admin = self._client(AdminClient, {})
        self._consumer: Consumer | None = None
        self._producer: Producer | None = None

    def close(self) -> None:
        self._stop_reading()
        if self._producer is not None:
            # The next producer aborts an open transaction. Waiting for that here could block.
            self._producer.purge(blocking=False)
            self._producer = None

    def wait_for_login(self) -> None:
        seconds = min(_CONNECT_S, self._answer_s)
        self._result(self._admin.describe_cluster(request_timeout=seconds))

    def partitions(self, topic: str) -> int:
        """Returns 0 if the topic does not exist."""
        try:
            return len(self._describe(topic).partitions)
        except KafkaException as error:
            if code(error) != KafkaError.UNKNOWN_TOPIC_OR_PART:
                raise
            return 0

    def topic_id(self, topic: str) -> str:
        """A topic that is deleted and created again gets another id."""
        return str(self._describe(topic).topic_id)

    def create(self, topic: str, *choices: dict[str, str]) -> None:
        """The topic gets as many replicas as the brokers allow, up to three, and the first settings that they accept."""
        attempts = list(itertools.product(_REPLICAS, choices))
        for replicas, settings in attempts:
            new = NewTopic(topic, 1, replicas, config=settings)
            try:
                self._result(self._admin.create_topics([new], request_timeout=self._answer_s)[topic])
                break
            except KafkaException as error:
                # Another exporter may have been faster.
                if code(error) == KafkaError.TOPIC_ALREADY_EXISTS:
                    break
                if code(error) not in _REFUSALS or (replicas, settings) == attempts[-1]:
                    raise
        # The brokers hear of it after the controller has answered.
        deadline = time.monotonic() + self._answer_s
        while not self.partitions(topic):
            if time.monotonic() > deadline:
                raise _timed_out(self._answer_s)
            time.sleep(_POLL_S)

    def settings(self, topic: str) -> dict[str, str]:
        resource = ConfigResource("topic", topic)
        answers = self._admin.describe_configs([resource], request_timeout=self._answer_s)
        return {name: str(entry.value) for name, entry in self._result(answers[resource]).items()}

    def start(self, topic: str) -> int:
        """The oldest offset that retention has left."""
        return self._offset(topic, OffsetSpec.earliest(), IsolationLevel.READ_UNCOMMITTED)  # type: ignore[no-untyped-call]

    def end(self, topic: str, isolation: IsolationLevel) -> int:
        """The high watermark, or with READ_COMMITTED the offset before which all transactions have ended."""
        return self._offset(topic, OffsetSpec.latest(), isolation)  # type: ignore[no-untyped-call]

    def backwards(self, topic: str, end: int, parse: Callable[[Message], _T | None]) -> Iterator[tuple[int, _T]]:
        """The committed records before `end`, newest first and with their offsets, unless `parse` returns None."""
        start = self.start(topic)
        window = _WINDOW_FIRST
        while end > start:
            first = max(start, end - window)
            found = [(offset, parse(record)) for offset, record in self._read(topic, first, end)]
            yield from ((offset, item) for offset, item in reversed(found) if item is not None)
            end = first
            window = min(4 * window, _WINDOW_MAX)

    def fence(self, transactional_id: str, record_bytes_max: int) -> None:
        """Ends the transaction of any other producer with this id, and lets it start no other."""
        config = {
            "transactional.id": transactional_id,
            "message.max.bytes": min(max(record_bytes_max, _MESSAGE_BYTES_MIN), _MESSAGE_BYTES_MAX),
            # The topic's limit applies to a whole batch of records.
            "batch.size": max(1, min(record_bytes_max // 2, _BATCH_BYTES_MAX)),
            # The queue holds one batch of the subscription, which is bounded already.
            "queue.buffering.max.messages": _INT_MAX,
            "queue.buffering.max.kbytes": _INT_MAX,
        }
        self._producer = self._client(Producer, config)
        self._producer.init_transactions(self._answer_s)

    def write(self, records: dict[str, Iterable[Record]]) -> dict[str, int]:
        """Begins a transaction with these records, and returns the offset of each topic's last one.

        After an error, this object must be closed.
        """
        assert self._producer is not None
        offsets: dict[str, int] = {}

        def note(error: KafkaError | None, record: Message) -> None:
            if error is None:
                offsets[str(record.topic())] = record.offset() or 0

        self._stop_reading()
        self._admin.poll(0)
        self.failures.clear()
        self._producer.begin_transaction()
        try:
            topics = sum(self._produce(topic, iter(its_records), note) for topic, its_records in records.items())
            if self._producer.flush(self._answer_s):
                raise _timed_out(self._answer_s)
        except KafkaException as error:
            # These codes only say that the transaction has already failed. A transactional call raises the cause.
            if code(error) in (KafkaError._STATE, KafkaError._FATAL):
                self._producer.begin_transaction()
            raise
        if len(offsets) < topics:
            # A transaction with a failed record cannot be committed, so this raises the cause.
            self.commit()
        return offsets

    def commit(self) -> None:
        assert self._producer is not None
        self._producer.commit_transaction(self._answer_s)

    def abort(self) -> None:
        assert self._producer is not None
        self._producer.abort_transaction(self._answer_s)

    def has_open_transaction(self, topic: str) -> bool:
        return self.end(topic, IsolationLevel.READ_COMMITTED) < self.end(topic, IsolationLevel.READ_UNCOMMITTED)

    def _produce(self, topic: str, records: Iterator[Record], note: Callable[[KafkaError | None, Message], None]) -> bool:
        """Queues the records, and returns whether there was one. Only the last one's delivery is passed to `note`."""
        assert self._producer is not None
        if (first := next(records, None)) is None:
            return False
        produce = self._producer.produce
        key, value, headers, time_ms = first
        for following in records:
            # The library is slow to parse named arguments.
            produce(topic, value, key, 0, None, None, time_ms, headers)
            key, value, headers, time_ms = following
        produce(topic, value, key, 0, on_delivery=note, timestamp=time_ms, headers=headers)
        return True

    def _describe(self, topic: str) -> Any:
        return self._result(self._admin.describe_topics(TopicCollection([topic]), request_timeout=self._answer_s)[topic])

    def _offset(self, topic: str, which: OffsetSpec, isolation: IsolationLevel) -> int:
        request = {TopicPartition(topic, 0): which}
        [answer] = self._admin.list_offsets(request, isolation_level=isolation, request_timeout=self._answer_s).values()
        return int(self._result(answer).offset)

    def _read(self, topic: str, first: int, end: int) -> Iterator[tuple[int, Message]]:
        consumer = self._reader()
        consumer.assign([TopicPartition(topic, 0, first)])
        deadline = time.monotonic() + self._answer_s
        while time.monotonic() < deadline:
            record = consumer.poll(_POLL_S)
            if record is None:
                continue
            error = record.error()
            # The library looks for the group's coordinator, although the exporter never joins the group.
            if error is not None and error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED:
                continue
            if error is not None and error.code() != KafkaError._PARTITION_EOF:
                raise KafkaException(error)
            offset = record.offset()
            assert offset is not None
            # Commit markers and aborted records are invisible, so only a later offset proves that all were read.
            if offset >= end:
                consumer.unassign()
                return
            if error is None:
                yield offset, record
                deadline = time.monotonic() + self._answer_s
        raise _timed_out(self._answer_s)

    def _reader(self) -> Consumer:
        if self._consumer is None:
            config = {
                "group.id": "quorate-export",
                "isolation.level": "read_committed",
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                # Retention may overtake the reader.
                "auto.offset.reset": "earliest",
                # A change of the offset waits for both.
                "fetch.wait.max.ms": 10,
                "fetch.queue.backoff.ms": 10,
            }
            self._consumer = self._client(Consumer, config)
        return self._consumer

    def _stop_reading(self) -> None:
        if self._consumer is not None:
            with contextlib.suppress(KafkaException):
                self._consumer.close()
            self._consumer = None

    def _client(self, kind: Callable[[dict[str, Any]], _T], config: dict[str, Any]) -> _T:
        try:
            return kind(self._config | config)
        except KafkaException as error:
            raise InvalidError(f"--kafka-settings: {without_secrets(error.args[0].str(), self._settings)}") from None

    def _result(self, answer: concurrent.futures.Future[Any]) -> Any:
        """The request has its own timeout. A refused login ends the wait, because the library would only repeat it."""
        while not concurrent.futures.wait([answer], _POLL_S).done:
            self._admin.poll(0)
            for failure in self.failures:
                if failure.code() in LOGIN_ERRORS:
                    raise KafkaException(failure)
        return answer.result()
