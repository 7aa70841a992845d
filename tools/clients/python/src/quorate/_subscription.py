"""Subscriptions to output streams, as iterators.

A signal handler can raise after any call and at the end of any loop. So a message stays in the native
structures until it is in `_ready`, and leaves `_ready` by `for ...: return`, where no handler runs.
"""

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterator
from ctypes import c_bool, c_int, c_uint64, create_string_buffer
from operator import length_hint
from typing import Any, Literal, NamedTuple

from . import _native
from ._batch import Batch
from ._config import Config, load
from ._errors import CutError, Error, InvalidError, TooOldError, UnavailableError
from ._native import FilePath, Handle, Status, check, lib, usable
from ._schema import Schema

# How long the constructor of AsyncSubscription may block its event loop.
_BLOCKING_START_S = 2
_START_POLL_S = 0.002
_LOCK_POLL_S = 0.001

ALL_STREAMS = "*"
"""In place of a stream's name: every stream that the credential permits, in the order of the log."""

Start = int | Literal["new", "oldest"]


class _MessageTuple(NamedTuple):
    number: int
    generation: int
    data: bytes


class Message(_MessageTuple):
    """One message of a stream: the tuple `(number, generation, data)`, with further attributes."""

    position: str = ""
    """What to save, and to pass as `after`, to resume after this message."""
    sequence: int | None = None
    """The log entry that published the message; None if that was below feature level 4."""
    timestamp_ns: int | None = None
    """That entry's cluster time, since 1970."""
    stream: str = ""
    """The stream on which it was published."""
    ends_entry: bool = False
    """For ALL_STREAMS, whether it is the last message of its log entry. If not, the next one has already arrived."""
    _schema: Schema

    @property
    def overall_number(self) -> int:
        """The number that `start`, CutError and TooOldError refer to. It differs from `number` for ALL_STREAMS."""
        return int(self.position.split(":")[1])

    @property
    def value(self) -> Any:
        """`data`, decoded by a typed service's schema. A subscription's first use blocks to fetch that."""
        return self._schema.decode("stream:" + self.stream, self.data)


def _message(handle: Handle, native: _native.Message, info: _native.MessageInfo, schema: Schema) -> Message:
    message = Message(native.number, native.generation, native.bytes.copy())
    message.position, message._schema = info.position.decode(), schema
    message.stream = message.position.partition(":")[0]
    if message.stream == ALL_STREAMS:
        origin = _native.MessageOrigin()
        check(_native.quick.quorate_subscriber_origin(handle, origin))
        message.stream, message.ends_entry = origin.stream.decode(), origin.ends_entry
    if info.sequence:
        message.sequence, message.timestamp_ns = info.sequence, info.timestamp_ns
    return message


def _error(status: int, start: int, generation: int) -> Error:
    error = _native.error(status)
    if isinstance(error, TooOldError):
        error.oldest = start
    elif isinstance(error, CutError):
        error.start, error.generation = start, generation
    return error


def _open(config: Config | FilePath, stream: str, start: Start, generation: int | None, after: str | None) -> Handle:
    name = _native.string(stream, "stream")
    if after is None:
        claim = None if generation is None else c_uint64(_native.number(generation, "generation"))
        return Handle("subscriber", "subscriber_begin", load(config), name, _start_number(start), claim)
    if start != "new" or generation is not None:
        raise InvalidError("after cannot be combined with start or generation")
    handle = Handle("subscriber", "subscriber_resume", load(config), _native.string(after, "after"))
    if (found := after.partition(":")[0].lstrip("\ufeff").strip()) != stream:
        raise InvalidError(f"after is a position in {found!r}, not in {stream!r}")
    return handle


def _start_number(start: Start) -> int:
    if not isinstance(start, str):
        return _native.number(start, "start", least=1)
    names = {"new": _native.START_NEW, "oldest": _native.START_OLDEST}
    if start not in names:
        raise InvalidError(f'start is {start!r}; expected a message number, "new" or "oldest"')
    return names[start]


