"""Three nodes on loopback, for the benchmark and the tests."""

import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

NODES = range(3)
PATIENCE_S = 60
# A node refuses a data directory on tmpfs, which /tmp is on many hosts.
DATA_DIR = "/var/tmp"


def reserve_ports() -> socket.socket:
    """Whoever listens on the first of 64 ports owns them all, as in tests/support/group.rs."""
    firsts = range(10_000, 20_000 - 64, 64)
    for attempt in range(len(firsts)):
        try:
            return socket.create_server(("127.0.0.1", firsts[(os.getpid() * 17 + attempt) % len(firsts)]))
        except OSError:
            continue
    raise RuntimeError("no range of ports is free")


class Cluster:
    """Runs a group in `directory`, and writes `client.toml` there. An empty `service` is the program's own."""

    def __init__(self, program: Path, directory: Path, service: str, settings: Sequence[str] = ()) -> None:
        self.program, self.directory, self.service, self.settings = program, directory, service, settings
        self.client_file = directory / "client.toml"
        self.processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> "Cluster":
        self._ports = reserve_ports()
        self._hot = Path(tempfile.mkdtemp(prefix="quorate-clients-", dir="/dev/shm"))
        try:
            self._start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        for node in range(len(self.processes)):
            self.kill(node)
        shutil.rmtree(self._hot)
        self._ports.close()

    def _start(self) -> None:
        self.port = port = self._ports.getsockname()[1] + 1
        outputs = [f"members.{node}.output=127.0.0.1:{port + 10 + node}" for node in NODES]
        flags = [f"--set={setting}" for setting in [*outputs, *self.settings]]
        flags += ["--nodes=3", "--transport=unicast", f"--base-port={port}"]
        flags += [f"--service={self.service}"] if self.service else []
        subprocess.check_output([self.program, "init", "--dir", self.directory / "group", *flags])
        for node in NODES:
            self.add_process(node)
        self.client_file.write_text(self.run("config", "client"))
        key = self.directory / "client.key"
        key.touch(0o600)
        key.write_text(self.run("key", "clients"))
        self.run("cert", "trust", "--to", str(self.directory / "trust.pem"))
        self.leader()

    def add_process(self, node: int) -> None:
        with open(self.directory / f"node-{node}.log", "wb") as log:
            hot = f"--set=node.hot_dir={self._hot / str(node)}"
            command = [str(self.program), "node", "--config", str(self.config(node)), hot]
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))

    def config(self, node: int) -> Path:
        return self.directory / "group" / f"node-{node}.toml"

    def data(self, node: int) -> Path:
        return self.directory / "group" / f"node-{node}"

    def run(self, *arguments: str, node: int = 0, timeout_s: float = PATIENCE_S) -> str:
        command = [str(self.program), *arguments, "--config", str(self.config(node))]
        done = subprocess.run(command, capture_output=True, text=True, cwd=self.directory, timeout=timeout_s)
        if done.returncode != 0:
            raise RuntimeError(f"{command}: {done.stderr}")
        return done.stdout

    def leader(self) -> int:
        """Waits until a running node is the leader."""
        deadline, answer = time.monotonic() + PATIENCE_S, ""
        while time.monotonic() < deadline:
            for node in range(len(self.processes)):
                try:
                    answer = self.run("status", "--json", node=node)
                except RuntimeError as error:
                    answer = str(error)
                    continue
                if json.loads(answer)["role"] == "leader":
                    return node
            time.sleep(0.1)
        raise RuntimeError(f"no leader after {PATIENCE_S} s: {answer}")

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes[node].wait()

    def restart(self, node: int) -> None:
        with open(self.directory / f"node-{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(self.processes[node].args, stdout=log, stderr=log)

    def wait_until_synced(self, node: int) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                self.run("health", "--synced", node=node)
                return
            except RuntimeError:
                if time.monotonic() > deadline:
                    raise
            time.sleep(0.1)
