"""Python's own types in typed messages."""

import asyncio
import enum
import json
from collections import namedtuple
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import pytest
from test_python import patient
from test_requests import raised

import quorate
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
