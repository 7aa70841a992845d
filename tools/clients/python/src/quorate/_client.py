"""The blocking client."""

import threading

from . import _native
from ._config import Config, load
from ._errors import RejectedError
from ._native import Data, FilePath, Handle, Status, lib, usable


class Pending:
    """A request in progress. Dropping it does not cancel the request."""

    def __init__(self, handle: Handle) -> None:
        self._handle = handle
        self._lock = threading.Lock()
        self._has_ended = False

    def done(self) -> bool:
        """Returns whether `result` would return or raise at once."""
        # A thread that holds the lock is waiting for the request, and records its end.
        if self._lock.acquire(blocking=False):
            try:
                self._wait(0, _native.Reply())
            finally:
                self._lock.release()
        return self._has_ended

    def result(self) -> bytes:
        """Waits for the reply, at most until the request's timeout.

        Raises RejectedError, NotSentError or UnknownOutcomeError.
        """
        reply = _native.Reply()
        status: int = Status.AGAIN
        while status == Status.AGAIN:
            with self._lock:
                status = self._wait(_native.WAIT_NS_MAX, reply)
        payload: bytes = reply.bytes.copy()
        if status == Status.OK:
            return payload
        error = _native.error(status)
        if isinstance(error, RejectedError):
            error.code, error.payload = reply.rejection, payload
        raise error

    def _wait(self, wait_ns: int, reply: _native.Reply) -> int:
        """The caller holds the lock."""
        status: int = lib.quorate_pending_wait(usable(self._handle, "request"), wait_ns, reply)
        self._has_ended = status != Status.AGAIN
        return status


class Client:
    """A session that threads can share. A native thread keeps it alive.

    Commands are applied exactly once, in the order of the calls, through failovers. A `timeout` is in
    seconds, and None selects the one in the configuration.
    """

    def __init__(self, config: Config | FilePath) -> None:
        """Finds the leader and opens a session. Raises UnavailableError after the configured timeout."""
        self._handle: Handle | None = Handle("shared", "shared_connect", load(config))

    def execute(self, command: Data, *, timeout: float | None = None) -> bytes:
        """Sends a command and returns the service's reply. Raises as `Pending.result` does."""
        return self.submit(command, timeout=timeout).result()

    def submit(self, command: Data, *, timeout: float | None = None) -> Pending:
        """Queues a command without waiting, so that many can be in flight."""
        return self._request("shared_send", command, timeout)

    def query(self, query: Data = b"", *, timeout: float | None = None) -> bytes:
        """Makes a linearizable read. It is not ordered with commands that are in flight."""
        return self._request("shared_query", query, timeout).result()

    def close(self) -> None:
        """Waits for the queued requests and closes the session. Later calls do nothing.

        Raises NotSentError if the session ends first, or the send queue is full.
        """
        if (closing := self._start_closing()) is not None:
            closing.result()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _request(self, function: str, request: Data, timeout: float | None) -> Pending:
        request = _native.data(request)
        timeout_ns = 0 if timeout is None else _native.timeout_ns(timeout)
        return Pending(Handle("pending", function, usable(self._handle, "client"), request, len(request), timeout_ns))

    def _start_closing(self) -> Pending | None:
        handle, self._handle = self._handle, None
        if handle is None or handle.is_inherited():
            return None
        return Pending(Handle("pending", "shared_close", handle))
