"""Runs the JUnit tests and whole programs against the jar, on each JDK. Run them with .ci/java-test."""

import json
import os
import re
import socket
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import pytest
from drivers import stored_stream
from faults import QUORATE, SETTINGS, FaultyCluster

from cluster import NODES, PATIENCE_S

PACKAGE = Path(__file__).resolve().parents[1]
JAR = os.environ["QUORATE_JAR"]
TESTS = ["-cp", f"{JAR}:{PACKAGE}/target/test-classes:{PACKAGE}/target/dependency/*"]
# Without the optimising compiler, no escape analysis hides an allocation.
FLAGS = ["-Xcheck:jni", "-XX:TieredStopAtLevel=1", "--enable-native-access=ALL-UNNAMED"]


@pytest.fixture(params=os.environ["QUORATE_JDKS"].split(":"), ids=os.path.basename)
def java(request):
    return [f"{request.param}/bin/java", *FLAGS]


@pytest.fixture(scope="module")
def sequencer(tmp_path_factory):
    settings = ["output.tls=true", "timing.session_timeout_min_ms=4000"]
    with FaultyCluster(tmp_path_factory.mktemp("sequencer"), *settings) as nodes:
        nodes.administer("identity", "issue", "revoked", "--dir", str(nodes.directory))
        nodes.administer("identity", "revoke", "revoked")
        yield nodes


@pytest.fixture(scope="module")
def ledger(tmp_path_factory):
    with FaultyCluster(tmp_path_factory.mktemp("ledger"), program=QUORATE.parent / "examples/ledger", service="") as nodes:
        nodes.administer("identity", "issue", "desk", "--dir", str(nodes.directory))
        (nodes.directory / "desk").mkdir()
        (nodes.directory / "desk/client.toml").write_text(nodes.client_file.read_text())
        yield nodes


def run(command, cluster, status=0):
    """The programs find the client file in their directory, and the nodes to freeze in their environment."""
    environment = {**os.environ, "NODE_PROCESSES": " ".join(str(node.pid) for node in cluster.processes)}
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    try:
        done = subprocess.run(command, cwd=cluster.directory, env=environment, timeout=5 * PATIENCE_S, **pipes)
    finally:
        for node in NODES:
            cluster.thaw(node)
    print(done.stdout)
    assert done.returncode == status
    assert not re.search("WARNING in native|WARNING: JNI|handler modified", done.stdout)
    return done.stdout


def applied(cluster, prefix):
    return [text.removeprefix(prefix) for _, _, text in stored_stream(cluster) if text and text.startswith(prefix)]


@pytest.mark.parametrize("ending", ["return", "exit", "action", "hook", "polled"])
def test_exit_without_close_sends_the_commands(java, sequencer, ending, tmp_path):
    output = run([*java, *TESTS, "io.quorate.Program", ending, tmp_path.name], sequencer)
    assert "may not have been applied" not in output and "have failed" not in output
    assert applied(sequencer, f"{tmp_path.name}-") == [str(number) for number in range(200)]


@pytest.mark.parametrize("ending", ["failed", "unhandled", "unanswered"])
def test_exit_reports_the_failures_that_the_program_has_not_seen(java, sequencer, ending):
    output = run([*java, *TESTS, "io.quorate.Program", ending, ""], sequencer)
    # A command that fails during the exit may or may not reach its future.
    assert "futures of 1 command(s) have failed" in output or "warning: 1 command(s) may not have been" in output


def test_expiry_is_reported_and_stops_only_the_client_that_asked(java, tmp_path):
    with FaultyCluster(tmp_path, "timing.leader_timeout_ms=1000", "timing.session_timeout_min_ms=2000") as cluster:
        assert "stopped: SessionExpiredException" in run([*java, *TESTS, "io.quorate.Program", "expiry", ""], cluster)


def test_every_future_ends_after_the_heap_was_full(java, sequencer):
    assert "survived" in run([*java, "-Xmx16m", "-XX:+UseSerialGC", *TESTS, "io.quorate.FullHeap"], sequencer)


def test_closing_releases_the_class_loader_and_keeps_the_warning(java, ledger):
    output = run([*java, *TESTS, "io.quorate.Redeploy"], ledger)
    assert "collected" in output and "futures of 1 command(s) have failed" in output


def test_polled_commands_are_applied_once_through_a_leader_crash(java, tmp_path):
    with FaultyCluster(tmp_path) as cluster:
        run([*java, *TESTS, "io.quorate.Program", "crash", "command", str(cluster.processes[cluster.leader()].pid)], cluster)
        assert applied(cluster, "command-") == [str(number) for number in range(200)]


