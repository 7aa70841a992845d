"""A cluster that a test can freeze, restart and reroute."""

import json
import os
import re
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster import NODES, PATIENCE_S, Cluster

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


def eventually(command: Callable[[], str]) -> str:
    """Repeats a command that the cluster refuses until it is ready."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        try:
            return command()
        except RuntimeError:
            time.sleep(0.1)
    return command()


class FaultyCluster(Cluster):
    def __init__(self, directory: Path, *settings: str, program: Path = QUORATE, service: str = "sequencer") -> None:
        super().__init__(program, directory, service, [*SETTINGS, *settings])

    def __enter__(self) -> "FaultyCluster":
        super().__enter__()
        return self

    def _start(self) -> None:
        super()._start()
        # A takeover needs this level, which the leader logs once all members run.
        self.wait_for(self.leader(), lambda status: status["words"]["feature_level"] >= 5)

    def administer(self, *arguments: str) -> None:
        """Runs a command at the leader, and waits until all nodes have applied it."""
        leader = self.leader()
        self.run(*arguments, node=leader)
        sequence = json.loads(self.run("status", "--json", node=leader))["sequence"]
        for node in NODES:
            self.wait_for(node, lambda status: status["sequence"] >= sequence)

    def wait_for(self, node: int, condition: Callable[[dict[str, Any]], bool]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not condition(status := json.loads(self.run("status", "--json", node=node))):
            assert time.monotonic() < deadline, status
            time.sleep(0.1)

    def freeze(self, node: int) -> None:
        self.processes[node].send_signal(signal.SIGSTOP)
        os.waitpid(self.processes[node].pid, os.WUNTRACED)

    def thaw(self, node: int) -> None:
        self.processes[node].send_signal(signal.SIGCONT)

    def change_outputs(self, change: Callable[[list[str]], list[str]]) -> None:
        """Edits the `ID=HOST:PORT` entries that subscribers find in the client file."""
        text = self.client_file.read_text()
        self.client_file.write_text(re.sub(r"(?<=outputs = ).*", lambda old: json.dumps(change(json.loads(old[0]))), text))

    def subscribe_first_at(self, node: int) -> None:
        self.change_outputs(lambda outputs: sorted(outputs, key=lambda output: not output.startswith(f"{node}=")))
