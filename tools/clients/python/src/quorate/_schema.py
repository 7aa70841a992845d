"""Converting a typed service's messages outside of requests: those of streams and logs."""

import ctypes
import json
import time
from typing import Any

from . import _native
from ._client import unavailable
from ._config import Config, for_later, load
from ._errors import CommandExpiredError, NotSentError, RejectedError, UndecodableError
from ._native import Data, FilePath, Handle, Status, check, lib
from ._pending import BYTES
from ._requests import encode, service_error
from ._takeover import StoredReply
from ._values import Layouts

# How long a stream whose messages a fresh schema did not describe causes no further fetch.
_UNTYPED_S = 10
_FIRST_BUFFER_BYTES_MAX = 64 << 20


class Schema:
    """A typed service's schema. The first use fetches it from any node, and blocks for that.

    That needs neither a session nor a quorum, and a credential can replace the client key.
    A `part` is "command", "reply", "error", "query", "answer" or "stream:NAME".
    """

    def __init__(self, config: Config | FilePath) -> None:
        self._config = for_later(config)
        self._handle: Handle | None = None
        self._layouts = Layouts()
        self._untyped: set[str] = set()
        self._typed: set[str] = set()
        self._untyped_until = 0.0
        # The last batch's bytes of JSON for each message, which sizes the next buffer.
        self._line_bytes = 256

    def encode(self, part: str, value: object) -> bytes:
        """Returns the bytes of a message. Raises InvalidError, with the path of a wrong field."""
        return self._convert("encode", part, encode([self._layouts.convert(value, part, self._request)])[1:-1])

    def decode(self, part: str, message: Data) -> Any:
        """Returns the value of a message. Raises UndecodableError."""
        data = bytes(memoryview(message))
        try:
            return json.loads(self._convert("decode", part, data))
        except UndecodableError as error:
            error.data = data
            raise

    def stored_reply(self, stored: StoredReply) -> Any:
        """Returns the value of a takeover's stored reply, or raises its error, as `execute` would have."""
        if stored.rejection is None:
            return self.decode("reply", stored.reply)
        error = RejectedError(f"rejected with code {stored.rejection}")
        if stored.rejection == _native.SERVICE_ERROR:
            error = service_error(self._convert("decode", "error", stored.reply).decode())
        elif stored.rejection == CommandExpiredError.code:
            error = CommandExpiredError("the command missed its deadline")
        error.code, error.payload = stored.rejection, stored.reply
        raise error

    def __reduce__(self) -> tuple[Any, ...]:
        return Schema, (self._config,)

    def _convert(self, direction: str, part: str, data: bytes) -> bytes:
        convert, name = getattr(lib, f"quorate_schema_{direction}"), _native.string(part, "part")
        length, is_fresh = ctypes.c_size_t(1024), self._handle is None
        handle = self._handle or self._fetch()
        while True:
            buffer = (ctypes.c_char * length.value)()
            status = convert(handle, name, _native.Bytes.of(data), buffer, len(buffer), length)
            if status == Status.OK:
                return ctypes.string_at(buffer, length.value)
            if status != Status.TOO_LONG:
                if is_fresh:
                    check(status)
                # The service may have been upgraded.
                handle, is_fresh = self._fetch(), True

    def _decode_batch(self, batch: _native.MessageBatch, streams: list[str], is_quoted: bool) -> list[bytes | None]:
        lines = self._lines(batch, is_quoted)
        if all(lines):
            self._typed.update(streams)
            return lines
        self._typed.update(stream for stream, line in zip(streams, lines, strict=True) if line)
        if time.monotonic() > self._untyped_until:
            self._untyped = set()
        if self._untyped.issuperset(stream for stream, line in zip(streams, lines, strict=True) if not line):
            return lines
        # The service may have been upgraded.
        self._refresh()
        lines = self._lines(batch, is_quoted)
        if not self._untyped:
            self._untyped_until = time.monotonic() + _UNTYPED_S
        self._untyped.update(stream for stream, line in zip(streams, lines, strict=True) if not line)
        # Only a newer schema explains a message of a stream that has a type, so that is always fetched.
        self._untyped -= self._typed
        return lines

    def _refresh(self) -> set[str] | None:
        """Fetches the schema again. Returns the declared streams, or None if the service has no schema."""
        reply, handle = self._request(), Handle("schema")
        if (status := lib.quorate_schema_new(_native.Bytes.of(reply), handle._as_parameter_)) == Status.UNTYPED:
            return None
        check(status)
        self._handle = handle
        return set(json.loads(reply.partition(b"\n")[2]).get("streams", ()))

    def _lines(self, batch: _native.MessageBatch, is_quoted: bool) -> list[bytes | None]:
        if (handle := self._handle) is None:
            return [None] * int(batch.count)
        decode = lib.quorate_schema_decode_batch_quoted if is_quoted else lib.quorate_schema_decode_batch
        length = ctypes.c_size_t(min(2 * self._line_bytes * batch.count, _FIRST_BUFFER_BYTES_MAX))
        while True:
            buffer = (ctypes.c_char * length.value)()
            if (status := decode(handle, batch, buffer, len(buffer), length)) != Status.TOO_LONG:
                check(status)
                self._line_bytes = length.value // batch.count
                return [line or None for line in ctypes.string_at(buffer, length.value - 1).split(b"\n")]

    def _request(self) -> bytes:
        try:
            return bytes(BYTES.result(Handle("pending", "schema_request", load(self._config))))
        except NotSentError as error:
            raise unavailable(error) from None

    def _fetch(self) -> Handle:
        reply = self._request()
        self._handle = Handle("schema", "schema_new", _native.Bytes.of(reply))
        return self._handle
