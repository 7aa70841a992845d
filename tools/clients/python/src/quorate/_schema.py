"""Converting a typed service's messages outside of requests: those of streams and logs."""

import ctypes
import json
from typing import Any

from . import _native
from ._client import unavailable
from ._config import Config, for_later, load
from ._errors import NotSentError, UndecodableError
from ._native import Data, FilePath, Handle, Status, check, lib
from ._pending import BYTES
from ._requests import encode
from ._values import Layouts


class Schema:
    """A typed service's schema. The first use fetches it from any node, and blocks for that.

    That needs neither a session nor a quorum, and a credential can replace the client key.
    A `part` is "command", "reply", "error", "query", "answer" or "stream:NAME".
    """

    def __init__(self, config: Config | FilePath) -> None:
        self._config = for_later(config)
        self._handle: Handle | None = None
        self._layouts = Layouts()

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

    def _request(self) -> bytes:
        try:
            return bytes(BYTES.result(Handle("pending", "schema_request", load(self._config))))
        except NotSentError as error:
            raise unavailable(error) from None

    def _fetch(self) -> Handle:
        reply = self._request()
        self._handle = Handle("schema", "schema_new", _native.Bytes.of(reply))
        return self._handle
