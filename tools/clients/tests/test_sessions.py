"""Takeovers, session events and back-pressure in Python."""

import asyncio
import inspect
import os
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import eventually, frozen, python, start, start_example
from test_python import number, patient
from test_requests import raised

import quorate
from cluster import NODES, PATIENCE_S
from quorate import EventKind

LARGE = bytes(64 << 10)


def test_takeover_returns_rejections_and_stops_the_old_client(book):
    with quorate.Client(patient(book)) as primary, quorate.Gateway(patient(book)) as gateway:
        ticket, events = primary.ticket(), primary.events()
        rejection = raised(quorate.RejectedError, primary.execute, b"?")
        assert primary.stopped() is None
        standby, takeover = gateway.take_over(ticket)
        [stored] = takeover.replies
        assert (takeover.last_applied, stored.number, stored.rejection) == (1, 1, rejection.code)
        raised(quorate.ReplacedError, primary.execute, b"?")
        assert isinstance(primary.stopped(), quorate.ReplacedError)
        standby.close()
    seen = list(events)
    assert (seen[0].kind, seen[-1].kind, seen[0].session) == (EventKind.CONNECTED, EventKind.REPLACED, seen[-1].session)
    raised(quorate.SessionExpiredError, quorate.Client.take_over, patient(book), ticket)
    raised(quorate.InvalidError, quorate.Client.take_over, patient(book), "1-2")


def test_named_session_passes_between_kinds_of_client(sequencer):
    async def through_asyncio(gateway):
        client, takeover = await quorate.AsyncClient.open_session(patient(sequencer), "kinds-é")
        async with client:
            await client.execute(b"two")
        client, later = await gateway.async_open_session("kinds-é")
        await client.end_session()
        return takeover.last_applied, later.last_applied

    with quorate.Gateway(patient(sequencer)) as gateway:
        for name in ["", "x" * 65, "a\0b"]:
            raised(quorate.InvalidError, gateway.open_session, name)
        first, _ = gateway.open_session("kinds-é")
        first.execute(b"one")
        assert asyncio.run(through_asyncio(gateway)) == (1, 2)
        raised(quorate.ReplacedError, first.execute, b"late")
        last, takeover = gateway.open_session("kinds-é")
        assert takeover == quorate.Takeover(0, ())
        last.end_session()
        raised(quorate.InvalidError, last.execute, b"closed")


def test_named_session_gives_up_in_an_outage_only_when_the_program_does(fresh):
    config = quorate.Config(fresh.client_file, timeout=0.1)
    client, _ = quorate.Client.open_session(config, "desk")
    with frozen(fresh):
        with pytest.raises(quorate.UnavailableError):
            quorate.Client.open_session(config, "other", timeout=0.1)
        with pytest.raises(asyncio.TimeoutError):
            asyncio.run(asyncio.wait_for(quorate.AsyncClient.open_session(config, "other"), 0.3))
        pending = client.submit(b"unanswered")
        raised(TimeoutError, pending.result, 0.3)
        client.close()
        with pytest.raises((quorate.UnknownOutcomeError, quorate.NotSentError)):
            pending.result(PATIENCE_S)


def test_async_clients_take_over_and_read_events(sequencer):
    async def kinds(events):
        return [event.kind async for event in events]

    async def main(gateway):
        primaries = await asyncio.gather(*(gateway.async_session() for _ in range(10)))
        descriptors = len(os.listdir("/proc/self/fd"))
        watchers = [asyncio.create_task(kinds(primary.events())) for primary in primaries]
        tickets = await asyncio.gather(*(primary.ticket() for primary in primaries))
        assert len(os.listdir("/proc/self/fd")) < descriptors + 10
        replies = await asyncio.gather(*(primary.execute(b"x") for primary in primaries))
        calls = [quorate.AsyncClient.take_over(patient(sequencer), tickets[0]), *map(gateway.async_take_over, tickets[1:])]
        for primary, reply, (standby, takeover) in zip(primaries, replies, await asyncio.gather(*calls), strict=True):
            assert takeover == quorate.Takeover(1, (quorate.StoredReply(1, number(reply), reply, None),))
            with pytest.raises(quorate.ReplacedError):
                await primary.execute(b"late")
            assert number(await standby.execute(b"y")) > number(reply)
            await asyncio.gather(primary.close(), standby.close())
        for seen in await asyncio.wait_for(asyncio.gather(*watchers), PATIENCE_S):
            assert (seen[0], seen[-1]) == (EventKind.CONNECTED, EventKind.REPLACED)

    asyncio.run(main(quorate.Gateway(patient(sequencer))))


