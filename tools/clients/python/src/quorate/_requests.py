"""Builds native requests, and turns their results into values and exceptions."""

import ctypes
import json
from array import array
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from . import _native
from ._errors import CommandExpiredError, FieldError, InvalidError, RejectedError, ServiceError, UndecodableError
from ._native import Data, Handle, Kind, Status, check, lib
from ._takeover import takeover_of
from ._values import snapshot

_REQUEST_BYTES_MAX = 1 << 20
_JSON_BYTES_MAX = 16 << 20

Convert = Callable[[object], object]
"""Replaces the types that JSON lacks, by the service's schema."""


class SchemaNeeded(Exception):
    """Raised by a `Convert` that must not wait for the schema."""


@dataclass(frozen=True)
class LocalRead:
    """One node's answer to a query."""

    answer: Any
    node: int
    sequence: int
    """The last log entry that the answer reflects."""
    staleness: float | None
    """An upper bound in seconds, if the node knows one."""


def _jsonable(value: object) -> Any:
    if isinstance(value, Data):
        return list(bytes(value))
    if hasattr(value, "tolist"):  # NumPy's numbers and arrays
        return value.tolist()
    if hasattr(value, "model_dump"):  # Pydantic's models, which generators write by default
        return value.model_dump(mode="json", by_alias=True, exclude_unset=True)
    raise TypeError(f"expected bytes or a value that JSON can hold, found {type(value).__name__}")


_to_json = json.JSONEncoder(separators=(",", ":"), allow_nan=False, default=_jsonable).encode
# The library's JSON is UTF-8 without white space, which `json.loads` would take longer to find out than to parse.
_from_json = json.JSONDecoder().raw_decode


@dataclass(slots=True)
class _Encoded:
    """A value that has already been converted to JSON."""

    json: bytes
    of: type


def encode(value: object, convert: Convert | None = None) -> bytes:
    if isinstance(value, _Encoded):
        return value.json
    if isinstance(value, Data):
        return bytes(value)
    if convert is not None:
        value = convert(value)
    try:
        return _to_json(value).encode()
    except ValueError:
        # The library takes NaN and the infinities as strings.
        return _to_json(json.loads(json.dumps(value, default=_jsonable), parse_constant=str)).encode()


def listed(commands: Iterable[object], convert: Convert) -> list[object]:
    """Copies each command as it is produced, because a generator may reuse one buffer or dictionary."""
    if isinstance(commands, Data | str | dict):
        raise TypeError(f"expected a list of commands, found {type(commands).__name__}")
    if type(commands) in (list, tuple):
        return list(commands)
    return [command if type(command) is bytes else _copy(command, convert) for command in commands]


def _copy(value: object, convert: Convert | None) -> object:
    """Returns something that is sent as `value` is now, whatever happens to that later."""
    if isinstance(value, _Encoded):
        return value
    try:
        return bytes(value) if isinstance(value, Data) else _Encoded(encode(value, convert), type(value))
    except SchemaNeeded:
        return snapshot(value)


class Request:
    """The native form of a request. Values other than bytes travel as JSON."""

    def __init__(
        self,
        kind: Kind,
        values: Sequence[object] = (),
        timeout: float | None = None,
        convert: Convert | None = None,
        deadline_ns: int | None = None,
    ) -> None:
        self.deadline_ns = deadline_ns
        types = set(map(type, values))
        typed = [one for one in types if not issubclass(one, Data)]
        if 0 < len(typed) < len(types):
            raise TypeError("one call cannot mix bytes with other values")
        self.timeout, self.is_complete = timeout, True
        try:
            parts: Sequence[Any] = values if types == {bytes} else [encode(value, convert) for value in values]
        except SchemaNeeded:
            self._values, self._convert = [_copy(value, convert) for value in values], convert
            parts, self.is_complete = [value.json if isinstance(value, _Encoded) else b"" for value in self._values], False
        data, self._lengths = b"".join(parts), array("L", map(len, parts))
        timeout_ns = 0 if timeout is None else _native.timeout_ns(timeout)
        self.native = _native.Request(kind, bool(typed), data, len(data), *self._lengths.buffer_info(), timeout_ns)
        self.form = Form(kind, None)
        if typed:
            self.form.json_type = values[0].of if isinstance(values[0], _Encoded) else type(values[0])

    def complete(self) -> None:
        """Converts the values that needed the schema, once that has arrived."""
        if not self.is_complete:
            whole = Request(self.form.kind, self._values, self.timeout, self._convert)
            whole.native.demand = self.native.demand
            self.native, self._lengths, self.is_complete = whole.native, whole._lengths, True

    def check_lengths(self) -> None:
        """Raises what the library would, so that no part of a long list is queued before the error."""
        limit = _JSON_BYTES_MAX if self.native.json else _REQUEST_BYTES_MAX
        if (longest := max(self._lengths)) > limit:
            raise InvalidError(f"the request has {longest} bytes; the limit is {limit}")


