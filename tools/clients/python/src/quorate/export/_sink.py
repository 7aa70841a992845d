"""What the exporter needs from the system that it writes to."""

from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

from .._batch import Batch

# A server that has stalled still answers the probes of TCP.
ANSWER_S = 60


class OutageError(Exception):
    """Waiting may cure it. Whether the last write has succeeded is unknown."""


class Source(NamedTuple):
    """Decides which messages a subscription gets. `identity` is empty without a credential."""

    cluster: str
    identity: str


def overall_number(position: str) -> int:
    """The overall number of the last message before a position."""
    return int(position.split(":")[1])


class Held(NamedTuple):
    """The last overall number that a sink has, where its position says otherwise."""

    number: int
    # If not, the position may only have passed over messages that the exporter could not read.
    is_certain: bool


class Progress(NamedTuple):
    source: Source
    exporter: int
    position: str | None
    # Only for a sink whose messages and position can lose their ends separately.
    held: Held | None = None


class Repair(NamedTuple):
    """What a batch changes besides its own rows, after a cut or a gap."""

    discard_from: int | None = None
    gap: range = range(0)


class Row(NamedTuple):
    """Enough of an exported message to recognise it in the cluster."""

    overall_number: int
    entry: int
    timestamp_ns: int
    fingerprint: bytes


class Wording(NamedTuple):
    """The parts of the exporter's reports that differ between sinks. The exporter fills in the fields in braces."""

    # The flag that names another destination.
    flag: str
    # Where the messages go, and where gaps are recorded.
    messages: str
    gaps: str
    row: str
    # What a message without JSON looks like, and the same about several that should have had it.
    untyped: str
    undecoded: str
    # What --discard-from does, and what it has done.
    discards: str
    discarded: str
    # Why the first lost message is uncertain, and how to choose it.
    uncertain_cut: str
    # A further line of advice if the credential has another identity.
    other_identity: str


class Sink(Protocol):
    """Stores the messages and the position atomically, and lets only one exporter write."""

    name: str
    wording: Wording
    # Whether its JSON has integers of 64 bits as strings. It is known after `claim`.
    quotes_integers: bool

    def open(self) -> Progress:
        """Creates the destination unless it exists, and reads the position. It disturbs no other exporter."""

    def claim(self, source: Source, opened: Progress, own: int | None) -> Progress | None:
        """Fences every other exporter. `own` is the number from an earlier claim. Returns None if `opened` is outdated."""

    def append(self, before: Progress, position: str, batch: Batch, values: list[bytes | None], repair: Repair) -> bool:
        """Writes a batch and its position. Returns False, and changes nothing, if the export must start again."""

    def first_row(self, first: int, last: int) -> Row | None:
        """The first message in this range of overall numbers that has not been discarded."""

    def fingerprint(self, data: bytes) -> bytes:
        """What a `Row` has for a message with these bytes."""

    def expired(self, first: int, last: int) -> int:
        """How many numbers at the start of this range the sink's own retention may have deleted."""

    def count_from(self, first: int) -> int:
        """How many messages have this overall number or a later one."""


class Destination(Protocol):
    def connect(self) -> AbstractContextManager[Sink]:
        """Within the block, the errors of the sink's library become OutageError, RefusedError or Error."""
