"""The package's exceptions."""

from typing import Any


class Error(Exception):
    """The base class of this package's exceptions."""


class InvalidError(Error, ValueError):
    """An argument is invalid, or the object is closed."""


class FieldError(InvalidError):
    """A value does not match the service's schema. Nothing was sent."""

    path: str = ""
    """The wrong field, such as "Transfer.legs[2].amount"."""


class FileError(Error):
    """A client file, key file or log is missing, unreadable or invalid."""


class UnavailableError(Error):
    """No node accepted the session or subscription within the timeout, or could answer a local read."""


class DeniedError(Error):
    """The credential is unusable, or does not allow reading the stream."""


class NotSentError(Error):
    """The request was not applied. It may be sent again, unless it is too long or denied."""


class RejectedError(Error):
    """The service or the engine rejected the request. The state did not change."""

    code: int = 0
    """The service's code. Codes from 0xFF00 are the engine's."""
    payload: bytes = b""


class CommandExpiredError(RejectedError):
    """The leader did not log the command within its `max_age` or by its `deadline_ns`, so it is never applied.

    It has used its number, and does not stop a client with `strict_order`.
    """

    code: int = 0xFF23


class ServiceError(RejectedError):
    """A typed service rejected the request with one of its own errors."""

    name: str | None = None
    """The variant of the service's error type, such as "Insufficient"."""
    fields: Any = None
    """The variant's contents, such as {"available": 5}."""
    value: Any = None
    """The whole error, also if its type is not an enum."""


class UndecodableError(Error):
    """A reply or a message does not match the schema. A command with such a reply was applied."""

    data: bytes = b""


class UnknownOutcomeError(Error):
    """No reply arrived. A command was applied once or not at all, or may still be applied."""


class TakeoverUnknownError(UnknownOutcomeError, UnavailableError):
    """A takeover was sent, but not answered in time. It may still replace the earlier client, and can be repeated."""


class ReplacedError(UnknownOutcomeError):
    """Another client has taken the session over, and this one has stopped.

    A command that was in flight may have been applied before the takeover, but never after it.
    """


class StoppedError(Error):
    """The command was not applied, and neither is any later one of this client.

    This class itself is raised under `Config.strict_order`, after an earlier command was not sent, or the engine
    has rejected it.
    """


class SessionExpiredError(StoppedError):
    """The session has expired, and the client does not open another. See `Config.stop_on_expiry`."""


class NumberReusedError(StoppedError):
    """A resumed client has sent other bytes under a number that the session had used. Use `take_over` instead."""


class TooOldError(Error):
    """Retention has deleted the wanted message or entry."""

    oldest: int | None = None
    """For a subscription, the oldest message that is still stored."""


class CutError(Error):
    """The group has lost messages. Undo those from `start` on, and subscribe there in `generation`."""

    start: int = 0
    generation: int = 0


class CorruptError(Error):
    """A log entry is damaged."""


class InternalError(Error):
    """A bug in the native library. Close the object that raised it."""
