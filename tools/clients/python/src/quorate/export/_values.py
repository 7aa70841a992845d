"""Decodes the messages by the schema that the log has recorded, and reports those that it does not describe."""

import time

from .._batch import Batch
from ._report import report
from ._sink import Sink, Wording

# The node that sends the schema may lag behind the one that has sent the message.
_LAG_S = 3
_RETRY_S = 0.2


def _declaration(stream: str, declared: set[str]) -> str:
    """The name or pattern that covers a stream. All undeclared private streams share one report."""
    if stream in declared:
        return stream
    patterns = [name for name in declared if name.endswith("*") and stream.startswith(name[:-1])]
    return max(patterns, key=len, default="@*" if stream.startswith("@") else stream)


class Decoder:
    def __init__(self) -> None:
        self._is_typed = True
        self._reported: set[str] = set()

    def values(self, batch: Batch, sink: Sink) -> list[bytes | None]:
        wording = sink.wording
        values = batch._json(sink.quotes_integers)
        deadline = time.monotonic() + _LAG_S
        while self._is_typed and None in values:
            # A row is written once, so the subscription's cached schema is not enough to decide on NULL.
            declared = batch._schema._refresh()
            if declared is None:
                self._is_typed = False
                report(f"the service has no schema, so {wording.untyped} in every {wording.row}")
                break
            values = batch._json(sink.quotes_integers)
            failed: dict[str, list[int]] = {}
            for stream, number, value in zip(batch.streams, batch.overall_numbers, values, strict=True):
                if value is None:
                    failed.setdefault(_declaration(stream, declared), []).append(number)
            if time.monotonic() >= deadline or not (failed.keys() & declared) - self._reported:
                self._report(failed, declared, wording)
                break
            time.sleep(_RETRY_S)
        return values

    def _report(self, failed: dict[str, list[int]], declared: set[str], wording: Wording) -> None:
        for stream, numbers in failed.items():
            if stream in declared:
                report(
                    f"warning: the recorded type of {stream} does not decode {len(numbers)} of its messages with the "
                    f"overall numbers {numbers[0]} to {numbers[-1]}; {wording.undecoded}"
                )
            elif stream not in self._reported:
                report(
                    f"the service declares no type for {stream}, so {wording.untyped} from overall number {numbers[0]} on"
                )
            self._reported.add(stream)
