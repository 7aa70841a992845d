"""The routes, problems and limits of quorate-http."""

import base64
import contextlib
import hmac
import http.client
import json
import re
import signal
import socket
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import islice

import pytest
from conftest import ROOT, eventually, frozen
from http_support import (
    ACCOUNTS,
    GATEWAY,
    Session,
    balance,
    events,
    following,
    issue,
    last_problem,
    opening,
    post,
    problem,
    refusal,
    start_cluster,
    start_gateway,
    transfer,
)
from jsonschema import Draft202012Validator
from openapi_spec_validator import OpenAPIV31SpecValidator

from cluster import NODES, PATIENCE_S
from http_gateway import BROKEN, Caller, subscribers

ORIGIN = "https://app.example.com"
U64_MAX = 2**64 - 1


@pytest.fixture(scope="module")
def payments(tmp_path_factory):
    with start_cluster("payments", tmp_path_factory.mktemp("payments")) as cluster:
        yield cluster


@pytest.fixture
def gateway(payments):
    # One of the cluster's reserved ports, which nothing else takes during a restart.
    with start_gateway(payments, f"--allow-origin={ORIGIN}", port=payments.port + 20) as gateway:
        yield gateway


@pytest.fixture
def alice(gateway):
    return gateway.caller("alice")


@pytest.fixture
def session(alice):
    return Session(alice)


@pytest.fixture(scope="module")
def order_gateway(tmp_path_factory):
    """A service with large commands, whose stream keeps only a few of them."""
    settings = ["group.command_bytes_max=32768", "output.retention_bytes=131072"]
    with start_cluster("orders", tmp_path_factory.mktemp("orders"), *settings) as cluster, start_gateway(cluster) as gateway:
        yield gateway


def place(**changes):
    fields = {"side": "Buy", "quantity": 1, "price": None, "expires": str(U64_MAX), "allocations": {str(U64_MAX): 1}}
    return {"Place": {"id": list(next(ACCOUNTS).to_bytes(16, "big")), **fields, **changes}}


def connect(gateway):
    return socket.create_connection(("127.0.0.1", gateway.port), timeout=PATIENCE_S)


def test_session_counts_its_commands_until_it_is_ended(alice):
    opened = alice.call("POST", "/sessions")
    path = opened.headers["Location"]
    assert (opened.status, path, opened.json["next"]) == (201, f"/sessions/{opened.json['id']}", 1)
    command = opening(next(ACCOUNTS), 5)
    assert alice.call("PUT", f"{path}/commands/1", command).json == "5"
    assert alice.call("GET", path).json == {**opened.json, "next": 2}
    assert alice.call("DELETE", path).status == 204
    assert problem(alice.call("PUT", f"{path}/commands/1", command)) == "404 no-session reconcile unknown"
    for method in ("GET", "DELETE"):
        assert problem(alice.call(method, path)) == "404 no-session reconcile"


def test_repeated_command_gets_its_first_reply_from_any_gateway(payments, session):
    source = session.account(100)
    command = transfer(source, session.account(0), 30)
    first = session.put(3, command)
    with start_gateway(payments) as other:
        for caller in (session.caller, other.caller("alice"), session.caller):
            again = caller.call("PUT", f"{session.path}/commands/3", command)
            assert (again.json, again.headers["Quorate-Sequence"]) == ("70", first.headers["Quorate-Sequence"])
        assert other.metric("takeovers_total") > 0
    assert balance(session.caller, source) == "70"


def test_wrong_number_applies_nothing_and_the_session_goes_on(session):
    first = next(ACCOUNTS)
    unopened = next(ACCOUNTS)
    session.execute(opening(first, 1))
    assert problem(session.put(1, opening(unopened, 1))) == "409 other-command stop used"
    gap = session.put(3, opening(unopened, 1))
    assert (problem(gap), gap.json["next"]) == ("409 gap reconcile unused", 2)
    for number in (0, "x", 2**64):
        assert problem(session.put(number, opening(unopened, 1))).startswith("400 invalid correct")
    for _ in range(3):
        session.account(1)
    gone = session.put(1, opening(first, 1))
    assert (problem(gone), gone.json["next"]) == ("410 reply-gone reconcile used", 5)
    assert balance(session.caller, unopened) is None


def test_rejection_and_missed_deadline_use_their_numbers(session):
    account = session.account(10)
    for _ in range(2):
        rejected = session.put(2, transfer(account, account, 11))
        assert problem(rejected) == "422 rejected continue used"
        assert rejected.json["error"] == {"Insufficient": {"available": "10"}}
    command = transfer(account, account, 1)
    future = {"Quorate-Deadline": str(int(time.time() + 3600) * 1000)}
    # The first attempt decides, whatever deadline a repetition has.
    for deadline in ({"Quorate-Deadline": "1000"}, future):
        assert problem(session.put(3, command, deadline)) == "422 deadline-missed continue used"
    assert problem(session.put(4, command, {"Quorate-Deadline": "soon"})) == "400 invalid correct unused"
    assert session.put(4, command, future).json == "10"


