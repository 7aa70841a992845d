"""Many messages of a subscription, as columns."""

import ctypes
import functools
import struct

from . import _native
from ._schema import Schema

_SIZE = ctypes.sizeof(_native.BatchMessage)
_NAME = struct.Struct(f"{_native.STREAM_BYTES}s{_SIZE - _native.STREAM_BYTES}x")


class Batch:
    """Consecutive messages of a subscription. Its lists have one item for each message."""

    position: str | None
    """What to save, and to pass as `after`, to resume after the batch. Only an empty batch may have none."""
    generation: int
    """The generation of the last message, or 0."""

    def __init__(self, native: _native.MessageBatch, schema: Schema) -> None:
        self.position, self.generation, self._schema = native.position.decode() or None, native.generation, schema
        self._records = ctypes.string_at(native.messages, native.count * _SIZE) if native.count else b""
        self._data = native.data.copy() if native.count else b""

    def __len__(self) -> int:
        return len(self._records) // _SIZE

    @functools.cached_property
    def streams(self) -> list[str]:
        """The stream on which each message was published."""
        padded = list(_NAME.iter_unpack(self._records))
        names = {name: name[0].rstrip(b"\0").decode() for name in set(padded)}
        return list(map(names.__getitem__, padded))

    @functools.cached_property
    def numbers(self) -> list[int]:
        """Each message's number in its own stream."""
        return self._column("number")

    @functools.cached_property
    def overall_numbers(self) -> list[int]:
        """The numbers that `start`, CutError and TooOldError refer to."""
        return self._column("overall_number")

    @functools.cached_property
    def sequences(self) -> list[int]:
        """The log entry that published each message; 0 if that was below feature level 4."""
        return self._column("sequence")

    @functools.cached_property
    def timestamps_ns(self) -> list[int]:
        """That entry's cluster time, since 1970."""
        return self._column("timestamp_ns")

    @functools.cached_property
    def data(self) -> list[bytes]:
        """What the service published."""
        return [
            self._data[at : at + length] for at, length in zip(self._column("offset"), self._column("length"), strict=True)
        ]

    def json(self) -> list[bytes | None]:
        """Each message as UTF-8 JSON, or None if the service's schema does not describe it.

        It may block to fetch the schema, and then raises UnavailableError if no node answers.
        """
        return self._json(is_quoted=False)

    def _json(self, is_quoted: bool) -> list[bytes | None]:
        if not self._records:
            return []
        native = _native.MessageBatch(_native.Bytes.of(self._records).data, len(self), _native.Bytes.of(self._data))
        return self._schema._decode_batch(native, self.streams, is_quoted)

    def _column(self, field: str) -> list[int]:
        first = getattr(_native.BatchMessage, field).offset // 8
        return memoryview(self._records).cast("Q")[first :: _SIZE // 8].tolist()
