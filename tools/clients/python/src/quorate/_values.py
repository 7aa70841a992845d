"""Converts Python's own types to the JSON that a typed service's schema expects in their place.

The library checks the result, so whatever does not fit is passed on, and is refused there with its path.
"""

import copy
import dataclasses
import enum
import json
from collections.abc import Callable
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

from ._errors import InvalidError

_SCALARS = frozenset({int, str, float, bool, bytes, type(None)})
_INTEGERS = frozenset(f"{sign}{bits}" for sign in "iu" for bits in (8, 16, 32, 64, 128))
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
# No number of a service is longer. It bounds the text of a value such as Decimal("1e999999999").
_DIGITS_MAX = 400
# The limit of the library, which also ends a cycle of types in a schema.
_DEPTH_MAX = 128


def is_plain(value: object) -> bool:
    """Whether the value has the same JSON under every schema."""
    if type(value) in _SCALARS:
        return True
    if isinstance(value, dict):
        parts = [*value, *value.values()]
    elif type(value) is list:
        parts = value
    elif _fields(value) is not None:
        return False
    elif isinstance(value, list | tuple):
        parts = list(value)
    else:
        return not isinstance(value, enum.Enum | Decimal | UUID | date)
    return _SCALARS.issuperset(map(type, parts)) or all(map(is_plain, parts))


def snapshot(value: object) -> object:
    """Copies a value that is converted later. A view of a buffer has no copy of its own, and becomes bytes."""
    views: dict[int, Any] = {}
    pending, seen = [value], set()
    while pending:
        if id(part := pending.pop()) in seen:
            continue
        seen.add(id(part))
        if isinstance(part, memoryview):
            views[id(part)] = bytes(part)
        elif isinstance(members := _fields(part) or part, dict):
            pending += members.values()
        elif isinstance(part, list | tuple):
            pending += part
    return copy.deepcopy(value, views)


class Layouts:
    """A service's schema, which is fetched when a value first needs it."""

    def __init__(self) -> None:
        self._schema: dict[str, Any] | None = None
        self.fetch: Any = None
        """The latest request for it by an asyncio client, which the other sessions of a gateway join."""

    def convert(self, value: object, part: str, fetch: Callable[[], bytes]) -> object:
        """`fetch` returns the reply to a request for the schema."""
        if is_plain(value):
            return value
        if self._schema is not None:
            converter = _Converter(self._schema)
            converted = converter.message(value, part)
            if converter.fits:
                return converted
        # The service may also have been upgraded.
        self._schema = _parse(fetch())
        return _Converter(self._schema).message(value, part)


def _parse(reply: bytes) -> dict[str, Any]:
    """The JSON follows a prefix. A service without a schema answers anything, and the library reports that."""
    try:
        schema: dict[str, Any] = json.loads(reply[reply.index(b"{") :])
    except ValueError:
        return {}
    return schema


def _fields(value: Any) -> dict[str, object] | None:
    if isinstance(value, tuple) and (names := getattr(value, "_fields", None)) is not None:
        return dict(zip(names, value, strict=True))
    if dataclasses.is_dataclass(value) and not isinstance(value, type | enum.Enum):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return None


def _member(members: list[Any], name: object) -> Any:
    return next((it for it in members if name == it["name"] or name in it.get("aliases", ())), None)


def _field(members: list[Any], name: str) -> Any:
    """`from_` stands for `from`, which Python reserves."""
    return _member(members, name) or _member(members, name.removesuffix("_"))


def _variant(variants: list[Any], name: str) -> Any:
    """`GOOD_TILL_CANCEL` stands for `GoodTillCancel`, unless it could also stand for another variant."""
    similar = [it for it in variants if it["name"].replace("_", "").lower() == name.replace("_", "").lower()]
    return _member(variants, name) or (similar[0] if len(similar) == 1 else None)


def _time(value: datetime, kind: str | None) -> object:
    if kind not in _INTEGERS:
        return value.isoformat()
    if value.utcoffset() is None:
        raise InvalidError(f"the time {value} has no time zone; set its tzinfo")
    # A Timestamp of pandas also has nanoseconds.
    return (value - _EPOCH) // timedelta(microseconds=1) * 1000 + getattr(value, "nanosecond", 0)


def _decimal(value: Decimal, kind: str | None) -> object:
    if not value.is_finite() or abs(value.adjusted()) > _DIGITS_MAX:
        return str(value)
    return int(value) if kind in _INTEGERS and value == int(value) else format(value, "f")


