"""The declarations of quorate.h, and the conversion of arguments and statuses."""

import ctypes
import enum
import operator
import os
import time
from collections.abc import Callable, Iterator
from ctypes import POINTER, c_bool, c_char_p, c_int, c_size_t, c_uint16, c_uint32, c_uint64, c_void_p
from pathlib import Path
from typing import Any

from . import _errors

Data = bytes | bytearray | memoryview
FilePath = str | os.PathLike[str]

UINT64_MAX = 2**64 - 1
START_NEW = 0
START_OLDEST = UINT64_MAX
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


class Bytes(ctypes.Structure):
    _fields_ = (("data", c_void_p), ("length", c_size_t))

    def copy(self) -> bytes:
        return ctypes.string_at(self.data, self.length)


class Reply(ctypes.Structure):
    _fields_ = (("bytes", Bytes), ("rejection", c_uint16))


class Message(ctypes.Structure):
    _fields_ = (("number", c_uint64), ("generation", c_uint64), ("bytes", Bytes))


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
    "config_set_name": [c_void_p, c_char_p],
    "config_set_timeout": [c_void_p, c_uint64],
    "config_set_credential_file": [c_void_p, c_char_p],
    "config_set_shared_memory": [c_void_p, c_bool],
    "shared_connect": [c_void_p, _NEW],
    "shared_send": [c_void_p, c_char_p, c_size_t, c_uint64, _NEW],
    "shared_query": [c_void_p, c_char_p, c_size_t, c_uint64, _NEW],
    "shared_close": [c_void_p, _NEW],
    "pending_wait": [c_void_p, c_uint64, POINTER(Reply)],
    "pending_notify": [c_void_p, c_void_p, c_uint64],
    "notifier_new": [_NEW],
    "notifier_descriptor": [c_void_p, POINTER(c_int)],
    "notifier_next": [c_void_p, POINTER(c_uint64)],
    "subscriber_new": [c_void_p, c_char_p, c_uint64, POINTER(c_uint64), _NEW],
    "subscriber_next": [c_void_p, c_uint64, POINTER(Message)],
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
    Status.TOO_OLD: _errors.TooOldError,
    Status.CUT: _errors.CutError,
    Status.CORRUPT: _errors.CorruptError,
    Status.PANIC: _errors.InternalError,
}


def _load() -> ctypes.CDLL:
    library = ctypes.CDLL(str(Path(__file__).with_name("libquorate.so")))
    for name, parameters in SIGNATURES.items():
        getattr(library, f"quorate_{name}").argtypes = parameters
    for kind in ("config", "shared", "pending", "notifier", "subscriber", "log"):
        free = getattr(library, f"quorate_{kind}_free")
        free.argtypes, free.restype = [c_void_p], None
    library.quorate_last_error.restype = library.quorate_version.restype = c_char_p
    return library


lib = _load()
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

    _as_parameter_: c_void_p | None = None

    def __init__(self, kind: str, create: str, *arguments: object) -> None:
        self._free = getattr(lib, f"quorate_{kind}_free")
        self._process = os.getpid()
        pointer = c_void_p()
        check(getattr(lib, f"quorate_{create}")(*arguments, pointer))
        self._as_parameter_ = pointer

    def is_inherited(self, getpid: Callable[[], int] = os.getpid) -> bool:
        # The default argument outlives the module's globals while the interpreter exits.
        return self._process != getpid()

    def __del__(self) -> None:
        if self._as_parameter_ is not None and not self.is_inherited():
            self._free(self._as_parameter_)

    def __reduce__(self) -> str:
        raise TypeError("a client, subscription or log reader cannot be copied or pickled")


def usable(handle: Handle | None, what: str) -> Handle:
    if handle is None:
        raise _errors.InvalidError(f"the {what} is closed")
    if handle.is_inherited():
        raise _errors.InvalidError(f"the {what} belongs to the parent process; create another after fork()")
    return handle


def data(value: Data) -> bytes:
    if not isinstance(value, Data):
        hint = "; call .encode() on it" if isinstance(value, str) else ""
        raise TypeError(f"expected bytes, found {type(value).__name__}{hint}")
    return bytes(value)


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


def timeout_ns(seconds: float) -> int:
    if not seconds > 0:
        raise _errors.InvalidError(f"timeout is {seconds}; it must be a positive number of seconds")
    return max(1, int(min(seconds * 1e9, UINT64_MAX)))


def waits(seconds: float | None) -> Iterator[int]:
    """Divides a timeout into short waits, in nanoseconds. None never ends, and 0 gives one wait of 0."""
    left = UINT64_MAX if seconds is None else 0 if seconds == 0 else timeout_ns(seconds)
    deadline = time.monotonic_ns() + left
    while True:
        yield min(left, WAIT_NS_MAX)
        left = deadline - time.monotonic_ns()
        if left <= 0:
            return
