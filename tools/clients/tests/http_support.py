"""What the tests of the HTTP gateway share."""

import contextlib
import itertools
import json
import os
import signal
import time
from pathlib import Path
from uuid import uuid4

from conftest import QUORATE, SETTINGS, wait_for_deadlines

from cluster import PATIENCE_S, Cluster
from http_gateway import Gateway, Response

GATEWAY = Path(os.environ["QUORATE_GATEWAY"])
GUIDE = "use-over-http.md"
ACCOUNTS = itertools.count(1000)


@contextlib.contextmanager
def start_cluster(example, directory, *settings):
    """A cluster with the identities alice and bob."""
    settings = [*SETTINGS, "group.sessions_max=256", *settings]
    with Cluster(QUORATE.parent / "examples" / example, directory, "", settings) as cluster:
        wait_for_deadlines(cluster)
        issue(cluster, "alice", "bob")
        yield cluster


def issue(cluster, *arguments):
    cluster.run("identity", "issue", f"--wait={PATIENCE_S}", *arguments, node=cluster.leader())


def start_gateway(cluster, *flags, port=0, timeout=f"{PATIENCE_S}s"):
    return Gateway(GATEWAY, cluster, port, f"--timeout={timeout}", *flags)


def opening(account, balance):
    return {"Open": {"account": str(account), "balance": str(balance)}}


def transfer(source, target, amount):
    return {"Transfer": {"from": str(source), "to": str(target), "amount": str(amount)}}


def post(caller, command, key=None, headers=None):
    return caller.call("POST", "/commands", command, {"Idempotency-Key": key or uuid4().hex, **(headers or {})})


def new_account(caller, balance):
    account = next(ACCOUNTS)
    assert post(caller, opening(account, balance)).json == str(balance)
    return account


def balance(caller, account):
    return caller.call("POST", "/queries", str(account)).json


class Session:
    def __init__(self, caller):
        self.caller = caller
        self.path = caller.session()
        self.next = 1

    def put(self, number, command, headers=None):
        return self.caller.call("PUT", f"{self.path}/commands/{number}", command, headers)

    def execute(self, command):
        response = self.put(self.next, command)
        assert response.status == 200, response.text
        self.next += 1
        return response.json

    def account(self, balance):
        account = next(ACCOUNTS)
        assert self.execute(opening(account, balance)) == str(balance)
        return account


def problem(response):
    """The members by which a caller decides, as one line."""
    assert response.is_problem, response
    body = response.json
    assert body["status"] == response.status and body["type"].endswith(body["code"]) and body["title"] and body["detail"]
    return " ".join(str(body[key]) for key in ("status", "code", "action", "number") if key in body)


def events(response):
    """Yields the type, id and data of each whole server-sent event."""
    assert response.headers["Content-Type"].startswith("text/event-stream"), response.read()
    fields = {}
    deadline = time.monotonic() + 2 * PATIENCE_S
    for line in response:
        # Comments keep the socket's own timeout from ever passing.
        assert time.monotonic() < deadline, "no event has come"
        if line != b"\n":
            name, _, value = line.decode().partition(":")
            fields[name] = value.strip()
            continue
        if "data" in fields:
            yield fields.get("event", "message"), fields.get("id"), json.loads(fields["data"])
            deadline = time.monotonic() + 2 * PATIENCE_S
        fields = {}


@contextlib.contextmanager
def following(caller, path="/streams/paid", headers=None):
    """The events of a stream whose start is already fixed."""
    with caller.open("GET", path, headers=headers) as response:
        stream = events(response)
        kind, position, data = next(stream)
        assert (kind, position) == ("start", data.get("position")), data
        yield stream


def refusal(caller, path, headers=None):
    """The problem that ends a stream. A slow cluster turns it from a status into an event."""
    with caller.open("GET", path, headers=headers) as response:
        if response.status != 200:
            return problem(Response(response.status, response.headers, response.read().decode()))
        return last_problem(events(response))


def last_problem(stream):
    *_, (kind, _, data) = stream
    assert kind == "problem", data
    return f"{data['status']} {data['code']} {data['action']}"


@contextlib.contextmanager
def paused(process):
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)
