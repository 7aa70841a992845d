"""`schema --json-schema`, and the Python types that the manual generates from it."""

import json
import os
import shlex
import sys
import uuid
from pathlib import Path

import pytest
from conftest import QUORATE, code_blocks
from jsonschema import Draft202012Validator
from test_c import run
from test_python import patient
from test_requests import raised

import quorate

TOOLS = Path(sys.executable).parent
PAGE = "generate-types.md"


@pytest.fixture(scope="module")
def document(orders):
    text = run([QUORATE.parent / "examples/orders", "schema", "--json-schema"])
    (orders.directory / "messages.json").write_text(text)
    assert run([QUORATE, "schema", "--json-schema", "--config", orders.config(0)]) == text
    Draft202012Validator.check_schema(json.loads(text))
    return json.loads(text)


def is_valid(document, part, value):
    root = document["properties"]
    shape = root["streams"]["properties"][part.removeprefix("stream:")] if ":" in part else root[part]
    return Draft202012Validator({"$defs": document["$defs"], **shape}).is_valid(value)


def order(**changes):
    fields = {"side": "Buy", "quantity": 2**32 - 1, "expires": 2**64 - 1, "allocations": {"7": 1}}
    return {"id": list(uuid.uuid4().bytes), **fields, **changes}


def test_whatever_the_service_returns_is_valid(orders, document):
    placed = order(price="1.5")
    with quorate.Client(patient(orders)) as client:
        for command in ["Ping", {"Place": order()}, {"Place": placed}]:
            assert is_valid(document, "command", command) and is_valid(document, "reply", client.execute(command))
        for command in [{"Place": placed}, {"Reduce": {"id": placed["id"], "from": 1, "to": 0}}]:
            assert is_valid(document, "error", raised(quorate.ServiceError, client.execute, command).value)
        for query in [placed["id"], [0] * 16]:
            assert is_valid(document, "query", query) and is_valid(document, "answer", client.query(query))
    with quorate.Subscription(patient(orders), "placed", start="oldest", follow=False) as messages:
        assert is_valid(document, "stream:placed", next(messages).value)


def test_whatever_the_client_refuses_is_invalid(orders, document):
    wrong = [{"quantity": 2**32}, {"quantity": -1}, {"quantity": None}, {"expires": 2**64}, {"side": "Hold"}]
    wrong += [{"price": 1.5}, {"id": [256]}, {"allocations": {"x": 1}}, {"allocations": {"1": "x"}}]
    reduce = {"id": [], "from": 1, "to": 0}
    commands = [{"Place": order(**changes)} for changes in wrong]
    commands += [{}, "Place", {"Pong": None}, {"Place": order(), "Reduce": reduce}, {"Reduce": {"id": []}}]
    # An order is also part of a reply, so the document lets it gain fields.
    commands.append({"Reduce": reduce | {"other": 1}})
    pong = {"time": 1, "load": 0.5, "nonce": 1, "range": [-128, "a"]}
    wrong = [{"load": "x"}, {"nonce": -1}, {"nonce": "x"}, {"range": [128, "a"]}, {"range": [1, "ab"]}, {"range": [1]}]
    replies = [{"Pong": pong | changes} for changes in wrong]
    schema = quorate.Schema(patient(orders))
    assert is_valid(document, "reply", {"Pong": pong}) and schema.encode("reply", {"Pong": pong})
    for part, values in [("command", commands), ("reply", replies)]:
        for value in values:
            raised(quorate.InvalidError, schema.encode, part, value)
            assert not is_valid(document, part, value), value


def test_generated_types_pass_mypy_and_work(orders, document):
    program, *arguments = shlex.split(code_blocks(PAGE, "sh")[1])
    run([TOOLS / program, *arguments], orders.directory)
    [example] = code_blocks(PAGE, "python")
    (orders.directory / "example.py").write_text(example)
    # Under --strict, a comment that ignores no error is an error itself.
    mistake = example.replace('"side": "Buy"', '"side": "Bye"').replace("100}}\n", "100}}  # type: ignore[typeddict-item]\n")
    (orders.directory / "mistake.py").write_text(mistake)
    assert mistake.count("type: ignore") == 1
    # .ci/clients-build has filled this cache with the package's imports.
    cache = f"--cache-dir={os.environ['CARGO_TARGET_DIR']}/clients/mypy"
    run([TOOLS / "mypy", "--strict", cache, "example.py", "mistake.py"], orders.directory)
    assert run([sys.executable, "example.py"], orders.directory) == "60\n"


def test_generated_pydantic_models_are_sent(orders, document):
    flags = ["--input=messages.json", "--input-file-type=jsonschema", "--formatters=builtin", "--output=models.py"]
    run([TOOLS / "datamodel-codegen", *flags], orders.directory)
    example = f"""
import quorate
from models import Command, Reply
with quorate.Client("client.toml") as client:
    for command in [{{"Place": {(placed := order())}}}, {{"Reduce": {{"id": {placed["id"]}, "from": 2**32 - 1, "to": 5}}}}]:
        reply = Reply.model_validate(client.execute(Command.model_validate(command)))
print(reply.model_dump()["Resting"]["quantity"])
"""
    assert run([sys.executable, "-c", example], orders.directory) == "5\n"


def test_batches_of_all_streams_equal_the_single_messages_and_their_values(orders):
    with quorate.Client(patient(orders)) as client:
        for _ in range(5):
            client.execute({"Place": order()})
    with quorate.Subscription(patient(orders), quorate.ALL_STREAMS, start=1, follow=False) as subscription:
        messages = list(subscription)
    rows, position = [], None
    while len(rows) < len(messages):
        start = {"after": position} if position else {"start": 1}
        with quorate.Subscription(patient(orders), quorate.ALL_STREAMS, **start) as subscription:
            batch = subscription.receive_batch(limit=2)
        columns = batch.streams, batch.numbers, batch.overall_numbers, batch.sequences, batch.timestamps_ns, batch.data
        rows += zip(*columns, map(json.loads, batch.json()), strict=True)
        position = batch.position
        assert len(batch) <= 2 and position == messages[len(rows) - 1].position
    assert len(rows) >= 5
    assert rows == [(m.stream, m.number, m.overall_number, m.sequence, m.timestamp_ns, m.data, m.value) for m in messages]
