#!/usr/bin/env python3
"""Measures the published figures, and writes the manual's tables from the runs that are saved in tools/bench/runs.

A table stands between the lines <!-- NAME --> and <!-- /NAME --> of a page. docs/internals/measuring.md has the steps.
"""

import argparse
import hashlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from statistics import median
from typing import Any

Json = dict[str, Any]

ROOT = Path(__file__).resolve().parents[2]
RUNS = ROOT / "tools/bench/runs"
PAGES = {
    "README.md": ["suite", "aeron"],
    "docs/how-to/size-a-cluster.md": ["state"],
    "docs/internals/measuring.md": ["stages", "commands"],
    "docs/reference/performance.md": [
        "whole-suite",
        "loads",
        "overload",
        "aeron",
        "aeron-rates",
        "aeron-latency",
    ],
}
VALID_ROUNDS_MIN = 3
PATIENCE_S = 900
# The work of a virtual disk counts as stolen CPU time. A run on disk may therefore exceed the usual limit.
STOLEN_PERCENT_MAX = 5
DISK_STOLEN_PERCENT_MAX = 15
DISK_STEPS = ["disk-latency", "disk-exchange", "disk-rate", "failover"]

AERON = "aeron-cluster --kills 0 --warm-up 8 --trial-seconds 0.2"
# The shell command of each set.
SETS = {
    "suite": "quorate-bench suite --out suite --rounds 3 --seconds 5",
    "sessions": (
        "quorate-bench capacity --dir /dev/shm --rounds 3 --no-floor --payloads 288 --credential"
        " --gateway --sessions 1000 --active 1000 --in-flight 1"
    ),
    "payments": (
        "quorate-bench service --dir /dev/shm --rounds 3 --seconds 2 --durability memory --program $(which payments)"
        " --subscribe paid --setup <(workload accounts) --input <(workload transfers)"
    ),
    "overload": "quorate-bench overload --dir /dev/shm --command-us 500 --seconds 9 --timeout 4",
    "state": "scale.py payments --accounts 1000000,3000000",
    "synced": f"{AERON} --rounds 5 --configuration archive-thread --sync --loads steady,single --seconds 3",
    "memory": f"{AERON} --rounds 4 --configuration draining --loads steady,single --seconds 3",
    "loopback": (
        f"{AERON} --rounds 4 --configuration draining --loads curve,sizes,packed --rates 10000 --sizes 32,1024,4096"
    ),
    "ethernet": f"{AERON} --rounds 4 --configuration draining --namespaces --loads sizes --sizes 288,1024",
    "gro": f"{AERON} --rounds 4 --configuration draining --gro --loads sizes --sizes 288",
    "loss": f"{AERON} --rounds 4 --configuration repair --loss 1 --loads curve --rates 10000 --seconds 1.5",
    "lone-loss": f"{AERON} --rounds 4 --configuration heartbeats --loss 1 --loads single --seconds 2.5",
}

# The rows of the comparison with Aeron: the conditions, the set, and the figure's key.
HEADLINE = [
    ("On disk, p50 of one at a time", "synced", "p50_us"),
    ("On disk, p99 of one at a time", "synced", "p99_us"),
    ("On disk, the full rate", "synced", "steady_per_second"),
    ("In memory, p50 of one at a time", "memory", "p50_us"),
    ("In memory, p99 of one at a time", "memory", "p99_us"),
    ("In memory, the full rate", "memory", "steady_per_second"),
]
RATES = [
    ("288 bytes, in Ethernet's packets with receive offload", "gro", "per_second_of_288"),
    ("288 bytes, in Ethernet's packets without it", "ethernet", "per_second_of_288"),
    ("1 KiB, in Ethernet's packets without it", "ethernet", "per_second_of_1024"),
    ("32 bytes", "loopback", "per_second_of_32"),
    ("32 bytes, which Aeron's application packs by hand", "loopback", "packed_per_second"),
    ("1 KiB", "loopback", "per_second_of_1024"),
    ("4 KiB", "loopback", "per_second_of_4096"),
]
LATENCIES = [
    ("p50 at 10,000 a second", "loopback", "p50_us_at_10000"),
    ("p99 at 10,000 a second", "loopback", "p99_us_at_10000"),
    ("p50, one at a time, with 1 % loss", "lone-loss", "p50_us"),
    ("p99, one at a time, with 1 % loss", "lone-loss", "p99_us"),
    ("p50 at 10,000 a second, with 1 % loss", "loss", "p50_us_at_10000"),
    ("p99 at 10,000 a second, with 1 % loss", "loss", "p99_us_at_10000"),
]
STAGES = ["ingress", "appended", "sent", "quorum", "applied", "replied", "returned"]
OVERLOAD = {
    "calm_p50_ms": "The calm session's p50, ms",
    "calm_p99_ms": "The calm session's p99, ms",
    "new_session_ms": "Time to open a new session, ms",
    "applied": "Commands reported as applied",
    "expired": "Commands reported as expired",
    "not_sent": "Commands reported as `NotSent`",
    "unknown": "Commands reported as `Unknown`",
    "recovery_ms": "Time after the load until every busy session is answered within 25 ms, ms",
}
# Only figures that other processes hardly change, because scale.py does not watch the host.
STATE = [
    "State in memory, MiB",
    "Peak during a snapshot, of the state",
    "Snapshot file, MiB",
    "Snapshot, CPU s",
    "Restart, CPU s",
]