def test_invalid_body_leaves_its_number_free(session):
    bodies = [b"", b"{", b"\xff", b'{"Close":{}}', b'{"Open":{"account":1}}', b"[" * 100_000, opening(U64_MAX + 1, 0)]
    for body in bodies:
        assert problem(session.put(1, body)) == "400 invalid correct unused"
    assert "balance" in session.put(1, opening(1, "much")).json["path"]
    longest = json.dumps(opening(next(ACCOUNTS), 7)).encode().ljust(2**20)
    assert problem(session.put(1, longest + b" ")) == "413 too-long correct unused"
    assert session.put(1, longest).json == "7"


def test_command_that_the_engine_refuses_does_not_stop_the_session(order_gateway):
    session = Session(order_gateway.caller("alice"))
    assert problem(session.put(1, place(price="9" * 40_000))) == "413 too-long correct unused"
    # The schema does not know that a UUID has 16 bytes.
    undecodable = session.put(1, place(id=[1]))
    assert (problem(undecodable), undecodable.json["rejection"]) == ("422 engine-rejected continue used", 2)
    assert session.put(2, place()).status == 200


def test_wrong_route_method_query_and_stream_are_problems(alice):
    assert problem(alice.call("GET", "/orders")) == "404 no-route correct"
    assert problem(alice.call("GET", "/commands")) == "405 method correct"
    assert problem(alice.call("POST", "/queries", {"account": 1})) == "400 invalid correct"
    for stream in ("log", "*", "far-too-long", "paid?start=yesterday", "paid?generation=1"):
        assert refusal(alice, f"/streams/{stream}") == "400 invalid correct"
    assert refusal(alice, "/streams/paid?start=1000000000") == "400 invalid correct"
    assert refusal(alice, "/streams/piad") == "404 no-stream correct"
    with following(alice, "/streams/audit"):
        pass
    assert alice.call("POST", "/queries").json == alice.call("POST", "/queries", b"null").json


def test_no_integer_loses_a_digit(session, alice):
    with following(alice) as stream:
        assert session.execute(opening(U64_MAX, U64_MAX)) == str(U64_MAX)
        command = transfer(U64_MAX, session.account(0), 2**53 + 1)
        assert session.execute(command) == balance(alice, U64_MAX) == str(U64_MAX - 2**53 - 1)
        assert next(stream)[2]["message"] == command["Transfer"]
    rounded = {"Open": {"account": next(ACCOUNTS), "balance": 2**53}}
    assert problem(session.put(session.next, rounded)) == "400 invalid correct unused"
    assert session.execute({"Open": {"account": next(ACCOUNTS), "balance": 2**53 - 1}}) == str(2**53 - 1)


def test_openapi_document_is_valid_and_describes_the_responses(order_gateway):
    document = Caller(order_gateway.url).call("GET", "/openapi.json").json
    OpenAPIV31SpecValidator(document).validate()
    reference = (ROOT / "docs/reference/http-gateway.md").read_text()
    for path, item in document["paths"].items():
        for method in item.keys() - {"parameters"}:
            assert f"`{method.upper()} {path}`" in reference

    def is_valid(name, value):
        return Draft202012Validator({**document, "$ref": f"#/components/schemas/quorate.{name}"}).is_valid(value)

    session = Session(order_gateway.caller("alice"))
    command = place()
    with following(session.caller, "/streams/placed") as stream:
        assert session.execute(command) == {"Resting": command["Place"]}
        assert is_valid("Streams", {"placed": next(stream)[2]["message"]})
    pong = session.execute("Ping")
    assert (pong["Pong"]["nonce"], pong["Pong"]["range"]) == (str(2**128 - 1), [-128, "é"])
    assert is_valid("Command", command) and is_valid("Reply", pong) and is_valid("Reply", {"Resting": command["Place"]})
    assert not is_valid("Reply", {"Resting": place(expires=1)["Place"]})
    assert is_valid("Answer", session.caller.call("POST", "/queries", command["Place"]["id"]).json)
    assert is_valid("Session", session.caller.call("GET", session.path).json)
    assert is_valid("Problem", session.put(3, command).json) and is_valid("Problem", session.put(9, command).json)


