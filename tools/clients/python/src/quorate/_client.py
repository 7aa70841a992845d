"""The blocking client."""

import contextlib
import logging
from collections.abc import Iterable
from ctypes import c_size_t
from typing import Any, TypeVar

from . import _native
from ._config import Config, load
from ._errors import Error, NotSentError, UnavailableError
from ._native import Data, FilePath, Handle, Kind, check, lib, usable
from ._pending import BYTES, Pending, Results
from ._requests import Form, LocalRead, Request, listed, local_query, schema_probe

P = TypeVar("P", bound=Pending)

# The library queues 64 MiB, and counts 256 bytes more for each request.
_OVERHEAD_BYTES = 256
_BACKLOG_BYTES = 32 << 20
_CALL_BYTES_MAX = 16 << 20
# After submitting this much, the client collects results and checks the backlog.
_CREDIT_BYTES = 256 << 10
_STALL_S = 1
# How long leaving a `with` block waits after Ctrl-C or a cancellation.
GRACE_S = 1

_queue_send = _native.quick.quorate_queue_send


class Client:
    """A session that threads can share. A native thread keeps it alive.

    Commands are applied exactly once, in the order of the calls, through failovers. A `timeout` is in
    seconds, and None selects the one in the configuration.

    Bytes are sent as they are, and get bytes back. Any other value, such as a dictionary, is converted by the
    schema of a typed service, and so is its reply. Submitting the first such value waits for the schema, and
    raises TypeError if there is none.
    """

    _handle: Handle | None

    def __init__(self, config: Config | FilePath) -> None:
        """Finds the leader and opens a session. Raises UnavailableError after the configured timeout."""
        self._adopt(Handle("shared", "shared_new", load(config)))._open()

    def execute(self, command: object, *, timeout: float | None = None) -> Any:
        """Sends a command and returns the service's reply. Raises as `Pending.result` does.

        To get the reply after an interruption, use `submit`.
        """
        if type(command) is bytes and timeout is None:
            return BYTES.result(Handle("pending", "shared_send", usable(self._handle, "client"), command, len(command), 0))
        return self._call(Request(Kind.COMMAND, [command], timeout))

    def submit(self, command: object, *, timeout: float | None = None) -> Pending:
        """Queues a command, so that many can be in flight. It waits only while a backlog of 32 MiB shrinks."""
        if type(command) is not bytes and not isinstance(command, Data):
            self._require_schema(type(command), timeout)
        if self._credit < 0:
            self._catch_up()
        return self._send(self._results, Pending, command, timeout)

    def submit_many(self, commands: Iterable[object], *, timeout: float | None = None) -> list[Pending]:
        """Like `submit` for each command, but faster. Each succeeds or fails alone. An invalid list queues nothing."""
        values = listed(commands)
        request = Request(Kind.COMMANDS, values, timeout)
        self._require_schema(request.form.json_type, timeout)
        if (half := len(values) // 2) and _size(request) > _CALL_BYTES_MAX:
            request.check_lengths()
            return self.submit_many(values[:half], timeout=timeout) + self.submit_many(values[half:], timeout=timeout)
        if self._credit < 0:
            self._catch_up()
        return self._enqueue(self._results, Pending, request)

    def execute_batch(self, commands: Iterable[object], *, timeout: float | None = None) -> list[Any]:
        """Sends commands as one transaction, and returns their replies. A rejection rolls all of them back."""
        return list(self.submit_batch(commands, timeout=timeout).result())

    def submit_batch(self, commands: Iterable[object], *, timeout: float | None = None) -> Pending:
        """Queues a transaction, as `submit` queues a command."""
        request = Request(Kind.BATCH, listed(commands), timeout)
        self._require_schema(request.form.json_type, timeout)
        if self._credit < 0:
            self._catch_up()
        return self._enqueue(self._results, Pending, request)[0]

    def query(self, query: object = b"", *, timeout: float | None = None) -> Any:
        """Makes a linearizable read. It is not ordered with commands that are in flight."""
        return self._call(Request(Kind.QUERY, [query], timeout))

    def query_local(
        self,
        query: object = b"",
        *,
        at_least: int = 0,
        within: float | None = None,
        wait: float = 1,
        node: int | None = None,
        timeout: float | None = None,
    ) -> LocalRead:
        """Reads the state of `node`, or of the first node that can answer. It works without a leader.

        The state must include the log entry `at_least`, and be at most `within` seconds stale. A node may take
        `wait` seconds to get there. Raises UnavailableError if none does.
        """
        read: LocalRead = self._call(local_query(query, at_least, within, wait, node, timeout))
        return read

    def ticket(self) -> str:
        """Waits for the queued requests, and returns the secret for `Config(ticket=...)`.

        From then on, only `close` closes the session. It outlives the process by `Config.session_timeout`.
        After resuming, first resend every command since the ticket. Commands are matched by their order alone: a
        different one is not applied, and gets the result of the original.
        """
        return str(self._call(Request(Kind.TICKET)))

    def detach(self) -> str:
        """Returns a ticket, and ends this client without closing its session."""
        ticket = self.ticket()
        self._handle = None
        return ticket

    def close(self) -> None:
        """Waits for the queued requests and closes the session. It can be repeated after an interruption.

        Raises NotSentError if the session ends first, or the send queue is full.
        """
        self._close(None)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *exception: object) -> None:
        if not any(isinstance(cause, KeyboardInterrupt) for cause in exception):
            self.close()
            return
        try:
            self._close(GRACE_S)
        except TimeoutError:
            warn_of_open_requests()

    @classmethod
    def _of(cls, handle: Handle) -> "Client":
        return cls.__new__(cls)._adopt(handle)

    def _adopt(self, handle: Handle) -> "Client":
        _native.finish_before_worker_exits()
        self._handle = handle
        self._closing: Handle | None = None
        self._results = Results()
        self._credit = _CREDIT_BYTES
        self._stalled_at = -1
        self._takes_json = False
        return self

    def _open(self) -> "Client":
        try:
            self._call(Request(Kind.OPEN))
        except NotSentError as error:
            raise unavailable(error) from None
        return self

    def _call(self, request: Request) -> Any:
        return request.form.result(Handle("pending", "shared_request", usable(self._handle, "client"), request.native))

    def _require_schema(self, json_type: type | None, timeout: float | None) -> None:
        """Raises TypeError now, because the program may never read the result."""
        if json_type is not None and not self._takes_json:
            probe = schema_probe(json_type, timeout)
            # During an outage the command is queued unchecked, and its result tells.
            with contextlib.suppress(Error):
                self._call(probe)
            self._takes_json = True

    def _send(self, results: Results, make: type[P], command: object, timeout: float | None) -> P:
        handle = self._handle
        if type(command) is not bytes or timeout is not None or handle is None:
            return self._enqueue(results, make, Request(Kind.COMMAND, [command], timeout))[0]
        token, length = next(results.tokens), len(command)
        self._credit -= length + _OVERHEAD_BYTES
        results.running[token] = pending = make(results, BYTES)
        if status := _queue_send(results.handle._as_parameter_, handle._as_parameter_, command, length, token):
            del results.running[token]
            check(status)
        return pending

    def _enqueue(self, results: Results, make: type[P], request: Request, handle: Handle | None = None) -> list[P]:
        handle, first = usable(handle or self._handle, "client"), next(results.tokens)
        tokens = range(first, first + (request.native.count if request.form.kind == Kind.COMMANDS else 1))
        form = BYTES if request.form == Form(Kind.COMMANDS, None) else request.form
        pending = [make(results, form) for _ in tokens]
        self._credit -= _size(request)
        results.running.update(zip(tokens, pending, strict=True))
        if status := lib.quorate_queue_request(results.handle, handle, request.native, first):
            for token in tokens:
                del results.running[token]
            check(status)
        return pending

    def _catch_up(self) -> None:
        """Frees the results that nobody waits for, and keeps a fast program from overrunning the send queue."""
        handle, results, queued = usable(self._handle, "client"), self._results, c_size_t()
        for _ in range(1 + len(results.running)):
            if not results.collect(results.collected, 0):
                break
        while results.collected != self._stalled_at:
            check(lib.quorate_shared_queued_bytes(handle, queued))
            if queued.value < _BACKLOG_BYTES:
                break
            if not any(results.collect(results.collected, wait_ns) for wait_ns in _native.waits(_STALL_S)):
                self._stalled_at = results.collected
        self._credit = _CREDIT_BYTES

    def _close(self, timeout: float | None) -> None:
        if (closing := self._start_closing()) is not None:
            self._enqueue(self._results, Pending, Request(Kind.CLOSE), closing)[0].result(timeout)
            self._closing = None

    def _start_closing(self) -> Handle | None:
        """Refuses further requests. Returns the handle, unless there is nothing to wait for."""
        handle = self._handle or self._closing
        self._closing, self._handle = handle, None
        return None if handle is None or handle.is_inherited() else handle


def unavailable(error: NotSentError) -> UnavailableError:
    return UnavailableError(str(error).removeprefix("the request was not sent: "))


def warn_of_open_requests() -> None:
    logging.getLogger("quorate").warning("interrupted before the session closed; its last commands may not be applied")


def _size(request: Request) -> int:
    return int(request.native.length + request.native.count * _OVERHEAD_BYTES)
