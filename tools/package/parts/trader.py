"""A FIX counterparty that rests ten orders a second, and prints the number of each that is acknowledged.

Usage: trader.py CREDENTIAL HOST... An order's number is its price in units of 0.0001. After any failure, the trader
logs on at the next host and sends the same order again.
"""

import itertools
import re
import socket
import sys
import time
from pathlib import Path

PORT = 7301
TIMEOUT_S = 15
DUPLICATE_ORDER = "6"


def now() -> str:
    return time.strftime("%Y%m%d-%H:%M:%S", time.gmtime())


class Session:
    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        self.sent = 0
        self.unread = b""

    def send(self, kind: str, fields: dict[int, object]) -> None:
        self.sent += 1
        header: dict[int, object] = {35: kind, 34: self.sent, 49: "ALICE", 52: now(), 56: "VENUE"}
        body = "".join(f"{tag}={value}\x01" for tag, value in (header | fields).items())
        message = f"8=FIX.4.4\x019={len(body)}\x01{body}".encode()
        self.connection.sendall(message + b"10=%03d\x01" % (sum(message) % 256))

    def receive(self) -> dict[str, str]:
        while not (end := re.search(rb"\x0110=\d{3}\x01", self.unread)):
            if not (data := self.connection.recv(65536)):
                raise ConnectionError("the gateway closed the connection")
            self.unread += data
        text, self.unread = self.unread[: end.start()].decode(), self.unread[end.end() :]
        message = dict(field.split("=", 1) for field in text.split("\x01"))
        if message["35"] == "5":
            raise ConnectionError(f"logged out: {message.get('58')}")
        if message["35"] == "1":
            self.send("0", {112: message["112"]})
        return message

    def rest_order(self, number: int) -> None:
        self.send("D", {11: number, 55: "ACME", 54: 1, 60: now(), 38: 1, 40: 2, 44: f"{number / 10000:.4f}"})
        while (report := self.receive()).get("11") != str(number):
            pass
        if report.get("150") != "0" and report.get("103") != DUPLICATE_ORDER:
            sys.exit(f"trader: order {number} was rejected: {report}")


def main() -> None:
    password = Path(sys.argv[1]).read_text().split("soup_password")[-1].split('"')[1]
    number = 1
    for host in itertools.cycle(sys.argv[2:]):
        try:
            with socket.create_connection((host, PORT), TIMEOUT_S) as connection:
                session = Session(connection)
                session.send("A", {98: 0, 108: 30, 141: "Y", 554: password})
                session.receive()
                while True:
                    session.rest_order(number)
                    print(number, flush=True)
                    number += 1
                    time.sleep(0.1)
        except OSError as error:
            print(f"trader: {host}: {error}", file=sys.stderr)
            time.sleep(1)


main()