class _Converter:
    def __init__(self, schema: dict[str, Any]) -> None:
        self._schema = schema
        self.fits = True
        """False once the value has a name or a structure that the schema lacks."""

    def message(self, value: object, part: str) -> object:
        if not part.startswith("stream:"):
            return self._value(value, self._schema.get(part))
        name, streams = part.removeprefix("stream:"), self._schema.get("streams", {})
        prefixes = [key for key in streams if key.endswith("*") and name.startswith(key[:-1])]
        return self._value(value, streams.get(name if name in streams else max(prefixes, key=len, default=None)))

    def _resolve(self, shape: Any) -> tuple[str | None, Any]:
        """Returns the kind and the contents of a shape, without the wrappers that JSON does not show."""
        for _ in range(_DEPTH_MAX):
            if not isinstance(shape, dict):
                return shape, None
            [(kind, contents)] = shape.items()
            if kind == "type" and contents in self._schema.get("changed", ()):
                return "changed", (self._schema["types"][contents], *self._schema["changed"][contents][:2])
            if kind not in ("type", "option", "since", "added"):
                return kind, contents
            shape = self._schema["types"].get(contents) if kind == "type" else contents if kind == "option" else contents[1]
        return None, None

    def _value(self, value: Any, shape: Any) -> Any:
        if is_plain(value):
            return value
        kind, contents = self._resolve(shape)
        if kind is None:
            self.fits = False
        if kind == "changed":
            return self._changed(value, *contents)
        if isinstance(value, enum.Enum):
            return self._enum(value, contents) if kind == "enum" else self._value(value.value, shape)
        if isinstance(value, Decimal):
            return _decimal(value, kind)
        if isinstance(value, UUID):
            return list(value.bytes) if kind in ("list", "array") else value.int if kind == "u128" else str(value)
        if isinstance(value, date):
            return _time(value, kind) if isinstance(value, datetime) else value.isoformat()
        if (fields := _fields(value)) is not None:
            if kind == "enum":
                return self._record_variant(type(value).__name__, fields, contents)
            return self._record(fields, kind, contents)
        if isinstance(value, dict):
            return self._object(value, kind, contents)
        return self._array(value, kind, contents)

    def _changed(self, value: object, old: Any, version: int, new: Any) -> Any:
        """Like the library, it prefers the old form unless the value names one."""
        if isinstance(value, dict) and list(value) == [name := f"@v{version}"]:
            return {name: self._value(value[name], new)}
        trial = _Converter(self._schema)
        converted = trial._value(value, old)
        return converted if trial.fits else self._value(value, new)

    def _enum(self, value: enum.Enum, variants: list[Any]) -> object:
        variant = _member(variants, value.value) or _variant(variants, value.name or "")
        self.fits &= variant is not None
        return variant["name"] if variant else value.name

    def _record_variant(self, name: str, fields: dict[str, object], variants: list[Any]) -> object:
        if (variant := _variant(variants, name)) is None:
            return {name: self._record(fields, None, None)}
        kind, contents = self._resolve(variant["shape"])
        if kind == "unit" and not fields:
            return variant["name"]
        if len(fields) == 1:
            [(field, value)] = fields.items()
            # Such as `Cancel(u64)` or `Place(Order)`, whose only value has no name.
            if kind != "struct" or (_field(contents, field) is None and _fields(value) is not None):
                return {variant["name"]: self._value(value, variant["shape"])}
        return {variant["name"]: self._record(fields, kind, contents)}

    def _record(self, fields: dict[str, object], kind: str | None, contents: Any) -> object:
        if kind in ("tuple", "array", "list"):
            return self._array(list(fields.values()), kind, contents)
        if kind != "struct":
            self.fits &= kind == "map"
            return self._object(fields, kind, contents)
        names = {name: _field(contents, name) for name in fields}
        # Two names for one field stay as they are, so that the library refuses them.
        renamed = {(it["name"] if it and it["name"] not in fields else name): fields[name] for name, it in names.items()}
        return self._object(renamed if len(renamed) == len(fields) else fields, kind, contents)

    def _object(self, value: dict[Any, Any], kind: str | None, contents: Any) -> dict[Any, Any]:
        converted = {}
        for key, item in value.items():
            if kind in ("struct", "enum"):
                if isinstance(key, enum.Enum):
                    key = self._enum(key, contents)
                member = _member(contents, key)
                self.fits &= member is not None
                shape = member and member["shape"]
            else:
                key_shape, shape = contents if kind == "map" else (None, None)
                if not is_plain(key) and not isinstance(key := self._value(key, key_shape), str):
                    key = json.dumps(key, separators=(",", ":"))
            if key in converted:
                raise InvalidError(f"the key {key} is repeated")
            converted[key] = self._value(item, shape)
        return converted

    def _array(self, items: Any, kind: str | None, contents: Any) -> list[Any]:
        if kind in ("list", "array"):
            shapes = [contents if kind == "list" else contents[1]] * len(items)
        else:
            shapes = [it["shape"] for it in contents] if kind == "struct" else contents if kind == "tuple" else []
        if len(shapes) != len(items):
            self.fits, shapes = False, [None] * len(items)
        return [self._value(item, shape) for item, shape in zip(items, shapes, strict=True)]
