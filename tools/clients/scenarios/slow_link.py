"""A TCP relay on loopback that delivers late and in pieces, and breaks each connection in the middle of a stream."""

import select
import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

PIECE_BYTES = 499
DELAY_S = 0.02
# Enough for the TLS handshake and one record of 16 KiB, or no connection would deliver a message.
CONNECTION_BYTES = 22_000


@contextmanager
def slow_link(port: int) -> Iterator[int]:
    """Yields the port that leads to `port`."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError), socket.create_connection(("127.0.0.1", port)) as node:
                other_end, carried = {self.request: node, node: self.request}, 0
                while carried < CONNECTION_BYTES:
                    source = select.select(list(other_end), [], [])[0][0]
                    if not (piece := source.recv(PIECE_BYTES)):
                        return
                    time.sleep(DELAY_S)
                    other_end[source].sendall(piece)
                    carried += len(piece)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
