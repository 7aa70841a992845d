"""The declarations of quorate.h, and the conversion of arguments and statuses."""

import contextlib
import ctypes
import enum
import functools
import operator
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from ctypes import POINTER, c_bool, c_char_p, c_int, c_int32, c_size_t, c_uint16, c_uint32, c_uint64, c_void_p
from pathlib import Path
from typing import Any

from . import _errors

Data = bytes | bytearray | memoryview
FilePath = str | os.PathLike[str]

UINT64_MAX = 2**64 - 1
START_NEW = 0
START_OLDEST = UINT64_MAX
SERVICE_ERROR = 1
POSITION_BYTES = 128
STREAM_BYTES = 40
# Python handles signals, such as Ctrl-C, only between native calls.
WAIT_NS_MAX = 100_000_000


class Status(enum.IntEnum):
    OK = 0
    AGAIN = 1
    INVALID = 2
    FILE = 3
    SYSTEM = 4
    UNAVAILABLE = 5
    DENIED = 6
    NOT_SENT = 7
    TOO_LONG = 8
    REJECTED = 9
    UNKNOWN = 10
    CLOSED = 11
    TOO_OLD = 12
    CUT = 13
    CORRUPT = 14
    PANIC = 15
    INTERRUPTED = 16
    UNTYPED = 17
    UNDECODABLE = 18
    REPLACED = 19
    NUMBER_REUSED = 20
    EXPIRED = 21
    STOPPED = 22


class Kind(enum.IntEnum):
    COMMAND = 0
    COMMANDS = 1
    BATCH = 2
    QUERY = 3
    LOCAL_QUERY = 4
    OPEN = 5
    TICKET = 6
    SCHEMA = 7
    CLOSE = 8
    ROOM = 9
    TAKE_OVER = 10
    END_SESSION = 11


class Bytes(ctypes.Structure):
    _fields_ = (("data", c_void_p), ("length", c_size_t))

    @classmethod
    def of(cls, data: bytes) -> "Bytes":
        """The caller must keep `data` alive."""
        return cls(ctypes.cast(c_char_p(data), c_void_p), len(data))

    def copy(self) -> bytes:
        return ctypes.string_at(self.data, self.length)


class Reply(ctypes.Structure):
    _fields_ = (("bytes", Bytes), ("rejection", c_uint16))


class ReplyInfo(ctypes.Structure):
    _fields_ = (("sequence", c_uint64), ("staleness_ns", c_uint64), ("node", c_int32))


class Demand(ctypes.Structure):
    _fields_ = (("within_ns", c_uint64), ("at_least", c_uint64), ("wait_ns", c_uint64), ("node", c_int32))


class Request(ctypes.Structure):
    _fields_ = (
        ("kind", c_uint32),
        ("json", c_bool),
        ("data", c_char_p),
        ("length", c_size_t),
        ("lengths", c_void_p),
        ("count", c_size_t),
        ("timeout_ns", c_uint64),
        ("demand", POINTER(Demand)),
    )


class Span(ctypes.Structure):
    _fields_ = (("first", c_uint64), ("count", c_size_t), ("bytes", c_size_t))


class Event(ctypes.Structure):
    _fields_ = (("session", c_uint64), ("dropped", c_uint64), ("kind", c_uint32))


class CommandRange(ctypes.Structure):
    _fields_ = (("first", c_uint64), ("last", c_uint64))


class StoredReply(ctypes.Structure):
    _fields_ = (("number", c_uint64), ("sequence", c_uint64), ("reply", Bytes), ("status", c_int), ("rejection", c_uint16))


class Message(ctypes.Structure):
    _fields_ = (("number", c_uint64), ("generation", c_uint64), ("bytes", Bytes))


class MessageInfo(ctypes.Structure):
    _fields_ = (("sequence", c_uint64), ("timestamp_ns", c_uint64), ("position", ctypes.c_char * POSITION_BYTES))


class MessageOrigin(ctypes.Structure):
    _fields_ = (("stream", ctypes.c_char * STREAM_BYTES), ("ends_entry", c_bool))


