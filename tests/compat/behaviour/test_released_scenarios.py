"""The last release's client scenarios and their drivers, unedited, run against this build's nodes and libraries.

Run them with .ci/java-test. QUORATE_RELEASE names the commit of another release.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

ROOT = Path(__file__).resolve().parents[3]
SCENARIOS = "tools/clients/scenarios"
SOURCES = [SCENARIOS, "tools/clients/bench/cluster.py"]
DEADLINE_S = 1800


def listed(name):
    return [line for line in (ROOT / "tests/compat" / name).read_text().splitlines() if not line.startswith("#")]


def run(*command):
    return subprocess.check_output(command, cwd=ROOT, text=True, timeout=DEADLINE_S)


def rust_libraries():
    """Yields the compiler flags that name the libraries of today's Rust driver."""
    build = ["cargo", "build", "--locked", "--manifest-path=tools/clients/Cargo.toml", "--example=scenario_driver"]
    for message in map(json.loads, run(*build, "--message-format=json").splitlines()):
        for file in map(Path, message.get("filenames", [])):
            if file.suffix == ".rlib":
                yield f"--extern={message['target']['name']}={file}"
                yield f"-Ldependency={file.parent}"


def build_drivers(release, drivers):
    sources = release / SCENARIOS
    library = Path(os.environ["QUORATE_DRIVERS"]) / "libquorate.so.0"
    headers = release / "tools/clients/include"
    drivers.mkdir()
    run("rustc", "--edition=2021", "--cap-lints=allow", sources / "driver.rs", "-o", drivers / "rust", *rust_libraries())
    run("cc", f"-I{headers}", sources / "driver.c", library, f"-Wl,-rpath,{library.parent}", "-o", drivers / "c")
    run("javac", "-cp", os.environ["QUORATE_JAR"], "-d", drivers, sources / "Driver.java")


def test_released_scenarios_differ_only_by_listed_corrections(tmp_path_factory):
    commit = os.environ.get("QUORATE_RELEASE", listed("last-release/commit.txt")[0])
    corrections = [line.split(maxsplit=2) for line in listed("corrections.txt")]
    corrected = {name for release, name, _reason in corrections if release == commit and name.startswith("test_")}
    if not corrected and not run("git", "diff", "--name-only", commit, "--", *SOURCES):
        pytest.skip(f"today's scenarios, which this run includes, are those of {commit}")

    # The paths are short, because they will hold the nodes' Unix sockets.
    release = tmp_path_factory.mktemp("r")
    run("git", "archive", "--output", release / "source.tar", commit, *SOURCES, "tools/clients/include")
    run("tar", "-xf", release / "source.tar", "-C", release)
    build_drivers(release, release / "drivers")
    command = [sys.executable, "-m", "pytest", "--basetemp=t", "--junit-xml=results.xml", SCENARIOS]
    environment = os.environ | {"QUORATE_DRIVERS": str(release / "drivers")}
    done = subprocess.run(command, cwd=release, env=environment, timeout=DEADLINE_S)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)

    # A case has a child element if it failed or was skipped.
    cases = ElementTree.parse(release / "results.xml").iter("testcase")
    assert {case.get("name") for case in cases if len(case) > 0} == corrected
