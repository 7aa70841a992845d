"""Idempotency keys, through quorate-http."""

import time
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import pytest
from conftest import eventually
from http_support import (
    Session,
    balance,
    issue,
    new_account,
    opening,
    post,
    problem,
    start_cluster,
    start_gateway,
    transfer,
)

from cluster import NODES
from http_gateway import Caller

ORIGIN = "https://app.example.com"


@pytest.fixture(scope="module")
def payments(tmp_path_factory):
    with start_cluster("payments", tmp_path_factory.mktemp("payments")) as cluster:
        yield cluster


@pytest.fixture
def gateway(payments):
    with start_gateway(payments, f"--allow-origin={ORIGIN}", "--anonymous") as gateway:
        yield gateway


def payment(caller, amount):
    """The paying account, which has 100, and the command."""
    source = new_account(caller, 100)
    return source, transfer(source, new_account(caller, 0), amount)


def test_repeat_gets_the_first_result_at_any_gateway_and_under_a_new_credential(payments, gateway):
    issue(payments, "carol")
    carol = gateway.caller("carol")
    source, command = payment(carol, 60)
    with start_gateway(payments) as other, ThreadPoolExecutor(8) as pool:
        responses = list(pool.map(lambda caller: post(caller, command, "rent"), [carol, other.caller("carol")] * 4))
    issue(payments, "--replace", "carol")
    carol = gateway.caller("carol")
    responses.append(post(carol, {"Transfer": dict(reversed(command["Transfer"].items()))}, '"rent"', {"Origin": ORIGIN}))
    assert {(it.json, it.headers["Quorate-Sequence"]) for it in responses} == {
        ("40", responses[0].headers["Quorate-Sequence"])
    }
    assert problem(post(carol, transfer(source, source, 1), "rent")) == "422 key-reused stop"
    assert post(gateway.caller("bob"), transfer(source, source, 1), "rent").json == balance(carol, source) == "40"


def test_rejection_by_the_service_uses_the_key_up_and_a_missed_deadline_does_not(gateway):
    alice = gateway.caller("alice")
    source, command = payment(alice, 150)
    key = uuid4().hex
    first = post(alice, command, key)
    assert problem(first) == "422 rejected continue"
    post(alice, transfer(new_account(alice, 100), source, 100))
    assert post(alice, command, key).json == first.json
    key = uuid4().hex
    assert problem(post(alice, command, key, {"Quorate-Deadline": "1000"})) == "422 deadline-missed continue"
    assert post(alice, command, key).json == post(alice, command, key, {"Quorate-Deadline": "1000"}).json == "50"


def test_command_without_a_usable_key_is_not_sent(payments, gateway):
    alice = gateway.caller("alice")
    _, command = payment(alice, 1)
    wrong = [{}, {"Idempotency-Key": ""}, {"Idempotency-Key": "x" * 256}, {"Idempotency-Key": "a", "X-Idempotency-Key": "b"}]
    for headers in wrong:
        assert problem(alice.call("POST", "/commands", command, headers)) == "400 idempotency-key correct"
    assert problem(post(Caller(gateway.url), command, "guessable")) == "400 idempotency-key correct"
    assert post(Caller(gateway.url), command).json == "99"
    with start_gateway(payments, "--allow-commands-without-key", f"--allow-origin={ORIGIN}") as lenient:
        alice = lenient.caller("alice")
        assert problem(alice.call("POST", "/commands", command, {"Origin": ORIGIN})) == "400 idempotency-key correct"
        assert [alice.call("POST", "/commands", command).json for _ in range(2)] == ["98", "97"]


def test_key_outlasts_a_snapshot_and_a_restart_of_all_nodes(tmp_path):
    with start_cluster("payments", tmp_path) as cluster, start_gateway(cluster) as gateway:
        alice = gateway.caller("alice")
        _, command = payment(alice, 10)
        assert post(alice, command, "before").json == "90"
        cluster.run("snapshot", node=cluster.leader())
        assert post(alice, command, "after").json == "80"
        for node in NODES:
            cluster.kill(node)
        for node in NODES:
            cluster.restart(node)
        assert [post(alice, command, key).json for key in ("before", "after", "new")] == ["90", "80", "70"]


def test_keys_and_abandoned_sessions_end_after_their_lifetime(tmp_path):
    settings = ["timing.idempotency_key_s=2", "timing.leader_timeout_ms=1000", "timing.session_timeout_min_ms=2000"]
    flags = ["--session-idle=200ms", "--session-timeout=2s"]
    with start_cluster("payments", tmp_path, *settings) as cluster, start_gateway(cluster, *flags) as gateway:
        alice = gateway.caller("alice")

        def listed_session():
            """On a busy host, the name may end before it is listed."""
            leader = cluster.leader()
            opened = Session(alice)
            return opened if "alice" in cluster.run("names", "list", node=leader) else None

        session = eventually(listed_session)
        began = time.monotonic()
        assert post(alice, opening(1, 1), "open").status == 200
        eventually(lambda: post(alice, opening(2, 1), "open").status == 200)
        assert time.monotonic() - began > 2
        eventually(lambda: "alice" not in cluster.run("names", "list", node=cluster.leader()))
        assert problem(session.put(1, opening(3, 1))) == "404 no-session reconcile unknown"