class BatchMessage(ctypes.Structure):
    _fields_ = (
        ("stream", ctypes.c_char * STREAM_BYTES),
        ("number", c_uint64),
        ("overall_number", c_uint64),
        ("sequence", c_uint64),
        ("timestamp_ns", c_uint64),
        ("offset", c_uint64),
        ("length", c_uint64),
    )


class MessageBatch(ctypes.Structure):
    _fields_ = (
        ("messages", c_void_p),
        ("count", c_size_t),
        ("data", Bytes),
        ("generation", c_uint64),
        ("start", c_uint64),
        ("position", ctypes.c_char * POSITION_BYTES),
    )


class Entry(ctypes.Structure):
    _fields_ = (
        ("sequence", c_uint64),
        ("timestamp_ns", c_uint64),
        ("session", c_uint64),
        ("client_sequence", c_uint64),
        ("kind", Bytes),
        ("payload", Bytes),
        ("term", c_uint32),
    )


_NEW = POINTER(c_void_p)
# The parameters of the functions that return a status.
SIGNATURES: dict[str, list[Any]] = {
    "config_load": [c_char_p, _NEW],
    "config_get_group": [c_void_p, POINTER(c_uint64)],
    "config_get_identity": [c_void_p, c_void_p, c_size_t],
    "config_set_name": [c_void_p, c_char_p],
    "config_set_timeout": [c_void_p, c_uint64],
    "config_set_credential_file": [c_void_p, c_char_p],
    "config_set_shared_memory": [c_void_p, c_bool],
    "config_set_gather": [c_void_p, c_bool],
    "config_set_in_flight_max": [c_void_p, c_size_t],
    "config_set_session_timeout": [c_void_p, c_uint64],
    "config_set_ticket": [c_void_p, c_char_p],
    "config_set_stop_on_expiry": [c_void_p, c_bool],
    "config_set_strict_order": [c_void_p, c_bool],
    "shared_new": [c_void_p, _NEW],
    "shared_new_named": [c_void_p, c_void_p, c_char_p, _NEW],
    "shared_with_deadline": [c_void_p, c_uint64, _NEW],
    "shared_send": [c_void_p, c_char_p, c_size_t, c_uint64, _NEW],
    "shared_request": [c_void_p, POINTER(Request), _NEW],
    "shared_queued_bytes": [c_void_p, POINTER(c_size_t)],
    "shared_queued_requests": [c_void_p, POINTER(c_size_t)],
    "shared_wait_room": [c_void_p, c_uint64],
    "shared_report_unsent": [c_void_p],
    "shared_stopped": [c_void_p],
    "shared_events": [c_void_p, _NEW],
    "events_next_range": [c_void_p, c_uint64, POINTER(Event), POINTER(CommandRange)],
    "events_notify": [c_void_p, c_void_p, c_uint64],
    "gateway_new": [c_void_p, _NEW],
    "gateway_session": [c_void_p, c_void_p, _NEW],
    "pending_wait": [c_void_p, c_uint64, POINTER(Reply)],
    "pending_info": [c_void_p, POINTER(ReplyInfo)],
    "pending_takeover": [c_void_p, _NEW],
    "takeover_last_applied": [c_void_p, POINTER(c_uint64)],
    "takeover_reply": [c_void_p, c_size_t, POINTER(StoredReply)],
    "queue_new": [_NEW],
    "queue_send": [c_void_p, c_void_p, c_char_p, c_size_t, c_uint64],
    "queue_request": [c_void_p, c_void_p, POINTER(Request), c_uint64],
    "queue_read": [c_void_p, c_uint64, c_uint64, c_void_p, c_size_t, c_void_p, c_size_t, POINTER(Span)],
    "queue_pending": [c_void_p, c_uint64, _NEW],
    "queue_descriptor": [c_void_p, POINTER(c_int)],
    "schema_request": [c_void_p, _NEW],
    "schema_new": [Bytes, _NEW],
    "schema_encode": [c_void_p, c_char_p, Bytes, c_void_p, c_size_t, POINTER(c_size_t)],
    "schema_decode": [c_void_p, c_char_p, Bytes, c_void_p, c_size_t, POINTER(c_size_t)],
    "schema_decode_batch_quoted": [c_void_p, POINTER(MessageBatch), c_void_p, c_size_t, POINTER(c_size_t)],
    "schema_decode_batch": [c_void_p, POINTER(MessageBatch), c_void_p, c_size_t, POINTER(c_size_t)],
    "notifier_new": [_NEW],
    "notifier_descriptor": [c_void_p, POINTER(c_int)],
    "notifier_next": [c_void_p, POINTER(c_uint64)],
    "subscriber_begin": [c_void_p, c_char_p, c_uint64, POINTER(c_uint64), _NEW],
    "subscriber_wait_start": [c_void_p, c_uint64],
    "subscriber_notify": [c_void_p, c_void_p, c_uint64],
    "subscriber_resume": [c_void_p, c_char_p, _NEW],
    "subscriber_next_with_info": [c_void_p, c_uint64, POINTER(Message), POINTER(MessageInfo)],
    "subscriber_next_batch": [c_void_p, c_uint64, c_size_t, POINTER(MessageBatch)],
    "subscriber_origin": [c_void_p, POINTER(MessageOrigin)],
    "subscriber_progress": [c_void_p, c_char_p],
    "subscriber_commit": [c_void_p, c_uint64],
    "subscriber_is_caught_up": [c_void_p, POINTER(c_bool)],
    "log_open": [c_char_p, c_uint64, _NEW],
    "log_next": [c_void_p, POINTER(Entry)],
    "batch_next": [POINTER(Bytes), POINTER(Bytes)],
}

