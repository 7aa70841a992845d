"""The guide's demo with its page in a real browser, its commands, its typed and generated clients, and the systemd unit."""

import contextlib
import json
import os
import re
import shutil
import signal
import socketserver
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from browser import start_browser
from conftest import QUORATE, ROOT, SETTINGS, code_blocks, eventually
from http_support import GATEWAY, GUIDE, balance

from cluster import NODES, PATIENCE_S, reserve_ports
from http_gateway import Caller

PAYMENTS = QUORATE.parent / "examples/payments"
NODE_MODULES = Path(__file__).parent / "typescript/node_modules"


class Demo:
    """Knows only what the demo has printed."""

    def __init__(self, output, spare_port):
        self.output = output
        self.spare_port = spare_port

    def printed(self, pattern):
        return re.findall(pattern, self.output.read_text())[-1]

    def process(self, name):
        return int(self.printed(rf"{name} is process (\d+)\n"))

    @property
    def variables(self):
        return dict(pair.split("=", 1) for pair in self.printed(r"export (.*)").split())

    def leader(self):
        def is_leader(node):
            config = self.printed(r"--config=\S+").replace("node-0", f"node-{node}")
            return subprocess.run([PAYMENTS, "status", "--is-leader", config], capture_output=True).returncode == 0

        return eventually(lambda: [f"node {node}" for node in NODES if is_leader(node)])[0]

    def run(self, script, directory):
        options = {
            "env": {**os.environ, **self.variables, "no_proxy": "127.0.0.1"},
            "cwd": directory,
            "timeout": 10 * PATIENCE_S,
        }
        done = subprocess.run(["bash", "-ec", script], capture_output=True, text=True, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def demo(tmp_path_factory):
    output = tmp_path_factory.mktemp("demo") / "output"
    with reserve_ports() as ports, output.open("w") as file:
        port = ports.getsockname()[1] + 1
        flags = [f"--port={port}", f"--payments={PAYMENTS}", f"--gateway={GATEWAY}", *(f"--set={one}" for one in SETTINGS)]
        with subprocess.Popen([ROOT / "tools/examples/web/demo.py", *flags], stdout=file) as process:
            demo = Demo(output, port + 20)
            try:
                eventually(lambda: process.poll() is not None or "token=" in output.read_text())
                assert Caller(demo.variables["GATEWAY"]).call("GET", "/readyz").status == 200
                yield demo
            finally:
                process.terminate()
    assert process.returncode == 0
    assert not Path(demo.printed(r"--config=(\S+)")).parent.exists()


def test_curl_and_the_typed_client_print_what_the_guide_says(demo, tmp_path):
    curl, generate = code_blocks(GUIDE, "sh")[:2]
    assert demo.run(curl, tmp_path).split() == code_blocks(GUIDE, "text")[0].split()

    (client,) = code_blocks(GUIDE, "ts")
    (tmp_path / "package.json").write_text(json.dumps({"type": "module"}))
    # The compiler fails if the line after this directive has no error.
    wrong = "// @ts-expect-error\n() => client.execute({ Open: { account: true, balance: '1' } });\n"
    (tmp_path / "client.ts").write_text(
        client + wrong + "const reply: string = result.outcome === 'ok' ? result.value : '';\n"
    )
    shutil.copytree(ROOT / "tools/clients/typescript", tmp_path / "clone/tools/clients/typescript")
    shutil.copy(NODE_MODULES.parent / "client.test.js", tmp_path)
    # The other packages are installed already, at fixed versions.
    install, types = generate.splitlines()
    install = install.removesuffix(" openapi-typescript typescript@5 @types/node")
    build = f"tsc --strict --skipLibCheck --target es2022 --module nodenext --typeRoots {NODE_MODULES}/@types client.ts"
    demo.run(f"QUORATE=./clone\n{install}\nPATH={NODE_MODULES}/.bin:$PATH\n{types.removeprefix('npx')}\n{build}", tmp_path)
    assert demo.run("node --no-warnings client.js", tmp_path) == "1000\n60\n"
    demo.run("node --test client.test.js", tmp_path)


@contextlib.contextmanager
def losing_the_first_reply(caller):
    """A proxy that passes the first command on, and then breaks the connection. Yields its URL and the replies."""
    replies = []

    class Relay(socketserver.StreamRequestHandler):
        def handle(self):
            self.rfile.readline()
            lines = iter(lambda: self.rfile.readline().decode().strip(), "")
            headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
            body = self.rfile.read(int(headers["content-length"]))
            passed = {name: headers[name] for name in ("authorization", "idempotency-key")}
            replies.append(Caller(caller.url).call("POST", "/commands", body, passed).text)
            if len(replies) > 1:
                self.wfile.write(f"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{replies[-1]}".encode())

    with socketserver.TCPServer(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_address[1]}", replies
        server.shutdown()


@pytest.mark.parametrize("example", ["main.go", "transfer.py"])
def test_generated_client_pays_once_although_it_loses_a_reply(demo, tmp_path, example):
    source = Path(shutil.copy(ROOT / "tools/examples/web/generated" / example, tmp_path)).read_text()
    generate, run = re.search(r"(java -jar .*)\n(?://\t)?(.*)", source).groups()
    (tmp_path / "openapi-generator-cli.jar").symlink_to(
        Path(os.environ["CARGO_TARGET_DIR"], "clients/openapi-generator-cli.jar")
    )
    demo.run(generate.replace("java", "java -XX:TieredStopAtLevel=1"), tmp_path)
    caller = Caller(demo.variables["GATEWAY"], demo.variables["TOKEN"])
    left = str(int(balance(caller, 1)) - 5)
    with losing_the_first_reply(caller) as (url, replies):
        assert demo.run(f"export GATEWAY={url}\n{run.replace('python3', sys.executable)}", tmp_path).strip() == left
    assert replies == [f'"{left}"'] * 2 and balance(caller, 1) == left


def test_page_works_through_a_failover_and_a_restart_of_the_gateway(demo):
    def amounts():
        rows = browser.evaluate("[...document.querySelectorAll('#transfers tr')].map(row => row.innerText.split('\\t'))")
        assert [int(row[0]) for row in rows] == list(range(len(rows), 0, -1))
        return [int(amount) for _, source, _, amount in reversed(rows) if source == account]

    def expect_balance(spent):
        browser.wait_for("#result", f"The balance is {2**64 - 1 - spent}.")

    account = str(2**53 + 1)
    page = demo.printed(r"http://\S+#\S+")
    with start_browser(demo.spare_port) as browser:
        browser.open(page)
        browser.wait_for("#connection", "Live")
        browser.submit("#open", account=3, balance=0)
        browser.wait_for("#result", "The balance is 0.")
        browser.submit("#open", account=account, balance=2**64 - 1)
        expect_balance(0)
        browser.submit("#transfer", **{"from": account, "amount": "<b>1</b>"})
        browser.wait_for("#result", "<b>1</b>")
        assert browser.evaluate("document.querySelector('b')") is None
        browser.submit("#transfer", to=99, amount=1)
        browser.wait_for("#result", "Rejected. There is no account 99.")
        browser.submit("#transfer", to=3)
        expect_balance(1)

        # Stopping a process first makes certain that the order is unanswered when it dies.
        for name, amount, spent in ((demo.leader(), 2, 3), ("gateway", 4, 7)):
            process = demo.process(name)
            os.kill(process, signal.SIGSTOP)
            browser.submit("#transfer", amount=amount)
            os.kill(process, signal.SIGKILL)
            expect_balance(spent)
        browser.submit("#transfer", amount=8, clicks=2)
        expect_balance(15)
        assert browser.evaluate("document.activeElement.closest('form').id") == "transfer"
        browser.wait_for("#balances", f"{account}\t{2**64 - 1 - 15}")
        eventually(lambda: 8 in amounts())
        assert amounts() == [1, 2, 4, 8]
        browser.wait_for("#connection", "Live")

        browser.post("/url", {"url": page.replace("token=", "token=x")})
        browser.wait_for("#connection", "Stopped: ")
        browser.submit("#transfer")
        browser.wait_for("#result", "Not sent")
        assert browser.errors() == []


def test_systemd_accepts_the_unit(tmp_path):
    unit = (ROOT / "tools/deploy/quorate-http@.service").read_text()
    file = tmp_path / "quorate-http@web.service"
    file.write_text(unit.replace("/usr/local/bin/quorate-http", str(GATEWAY)))
    done = subprocess.run(["systemd-analyze", "verify", file], capture_output=True, text=True)
    assert done.returncode == 0 and file.name not in done.stderr, done.stderr
