"""Two gateways behind the guide's proxies, with callers that repeat and duplicate requests while processes fail."""

import contextlib
import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from conftest import code_blocks, eventually
from http_support import (
    GUIDE,
    Session,
    balance,
    events,
    new_account,
    paused,
    post,
    problem,
    start_cluster,
    start_gateway,
    transfer,
)

from cluster import PATIENCE_S
from http_gateway import BROKEN

BALANCE = 10**18
SENDERS = 4
COMMANDS_BETWEEN_FAULTS = 3


def changed(text, changes):
    for old, new in changes.items():
        assert old in text
        text = text.replace(old, new)
    return text


@contextlib.contextmanager
def haproxy(directory, port, gateways):
    (site,) = code_blocks(GUIDE, "haproxy")
    changes = {
        ":443 ssl crt /etc/haproxy/tls.pem alpn h2,http/1.1": f"127.0.0.1:{port}",
        "timeout server 15s": "timeout server 6s",
        **{f":{8080 + n} ": f":{gateway.port} " for n, gateway in enumerate(gateways)},
    }
    (directory / "haproxy.cfg").write_text(f"global\n    maxconn 256\n{changed(site, changes)}")
    with subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", directory / "haproxy.cfg"]) as process:
        try:
            yield f"http://127.0.0.1:{port}"
        finally:
            process.kill()


@contextlib.contextmanager
def nginx(directory, port, gateways):
    (site,) = code_blocks(GUIDE, "nginx")
    changes = {
        "listen 443 ssl http2": f"listen 127.0.0.1:{port}",
        "ssl_certificate": "# ",
        # A paused gateway then holds a request for a short time,.
        "proxy_read_timeout 15s": "proxy_read_timeout 2s",
        **{f":{8080 + n} ": f":{gateway.port} " for n, gateway in enumerate(gateways)},
    }
    site = changed(site, changes)
    folders = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    main = "daemon off; master_process off; pid nginx.pid; events {}"
    (directory / "nginx.conf").write_text(f"{main} http {{ access_log off; {folders}\n{site} }}")
    with subprocess.Popen(["/usr/sbin/nginx", "-p", directory, "-c", "nginx.conf", "-e", "nginx.log"]) as process:
        try:
            yield f"http://127.0.0.1:{port}"
        finally:
            process.kill()