class Subscription(Iterator[Message]):
    """Reads one stream in order, without gaps or repeats, and moves to another node when its node fails.

    With `start="new"`, the constructor waits until a node has fixed the start; if that fails, the first read
    raises the error. Other starts connect at the first read. With `follow=False`, iteration ends after the
    messages that existed on connecting.
    To resume, pass a saved `Message.position` as `after`. `stream` may be ALL_STREAMS.
    Reading can raise UnavailableError, DeniedError, TooOldError or CutError. An error skips no message, and
    the next read tries again.
    """

    _handle: Handle | None
    _ready_batch: Iterator[Batch]

    def __init__(
        self,
        config: Config | FilePath,
        stream: str,
        *,
        start: Start = "new",
        generation: int | None = None,
        follow: bool = True,
        after: str | None = None,
    ) -> None:
        self._begin(config, _open(config, stream, start, generation, after), follow)._wait_for_start(None)

    def receive(self, timeout: float | None = None) -> Message | None:
        """Waits for the next message. Returns None after `timeout` seconds; 0 never blocks."""
        deadline = time.monotonic_ns() + _native.wait_ns(timeout)
        while True:
            left_ns = max(0, deadline - time.monotonic_ns())
            self._fetch(self._handle, min(left_ns, _native.WAIT_NS_MAX))
            for message in self._ready:
                return message
            if left_ns == 0:
                return None

    def receive_batch(self, timeout: float | None = None, limit: int = 10_000) -> Batch:
        """Waits for a message, and returns it with those that have already arrived, up to `limit`.

        For ALL_STREAMS, the batch continues to the end of its last log entry. After `timeout` seconds it is empty,
        but its position may have advanced.
        """
        limit = _native.number(limit, "limit", least=1)
        for wait_ns in _native.waits(timeout):
            handle = usable(self._handle, "subscription")
            with self._lock:
                if self._holds_message():
                    raise InvalidError("an interrupted read has left a message; call receive() first")
                if not self._holds_batch():
                    status = lib.quorate_subscriber_next_batch(handle, wait_ns, limit, self._batch)
                    if status not in (Status.OK, Status.AGAIN):
                        raise _error(status, self._batch.start, self._batch.generation)
                batch = Batch(self._batch, self._schema)
                if batch:
                    self._ready_batch, self._batch.count = iter([batch]), 0
            for ready in self._ready_batch:
                return ready
        # Another thread may have taken a batch that was not empty.
        return Batch(_native.MessageBatch(), self._schema) if batch else batch

    @property
    def progress(self) -> str | None:
        """The position after everything that was returned; None while a message is waiting, and before the first login.

        For ALL_STREAMS it also passes the messages that the subscription may not read. Save it whenever a read returns
        nothing, so that retention does not overtake a quiet subscriber.
        """
        handle, position = usable(self._handle, "subscription"), create_string_buffer(_native.POSITION_BYTES)
        with self._lock:
            if self._holds_message() or self._holds_batch():
                return None
            if (status := lib.quorate_subscriber_progress(handle, position)) == Status.AGAIN:
                return None
        check(status)
        return position.value.decode()

    @property
    def is_caught_up(self) -> bool:
        """Whether every message that existed on connecting was returned."""
        handle, caught_up = usable(self._handle, "subscription"), c_bool()
        with self._lock:
            if not self._holds_message() and not self._holds_batch():
                check(lib.quorate_subscriber_is_caught_up(handle, caught_up))
        return caught_up.value

    def commit(self, number: int) -> None:
        """Reports that the program has stored the messages through this `Message.overall_number` for good.

        From the first call on, nodes measure the subscriber's margin from that number, and no longer from what
        the library has received. Call it before the first read, and after each commit.
        """
        handle = usable(self._handle, "subscription")
        with self._lock:
            check(lib.quorate_subscriber_commit(handle, _native.number(number, "number")))

    def close(self) -> None:
        """Disconnects, and ends an iteration in another thread."""
        self._handle = None

    def __next__(self) -> Message:
        while (handle := self._unfinished()) is not None:
            self._fetch(handle, _native.WAIT_NS_MAX)
            for message in self._ready:
                return message
        raise StopIteration

    def __enter__(self) -> "Subscription":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _begin(self, config: Config | FilePath, handle: Handle, follow: bool) -> "Subscription":
        self._handle = handle
        self._follow, self._schema, self._lock = follow, Schema(config), threading.Lock()
        # They hold a message while `_info.position` is set.
        self._message, self._info = _native.Message(), _native.MessageInfo()
        self._ready: Iterator[Message] = iter(())
        # It holds messages while `_batch.count` is set.
        self._batch = _native.MessageBatch()
        self._ready_batch = iter(())
        return self

    def _holds_message(self) -> bool:
        return bool(self._info.position or length_hint(self._ready))

    def _holds_batch(self) -> bool:
        return bool(self._batch.count or length_hint(self._ready_batch))

    def _wait_for_start(self, timeout: float | None) -> bool:
        for wait_ns in _native.waits(timeout):
            if (status := lib.quorate_subscriber_wait_start(usable(self._handle, "subscription"), wait_ns)) != Status.AGAIN:
                check(status)
                return True
        return False

    def _unfinished(self) -> Handle | None:
        """Returns the handle, unless the iteration has ended."""
        handle, caught_up = self._handle, c_bool()
        if handle is not None and not self._follow:
            usable(handle, "subscription")
            with self._lock:
                if not self._holds_message() and not self._holds_batch():
                    check(lib.quorate_subscriber_is_caught_up(handle, caught_up))
        return None if caught_up else handle

    def _fetch(self, handle: Handle | None, wait_ns: int) -> None:
        """Puts the next message into `_ready`, if that is empty and one arrives in time."""
        handle = usable(handle, "subscription")
        if self._lock.locked():  # by a thread that may wait much longer than this one
            time.sleep(min(wait_ns / 1e9, _LOCK_POLL_S))
            return
        with self._lock:
            if length_hint(self._ready):
                return
            if self._holds_batch():
                raise InvalidError("an interrupted read has left a batch; call receive_batch() first")
            if not self._info.position:
                status = lib.quorate_subscriber_next_with_info(handle, wait_ns, self._message, self._info)
                if status == Status.AGAIN:
                    return
                if status != Status.OK:
                    raise _error(status, self._message.number, self._message.generation)
            self._ready, self._info.position = iter([_message(handle, self._message, self._info, self._schema)]), b""