class LoneCommand:
    """A cheaper `Request` for one command. It cannot wait for the schema, and so passes SchemaNeeded on."""

    def __init__(self, value: object, timeout: float | None, convert: Convert, deadline_ns: int | None) -> None:
        data = encode(value, convert)
        timeout_ns = 0 if timeout is None else _native.timeout_ns(timeout)
        self.deadline_ns = deadline_ns
        self.length = len(data)
        self.form = form = Form(Kind.COMMAND, None if isinstance(value, Data) else type(value))
        self.native = _native.Request(form.kind, form.json_type is not None, data, self.length, None, 0, timeout_ns)


def schema_probe(of: type, timeout: float | None) -> Request:
    """Fetches the schema and sends nothing else: empty JSON ends with FieldError, or TypeError without a schema."""
    return Request(Kind.QUERY, [_Encoded(b"", of)], timeout)


def takeover(ticket: str) -> Request:
    return Request(Kind.TAKE_OVER, [_native.string(ticket, "ticket")])


def named_open(timeout: float | None) -> Request:
    request = Request(Kind.OPEN, timeout=timeout)
    # Its result is that of a takeover.
    request.form = Form(Kind.TAKE_OVER, None)
    return request


def local_query(
    query: object,
    at_least: int,
    within: float | None,
    wait: float,
    node: int | None,
    timeout: float | None,
    convert: Convert,
) -> Request:
    request = Request(Kind.LOCAL_QUERY, [query], timeout, convert)
    if node is not None and _native.number(node, "node") > 0xFFFF:
        raise InvalidError(f"node is {node}; expected a node's id")
    demand = _native.Demand(
        _native.wait_ns(within, "within"),
        _native.number(at_least, "at_least"),
        _native.wait_ns(wait, "wait"),
        -1 if node is None else node,
    )
    request.native.demand = ctypes.pointer(demand)
    return request


@dataclass
class Form:
    """What a request's result must be converted to."""

    kind: Kind
    json_type: type | None
    """The type of the value that was sent as JSON, if any."""

    def value(self, reply: bytes) -> Any:
        if self.json_type is not None:
            return _from_json(reply.decode())[0]
        if self.kind == Kind.BATCH:
            return _native.batch_items(reply)
        return reply.decode() if self.kind == Kind.TICKET else reply

    def result(self, pending: Handle) -> Any:
        """Waits for a native request, and returns its value or raises its error."""
        reply = _native.Reply()
        while (status := lib.quorate_pending_wait(pending, _native.WAIT_NS_MAX, reply)) == Status.AGAIN:
            pass
        if status != Status.OK:
            raise self._error(status, reply)
        if self.kind == Kind.TAKE_OVER:
            return takeover_of(pending)
        value = self.value(reply.bytes.copy())
        if self.kind != Kind.LOCAL_QUERY:
            return value
        info = _native.ReplyInfo()
        check(lib.quorate_pending_info(pending, info))
        staleness = None if info.staleness_ns == _native.UINT64_MAX else info.staleness_ns / 1e9
        return LocalRead(value, info.node, info.sequence, staleness)

    def _error(self, status: int, reply: _native.Reply) -> Exception:
        error, payload = _native.error(status), reply.bytes.copy()
        if self.json_type is not None:
            if status == Status.UNTYPED:
                hint = "; call .encode() on it" if self.json_type is str else ""
                return TypeError(f"expected bytes, found {self.json_type.__name__}{hint} ({error})")
            if status == Status.INVALID:
                error = FieldError(*error.args)
                error.path = payload.decode()
            elif status == Status.REJECTED and reply.rejection == _native.SERVICE_ERROR:
                error = service_error(payload.decode())
        if status == Status.REJECTED and reply.rejection == CommandExpiredError.code:
            error = CommandExpiredError(*error.args)
        if isinstance(error, RejectedError):
            error.code, error.payload = reply.rejection, payload
        elif isinstance(error, UndecodableError):
            error.data = payload
        return error


def service_error(text: str) -> ServiceError:
    error = ServiceError(f"the service rejected the request: {text}")
    error.value = json.loads(text)
    if isinstance(error.value, str):
        error.name = error.value
    elif isinstance(error.value, dict) and len(error.value) == 1:
        [(error.name, error.fields)] = error.value.items()
    return error