def signed(payments, identity, algorithm="HS256", **claims):
    """A token from the reference's description, as a caller's own server would make it."""

    def encoded(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    secret = re.search(r'^secret = "(\w+)"', (payments.directory / f"{identity}.credential").read_text(), re.M)[1]
    key = hmac.digest(bytes.fromhex(secret), b"http-token", "sha256")
    text = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": algorithm, "typ": "JWT"}, claims))
    return f"{text}.{encoded(hmac.digest(key, text.encode(), 'sha256'))}"


def test_only_a_current_token_of_the_identity_is_accepted(payments, alice):
    later = int(time.time()) + 3600
    assert replace(alice, token=signed(payments, "alice", sub="alice", exp=later)).call("POST", "/sessions").status == 201
    for token in [
        None,
        "nonsense",
        signed(payments, "alice", sub="alice"),
        signed(payments, "alice", sub="alice", exp=later - 7200),
        signed(payments, "alice", sub="alice", exp=later, nbf=later),
        signed(payments, "alice", sub="alice", exp=later, aud="wiki"),
        signed(payments, "alice", sub="nobody", exp=later),
        signed(payments, "bob", sub="alice", exp=later),
        signed(payments, "alice", "none", sub="alice", exp=later),
    ]:
        assert problem(replace(alice, token=token).call("POST", "/sessions")) == "401 unauthorized stop"


def test_identities_keep_their_sessions_and_streams_apart(gateway, session):
    bob = gateway.caller("bob")
    for method in ("GET", "DELETE"):
        assert problem(bob.call(method, session.path)) == "404 no-session reconcile"
    session.account(1)
    assert refusal(bob, "/streams/@alice") == "403 forbidden stop"
    with following(bob, "/streams/@bob"):
        pass


def test_only_a_token_for_streams_may_be_in_the_url(gateway, alice):
    reader = gateway.caller("alice", "--streams-only")
    assert problem(reader.call("POST", "/sessions")) == "403 scope stop"
    assert refusal(Caller(gateway.url), f"/streams/paid?access_token={alice.token}") == "403 scope stop"
    with following(Caller(gateway.url), f"/streams/paid?access_token={reader.token}", {"Authorization": "Basic YTpi"}):
        pass


def test_stream_ends_when_its_token_expires(gateway):
    assert refusal(gateway.caller("alice", "--valid-for=2s"), "/streams/paid") == "401 unauthorized stop"


def test_anonymous_callers_need_the_flag(payments):
    with start_gateway(payments, "--anonymous") as gateway:
        Session(Caller(gateway.url)).account(1)
        assert problem(Caller(gateway.url, "nonsense").call("POST", "/sessions")) == "401 unauthorized stop"


def test_revocation_refuses_requests_and_ends_streams(payments, gateway, alice):
    issue(payments, "carol")
    session = Session(gateway.caller("carol"))
    carol = session.caller
    account = session.account(5)
    with following(alice) as kept, following(carol) as shared, following(carol, "/streams/@carol") as private:
        payments.run("identity", "revoke", "carol", node=payments.leader())
        assert last_problem(shared) == last_problem(private) == "401 revoked stop"
        for number in (2, 1):
            assert problem(session.put(number, opening(account, 5))) == "401 revoked stop unknown"
        for path, body in (("/sessions", None), ("/queries", 1), ("/commands", opening(account, 5))):
            assert problem(carol.call("POST", path, body, {"Idempotency-Key": "a"})) == "401 revoked stop"
        assert refusal(carol, "/streams/paid") == "401 revoked stop"
        Session(alice).execute(transfer(account, account, 3))
        assert next(kept)[2]["message"]["amount"] == "3"


def test_replaced_credential_ends_its_tokens_and_sessions(payments, gateway):
    issue(payments, "dave")
    session = Session(gateway.caller("dave"))
    command = opening(next(ACCOUNTS), 1)
    session.execute(command)
    issue(payments, "--replace", "dave")
    assert problem(session.put(1, command)) == "401 unauthorized stop unknown"
    # The session's name has kept its number, so the command is not new.
    session.caller = gateway.caller("dave")
    assert problem(session.put(1, command)) == "410 reply-gone reconcile used"


def test_stream_starts_and_resumes_where_it_is_told(session, alice):
    account = session.account(9)
    with following(alice) as stream:
        replies = [session.put(2 + n, transfer(account, account, n)) for n in range(3)]
        live = [next(stream) for _ in replies]
    assert [data["sequence"] for _, _, data in live] == [reply.headers["Quorate-Sequence"] for reply in replies]
    for start, headers in ((live[1][2]["number"], None), (live[0][1], None), ("oldest", {"Last-Event-ID": live[0][1]})):
        with following(alice, f"/streams/paid?start={start}", headers) as stream:
            assert [next(stream), next(stream)] == live[1:]
    with following(alice, "/streams/paid?start=oldest") as stream:
        assert next(stream)[2]["number"] == "1"


def test_reconnection_before_the_first_message_loses_none(session, alice):
    account = session.account(9)
    with alice.open("GET", "/streams/paid") as response:
        _, position, start = next(events(response))
    session.execute(transfer(account, account, 8))
    with following(alice, headers={"Last-Event-ID": position}) as stream:
        data = next(stream)[2]
    assert (data["number"], data["message"]["amount"]) == (start["next"], "8")


def test_deleted_messages_are_too_old(order_gateway):
    session = Session(order_gateway.caller("alice"))

    def is_refused():
        session.execute(place(price="9" * 30_000))
        with session.caller.open("GET", "/streams/placed?start=1") as response:
            return response.status == 410 or any(kind == "problem" for kind, _, _ in islice(events(response), 2))

    eventually(is_refused)
    assert refusal(session.caller, "/streams/placed?start=1") == "410 too-old reconcile"


def test_followers_of_a_public_stream_share_one_subscription(payments, gateway, session):
    account = session.account(9)
    callers = [session.caller, gateway.caller("bob")] * 25
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(following(caller)) for caller in callers]
        # Each identity has one more, which notices its revocation.
        eventually(lambda: gateway.metric("subscriptions") == 3)
        assert gateway.metric("streams") == len(callers)
        for amount in range(3):
            session.execute(transfer(account, account, amount))
        for stream in streams:
            assert [next(stream)[2]["message"]["amount"] for _ in range(3)] == ["0", "1", "2"]
        eventually(lambda: subscribers(payments) == 1)
    eventually(lambda: subscribers(payments) == gateway.metric("streams") == 0)


