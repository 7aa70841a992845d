#!/usr/bin/env python3
"""Measures the published figures, and writes the manual's tables from the runs that are saved in tools/bench/runs.

A table stands between the lines <!-- NAME --> and <!-- /NAME --> of a page. docs/internals/measuring.md has the steps.
"""

import argparse
import hashlib
import json
import os
import re
import shutil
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
    "README.md": ["suite"],
    "docs/how-to/size-a-cluster.md": ["state"],
    "docs/reference/performance.md": [
        "whole-suite",
        "stages",
        "tails",
        "loads",
        "overload",
        "builds",
        "disk-latency",
        "aeron-rates",
        "aeron-latency",
        "commands",
    ],
}
VALID_ROUNDS_MIN = 3
PATIENCE_S = 900
# As in quorate-bench.
STOLEN_PERCENT_MAX = 5

SUITE = "quorate-bench suite --out suite --rounds 3"
AERON = "aeron-cluster --kills 0 --warm-up 8 --trial-seconds 0.2"
GUIDED = "--guided guided/quorate"
# The shell commands of each set.
SETS = {
    "suite": [f"{SUITE} --parts memory,stages,exchange,failover --seconds 4", f"{SUITE} --parts disk --seconds 7 --resume"],
    "tails": ["tails.py quorate quorate-bench"],
    "sessions": [
        "quorate-bench capacity --dir /dev/shm --rounds 3 --no-floor --payloads 288 --credential"
        " --gateway --sessions 1000 --active 1000 --in-flight 1"
    ],
    "payments": [
        "quorate-bench service --dir /dev/shm --rounds 3 --seconds 2 --durability memory --program $(which payments)"
        " --subscribe paid --setup <(workload accounts) --input <(workload transfers)"
    ],
    "overload": ["quorate-bench overload --dir /dev/shm --command-us 500 --seconds 9 --timeout 4"],
    "state": ["scale.py payments --accounts 1000000,3000000"],
    "steady": [f"{AERON} --rounds 3 --configuration draining {GUIDED} --loads steady,single --seconds 3.5"],
    "disk-latency": [f"{AERON} --rounds 5 --configuration archive-thread {GUIDED} --leader-disk --loads single --seconds 1"],
    "loopback": [
        f"{AERON} --rounds 4 --configuration draining --loads single,curve,sizes,packed --rates 10000 --sizes 32,1024,4096"
    ],
    "disk": [f"{AERON} --rounds 4 --configuration archive-thread --leader-disk --loads sizes --sizes 288 --seconds 1"],
    "ethernet": [f"{AERON} --rounds 4 --configuration draining --namespaces --loads sizes --sizes 288,1024"],
    "gro": [f"{AERON} --rounds 4 --configuration draining --gro --loads sizes --sizes 288"],
    "loss": [f"{AERON} --rounds 4 --configuration repair --loss 1 --loads curve --rates 10000 --seconds 1.5"],
    "lone-loss": [f"{AERON} --rounds 4 --configuration heartbeats --loss 1 --loads single --seconds 2.5"],
}

