#!/usr/bin/env python3
"""Compare the Java clients with the Rust clients, in alternating rounds on one group of three nodes.

`polled` is PolledClient beside UdpClient, and `shared` is Client beside quorate::Client.
Latency has one in flight. Throughput is that of the median burst of 32 windows. Each ratio is Java to Rust, and the
median of the rounds' ratios. Build the jar first, with `mvn package` and the same profile.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))
from cluster import DATA_DIR, Cluster

HERE = Path(__file__).resolve().parent
PACKAGE = HERE.parents[1]
# It bounds the space that the logs take.
SETTINGS = [f"retention.size_bytes={256 << 20}"]


def build(profile: str, jar: Path, directory: str) -> dict[str, list[str]]:
    target = Path(os.environ.get("CARGO_TARGET_DIR", PACKAGE / "target")).absolute()
    cargo = ["cargo", "build", "--locked", "--example=java_reference", f"--profile={profile}", f"--target-dir={target}"]
    subprocess.run([*cargo, f"--manifest-path={PACKAGE}/Cargo.toml"], check=True)
    subprocess.run(["javac", "-cp", jar, "-d", directory, HERE / "Benchmark.java"], check=True)
    return {
        "rust": [f"{target}/{'debug' if profile == 'dev' else profile}/examples/java_reference"],
        "java": ["java", "--enable-native-access=ALL-UNNAMED", "-cp", f"{jar}:{directory}", "Benchmark"],
    }


def median_ns(program: "subprocess.Popen[str]", instruction: str, seconds: float) -> int:
    assert program.stdin and program.stdout
    print(instruction, int(seconds * 1e9), file=program.stdin, flush=True)
    return int(program.stdout.readline() or sys.exit(f"{program.args!r} has failed"))


def compare(programs: dict[str, "subprocess.Popen[str]"], client: str, commands: int, options: argparse.Namespace) -> None:
    instruction = f"{client} {options.window} {commands} {options.bytes}"
    # Warms up the JIT compiler.
    median_ns(programs["java"], instruction, 8 * options.seconds)
    figures: dict[str, list[float]] = {name: [] for name in programs}
    for number in range(options.rounds):
        for name in sorted(programs, reverse=number % 2 == 1):
            time_ns = median_ns(programs[name], instruction, options.seconds)
            figures[name].append(time_ns / 1000 if commands == 1 else commands * 1e9 / time_ns)
    ratios = [java / rust for java, rust in zip(figures["java"], figures["rust"], strict=True)]
    summary = {name: median(values) for name, values in figures.items()}
    summary |= {"ratio": median(ratios), "ratio_min": min(ratios), "ratio_max": max(ratios)}
    label = {"client": client, "measure": "p50_us" if commands == 1 else "commands_per_s"}
    print(json.dumps(label | {key: round(value, 3) for key, value in summary.items()}), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--quorate", default="quorate", help="the node program")
    parser.add_argument("--profile", default="release", choices=["release", "dev"], help="how to build the Rust client")
    parser.add_argument("--rounds", type=int, default=11, help="rounds per client and measure")
    parser.add_argument("--seconds", type=float, default=0.2, help="length of a round")
    parser.add_argument("--window", type=int, default=256, help="commands in flight, for throughput")
    parser.add_argument("--bytes", type=int, default=32, help="size of a command")
    parser.add_argument("--dir", default=DATA_DIR, help="where the nodes keep their data")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the nodes")
    options = parser.parse_args()
    if min(options.rounds, options.seconds, options.window, options.bytes) <= 0:
        parser.error("--rounds, --seconds, --window and --bytes must be positive")
    if (quorate := shutil.which(options.quorate)) is None:
        parser.error(f"cannot find the program {options.quorate}; pass --quorate PATH")
    if (jar := max(HERE.parent.glob("target/quorate-*.jar"), key=os.path.getmtime, default=None)) is None:
        parser.error(f"there is no jar; run `mvn package` in {HERE.parent}")

    with ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir))
        commands = build(options.profile, jar, directory)
        cluster = Cluster(Path(quorate).absolute(), Path(directory).absolute(), "echo", [*SETTINGS, *options.set])
        file = str(stack.enter_context(cluster).client_file)
        programs = {}
        for name, command in commands.items():
            program = subprocess.Popen([*command, file], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            programs[name] = stack.enter_context(program)
        for client in ["polled", "shared"]:
            compare(programs, client, 1, options)
            compare(programs, client, 32 * options.window, options)


if __name__ == "__main__":
    main()