def test_more_followers_catch_up_than_there_are_subscriptions(payments):
    with start_gateway(payments, "--subscriptions-max=2") as gateway, contextlib.ExitStack() as stack:
        session = Session(gateway.caller("alice"))
        account = session.account(9)
        with following(session.caller) as stream:
            for amount in range(4):
                session.execute(transfer(account, account, amount))
            sent = list(islice(stream, 4))
        resumes = [{"Last-Event-ID": position} for _, position, _ in sent[:3]] * 10
        streams = [stack.enter_context(following(session.caller, headers=resume)) for resume in resumes]
        for index, stream in enumerate(streams):
            missed = sent[index % 3 + 1 :]
            assert list(islice(stream, len(missed))) == missed
        eventually(lambda: gateway.metric("subscriptions") == 2)


def test_follower_that_does_not_read_holds_up_no_other_and_loses_nothing(tmp_path):
    # More than the socket's buffers and the shared subscription hold.
    count = 250
    with start_cluster("orders", tmp_path) as cluster, start_gateway(cluster) as gateway:
        session = Session(gateway.caller("alice"))
        with following(session.caller, "/streams/placed") as stalled, following(session.caller, "/streams/placed") as quick:
            for quantity in range(count):
                session.execute(place(quantity=quantity, price="9" * 30_000))
                assert next(quick)[2]["message"]["quantity"] == quantity
            received = []
            # On a slow host the gateway has closed the blocked connection, and the caller resumes.
            with contextlib.suppress(*BROKEN):
                received.extend(islice(stalled, count))
            with following(session.caller, "/streams/placed", {"Last-Event-ID": received[-1][1]}) as resumed:
                received.extend(islice(resumed, count - len(received)))
            assert [data["message"]["quantity"] for _, _, data in received] == list(range(count))
            eventually(lambda: gateway.metric("subscriptions") == 2)


def test_limits_apply_to_each_identity_and_free_their_places(payments):
    with start_gateway(payments, "--sessions-max=1", "--streams-max=2", "--subscriptions-max=1") as gateway:
        alice = gateway.caller("alice")
        bob = gateway.caller("bob")
        path = alice.session()
        refused = alice.once("POST", "/sessions")
        assert (problem(refused), refused.headers["Retry-After"]) == ("429 limit repeat", "1")
        bob.session()
        alice.call("DELETE", path)
        alice.session()
        with following(alice), following(alice):
            assert refusal(alice, "/streams/paid") == "429 limit repeat"
            with following(bob, "/streams/@bob"):
                pass
        eventually(lambda: gateway.metric("streams") == 0)
        with following(alice):
            pass


def test_followers_of_a_private_stream_share_one_subscription_and_admit_no_other_identity(payments, gateway):
    issue(payments, "erin")
    erin = gateway.caller("erin")
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(following(erin, "/streams/@erin")) for _ in range(5)]
        eventually(lambda: subscribers(payments) == gateway.metric("subscriptions") == 1)
        assert refusal(gateway.caller("bob"), "/streams/@erin") == "403 forbidden stop"
        payments.run("identity", "revoke", "erin", node=payments.leader())
        assert {last_problem(stream) for stream in streams} == {"401 revoked stop"}


