"""Copies the subscription to all streams into a sink.

The sink has the only record of the position. After any interruption, the exporter connects to both
sides again and continues from that record, so it need not know whether its last commit succeeded.
"""

import contextlib
import ctypes
import time
from dataclasses import dataclass
from typing import Any

from .._batch import Batch
from .._config import Config, load
from .._errors import CutError, Error, TooOldError, UnavailableError
from .._native import check, lib
from .._subscription import ALL_STREAMS, Subscription
from ._report import RefusedError, report
from ._sink import Destination, OutageError, Progress, Repair, Row, Sink, Source, overall_number
from ._values import Decoder

_BATCH_MESSAGES = 10_000
# Without messages, the position is written this often. That is also how an idle exporter notices its successor.
_IDLE_S = 1
_RETRY_S = 0.5
# How far from the end the search for a cut looks first.
_FIRST_REACH = 4096


@dataclass(frozen=True)
class Options:
    config: Config
    start: str | None
    skip_gap: str | None
    discard_from: int | None
    follow: bool
    is_partial: bool
    adopts: bool
    patience_s: float


class Exporter:
    def __init__(self, options: Options, destination: Destination) -> None:
        self._options, self._source = options, _source(options.config)
        self._destination = destination
        # This exporter's number, once it has fenced the earlier ones.
        self._number: int | None = None
        self._failing_since: float | None = None
        self._decoder = Decoder()
        # The overall number of the stored position, if there is one.
        self._committed: int | None = None

    def run(self) -> None:
        """Returns only without `follow`."""
        reported = None
        while True:
            try:
                with self._destination.connect() as sink:
                    if self._export(sink):
                        return
            except (UnavailableError, OutageError) as error:
                if self._failing_since is None:
                    self._failing_since, reported = time.monotonic(), None
                problem = str(error) if isinstance(error, OutageError) else f"the cluster is unavailable: {error}"
                if time.monotonic() - self._failing_since >= self._options.patience_s:
                    raise Error(f"{problem}\ngiving up after {self._options.patience_s} s") from None
                if problem != reported:
                    report(f"{problem}\ntrying again")
                reported = problem
                time.sleep(_RETRY_S)

    def _export(self, sink: Sink) -> bool:
        """Returns whether the export is complete. Otherwise it must start again from the stored position."""
        progress = sink.open()
        self._check(sink, progress)
        self._committed = None if progress.position is None else overall_number(progress.position)
        held = self._held(progress)
        if held is not None:
            self._committed = held
        subscription, batch, repair = self._subscribe(sink, progress.position, held)
        with subscription:
            # Only an exporter that can read the cluster replaces one that works.
            claimed = sink.claim(self._source, progress, self._number)
            if claimed is None:
                return False
            self._number = claimed.exporter
            if (claimed.position, claimed.held) != (progress.position, progress.held):
                return False
            progress = claimed if held is None else claimed._replace(position=f"{ALL_STREAMS}:{held}")
            is_first = True
            while True:
                if batch.position is not None:
                    self._check_complete(progress.position, batch, repair)
                    values = self._decoder.values(batch, sink)
                    if not sink.append(progress, batch.position, batch, values, repair):
                        return False
                    subscription.commit(overall_number(batch.position))
                    if is_first:
                        _report_start(sink, progress, repair, held)
                    progress, repair, is_first = progress._replace(position=batch.position), Repair(), False
                    self._failing_since = None
                if not self._options.follow and subscription.is_caught_up:
                    return True
                try:
                    batch = subscription.receive_batch(_IDLE_S, _BATCH_MESSAGES)
                except (CutError, TooOldError):
                    return False  # `_subscribe` meets the same error

    def _check(self, sink: Sink, progress: Progress) -> None:
        if self._number is not None and progress.exporter > self._number:
            raise RefusedError(f"another exporter has taken over {sink.name}, so this one stops")
        found, own = progress.source, self._source
        if progress.position is None or found == own:
            return
        if found.cluster != own.cluster and not self._options.adopts:
            raise RefusedError(
                f"cluster {found.cluster} has filled {sink.name}, but the client file is for cluster {own.cluster}\n"
                f"use that cluster's client file, or another {sink.wording.flag}\n"
                "if this cluster was started from a backup of that one, pass --adopt"
            )
        if found.identity == own.identity:
            return
        raise RefusedError(
            f"{sink.name} was filled {_reader(found)}, and reading {_reader(own)} could skip streams\n"
            f"use the same credential, or another {sink.wording.flag}"
            + sink.wording.other_identity.format(name=sink.name, identity=own.identity)
        )

    def _held(self, progress: Progress) -> int | None:
        """The overall number after which the export goes on, if the stored position is wrong."""
        if progress.held is None:
            return None
        number = progress.held.number
        if progress.held.is_certain or progress.position is None or self._reads_everything():
            return number
        try:
            following = self._peek(start=number + 1)
        except (CutError, TooOldError):
            return None
        return number if len(following) and following.overall_numbers[0] <= overall_number(progress.position) else None

    def _reads_everything(self) -> bool:
        return bool(self._source.identity) and not self._options.is_partial

    def _check_complete(self, stored: str | None, batch: Batch, repair: Repair) -> None:
        """A credential that has lost a grant would otherwise pass over messages for good."""
        if not self._reads_everything() or batch.position is None:
            return
        end, before = overall_number(batch.position), stored or self._options.start or f"{ALL_STREAMS}:0"
        if repair.gap:
            first = repair.gap.stop
        elif repair.discard_from is not None:
            first = repair.discard_from
        elif before.startswith(ALL_STREAMS):
            first = overall_number(before) + 1
        else:
            first = batch.overall_numbers[0] if len(batch) else end + 1
        if end + 1 - first > len(batch):
            raise RefusedError(
                f"{self._source.identity} may not read some of the messages from overall number {first} on\n"
                f"run `quorate identity grant {self._source.identity} --all`, or pass --partial to leave them out"
            )

    def _subscribe(self, sink: Sink, stored: str | None, held: int | None) -> tuple[Subscription, Batch, Repair]:
        """Returns a subscription that a node has accepted, its first batch, and what the operator has allowed."""
        options = self._options
        if held is not None:
            following = held + 1
        elif stored is not None:
            following = overall_number(stored) + 1
        else:
            try:
                return *self._first_batch(**_arguments(options.start)), Repair()
            except TooOldError as error:
                raise RefusedError(
                    f"cannot start: {error}\npass --start oldest, or --start with a new dump's position"
                ) from None
            except CutError as error:
                raise _foreign("--start", error) from None
        discard_from = None
        try:
            try:
                return *(self._first_batch(after=stored) if held is None else self._after_row(sink, held)), Repair()
            except CutError as cut:
                generation = cut.generation if held is None else None
                possible = self._first_lost(sink, cut.start, generation, following - 1)
                # The node may only have been unable to tell that nothing is lost.
                if possible.start < following:
                    if options.discard_from is None or options.discard_from not in possible:
                        if options.adopts and possible == range(1, 2):
                            raise RefusedError(
                                f"this cluster shares no message with {sink.name}\n"
                                f"check the client file, or export to another {sink.wording.flag}"
                            ) from None
                        raise _cut(sink, possible) from None
                    following = discard_from = options.discard_from
                return *self._first_batch(start=following, generation=generation), Repair(discard_from)
        except TooOldError as gap:
            target = options.skip_gap
            if target is None or (target != "oldest" and overall_number(target) + 1 < max(following, gap.oldest or 0)):
                raise _gap(following, gap, target) from None
        try:
            subscription, batch = self._first_batch(**_arguments(target))
        except (CutError, TooOldError) as error:
            raise _foreign("--skip-gap", error) from None
        if target != "oldest":
            end = overall_number(target) + 1
        else:
            assert batch.position is not None
            end = batch.overall_numbers[0] if len(batch) else overall_number(batch.position) + 1
        return subscription, batch, Repair(discard_from, range(following, end))

    def _after_row(self, sink: Sink, number: int) -> tuple[Subscription, Batch]:
        """Subscribes without a position. The sink's row shows instead whether the cluster still has that history."""
        row = sink.first_row(number, number)
        newest = overall_number(self._peek(start="new").position or f"{ALL_STREAMS}:0")
        # If retention has deleted the message, the subscription reports the gap.
        with contextlib.suppress(TooOldError):
            if newest < number or (row is not None and row != self._row_in_cluster(sink, number, None)):
                cut = CutError(f"the cluster does not have the last message of {sink.name}")
                cut.start = 1
                raise cut
        return self._first_batch(start=number + 1)

    def _first_lost(self, sink: Sink, start: int, generation: int | None, stored: int) -> range:
        """The overall numbers of which one is the first that the cluster has lost.

        A node knows nothing of a history that a restore has undone, and then reports too early a cut. But a
        row with the entry, time and bytes of its message proves that the histories are equal up to there.
        """
        newest = self._peek(start="new")
        end = min(stored, overall_number(newest.position or f"{ALL_STREAMS}:0"))
        oldest = self._peek(start="oldest")
        deleted = min(end, oldest.overall_numbers[0] - 1) if len(oldest) else end
        shared = start - 1
        low = max(shared, deleted)
        high = end
        reach = _FIRST_REACH
        while low < high:
            # Most cuts are near the end, and a topic is read backwards from there.
            middle = max((low + high) // 2, high - reach) + 1
            reach *= 2
            row = sink.first_row(middle, high)
            if row and row == self._row_in_cluster(sink, row.overall_number, generation):
                shared = low = row.overall_number
            else:
                high = middle - 1
        return range(shared + 1, low + 2 + sink.expired(low + 1, end))

    def _row_in_cluster(self, sink: Sink, number: int, generation: int | None) -> Row | None:
        found = self._peek(start=number, generation=generation)
        if not found:
            return None
        return Row(found.overall_numbers[0], found.sequences[0], found.timestamps_ns[0], sink.fingerprint(found.data[0]))

    def _peek(self, **start: Any) -> Batch:
        subscription, batch = self._first_batch(**start)
        subscription.close()
        return batch

    def _first_batch(self, **start: Any) -> tuple[Subscription, Batch]:
        subscription = Subscription(self._options.config, ALL_STREAMS, **start)
        if self._committed is not None:
            subscription.commit(self._committed)
        # The subscription raises UnavailableError after its timeout.
        while True:
            is_accepted = subscription.is_caught_up
            batch = subscription.receive_batch(0 if is_accepted else 0.1, _BATCH_MESSAGES)
            if batch.position is not None and (is_accepted or len(batch)):
                return subscription, batch


def _source(config: Config) -> Source:
    handle, cluster, identity = load(config), ctypes.c_uint64(), ctypes.create_string_buffer(32)
    check(lib.quorate_config_get_group(handle, cluster))
    check(lib.quorate_config_get_identity(handle, identity, len(identity)))
    return Source(f"{cluster.value:016x}", identity.value.decode())


def _arguments(place: str | None) -> dict[str, Any]:
    return {"after": place} if place and place.startswith(ALL_STREAMS) else {"start": place or 1}


def _reader(source: Source) -> str:
    return f"as {source.identity}" if source.identity else "without a credential"


def _report_start(sink: Sink, before: Progress, repair: Repair, held: int | None) -> None:
    if held is not None:
        report(f"{sink.name} and its stored position disagreed, so the export goes on after overall number {held}")
    if repair.discard_from is not None:
        report(sink.wording.discarded.format(name=sink.name, first=repair.discard_from))
    if gap := repair.gap:
        report(f"skipped the overall numbers {gap[0]} to {gap[-1]}, and recorded that in {sink.wording.gaps}")
    report(f"copying to {sink.wording.messages} as exporter {before.exporter}")


def _cut(sink: Sink, cut: range) -> RefusedError:
    if len(cut) > 1:
        return RefusedError(
            f"stopped at a cut: the first lost message has an overall number from {cut.start} to {cut[-1]}, "
            f"and {sink.wording.uncertain_cut}"
        )
    return RefusedError(
        f"stopped at a cut: the cluster may have lost the messages from overall number {cut.start} on\n"
        f"{sink.wording.row}s of those messages in {sink.wording.messages}: {sink.count_from(cut.start)}\n"
        f"undo what was done with them, and then run again with --discard-from {cut.start}, "
        f"which {sink.wording.discards.format(name=sink.name)}"
    )


def _gap(following: int, gap: TooOldError, target: str | None) -> RefusedError:
    outdated = "" if target is None else "the position of --skip-gap is too old as well\n"
    return RefusedError(
        f"stopped at a gap: retention has deleted the messages from overall number {following} on, "
        f"and the oldest one left is {gap.oldest}\n{outdated}"
        "to go on without them, run again with --skip-gap oldest\n"
        "or load the current state from `replay --dump`, and pass its position to --skip-gap"
    )


def _foreign(flag: str, error: Error) -> RefusedError:
    return RefusedError(f"the cluster cannot continue from {flag}: {error}\ntake a new dump of this cluster")
