"""Requests in progress, whose results are collected many at a time.

A signal handler can raise, or use the client, between any two steps here. So there is no lock: each step
can be repeated, and the native queue keeps a result until its `Pending` has it.
"""

import asyncio
import ctypes
import itertools
import struct
from collections.abc import Callable, Generator
from typing import Any

from . import _native
from ._errors import Error
from ._native import Handle, Kind, Status, check, lib
from ._requests import Form

RESULT = struct.Struct("QQNi0Q")
"""The layout of quorate_result."""
_RESULTS_MAX = 1024
_ResultBuffer = ctypes.c_char * (_RESULTS_MAX * RESULT.size)
_ReplyBuffer = ctypes.c_char * 65536
# Exceeds the commands of one call, so that each call has its own range of tokens.
_TOKEN_STEP = 2**20 + 1
_MORE_THAN_BYTES = (Kind.LOCAL_QUERY, Kind.TAKE_OVER)

BYTES = Form(Kind.COMMAND, None)


class Pending:
    """A request in progress. Dropping it does not cancel the request."""

    # The reply, or the handle of a result that is more than bytes.
    _outcome: bytes | Handle | None = None
    _sequence = 0

    def __init__(self, results: "Results", form: Form) -> None:
        self._results = results
        self._form = form

    def done(self) -> bool:
        """Returns whether `result` would return or raise at once."""
        return self._outcome is not None or self._wait(0)

    def result(self, timeout: float | None = None) -> Any:
        """Waits for the reply, at most until the request's own timeout. Every call gives the same result.

        Raises RejectedError, NotSentError, UnknownOutcomeError or StoppedError. If `timeout` seconds pass first, it
        raises TimeoutError, and the request continues.
        """
        while (outcome := self._outcome) is None:
            if not self._wait(timeout):
                raise TimeoutError("the request is still running")
        if isinstance(outcome, bytes):
            return outcome if self._form is BYTES else self._form.value(outcome)
        return self._form.result(outcome)

    def sequence(self) -> int:
        """Like `result`, but returns the command's log entry. Pass it as `at_least` to read your own write."""
        self.result()
        return self._sequence

    def _wait(self, timeout: float | None) -> bool:
        for wait_ns in _native.waits(timeout):
            while True:
                # In this order, so that a result which another thread collects in between ends the wait.
                collected = self._results.collected
                if self._outcome is not None:
                    return True
                if not self._results.collect(collected, wait_ns) or wait_ns > 0:
                    break
        return self._outcome is not None


class AsyncPending(Pending):
    """A request that can be awaited any number of times, so a cancelled wait does not lose its reply."""

    _futures: tuple[asyncio.Future[Any], ...] = ()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._future().__await__()

    def _future(self) -> asyncio.Future[Any]:
        future = asyncio.get_running_loop().create_future()
        self._futures = (*(other for other in self._futures if not other.done()), future) if self._futures else (future,)
        if self._outcome is not None:
            self._settle()
        return future

    def _settle(self) -> None:
        for future in self._futures:
            if not future.done():
                try:
                    future.set_result(self.result())
                except (Error, TypeError) as error:
                    future.set_exception(error)
        self._futures = ()


class Results:
    """A native queue, and the requests whose results go there."""

    def __init__(self, on_end: Callable[[Any], None] | None = None) -> None:
        self.handle = Handle("queue", "queue_new")
        self.tokens = itertools.count(step=_TOKEN_STEP)
        self.running: dict[int, Pending] = {}
        self.collected = 0
        self._on_end = on_end

    def collect(self, start: int, wait_ns: int) -> bool:
        """Passes the results from number `start` on to their requests. Returns False if none has arrived."""
        results, buffer, span = _ResultBuffer(), _ReplyBuffer(), _native.Span()
        status = lib.quorate_queue_read(self.handle, start, wait_ns, results, _RESULTS_MAX, buffer, len(buffer), span)
        if status == Status.AGAIN:
            return False
        check(status)
        replies, end = ctypes.string_at(buffer, span.bytes), 0
        rows = RESULT.iter_unpack(ctypes.string_at(results, span.count * RESULT.size))
        running, on_end = self.running, self._on_end
        for number, (token, sequence, length, status) in enumerate(rows, span.first):
            end += length
            if (pending := running.get(token)) is not None:
                pending._sequence = sequence
                if status or (pending._form is not BYTES and pending._form.kind in _MORE_THAN_BYTES):
                    self._attach(pending, number)
                else:
                    pending._outcome = replies[end - length : end]
                if on_end is not None:
                    on_end(pending)
                running.pop(token, None)
        self.collected = span.first + span.count
        return True

    def _attach(self, pending: Pending, number: int) -> None:
        handle = Handle("pending")
        # Otherwise another thread has done this, and released the result.
        if (status := lib.quorate_queue_pending(self.handle, number, handle._as_parameter_)) != Status.AGAIN:
            check(status)
            pending._outcome = handle
