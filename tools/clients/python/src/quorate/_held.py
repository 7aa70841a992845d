"""An asyncio client holds requests back while it fetches the schema, so that the event loop never waits for it."""

import asyncio
import contextlib
import threading
from collections.abc import Callable
from typing import Any

from ._client import Client, schema_reply, size_of
from ._errors import Error, InvalidError, NotSentError
from ._native import Handle, Kind, lib, usable
from ._pending import AsyncPending, Results
from ._requests import Convert, Form, Request, SchemaNeeded

# As much as the library queues.
_HELD_BYTES_MAX = 64 << 20


class Held:
    """The first request that needs the schema, and all later ones, which must not pass it.

    They wait in `Client._held`, as the steps that queue them.
    """

    def __init__(self, client: Client, results: Callable[[], Results]) -> None:
        self._client, self._results = client, results
        self._thread = threading.get_ident()
        self._bytes = 0
        self._fetch: AsyncPending | None = None
        self._is_releasing = False

    def converter(self, part: str) -> Convert:
        return lambda value: self._client._layouts.convert(value, part, self._schema)

    def enqueue(self, request: Request, handle: Handle | None) -> list[AsyncPending]:
        client, results = self._client, self._results()
        if request.is_complete and not client._held:
            return client._enqueue(results, AsyncPending, request, handle)
        handle = usable(handle or client._handle, "client")
        count = request.native.count if request.form.kind == Kind.COMMANDS else 1
        pending = [_HeldPending(results, request.form, self) for _ in range(count)]
        if self._fetch is None:
            self._start_fetch(results, handle, request.timeout)
        if self._bytes + size_of(request) > _HELD_BYTES_MAX and request.form.kind != Kind.CLOSE and client._held:
            if request.form.kind <= Kind.BATCH:
                client._report_unsent()
            _fail(pending, NotSentError("the request was not sent: too many requests wait for the service's schema"))
        else:
            self._bytes += size_of(request)
            client._held.append(lambda: self._queue(request, results, handle, pending))
        return list(pending)

    def wait(self, timeout: float | None) -> None:
        """For a program that blocks its event loop to wait for a held request."""
        if (fetch := self._fetch) is not None and threading.get_ident() == self._thread and fetch._wait(timeout):
            self._release(fetch)

    def _start_fetch(self, results: Results, handle: Handle, timeout: float | None) -> None:
        layouts = self._client._layouts
        fetch: AsyncPending | None = layouts.fetch
        if fetch is None or fetch._outcome is not None or fetch._results is not results:
            [fetch] = self._client._enqueue(results, AsyncPending, Request(Kind.SCHEMA, timeout=timeout), handle)
        self._fetch = layouts.fetch = fetch
        # A task, because `asyncio.run` cancels it at its end. The requests are then still sent.
        asyncio.ensure_future(_arrival(fetch)).add_done_callback(lambda _: self._release(fetch))

    def _schema(self) -> bytes:
        if self._fetch is None or not self._is_releasing:
            raise SchemaNeeded
        return schema_reply(self._fetch.result)

    def _release(self, fetch: AsyncPending) -> None:
        if fetch is not self._fetch or self._is_releasing:
            return
        steps, self._client._held, self._is_releasing = self._client._held, [], True
        try:
            # Outside the loop, the program reads the results itself.
            with contextlib.suppress(RuntimeError, InvalidError):
                self._results()
            for step in steps:
                step()
        finally:
            self._fetch, self._bytes, self._is_releasing = None, 0, False

    def _queue(self, request: Request, results: Results, handle: Handle, pending: list["_HeldPending"]) -> None:
        unused = iter(pending)
        try:
            request.complete()
            self._client._enqueue(results, lambda _, form: next(unused).queued(form), request, handle)
        except Exception as error:
            if request.form.kind <= Kind.BATCH:
                lib.quorate_shared_report_unsent(handle)
            _fail(pending, error if isinstance(error, Error | TypeError) else InvalidError(str(error)))


class _HeldPending(AsyncPending):
    failure: Exception | None = None

    def __init__(self, results: Results, form: Form, held: Held) -> None:
        super().__init__(results, form)
        self._held: Held | None = held

    def queued(self, form: Form) -> AsyncPending:
        self._form, self._held = form, None
        return self

    def result(self, timeout: float | None = None) -> Any:
        if self._outcome is None and not self._wait(timeout):
            raise TimeoutError("the request is still running")
        if self.failure is not None:
            raise self.failure
        return super().result()

    def _wait(self, timeout: float | None) -> bool:
        if self._held is not None:
            self._held.wait(timeout)
        return super()._wait(timeout)


async def _arrival(fetch: AsyncPending) -> None:
    with contextlib.suppress(Error):
        await fetch


def _fail(pending: list[_HeldPending], error: Exception) -> None:
    for one in pending:
        one.failure, one._outcome, one._held = error, b"", None
        one._settle()