def test_gateway_session_with_other_bytes_gets_no_reply(sequencer):
    with quorate.Client(patient(sequencer)) as first, quorate.Gateway(patient(sequencer)) as gateway:
        ticket, before = first.ticket(), number(first.query())
        first.execute(b"buy")
        with gateway.session(ticket=ticket) as second:
            raised(quorate.NumberReusedError, second.execute, b"cancel")
            raised(quorate.NumberReusedError, second.execute, b"later")
        assert number(gateway.session().query()) == before + 1


def test_expiry_is_reported_and_stops_only_the_client_that_asked(tmp_path):
    source = """
        from dataclasses import replace
        stopping, reopening = (
            quorate.Client(replace(config, session_timeout=2, stop_on_expiry=stops)) for stops in (True, False)
        )
        os.kill(os.getpid(), signal.SIGSTOP)
        expired = [next(it for it in one.events() if it.kind.name == "SESSION_EXPIRED") for one in (stopping, reopening)]
        reopening.execute(b"again")
        assert reopening.events().receive(60).session > expired[1].session
        try:
            stopping.execute(b"never")
        except quorate.SessionExpiredError:
            sys.exit(0)
        sys.exit("the client did not stop")
    """

    def closed():
        return sum(entry.kind == "session-close" for entry in quorate.LogReader(cluster.data(0)))

    with start(tmp_path, "sequencer", "timing.leader_timeout_ms=1000", "timing.session_timeout_min_ms=2000") as cluster:
        program = subprocess.Popen(python(source), cwd=cluster.directory)
        try:
            assert os.WIFSTOPPED(os.waitpid(program.pid, os.WUNTRACED)[1])
            eventually(lambda: closed() >= 2)
            program.send_signal(signal.SIGCONT)
            assert program.wait(PATIENCE_S) == 0
        finally:
            program.kill()


def test_send_waits_for_room(fresh):
    async def main():
        blocking = quorate.Client(patient(fresh, in_flight_max=1))
        client = await quorate.AsyncClient.connect(patient(fresh, in_flight_max=1))
        with frozen(fresh):
            pending = [one.submit(LARGE) for one in (blocking, client) for _ in range(18)]
            assert min(client.queued_requests, blocking.queued_requests) >= 17 and client.queued_bytes > 1 << 20
            with pytest.raises(quorate.NotSentError):
                blocking.send(b"dropped", timeout=0.05)
            with pytest.raises(quorate.NotSentError):
                await client.send(b"dropped", timeout=0.05)
            waiting = asyncio.create_task(client.send(b"last"))
            await asyncio.sleep(0.05)
            assert not waiting.done()
        assert number(await (await waiting)) > number(await pending[-1])
        assert blocking.send(b"last").sequence() > pending[17].sequence()
        assert number(blocking.query()) == 38 and client.queued_requests == 0

    asyncio.run(main())


def test_cancelled_send_stops_a_client_with_strict_order(fresh):
    async def main():
        client = await quorate.AsyncClient.connect(patient(fresh, in_flight_max=1, strict_order=True))
        with frozen(fresh):
            earlier = [client.submit(LARGE) for _ in range(18)]
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(client.send(b"cancelled"), 0.05)
        with pytest.raises(quorate.StoppedError):
            await (await client.send(b"later"))
        await asyncio.gather(*earlier)
        assert number(await client.query()) == 18

    asyncio.run(main())


