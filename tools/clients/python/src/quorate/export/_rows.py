"""Converts a batch to the input of COPY. No Python code runs for a single row."""

from binascii import hexlify
from collections.abc import Iterator
from itertools import islice

from .._batch import Batch

COLUMNS = "overall_number, stream, number, entry, timestamp_ns, value, data"
# No field contains a raw control character, so none needs quoting. An empty field is NULL.
FORMAT = r"(FORMAT csv, DELIMITER E'\t', QUOTE E'\x01')"
_ROW = b"%d\t%b\t%d\t%d\t%d\t%b\t\\x%b\n"
# The server parses one piece while the next is formatted.
_PIECE_ROWS = 500


def rows(batch: Batch, values: list[bytes | None]) -> Iterator[bytes]:
    """Formats the messages on demand. A row starts with its overall number, its stream and its number."""
    if None in values:
        values = [value or b"" for value in values]
    streams, data = map(str.encode, batch.streams), map(hexlify, batch.data)
    fields = zip(
        batch.overall_numbers, streams, batch.numbers, batch.sequences, batch.timestamps_ns, values, data, strict=True
    )
    return map(_ROW.__mod__, fields)


def pieces(rows: Iterator[bytes]) -> Iterator[bytes]:
    return iter(lambda: without_nul(b"".join(islice(rows, _PIECE_ROWS))), b"")


def without_nul(json: bytes) -> bytes:
    """Replaces each NUL character, which `jsonb` cannot hold, with U+FFFD."""
    if rb"\u0000" not in json:
        return json
    # An escaped backslash may precede the text "u0000".
    return json.replace(rb"\\", b"\0").replace(rb"\u0000", rb"\ufffd").replace(b"\0", rb"\\")
