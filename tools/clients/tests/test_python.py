"""The installed wheel."""

import asyncio
import copy
import ctypes
import importlib.metadata
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import ROOT, assert_applied_once, code_blocks, eventually, run_through_crash, start
from test_c import PREFIX, build, run

import quorate
from cluster import NODES, PATIENCE_S
from quorate import _native, _pending


def patient(cluster, **settings):
    return quorate.Config(cluster.client_file, timeout=PATIENCE_S, **settings)


def number(reply):
    return int.from_bytes(reply[:8], "little")


def test_package_is_installed_outside_the_checkout_with_its_types():
    package = Path(quorate.__file__).parent
    assert ROOT not in package.parents
    assert (package / "py.typed").exists()
    for manifest in ("Cargo.toml", "tools/clients/python/pyproject.toml"):
        assert f'\nversion = "{quorate.__version__}"\n' in (ROOT / manifest).read_text()


def test_declarations_match_the_header(tmp_path):
    facts = [f"QUORATE_{status.name} == {status.value}" for status in (*_native.Status, *_native.Kind)]
    facts += [f"QUORATE_EVENT_{kind.name} == {kind.value}" for kind in quorate.EventKind]
    facts += [f"QUORATE_START_NEW == {_native.START_NEW}u", f"QUORATE_START_OLDEST == {_native.START_OLDEST}u"]
    facts += [f"QUORATE_SERVICE_ERROR == {_native.SERVICE_ERROR}", f"sizeof(quorate_result) == {_pending.RESULT.size}"]
    for struct in (one for one in ctypes.Structure.__subclasses__() if one.__module__ == _native.__name__):
        name = "quorate" + re.sub("[A-Z]", r"_\g<0>", struct.__name__).lower()
        facts.append(f"sizeof({name}) == {ctypes.sizeof(struct)}")
        for field, kind in struct._fields_:
            facts.append(f"offsetof({name}, {field}) == {getattr(struct, field).offset}")
            facts.append(f"sizeof((({name} *)0)->{field}) == {ctypes.sizeof(kind)}")
    checks = "".join(f'_Static_assert({fact}, "{fact}");\n' for fact in facts)
    (tmp_path / "layout.c").write_text(f"#include <quorate.h>\n{checks}int main(void) {{ return 0; }}\n")
    build(tmp_path / "layout.c")
    header = (PREFIX / "include/quorate.h").read_text()
    for name, parameters in _native.SIGNATURES.items():
        assert re.search(rf"quorate_status quorate_{name}\((.*?)\);", header, re.S)[1].count(",") + 1 == len(parameters)


@pytest.mark.parametrize("style", ["blocking", "asyncio"])
def test_commands_are_applied_once_through_a_leader_crash(style, fresh):
    program = shutil.copy(Path(__file__).with_name("failover.py"), fresh.directory)
    run_through_crash(fresh, [sys.executable, "-W", "error", program, style])
    assert_applied_once(fresh, 1000)


def test_examples_of_the_manual_run(fresh, ledger):
    first, *others = code_blocks("use-from-python.md", "python")
    assert len(first.splitlines()) <= 10
    output = run([sys.executable, "-c", first], fresh.directory)
    assert "1 b'buy 100 ACME'" in output
    for example in others:
        output += run(
            [sys.executable, "-W", "error", "-c", example], (ledger if "ServiceError" in example else fresh).directory
        )
    assert "NoAccount 1\n" in output and "the last applied command is 1\nthe primary was replaced\n" in output


def test_threads_share_a_client(sequencer):
    with quorate.Client(patient(sequencer)) as client, ThreadPoolExecutor(4) as pool:
        before = number(client.query())
        assert len(set(pool.map(client.execute, [b"a", bytearray(b"b"), memoryview(b"c"), b""] * 50))) == 200
        assert number(client.query()) == before + 200
        pending = client.submit(bytes(100_000))
        assert pending.result() == pending.result() and pending.done()


def test_rejection_has_its_code_in_both_clients(book):
    async def execute():
        async with await quorate.AsyncClient.connect(patient(book)) as client:
            await client.execute(b"?")

    with quorate.Client(patient(book)) as client, pytest.raises(quorate.RejectedError) as blocking:
        client.execute(b"?")
    with pytest.raises(quorate.RejectedError) as with_asyncio:
        asyncio.run(execute())
    assert blocking.value.code == with_asyncio.value.code != 0