def test_examples_of_the_manual_need_only_the_jar(java, sequencer, tmp_path):
    page = (PACKAGE.parents[2] / "docs/how-to/use-from-java.md").read_text()
    outputs = [r"log entry \d+\n\d+: .*\n", r"(alice: \w+\n)+", r"the last applied command is 1\nReplacedException\n"]
    for program, expected in zip(re.findall(r"^```java\n(import .*?)^```$", page, re.M | re.S), outputs, strict=True):
        (tmp_path / "Example.java").write_text(program)
        output = run([*java, f"-Djava.io.tmpdir={tmp_path}", "-cp", JAR, tmp_path / "Example.java"], sequencer)
        assert re.fullmatch(expected, output)
    assert os.listdir(tmp_path) == ["Example.java"]


def test_installed_library_replaces_an_unusable_temporary_directory(java, sequencer, tmp_path):
    program = [f"-Djava.io.tmpdir={tmp_path}/missing", *TESTS, "io.quorate.Program", "return", ""]
    assert "set -Dquorate.library" in run([*java, *program], sequencer, status=1)
    with zipfile.ZipFile(JAR) as jar:
        [library] = [jar.extract(name, tmp_path) for name in jar.namelist() if name.endswith(".so")]
    assert "differs from" not in run([*java, f"-Dquorate.library={library}", *program], sequencer)
    with open(library, "ab") as file:
        file.write(b"another build")
    assert "differs from the native library" in run([*java, f"-Dquorate.library={library}", *program], sequencer)


@pytest.mark.parametrize("function", ["requestBytesMax", "interfaceVersion"], ids=["no version", "other version"])
def test_installed_library_of_another_release_is_refused(java, sequencer, tmp_path, function):
    source, library = tmp_path / "other.c", tmp_path / "other.so"
    source.write_text(f"int Java_io_quorate_Native_{function}(void) {{ return -1; }}\n")
    subprocess.run(["cc", "-shared", "-fPIC", source, "-o", library], check=True)
    command = [*java, f"-Dquorate.library={library}", *TESTS, "io.quorate.Program", "return", ""]
    assert f"{library} is not the native library of this Quorate release" in run(command, sequencer, status=1)


def test_jar_contains_the_licences():
    with zipfile.ZipFile(JAR) as jar:
        for name in ["LICENSE-APACHE", "LICENSE-MIT"]:
            assert jar.read(f"META-INF/{name}") == (PACKAGE.parents[2] / name).read_bytes()


def test_standby_gateway_example_continues_after_the_primary(java, ledger, tmp_path):
    example = [*java, "-cp", JAR, PACKAGE.parents[1] / "examples/StandbyGateway.java"]
    # The runs on all JDKs share the ledger, so each needs new accounts.
    first = time.time_ns()
    orders = [json.dumps({"Open": {"account": first + number, "balance": 0}}) + "\n" for number in range(3)]

    def gateway(role, journal, name="gateway", code=0):
        arguments = [role, ledger.client_file, f"{name}-{first}", "127.0.0.1:0", f"127.0.0.1:{sink.getsockname()[1]}"]
        options = {"input": "".join(journal), "capture_output": True, "text": True, "timeout": 5 * PATIENCE_S}
        done = subprocess.run([*example, *arguments, tmp_path / "acknowledged"], **options)
        assert done.returncode == code, done.stderr
        return [line for line in done.stdout.splitlines() if re.fullmatch(r"\d+ \d+", line)]

    # The heartbeats go to this socket, so the standby gets none and takes over.
    with socket.socket(type=socket.SOCK_DGRAM) as sink:
        sink.bind(("127.0.0.1", 0))
        assert gateway("primary", orders[:2]) == ["1 0", "2 0"]
        assert gateway("standby", orders) == ["3 0"]
        assert gateway("primary", orders) == []
        assert gateway("primary", orders, name="restarted", code=1) == []


def test_junit(java, sequencer, ledger):
    flags = [f"-Dledger={ledger.client_file}", "--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED"]
    # A virtual thread that waits in native code then stops all others.
    flags += ["-Djdk.virtualThreadScheduler.maxPoolSize=1", "-Djunit.jupiter.execution.timeout.default=120s"]
    selection = ["--select-package=io.quorate", "--include-classname=.*Checks", "--fail-if-no-tests"]
    launcher = ["org.junit.platform.console.ConsoleLauncher", "execute", "--disable-banner", "--disable-ansi-colors"]
    run([*java, *flags, *TESTS, *launcher, *selection], sequencer)


def test_benchmark_reports_both_clients(tmp_path):
    flags = ["--quorate", QUORATE, "--profile=dev", "--rounds=1", "--seconds=0.01", "--window=4", "--dir", tmp_path]
    flags += [f"--set={setting}" for setting in SETTINGS]
    output = subprocess.check_output([sys.executable, PACKAGE / "bench/compare.py", *flags], timeout=5 * PATIENCE_S)
    assert [row["rust"] > 0 and row["java"] > 0 for row in map(json.loads, output.splitlines())] == [True] * 4
