"""Under strict order, a `send` that waits for room keeps its place among the client's commands."""

import asyncio
import functools
import threading
import types
import weakref
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar, cast

from ._errors import NotSentError
from ._pending import Pending

F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])


class _CoroutineMethod:
    def __init__(self, method: Any) -> None:
        async def model(*arguments: object, **keywords: object) -> None:
            pass

        functools.update_wrapper(self, method)
        self._method = method
        self.__code__, self.__defaults__, self.__kwdefaults__ = model.__code__, None, None

    def __get__(self, instance: object, owner: object = None) -> Any:
        return self if instance is None else types.MethodType(self, instance)

    def __call__(self, *arguments: object, **keywords: object) -> Any:
        return self._method(*arguments, **keywords)


def coroutine_method(method: F) -> F:
    """Like `inspect.markcoroutinefunction`, which needs Python 3.12. Mocks and frameworks ask for that mark."""
    return cast(F, _CoroutineMethod(method))


class Place:
    """A call of `send`. Whoever holds the line's lock may queue its command."""

    def __init__(self, queue: Callable[[], Pending]) -> None:
        self.queue = queue
        self.outcome: Pending | Exception | None = None

    def is_abandoned(self) -> bool:
        return False

    def wake(self) -> None:
        pass

    def result(self) -> Any:
        if isinstance(self.outcome, Exception):
            raise self.outcome
        return self.outcome


class Line:
    """The calls of `send` whose commands are not queued yet, oldest first."""

    def __init__(self) -> None:
        self.places: OrderedDict[Place, None] = OrderedDict()
        # A signal handler may use the client while its thread holds the lock.
        self._lock = threading.RLock()

    def flush(self, report_unsent: Callable[[], object], until: Place | None = None) -> None:
        """Queues the commands before `until`, or all of them, without waiting for room."""
        with self._lock:
            for place in list(self.places):
                if place is until:
                    break
                self._queue(place, report_unsent)

    def send(
        self, place: Place, has_room: Callable[[], bool], wait: Callable[[], object], report_unsent: Callable[[], object]
    ) -> Any:
        """Blocks until the command is queued. A thread that finds room queues the oldest command first."""
        try:
            with self._lock:
                self.places[place] = None
            while True:
                with self._lock:
                    while place.outcome is None and has_room():
                        self._queue(next(iter(self.places)), report_unsent)
                    if place.outcome is not None:
                        break
                wait()
        except BaseException as failure:
            with self._lock:
                if place.outcome is None or not isinstance(failure, Exception):
                    report_unsent()
                    self.places.pop(place, None)
                    raise
        return place.result()

    def _queue(self, place: Place, report_unsent: Callable[[], object]) -> None:
        try:
            if place.outcome is None:
                # Set first, so that a signal handler's call does not queue the command a second time.
                place.outcome = NotSentError("the request was not sent: its wait for room was ended")
                if place.is_abandoned():
                    report_unsent()
                else:
                    place.outcome = place.queue()
        except BaseException as failure:
            report_unsent()
            if not isinstance(failure, Exception):
                raise
            place.outcome = failure
        finally:
            self.places.pop(place, None)
            place.wake()


class AsyncPlace(Place):
    """It is taken at the call, which can be long before a task starts the coroutine."""

    coroutine: "weakref.ref[Any]"
    future: asyncio.Future[Any] | None = None

    def is_abandoned(self) -> bool:
        """A task hears of a cancellation or a timeout only when it next runs, and never if it had not started."""
        if (coroutine := self.coroutine()) is None or coroutine.cr_frame is None:
            return True
        future = self.future
        return future is not None and future.done() and (future.cancelled() or future.exception() is not None)

    def wake(self) -> None:
        if self.future is not None and not self.future.done():
            self.future.set_result(None)


class AsyncLine(Line):
    """Each task queues its own command in turn, so that a cancelled one has queued nothing."""

    def __init__(self) -> None:
        super().__init__()
        self._unstarted: OrderedDict[Place, None] = OrderedDict()
        # These found room, and wait only for the tasks before them.
        self._behind: OrderedDict[Place, None] = OrderedDict()

    def enter(
        self,
        place: AsyncPlace,
        has_room: Callable[[], bool],
        room: Callable[[], asyncio.Future[Any]],
        report_unsent: Callable[[], object],
    ) -> Coroutine[Any, Any, Any]:
        async def send() -> Any:
            try:
                if place.outcome is None and next(iter(self._unstarted)) is not place:
                    # Nobody may ever await the earlier call.
                    self.flush(report_unsent, until=place)
                self._unstarted.pop(place, None)
                while place.outcome is None:
                    place.future = None
                    if not has_room():
                        while self._behind:
                            self._behind.popitem(last=False)[0].wake()
                        place.future = room()
                    elif (first := next(iter(self.places))) is place:
                        self._queue(place, report_unsent)
                        break
                    else:
                        first.wake()
                        self._behind[place] = None
                        place.future = asyncio.get_running_loop().create_future()
                    await place.future
            except BaseException:
                report_unsent()
                raise
            finally:
                for places in (self.places, self._unstarted, self._behind):
                    places.pop(place, None)
                if self.places:
                    next(iter(self.places)).wake()
            return place.result()

        coroutine = send()
        place.coroutine = weakref.ref(coroutine)
        # The caller of `asyncio.run_coroutine_threadsafe` is another thread.
        with self._lock:
            self.places[place] = self._unstarted[place] = None
        return coroutine

    def _queue(self, place: Place, report_unsent: Callable[[], object]) -> None:
        self._unstarted.pop(place, None)
        super()._queue(place, report_unsent)