def test_bad_arguments_raise(book):
    file, data = book.client_file, book.data(0)
    with quorate.Client(patient(book)) as client:
        for error, text, call in [
            (quorate.FileError, "missing.toml", lambda: quorate.Client("missing.toml")),
            (quorate.InvalidError, "NUL", lambda: quorate.Client(f"{file}\0x")),
            (quorate.InvalidError, "65 bytes", lambda: quorate.Client(quorate.Config(file, name="x" * 65))),
            (quorate.DeniedError, "missing", lambda: quorate.Client(quorate.Config(file, credential_file="missing"))),
            (TypeError, "encode", lambda: client.execute("text")),
            (TypeError, "found int", lambda: client.execute(5)),
            (TypeError, "copied", lambda: copy.deepcopy(client)),
            (quorate.InvalidError, "positive", lambda: client.execute(b"", timeout=-1)),
            (quorate.InvalidError, "positive", lambda: client.execute(b"", timeout=float("nan"))),
            (quorate.InvalidError, "limit", lambda: client.execute(bytes(2 << 20))),
            (quorate.NotSentError, "4096", lambda: client.execute(bytes(4097), timeout=float("inf"))),
            (quorate.InvalidError, "Market", lambda: quorate.Subscription(file, "Market")),
            (quorate.InvalidError, "start is -1", lambda: quorate.Subscription(file, "market", start=-1)),
            (quorate.InvalidError, "oldest", lambda: quorate.Subscription(file, "market", start="first")),
            (quorate.DeniedError, "denied", lambda: next(quorate.Subscription(patient(book), "@alice"))),
            (quorate.FileError, "missing", lambda: quorate.LogReader("missing")),
            (quorate.InvalidError, "start", lambda: quorate.LogReader(data, start=2**64)),
        ]:
            with pytest.raises(error, match=text):
                call()
    client.close()
    with pytest.raises(quorate.InvalidError, match="closed"):
        client.query()


def test_credential_opens_the_private_stream(book):
    book.run("identity", "issue", "bob", node=book.leader())
    config = patient(book, credential_file=book.directory / "bob.credential")
    quorate.Client(config).close()

    def may_read():
        try:
            return list(quorate.Subscription(config, "@bob", start="oldest", follow=False)) == []
        except quorate.DeniedError:  # the node has not applied the new identity yet
            return False

    eventually(may_read)


def test_requests_end_by_their_timeout_without_a_group(fresh):
    with quorate.Client(patient(fresh)) as client:
        client.execute(b"first")
        for node in NODES:
            fresh.kill(node)
        with pytest.raises((quorate.UnknownOutcomeError, quorate.NotSentError)):
            client.execute(b"lost", timeout=0.3)
    hasty = quorate.Config(fresh.client_file, timeout=0.2)
    with pytest.raises(quorate.UnavailableError, match="no leader answered"):
        quorate.Client(hasty)
    with pytest.raises(quorate.UnavailableError):
        next(quorate.Subscription(hasty, "commands"))


def test_close_waits_for_a_request_that_outlasts_the_configured_timeout(fresh):
    def connect():
        try:
            return quorate.Client(quorate.Config(fresh.client_file, timeout=1))
        except quorate.UnavailableError:
            return None

    with eventually(connect) as client:
        for node in NODES:
            fresh.kill(node)
        pending = client.submit(b"slow", timeout=3)
        assert not pending.done()
    assert pending.done()
    with pytest.raises((quorate.UnknownOutcomeError, quorate.NotSentError)):
        pending.result()


def test_forked_child_gets_an_error_and_leaves_the_session_open(sequencer):
    program = """if True:
        import os, sys, quorate
        with quorate.Client(quorate.Config("client.toml", timeout=60)) as client:
            if os.fork() == 0:
                try:
                    client.execute(b"child")
                except quorate.InvalidError as error:
                    sys.exit(print(error))
            os.wait()
            client.execute(b"parent")
    """
    assert "after fork()" in run([sys.executable, "-c", program], sequencer.directory)


def test_ctrl_c_interrupts_a_subscription(sequencer):
    program = """if True:
        import signal, quorate
        signal.signal(signal.SIGINT, signal.default_int_handler)
        subscription = quorate.Subscription("client.toml", "commands", start=10**9)
        signal.signal(signal.SIGALRM, lambda *_: signal.raise_signal(signal.SIGINT))
        signal.setitimer(signal.ITIMER_REAL, 0.3)
        next(subscription)
    """
    done = subprocess.run([sys.executable, "-c", program], cwd=sequencer.directory, capture_output=True, timeout=PATIENCE_S)
    assert done.returncode == -signal.SIGINT, done.stderr


def test_subscription_resumes_times_out_and_closes(sequencer):
    config = patient(sequencer)
    with quorate.Client(config) as client:
        client.execute(b"one")
        client.execute(b"two")
        count = number(client.query())

    def stored():
        messages = list(quorate.Subscription(config, "commands", start="oldest", follow=False))
        return messages and messages[-1].data == b"two" and messages

    *_, one, two = eventually(stored)
    assert one.data == b"one" and two.number >= count
    assert one.sequence < two.sequence and 0 < one.timestamp_ns <= two.timestamp_ns and len(one) == 3
    assert quorate.Subscription(config, "commands", after=one.position).receive(PATIENCE_S).position == two.position
    for stream, after, first in [("other", one.position, "new"), ("commands", "7", "new"), ("commands", one.position, 1)]:
        with pytest.raises(quorate.InvalidError):
            quorate.Subscription(config, stream, after=after, start=first)
    subscription = quorate.Subscription(config, "commands", start=one.number + 1, generation=one.generation)
    assert subscription.receive(PATIENCE_S) == two
    assert subscription.receive(0) is None and subscription.receive(0.15) is None
    threading.Timer(0.05, subscription.close).start()
    assert list(subscription) == []


