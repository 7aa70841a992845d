#!/usr/bin/env python3
"""Run three nodes of the example `payments`, an HTTP gateway and a web page on this host, until Ctrl-C.

A node or a gateway that you kill starts again. All data is deleted at the end.
"""

import argparse
import contextlib
import functools
import http.server
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
NODES = range(3)
PORTS = 12
RESTART_AFTER_S = 2
ACCOUNTS = '{"Open":{"account":1,"balance":1000}}\n{"Open":{"account":2,"balance":1000}}\n'


class Process:
    """A child that `revive` starts again after it has been killed."""

    def __init__(self, name: str, *command: str | Path) -> None:
        self.name = name
        self.command = command
        self.start()

    def start(self) -> None:
        self.child = subprocess.Popen(self.command, stdout=subprocess.DEVNULL)
        print(f"{self.name} is process {self.child.pid}", flush=True)

    def revive(self) -> None:
        code = self.child.poll()
        if code is None:
            return
        if code > 0:
            sys.exit(f"{self.name} failed with exit code {code}")
        time.sleep(RESTART_AFTER_S)
        self.start()

    def close(self) -> None:
        self.child.kill()
        self.child.wait()


class PageHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *arguments: object) -> None:
        """A line for each request would bury the page's address."""


def run(*command: str | Path, stdin: str = "") -> str:
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def build(manifest: str, *selection: str) -> Path:
    """Builds without optimisation, which is quickest, and returns the folder of the programs."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).absolute()
    run("cargo", "build", "--locked", "--manifest-path", ROOT / manifest, "--target-dir", target, *selection)
    return target / "debug"


def create_cluster(payments: Path, directory: Path, port: int, settings: list[str]) -> list[list[str | Path]]:
    """Writes the nodes' files, and returns their commands."""
    outputs = [f"members.{node}.output=127.0.0.1:{port + node}" for node in NODES]
    flags = [f"--set={setting}" for setting in [*outputs, *settings]]
    run(payments, "init", "--dir", directory, "--nodes=3", "--transport=unicast", f"--base-port={port + len(NODES)}", *flags)
    # Killed nodes would leave their hot tiers in /dev/shm.
    return [
        [payments, "node", "--quiet", f"--config={directory}/node-{n}.toml", f"--set=node.hot_dir={directory}/hot-{n}"]
        for n in NODES
    ]


def serve_page(port: int, cleanup: contextlib.ExitStack) -> None:
    handler = functools.partial(PageHandler, directory=str(HERE / "page"))
    server = cleanup.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", port), handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    cleanup.callback(server.shutdown)


def demonstrate(options: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
    payments = options.payments or build("Cargo.toml", "--package=quorate", "--example=payments") / "examples/payments"
    program = options.gateway or build("tools/clients/http/Cargo.toml") / "quorate-http"
    gateway = f"127.0.0.1:{options.port}"
    page = f"http://127.0.0.1:{options.port + 1}"
    serve_page(options.port + 1, cleanup)
    directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-web-")))
    processes: list[Process] = []

    def start(name: str, *command: str | Path) -> None:
        processes.append(cleanup.enter_context(contextlib.closing(Process(name, *command))))

    for node, command in enumerate(create_cluster(payments, directory, options.port + 2, options.set)):
        start(f"node {node}", *command)
    config = f"--config={directory}/node-0.toml"
    client = directory / "client"
    run(payments, "health", config, "--wait=60")
    run(payments, "send", config, stdin=ACCOUNTS)
    run(payments, "config", "client", config, "--dir", client)
    run(payments, "identity", "issue", config, "--wait=60", "--dir", client, "alice")
    files = [f"--client={client}/client.toml", f"--credentials={client}"]
    start("gateway", program, "serve", *files, f"--listen={gateway}", f"--allow-origin={page}")

    settings = {
        "gateway": f"http://{gateway}",
        "token": run(program, "token", client / "alice.credential", "--valid-for=1d"),
    }
    print(f"\nTo find the leader:\n  {payments} status --cluster {config}")
    print(f"For curl:\n  export GATEWAY={settings['gateway']} TOKEN={settings['token']}")
    print(f"Open this page:\n  {page}/#{urllib.parse.urlencode(settings)}\n", flush=True)
    while True:
        time.sleep(0.2)
        for process in processes:
            process.revive()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--port", type=int, default=8080, help=f"the first of {PORTS} ports, and the gateway's; default 8080"
    )
    parser.add_argument("--payments", type=Path, metavar="PATH", help="use this program instead of building the example")
    parser.add_argument("--gateway", type=Path, metavar="PATH", help="use this program instead of building quorate-http")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the nodes")
    options = parser.parse_args()
    if not 0 < options.port <= 65536 - PORTS:
        parser.error(f"--port is {options.port}; expected 1 to {65536 - PORTS}")
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        with contextlib.suppress(KeyboardInterrupt), contextlib.ExitStack() as cleanup:
            demonstrate(options, cleanup)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot run the demo on ports {options.port} to {options.port + PORTS - 1}: {error}")


if __name__ == "__main__":
    main()
