"""Reading a node's log from its files."""

import ctypes
import itertools
import threading
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from . import _native
from ._native import FilePath, Handle, Status, check, lib, usable

if TYPE_CHECKING:
    import pandas

_FOLLOW_INTERVAL_S = 0.01


class Entry(NamedTuple):
    """One log entry."""

    sequence: int
    timestamp_ns: int
    """The leader's time since the Unix epoch."""
    term: int
    kind: str
    """The name that `quorate-log` prints, such as "command" or "command-batch"."""
    session: int
    """The session that sent a command or batch, or that the entry opens or closes; otherwise 0."""
    client_sequence: int
    payload: bytes
    """For a command, the bytes that the client sent."""

    def commands(self) -> list[bytes]:
        """Returns the entry's commands: one, those of a batch, or none."""
        if self.kind != "command-batch":
            return [self.payload] if self.kind == "command" else []
        rest = _native.Bytes(ctypes.cast(ctypes.c_char_p(self.payload), ctypes.c_void_p), len(self.payload))
        command, commands = _native.Bytes(), []
        while (status := lib.quorate_batch_next(rest, command)) != Status.AGAIN:
            check(status)
            commands.append(command.copy())
        return commands


class LogReader(Iterator[Entry]):
    """Reads the committed entries of a running or stopped node, and verifies their checksums.

    `path` is a data directory, a directory of copied segments, or one segment file. `start` is a sequence
    number; None is the oldest entry. Iteration ends at the commit position, and iterating again continues
    with newer entries. With `follow=True` it waits for them instead.
    """

    def __init__(self, path: FilePath, *, start: int | None = None, follow: bool = False) -> None:
        first = 0 if start is None else _native.number(start, "start", least=1)
        self._handle: Handle | None = Handle("log", "log_open", _native.string(path, "the path"), first)
        self._follow = follow
        self._lock = threading.Lock()

    def to_pandas(self, limit: int | None = None) -> "pandas.DataFrame":
        """Reads up to the commit position, or at most `limit` entries. Call it again for the next rows.

        The index is `sequence`. The columns are the other fields of `Entry`, with `time` in UTC for `timestamp_ns`.
        """
        try:
            import pandas
        except ImportError as error:
            raise ImportError("to_pandas needs pandas: pip install pandas") from error
        limit = None if limit is None else _native.number(limit, "limit")
        entries = list(itertools.islice(iter(self._read, None), limit))
        frame = pandas.DataFrame(entries, columns=list(Entry._fields))
        integers = dict.fromkeys(("sequence", "timestamp_ns", "term", "session", "client_sequence"), "int64")
        frame = frame.astype({**integers, "kind": "string", "payload": "object"})
        frame.insert(1, "time", pandas.to_datetime(frame.pop("timestamp_ns"), unit="ns", utc=True))
        return frame.set_index("sequence")

    def close(self) -> None:
        """Closes the files."""
        self._handle = None

    def __next__(self) -> Entry:
        while (entry := self._read()) is None:
            if not self._follow:
                raise StopIteration
            time.sleep(_FOLLOW_INTERVAL_S)
        return entry

    def __enter__(self) -> "LogReader":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _read(self) -> Entry | None:
        handle, entry = usable(self._handle, "log reader"), _native.Entry()
        with self._lock:
            status = lib.quorate_log_next(handle, entry)
            if status == Status.AGAIN:
                return None
            check(status)
            kind, payload = entry.kind.copy().decode(), entry.payload.copy()
        return Entry(entry.sequence, entry.timestamp_ns, entry.term, kind, entry.session, entry.client_sequence, payload)