_ERRORS: dict[int, type[_errors.Error]] = {
    Status.INVALID: _errors.InvalidError,
    Status.FILE: _errors.FileError,
    Status.UNAVAILABLE: _errors.UnavailableError,
    Status.DENIED: _errors.DeniedError,
    Status.NOT_SENT: _errors.NotSentError,
    Status.TOO_LONG: _errors.InvalidError,
    Status.REJECTED: _errors.RejectedError,
    Status.UNKNOWN: _errors.UnknownOutcomeError,
    Status.CLOSED: _errors.StoppedError,
    Status.TOO_OLD: _errors.TooOldError,
    Status.CUT: _errors.CutError,
    Status.CORRUPT: _errors.CorruptError,
    Status.PANIC: _errors.InternalError,
    Status.UNTYPED: _errors.InvalidError,
    Status.UNDECODABLE: _errors.UndecodableError,
    Status.REPLACED: _errors.ReplacedError,
    Status.NUMBER_REUSED: _errors.NumberReusedError,
    Status.EXPIRED: _errors.SessionExpiredError,
    Status.STOPPED: _errors.StoppedError,
}
_HANDLES = (
    "config",
    "shared",
    "gateway",
    "pending",
    "queue",
    "events",
    "takeover",
    "schema",
    "notifier",
    "subscriber",
    "log",
)


def _load(loader: type[ctypes.CDLL]) -> ctypes.CDLL:
    library = loader(str(Path(__file__).with_name("libquorate.so")))
    for name, parameters in SIGNATURES.items():
        getattr(library, f"quorate_{name}").argtypes = parameters
    for kind in _HANDLES:
        free = getattr(library, f"quorate_{kind}_free")
        free.argtypes, free.restype = [c_void_p], None
    library.quorate_last_error.restype = library.quorate_version.restype = c_char_p
    return library


lib = _load(ctypes.CDLL)
# Keeps the GIL, which is faster for a call that never waits.
quick = _load(ctypes.PyDLL)
VERSION: str = lib.quorate_version().decode()


def error(status: int) -> _errors.Error:
    """Returns the exception for the status of this thread's last call."""
    return _ERRORS.get(status, _errors.Error)(lib.quorate_last_error().decode(errors="replace"))


def check(status: int) -> None:
    if status != Status.OK:
        raise error(status)


