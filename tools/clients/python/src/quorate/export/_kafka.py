"""The sink for Kafka.

Each transaction writes its messages to the topic, and the position to the compacted topic `TOPIC.progress`. All
exporters of a topic have one transactional id, so only the latest to initialise it can commit. Kafka also reports
a timed-out transaction as fenced, so the exporter's number in the progress decides who may initialise it again.

A transaction does not survive a broker's power loss as a whole: each topic can lose its end. The topic then counts,
because that is what consumers read. Each position names the topic's last record, so that a difference is noticed.
"""

import contextlib
import itertools
import math
import time
from collections.abc import Iterable, Iterator

from confluent_kafka import IsolationLevel, KafkaError, KafkaException, Message

from .._batch import Batch
from .._errors import Error
from . import _records
from ._brokers import LOGIN_ERRORS, Brokers, code
from ._kafka_settings import read_settings, without_secrets
from ._records import Record, Stored, Tail
from ._report import RefusedError, report
from ._sink import Held, OutageError, Progress, Repair, Row, Sink, Source, Wording, overall_number

# The errors that waiting does not cure.
_MISTAKES = (
    KafkaError.CLUSTER_AUTHORIZATION_FAILED,
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    KafkaError.INVALID_CONFIG,
    KafkaError.INVALID_RECORD,
    KafkaError.INVALID_TRANSACTION_TIMEOUT,
    KafkaError.POLICY_VIOLATION,
    KafkaError.TOPIC_EXCEPTION,
    KafkaError.UNSUPPORTED_VERSION,
    KafkaError._UNSUPPORTED_FEATURE,
)
# The time that a successor gets to store its number, before this exporter would fence it in turn.
_SUCCESSOR_S = 2
_COMPACTED = {"cleanup.policy": "compact"}
# Compaction spares the newest segment, which by default covers a week. Some hosted brokers refuse this setting.
_HOURLY_SEGMENTS = {"segment.ms": "3600000"}
_LANDMARK_ROWS = 4096
_UNUSED = Stored(Progress(Source("", ""), 0, None), None, quotes_integers=True)
# It is only written to be aborted. A compacted topic needs a key.
_VOID: Record = ("void", None, {}, 0)
# The settings that limit how old a record's timestamp may be, and how far ahead. Retention counts from the timestamp.
_AGE_LIMITS = ("message.timestamp.before.max.ms", "message.timestamp.difference.max.ms", "retention.ms")
_LEAD_LIMITS = ("message.timestamp.after.max.ms", "message.timestamp.difference.max.ms")


def _margin_ms(settings: dict[str, str], names: Iterable[str]) -> int:
    """Half of the tightest limit, which leaves room for delays and for the brokers' clocks."""
    return min((int(settings[name]) for name in names if settings.get(name, "").isdigit()), default=2**63) // 2


def _progress_record(stored: Stored) -> Record:
    return _records.PROGRESS_KEY, _records.encode_progress(stored), {}, 0


class Kafka:
    def __init__(self, addresses: str, topic: str, settings_file: str | None, sets_aside: bool, answer_s: float) -> None:
        self._addresses = addresses
        self._topic = topic
        self._settings = {} if settings_file is None else read_settings(settings_file)
        self._sets_aside = sets_aside
        self._answer_s = answer_s
        self._has_connected = False

    @contextlib.contextmanager
    def connect(self) -> Iterator[Sink]:
        with contextlib.closing(Brokers(self._addresses, self._settings, self._answer_s)) as brokers:
            try:
                brokers.wait_for_login()
                self._has_connected = True
                yield _Topic(brokers, self._topic, self._sets_aside)
            except KafkaException as error:
                if code(error) == KafkaError._FENCED:
                    time.sleep(_SUCCESSOR_S)
                    raise OutageError("Kafka has ended the transaction, for another exporter or after a timeout") from None
                raise self._translate(error, brokers) from None

    def _translate(self, error: KafkaException, brokers: Brokers) -> Exception:
        text = without_secrets(error.args[0].str(), self._settings)
        if code(error) in LOGIN_ERRORS and not self._has_connected:
            return Error(f"the login to Kafka has failed: {text}\ncheck --kafka-settings")
        if code(error) in _MISTAKES:
            return Error(f"Kafka refuses the export to topic {self._topic}: {text}")
        causes = [it.str() for it in brokers.failures if it.code() != KafkaError._ALL_BROKERS_DOWN]
        cause = f"\n{without_secrets(causes[-1], self._settings)}" if causes else ""
        return OutageError(f"Kafka is unavailable: {text}{cause}")


