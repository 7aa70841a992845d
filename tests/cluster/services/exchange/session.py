"""One trader's session through Nasdaq's SoupBinTCP client: session.py HOST:PORT USER PASSWORD."""

import asyncio
import struct
import sys

from nasdaq_protocols import soup


def token(name):
    return name.ljust(14).encode()


def enter(name, side, shares, price):
    fields = (token(name), side, shares, b"ACME    ", price, 99999, b"FIRM", b"YPN", 0, b"NR")
    return b"O" + struct.pack(">14scI8sII4s3sI2s", *fields)


REQUESTS = [
    enter("bid", b"B", 500, 100_000),
    b"U" + struct.pack(">14s14sIII2sI", token("bid"), token("better"), 400, 100_100, 99999, b"YN", 0),
    enter("offer", b"S", 100, 100_000),
    b"X" + struct.pack(">14sI", token("better"), 0),
]


async def expect(session, kind, layout, *fields):
    """Compares the start of the next report, after its timestamp."""
    message = await session.receive_msg()
    assert isinstance(message, soup.SequencedData), message
    found = (message.data[:1], *struct.unpack_from(layout, message.data, 9))
    assert found == (kind, *fields), found


async def main(address, user, password):
    host, port = address.split(":")

    async def connect(sequence):
        remote = (host, int(port))
        return await soup.connect_async(remote, user, password, sequence=sequence, client_heartbeat_interval=1)

    session = await connect(1)
    for request in REQUESTS[:3]:
        session.send_unseq_data(request)
    await expect(session, b"S", "c", b"S")
    await expect(session, b"A", ">14scI8sI", token("bid"), b"B", 500, b"ACME    ", 100_000)
    await expect(session, b"U", ">14scI8sI", token("better"), b"B", 400, b"ACME    ", 100_100)
    await expect(session, b"A", ">14scI", token("offer"), b"S", 100)
    await session.close()

    session = await connect(5)
    for request in REQUESTS:
        session.send_unseq_data(request)
    await expect(session, b"E", ">14sIIcQ", token("better"), 100, 100_100, b"A", 1)
    await expect(session, b"E", ">14sIIcQ", token("offer"), 100, 100_100, b"R", 1)
    await expect(session, b"C", ">14sIc", token("better"), 300, b"U")
    session.logout()
    await session.close()


asyncio.run(asyncio.wait_for(main(*sys.argv[1:]), 60))
