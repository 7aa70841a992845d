"""Subscriptions to output streams, as iterators."""

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from ctypes import c_bool, c_uint64
from typing import Literal, NamedTuple

from . import _native
from ._config import Config, load
from ._errors import CutError, InvalidError, TooOldError
from ._native import FilePath, Handle, Status, check, lib, usable

Start = int | Literal["new", "oldest"]


class Message(NamedTuple):
    """One message of a stream. To resume after it, subscribe at `number + 1` in its `generation`."""

    number: int
    generation: int
    data: bytes


def _start_number(start: Start) -> int:
    if not isinstance(start, str):
        return _native.number(start, "start", least=1)
    names = {"new": _native.START_NEW, "oldest": _native.START_OLDEST}
    if start not in names:
        raise InvalidError(f'start is {start!r}; expected a message number, "new" or "oldest"')
    return names[start]


class Subscription(Iterator[Message]):
    """Reads one stream in order, without gaps or repeats, and moves to another node when its node fails.

    It connects at the first read. With `follow=False`, iteration ends after the messages that existed then.
    Reading can raise UnavailableError, DeniedError, TooOldError or CutError. An error skips no message, and
    the next read tries again.
    """

    def __init__(
        self,
        config: Config | FilePath,
        stream: str,
        *,
        start: Start = "new",
        generation: int | None = None,
        follow: bool = True,
    ) -> None:
        claim = None if generation is None else c_uint64(_native.number(generation, "generation"))
        arguments = (load(config), _native.string(stream, "stream"), _start_number(start), claim)
        self._handle: Handle | None = Handle("subscriber", "subscriber_new", *arguments)
        self._follow = follow
        self._lock = threading.Lock()

    def receive(self, timeout: float | None = None) -> Message | None:
        """Waits for the next message. Returns None after `timeout` seconds; 0 never blocks."""
        for wait_ns in _native.waits(timeout):
            if (message := self._read(self._handle, wait_ns)) is not None:
                return message
        return None

    def close(self) -> None:
        """Disconnects, and ends an iteration in another thread."""
        self._handle = None

    def __next__(self) -> Message:
        while not self._has_ended():
            if (message := self._read_unless_closed(_native.WAIT_NS_MAX)) is not None:
                return message
        raise StopIteration

    def __enter__(self) -> "Subscription":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _has_ended(self) -> bool:
        handle, caught_up = self._handle, c_bool()
        if handle is not None and not self._follow:
            with self._lock:
                check(lib.quorate_subscriber_is_caught_up(usable(handle, "subscription"), caught_up))
        return handle is None or caught_up.value

    def _read_unless_closed(self, wait_ns: int) -> Message | None:
        handle = self._handle
        return None if handle is None else self._read(handle, wait_ns)

    def _read(self, handle: Handle | None, wait_ns: int) -> Message | None:
        handle, message = usable(handle, "subscription"), _native.Message()
        with self._lock:
            status = lib.quorate_subscriber_next(handle, wait_ns, message)
            if status == Status.OK:
                return Message(message.number, message.generation, message.bytes.copy())
        if status == Status.AGAIN:
            return None
        error = _native.error(status)
        if isinstance(error, TooOldError):
            error.oldest = message.number
        elif isinstance(error, CutError):
            error.start, error.generation = message.number, message.generation
        raise error


class AsyncSubscription(AsyncIterator[Message]):
    """`Subscription` for `async for`, in one task at a time. Cancelling a read loses no message."""

    def __init__(
        self,
        config: Config | FilePath,
        stream: str,
        *,
        start: Start = "new",
        generation: int | None = None,
        follow: bool = True,
    ) -> None:
        self._subscription = Subscription(config, stream, start=start, generation=generation, follow=follow)
        self._waiter = ThreadPoolExecutor(1, "quorate-subscription")
        # A read in the waiting thread, kept until its result is returned.
        self._read: Future[Message | None] | None = None
        self._is_reading = False

    def close(self) -> None:
        """Disconnects, and ends an iteration in another task."""
        self._subscription.close()
        self._waiter.shutdown(wait=False)

    async def __anext__(self) -> Message:
        if self._is_reading:
            raise InvalidError("another task is reading this subscription")
        self._is_reading = True
        try:
            # Lets other tasks run during a long replay, which never waits.
            await asyncio.sleep(0)
            return await self._next()
        finally:
            self._is_reading = False

    async def __aenter__(self) -> "AsyncSubscription":
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()

    async def _next(self) -> Message:
        read = self._subscription._read_unless_closed
        while True:
            if self._read is None:
                if self._subscription._has_ended():
                    raise StopAsyncIteration
                if (message := read(0)) is not None:
                    return message
                self._read = self._waiter.submit(read, _native.WAIT_NS_MAX)
            await _finished(self._read)
            finished, self._read = self._read, None
            if (message := finished.result()) is not None:
                return message


async def _finished(read: Future[Message | None]) -> None:
    """Waits for `read`. Unlike awaiting it directly, a cancellation leaves its result in place."""
    waiter = asyncio.wrap_future(read)
    # The caller takes an exception from `read`, so asyncio must not log it as lost.
    waiter.add_done_callback(lambda waiter: waiter.exception())
    await asyncio.wait([waiter])