class Handle:
    """A native handle, freed with its last reference.

    A running call holds a reference, so another thread cannot free the handle under it.
    """

    _free: Callable[[], object] = object
    # It runs no Python code, because an exception from a signal handler would be swallowed there.
    __del__ = property(operator.attrgetter("_free"))

    def __init__(self, kind: str, create: str | None = None, *arguments: object) -> None:
        self._as_parameter_ = c_void_p()
        self._free = functools.partial(getattr(quick, f"quorate_{kind}_free"), self._as_parameter_)
        self._process = os.getpid()
        if create is not None:
            check(getattr(lib, f"quorate_{create}")(*arguments, self._as_parameter_))

    def is_inherited(self, getpid: Callable[[], int] = os.getpid) -> bool:
        # The default argument outlives the module's globals while the interpreter exits.
        return self._process != getpid()

    def __reduce__(self) -> str:
        raise TypeError("a client, subscription or log reader cannot be copied or pickled")


def usable(handle: Handle | None, what: str) -> Handle:
    if handle is None:
        raise _errors.InvalidError(f"the {what} is closed")
    if handle.is_inherited():
        raise _errors.InvalidError(f"the {what} belongs to the parent process; create another after fork()")
    return handle


def finish() -> bool:
    """Waits for all accepted commands, as a normal exit does. Call it before `os._exit` or `os.exec*`.

    It gives up when no command has ended for 10 s. It returns False, and warns on stderr, if some are
    unanswered, or failed without the program reading their result.
    """
    return bool(lib.quorate_finish() == Status.OK)


def finish_before_worker_exits() -> None:
    """A worker of `multiprocessing` ends with `os._exit`, which skips the library's exit handler."""
    if (multiprocessing := sys.modules.get("multiprocessing")) and multiprocessing.parent_process():
        _register_finish(os.getpid())


@functools.cache
def _register_finish(process: int) -> None:
    from multiprocessing import util

    if util.is_exiting():
        _finish_after_threads()
    else:
        util.Finalize(None, _finish_after_threads, exitpriority=-1000)


def _finish_after_threads() -> None:
    """A worker runs its finalizers before it waits for its threads, which may still send."""

    def run() -> None:
        own = threading.current_thread()
        while others := [it for it in threading.enumerate() if it.is_alive() and not it.daemon and it is not own]:
            others[0].join()
        finish()

    # If the interpreter refuses a thread, it is exiting normally and runs the library's handler.
    with contextlib.suppress(RuntimeError):
        threading.Thread(target=run, name="quorate-finish", daemon=False).start()


def batch_items(batch: bytes) -> list[bytes]:
    rest, item, items = Bytes.of(batch), Bytes(), []
    while (status := quick.quorate_batch_next(rest, item)) != Status.AGAIN:
        check(status)
        items.append(item.copy())
    return items


def string(value: FilePath, name: str) -> bytes:
    encoded = os.fsencode(value)
    if b"\0" in encoded:
        raise _errors.InvalidError(f"{name} contains a NUL character")
    return encoded


def number(value: int, name: str, least: int = 0) -> int:
    """Checks the range, because ctypes would silently wrap the value."""
    value = operator.index(value)
    if not least <= value <= UINT64_MAX:
        raise _errors.InvalidError(f"{name} is {value}; it must be from {least} to 2**64 - 1")
    return value


def timeout_ns(seconds: float, name: str = "timeout") -> int:
    if not seconds > 0:
        raise _errors.InvalidError(f"{name} is {seconds}; it must be a positive number of seconds")
    return max(1, int(min(seconds * 1e9, UINT64_MAX)))


def wait_ns(seconds: float | None, name: str = "timeout") -> int:
    """Like `timeout_ns`, but allows 0, and None for no limit."""
    return UINT64_MAX if seconds is None else 0 if seconds == 0 else timeout_ns(seconds, name)


def waits(seconds: float | None) -> Iterator[int]:
    """Divides a timeout into short waits, in nanoseconds. None never ends, and 0 gives one wait of 0."""
    left = wait_ns(seconds)
    deadline = time.monotonic_ns() + left
    while True:
        yield min(left, WAIT_NS_MAX)
        left = deadline - time.monotonic_ns()
        if left <= 0:
            return