def test_tasks_that_send_keep_the_order_of_their_calls(sequencer):
    async def main():
        async with await quorate.AsyncClient.connect(patient(sequencer, in_flight_max=1, strict_order=True)) as client:
            with frozen(sequencer):
                tasks = [asyncio.create_task(client.send(LARGE)) for _ in range(40)]
                await asyncio.sleep(0.05)
                assert not tasks[-1].done() and client.queued_bytes < 2 << 20
            while not tasks[39].done():
                tasks.append(asyncio.create_task(client.send(b"later")))
                await asyncio.sleep(0.001)
            sequences = [number(await (await task)) for task in tasks]
            assert sequences == sorted(sequences)

    asyncio.run(main())


@pytest.mark.parametrize("call", ["submit", "submit_many", "submit_batch", "send", "close"])
def test_later_call_does_not_pass_a_send_whose_task_has_not_started(call, sequencer):
    async def main():
        async with await quorate.AsyncClient.connect(patient(sequencer, strict_order=True)) as client:
            assert inspect.iscoroutinefunction(client.send)
            earlier = asyncio.create_task(client.send(b"earlier"))
            if call == "close":
                await client.close()
                assert await (await earlier)
                return
            later = await client.send(b"x") if call == "send" else getattr(client, call)([b"x"] if "_" in call else b"x")
            later = later[0] if call == "submit_many" else later
            await later
            assert number(await (await earlier)) < later.sequence()

    asyncio.run(main())


@pytest.mark.parametrize("has_started", [False, True])
def test_no_command_follows_a_cancelled_send(has_started, sequencer):
    async def main():
        async with await quorate.AsyncClient.connect(patient(sequencer, in_flight_max=1, strict_order=True)) as client:
            with frozen(sequencer):
                earlier = [client.submit(LARGE) for _ in range(18)]
                task = asyncio.create_task(client.send(b"cancelled"))
                if has_started:
                    await asyncio.sleep(0)
                task.cancel()
                if not has_started:
                    await asyncio.sleep(0)
                later = client.submit(b"later")
            await asyncio.gather(*earlier)
            with pytest.raises(quorate.StoppedError):
                await later

    asyncio.run(main())


def test_threads_that_wait_for_room_keep_their_places(sequencer):
    with quorate.Client(patient(sequencer, in_flight_max=1, strict_order=True)) as client, ThreadPoolExecutor(6) as pool:
        with frozen(sequencer):
            client.submit_many([LARGE] * 18)
            sends = []
            for index in range(6):
                sends.append(pool.submit(client.send, b"waits"))
                time.sleep(0.2)
                if index == 1:
                    third = client.submit(b"third")
        sequences = [send.result().sequence() for send in sends]
        sequences.insert(2, third.sequence())
        assert sequences == sorted(sequences)


@pytest.mark.parametrize("call", ["execute", "submit", "submit_many", "submit_batch"])
@pytest.mark.parametrize("unsent", [bytes(2 << 20), object()], ids=["long", "unencodable"])
def test_refused_command_stops_a_client_with_strict_order(call, unsent, sequencer):
    with quorate.Client(patient(sequencer, strict_order=True)) as client:
        earlier = client.submit(b"earlier")
        raised((quorate.InvalidError, TypeError), getattr(client, call), [unsent] if "_" in call else unsent)
        raised(quorate.StoppedError, client.execute, b"later")
        assert earlier.result() and type(client.stopped()) is quorate.StoppedError


def test_message_is_decoded_with_a_credential_alone_and_without_a_quorum(tmp_path_factory):
    with start_example("credit", tmp_path_factory) as cluster:
        leader = cluster.leader()
        cluster.run("identity", "issue", "risk", node=leader)
        with quorate.Client(patient(cluster)) as client:
            client.execute({"Decide": {"id": 7, "granted": True}})
            assert "decode" in str(raised(quorate.RejectedError, client.execute, b"\x7f"))
        keyless = cluster.directory / "desk/client.toml"
        keyless.parent.mkdir()
        keyless.write_text(cluster.client_file.read_text())
        configs = [patient(cluster), quorate.Config(keyless, credential_file=cluster.directory / "risk.credential")]
        messages = [quorate.Subscription(config, "decided", start=1).receive(PATIENCE_S) for config in configs]
        for node in set(NODES) - {leader}:
            cluster.kill(node)
        assert [message.value for message in messages] == [[7, True]] * 2
