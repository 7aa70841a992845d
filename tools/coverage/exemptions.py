"""Reads the list of functions that need not run. The header of exemptions.txt describes its format."""

import re
import sys
from dataclasses import dataclass
from pathlib import Path

# These kinds are the simulator's own gaps, so their lines still count against it.
GAPS = ["not-yet", "rare"]
KINDS = ["text", "tool", "runtime", "service", *GAPS]


@dataclass(frozen=True)
class Exemption:
    place: str
    kind: str
    # A file or a folder, relative to `src/engine`.
    path: str
    # None stands for every function there.
    function: str | None

    def covers(self, path: str, function: str) -> bool:
        is_inside = path == self.path or self.path == "*" or (self.path.endswith("/") and path.startswith(self.path))
        return is_inside and self.function in (None, function)


def read(file: Path) -> list[Exemption]:
    found: list[Exemption] = []
    kind = None
    for number, line in enumerate(file.read_text().splitlines(), 1):
        place = f"{file.name}:{number}"
        if not line.strip() or line.startswith("#"):
            continue
        if line.startswith("["):
            heading = re.fullmatch(r"\[(\S+)\] \S.*", line)
            if heading is None or heading[1] not in KINDS:
                sys.exit(f"{place}: expected `[KIND] reason`, where KIND is one of {', '.join(KINDS)}")
            kind = heading[1]
            continue
        if kind is None:
            sys.exit(f"{place}: this exemption has no `[KIND] reason` above it")
        path, *functions = line.split()
        found += [Exemption(place, kind, path, function) for function in functions]
        if not functions:
            found.append(Exemption(place, kind, path, None))
    return found
