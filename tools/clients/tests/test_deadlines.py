"""Commands with a deadline in Python."""

import asyncio
import math
import time
from types import SimpleNamespace

import pytest
from conftest import wait_for_deadlines
from test_requests import raised

import quorate
from cluster import PATIENCE_S
from quorate import CommandExpiredError

HOUR_S = 3600


@pytest.fixture
def clock(monkeypatch):
    """The client's clock is two hours slow, so an age of one hour has always passed, and one of three never."""
    clock = SimpleNamespace(time_ns=lambda: time.time_ns() - 2 * HOUR_S * 10**9)
    monkeypatch.setattr("quorate._client.time", clock)
    return clock


def config(cluster, **settings):
    wait_for_deadlines(cluster)
    return quorate.Config(cluster.client_file, timeout=PATIENCE_S, **settings)


@pytest.mark.parametrize("strict_order", [False, True])
def test_every_call_takes_the_configured_age_or_its_own(sequencer, clock, strict_order):
    with quorate.Client(config(sequencer, max_age=HOUR_S, strict_order=strict_order)) as client:
        for call in (
            lambda **age: client.execute(b"order", **age),
            lambda **age: client.send(b"order", **age).result(),
            lambda **age: client.submit(b"order", **age).result(),
            lambda **age: client.submit_many([b"one", b"two"], **age)[1].result(),
            lambda **age: client.execute_batch([b"one", b"two"], **age),
        ):
            assert "its deadline was" in str(raised(CommandExpiredError, call))
            assert call(max_age=3 * HOUR_S) and call(max_age=math.inf)
        assert client.query()
        with pytest.raises(quorate.InvalidError, match="max_age is 0"):
            client.execute(b"order", max_age=0)
        assert (client.stopped() is not None) == strict_order


@pytest.mark.parametrize("strict_order", [False, True])
def test_asyncio_fixes_the_deadline_at_the_call(ledger, clock, strict_order):
    command = {"Open": {"account": time.time_ns(), "balance": 7}}

    async def main():
        async with await quorate.AsyncClient.connect(config(ledger, strict_order=strict_order)) as client:
            late = [
                client.execute(command, max_age=HOUR_S),
                client.execute_batch([command], max_age=HOUR_S),
                *client.submit_many([command], max_age=HOUR_S),
            ]
            waiting = client.send(command, max_age=HOUR_S)
            clock.time_ns = time.time_ns
            for pending in [*late, await waiting]:
                with pytest.raises(CommandExpiredError):
                    await pending
            # The account could not be opened twice.
            assert await client.execute(command, max_age=HOUR_S) == 7

    asyncio.run(main())


@pytest.mark.parametrize("strict_order", [False, True])
def test_fixed_deadline_replaces_the_configured_age_and_ignores_the_clients_clock(sequencer, clock, strict_order):
    past = time.time_ns() - 10**9
    future = time.time_ns() + HOUR_S * 10**9
    with quorate.Client(config(sequencer, max_age=HOUR_S, strict_order=strict_order)) as client:
        for call in (
            lambda at: client.execute(b"order", deadline_ns=at),
            lambda at: client.send(b"order", deadline_ns=at).result(),
            lambda at: client.submit(b"order", deadline_ns=at).result(),
            lambda at: client.submit_many([b"one", b"two"], deadline_ns=at)[1].result(),
            lambda at: client.execute_batch([b"one", b"two"], deadline_ns=at),
        ):
            raised(CommandExpiredError, call, past)
            raised(CommandExpiredError, call, 0)
            assert call(future) and call(2**64 - 1)

    async def main():
        async with await quorate.AsyncClient.connect(config(sequencer, strict_order=strict_order)) as client:
            for pending in [
                client.execute(b"order", deadline_ns=past),
                client.execute_batch([b"order"], deadline_ns=past),
                *client.submit_many([b"order"], deadline_ns=past),
                await client.send(b"order", deadline_ns=past),
            ]:
                with pytest.raises(CommandExpiredError):
                    await pending
            assert await client.execute(b"order", deadline_ns=future)

    asyncio.run(main())


@pytest.mark.parametrize(
    ("error", "arguments"),
    [
        (quorate.InvalidError, {"deadline_ns": -1}),
        (quorate.InvalidError, {"deadline_ns": 2**64}),
        (quorate.InvalidError, {"deadline_ns": 1, "max_age": 1}),
        (TypeError, {"deadline_ns": 1.8e9}),
    ],
)
def test_invalid_deadline_is_refused_and_stops_a_strict_client(sequencer, error, arguments):
    with quorate.Client(config(sequencer, strict_order=True)) as client:
        with pytest.raises(error, match="deadline_ns"):
            client.execute(b"order", **arguments)
        raised(quorate.StoppedError, client.execute, b"next")


def test_standby_learns_that_a_command_has_expired(sequencer, clock):
    with quorate.Gateway(config(sequencer, max_age=HOUR_S)) as gateway:
        primary, _ = gateway.open_session("deadlines")
        raised(CommandExpiredError, primary.execute, b"order")
        standby, takeover = gateway.open_session("deadlines")
        assert (takeover.last_applied, takeover.replies[-1].rejection) == (1, CommandExpiredError.code)
        raised(CommandExpiredError, quorate.Schema(sequencer.client_file).stored_reply, takeover.replies[-1])
        standby.end_session()
