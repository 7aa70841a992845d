"""Reading a node's log from its files."""

import itertools
import threading
import time
from collections import deque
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
        return _native.batch_items(self.payload)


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
        # An entry stays in one of these until it is returned, as a message does in `Subscription`.
        self._native = _native.Entry()
        self._ready: deque[Entry] = deque()

    def to_pandas(self, limit: int | None = None) -> "pandas.DataFrame":
        """Reads up to the commit position, or at most `limit` entries. Call it again for the next rows.

        The index is `sequence`. The columns are the other fields of `Entry`, with `time` in UTC for `timestamp_ns`.
        """
        try:
            import pandas
        except ImportError as error:
            raise ImportError("to_pandas needs pandas: pip install pandas") from error
        limit = None if limit is None else _native.number(limit, "limit")
        while (limit is None or len(self._ready) < limit) and self._read():
            pass
        entries = list(itertools.islice(self._ready, limit))
        frame = pandas.DataFrame(entries, columns=list(Entry._fields))
        integers = dict.fromkeys(("sequence", "timestamp_ns", "term", "session", "client_sequence"), "int64")
        frame = frame.astype({**integers, "kind": "string", "payload": "object"})
        frame.insert(1, "time", pandas.to_datetime(frame.pop("timestamp_ns"), unit="ns", utc=True))
        frame = frame.set_index("sequence")
        self._ready = deque(itertools.islice(self._ready, len(entries), None))
        return frame

    def close(self) -> None:
        """Closes the files."""
        self._handle = None

    def __next__(self) -> Entry:
        while True:
            if self._ready:
                entry = self._ready[0]
                del self._ready[0]  # unlike a call of popleft, it lets no signal handler or thread run
                return entry
            if not self._read():
                if not self._follow:
                    raise StopIteration
                time.sleep(_FOLLOW_INTERVAL_S)

    def __enter__(self) -> "LogReader":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _read(self) -> bool:
        """Adds the next entry to `_ready`. Returns False at the end of the log."""
        handle, raw = usable(self._handle, "log reader"), self._native
        with self._lock:
            if not raw.sequence:
                if (status := lib.quorate_log_next(handle, raw)) == Status.AGAIN:
                    return False
                check(status)
            kind, payload = raw.kind.copy().decode(), raw.payload.copy()
            entry = Entry(raw.sequence, raw.timestamp_ns, raw.term, kind, raw.session, raw.client_sequence, payload)
            self._ready += (entry,)
            raw.sequence = 0
        return True
