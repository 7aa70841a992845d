"""Clients for the Quorate replicated state machine engine.

with quorate.Client("client.toml") as client:
    reply = client.execute(b"buy 100 ACME")
"""

from ._async_client import AsyncClient
from ._batch import Batch
from ._client import Client
from ._config import Config
from ._errors import (
    CommandExpiredError,
    CorruptError,
    CutError,
    DeniedError,
    Error,
    FieldError,
    FileError,
    InternalError,
    InvalidError,
    NotSentError,
    NumberReusedError,
    RejectedError,
    ReplacedError,
    ServiceError,
    SessionExpiredError,
    StoppedError,
    TakeoverUnknownError,
    TooOldError,
    UnavailableError,
    UndecodableError,
    UnknownOutcomeError,
)
from ._events import AsyncEvents, Event, EventKind, Events
from ._gateway import Gateway
from ._log import Entry, LogReader
from ._native import VERSION as __version__
from ._native import finish
from ._pending import AsyncPending, Pending
from ._requests import LocalRead
from ._schema import Schema
from ._subscription import ALL_STREAMS, AsyncSubscription, Message, Subscription
from ._takeover import StoredReply, Takeover

__all__ = [
    "ALL_STREAMS",
    "AsyncClient",
    "AsyncEvents",
    "AsyncPending",
    "AsyncSubscription",
    "Batch",
    "Client",
    "CommandExpiredError",
    "Config",
    "CorruptError",
    "CutError",
    "DeniedError",
    "Entry",
    "Error",
    "Event",
    "EventKind",
    "Events",
    "FieldError",
    "FileError",
    "Gateway",
    "InternalError",
    "InvalidError",
    "LocalRead",
    "LogReader",
    "Message",
    "NotSentError",
    "NumberReusedError",
    "Pending",
    "RejectedError",
    "ReplacedError",
    "Schema",
    "ServiceError",
    "SessionExpiredError",
    "StoppedError",
    "StoredReply",
    "Subscription",
    "Takeover",
    "TakeoverUnknownError",
    "TooOldError",
    "UnavailableError",
    "UndecodableError",
    "UnknownOutcomeError",
    "__version__",
    "finish",
]
