"""The package's exceptions."""


class Error(Exception):
    """The base class of this package's exceptions."""


class InvalidError(Error, ValueError):
    """An argument is invalid, or the object is closed."""


class FileError(Error):
    """A client file, key file or log is missing, unreadable or invalid."""


class UnavailableError(Error):
    """No node accepted the session or subscription within the timeout."""


class DeniedError(Error):
    """The credential is unusable, or does not allow reading the stream."""


class NotSentError(Error):
    """The request was not applied. It is safe to send it again."""


class RejectedError(Error):
    """The service or the engine rejected the request. The state did not change."""

    code: int = 0
    """The service's code. Codes from 0xFF00 are the engine's."""
    payload: bytes = b""


class UnknownOutcomeError(Error):
    """No reply arrived. A command was applied once or not at all, or may still be applied."""


class TooOldError(Error):
    """Retention has deleted the wanted message or entry."""

    oldest: int | None = None
    """For a subscription, the oldest message that is still stored."""


class CutError(Error):
    """A forced recovery discarded messages. Undo those from `start` on, and subscribe there in `generation`."""

    start: int = 0
    generation: int = 0


class CorruptError(Error):
    """A log entry is damaged."""


class InternalError(Error):
    """A bug in the native library. Close the object that raised it."""
