"""What a client learns when it takes over a session."""

from ctypes import c_uint64
from dataclasses import dataclass

from . import _native
from ._native import Handle, Status, check, lib


@dataclass(frozen=True)
class StoredReply:
    """The result of a command of the replaced client."""

    number: int
    """The command's number in the session, from 1."""
    sequence: int
    """The command's log entry."""
    reply: bytes
    """The service's reply, or the payload of a rejection. `Schema.stored_reply` converts that of a typed service."""
    rejection: int | None
    """The service's code if it rejected the command."""


@dataclass(frozen=True)
class Takeover:
    """How far the replaced client had got."""

    last_applied: int
    """The number of the session's last applied or rejected command, or 0. The next command has the next number."""
    replies: tuple[StoredReply, ...]
    """The replies that the cluster still had, oldest first. The last belongs to `last_applied`."""


def takeover_of(pending: Handle) -> Takeover:
    handle, last_applied, stored = Handle("takeover", "pending_takeover", pending), c_uint64(), _native.StoredReply()
    check(lib.quorate_takeover_last_applied(handle, last_applied))
    replies: list[StoredReply] = []
    while (status := lib.quorate_takeover_reply(handle, len(replies), stored)) != Status.AGAIN:
        check(status)
        rejection = stored.rejection if stored.status == Status.REJECTED else None
        replies.append(StoredReply(stored.number, stored.sequence, stored.reply.copy(), rejection))
    return Takeover(last_applied.value, tuple(replies))
