"""Pipelines, batches, local reads, tickets and typed messages in Python."""

import asyncio
import contextlib
import json
import os
import pickle
import sys

import numpy
import pytest
from conftest import QUORATE, SETTINGS, assert_applied_once, eventually, frozen, start_example
from test_c import PACKAGE, run
from test_python import number, patient

import quorate
from cluster import PATIENCE_S


def raised(kind, call, *arguments):
    with pytest.raises(kind) as caught:
        call(*arguments)
    return caught.value


def open_account(account, balance=10):
    return {"Open": {"account": account, "balance": balance}}


def test_many_commands_keep_their_order_and_fail_alone(sequencer, book):
    with quorate.Client(patient(sequencer, in_flight_max=7)) as client:
        pending = [client.submit(b"a"), *client.submit_many([b"b", bytearray(b"c"), b""] * 100), client.submit(b"d")]
        sequences = [number(one.result()) for one in reversed(pending)]
        assert sequences == sorted({one.sequence() for one in pending}, reverse=True)
        assert client.submit_many([]) == [] and len(client.execute_batch([b"x", b"y"])) == 2
        for wrong in (b"bytes", [b"x", {}], [object()]):
            with pytest.raises(TypeError):
                client.submit_many(wrong)
    too_long, rejected = quorate.Client(patient(book)).submit_many([bytes(5000), b"?"])
    raised(quorate.NotSentError, too_long.result)
    raised(quorate.RejectedError, rejected.result)
    for setting in ({"in_flight_max": 0}, {"session_timeout": 1}, {"ticket": "1-2"}):
        with pytest.raises(quorate.InvalidError):
            quorate.Client(patient(book, **setting))


def test_submitted_command_ends_at_its_own_timeout(fresh):
    with quorate.Client(patient(fresh)) as client, frozen(fresh):
        pending = client.submit(b"unanswered", timeout=0.2)
        # The configured timeout would outlast this wait.
        raised((quorate.UnknownOutcomeError, quorate.NotSentError), pending.result, PATIENCE_S / 2)


def test_resumed_session_applies_an_unanswered_command_once(fresh):
    client, observer = quorate.Client(patient(fresh)), quorate.Client(patient(fresh))
    client.execute(b"answered")
    with frozen(fresh), pytest.raises((quorate.UnknownOutcomeError, quorate.NotSentError)) as failure:
        client.execute(b"unanswered", timeout=0.2)
    if failure.type is quorate.UnknownOutcomeError:
        eventually(lambda: number(client.query()) == 2)
    ticket = client.detach()
    with quorate.Client(patient(fresh, ticket=ticket)) as successor:
        with contextlib.suppress(quorate.UnknownOutcomeError):  # the queries have acknowledged its reply
            successor.execute(b"unanswered")
        successor.execute(b"new")
    assert number(observer.query()) == 3
    with pytest.raises(quorate.UnavailableError, match="session ended"):
        quorate.Client(patient(fresh, ticket="fffff-1-1-1"))


def test_sessions_of_a_gateway_share_a_socket_and_survive_a_leader_crash(fresh):
    async def main(gateway):
        first = await gateway.async_session()
        descriptors = len(os.listdir("/proc/self/fd"))
        clients = [first, *await asyncio.gather(*(gateway.async_session(name=f"user-{n}") for n in range(39)))]
        assert len(os.listdir("/proc/self/fd")) < descriptors + 20
        gateway.close()
        for index, client in enumerate(clients):
            pending = client.submit_many(b"command-%d" % (10 * index + n) for n in range(10))
            if index == 20:
                fresh.kill(fresh.leader())
            await asyncio.gather(*pending, client.close())

    asyncio.run(main(quorate.Gateway(patient(fresh))))
    assert_applied_once(fresh, 400)
    log = quorate.LogReader(fresh.data(fresh.leader()))
    assert len({entry.session for entry in log if entry.kind == "command"}) == 40


def test_each_session_of_a_gateway_has_its_own_identity_and_ticket(sequencer):
    sequencer.run("identity", "issue", "carol", node=sequencer.leader())
    credential = sequencer.directory / "carol.credential"
    with quorate.Gateway(patient(sequencer)) as gateway:
        carol, other = gateway.session(credential_file=credential), gateway.session()
        carol.execute(b"allowed")
        ticket, first = other.ticket(), other.execute(b"once")
        other.detach()
        sequencer.run("identity", "revoke", "carol", node=sequencer.leader())
        raised(quorate.Error, carol.execute, b"revoked")
        with pytest.raises(quorate.UnavailableError, match="credential"):
            gateway.session(credential_file=credential)
        assert gateway.session(ticket=ticket).execute(b"once") == first