class Sender:
    """Transfers the amounts 1, 2, 3 and so on, so that each reply proves which commands came before it."""

    def __init__(self, caller, target, bypasses):
        self.session = Session(caller)
        self.source = self.session.account(BALANCE)
        self.target = target
        self.bypasses = bypasses
        self.sent = 0

    def reply(self, amount):
        return str(BALANCE - amount * (amount + 1) // 2)

    def run(self, stop):
        with ThreadPoolExecutor(8) as pool:
            duplicates = []
            while not stop.wait(0.02):
                amount = self.sent + 1
                command = transfer(self.source, self.target, amount)
                if amount % 3 != 0:
                    duplicates.append(pool.submit(self.duplicate, self.session.next, amount, command))
                assert self.send(amount, command) == self.reply(amount)
                if amount % 3 == 0:
                    assert self.repeat(amount, command) == self.reply(amount)
                self.sent = amount
        return sum(duplicate.result() for duplicate in duplicates)

    def send(self, amount, command):
        return self.session.execute(command)

    def repeat(self, amount, command):
        return self.session.put(self.session.next - 1, command).json

    def race(self, caller, number, amount, command):
        return caller.once("PUT", f"{self.session.path}/commands/{number}", command)

    def duplicate(self, number, amount, command):
        """Races the original past the proxy, and returns whether it got the reply. It may come after later commands."""
        try:
            response = self.race(self.bypasses[amount % 2], number, amount, command)
        except BROKEN:
            return False
        if response.status == 200:
            assert response.json == self.reply(amount)
        else:
            assert response.must_repeat or problem(response) == "410 reply-gone reconcile used"
        return response.status == 200


class KeyedSender(Sender):
    """Uses a key in place of each number, and resends blindly."""

    def send(self, amount, command):
        return post(self.session.caller, command, f"{self.source}-{amount}").json

    def repeat(self, amount, command):
        return self.send(amount, command)

    def race(self, caller, number, amount, command):
        return caller.once("POST", "/commands", command, {"Idempotency-Key": f"{self.source}-{amount}"})


class Follower:
    def __init__(self, caller):
        self.caller = caller
        self.messages = []

    def run(self, stop):
        resume = {}
        while not stop.wait(0.1):
            with (
                contextlib.suppress(*BROKEN),
                self.caller.open("GET", "/streams/paid?start=oldest", None, resume) as response,
            ):
                if response.status in (502, 503, 504):
                    continue
                for kind, position, data in events(response):
                    if kind == "problem":
                        assert data["action"] == "repeat", data
                        break
                    resume = {"Last-Event-ID": position}
                    if kind == "message":
                        self.messages.append((int(data["number"]), {key: int(n) for key, n in data["message"].items()}))


def inject_faults(cluster, gateways, advance):
    def kill_gateway(gateway):
        gateway.kill()
        advance()
        gateway.start()

    def pause(process):
        with paused(process):
            advance()

    def kill_leader():
        leader = cluster.leader()
        cluster.kill(leader)
        advance()
        cluster.restart(leader)
        cluster.wait_until_synced(leader)

    advance()
    for gateway in gateways:
        kill_gateway(gateway)
        kill_leader()
    pause(cluster.processes[cluster.leader()])
    for gateway in gateways:
        advance()
        pause(gateway.process)
    # The takeovers of a dead gateway's sessions meet an election.
    gateways[0].kill()
    kill_leader()
    gateways[0].start()
    advance()


def printed(cluster, key, *arguments):
    lines = cluster.run(*arguments, "--no-follow", "--json", node=cluster.leader()).splitlines()
    return [json.loads(line)[key] for line in lines]


@pytest.mark.parametrize(("proxy", "kind"), [(nginx, Sender), (nginx, KeyedSender), (haproxy, KeyedSender)])
def test_each_command_applies_once_and_streams_stay_whole(tmp_path, proxy, kind):
    stop_sending = threading.Event()
    stop_following = threading.Event()
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(SENDERS + 2))
        stack.callback(stop_following.set)
        cluster = stack.enter_context(start_cluster("payments", tmp_path))
        gateways = [stack.enter_context(start_gateway(cluster, port=cluster.port + 20 + n)) for n in range(2)]
        bypasses = [gateway.caller("alice") for gateway in gateways]
        caller = replace(bypasses[0], url=stack.enter_context(proxy(tmp_path, cluster.port + 22, gateways)))
        stack.callback(stop_sending.set)
        assert caller.call("GET", "/metrics").status == 403

        target = Session(caller).account(0)
        senders = [kind(caller, target, bypasses) for _ in range(SENDERS)]
        followers = [Follower(caller) for _ in range(2)]
        sending = [pool.submit(sender.run, stop_sending) for sender in senders]
        reading = [pool.submit(follower.run, stop_following) for follower in followers]

        def raise_failures():
            for future in sending + reading:
                if future.done():
                    future.result()

        def wait_until(condition):
            eventually(lambda: raise_failures() or condition())

        def advance():
            goals = [sender.sent + COMMANDS_BETWEEN_FAULTS for sender in senders]
            wait_until(lambda: all(sender.sent >= goal for sender, goal in zip(senders, goals, strict=True)))

        inject_faults(cluster, gateways, advance)
        stop_sending.set()
        assert sum(future.result(4 * PATIENCE_S) for future in sending) > 0, "no duplicate was answered"

        # The node's own command line reads the stream, independently of the gateway.
        logged = printed(cluster, "value", "subscribe", "--stream=paid", "--from=1")
        assert len(logged) == sum(sender.sent for sender in senders)
        for sender in senders:
            assert [one["amount"] for one in logged if one["from"] == sender.source] == list(range(1, sender.sent + 1))
        wait_until(lambda: all(len(follower.messages) >= len(logged) for follower in followers))
        for follower in followers:
            assert follower.messages == list(enumerate(logged, 1))


@contextlib.contextmanager
def small_disk(directory):
    directory.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "none", directory], check=False).returncode != 0:
        pytest.skip("this user cannot mount a file system")
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


def test_full_disk_refuses_commands_at_once_and_queries_go_on(tmp_path):
    settings = [
        "group.segment_bytes=131072",
        "group.window_bytes=65536",
        "group.command_bytes_max=4096",
        "disk.allow_tmpfs=true",
        "disk.low_bytes=2097152",
        "disk.full_bytes=524288",
    ]
    with (
        small_disk(tmp_path / "group") as disk,
        start_cluster("payments", tmp_path, *settings) as cluster,
        start_gateway(cluster, timeout="5s") as gateway,
        start_gateway(cluster) as unused,
    ):
        alice = gateway.caller("alice")
        source = new_account(alice, 100)
        command = transfer(source, new_account(alice, 0), 1)
        assert balance(alice, source) == "100"
        assert unused.caller("bob").call("GET", "/readyz").status == 200
        with contextlib.suppress(OSError), open(disk / "filler", "wb", buffering=0) as filler:
            while True:
                filler.write(bytes(4096))

        # The nodes have prepared a few segments, which another client fills.
        def is_refused():
            with contextlib.suppress(RuntimeError):
                cluster.run("drive", "--payload=4000", "--rates=100", "--seconds=1", "--timeout=1", "--allow-rejections")
            assert balance(alice, source) == "100"
            return "lacks disk space" in unused.caller("bob").once("GET", "/readyz").text

        def refusal(caller):
            return caller.once("POST", "/commands", transfer(source, source, 1), {"Idempotency-Key": "self"})

        eventually(is_refused)
        assert problem(refusal(unused.caller("bob"))) == "503 unavailable repeat"
        assert "lacks disk space" in unused.caller("bob").once("POST", "/queries", source).text
        # Nobody probes this gateway, so it learns from a command that waits.
        eventually(lambda: "lacks disk space" in refusal(alice).text)
        assert balance(alice, source) == "100"

        (disk / "filler").unlink()
        assert post(alice, command).json == "99"
        assert unused.caller("bob").call("GET", "/readyz").status == 200
