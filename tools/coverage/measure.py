#!/usr/bin/env python3
"""Measure which decision code the simulator's campaigns run.

Fails if a function never ran and has no exemption, or if an exemption is stale.
"""

import argparse
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import exemptions
import report

ROOT = Path(__file__).resolve().parents[2]
HERE = ROOT / "tools/coverage"
TARGET = ROOT / "target/coverage"
PROGRAM = TARGET / "sim/quorate-sim"
PROFILES = TARGET / "profiles"
STEPS = ["build", "run", "report"]


def output_of(*command: str | Path) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def llvm_folder() -> Path:
    """The folder with llvm-profdata and llvm-cov. Only the compiler's own LLVM version reads its profiles."""
    version = output_of("rustc", "-vV").partition("LLVM version: ")[2].strip()
    wanted = f"LLVM version {version.partition('.')[0]}."
    of_rustup = Path(output_of("rustc", "--print", "target-libdir").strip()).parent / "bin"
    for folder in [of_rustup, *map(Path, os.get_exec_path())]:
        has_both = all((folder / tool).is_file() for tool in ["llvm-profdata", "llvm-cov"])
        if has_both and wanted in output_of(folder / "llvm-cov", "--version"):
            return folder
    sys.exit(
        f"llvm-profdata and llvm-cov of LLVM {version} are missing. Run `rustup component add llvm-tools`, "
        f"or install conda-forge's llvm-tools={version} and add its bin folder to PATH."
    )


def build() -> None:
    settings = {
        "CARGO_TARGET_DIR": str(TARGET),
        "RUSTC_WORKSPACE_WRAPPER": str(HERE / "instrument"),
        # The build script is instrumented too, and would leave its profile among the sources.
        "LLVM_PROFILE_FILE": str(TARGET / "build.profraw"),
    }
    subprocess.run(["cargo", "simulator"], cwd=ROOT, env=os.environ | settings, check=True)


def simulate(flags: str, profile: Path) -> str:
    command = [str(PROGRAM), "simulate", *flags.split()]
    settings = {"LLVM_PROFILE_FILE": str(profile)}
    done = subprocess.run(command, env=os.environ | settings, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{done.stdout}{done.stderr}quorate-sim simulate {flags} failed with exit code {done.returncode}")
    return done.stdout


def run_campaign(line: str) -> None:
    name, _, flags = line.partition(" ")
    # The counters are not atomic, so a process has only one thread.
    simulate(f"--jobs 1 {flags}", PROFILES / f"{name}.profraw")
    print(f"ran {name}", flush=True)


def run_campaigns(jobs: int) -> None:
    shutil.rmtree(PROFILES, ignore_errors=True)
    PROFILES.mkdir(parents=True)
    campaigns = simulate("--campaigns", TARGET / "list.profraw").splitlines()
    with ThreadPoolExecutor(jobs) as pool:
        list(pool.map(run_campaign, campaigns))


def merged_lcov(llvm: Path) -> str:
    profiles = sorted(PROFILES.glob("*.profraw"))
    if not profiles:
        sys.exit(f"{PROFILES} has no profiles; the step `run` writes them")
    merged = TARGET / "campaigns.profdata"
    output_of(llvm / "llvm-profdata", "merge", "--sparse", "--output", merged, *profiles)
    lcov = output_of(llvm / "llvm-cov", "export", "--format=lcov", f"--instr-profile={merged}", PROGRAM)
    (TARGET / "campaigns.lcov").write_text(lcov)
    return lcov


def step(name: str) -> str:
    if name not in STEPS:
        raise argparse.ArgumentTypeError(f"expected one of {', '.join(STEPS)}")
    return name


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steps", nargs="*", type=step, help="build, run or report (default: all three)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="campaigns that run at once")
    args = parser.parse_args()
    steps = args.steps or STEPS
    # Both can fail, so they come before the long steps.
    llvm = llvm_folder()
    exempt = exemptions.read(HERE / "exemptions.txt")
    if "build" in steps:
        build()
    if "run" in steps:
        run_campaigns(max(args.jobs, 1))
    if "report" in steps:
        return 0 if report.judge(report.read_lcov(merged_lcov(llvm), ROOT), exempt) else 1
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error.cmd[0]} failed with exit code {error.returncode}")
