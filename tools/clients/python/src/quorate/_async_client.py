"""The asyncio client."""

import asyncio
import itertools
from ctypes import c_int, c_uint64

from ._client import Client, Pending
from ._config import Config
from ._errors import Error, InvalidError
from ._native import Data, FilePath, Handle, Status, check, lib


class AsyncClient:
    """`Client` for the tasks of one event loop. Create it with `await AsyncClient.connect(...)`.

    Each call queues its request at once and returns a future, so commands are applied in the order of the
    calls. Cancelling a future does not recall its command.
    """

    def __init__(self, client: Client) -> None:
        """Takes over a connected client, on the running event loop."""
        self._client = client
        self._loop = asyncio.get_running_loop()
        self._notifier = Handle("notifier", "notifier_new")
        descriptor = c_int()
        check(lib.quorate_notifier_descriptor(self._notifier, descriptor))
        self._descriptor = descriptor.value
        self._tokens = itertools.count()
        self._running: dict[int, tuple[Pending, asyncio.Future[bytes]]] = {}

    @classmethod
    async def connect(cls, config: Config | FilePath) -> "AsyncClient":
        """Finds the leader and opens a session. Raises UnavailableError after the configured timeout."""
        return cls(await asyncio.to_thread(Client, config))

    def execute(self, command: Data, *, timeout: float | None = None) -> asyncio.Future[bytes]:
        """Sends a command. The future raises RejectedError, NotSentError or UnknownOutcomeError."""
        self._check_loop()
        return self._watch(self._client.submit(command, timeout=timeout))

    def query(self, query: Data = b"", *, timeout: float | None = None) -> asyncio.Future[bytes]:
        """Makes a linearizable read. It is not ordered with commands that are in flight."""
        self._check_loop()
        return self._watch(self._client._request("shared_query", query, timeout))

    async def close(self) -> None:
        """Waits for the queued requests and closes the session. Later calls do nothing."""
        self._check_loop()
        if (closing := self._client._start_closing()) is not None:
            await self._watch(closing)

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def _check_loop(self) -> None:
        if asyncio.get_running_loop() is not self._loop:
            raise InvalidError("the client belongs to another event loop")

    def _watch(self, pending: Pending) -> asyncio.Future[bytes]:
        token = next(self._tokens)
        check(lib.quorate_pending_notify(pending._handle, self._notifier, token))
        # The loop refers to this client only while requests run, so that an abandoned client is freed.
        if not self._running:
            self._loop.add_reader(self._descriptor, self._deliver)
        future: asyncio.Future[bytes] = self._loop.create_future()
        self._running[token] = (pending, future)
        return future

    def _deliver(self) -> None:
        token = c_uint64()
        while lib.quorate_notifier_next(self._notifier, token) == Status.OK:
            pending, future = self._running.pop(token.value)
            if not future.done():
                try:
                    future.set_result(pending.result())
                except Error as error:
                    future.set_exception(error)
        if not self._running:
            self._loop.remove_reader(self._descriptor)
