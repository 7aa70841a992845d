"""Sends through a leader crash: `failover.py blocking|asyncio`. See `run_through_crash`."""

import asyncio
import sys

import quorate

CONFIG = quorate.Config("client.toml", timeout=60)
COMMANDS = [b"command-%d" % number for number in range(1000)]


def tell_test(word):
    print(word, flush=True)
    input()


def blocking():
    with quorate.Client(CONFIG) as client, quorate.Subscription(CONFIG, "commands", start=1) as subscription:
        client.execute(COMMANDS[0])
        messages = [next(subscription)]
        pending = [client.submit(command) for command in COMMANDS[1:400]]
        tell_test("stop")
        pending += [client.submit(command) for command in COMMANDS[400:]]
        tell_test("kill")
        replies = [one.result() for one in pending]
        messages += [next(subscription) for _ in pending]
        return replies, messages, client.query()


async def with_asyncio():
    async with (
        await quorate.AsyncClient.connect(CONFIG) as client,
        quorate.AsyncSubscription(CONFIG, "commands", start=1) as subscription,
    ):
        await client.execute(COMMANDS[0])
        messages = [await anext(subscription)]
        futures = [client.execute(command) for command in COMMANDS[1:400]]
        tell_test("stop")
        futures += [client.execute(command) for command in COMMANDS[400:]]
        tell_test("kill")
        replies = await asyncio.gather(*futures)
        messages += [await anext(subscription) for _ in futures]
        return replies, messages, await client.query()


replies, messages, state = blocking() if sys.argv[1] == "blocking" else asyncio.run(with_asyncio())
sequences = [int.from_bytes(reply, "little") for reply in replies]
assert sequences == sorted(set(sequences))
assert [(message.number, message.data) for message in messages] == list(enumerate(COMMANDS, 1))
assert int.from_bytes(state[:8], "little") == len(COMMANDS)
logged = (entry for entry in quorate.LogReader(input(), start=sequences[0], follow=True) if entry.kind == "command")
assert [next(logged).payload for _ in replies] == COMMANDS[1:]
