"""Run these tests with .ci/clients-test, which installs the library and the wheel outside the checkout."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import textwrap
import threading
import time
from pathlib import Path

import pytest

from cluster import PATIENCE_S, Cluster

ROOT = Path(__file__).resolve().parents[3]
QUORATE = Path(os.environ["QUORATE_PROGRAM"])
# Small nodes that start fast, and timeouts with which a busy host causes no election and ends no session.
SETTINGS = [
    "group.sessions_max=64",
    "group.reply_bytes_total=4194304",
    "group.session_reply_bytes=2097152",
    "timing.leader_timeout_ms=2000",
    "timing.session_timeout_min_ms=60000",
    "disk.stall_ms=30000",
    "threads.idle=park",
]


def start(directory, service, *settings):
    return Cluster(QUORATE, directory, service, [*SETTINGS, *settings])


@pytest.fixture
def fresh(tmp_path):
    """A sequencer that the test may damage."""
    with start(tmp_path, "sequencer") as cluster:
        yield cluster


@pytest.fixture
def fresh_with_tls(tmp_path):
    """Not for valgrind, which reports the AES-GCM tags from ring's assembly code as uninitialised."""
    with start(tmp_path, "sequencer", "output.tls=true") as cluster:
        yield cluster


@pytest.fixture(scope="session")
def sequencer(tmp_path_factory):
    with start(tmp_path_factory.mktemp("sequencer"), "sequencer") as cluster:
        yield cluster


@pytest.fixture(scope="session")
def book(tmp_path_factory):
    """A service that rejects malformed commands."""
    with start(tmp_path_factory.mktemp("book"), "book", "group.command_bytes_max=4096") as cluster:
        yield cluster


@pytest.fixture(scope="session")
def distant(tmp_path_factory):
    """A sequencer whose replies take longer than a program's exit."""
    with start(tmp_path_factory.mktemp("distant"), "sequencer", "faults.delay_ms=20") as cluster:
        yield cluster


def start_example(name, tmp_path_factory):
    return Cluster(QUORATE.parent / "examples" / name, tmp_path_factory.mktemp(name), "", SETTINGS)


@pytest.fixture(scope="session")
def ledger(tmp_path_factory):
    """A typed service."""
    with start_example("ledger", tmp_path_factory) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def orders(tmp_path_factory):
    """A typed service with enums, UUIDs and times."""
    with start_example("orders", tmp_path_factory) as cluster:
        yield cluster


@contextlib.contextmanager
def frozen(cluster):
    """Stops all nodes, so that nothing is answered until the block ends."""
    for process in cluster.processes:
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
    try:
        yield
    finally:
        for process in cluster.processes:
            process.send_signal(signal.SIGCONT)


def python(source):
    """The command that runs `source`, in which `config` is a patient configuration."""
    imports = "import asyncio, os, signal, sys, threading, time, quorate"
    config = f"config = quorate.Config('client.toml', timeout={PATIENCE_S})"
    return [sys.executable, "-c", f"{imports}\n{config}\n{textwrap.dedent(source)}"]


def code_blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```$", (ROOT / "docs/how-to" / page).read_text(), re.M | re.S)


def eventually(condition):
    deadline = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return result


def wait_for_deadlines(cluster):
    """The leader logs their feature level once all members run."""
    eventually(lambda: json.loads(cluster.run("status", "--json", node=cluster.leader()))["words"]["feature_level"] >= 8)


def run_through_crash(cluster, command, **options):
    """Runs a program that prints "stop" and then "kill", and waits for a line on stdin after each.

    The leader is stopped at the first word and killed at the second, so the requests between them are certain to
    be unanswered when it dies. One more line names a surviving node's data directory.
    """
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with subprocess.Popen(command, cwd=cluster.directory, **pipes, **options) as program:
        watchdog = threading.Timer(4 * PATIENCE_S, program.kill)
        watchdog.start()
        try:
            assert program.stdout.readline() == "stop\n"
            leader = cluster.leader()
            cluster.processes[leader].send_signal(signal.SIGSTOP)
            os.waitpid(cluster.processes[leader].pid, os.WUNTRACED)
            program.stdin.write("\n")
            assert program.stdout.readline() == "kill\n"
            cluster.kill(leader)
            program.stdin.write(f"\ngroup/node-{(leader + 1) % 3}\n")
            assert program.wait() == 0
        finally:
            watchdog.cancel()
            program.kill()


def assert_applied_once(cluster, count):
    """Reads the service's output with the command line, independently of the bindings under test."""
    lines = cluster.run("subscribe", "--stream=commands", "--from=1", "--no-follow", node=cluster.leader()).splitlines()
    assert [re.search(r"command-\d+", line)[0] for line in lines] == [f"command-{n}" for n in range(count)]


def pytest_terminal_summary(terminalreporter):
    """Prints the totals as cargo does, for the last line of .ci/run."""
    passed, failed, errors = (len(terminalreporter.stats.get(key, [])) for key in ("passed", "failed", "error"))
    terminalreporter.write_line(f"test result: clients. {passed} passed; {failed + errors} failed;")
