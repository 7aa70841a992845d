"""A process of quorate-http and a caller of it, for the benchmark and the tests."""

import contextlib
import http.client
import json
import re
import ssl
import subprocess
import time
import urllib.parse
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from email.message import Message
from pathlib import Path
from typing import Any

from cluster import PATIENCE_S, Cluster

# What a caller sees when a gateway or a proxy dies.
BROKEN = (OSError, http.client.HTTPException)


@dataclass
class Response:
    status: int
    headers: Message
    text: str

    @property
    def json(self) -> Any:  # noqa: ANN401
        return json.loads(self.text)

    @property
    def is_problem(self) -> bool:
        return self.headers["Content-Type"] == "application/problem+json"

    @property
    def must_repeat(self) -> bool:
        """An error that is no problem document comes from a proxy."""
        return self.json["action"] == "repeat" if self.is_problem else self.status >= 500


@dataclass
class Caller:
    """Opens a connection for each request."""

    url: str
    token: str | None = None
    tls: ssl.SSLContext | None = None
    timeout_s: float = 2 * PATIENCE_S

    @contextlib.contextmanager
    def open(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None
    ) -> Iterator[http.client.HTTPResponse]:
        """Sends `body` as JSON, unless it is bytes."""
        address = urllib.parse.urlsplit(self.url).netloc
        connection = http.client.HTTPConnection(address, timeout=self.timeout_s)
        if self.tls:
            connection = http.client.HTTPSConnection(address, timeout=self.timeout_s, context=self.tls)
        authorization = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        with contextlib.closing(connection):
            connection.request(method, path, content, {**authorization, **(headers or {})})
            with connection.getresponse() as response:
                yield response

    def once(self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None) -> Response:
        with self.open(method, path, body, headers) as response:
            return Response(response.status, response.headers, response.read().decode())

    def call(self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None) -> Response:
        """Repeats the request as the manual says."""
        deadline = time.monotonic() + 2 * PATIENCE_S
        while True:
            try:
                response = self.once(method, path, body, headers)
                if not response.must_repeat:
                    return response
                failure = response.text
            except BROKEN as error:
                failure = repr(error)
            if time.monotonic() > deadline:
                raise TimeoutError(f"{method} {path}: {failure}")
            time.sleep(0.1)

    def session(self) -> str:
        """Opens a session, and returns its path."""
        response = self.call("POST", "/sessions")
        if response.status != 201:
            raise RuntimeError(f"cannot open a session: {response.text}")
        return f"/sessions/{response.json['id']}"


class Gateway:
    """Serves the identities whose credentials are in the cluster's directory, and keeps its port when it starts again."""

    def __init__(self, program: Path, cluster: Cluster, port: int, *flags: str) -> None:
        self.program = program
        self.directory = cluster.directory
        self.port = port
        self.flags = [f"--client={cluster.client_file}", f"--credentials={self.directory}", *flags]

    def __enter__(self) -> "Gateway":
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self.kill()

    def start(self) -> None:
        command = [str(self.program), "serve", f"--listen=127.0.0.1:{self.port}", *self.flags]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert self.process.stdout
        line = self.process.stdout.readline()
        if not line.startswith("listening on "):
            self.kill()
            raise RuntimeError(f"{command} printed {line!r}")
        self.url = line.split()[-1]
        self.port = int(self.url.rsplit(":", 1)[1])

    def kill(self) -> None:
        with self.process:
            self.process.kill()

    def token(self, identity: str, *flags: str) -> str:
        command = [str(self.program), "token", str(self.directory / f"{identity}.credential"), *flags]
        return subprocess.check_output(command, text=True).strip()

    def caller(self, identity: str, *flags: str) -> Caller:
        return Caller(self.url, self.token(identity, *flags))

    def metric(self, name: str) -> float:
        text = Caller(self.url).once("GET", "/metrics").text
        return sum(float(value) for value in re.findall(rf"^quorate_http_{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE))


def subscribers(cluster: Cluster) -> int:
    """The subscriptions that the nodes themselves count."""
    statuses = [json.loads(cluster.run("status", "--json", node=node)) for node in range(len(cluster.processes))]
    return sum(status["subscribers"]["connected"] for status in statuses)