class _Topic:
    def __init__(self, brokers: Brokers, topic: str, sets_aside: bool) -> None:
        self._brokers = brokers
        self._topic = topic
        self._progress_topic = f"{topic}.progress"
        self._sets_aside = sets_aside
        self._record_bytes_max = 0
        self._age_max_ms = 0
        self._lead_max_ms = 0
        self.quotes_integers = True
        self._topic_id = ""
        # The topic's last record, and the lowest offset that the next one can get unless the topic loses records.
        self._tail: Tail | None = None
        self._next_offset = 0
        # The offsets of some messages that no cut has discarded, by their overall numbers.
        self._landmarks: dict[int, int] = {}
        self.name = f"topic {topic}"
        self.wording = Wording(
            flag="--topic",
            messages=self.name,
            gaps=self.name,
            row="record",
            untyped="the value is the message's bytes",
            undecoded="their value is the message's bytes",
            discards="tells the consumers with a `cut` record",
            discarded="wrote a `cut` record for the messages from overall number {first} on to {name}",
            uncertain_cut="the cluster or the topic no longer has the messages to compare\n"
            "run again with one of these numbers as --discard-from: that of the first message whose `entry` is after "
            "the last one that the recovery has kept, or else the lowest, which makes consumers undo more",
            other_identity="",
        )

    def open(self) -> Progress:
        partitions = self._brokers.partitions(self._topic)
        # Before the progress, which an exporter that starts meanwhile writes before any message.
        is_used = partitions > 0 and self._brokers.end(self._topic, IsolationLevel.READ_UNCOMMITTED) > 0
        has_progress_topic = self._brokers.partitions(self._progress_topic) > 0
        stored = next(self._history(IsolationLevel.READ_COMMITTED), _UNUSED) if has_progress_topic else _UNUSED
        if stored == _UNUSED and is_used:
            raise RefusedError(
                f"{self.name} has been written to, but {self._progress_topic} has no position\nexport to another --topic"
            )
        # Partitions that are added later stay empty, and cannot be removed.
        if stored == _UNUSED and partitions > 1:
            raise RefusedError(f"{self.name} has {partitions} partitions, but only one keeps the order; use another --topic")
        if stored.progress.position is not None and not self._brokers.partitions(self._topic):
            raise RefusedError(
                f"{self.name} is gone\ncreate it to go on with the next message, "
                f"or delete {self._progress_topic} to start again"
            )
        if not partitions:
            self._brokers.create(self._topic, {"cleanup.policy": "delete"})
        self._check_policy(self._topic, "delete", "all but the last message of each stream")
        if not has_progress_topic:
            self._brokers.create(self._progress_topic, _COMPACTED | _HOURLY_SEGMENTS, _COMPACTED)
        self._check_policy(self._progress_topic, "compact", "the position")
        self._topic_id = self._brokers.topic_id(self._topic)
        return self._compare(stored, IsolationLevel.READ_COMMITTED)

    def claim(self, source: Source, opened: Progress, own: int | None) -> Progress | None:
        self._record_bytes_max = self._current_bytes_max()
        settings = self._brokers.settings(self._topic)
        self._age_max_ms = _margin_ms(settings, _AGE_LIMITS)
        self._lead_max_ms = _margin_ms(settings, _LEAD_LIMITS)
        self._brokers.fence(f"quorate-export.{self._topic}", self._record_bytes_max)
        # Only now has the previous producer's last transaction ended for certain.
        self._abort_hanging_transactions()
        stored = next(self._history(IsolationLevel.READ_UNCOMMITTED), _UNUSED)
        self.quotes_integers = stored.quotes_integers
        found = stored.progress
        if found.exporter != own:
            if own is not None and found.exporter > own:
                return None
            if found.position is not None and found.source != opened.source:
                return None
            # The progress may have lost this exporter's number.
            stored = stored._replace(progress=Progress(source, max(found.exporter, own or 0) + 1, found.position))
            self._brokers.write({self._progress_topic: [_progress_record(stored)]})
            self._brokers.commit()
        self._next_offset = self._brokers.end(self._topic, IsolationLevel.READ_UNCOMMITTED)
        return self._compare(stored, IsolationLevel.READ_UNCOMMITTED)

    def append(self, before: Progress, position: str, batch: Batch, values: list[bytes | None], repair: Repair) -> bool:
        room = self._record_bytes_max - _records.OVERHEAD_BYTES
        sizes = list(map(len, _records.contents(batch, values)))
        too_large = [index for index, size in enumerate(sizes) if size > room]
        # An operator may have raised the limit since the producer was made.
        if too_large and self._current_bytes_max() != self._record_bytes_max:
            return False
        refusals = [self._refusal(batch, index, sizes[index]) for index in too_large]
        if refusals and not self._sets_aside:
            raise RefusedError(
                f"{refusals[0]}\nraise that setting, or run again with --set-aside, which writes a record without the value"
            )
        notices = list(_records.notices(repair))
        now_ms = time.time_ns() // 1_000_000
        times_ms = range(now_ms - self._age_max_ms, now_ms + self._lead_max_ms)
        records = itertools.chain(notices, _records.messages(batch, values, too_large, times_ms))
        mark = _records.last_mark(repair, batch)
        if not self._commit(records, len(notices) + len(batch), mark, before._replace(position=position)):
            return False
        for refusal in refusals:
            report(f"{refusal}\nits record has the kind `refused`, and no value")
        return True

    def first_row(self, first: int, last: int) -> Row | None:
        row = self._oldest_from(first)[0]
        return row if row is not None and row.overall_number <= last else None

    def fingerprint(self, data: bytes) -> bytes:
        return _records.checksum(data)

    def expired(self, first: int, last: int) -> int:
        row, has_earlier = self._oldest_from(first)
        if has_earlier or self._brokers.start(self._topic) == 0:
            return 0
        following = last + 1 if row is None else min(row.overall_number, last + 1)
        return max(0, following - first)

    def count_from(self, first: int) -> int:
        return sum(1 for _ in itertools.takewhile(lambda row: row.overall_number >= first, self._rows()))

    def _oldest_from(self, first: int) -> tuple[Row | None, bool]:
        """The first message with at least this number, and whether the topic has one before it."""
        oldest = None
        for row in self._rows(min((number for number in self._landmarks if number >= first), default=None)):
            if row.overall_number < first:
                return oldest, True
            oldest = row
        return oldest, False

    def _rows(self, landmark: int | None = None) -> Iterator[Row]:
        """The messages that no cut has discarded, backwards from a landmark or from the end."""
        if landmark is None:
            end = self._brokers.end(self._topic, IsolationLevel.READ_COMMITTED)
        else:
            end = self._landmarks[landmark] + 1
        # The cuts after a landmark do not reach it, and a cut before it is read on the way.
        cut = math.inf
        counter = itertools.count()
        for offset, item in self._brokers.backwards(self._topic, end, _records.parse):
            if isinstance(item, int):
                cut = min(cut, item)
            elif item.overall_number < cut:
                if next(counter) % _LANDMARK_ROWS == 0:
                    self._landmarks[item.overall_number] = offset
                yield item

    def _compare(self, stored: Stored, isolation: IsolationLevel) -> Progress:
        """Reads the topic's last record, and returns the progress that agrees with it."""
        end = self._brokers.end(self._topic, isolation)
        last = next(self._brokers.backwards(self._topic, end, _records.mark), None)
        self._tail = None if last is None else Tail(self._topic_id, *last)
        progress = stored.progress
        if self._tail is None:
            return progress._replace(position=self._position_of_empty_topic(stored))
        mark = self._tail.mark
        if stored.tail is not None:
            return progress if stored.tail.mark == mark else progress._replace(held=Held(mark.number, True))
        number = 0 if progress.position is None else overall_number(progress.position)
        return progress if number == mark.number else progress._replace(held=Held(mark.number, number < mark.number))

    def _position_of_empty_topic(self, stored: Stored) -> str | None:
        """The position before the records that the topic has lost. Expired and deleted ones do not count."""
        start = self._brokers.start(self._topic)
        for progress, tail, _ in itertools.chain([stored], self._history(IsolationLevel.READ_COMMITTED)):
            if tail is None or tail.topic_id != self._topic_id or tail.offset < start:
                return progress.position
        raise RefusedError(
            f"{self.name} has lost all its records, and {self._progress_topic} no longer says which they were\n"
            "export to another --topic"
        )

    def _abort_hanging_transactions(self) -> None:
        """A topic that has lost a commit marker would commit that transaction's remains together with the next one."""
        topics = [topic for topic in (self._topic, self._progress_topic) if self._brokers.has_open_transaction(topic)]
        if topics:
            self._brokers.write({topic: [_VOID] for topic in topics})
            self._brokers.abort()

    def _history(self, isolation: IsolationLevel) -> Iterator[Stored]:
        """The committed progress, newest first. With READ_UNCOMMITTED, it first waits for the open transactions to end."""

        def own(record: Message) -> Message | None:
            return record if record.key() == _records.PROGRESS_KEY.encode() else None

        end = self._brokers.end(self._progress_topic, isolation)
        for offset, record in self._brokers.backwards(self._progress_topic, end, own):
            if (stored := _records.decode_progress(record.value())) is None:
                raise RefusedError(
                    f"another program or a newer exporter has written offset {offset} of {self._progress_topic}\n"
                    "upgrade the exporter, or export to another --topic"
                )
            yield stored

    def _commit(self, records: Iterable[Record], count: int, mark: _records.Mark | None, progress: Progress) -> bool:
        """Returns False, and commits nothing, if the topic has lost records. A producer can outlive its broker's restart."""
        expected = self._next_offset + count - 1
        tail = self._tail if mark is None else Tail(self._topic_id, expected, mark)
        # With the progress first, one request adds both topics to the transaction.
        offsets = self._brokers.write(
            {self._progress_topic: [_progress_record(Stored(progress, tail, self.quotes_integers))], self._topic: records}
        )
        # Kafka accepts a transaction only after it has written the commit marker of the previous one.
        reached = offsets[self._topic] if count else self._brokers.end(self._topic, IsolationLevel.READ_UNCOMMITTED) - 1
        if reached < expected:
            self._brokers.abort()
            return False
        self._brokers.commit()
        self._tail = tail
        if count:
            # The commit marker takes an offset too.
            self._next_offset = reached + 2
        return True

    def _check_policy(self, topic: str, expected: str, at_risk: str) -> None:
        if (policy := self._brokers.settings(topic)["cleanup.policy"]) != expected:
            raise RefusedError(
                f"topic {topic} has cleanup.policy={policy}, so Kafka could delete {at_risk}\nset it to {expected}"
            )

    def _current_bytes_max(self) -> int:
        return int(self._brokers.settings(self._topic)["max.message.bytes"])

    def _refusal(self, batch: Batch, index: int, size: int) -> str:
        return (
            f"the message with overall number {batch.overall_numbers[index]} (message {batch.numbers[index]} of "
            f"{batch.streams[index]}) needs max.message.bytes={size + _records.OVERHEAD_BYTES}, "
            f"but {self.name} has {self._record_bytes_max}"
        )
