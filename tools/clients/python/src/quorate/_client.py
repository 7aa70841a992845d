"""The blocking client."""

import contextlib
import logging
import operator
import time
from collections.abc import Callable, Iterable, Iterator
from ctypes import c_size_t
from typing import Any, TypeVar

from . import _native
from ._config import Config, load
from ._errors import (
    Error,
    InvalidError,
    NotSentError,
    RejectedError,
    ReplacedError,
    TakeoverUnknownError,
    UnavailableError,
    UnknownOutcomeError,
)
from ._events import Events
from ._line import Line, Place
from ._native import Data, FilePath, Handle, Kind, Status, check, lib, usable
from ._pending import BYTES, Pending, Results
from ._requests import (
    Convert,
    Form,
    LocalRead,
    LoneCommand,
    Request,
    listed,
    local_query,
    named_open,
    schema_probe,
    takeover,
)
from ._takeover import Takeover
from ._values import Layouts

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
_queue_request = _native.quick.quorate_queue_request


class Client:
    """A session that threads can share. A native thread keeps it alive.

    Commands are applied exactly once, in the order of the calls, through failovers. A `timeout` is in
    seconds, and None selects the one in the configuration, or no timeout in a named session.

    A `max_age` replaces that of the configuration for one call, and `math.inf` means no deadline. It counts from
    the call, so it includes any wait for room or for the schema. In its place, `deadline_ns` gives a fixed
    deadline in nanoseconds since 1970, as `time.time_ns` counts them. It suits an order from a journal.

    Bytes are sent as they are, and get bytes back. Any other value, such as a dictionary or a dataclass, is
    converted by the schema of a typed service, and so is its reply. Submitting the first such value waits for the
    schema, and raises TypeError if there is none.
    """

    _handle: Handle | None

    def __init__(self, config: Config | FilePath) -> None:
        """Finds the leader and opens a session. Raises UnavailableError after the configured timeout."""
        self._adopt(Handle("shared", "shared_new", load(config)), config)._open()

    @classmethod
    def open_session(
        cls, config: Config | FilePath, name: str, *, timeout: float | None = None
    ) -> tuple["Client", Takeover]:
        """Creates the session `name`, or takes it over from a client that may still be running.

        The name has 1 to 64 bytes of UTF-8, and belongs to the client's identity. Afterwards no further command of an
        earlier client is applied, and the `Takeover` says which of their commands were. The client has `strict_order`
        and `stop_on_expiry`, so its commands have consecutive numbers. Only `end_session` ends the session.

        This call and each request wait out an outage of the cluster, unless they have a `timeout` of their own.
        Raises UnavailableError after that, or if the leader refuses the credential.
        If the other client may still be replaced, the error is a TakeoverUnknownError.
        """
        return cls._named(None, config, name)._open_session(timeout)

    @classmethod
    def take_over(cls, config: Config | FilePath, ticket: str) -> tuple["Client", Takeover]:
        """Takes over the session of another client, which may still be running. Any ticket of the session will do.

        Afterwards no further command of the other client is applied, and the `Takeover` says which of its commands
        were. Nothing is resent. The new client has `strict_order` and `stop_on_expiry`, so its commands have
        consecutive numbers. Only `close` closes its session.

        Raises SessionExpiredError if the session no longer exists. After TakeoverUnknownError the other client may
        still be replaced, and the call can be repeated.
        """
        return cls._unconnected(config)._take_over(ticket)

    def execute(
        self, command: object, *, timeout: float | None = None, max_age: float | None = None, deadline_ns: int | None = None
    ) -> Any:
        """Sends a command and returns the service's reply. Raises as `Pending.result` does.

        To get the reply after an interruption, use `submit`.
        """
        deadline_ns = self._deadline(max_age, deadline_ns)
        self._flush()
        if type(command) is bytes and timeout is None and deadline_ns is None:
            return BYTES.result(Handle("pending", "shared_send", usable(self._handle, "client"), command, len(command), 0))
        with self._sending:
            request = Request(Kind.COMMAND, [command], timeout, self._converter("command", timeout), deadline_ns)
        return self._call(request)

    def send(
        self, command: object, *, timeout: float | None = None, max_age: float | None = None, deadline_ns: int | None = None
    ) -> Pending:
        """Like `submit`, but first waits for room in the queue, so that a loop is slowed to the pace of the cluster.

        Raises NotSentError if there is no room within `timeout`, which then applies to the command afresh.
        Under `strict_order` it keeps its place while it waits: another thread's later command queues it first.
        """
        deadline_ns = self._deadline(max_age, deadline_ns)
        if self._is_strict:
            usable(self._handle, "client")
            self._prepare(command, timeout)
            place = Place(lambda: self._send(self._results, Pending, command, timeout, deadline_ns))
            pending: Pending = self._line.send(
                place, self._has_room, lambda: self._call(Request(Kind.ROOM, timeout=timeout)), self._report_unsent
            )
            return pending
        with self._sending:
            while not self._has_room():
                self._call(Request(Kind.ROOM, timeout=timeout))
        return self._submit(command, timeout, deadline_ns)

    def submit(
        self, command: object, *, timeout: float | None = None, max_age: float | None = None, deadline_ns: int | None = None
    ) -> Pending:
        """Queues a command, so that many can be in flight. It waits only while a backlog of 32 MiB shrinks."""
        return self._submit(command, timeout, self._deadline(max_age, deadline_ns))

    def _submit(self, command: object, timeout: float | None, deadline_ns: int | None) -> Pending:
        self._flush()
        self._prepare(command, timeout)
        return self._send(self._results, Pending, command, timeout, deadline_ns)

    def submit_many(
        self,
        commands: Iterable[object],
        *,
        timeout: float | None = None,
        max_age: float | None = None,
        deadline_ns: int | None = None,
    ) -> list[Pending]:
        """Like `submit` for each command, but faster. Each succeeds or fails alone. An invalid list queues nothing."""
        return self._submit_many(commands, timeout, self._deadline(max_age, deadline_ns))

    def _submit_many(self, commands: Iterable[object], timeout: float | None, deadline_ns: int | None) -> list[Pending]:
        self._flush()
        with self._sending:
            convert = self._converter("command", timeout)
            values = listed(commands, convert)
            request = Request(Kind.COMMANDS, values, timeout, convert, deadline_ns)
            self._require_schema(request.form.json_type, timeout)
            if is_split := len(values) > 1 and size_of(request) > _CALL_BYTES_MAX:
                request.check_lengths()
        if is_split:
            half = len(values) // 2
            first = self._submit_many(values[:half], timeout, deadline_ns)
            return first + self._submit_many(values[half:], timeout, deadline_ns)
        if self._credit < 0:
            self._catch_up()
        return self._enqueue(self._results, Pending, request)

    def execute_batch(
        self,
        commands: Iterable[object],
        *,
        timeout: float | None = None,
        max_age: float | None = None,
        deadline_ns: int | None = None,
    ) -> list[Any]:
        """Sends commands as one transaction, and returns their replies. A rejection rolls all of them back."""
        return list(self.submit_batch(commands, timeout=timeout, max_age=max_age, deadline_ns=deadline_ns).result())

    def submit_batch(
        self,
        commands: Iterable[object],
        *,
        timeout: float | None = None,
        max_age: float | None = None,
        deadline_ns: int | None = None,
    ) -> Pending:
        """Queues a transaction, as `submit` queues a command."""
        deadline_ns = self._deadline(max_age, deadline_ns)
        self._flush()
        with self._sending:
            convert = self._converter("command", timeout)
            request = Request(Kind.BATCH, listed(commands, convert), timeout, convert, deadline_ns)
            self._require_schema(request.form.json_type, timeout)
        if self._credit < 0:
            self._catch_up()
        return self._enqueue(self._results, Pending, request)[0]

    def query(self, query: object = b"", *, timeout: float | None = None) -> Any:
        """Makes a linearizable read. It is not ordered with commands that are in flight."""
        return self._call(Request(Kind.QUERY, [query], timeout, self._converter("query", timeout)))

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
        convert = self._converter("query", timeout)
        read: LocalRead = self._call(local_query(query, at_least, within, wait, node, timeout, convert))
        return read

    @property
    def queued_requests(self) -> int:
        """How many requests wait to be sent. Requests in flight do not count."""
        return self._measure(lib.quorate_shared_queued_requests)

    @property
    def queued_bytes(self) -> int:
        """The memory of the requests that wait to be sent. Beyond 64 MiB, new ones end with NotSentError."""
        return self._measure(lib.quorate_shared_queued_bytes)

    def events(self) -> Events:
        """Returns the session's events, from the client's creation on. Each event goes to only one reader."""
        return Events(usable(self._handle, "client"))

    def stopped(self) -> Error | None:
        """Returns None while the client sends commands, and otherwise the ReplacedError or StoppedError that says why."""
        status = lib.quorate_shared_stopped(usable(self._handle, "client"))
        return None if status == Status.OK else _native.error(status)

    def ticket(self) -> str:
        """Waits for the queued requests, and returns the secret for `take_over` or `Config(ticket=...)`.

        From then on, only `close` closes the session. It outlives the process by `Config.session_timeout`.
        """
        self._flush()
        return str(self._call(Request(Kind.TICKET)))

    def detach(self) -> str:
        """Returns a ticket, and ends this client without closing its session."""
        ticket = self.ticket()
        self._handle = None
        return ticket

    def close(self) -> None:
        """Waits for the queued requests and closes the session. It can be repeated after an interruption.

        A named session stays open, and its unanswered requests get `Config.timeout` to end.
        Raises NotSentError if the session ends first, or the send queue is full.
        """
        self._close(None)

    def end_session(self) -> None:
        """Waits for the queued requests, ends the session, and closes the client. The name then opens a new session."""
        self._flush()
        self._call(Request(Kind.END_SESSION))
        self._handle = None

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
    def _unconnected(cls, config: Config | FilePath) -> "Client":
        return cls._of(Handle("shared", "shared_new", load(config)), config)

    @classmethod
    def _named(cls, gateway: Handle | None, config: Config | FilePath, name: str) -> "Client":
        # Unlike a path, the name must have the same bytes in every locale.
        if b"\0" in (encoded := name.encode()):
            raise InvalidError("name contains a NUL character")
        client = cls._of(Handle("shared", "shared_new_named", gateway, load(config), encoded), config)
        client._is_strict = True
        return client

    @classmethod
    def _of(cls, handle: Handle, config: Config | FilePath) -> "Client":
        return cls.__new__(cls)._adopt(handle, config)

    def _adopt(self, handle: Handle, config: Config | FilePath) -> "Client":
        _native.finish_before_worker_exits()
        self._handle = handle
        self._closing: Handle | None = None
        self._results = Results()
        self._credit = _CREDIT_BYTES
        self._stalled_at = -1
        self._takes_json = False
        self._is_strict = isinstance(config, Config) and config.strict_order
        max_age = config.max_age if isinstance(config, Config) else None
        self._max_age_ns = None if max_age is None else _native.timeout_ns(max_age, "max_age")
        self._line = Line()
        self._layouts = Layouts()
        # What an `AsyncClient` does once the schema has arrived: see `Held`.
        self._held: list[Callable[[], object]] = []
        return self

    def _open(self) -> "Client":
        try:
            self._call(Request(Kind.OPEN))
        except NotSentError as error:
            raise unavailable(error) from None
        return self

    def _open_session(self, timeout: float | None) -> tuple["Client", Takeover]:
        with self._opening():
            return self, self._call(named_open(timeout))

    @contextlib.contextmanager
    def _opening(self) -> Iterator[None]:
        """Gives the attempt up at once. A traceback would keep it alive, and it could replace a later client."""
        try:
            yield
        except BaseException as failure:
            self._handle = None
            if isinstance(failure, NotSentError):
                raise unavailable(failure) from None
            if type(failure) is UnknownOutcomeError:
                raise TakeoverUnknownError(
                    "the takeover was not answered in time; it may still replace the earlier client"
                ) from None
            raise

    def _take_over(self, ticket: str) -> tuple["Client", Takeover]:
        self._is_strict = True
        with self._opening():
            return self, self._call(takeover(ticket))

    @property
    def _sending(self) -> "_Sending":
        return _Sending(self)

    def _report_unsent(self) -> None:
        if (handle := self._handle) is None:
            return
        if self._held:
            self._held.append(lambda: lib.quorate_shared_report_unsent(handle))
        else:
            lib.quorate_shared_report_unsent(handle)

    def _flush(self) -> None:
        """Queues the commands that wait for room, so that the caller's request does not pass them."""
        if self._line.places and (handle := self._handle) is not None and not handle.is_inherited():
            with self._sending:
                self._line.flush(self._report_unsent)

    def _deadline(self, max_age: float | None, deadline_ns: int | None) -> int | None:
        """Fixes the deadline of a call. The library cannot, because the command may wait before it gets there."""
        if deadline_ns is not None:
            with self._sending:
                return _fixed_deadline(deadline_ns, max_age)
        age_ns = self._max_age_ns
        if max_age is not None:
            with self._sending:
                age_ns = _native.timeout_ns(max_age, "max_age")
        if age_ns is None:
            return None
        deadline_ns = time.time_ns() + age_ns
        return deadline_ns if deadline_ns < _native.UINT64_MAX else None

    def _prepare(self, command: object, timeout: float | None) -> None:
        if type(command) is not bytes and not self._takes_json and not isinstance(command, Data):
            with self._sending:
                self._require_schema(type(command), timeout)
        if self._credit < 0:
            self._catch_up()

    def _has_room(self) -> bool:
        return not self._held and _native.quick.quorate_shared_wait_room(usable(self._handle, "client"), 0) == Status.OK

    def _measure(self, function: Any) -> int:
        value = c_size_t()
        check(function(usable(self._handle, "client"), value))
        return value.value

    def _call(self, request: Request) -> Any:
        return request.form.result(Handle("pending", "shared_request", _view(self._handle, request), request.native))

    def _converter(self, part: str, timeout: float | None) -> Convert:
        return lambda value: self._layouts.convert(value, part, lambda: self._fetch_schema(timeout))

    def _fetch_schema(self, timeout: float | None) -> bytes:
        return schema_reply(lambda: self._call(Request(Kind.SCHEMA, timeout=timeout)))

    def _require_schema(self, json_type: type | None, timeout: float | None) -> None:
        """Raises TypeError now, because the program may never read the result."""
        if json_type is not None and not self._takes_json:
            probe = schema_probe(json_type, timeout)
            # During an outage the command is queued unchecked, and its result tells.
            with contextlib.suppress(Error):
                self._call(probe)
            self._takes_json = True

    def _send(self, results: Results, make: type[P], command: object, timeout: float | None, deadline_ns: int | None) -> P:
        handle = self._handle
        if type(command) is not bytes or timeout is not None or deadline_ns is not None or handle is None:
            with self._sending:
                lone = LoneCommand(command, timeout, self._converter("command", timeout), deadline_ns)
            return self._send_lone(results, make, lone)
        token, length = next(results.tokens), len(command)
        self._credit -= length + _OVERHEAD_BYTES
        results.running[token] = pending = make(results, BYTES)
        if status := _queue_send(results.handle._as_parameter_, handle._as_parameter_, command, length, token):
            self._refuse(results, token, status)
        return pending

    def _send_lone(self, results: Results, make: type[P], command: LoneCommand) -> P:
        handle = _view(self._handle, command)
        token = next(results.tokens)
        self._credit -= command.length + _OVERHEAD_BYTES
        results.running[token] = pending = make(results, command.form)
        if status := _queue_request(results.handle._as_parameter_, handle._as_parameter_, command.native, token):
            self._refuse(results, token, status)
        return pending

    def _refuse(self, results: Results, token: int, status: int) -> None:
        del results.running[token]
        with self._sending:
            check(status)

    def _enqueue(
        self, results: Results, make: Callable[[Results, Form], P], request: Request, handle: Handle | None = None
    ) -> list[P]:
        handle = _view(handle or self._handle, request)
        first = next(results.tokens)
        tokens = range(first, first + (request.native.count if request.form.kind == Kind.COMMANDS else 1))
        form = BYTES if request.form == Form(Kind.COMMANDS, None) else request.form
        pending = [make(results, form) for _ in tokens]
        self._credit -= size_of(request)
        results.running.update(zip(tokens, pending, strict=True))
        if status := lib.quorate_queue_request(results.handle, handle, request.native, first):
            for token in tokens:
                del results.running[token]
            with self._sending if request.form.kind <= Kind.BATCH else contextlib.nullcontext():
                check(status)
        return pending

    def _catch_up(self) -> None:
        """Frees the results that nobody waits for, and keeps a fast program from overrunning the send queue."""
        results = self._results
        with self._sending:
            for _ in range(1 + len(results.running)):
                if not results.collect(results.collected, 0):
                    break
            while results.collected != self._stalled_at and self.queued_bytes >= _BACKLOG_BYTES:
                if not any(results.collect(results.collected, wait_ns) for wait_ns in _native.waits(_STALL_S)):
                    self._stalled_at = results.collected
        self._credit = _CREDIT_BYTES

    def _close(self, timeout: float | None) -> None:
        if (closing := self._start_closing()) is not None:
            self._enqueue(self._results, Pending, Request(Kind.CLOSE), closing)[0].result(timeout)
            self._closing = None

    def _start_closing(self) -> Handle | None:
        """Refuses further requests. Returns the handle, unless there is nothing to wait for."""
        self._flush()
        handle = self._handle or self._closing
        self._closing, self._handle = handle, None
        return None if handle is None or handle.is_inherited() else handle