class AsyncSubscription(AsyncIterator[Message]):
    """`Subscription` for `async for`, in one task at a time. Cancelling a read loses no message.

    With `start="new"`, the constructor blocks until the start is fixed, but at most for 2 s. `async with` awaits
    the rest; without it, the first read then raises UnavailableError. `connect` never blocks the event loop.
    """

    _is_reading: bool

    def __init__(
        self,
        config: Config | FilePath,
        stream: str,
        *,
        start: Start = "new",
        generation: int | None = None,
        follow: bool = True,
        after: str | None = None,
    ) -> None:
        self._begin(config, _open(config, stream, start, generation, after), follow)
        self._is_late = not self._subscription._wait_for_start(_BLOCKING_START_S)

    @classmethod
    async def connect(
        cls,
        config: Config | FilePath,
        stream: str,
        *,
        start: Start = "new",
        generation: int | None = None,
        follow: bool = True,
        after: str | None = None,
    ) -> "AsyncSubscription":
        """Like the constructor, but awaits the start."""
        subscription = cls.__new__(cls)
        subscription._begin(config, _open(config, stream, start, generation, after), follow)
        return await subscription.__aenter__()

    @property
    def progress(self) -> str | None:
        """As `Subscription.progress`."""
        return self._subscription.progress

    def commit(self, number: int) -> None:
        """As `Subscription.commit`."""
        self._subscription.commit(number)

    def close(self) -> None:
        """Disconnects, and ends an iteration in another task."""
        self._subscription.close()
        if (news := self._news) is not None and not news.get_loop().is_closed():
            news.get_loop().call_soon_threadsafe(self._wake)

    async def __anext__(self) -> Message:
        if self._is_reading:
            raise InvalidError("another task is reading this subscription")
        if self._is_late:
            self._is_late = False
            raise UnavailableError(
                f"no node accepted the subscription within {_BLOCKING_START_S} s, so it may start later than it was "
                "created; use `async with` or `await AsyncSubscription.connect(...)` to wait longer"
            )
        try:
            self._is_reading = True
            # Lets other tasks run during a long replay, which never waits.
            await asyncio.sleep(0)
            while (handle := self._subscription._unfinished()) is not None:
                self._subscription._fetch(handle, 0)
                for message in self._subscription._ready:
                    return message
                await self._wait(handle)
            raise StopAsyncIteration
        finally:
            self._is_reading = False

    async def __aenter__(self) -> "AsyncSubscription":
        while self._is_late:
            await asyncio.sleep(_START_POLL_S)
            self._is_late = not self._subscription._wait_for_start(0)
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()

    def _begin(self, config: Config | FilePath, handle: Handle, follow: bool) -> None:
        self._subscription = Subscription.__new__(Subscription)._begin(config, handle, follow)
        self._notifier = Handle("notifier", "notifier_new")
        self._news: asyncio.Future[None] | None = None
        self._is_reading, self._is_late = False, True

    async def _wait(self, handle: Handle) -> None:
        loop, descriptor = asyncio.get_running_loop(), c_int()
        check(lib.quorate_notifier_descriptor(self._notifier, descriptor))
        while lib.quorate_notifier_next(self._notifier, c_uint64()) == Status.OK:
            pass
        self._news = loop.create_future()
        check(lib.quorate_subscriber_notify(handle, self._notifier, 0))
        # A login to an empty stream, or `close`, may have ended the iteration just now.
        if self._subscription._unfinished() is not None:
            try:
                loop.add_reader(descriptor.value, self._wake)
                await self._news
            finally:
                loop.remove_reader(descriptor.value)

    def _wake(self) -> None:
        if self._news is not None and not self._news.done():
            self._news.set_result(None)
