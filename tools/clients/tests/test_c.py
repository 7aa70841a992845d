"""The installed C library, from programs that are compiled outside the checkout."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import QUORATE, ROOT, SETTINGS, assert_applied_once, code_blocks, frozen, run_through_crash, wait_for_deadlines

import quorate
from cluster import PATIENCE_S
from gateway_failover import violations

PACKAGE = ROOT / "tools/clients"
PREFIX = Path(os.environ["QUORATE_PREFIX"])
ENVIRONMENT = {**os.environ, "PKG_CONFIG_PATH": f"{PREFIX}/lib/pkgconfig", "LD_LIBRARY_PATH": f"{PREFIX}/lib"}
# A backtrace would make the standard library cache the symbol tables until the process exits.
ENVIRONMENT["RUST_BACKTRACE"] = "0"
VALGRIND = ["valgrind", "-q", "--error-exitcode=9", "--leak-check=full", "--fair-sched=yes"]


def run(command, directory=None, environment=ENVIRONMENT):
    return subprocess.check_output(command, cwd=directory, env=environment, text=True, timeout=4 * PATIENCE_S)


def build(source, package="quorate", compiler=("cc", "-std=c11")):
    flags = shlex.split(run(["pkg-config", "--cflags", "--libs", package]))
    program = source.with_suffix("")
    run([*compiler, "-g", "-Wall", "-Wextra", "-Wpedantic", "-Werror", "-pthread", source, "-o", program, *flags])
    return program


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    return build(Path(shutil.copy(PACKAGE / "tests/client.c", tmp_path_factory.mktemp("c"))))


def test_header_matches_the_source():
    generated = run(["cbindgen", "--quiet", "--config", "cbindgen.toml", "src/lib.rs"], PACKAGE)
    # Versions of cbindgen differ in their spacing.
    assert generated.split() == (PREFIX / "include/quorate.h").read_text().split(), "regenerate it: see cbindgen.toml"


def test_library_exports_what_the_header_declares():
    declared = set(re.findall(r"^\w.*\b(quorate_\w+)\(", (PREFIX / "include/quorate.h").read_text(), re.M))
    exported = run(["nm", "--dynamic", "--defined-only", "--format=just-symbols", PREFIX / "lib/libquorate.so"]).split()
    assert {name for name in exported if name.startswith("quorate_")} == declared | {"quorate_test_panic"}


def test_commands_are_applied_once_through_a_leader_crash_under_valgrind(client, fresh):
    run_through_crash(fresh, [*VALGRIND, client, "failover"], env=ENVIRONMENT)
    assert_applied_once(fresh, 1000)


def test_threads_share_a_session_under_valgrind(client, sequencer):
    run([*VALGRIND, client, "threads"], sequencer.directory)


def test_bad_arguments_give_error_codes_under_valgrind(client, book):
    run([*VALGRIND, client, "bad-arguments"], book.directory)


def test_gateway_batches_local_reads_json_and_queues_under_valgrind(client, ledger):
    run([*VALGRIND, client, "typed"], ledger.directory)


def test_takeover_passes_a_session_between_kinds_of_client_under_valgrind(client, sequencer):
    run([*VALGRIND, client, "take-over"], sequencer.directory)


@pytest.mark.parametrize("case", ["named", "resume", "reused-number", "strict-order", "rare-poll", "start", "fork"])
def test_session_and_subscription_keep_their_guarantees(case, client, sequencer):
    run([client, case], sequencer.directory)


def test_exit_sends_the_commands_of_both_clients(client, distant):
    with quorate.Client(quorate.Config(distant.client_file, timeout=PATIENCE_S)) as observer:
        before = int.from_bytes(observer.query()[:8], "little")
        run([client, "exit"], distant.directory)
        assert int.from_bytes(observer.query()[:8], "little") == before + 3001


def test_late_commands_of_both_clients_expire(client, distant):
    wait_for_deadlines(distant)
    run([client, "deadlines"], distant.directory)


def test_exit_ends_although_another_thread_keeps_sending(client, distant):
    options = {"cwd": distant.directory, "env": ENVIRONMENT, "text": True, "timeout": PATIENCE_S}
    ended = subprocess.run([client, "busy-exit"], capture_output=True, check=True, **options)
    assert 1 <= ended.stderr.count("may not have been applied") <= 2


def test_signal_handler_interrupts_every_wait(client, fresh):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with subprocess.Popen([client, "interrupt"], cwd=fresh.directory, env=ENVIRONMENT, **pipes) as program:
        try:
            assert program.stdout.readline() == "freeze\n"
            with frozen(fresh):
                program.stdin.write("\n")
                assert program.stdout.readline() == "thaw\n"
            program.communicate("\n", timeout=2 * PATIENCE_S)
        finally:
            program.kill()
    assert program.returncode == 0


def test_panic_becomes_an_error_code(client, sequencer):
    run([client, "panic"], sequencer.directory)


def test_crash_of_a_subscribers_node_raises_no_sigpipe(client, fresh_with_tls):
    fresh = fresh_with_tls
    with quorate.Client(quorate.Config(fresh.client_file, timeout=PATIENCE_S)) as sender:
        [sender.submit(b"x") for _ in range(100)][-1].result()
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([client, "slow-subscriber"], cwd=fresh.directory, env=ENVIRONMENT, **pipes) as program:
        try:
            assert program.stdout.readline() == "kill\n"
            fresh.kill(0)
            program.communicate("\n", timeout=2 * PATIENCE_S)
        finally:
            program.kill()
    assert program.returncode == 0


@pytest.mark.parametrize(("name", "compiler"), [("example.c", ["cc", "-std=c99"]), ("example.cc", ["c++", "-std=c++11"])])
def test_example_of_the_manual_runs(name, compiler, sequencer, tmp_path):
    (tmp_path / name).write_text(code_blocks("use-from-c.md", "c")[0])
    # C links the static library, and C++ the shared one.
    is_static = name == "example.c"
    program = build(tmp_path / name, "quorate-static" if is_static else "quorate", compiler)
    output = run([program], sequencer.directory, {} if is_static else ENVIRONMENT)
    assert re.fullmatch(r"(command \d+ is log entry \d+\n){1000}", output)


def test_named_session_example_of_the_manual_runs(sequencer, tmp_path):
    (tmp_path / "example.c").write_text(code_blocks("use-from-c.md", "c")[1])
    output = run([build(tmp_path / "example.c")], sequencer.directory)
    assert re.fullmatch(r"the last applied command is 1\ncommand 1 is log entry \d+\nthe primary was replaced\n", output)


def test_benchmark_reports_both_clients(tmp_path):
    flags = ["--quorate", QUORATE, "--profile=dev", "--rounds=2", "--commands=20", "--dir", tmp_path]
    flags += [f"--set={setting}" for setting in SETTINGS]
    summary = json.loads(run([sys.executable, PACKAGE / "bench/closed_loop.py", *flags], None, os.environ).splitlines()[-1])
    assert summary["rust_p50_us"] > 0 and summary["c_p50_us"] > 0
    assert 0 < summary["c_to_rust_min"] <= summary["c_to_rust"] <= summary["c_to_rust_max"]


def test_sessions_of_a_gateway_apply_each_command_once_through_a_failover(tmp_path):
    flags = ["--quorate", QUORATE, "--profile=dev", "--sessions=40", "--failovers=1", "--seconds=0", "--dir", tmp_path]
    flags += [f"--set={setting}" for setting in SETTINGS]
    output = run([sys.executable, PACKAGE / "bench/gateway_failover.py", *flags], None, os.environ)
    summary = json.loads(output.splitlines()[-1])
    assert summary["commands"] >= 400 and summary["failed"] == summary["applied_twice"] == 0


def test_failover_benchmark_notices_each_violation():
    results = {(0, 0): (0, 5), (0, 1): (0, 6), (1, 0): (0, 9), (2, 0): (7, 0), (3, 0): (10, 0), (4, 0): (10, 0)}
    stream = [((0, 1), 6), ((0, 0), 5), ((2, 0), 7), ((3, 0), 8), ((3, 0), 10)]
    expected = {"applied_twice": 1, "out_of_order": 1, "applied_but_not_sent": 1, "falsely_acknowledged": 1}
    assert violations(results, stream) == expected