def is_excused(doubts: int, stolen_percent: float | None) -> bool:
    """Whether the work of the disk is the only reason against a run on disk."""
    return doubts == 1 and STOLEN_PERCENT_MAX < (stolen_percent or 0) <= DISK_STOLEN_PERCENT_MAX


def measure(name: str, programs: Path) -> None:
    """Runs a set and saves it, even if it is invalid."""
    checksum = hashlib.sha256((programs / "quorate").read_bytes()).hexdigest()
    scratch = ROOT / "target/figures" / checksum[:8]
    scratch.mkdir(parents=True, exist_ok=True)
    path = [programs, programs / "examples", ROOT / "tools/peers/target/debug", ROOT / "tools/bench", os.environ["PATH"]]
    environment = os.environ | {"PATH": ":".join(map(str, path))}

    def run(command: str, *more: str) -> list[str]:
        log = scratch / f"{name}.log"
        print(f"{command} > {log}", flush=True)
        words = ["bash", "-c", f'exec {command} "$@"', "bash", *more]
        with log.open("w") as out:
            done = subprocess.run(words, cwd=scratch, env=environment, stdout=out, stderr=out, timeout=PATIENCE_S)
        lines = log.read_text().splitlines()
        # An invalid run exits with 1, and its report has the reason.
        if done.returncode not in (0, 1) or (done.returncode == 1 and name == "state"):
            sys.exit("\n".join([f"the set {name} failed:", *lines[-5:]]))
        return lines

    command = SETS[name]
    result = RUNS / f"{name}.json"
    saved: Json
    if name == "suite":
        file = scratch / "suite/suite.json"
        run(command, *(["--resume"] if file.exists() else []))
        saved = json.loads(file.read_text())
        for step in map(saved["runs"].get, DISK_STEPS):
            if is_excused(len(step["why"]), step["result"]["environment"]["stolen_percent"]):
                step["why"] = []
        file.write_text(json.dumps(saved))
    elif name == "state":
        rows = (re.split(r" {2,}", line) for line in run(command))
        saved = {title[0].upper() + title[1:]: cells for title, *cells in rows if cells}
    elif command.startswith("aeron-cluster"):
        report = json.loads(run(command, "--json", "--bench", str(programs))[-1])
        saved = {"attempts": [kept_rounds(report)]}
        earlier = json.loads(result.read_text()) if result.exists() else {}
        # A repetition adds rounds, so that it cannot replace an unwelcome one.
        if earlier.get("quorate_sha256") == checksum:
            saved["attempts"][:0] = earlier["attempts"]
    else:
        saved = json.loads(run(command, "--json")[-1])
    text = json.dumps({"command": command, "quorate_sha256": checksum} | saved, indent=1)
    RUNS.mkdir(exist_ok=True)
    result.write_text(text.replace(f"{programs}/", "") + "\n")


def kept_rounds(report: Json) -> Json:
    """Reduces the report of aeron-cluster to each figure's valid rounds, and the reasons against the others."""

    def counts(conditions: Json) -> bool:
        is_on_disk = report["settings"]["durability"] != "memory/memory"
        return not conditions["doubts"] or (is_on_disk and is_excused(conditions["doubts"], conditions["stolen_percent"]))

    saved = {"settings": report["settings"], "lost_percent": report["lost_percent"], "left_out": report["why"]}
    for key, figure in report.items():
        if isinstance(figure, dict) and "ratio" in figure:
            rounds = zip(figure["rounds"], figure["conditions"], strict=True)
            kept = [pair for pair, conditions in rounds if all(pair) and counts(conditions)]
            saved[key] = {"client": figure["client"], "rounds": kept}
    return saved


def read_runs() -> dict[str, Json]:
    runs = {name: json.loads((RUNS / f"{name}.json").read_text()) for name in SETS}
    for name, run in runs.items():
        parts = run["runs"].values() if name == "suite" else [run]
        why = [reason for part in parts for reason in part.get("why", [])]
        if run["quorate_sha256"] != runs["suite"]["quorate_sha256"]:
            why.append("it is from another build than the set suite")
        if why:
            sys.exit(f"measure the set {name} again: {'; '.join(why)}")
    return runs


def rounded(figure: float) -> str:
    """At most three significant digits, as in the suite's table."""
    return f"{figure:.1f}" if 0 < figure < 10 else f"{float(f'{figure:.3g}'):,.0f}"


