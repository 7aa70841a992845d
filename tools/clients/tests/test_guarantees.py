"""The guarantees of docs/concepts/sessions-and-reads.md, in Python."""

import asyncio
import contextlib
import re
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import eventually, frozen, python, start
from test_python import number, patient

import quorate
from cluster import NODES, PATIENCE_S


def run(cluster, source):
    done = subprocess.run(python(source), cwd=cluster.directory, capture_output=True, text=True, timeout=2 * PATIENCE_S)
    assert done.returncode == 0, done.stderr
    return done


def read_until(subscription, data):
    while subscription.receive(PATIENCE_S).data != data:
        pass


def test_exceptions_from_signal_handlers_lose_no_message_entry_or_reply(fresh):
    source = """
        import random
        armed, raised, caught = False, 0, 0

        def handler(*_):
            global armed, raised
            if armed:
                armed, raised = False, raised + 1
                raise KeyboardInterrupt

        def disturbed(work):
            global armed, caught
            while True:
                try:
                    armed = True
                    signal.setitimer(signal.ITIMER_REAL, 10 ** random.uniform(-5.5, -2.7))
                    work()
                    armed = False
                    return
                except KeyboardInterrupt:
                    caught += 1

        def read(iterator, items):
            if len(items) < 5000:
                for item in iterator:
                    items += [item]
                    if len(items) == 5000:
                        break

        signal.signal(signal.SIGALRM, handler)
        client, messages, entries = quorate.Client(config), [], []
        pending = [client.submit(b"x") for _ in range(5000)]
        for one in pending:
            disturbed(one.result)
        sequences = [int.from_bytes(one.result(), "little") for one in pending]
        assert sequences == sorted(set(sequences))
        stream, log = quorate.Subscription(config, "commands", start=1), quorate.LogReader("group/node-0", follow=True)
        [client.submit(b"spare") for _ in range(1000)][-1].result()
        disturbed(lambda: read(stream, messages))
        disturbed(lambda: read(log, entries))
        signal.setitimer(signal.ITIMER_REAL, 0)
        assert [message.number for message in messages] == list(range(1, 5001))
        assert [entry.sequence for entry in entries] == list(range(1, 5001))
        assert raised == caught > 0, "an exception was swallowed"
    """
    run(fresh, source)


def test_threads_that_share_a_subscription_and_a_client_get_everything_once(sequencer):
    with quorate.Client(patient(sequencer)) as client, ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(lambda _: client.submit(b"x").result(), range(300)))) == 300
        stream = quorate.Subscription(patient(sequencer), "commands", start=1)
        assert sorted(pool.map(lambda _: stream.receive(PATIENCE_S).number, range(300))) == list(range(1, 301))


def test_reply_survives_a_timeout_and_a_cancellation(fresh):
    async def main():
        blocking, client = quorate.Client(patient(fresh)), await quorate.AsyncClient.connect(patient(fresh))
        with frozen(fresh):
            first, second = blocking.submit(b"first"), client.submit(b"second")
            with pytest.raises(TimeoutError):
                first.result(0.05)
            for wait in (second, client.close(), quorate.AsyncSubscription.connect(patient(fresh), "commands")):
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(wait, 0.05)
        await client.close()
        assert second.done() and number(await second) == second.sequence() != first.sequence()

    asyncio.run(main())


def test_new_subscription_has_the_next_command(sequencer):
    async def main(client, config):
        for form in (b"constructor", b"connect"):
            if form == b"connect":
                stream = await quorate.AsyncSubscription.connect(config, "commands")
            else:
                stream = await quorate.AsyncSubscription(config, "commands").__aenter__()
            client.execute(form)
            while (await asyncio.wait_for(anext(stream), PATIENCE_S)).data != form:
                pass
        asyncio.get_running_loop().call_later(0.05, stream.close)
        assert [message async for message in stream] == []
        assert [message async for message in quorate.AsyncSubscription(config, "empty", start=1, follow=False)] == []

    with quorate.Client(patient(sequencer)) as client:
        stream = quorate.Subscription(patient(sequencer), "commands")
        client.execute(b"blocking")
        time.sleep(0.05)
        read_until(stream, b"blocking")
        asyncio.run(main(client, patient(sequencer)))


def test_start_that_could_not_be_fixed_is_reported_after_the_outage(fresh):
    working = fresh.client_file.read_text()
    fresh.client_file.write_text(re.sub(r"outputs = \[[^]]*\]", f'outputs = ["0=127.0.0.1:{fresh.port + 60}"]', working))
    blocking = quorate.Subscription(quorate.Config(fresh.client_file, timeout=0.2), "commands")
    late = quorate.AsyncSubscription(patient(fresh), "commands")
    stored = quorate.Subscription(patient(fresh), "commands", start=1)
    fresh.client_file.write_text(working)
    quorate.Client(patient(fresh)).execute(b"missed")
    read_until(stored, b"missed")
    with pytest.raises(quorate.UnavailableError):
        blocking.receive(0)
    with pytest.raises(quorate.UnavailableError, match="async with"):
        asyncio.run(anext(late))