def test_reader_of_history_keeps_no_live_reader_out(tmp_path):
    with start_cluster("orders", tmp_path) as cluster, start_gateway(cluster, "--subscriptions-max=1") as gateway:
        session = Session(gateway.caller("alice"))
        # More than the socket's buffers hold.
        for _ in range(250):
            session.execute(place(price="9" * 30_000))
        with following(session.caller, "/streams/placed?start=1"), following(session.caller, "/streams/placed") as live:
            session.execute(place(quantity=7))
            assert next(live)[2]["message"]["quantity"] == 7


def test_viewers_take_no_session_and_leave_a_place_to_other_subscribers(tmp_path):
    names = [f"viewer{number}" for number in range(20)]
    with start_cluster("payments", tmp_path, "output.subscribers_max=2") as cluster, contextlib.ExitStack() as stack:
        issue(cluster, *names)
        gateway = stack.enter_context(start_gateway(cluster))
        for name in names:
            for stream in ("paid", f"@{name}"):
                stack.enter_context(following(gateway.caller(name), f"/streams/{stream}"))
        eventually(lambda: gateway.metric("subscriptions") == len(names) + 1)
        capacities = json.loads(cluster.run("status", "--json", node=cluster.leader()))["capacities"]
        assert [it["used"] for it in capacities if it["name"] == "sessions_max"] == [0]
        others = [stack.enter_context(start_gateway(cluster)) for _ in NODES]
        for other in others:
            stack.enter_context(following(other.caller("alice")))


def test_stream_for_which_no_node_has_room_is_refused_and_logged(tmp_path, capfd):
    with start_cluster("payments", tmp_path, "output.subscribers_max=1") as cluster, contextlib.ExitStack() as stack:
        *others, gateway = [stack.enter_context(start_gateway(cluster, timeout="3s")) for _ in range(len(NODES) + 1)]
        for other in others:
            stack.enter_context(following(other.caller("alice"), "/streams/@alice"))
        alice = gateway.caller("alice")
        # More than the identity's logins, so that some wait for a turn.
        with ThreadPoolExecutor(80) as pool:
            assert set(pool.map(refusal, [alice] * 80, ["/streams/paid"] * 80)) == {"503 unavailable repeat"}
        assert re.search("quorate-http: warning: .*output.subscribers_max", capfd.readouterr().err)
        others[0].kill()
        with following(alice):
            pass


def test_gateway_without_a_cluster_sends_its_callers_away(payments):
    with start_gateway(payments, timeout="3s") as gateway:
        alice = gateway.caller("alice")
        with following(alice) as stream, frozen(payments):
            assert [data["action"] for _, _, data in stream] in ([], ["repeat"])
            eventually(lambda: "ports" in alice.once("POST", "/queries", 1).json["detail"])
            for method in ("GET", "HEAD", "OPTIONS"):
                assert alice.once(method, "/readyz").status == 503
            # EventSource would give up at any other status.
            assert alice.once("GET", "/streams/paid").status == 200
        assert alice.call("GET", "/readyz").status == 200


def test_gateway_is_not_ready_without_a_leader(tmp_path):
    with start_cluster("payments", tmp_path) as cluster, start_gateway(cluster) as gateway:
        probe = Caller(gateway.url)
        assert probe.call("GET", "/readyz").status == 200
        cluster.kill(1)
        cluster.kill(2)
        eventually(lambda: "no leader" in probe.once("GET", "/readyz").text)
        cluster.restart(1)
        assert probe.call("GET", "/readyz").status == 200


def test_every_event_of_a_quiet_stream_keeps_its_position(alice):
    with alice.open("GET", "/streams/@alice?heartbeat=true") as response:
        lines = list(islice(response, 9))
    position = lines[2]
    assert position.startswith(b"id: @alice:") and lines[:2] == [b"retry: 1000\n", b"event: start\n"]
    assert lines[4:] == [b"\n", b"event: heartbeat\n", position, b"data: {}\n", b"\n"]


def test_keeping_a_session_alive_takes_it_over_only_after_another_gateway(payments, gateway, session):
    session.account(1)
    assert session.caller.call("GET", session.path).json["next"] == 2
    assert gateway.metric("takeovers_total") == 0
    with start_gateway(payments) as other:
        assert other.caller("alice").call("PUT", f"{session.path}/commands/2", opening(next(ACCOUNTS), 1)).status == 200
    assert session.caller.call("GET", session.path).json["next"] == 3