class _Sending:
    """Encloses a step before a command is queued. If that fails, a client with `strict_order` must stop."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def __enter__(self) -> None:
        pass

    def __exit__(self, failure: object, *details: object) -> None:
        if failure is not None:
            self._client._report_unsent()


def _fixed_deadline(deadline_ns: int, max_age: float | None) -> int:
    if max_age is not None:
        raise InvalidError("max_age and deadline_ns are both given; pass only one of them")
    try:
        # A float is probably in seconds, and every command would expire.
        checked = operator.index(deadline_ns)
    except TypeError:
        raise TypeError(f"deadline_ns is {deadline_ns!r}; it must be an integer of nanoseconds since 1970") from None
    if not 0 <= checked <= _native.UINT64_MAX:
        raise InvalidError(f"deadline_ns is {checked}; it must be from 0 to {_native.UINT64_MAX}")
    return checked


def _view(handle: Handle | None, request: Request | LoneCommand) -> Handle:
    """Returns a handle to the client that gives commands the request's deadline."""
    handle = usable(handle, "client")
    return handle if request.deadline_ns is None else Handle("shared", "shared_with_deadline", handle, request.deadline_ns)


def schema_reply(wait: Callable[[], bytes]) -> bytes:
    try:
        return bytes(wait())
    except RejectedError:
        return b""
    except ReplacedError:
        raise
    except UnknownOutcomeError:
        raise NotSentError("the request was not sent: the service's schema did not arrive in time") from None


def unavailable(error: NotSentError) -> UnavailableError:
    return UnavailableError(str(error).removeprefix("the request was not sent: "))


def warn_of_open_requests() -> None:
    logging.getLogger("quorate").warning("interrupted before the session closed; its last commands may not be applied")


def size_of(request: Request) -> int:
    return int(request.native.length + request.native.count * _OVERHEAD_BYTES)
