"""Clients for the Quorate replicated state machine engine.

with quorate.Client("client.toml") as client:
    reply = client.execute(b"buy 100 ACME")
"""

from ._async_client import AsyncClient
from ._client import Client, Pending
from ._config import Config
from ._errors import (
    CorruptError,
    CutError,
    DeniedError,
    Error,
    FileError,
    InternalError,
    InvalidError,
    NotSentError,
    RejectedError,
    TooOldError,
    UnavailableError,
    UnknownOutcomeError,
)
from ._log import Entry, LogReader
from ._native import VERSION as __version__
from ._subscription import AsyncSubscription, Message, Subscription

__all__ = [
    "AsyncClient",
    "AsyncSubscription",
    "Client",
    "Config",
    "CorruptError",
    "CutError",
    "DeniedError",
    "Entry",
    "Error",
    "FileError",
    "InternalError",
    "InvalidError",
    "LogReader",
    "Message",
    "NotSentError",
    "Pending",
    "RejectedError",
    "Subscription",
    "TooOldError",
    "UnavailableError",
    "UnknownOutcomeError",
    "__version__",
]
