"""What the exporter prints, and how it ends."""

import contextlib
import sys

EXIT_REFUSED = 1
EXIT_USAGE = 2
EXIT_FAILED = 3


class RefusedError(Exception):
    """The export cannot continue until an operator decides. The text says how."""


def report(text: str) -> None:
    # A closed stderr must not end the export.
    with contextlib.suppress(OSError):
        print("\n".join(f"quorate-export: {line.strip()}" for line in text.splitlines()), file=sys.stderr, flush=True)