def test_cancelled_opening_leaves_no_session(payments):
    issue(payments, "frank")
    with start_gateway(payments, "--session-idle=1h") as gateway:
        request = f"POST /sessions HTTP/1.1\r\nHost: gateway\r\nAuthorization: Bearer {gateway.token('frank')}\r\n\r\n"
        gateway.caller("frank").session()
        # The callers leave at different steps of the opening. Those that stay longest may be answered.
        for step in range(50):
            with connect(gateway) as connection:
                connection.sendall(request.encode())
                time.sleep(50e-6 * 1.12**step)

        def count_names():
            return payments.run("names", "list", node=payments.leader()).count("frank")

        eventually(lambda: count_names() == gateway.metric("sessions"))


def test_incarnation_changes_only_when_the_session_has_expired(tmp_path):
    def count_open():
        return len(re.findall(r"\bopen$", cluster.run("names", "list", node=cluster.leader()), re.MULTILINE))

    settings = ["timing.leader_timeout_ms=1000", "timing.session_timeout_min_ms=2000"]
    with start_cluster("payments", tmp_path, *settings) as cluster:
        with start_gateway(cluster) as gateway, start_gateway(cluster) as other:
            opened = gateway.caller("alice").call("POST", "/sessions").json
            path = f"/sessions/{opened['id']}"
            assert other.caller("alice").call("GET", path).json == opened
            assert (
                gateway.caller("alice").call("PUT", f"{path}/commands/1", opening(1, 1)).headers["Quorate-Incarnation"]
                == opened["incarnation"]
            )
            assert gateway.caller("alice").call("DELETE", path).status == 204
        with start_gateway(cluster, "--session-idle=200ms", "--session-timeout=2s") as gateway:
            alice = gateway.caller("alice")
            opened = alice.call("POST", "/sessions").json
            path = f"/sessions/{opened['id']}"
            eventually(lambda: count_open() == 0)
            for number, status in ((1, 200), (2, 422)):
                response = alice.call("PUT", f"{path}/commands/{number}", opening(2, 1))
                assert response.status == status
                assert int(response.headers["Quorate-Incarnation"]) > int(opened["incarnation"])
            assert alice.call("GET", path).json["incarnation"] != opened["incarnation"]


def test_idle_session_is_released_and_continues(payments):
    with start_gateway(payments, "--session-idle=200ms") as gateway:
        session = Session(gateway.caller("alice"))
        account = session.account(4)
        eventually(lambda: gateway.metric("sessions") == 0)
        assert session.put(1, opening(account, 4)).json == "4"
        session.account(1)


def test_slow_and_idle_callers_keep_nobody_out(payments):
    with start_gateway(payments, "--connections-max=8") as gateway, contextlib.ExitStack() as stack:
        session = Session(gateway.caller("alice"))
        idle = [stack.enter_context(connect(gateway)) for _ in range(12)]
        assert idle[0].recv(1) == b""
        slow = stack.enter_context(contextlib.closing(http.client.HTTPConnection("127.0.0.1", gateway.port, PATIENCE_S)))
        headers = {"Authorization": f"Bearer {session.caller.token}", "Content-Length": "50"}
        slow.request("PUT", f"{session.path}/commands/1", b"{", headers)
        session.account(1)
        assert gateway.metric("connections_shed_total") >= 4
        assert json.load(slow.getresponse())["code"] == "slow-body"
        # Closing a connection with unread bytes resets it, which can overtake the response.
        with contextlib.suppress(ConnectionError):
            assert session.caller.once("GET", "/healthz", headers={"Padding": "x" * 200_000}).status == 431


def test_stalled_body_gives_up_its_connection_and_a_stream_does_not(payments):
    with start_gateway(payments, "--connections-max=2") as gateway:
        alice = gateway.caller("alice")
        head = f"POST /queries HTTP/1.1\r\nHost: test\r\nAuthorization: Bearer {alice.token}\r\n"
        with following(alice) as stream, connect(gateway) as stalled:
            stalled.sendall(f"{head}Expect: 100-continue\r\nContent-Length: 9\r\n\r\n".encode())
            assert b" 100 " in stalled.recv(1000)
            session = Session(alice)
            assert stalled.recv(1000) == b""
            account = session.account(9)
            session.execute(transfer(account, account, 7))
            assert next(stream)[2]["message"]["amount"] == "7"
            assert refusal(alice, "/streams/paid") == "429 limit repeat"