# The rows of the comparison with Aeron: the conditions, the set, and the figure's key.
BUILDS = [
    ("288 bytes at the full rate, plain", "steady", "steady_per_second"),
    ("288 bytes at the full rate, guided", "steady", "guided_steady_per_second"),
    ("p50, one at a time, plain", "steady", "p50_us"),
    ("p50, one at a time, guided", "steady", "guided_p50_us"),
]
RATES = [
    ("288 bytes, with only the leaders on disk", "disk", "per_second_of_288"),
    ("288 bytes, in Ethernet's packets with receive offload", "gro", "per_second_of_288"),
    ("288 bytes, in Ethernet's packets without it", "ethernet", "per_second_of_288"),
    ("1 KiB, in Ethernet's packets without it", "ethernet", "per_second_of_1024"),
    ("32 bytes", "loopback", "per_second_of_32"),
    ("32 bytes, which Aeron's application packs by hand", "loopback", "packed_per_second"),
    ("1 KiB", "loopback", "per_second_of_1024"),
    ("4 KiB", "loopback", "per_second_of_4096"),
]
LATENCIES = [
    ("p50, one at a time", "loopback", "p50_us"),
    ("p99, one at a time", "loopback", "p99_us"),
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


def gather_programs(plain: Path, scratch: Path) -> None:
    """Puts the programs that the packages have into one directory, because `quorate-bench` runs the `quorate` beside it."""
    shipped = scratch / "guided"
    shipped.mkdir(parents=True)
    for program in [plain.parent / "guided/quorate", plain / "quorate-bench", plain / "quorate-log"]:
        shutil.copy(program, shipped)
    (shipped / "examples").symlink_to(plain / "examples")


def measure(name: str, programs: Path) -> None:
    """Runs a set and saves it, even if it is invalid."""
    checksum = hashlib.sha256((programs.parent / "guided/quorate").read_bytes()).hexdigest()
    scratch = ROOT / "target/figures" / checksum[:8]
    if not scratch.exists():
        gather_programs(programs, scratch)
    # Only the comparisons of the two builds run the plain one.
    if GUIDED not in SETS[name][0]:
        programs = scratch / "guided"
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

    command = SETS[name][0]
    result = RUNS / f"{name}.json"
    saved: Json
    if name == "suite":
        file = scratch / "suite/suite.json"
        for part in SETS[name]:
            run(part.removesuffix(" --resume"), *(["--resume"] if file.exists() else []))
        saved = json.loads(file.read_text())
    elif name == "state":
        rows = (re.split(r" {2,}", line) for line in run(command))
        saved = {title[0].upper() + title[1:]: cells for title, *cells in rows if cells}
    elif command.startswith("aeron-cluster"):
        report = json.loads(run(command, "--json", "--bench", str(programs))[-1])
        saved = {"attempts": [kept_rounds(report, keeps_stolen=name == "disk-latency")]}
        earlier = json.loads(result.read_text()) if result.exists() else {}
        # A repetition adds rounds, so that it cannot replace an unwelcome one.
        if earlier.get("quorate_sha256") == checksum:
            saved["attempts"][:0] = earlier["attempts"]
    else:
        saved = json.loads(run(command, "--json")[-1])
    text = json.dumps({"commands": SETS[name], "quorate_sha256": checksum} | saved, indent=1)
    RUNS.mkdir(exist_ok=True)
    result.write_text(text.replace(f"{programs}/", "") + "\n")


def kept_rounds(report: Json, keeps_stolen: bool) -> Json:
    """Reduces the report of aeron-cluster to each figure's valid rounds, and the reasons against the others.

    With `keeps_stolen`, a round also counts if the hypervisor's share of the time is the only reason against it.
    """

    def counts(conditions: Json) -> bool:
        is_excused = keeps_stolen and (conditions["stolen_percent"] or 0) > STOLEN_PERCENT_MAX
        return bool(conditions["doubts"] == int(is_excused))

    saved = {"settings": report["settings"], "lost_percent": report["lost_percent"], "left_out": report["why"]}
    for key, figure in report.items():
        if isinstance(figure, dict) and "ratio" in figure:
            kept = [it for it in zip(figure["rounds"], figure["conditions"], strict=True) if all(it[0]) and counts(it[1])]
            saved[key] = {"client": figure["client"], "rounds": [it[0] for it in kept]}
            if keeps_stolen:
                saved[key]["conditions"] = [it[1] for it in kept]
    return saved


def read_runs() -> dict[str, Json]:
    runs = {name: json.loads((RUNS / f"{name}.json").read_text()) for name in SETS}
    for name, run in runs.items():
        # The suite's own table withholds the figures of an invalid run, but these two are also read here.
        parts = [run["runs"]["stages"], run["runs"]["disk-rate"]] if name == "suite" else [run]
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
        medians = [rounded(median(values)) + unit for values in zip(*rounds, strict=True)]
        ratios = [own / other for own, other in rounds]
        digits = 3 if min(ratios) < 0.01 else 2
        return [title, *medians, with_range(ratios, digits), f"{len(rounds)} of {tried}"]

    return table(["Commands", "Quorate", "Aeron", "Ratio, and its range", "Valid rounds"], (cells(*row) for row in rows))


def disk_latency(run: Json) -> str:
    def cells(title: str, key: str) -> list[str]:
        rounds = [it for one in run["attempts"] for it in zip(one[key]["rounds"], one[key]["conditions"], strict=True)]
        if len(rounds) < VALID_ROUNDS_MIN:
            sys.exit(f"measure the set disk-latency again: {key} has {len(rounds)} rounds, and needs {VALID_ROUNDS_MIN}")
        of_bare = [own * conditions["bare_disk_per_second"] / 1e6 for (own, _), conditions in rounds]
        of_aeron = [own / other for (own, other), _ in rounds]
        stolen = [conditions["stolen_percent"] for _, conditions in rounds]
        p50 = rounded(median(own for (own, _), _ in rounds))
        return [title, f"{p50} µs", with_range(of_bare, 2), with_range(of_aeron, 2), with_range(stolen, 1)]

    head = ["Build", "p50", "Ratio to a bare sync", "Ratio to Aeron", "Stolen CPU time, %"]
    return table(head, [cells("Plain", "p50_us"), cells("Guided", "guided_p50_us")])


def suite_table(programs: Path, *options: str) -> str:
    words = [str(programs / "quorate-bench"), "suite", "--from", str(RUNS), *options]
    done = subprocess.run(words, capture_output=True, encoding="utf-8", timeout=PATIENCE_S)
    if done.returncode not in (0, 1):
        sys.exit(f"`{' '.join(words)}` failed: {done.stderr}")
    return done.stdout


def tables(programs: Path) -> dict[str, str]:
    runs = read_runs()
    stages = runs["suite"]["runs"]["stages"]["result"]["stages_us"]["commit"]
    rate = rounded(runs["suite"]["runs"]["disk-rate"]["result"]["cases"][0]["per_second"])
    on_disk = f"With `disk/memory` a commit also waits for the leader's `fdatasync`, and the command rate is then {rate}.\n"
    loads = {"1,000 sessions": runs["sessions"]["cases"][0], "`payments`": runs["payments"]["loads"][0]["service"]}
    overload = [runs["overload"]["without_deadline"], runs["overload"]["with_deadline"]]
    commands = "".join(f"{command}\n" for run in runs.values() for command in run["commands"])
    return {
        "suite": suite_table(programs, "--parts", "memory,exchange,failover") + on_disk,
        "whole-suite": suite_table(programs, "--parts", "memory,stages,exchange,failover") + on_disk,
        "stages": table(
            ["Stage", *(f"`{stage}`" for stage in STAGES)],
            [["p50, µs", *(rounded(stages[stage]["p50"]) for stage in STAGES)]],
        ),
        "tails": table(
            ["Commands per second", "When", "p50, µs", "p99, µs", "p99.9, µs"],
            (
                [f"{row['rate']:,}", row["when"], *(rounded(row["us"][key]) for key in ["p50", "p99", "p99_9"])]
                for row in runs["tails"]["rows"]
            ),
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
        "builds": comparison(runs, BUILDS),
        "disk-latency": disk_latency(runs["disk-latency"]),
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
        if not (programs.parent / "guided/quorate").is_file():
            parser.error(f"{programs.parent} has no guided/quorate; run `tools/package/guide`")
        for name in args.only:
            measure(name, programs)
    elif args.action == "write":
        for page, text in changed_pages(programs).items():
            (ROOT / page).write_text(text, encoding="utf-8")
    elif changed := changed_pages(programs):
        sys.exit(f"the tables of {', '.join(changed)} differ from the saved runs; run `tools/bench/figures.py write`")


if __name__ == "__main__":
    main()
