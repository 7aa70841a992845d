"""Python's own types in typed messages."""

import asyncio
import enum
import json
from collections import namedtuple
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID, uuid4

import pytest
from conftest import frozen
from test_python import patient
from test_requests import raised

import quorate
from cluster import PATIENCE_S
from quorate._values import Layouts

Open = namedtuple("Open", ["balance", "account"])
Pair = namedtuple("Pair", ["left", "right"])
Side = enum.Enum("Side", ["BUY", "SELL_SHORT"])
ID = UUID("67e55044-10b1-426f-9247-bb680e5fe0c8")
TIME = datetime(2030, 1, 1, 2, 0, 0, 1, timezone(timedelta(hours=2)))


@dataclass
class Transfer:
    amount: object
    to: int
    from_: int


def members(**shapes):
    return [{"name": name, "shape": shape} for name, shape in shapes.items()]


SIDE = {"enum": members(Buy="unit", SellShort="unit")}


def test_records_are_matched_by_name(ledger):
    async def main():
        async with await quorate.AsyncClient.connect(patient(ledger)) as client:
            assert await client.execute_batch(iter([Open(5, 7003)])) == [5]
            assert await client.query(Decimal(7003)) == 5

    with quorate.Client(patient(ledger)) as client:
        client.execute({"Open": Open(balance=7002, account=7001)})
        assert (client.query(7001), client.query(7002)) == (7002, None)
        client.submit_many([Open(balance=0, account=7002), Transfer(Decimal("2.0"), to=7002, from_=7001)])[1].result()
        assert client.query(enum.IntEnum("Account", {"FEES": 7002}).FEES) == 2
        assert raised(quorate.FieldError, client.execute, {"Open": Pair(7004, 1)}).path == "Open.left"
        assert raised(quorate.FieldError, client.execute, Transfer(Decimal("0.5"), 7002, 7001)).path == "Transfer.amount"
    asyncio.run(main())
    schema = quorate.Schema(patient(ledger))
    assert schema.decode("command", schema.encode("command", Open(1, 2))) == {"Open": {"account": 2, "balance": 1}}


def test_untyped_service_refuses_a_record(sequencer):
    with quorate.Client(patient(sequencer)) as client:
        assert "found Open" in str(raised(TypeError, client.execute, Open(1, 2)))


def convert(value, shape, **schema):
    return Layouts().convert(value, "command", lambda: json.dumps({"command": shape, **schema}).encode())


@pytest.mark.parametrize(
    ("value", "shape", "expected"),
    [
        (Pair(1, True), {"tuple": ["u64", "bool"]}, [1, True]),
        (Side.SELL_SHORT, SIDE, "SellShort"),
        (Side.SELL_SHORT, "u8", 2),
        (enum.Enum("Named", {"LONG": "Buy"}).LONG, {"option": SIDE}, "Buy"),
        (Decimal("1.50"), "string", "1.50"),
        (Decimal("1E+3"), "string", "1000"),
        (ID, "string", str(ID)),
        (ID, {"list": "u8"}, list(ID.bytes)),
        (TIME, "string", "2030-01-01T02:00:00.000001+02:00"),
        (TIME, {"since": [2, {"option": "u64"}]}, 1893456000000001000),
        (TIME, {"added": [2, {"option": "u64"}]}, 1893456000000001000),
        ({Decimal("1.5"): [Side.BUY]}, {"map": ["string", {"list": SIDE}]}, {"1.5": ["Buy"]}),
    ],
)
def test_value_gets_the_form_of_its_place(value, shape, expected):
    assert convert(value, shape) == expected


def test_time_without_a_zone_is_not_taken_for_a_timestamp():
    raised(quorate.InvalidError, convert, datetime(2030, 1, 1), "u64")


def test_changed_message_takes_the_form_that_has_its_fields():
    old, new = {"struct": members(left="u8")}, {"struct": members(left="u8", right="u64")}
    converted = convert(Pair(1, TIME), {"type": "Old"}, types={"Old": old}, changed={"Old": [2, new, 1]})
    assert converted == {"left": 1, "right": 1893456000000001000}


@dataclass
class Order:
    id: UUID
    side: Side
    quantity: int = 1
    price: Decimal | None = None
    expires: datetime = TIME
    allocations: dict = field(default_factory=dict)


Place = namedtuple("Place", ["order"])


def test_uuid_time_and_enum_reach_a_real_service(orders):
    order = Order(uuid4(), Side.SELL_SHORT, price=Decimal("1.50"), allocations={Decimal(7): 1})
    expected = {"id": list(order.id.bytes), "side": "SellShort", "quantity": 1, "price": "1.50"}
    expected |= {"expires": 1893456000000001000, "allocations": {"7": 1}}
    with quorate.Client(patient(orders)) as client:
        assert client.execute(Place(order)) == {"Resting": expected}
        assert client.query(order.id) == expected
        assert "Pong" in client.execute(enum.Enum("Command", ["PING"]).PING)


@pytest.mark.parametrize("strict", [False, True])
def test_event_loop_runs_while_the_schema_is_fetched(orders, strict):
    async def main():
        async with await quorate.AsyncClient.connect(patient(orders, strict_order=strict)) as client:
            order = Order(uuid4(), Side.BUY, quantity=3)
            steps = [{"Reduce": {"id": list(order.id.bytes), "from": size, "to": size - 1}} for size in (3, 2, 1)]
            with frozen(orders):
                placed = client.submit(Place(order))
                order.quantity = 99
                later = [client.execute(steps[0]), *client.submit_many(iter(steps[1:2]))]
                sending = asyncio.ensure_future(client.send(steps[2]))
                read = client.query_local(uuid4(), at_least=1)
                await asyncio.sleep(0.05)
                assert not placed.done() and not sending.done()
            replies = [await placed, *await asyncio.gather(*later), await (await sending)]
            assert [reply["Resting"]["quantity"] for reply in replies] == [3, 2, 1, 0]
            assert (await read).answer is None

    asyncio.run(main())


def test_command_that_fails_after_waiting_for_the_schema_stops_only_the_later_ones(orders):
    async def main():
        async with await quorate.AsyncClient.connect(patient(orders, strict_order=True)) as client:
            commands = [Place(Order(uuid4(), Side.BUY, expires=expires)) for expires in (TIME, datetime(2030, 1, 1), TIME)]
            return await asyncio.gather(*map(client.execute, commands), return_exceptions=True)

    assert [type(result) for result in asyncio.run(main())] == [dict, quorate.InvalidError, quorate.StoppedError]


def test_commands_that_wait_for_the_schema_need_no_running_loop(orders):
    ids = [uuid4(), uuid4()]

    async def main():
        clients = [await quorate.AsyncClient.connect(patient(orders)) for _ in ids]
        blocking, forgotten = (one.submit(Place(Order(key, Side.BUY))) for one, key in zip(clients, ids, strict=True))
        assert "Resting" in blocking.result(PATIENCE_S)
        return forgotten

    assert "Resting" in asyncio.run(main()).result(PATIENCE_S)


def test_sessions_of_a_gateway_share_one_fetch_of_the_schema(orders):
    async def main():
        gateway = quorate.Gateway(patient(orders))
        clients = await asyncio.gather(*(gateway.async_session() for _ in range(3)))
        with frozen(orders):
            answers = [client.query(uuid4()) for client in clients]
            # The library refuses more than 64 at once.
            assert len({client._held._fetch for client in clients}) == 1
        assert await asyncio.gather(*answers) == [None] * 3
        await asyncio.gather(*(client.close() for client in clients))

    asyncio.run(main())