def test_cancellation_loses_no_message_and_recalls_no_command(fresh):
    async def main():
        async with (
            await quorate.AsyncClient.connect(patient(fresh)) as client,
            quorate.AsyncSubscription(patient(fresh), "commands", start=1) as subscription,
        ):
            for command in (b"a", b"b", b"c"):
                read = asyncio.ensure_future(anext(subscription))
                await asyncio.sleep(0.02)
                with pytest.raises(quorate.InvalidError, match="another task"):
                    await anext(subscription)
                read.cancel()
                await asyncio.wait([read])
                client.execute(command).cancel()
                assert (await asyncio.wait_for(anext(subscription), PATIENCE_S)).data == command

    asyncio.run(main())


def test_log_feeds_pandas(sequencer):
    began = time.time()
    with quorate.Client(patient(sequencer)) as client:
        sequences = [number(client.execute(command)) for command in (b"x\0y", b"", b"z")]
    data = sequencer.data(0)
    eventually(lambda: list(quorate.LogReader(data, start=sequences[-1])))

    frame = quorate.LogReader(data).to_pandas()
    assert list(frame.columns) == ["time", "term", "kind", "session", "client_sequence", "payload"]
    assert list(frame.index) == list(range(1, len(frame) + 1))
    ours = frame.loc[sequences]
    assert list(ours.payload) == [b"x\0y", b"", b"z"] and list(ours.client_sequence) == [1, 2, 3]
    assert frame.kind[ours.session.iloc[0]] == "session-open"
    assert str(frame.time.dtype) == "datetime64[ns, UTC]" and abs(ours.time.iloc[0].timestamp() - began) < PATIENCE_S

    reader = quorate.LogReader(data)
    assert [list(reader.to_pandas(2).index) for _ in range(2)] == [[1, 2], [3, 4]]
    empty = quorate.LogReader(data, start=10**12).to_pandas()
    assert empty.empty and empty.dtypes.equals(frame.dtypes)


def test_batch_is_split_into_commands():
    entry = quorate.Entry(1, 0, 1, "command-batch", 1, 1, b"\2\0\0\0a\0\0\0\0\0")
    assert entry.commands() == [b"a\0", b""]
    assert entry._replace(kind="timer").commands() == []
    with pytest.raises(quorate.CorruptError):
        entry._replace(payload=b"\7\0\0\0a").commands()


def test_stopped_log_is_read_and_damage_is_reported(tmp_path):
    small = ["group.command_bytes_max=4096", "group.window_bytes=65536", "group.segment_bytes=131072"]
    with start(tmp_path, "sequencer", *small, "transport.client_pool_bytes=8388608") as cluster:
        with quorate.Client(patient(cluster)) as client:
            for index in range(100):
                client.submit(b"%04d" % index * 500)
            client.execute(b"last")
        leader = cluster.leader()
        cluster.processes[leader].terminate()
        cluster.processes[leader].wait(PATIENCE_S)
    data = cluster.data(leader)
    commands = [command for entry in quorate.LogReader(data) for command in entry.commands()]
    assert commands == [b"%04d" % index * 500 for index in range(100)] + [b"last"]

    def holding(text):
        return next(
            file for file in data.rglob("*") if file.is_file() and "output" not in file.parts and text in file.read_bytes()
        )

    first, last = holding(b"0000" * 500), holding(b"0099" * 500)
    assert b"last" in [entry.payload for entry in quorate.LogReader(last)]
    last.write_bytes(last.read_bytes().replace(b"0099" * 500, b"0098" * 500))
    with pytest.raises(quorate.CorruptError):
        list(quorate.LogReader(data))
    os.remove(first)
    with pytest.raises(quorate.TooOldError, match="the oldest is"):
        quorate.LogReader(data, start=1)


def test_wheel_contains_the_licences():
    for name in ["LICENSE-APACHE", "LICENSE-MIT"]:
        assert importlib.metadata.distribution("quorate").read_text(f"licenses/{name}") == (ROOT / name).read_text()


def test_batch_of_all_streams_ends_between_entries_and_an_empty_one_has_a_position(sequencer):
    with quorate.Subscription(patient(sequencer), quorate.ALL_STREAMS) as subscription:
        empty = subscription.receive_batch(0)
        assert (len(empty), empty.json(), empty.position) == (0, [], subscription.progress)
    with quorate.Client(patient(sequencer)) as client:
        # The sequencer divides it into three messages.
        sequence = number(client.execute(b"x" * 70_000))
    with quorate.Subscription(patient(sequencer), quorate.ALL_STREAMS, after=empty.position) as subscription:
        batch = subscription.receive_batch(limit=1)
        assert (batch.streams, batch.sequences, b"".join(batch.data)) == (["commands"] * 3, [sequence] * 3, b"x" * 70_000)
        assert batch.json() == [None] * 3, "the service has no schema"