def with_range(values: list[float], digits: int) -> str:
    return f"{median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def table(head: list[str], rows: Iterable[list[str]]) -> str:
    lines = [f"| {' | '.join(row)} |\n" for row in [head, *rows]]
    lines.insert(1, "|---|" + "---:|" * (len(head) - 1) + "\n")
    return "".join(lines)


def comparison(runs: dict[str, Json], rows: list[tuple[str, str, str]]) -> str:
    def cells(title: str, name: str, key: str) -> list[str]:
        attempts = [attempt for attempt in runs[name]["attempts"] if key in attempt]
        rounds = [pair for attempt in attempts for pair in attempt[key]["rounds"]]
        tried = sum(attempt["settings"]["rounds"] for attempt in attempts)
        if len(rounds) < VALID_ROUNDS_MIN:
            sys.exit(f"measure the set {name} again: {key} has {len(rounds)} valid rounds, and needs {VALID_ROUNDS_MIN}")
        unit = "/s" if "per_second" in key else " µs"
        aeron = rounded(median(other for _, other in rounds)) + unit
        ratios = [own / other for own, other in rounds]
        digits = 3 if min(ratios) < 0.01 else 2
        return [title, aeron, with_range(ratios, digits), f"{len(rounds)} of {tried}"]

    return table(["Commands", "Aeron", "Quorate, of Aeron", "Valid rounds"], (cells(*row) for row in rows))


def suite_table(programs: Path, *options: str) -> str:
    words = [str(programs / "quorate-bench"), "suite", "--from", str(RUNS), *options]
    done = subprocess.run(words, capture_output=True, encoding="utf-8", timeout=PATIENCE_S)
    if done.returncode not in (0, 1):
        sys.exit(f"`{' '.join(words)}` failed: {done.stderr}")
    return done.stdout


def tables(programs: Path) -> dict[str, str]:
    runs = read_runs()
    stages = runs["suite"]["runs"]["stages"]["result"]["stages_us"]["commit"]
    loads = {"1,000 sessions": runs["sessions"]["cases"][0], "`payments`": runs["payments"]["loads"][0]["service"]}
    overload = [runs["overload"]["without_deadline"], runs["overload"]["with_deadline"]]
    commands = "".join(f"{run['command']}\n" for run in runs.values())
    return {
        "suite": suite_table(programs, "--parts", "memory,disk,exchange,failover"),
        "whole-suite": suite_table(programs),
        "stages": table(
            ["Stage", *(f"`{stage}`" for stage in STAGES)],
            [["p50, µs", *(rounded(stages[stage]["p50"]) for stage in STAGES)]],
        ),
        "loads": table(
            ["Load", "Commands per second", "p50, µs", "p99, µs"],
            ([title, *(rounded(load[key]) for key in ["per_second", "p50_us", "p99_us"])] for title, load in loads.items()),
        ),
        "overload": table(
            ["Figure", "Without a deadline", "With a deadline of 1 second"],
            ([title, *(rounded(series[key]) for series in overload)] for key, title in OVERLOAD.items()),
        ),
        "state": table(["Entries", *runs["state"]["Accounts"]], ([title, *runs["state"][title]] for title in STATE)),
        "aeron": comparison(runs, HEADLINE),
        "aeron-rates": comparison(runs, RATES),
        "aeron-latency": comparison(runs, LATENCIES),
        "commands": f"```text\n{commands}```\n",
    }


def changed_pages(programs: Path) -> dict[str, str]:
    """The new text of each page that differs from the saved runs."""
    texts = tables(programs)
    changed = {}
    for page, names in PAGES.items():
        text = (ROOT / page).read_text(encoding="utf-8")
        for name in names:
            found = re.search(f"<!-- {name} -->\n(.*?)<!-- /{name} -->", text, re.DOTALL)
            if found is None:
                sys.exit(f"{page}: add the lines <!-- {name} --> and <!-- /{name} --> where the table belongs")
            if found[1] != texts[name]:
                text = text[: found.start(1)] + texts[name] + text[found.end(1) :]
                changed[page] = text
    return changed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["measure", "write", "check"])
    parser.add_argument("--only", nargs="+", choices=SETS, default=SETS, help="measure only these sets")
    parser.add_argument("--programs", type=Path, default=ROOT / "target/release", help="the directory of quorate-bench")
    args = parser.parse_args()
    programs = args.programs.resolve()
    if not (programs / "quorate-bench").is_file():
        parser.error(f"{programs} has no quorate-bench; run `cargo build --release`, or pass --programs")
    if args.action == "measure":
        for name in args.only:
            measure(name, programs)
    elif args.action == "write":
        for page, text in changed_pages(programs).items():
            (ROOT / page).write_text(text, encoding="utf-8")
    elif changed := changed_pages(programs):
        sys.exit(f"the tables of {', '.join(changed)} differ from the saved runs; run `tools/bench/figures.py write`")


if __name__ == "__main__":
    main()
