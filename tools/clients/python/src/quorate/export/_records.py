"""The records of the topic and of its progress topic."""

import json
import re
import zlib
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from confluent_kafka import Message

from .._batch import Batch
from ._sink import Progress, Repair, Row, Source

PROGRESS_KEY = "progress"
# More than a record's key, headers and framing take, with the header of its batch.
OVERHEAD_BYTES = 512
# In a topic of version 2, integers of 64 bits are strings. A topic keeps the version with which it began.
_VERSIONS = {False: 1, True: 2}
_CHECKSUM = b"%08x"
_MESSAGE_KINDS = (b"json", b"bytes", b"refused")

Headers = dict[str, str | bytes | None]
# The key, the value, the headers, and the timestamp in milliseconds. The timestamp 0 stands for the present.
Record = tuple[str | None, bytes | None, Headers, int]


class Mark(NamedTuple):
    """Identifies a record by the last overall number that it accounts for. A cut or a gap has the time 0."""

    number: int
    timestamp_ns: int


class Tail(NamedTuple):
    """The topic's last record when a position was stored."""

    topic_id: str
    # At least. Another program's records may have come between.
    offset: int
    mark: Mark


class Stored(NamedTuple):
    """A record of the progress topic. It has no tail if the topic had no record, or if 0.1.8 has written it."""

    progress: Progress
    tail: Tail | None
    quotes_integers: bool


def checksum(data: bytes) -> bytes:
    return _CHECKSUM % zlib.crc32(data)


def _texts(pattern: bytes, numbers: Iterable[int]) -> list[bytes]:
    """Formats all numbers in one call, which is faster than a call for each."""
    arguments = tuple(numbers)
    return ((pattern + b" ") * len(arguments) % arguments).split()


def contents(batch: Batch, values: list[bytes | None]) -> list[bytes]:
    """Each message's JSON, or else its bytes."""
    return [data if value is None else value for data, value in zip(batch.data, values, strict=True)]


def messages(batch: Batch, values: list[bytes | None], refused: Iterable[int], times_ms: range) -> Iterator[Record]:
    """Makes the records on demand, so that the first are on their way meanwhile.

    Those at `refused` get no value. A record has its entry's time if that is in `times_ms`.
    """
    kinds = [b"bytes" if value is None else b"json" for value in values]
    sent: list[bytes | None] = [*contents(batch, values)]
    for index in refused:
        kinds[index] = b"refused"
        sent[index] = None
    numbers = [_texts(b"%d", it) for it in (batch.overall_numbers, batch.numbers, batch.sequences, batch.timestamps_ns)]
    checksums = _texts(_CHECKSUM, map(zlib.crc32, batch.data))
    times = [ms if (ms := ns // 1_000_000) in times_ms else 0 for ns in batch.timestamps_ns]
    columns = zip(batch.streams, sent, kinds, times, *numbers, checksums, strict=True)
    for stream, value, kind, time_ms, overall_number, number, entry, timestamp_ns, crc32 in columns:
        headers: Headers = {
            "kind": kind,
            "overall_number": overall_number,
            "number": number,
            "entry": entry,
            "timestamp_ns": timestamp_ns,
            "crc32": crc32,
        }
        yield stream, value, headers, time_ms


def notices(repair: Repair) -> Iterator[Record]:
    """The cut comes first, because a gap starts at the number that it has freed."""
    if repair.discard_from is not None:
        yield _notice("cut", overall_number=repair.discard_from)
    if gap := repair.gap:
        yield _notice("gap", overall_number=gap[0], last_overall_number=gap[-1])


def _notice(kind: str, **numbers: int) -> Record:
    headers: Headers = {"kind": kind, **{name: str(number) for name, number in numbers.items()}}
    return None, json.dumps({"kind": kind, **numbers}).encode(), headers, 0


def parse(record: Message) -> Row | int | None:
    """Returns a message's row, or the number of a cut. A gap, or a record that another program has written, is None."""
    headers = _headers(record)
    try:
        number = int(headers["overall_number"])
        if headers["kind"] in _MESSAGE_KINDS:
            return Row(number, int(headers["entry"]), int(headers["timestamp_ns"]), headers["crc32"])
        return number if headers["kind"] == b"cut" else None
    except (KeyError, ValueError):
        return None


def mark(record: Message) -> Mark | None:
    """Returns None for a record that another program has written."""
    match parse(record):
        case Row() as row:
            return Mark(row.overall_number, row.timestamp_ns)
        case int(cut):
            return Mark(cut - 1, 0)
    headers = _headers(record)
    last = headers.get("last_overall_number", b"")
    return Mark(int(last), 0) if headers.get("kind") == b"gap" and re.fullmatch(rb"[0-9]{1,20}", last) else None


def last_mark(repair: Repair, batch: Batch) -> Mark | None:
    """The mark of the last record among the notices of `repair` and the messages of `batch`."""
    if len(batch):
        return Mark(batch.overall_numbers[-1], batch.timestamps_ns[-1])
    if repair.gap:
        return Mark(repair.gap[-1], 0)
    return None if repair.discard_from is None else Mark(repair.discard_from - 1, 0)


def _headers(record: Message) -> dict[str, bytes]:
    return {name: value for name, value in dict(record.headers() or []).items() if isinstance(value, bytes)}


def encode_progress(stored: Stored) -> bytes:
    progress = stored.progress
    version = _VERSIONS[stored.quotes_integers]
    fields = {"version": version, **progress.source._asdict(), "exporter": progress.exporter, "position": progress.position}
    if tail := stored.tail:
        fields["tail"] = {"topic_id": tail.topic_id, "offset": tail.offset, **tail.mark._asdict()}
    return json.dumps(fields).encode()


def decode_progress(value: bytes | None) -> Stored | None:
    """Returns None unless this version of the exporter could have written the value."""
    try:
        fields = json.loads(value or b"")
    except (ValueError, RecursionError):
        return None
    match fields:
        case {
            "version": version,
            "cluster": str(cluster),
            "identity": str(identity),
            "exporter": int(exporter),
            "position": str() | None as position,
        } if version in _VERSIONS.values() and (position is None or re.fullmatch(r"\*:[0-9]{1,20}:[0-9a-f]+", position)):
            progress = Progress(Source(cluster, identity), exporter, position)
            quotes_integers = version == _VERSIONS[True]
            match fields.get("tail"):
                case None:
                    return Stored(progress, None, quotes_integers)
                case {"topic_id": str(topic_id), "offset": int(offset), "number": int(number), "timestamp_ns": int(time)}:
                    return Stored(progress, Tail(topic_id, offset, Mark(number, time)), quotes_integers)
    return None