@pytest.mark.parametrize(
    "ending",
    [
        "kept = send()",
        "send(); import gc; gc.collect(); sys.exit()",
        "asyncio.run(send_async())",
        "import atexit; atexit.register(send)",
        "import multiprocessing; worker = multiprocessing.get_context('fork').Process(target=send); worker.start()",
        "import multiprocessing as mp; mp.get_context('fork').Process(target=send_later).start()",
        "send(); os.fork() or sys.exit(not quorate.finish()); assert os.wait()[1] == 0",
    ],
)
def test_exit_without_close_sends_every_command(ending, distant):
    source = f"""
        def send():
            client = quorate.Client(config)
            for _ in range(2000):
                client.submit(b"x")
            return client

        def send_later():
            import threading
            threading.Timer(0.3, send).start()

        async def send_async():
            client = await quorate.AsyncClient.connect(config)
            for _ in range(2000):
                client.execute(b"x")

        {ending}
    """
    with quorate.Client(patient(distant)) as observer:
        before = number(observer.query())
        assert "not have been applied" not in run(distant, source).stderr
        assert number(observer.query()) == before + 2000


def test_failure_that_the_program_never_reads_causes_a_warning(book):
    source = """
        with quorate.Client(config) as client:
            read, kept, _ = [client.submit(bytes(5000)) for _ in range(3)]
            try:
                read.result()
            except quorate.NotSentError:
                del _
    """
    assert "2 command(s) may not have been applied" in run(book, source).stderr


def test_subscription_logs_in_and_fails_over_between_polls(fresh_with_tls):
    def is_served_by(*nodes):
        return any(re.search(r'"connected": ?1\b', fresh_with_tls.run("status", "--json", node=node)) for node in nodes)

    stream = quorate.Subscription(patient(fresh_with_tls), "commands", start=1)
    assert stream.receive(0) is None
    eventually(lambda: is_served_by(*NODES))
    fresh_with_tls.kill(0)
    eventually(lambda: is_served_by(1, 2))


def test_ctrl_c_interrupts_every_wait(fresh):
    source = """
        def interrupted(wait):
            began = time.monotonic()
            try:
                signal.setitimer(signal.ITIMER_REAL, 0.1)
                wait()
            except KeyboardInterrupt:
                return time.monotonic() - began < 30

        def leave_block():
            with client:
                client.query()

        signal.signal(signal.SIGALRM, signal.default_int_handler)
        client = quorate.Client(config)
        input("freeze\\n")
        pending = client.submit(b"late")
        assert interrupted(lambda: quorate.Client(config))
        assert interrupted(lambda: quorate.Subscription(config, "commands"))
        assert interrupted(lambda: asyncio.run(quorate.AsyncClient.connect(config)))
        assert interrupted(pending.result) and interrupted(leave_block) and interrupted(client.close)
        input("thaw\\n")
        client.close()
        assert pending.done() and pending.result()
    """
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with subprocess.Popen(python(source), cwd=fresh.directory, **pipes) as program:
        watchdog = threading.Timer(2 * PATIENCE_S, program.kill)
        watchdog.start()
        try:
            assert program.stdout.readline() == "freeze\n"
            with frozen(fresh):
                program.stdin.write("\n")
                assert program.stdout.readline() == "thaw\n"
            program.communicate("\n")
        finally:
            watchdog.cancel()
            program.kill()
    assert program.returncode == 0


def test_threads_block_all_signals_and_end_with_their_objects(sequencer):
    source = """
        async def main():
            client = await quorate.AsyncClient.connect(config)
            async with quorate.AsyncSubscription(config, "commands") as stream:
                await asyncio.gather(anext(stream), client.execute(b"x"), client.query_local(wait=60))
                for thread in set(os.listdir("/proc/self/task")) - {str(os.getpid())}:
                    print(open(f"/proc/self/task/{thread}/status").read())

        asyncio.run(main())
        while len(os.listdir("/proc/self/task")) > 1:
            time.sleep(0.01)
    """
    masks = [int(mask, 16) for mask in re.findall(r"SigBlk:\s*(\w+)", run(sequencer, source).stdout)]
    wanted = sum(1 << (number - 1) for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP})
    assert len(masks) >= 4 and all(mask & wanted == wanted for mask in masks)


def test_subscription_follows_a_new_authority(fresh_with_tls):
    cluster = fresh_with_tls

    def renew(*flags):
        for node in NODES:
            cluster.run("cert", "node", *flags, node=node)
            cluster.run("key", "reload", node=node)

    stream = quorate.Subscription(patient(cluster), "commands", start=1)
    with quorate.Client(patient(cluster)) as client:
        client.execute(b"before")
        read_until(stream, b"before")
        cluster.run("cert", "authority", "--to=new.pem")
        renew("--authority=group/authority.pem", "--trust=new.pem")
        cluster.run("cert", "trust", "--to=next.pem")
        (cluster.directory / "next.pem").replace(cluster.directory / "trust.pem")
        renew("--authority=new.pem", "--trust=group/authority.pem")
        cluster.kill(0)
        client.execute(b"after")
        read_until(stream, b"after")


def test_clients_outlive_every_member_of_their_file(tmp_path):
    def succeeds(call):
        with contextlib.suppress(RuntimeError, quorate.NotSentError, quorate.UnavailableError):
            call()
            return True

    def change(*arguments):
        eventually(lambda: succeeds(lambda: cluster.run("member", *arguments, node=3)))

    with start(tmp_path, "sequencer") as cluster, quorate.Client(patient(cluster)) as client:
        stream = quorate.Subscription(patient(cluster), "commands")
        client.execute(b"before")
        cluster.run("member", "add", f"--data=127.0.0.1:{cluster.port + 20}", "--dir=group")
        cluster.run("cert", "node", "--authority=group/authority.pem", node=3)
        cluster.add_process(3)
        eventually(lambda: succeeds(lambda: cluster.run("health", "--synced", node=3)))
        change("promote", "3")
        eventually(lambda: succeeds(lambda: client.query_local(node=3)))
        for node in NODES:
            change("remove", str(node))
            cluster.kill(node)
        client.execute(b"after")
        read_until(stream, b"after")
