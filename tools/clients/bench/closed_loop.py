#!/usr/bin/env python3
"""Compare the closed-loop latency of the C client with the Rust client's, in alternating rounds on one group.

Each round starts one process per client, which sends 32-byte commands one at a time. The C program links the
installed shared library. The first tenth of each round is warm-up. The ratio is the median of the rounds' ratios.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import tempfile
from pathlib import Path

from cluster import DATA_DIR, Cluster

PACKAGE = Path(__file__).resolve().parent.parent


def build_c(name: str, profile: str, directory: Path) -> Path:
    """Installs the library into `directory`, and links one of this folder's C programs with it."""
    subprocess.run([PACKAGE / "install", "--prefix", directory, "--profile", profile], check=True)
    link = [f"-I{directory}/include", f"-L{directory}/lib", f"-Wl,-rpath,{directory}/lib", "-lquorate"]
    subprocess.run(["cc", "-O2", PACKAGE / f"bench/{name}.c", "-o", directory / name, *link], check=True)
    return directory / name


def build(profile: str, directory: Path) -> dict[str, Path]:
    target = Path(os.environ.get("CARGO_TARGET_DIR", PACKAGE / "target")).absolute()
    cargo = ["cargo", "build", "--locked", "--example=closed_loop", f"--profile={profile}", f"--target-dir={target}"]
    subprocess.run([*cargo, f"--manifest-path={PACKAGE}/Cargo.toml"], check=True)
    folder = "debug" if profile == "dev" else profile
    return {"rust": target / folder / "examples/closed_loop", "c": build_c("closed_loop", profile, directory)}


def p50_us(program: Path, client_file: Path, commands: int) -> float:
    output = subprocess.check_output([program, client_file, str(commands)])
    return statistics.median(map(int, output.split()[commands // 10 :])) / 1000


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--quorate", default="quorate", help="the node program")
    parser.add_argument("--profile", default="release", choices=["release", "dev"], help="how to build the clients")
    parser.add_argument("--rounds", type=positive, default=21, help="rounds per client")
    parser.add_argument("--commands", type=positive, default=10_000, help="commands per round")
    parser.add_argument("--dir", default=DATA_DIR, help="where the nodes keep their data")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the nodes")
    options = parser.parse_args()
    if (quorate := shutil.which(options.quorate)) is None:
        parser.error(f"cannot find the program {options.quorate}; pass --quorate PATH")

    rounds: list[dict[str, float]] = []
    with tempfile.TemporaryDirectory() as built, tempfile.TemporaryDirectory(dir=options.dir) as data:
        programs = build(options.profile, Path(built))
        with Cluster(Path(quorate).absolute(), Path(data).absolute(), "echo", options.set) as cluster:
            for number in range(options.rounds):
                order = sorted(programs, reverse=number % 2 == 1)
                rounds.append({name: p50_us(programs[name], cluster.client_file, options.commands) for name in order})
                print(f"round {number + 1}: p50 of Rust {rounds[-1]['rust']:.1f} us, of C {rounds[-1]['c']:.1f} us")
    ratios = [one["c"] / one["rust"] for one in rounds]
    summary = {f"{name}_p50_us": statistics.median(one[name] for one in rounds) for name in programs}
    summary |= {"c_to_rust": statistics.median(ratios), "c_to_rust_min": min(ratios), "c_to_rust_max": max(ratios)}
    print(json.dumps({key: round(value, 3) for key, value in summary.items()}))


if __name__ == "__main__":
    main()
