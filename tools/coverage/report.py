"""Turns LLVM's counts into figures for each crate, and judges the functions that never ran."""

import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from exemptions import GAPS, Exemption

ENGINE = "src/engine"
# The decision code, as folders of the engine. A file belongs to the first one that contains it.
PARTS = [
    "replica", "control", "machine/session", "client", "transport", "subscription",
    "journal", "handoff", "assembly", "machine", "base",
]  # fmt: skip
SIGNATURE = re.compile(r"(\s*)(?:pub(?:\([^)]*\))? )?(?:const )?fn (\$?\w+)")


@dataclass(frozen=True)
class Function:
    name: str
    lines: range
    calls: int


@dataclass
class Source:
    # Relative to `src/engine`.
    path: str
    part: str
    # How often each line with code ran.
    counts: dict[int, int] = field(default_factory=dict)
    functions: list[Function] = field(default_factory=list)


def function_at(text: list[str], first: int, calls: int) -> Function | None:
    """The function that begins at this line, or None for a closure. Its end follows from rustfmt's layout."""
    signature = SIGNATURE.match(text[first - 1])
    if signature is None:
        return None
    last = first if text[first - 1].endswith("}") else text.index(signature[1] + "}", first) + 1
    return Function(signature[2], range(first, last + 1), calls)


def read_source(record: str, root: Path) -> Source | None:
    name = re.search(r"^SF:(.*)$", record, re.MULTILINE)
    if name is None or not Path(name[1]).is_relative_to(root / ENGINE):
        return None
    path = str(Path(name[1]).relative_to(root / ENGINE))
    part = next((part for part in PARTS if path.startswith(part + "/")), None)
    if part is None:
        return None
    source = Source(path, part)
    for line, count in re.findall(r"^DA:(\d+),(\d+)", record, re.MULTILINE):
        source.counts[int(line)] = int(count)
    # A generic function has a symbol for each instance, and has run if any of them has.
    starts = {symbol: int(line) for line, symbol in re.findall(r"^FN:(\d+),(.*)$", record, re.MULTILINE)}
    calls: Counter[int] = Counter()
    for count, symbol in re.findall(r"^FNDA:(\d+),(.*)$", record, re.MULTILINE):
        calls[starts[symbol]] += int(count)
    text = Path(name[1]).read_text().splitlines()
    source.functions = [it for first in sorted(calls) if (it := function_at(text, first, calls[first]))]
    return source


def read_lcov(lcov: str, root: Path) -> list[Source]:
    return [source for record in lcov.split("end_of_record") if (source := read_source(record, root))]


def exemption_of(source: Source, function: Function, exempt: list[Exemption]) -> Exemption | None:
    """The most specific exemption that covers the function."""
    covering = [it for it in exempt if it.covers(source.path, function.name)]
    return max(covering, key=lambda it: (it.function is not None, len(it.path)), default=None)


def print_figures(sources: list[Source], excused: dict[str, set[int]]) -> None:
    print(f"\n{'code':<16}{'lines':>8}{'ran':>9}{'less exemptions':>17}")
    for part in [*PARTS, "total"]:
        files = [it for it in sources if part in (it.part, "total")]
        lines = sum(len(it.counts) for it in files)
        ran = sum(count > 0 for it in files for count in it.counts.values())
        owed = lines - sum(len(excused[it.path]) for it in files)
        print(f"{part:<16}{lines:>8}{100 * ran / max(lines, 1):>7.1f} %{100 * ran / max(owed, 1):>15.1f} %")


def judge(sources: list[Source], exempt: list[Exemption]) -> bool:
    """Prints the report. Returns whether the functions that never ran are exactly the exempt ones."""
    idle: dict[tuple[str, str], list[str]] = defaultdict(list)
    excused: dict[str, set[int]] = defaultdict(set)
    needed: set[Exemption] = set()
    problems: list[str] = []
    for source in sources:
        for function in source.functions:
            exemption = exemption_of(source, function, exempt)
            # Whether a rare function runs depends on the seeds, so it only has to exist.
            if exemption and (function.calls == 0 or exemption.kind == "rare"):
                needed.add(exemption)
            if function.calls > 0:
                continue
            idle[exemption.kind if exemption else "NOT EXEMPT", source.path].append(function.name)
            if exemption is None:
                problems.append(f"{ENGINE}/{source.path}:{function.lines.start}: no seed ran `{function.name}`")
            elif exemption.kind not in GAPS:
                excused[source.path] |= {line for line in function.lines if source.counts.get(line) == 0}
    for stale in (it for it in exempt if it not in needed):
        name = f"`{stale.function}` in {stale.path}" if stale.function else stale.path
        problems.append(f"{stale.place}: the exemption for {name} is stale, because that code ran or is gone")

    print("Functions that no seed ran:")
    totals: Counter[str] = Counter()
    for (kind, path), names in sorted(idle.items()):
        totals[kind] += len(names)
        print(f"  [{kind}] {path} {' '.join(names)}")
    print("In all:", ", ".join(f"{count} {kind}" for kind, count in totals.items()) or "none")
    print_figures(sources, excused)
    if problems:
        print("", *problems, sep="\n")
        print("Let a campaign reach each function, or correct tools/coverage/exemptions.txt.")
    return not problems
