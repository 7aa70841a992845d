"""What happens to a client's session."""

import asyncio
import enum
import itertools
import weakref
from collections.abc import AsyncIterator, Iterator
from ctypes import c_int, c_uint64
from dataclasses import dataclass

from . import _native
from ._errors import InvalidError
from ._native import Handle, Status, check, lib, usable


class EventKind(enum.Enum):
    """What has happened. Later versions may add kinds."""

    CONNECTED = 1
    """The session is open: for the first time, again, or in place of an expired one."""
    LEADER_CHANGED = 2
    """Another node has become the leader. CONNECTED follows."""
    DISCONNECTED = 3
    """The client has lost its leader and is looking for one. The session usually survives this."""
    SESSION_EXPIRED = 4
    """The cluster has closed the session, so the service may have cancelled its orders."""
    REPLACED = 5
    """Another client has taken the session over, and this client has stopped."""
    OVERFLOWED = 6
    """Older events were dropped, because a client keeps only 256 unread ones."""
    COMMANDS_LOST = 7
    """A forced recovery, a site take-over or a restore has discarded the acknowledged commands in `Event.commands`.

    The cluster closes the session at its next command.
    """
    COMMANDS_IN_DOUBT = 8
    """After such a recovery the client no longer has its session, so those may be lost."""


@dataclass(frozen=True)
class Event:
    """One change of a client's session."""

    kind: EventKind
    session: int
    """The session's id; 0 for OVERFLOWED."""
    dropped: int = 0
    """For OVERFLOWED, how many events were dropped."""
    commands: range = range(0)
    """For COMMANDS_LOST and COMMANDS_IN_DOUBT, their numbers. A session numbers its commands and batches from 1."""


class Events(Iterator[Event]):
    """The events of a `Client`, for one thread at a time. Iteration blocks, and ends after the client is closed."""

    def __init__(self, client: Handle) -> None:
        self._handle = Handle("events", "shared_events", client)
        # It holds an event while `kind` is set, so that an exception from a signal handler does not lose one.
        self._native, self._range = _native.Event(), _native.CommandRange()
        self._is_finished = False

    def receive(self, timeout: float | None = None) -> Event | None:
        """Waits for the next event. Returns None after `timeout` seconds, or after the last event; 0 never blocks."""
        native = self._native
        for wait_ns in _native.waits(timeout):
            if not native.kind:
                status = lib.quorate_events_next_range(usable(self._handle, "client"), wait_ns, native, self._range)
                if status == Status.AGAIN:
                    continue
                if status == Status.CLOSED:
                    self._is_finished = True
                    break
                check(status)
            commands = range(self._range.first, self._range.last + 1) if self._range.first else range(0)
            event, native.kind = Event(EventKind(native.kind), native.session, native.dropped, commands), 0
            return event
        return None

    def __next__(self) -> Event:
        if (event := self.receive()) is None:
            raise StopIteration
        return event


class AsyncEvents(AsyncIterator[Event]):
    """`Events` for `async for`, in one task at a time. Cancelling a read loses no event."""

    def __init__(self, events: Events) -> None:
        self._events = events
        self._is_reading = False

    async def __anext__(self) -> Event:
        if self._is_reading:
            raise InvalidError("another task is reading these events")
        try:
            self._is_reading = True
            while (event := self._events.receive(0)) is None:
                if self._events._is_finished:
                    raise StopAsyncIteration
                await _Signals.of_running_loop().wait(self._events._handle)
            return event
        finally:
            self._is_reading = False


class _Signals:
    """Wakes the tasks of one event loop. They share it, so that a gateway's sessions need no descriptors."""

    @classmethod
    def of_running_loop(cls) -> "_Signals":
        key = id(asyncio.get_running_loop())
        return _SIGNALS.get(key) or _SIGNALS.setdefault(key, cls())

    def __init__(self) -> None:
        self._loop, self._notifier, descriptor = asyncio.get_running_loop(), Handle("notifier", "notifier_new"), c_int()
        check(lib.quorate_notifier_descriptor(self._notifier, descriptor))
        self._descriptor, self._tokens = descriptor.value, itertools.count()
        self._waiting: dict[int, asyncio.Future[None]] = {}

    async def wait(self, events: Handle) -> None:
        token = next(self._tokens)
        check(lib.quorate_events_notify(events, self._notifier, token))
        if not self._waiting:
            self._loop.add_reader(self._descriptor, self._wake)
        try:
            await self._waiting.setdefault(token, self._loop.create_future())
        finally:
            del self._waiting[token]
            if not self._waiting:
                self._loop.remove_reader(self._descriptor)

    def _wake(self) -> None:
        token = c_uint64()
        while lib.quorate_notifier_next(self._notifier, token) == Status.OK:
            if (future := self._waiting.get(token.value)) is not None and not future.done():
                future.set_result(None)


_SIGNALS: weakref.WeakValueDictionary[int, _Signals] = weakref.WeakValueDictionary()