def test_outage_gives_unknown_outcomes_and_never_failures(payments):
    def is_put_unknown():
        number = alice.call("GET", session.path).json["next"]
        command = transfer(account, account, number)
        with frozen(payments):
            outcome = problem(alice.once("PUT", f"{session.path}/commands/{number}", command))
        assert outcome in ("504 unknown-outcome repeat unknown", "503 unavailable repeat unknown")
        assert session.put(number, command).json == "1000"
        return outcome.startswith("504")

    def is_post_unknown():
        balance(alice, account)
        with frozen(payments):
            outcome = problem(alice.once("POST", "/commands", opening(account, 0)))
        assert outcome in ("504 unknown-outcome reconcile", "503 unavailable repeat")
        return outcome.startswith("504")

    with start_gateway(payments, "--allow-commands-without-key", timeout="1s") as gateway:
        session = Session(gateway.caller("alice"))
        alice = session.caller
        account = session.account(1000)
        # On a slow host the gateway may notice the outage first, and then rightly sends nothing.
        eventually(is_put_unknown)
        eventually(is_post_unknown)


def test_gateway_starts_during_an_outage_and_serves_after_it(payments, session):
    command = opening(next(ACCOUNTS), 3)
    with contextlib.ExitStack() as stack:
        with frozen(payments):
            alice = session.caller = stack.enter_context(start_gateway(payments, timeout="1s")).caller("alice")
            unsent = alice.once("PUT", f"{session.path}/commands/1", command)
            assert (problem(unsent), unsent.headers["Retry-After"]) == ("503 unavailable repeat unknown", "1")
            assert [alice.once("GET", path).status for path in ("/healthz", "/readyz", "/openapi.json")] == [200, 503, 503]
        assert session.execute(command) == "3"
        assert alice.call("GET", "/readyz").status == 200


def test_orderly_stop_finishes_requests_and_keeps_sessions(gateway, session):
    def is_refusing():
        with contextlib.suppress(ConnectionError), connect(gateway):
            return False
        return True

    body = json.dumps(opening(next(ACCOUNTS), 6))
    head = f"PUT {session.path}/commands/1 HTTP/1.1\r\nHost: test\r\nAuthorization: Bearer {session.caller.token}\r\n"
    with following(session.caller) as stream, connect(gateway) as unfinished, unfinished.makefile("rb") as answer:
        unfinished.sendall(f"{head}Expect: 100-continue\r\nContent-Length: {len(body)}\r\n\r\n".encode())
        assert b" 100 " in answer.readline()
        gateway.process.terminate()
        assert list(stream) == []
        eventually(is_refusing)
        unfinished.sendall(body.encode())
        assert re.search(rb'(?s)200 OK.*"6"$', answer.read())
    assert gateway.process.wait(PATIENCE_S) == 0
    gateway.kill()
    gateway.start()
    assert session.put(1, body.encode()).json == "6"


def test_only_listed_origins_may_call(session, alice):
    asking = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "traceparent,quorate-deadline"}
    preflight = Caller(alice.url).once("OPTIONS", f"{session.path}/commands/1", headers={"Origin": ORIGIN, **asking})
    assert preflight.headers["Access-Control-Allow-Origin"] == ORIGIN
    assert "PUT" in preflight.headers["Access-Control-Allow-Methods"]
    assert "traceparent,quorate-deadline" in preflight.headers["Access-Control-Allow-Headers"].lower()
    command = opening(next(ACCOUNTS), 1)
    foreign = session.put(1, command, {"Origin": "https://other.example.com"})
    assert problem(foreign).startswith("403 origin-forbidden stop") and "Access-Control-Allow-Origin" not in foreign.headers
    assert problem(session.put(1, command, {"Origin": alice.url})).startswith("403 origin-forbidden stop")
    assert alice.call("GET", session.path).json["next"] == 1
    # A page must be able to read errors too.
    for response in (session.put(1, command, {"Origin": ORIGIN}), session.put(9, command, {"Origin": ORIGIN})):
        assert response.headers["Access-Control-Allow-Origin"] == ORIGIN
        assert "quorate-sequence" in response.headers["Access-Control-Expose-Headers"].lower()
        assert "Access-Control-Allow-Credentials" not in response.headers


def test_tls_certificate_is_read_again_on_sighup(payments, tmp_path):
    file = tmp_path / "tls.pem"

    def renew():
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "-"]
        name = ["-subj", "/CN=gateway", "-addext", "subjectAltName=IP:127.0.0.1"]
        file.touch(0o600)
        file.write_bytes(subprocess.check_output(["openssl", "req", "-x509", *key, *name]))
        return ssl.create_default_context(cafile=file)

    def is_trusted(context):
        with contextlib.suppress(ssl.SSLCertVerificationError):
            return Caller(gateway.url, tls=context).once("GET", "/healthz").status == 200

    old = renew()
    with start_gateway(payments, f"--certificate={file}") as gateway:
        assert gateway.url.startswith("https://")
        Session(replace(gateway.caller("alice"), tls=old)).account(1)
        curl = ["curl", "-sS", "--noproxy", "*", "--cacert", file, "-w", "%{http_version}", f"{gateway.url}/healthz"]
        assert subprocess.check_output([*curl, "--tls-max", "1.2"], text=True) == "ok\n2"
        with pytest.raises(BROKEN):
            Caller(gateway.url).once("GET", "/healthz")
        new = renew()
        gateway.process.send_signal(signal.SIGHUP)
        eventually(lambda: is_trusted(new))
        assert not is_trusted(old)


