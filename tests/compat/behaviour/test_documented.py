"""Set-ups that the last release's manual describes, but that its own scenarios do not cover. Run them with .ci/java-test."""

import json
import os
import re
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest
from faults import QUORATE, FaultyCluster, eventually

import quorate
from cluster import NODES, PATIENCE_S

ROOT = Path(__file__).resolve().parents[3]


def run(folder, *arguments):
    command = [QUORATE, *arguments, "--config=node-0.toml"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=PATIENCE_S)
    if done.returncode != 0:
        raise RuntimeError(f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def upgraded_cluster(folder, fixture):
    """Restores the backup of a release's echo service, finalizes the upgrade, and yields a client's settings."""
    subprocess.run(["tar", "--no-same-owner", "-xf", ROOT / "tests/compat/fixtures" / fixture], cwd=folder, check=True)
    settings = (folder / "node-0.toml").read_text()
    run(folder, "recover", "--from=backup", "--as-new-cluster", "--yes")
    # Whoever listens on this port owns the fixture's addresses, as in stored/mod.rs.
    lock = socket.create_server((re.search(r"127\.0\.\d+\.\d+", settings)[0], 9099))
    with lock, subprocess.Popen([QUORATE, "node", "--config=node-0.toml", "--set=threads.idle=park"], cwd=folder) as node:
        try:
            eventually(lambda: run(folder, "upgrade", "finalize"))
            run(folder, "config", "client", "--dir=client")
            yield quorate.Config(folder / "client/client.toml", timeout=PATIENCE_S, session_timeout=6)
        finally:
            node.kill()


@pytest.mark.parametrize(("fixture", "last_applied"), [("801528a2/backup-5.tar.gz", 0), ("0876a41c/backup-6.tar.gz", 1)])
def test_expired_name_behaves_as_in_the_release_that_the_cluster_ran(tmp_path, fixture, last_applied):
    def sessions():
        return json.loads(run(tmp_path, "status", "--json"))["words"]["sessions"]

    def require_sessions(count):
        if (found := sessions()) != count:
            raise RuntimeError(f"{found} sessions are open, and not {count}")

    with upgraded_cluster(tmp_path, fixture) as config:
        # The sessions of the backup have long timeouts, and outlast the test.
        restored = sessions()
        client, _ = quorate.Client.open_session(config, "gateway")
        with pytest.raises(ZeroDivisionError), client:
            client.execute(b"first journal")
            # The status can be 0.1 s old, so a count from before the opening would look like the expiry.
            eventually(lambda: require_sessions(restored + 1))
            raise ZeroDivisionError
        eventually(lambda: require_sessions(restored))
        client, takeover = quorate.Client.open_session(config, "gateway")
        client.close()
        assert takeover.last_applied == last_applied


def test_stock_program_checks_the_file_of_another_service(tmp_path):
    subprocess.run([QUORATE.parent / "examples/ledger", "init", "--nodes=1", "--dir", tmp_path / "ledger"], check=True)
    run(tmp_path / "ledger", "config", "check")


def test_documented_loop_repeats_a_takeover_that_timed_out(tmp_path):
    drivers = os.environ["QUORATE_DRIVERS"]
    flags = ["-Wall", "-Wextra", "-Werror", f"-I{ROOT}/tools/clients/include"]
    linked = [Path(__file__).with_name("retry_takeover.c"), f"{drivers}/libquorate.so.0", f"-Wl,-rpath,{drivers}"]
    subprocess.run(["cc", *flags, *linked, "-o", tmp_path / "retry"], check=True)
    # The leader must outlast the followers' silence, or the next attempt would not be sent.
    with FaultyCluster(tmp_path, "timing.leader_timeout_ms=5000") as cluster:
        primary = quorate.Client(quorate.Config(cluster.client_file, timeout=PATIENCE_S))
        command = [tmp_path / "retry", cluster.client_file, str(primary.ticket())]
        followers = set(NODES) - {cluster.leader()}
        for node in followers:
            cluster.freeze(node)
        with subprocess.Popen(command, stdout=subprocess.PIPE) as standby:
            first_status = int(standby.stdout.readline())
            for node in followers:
                cluster.thaw(node)
            standby.communicate()
        primary.close()
        assert first_status != 0
        assert standby.returncode == 0