def test_values_are_converted_and_errors_are_named(ledger):
    with quorate.Client(patient(ledger)) as client:
        assert client.execute(open_account(2**64 - 1, 2**63 + 1)) == client.query(2**64 - 1) == 2**63 + 1
        assert client.query(numpy.uint64(100)) is None and client.query(bytes([100])) == b"\0"
        for command, name, fields in [
            (open_account(2**64 - 1), "Exists", 2**64 - 1),
            (open_account(100, 2**63), "Overflow", None),
        ]:
            error = raised(quorate.ServiceError, client.submit(command).result)
            assert (error.name, error.fields) == (name, fields) and pickle.loads(pickle.dumps(error)).name == name
        for balance in (2**64, -1, 1.5, True, None, float("nan")):
            assert raised(quorate.FieldError, client.execute, open_account(100, balance)).path == "Open.balance"
        raised(quorate.ServiceError, client.execute_batch, [open_account(100), open_account(100)])
        assert client.execute_batch([open_account(100, 1), open_account(101, 2)]) == [1, 2]


def test_generator_may_reuse_its_command(ledger):
    def buffers():
        command = bytearray(3)
        for balance in (1, 2, 3):
            command[1:] = [90 + balance, balance]
            yield command

    def dictionaries():
        command = open_account(0)
        for balance in (4, 5, 6):
            command["Open"].update(account=90 + balance, balance=balance)
            yield command

    with quorate.Client(patient(ledger)) as client:
        assert [one.result() for one in client.submit_many(buffers())] == [b"\1", b"\2", b"\3"]
        assert client.execute_batch(dictionaries()) == [4, 5, 6]


def test_untyped_service_refuses_text_at_submission(sequencer):
    with quorate.Client(patient(sequencer)) as client:
        assert "found str; call .encode()" in str(raised(TypeError, client.submit, "text"))
        assert "found int" in str(raised(TypeError, client.submit_many, range(2)))
        raised(TypeError, client.submit_batch, [{}])


def test_long_list_that_is_refused_queues_nothing(ledger):
    with quorate.Client(patient(ledger)) as client:
        raised(quorate.InvalidError, client.submit_many, [bytes([0, 97, 1]), bytes(17 << 20)])
        assert client.execute(open_account(97)) == 10


def test_async_client_converts_in_order_and_reads_locally(ledger):
    async def main():
        async with await quorate.AsyncClient.connect(patient(ledger)) as client:
            opened = client.submit_many([open_account(110), open_account(111)])
            moved = client.submit(bytes([1, 110, 111, 3]))
            assert await asyncio.gather(*opened, moved) == [10, 10, b"\7"]
            assert await client.execute_batch([open_account(112)]) == [10]
            with pytest.raises(quorate.FieldError):
                await client.execute({"Close": {}})
            read = await client.query_local(111, at_least=moved.sequence(), within=0, wait=PATIENCE_S)
            assert read.answer == 13 and read.sequence >= moved.sequence() and read.staleness is not None
            with pytest.raises(quorate.UnavailableError):
                await client.query_local(111, at_least=2**60, wait=0)

    asyncio.run(main())


def test_messages_are_decoded_by_their_stream(tmp_path_factory, sequencer):
    with start_example("credit", tmp_path_factory) as cluster, quorate.Client(patient(cluster)) as client:
        schema, command = quorate.Schema(patient(cluster)), {"Decide": {"id": 2**64 - 1, "granted": True}}
        assert schema.decode("command", schema.encode("command", command)) == command
        raised(quorate.UndecodableError, schema.decode, "command", b"\x7f")
        assert client.execute(command) is None
        message = quorate.Subscription(patient(cluster), "decided", start=1).receive(PATIENCE_S)
        assert message.value == pickle.loads(pickle.dumps(message)).value == [2**64 - 1, True]
    with pytest.raises(quorate.InvalidError, match="no schema"):
        quorate.Schema(patient(sequencer)).decode("reply", b"")


def test_benchmark_reports_each_way_to_pipeline(tmp_path):
    flags = ["--quorate", QUORATE, "--rounds=1", "--seconds=0.05", "--dir", tmp_path, *(f"--set={one}" for one in SETTINGS)]
    summary = json.loads(run([sys.executable, PACKAGE / "bench/pipelined.py", *flags]).splitlines()[-1])
    assert min(summary["submit"], summary["submit_many"], summary["asyncio"]) > 0