def test_sighup_without_a_certificate_changes_nothing(gateway, session):
    gateway.process.send_signal(signal.SIGHUP)
    session.account(1)
    assert gateway.process.poll() is None


def test_wrong_start_names_its_cause(payments, gateway):
    files = [f"--client={payments.client_file}", f"--credentials={payments.directory}"]
    for flags, code, cause in [
        # Without its client file, a gateway that missed the exposure would still not listen.
        (["--client=absent.toml", "--anonymous", "--listen=0.0.0.0:0"], 2, "--plaintext"),
        ([*files, "--listen=127.0.0.1:0", "--allow-origin=*"], 2, "--allow-origin"),
        ([files[0], "--listen=127.0.0.1:0"], 2, "--credentials"),
        (["--client=absent.toml", "--anonymous", "--listen=127.0.0.1:0"], 1, "absent.toml"),
        ([*files, f"--listen=127.0.0.1:{gateway.port}"], 1, str(gateway.port)),
    ]:
        done = subprocess.run([GATEWAY, "serve", *flags], capture_output=True, text=True, timeout=PATIENCE_S)
        assert done.returncode == code and cause in done.stderr, done


def test_service_without_a_schema_is_unsupported(sequencer):
    with start_gateway(sequencer, "--anonymous") as gateway:
        assert problem(post(Caller(gateway.url), 1)) == "501 unsupported stop"


def test_metrics_are_valid_and_documented(gateway, session):
    session.account(1)
    text = Caller(gateway.url).once("GET", "/metrics").text
    subprocess.run(["promtool", "check", "metrics"], input=text, text=True, check=True)
    table = (ROOT / "docs/reference/http-gateway.md").read_text().split("\n## Metrics\n")[1]
    documented = {name for cell in re.findall(r"^\| (.*?) \|", table, re.M) for name in re.findall(r"`(\w+)`", cell)}
    assert set(re.findall(r"^# TYPE quorate_http_(\w+)", text, re.M)) == documented
    assert set(re.findall(r"quorate_http_(\w+)", (ROOT / "tools/deploy/alerts.yml").read_text())) <= documented
    assert gateway.metric("sessions") == 1 and gateway.metric("responses_total") >= 2
    assert session.path not in text


def test_forced_recovery_shows_as_a_gap_a_lost_session_and_a_cut(tmp_path):
    with start_cluster("payments", tmp_path) as cluster, start_gateway(cluster) as gateway:
        survivor = (cluster.leader() + 1) % len(NODES)
        early = Session(gateway.caller("alice"))
        account = early.account(9)
        kept = int(early.put(2, transfer(account, account, 1)).headers["Quorate-Sequence"])
        eventually(lambda: json.loads(cluster.run("status", "--json", node=survivor))["sequence"] >= kept)
        # A killed node may not have stored that the first message is committed, and would place the cut before it.
        cluster.processes[survivor].terminate()
        assert cluster.processes[survivor].wait(PATIENCE_S) == 0
        late = Session(early.caller)
        with following(early.caller, "/streams/paid?start=2") as stream:
            assert early.put(3, transfer(account, account, 2)).status == 200
            _, position, _ = next(stream)
            for node in NODES:
                cluster.kill(node)
            cluster.run("recover", "--yes", node=survivor)
            cluster.restart(survivor)
            # A slow recovery lets the gateway close the stream first.
            assert [data["code"] for _, _, data in stream] in ([], ["cut"], ["unavailable"])
        assert early.caller.call("GET", "/readyz").status == 200
        assert refusal(early.caller, "/streams/paid", {"Last-Event-ID": position}) == "409 cut reconcile"
        gap = early.put(4, transfer(account, account, 3))
        assert (problem(gap), gap.json["next"]) == ("409 gap reconcile unused", 3)
        assert problem(late.put(1, transfer(account, account, 4))) == "404 no-session reconcile unknown"
        for amount in (5, 6):
            assert early.put(amount - 2, transfer(account, account, amount)).status == 200
        with early.caller.open("GET", "/streams/paid?start=3") as response:
            assert response.status == 409 or next(events(response))[2].get("code") == "cut"
        for start, amount in (("oldest", "1"), ("2", "5"), ("3&generation=current", "6")):
            with following(early.caller, f"/streams/paid?start={start}") as stream:
                assert next(stream)[2]["message"]["amount"] == amount
