"""The asyncio client."""

import asyncio
import weakref
from collections.abc import Coroutine, Iterable
from ctypes import c_int
from typing import Any

from ._client import GRACE_S, Client, unavailable, warn_of_open_requests
from ._config import Config
from ._errors import Error, InvalidError, NotSentError
from ._events import AsyncEvents
from ._held import Held
from ._line import AsyncLine, AsyncPlace, coroutine_method
from ._native import FilePath, Handle, Kind, check, lib
from ._pending import AsyncPending, Results
from ._requests import LocalRead, LoneCommand, Request, SchemaNeeded, listed, local_query, named_open, takeover
from ._takeover import Takeover


class AsyncClient:
    """`Client` for the tasks of one event loop. Create it with `await AsyncClient.connect(...)`.

    Each call but `send` queues its request at once, so commands are applied in the order of the calls.
    Under `strict_order` that includes the calls of `send`.
    Cancelling a future does not recall its command.
    """

    def __init__(self, client: Client) -> None:
        """Takes over a connected client, on the running event loop."""
        self._client = client
        self._inbox = Inbox.of_running_loop()
        self._line = client._line = AsyncLine()
        self._held = Held(client, self._inbox.watched)

    @classmethod
    async def connect(cls, config: Config | FilePath) -> "AsyncClient":
        """Finds the leader and opens a session. Raises UnavailableError after the configured timeout."""
        return await cls(Client._unconnected(config))._open()

    @classmethod
    async def open_session(
        cls, config: Config | FilePath, name: str, *, timeout: float | None = None
    ) -> tuple["AsyncClient", Takeover]:
        """See `Client.open_session`. Cancelling it gives the attempt up."""
        return await cls(Client._named(None, config, name))._open_session(timeout)

    @classmethod
    async def take_over(cls, config: Config | FilePath, ticket: str) -> tuple["AsyncClient", Takeover]:
        """See `Client.take_over`."""
        return await cls(Client._unconnected(config))._take_over(ticket)

    def execute(
        self, command: object, *, timeout: float | None = None, max_age: float | None = None, deadline_ns: int | None = None
    ) -> asyncio.Future[Any]:
        """Sends a command. The future raises as `Pending.result` does."""
        return self.submit(command, timeout=timeout, max_age=max_age, deadline_ns=deadline_ns)._future()

    def submit(
        self, command: object, *, timeout: float | None = None, max_age: float | None = None, deadline_ns: int | None = None
    ) -> AsyncPending:
        """Like `execute`, for a reply that must survive a cancellation or a timeout of the wait."""
        deadline_ns = self._client._deadline(max_age, deadline_ns)
        self._flush()
        return self._submit(command, timeout, deadline_ns)

    @coroutine_method
    def send(
        self, command: object, *, timeout: float | None = None, max_age: float | None = None, deadline_ns: int | None = None
    ) -> Coroutine[Any, Any, AsyncPending]:
        """Like `submit`, but first waits for room in the queue, so that a loop is slowed to the pace of the cluster.

        It returns once the command is queued; await the result for the reply. It raises NotSentError if there is
        no room within `timeout`, which then applies to the command afresh. If it is cancelled, nothing was queued.

        Under `strict_order` the command has its place from this call on. A later call that does not wait, such as
        `execute`, therefore queues it first, and a cancellation then no longer recalls it.
        """
        client = self._client
        deadline_ns = client._deadline(max_age, deadline_ns)
        if not client._is_strict:
            return self._send_unordered(command, timeout, deadline_ns)
        place = AsyncPlace(lambda: self._submit(command, timeout, deadline_ns))
        return self._line.enter(
            place, client._has_room, lambda: self._call(Request(Kind.ROOM, timeout=timeout)), client._report_unsent
        )

    async def _send_unordered(self, command: object, timeout: float | None, deadline_ns: int | None) -> AsyncPending:
        with self._client._sending:
            while not self._client._has_room():
                await self._call(Request(Kind.ROOM, timeout=timeout))
        return self._submit(command, timeout, deadline_ns)

    def submit_many(
        self,
        commands: Iterable[object],
        *,
        timeout: float | None = None,
        max_age: float | None = None,
        deadline_ns: int | None = None,
    ) -> list[AsyncPending]:
        """Like `submit` for each command, but faster. Commands beyond the queue's 64 MiB end as not sent."""
        deadline_ns = self._client._deadline(max_age, deadline_ns)
        self._flush()
        with self._client._sending:
            convert = self._held.converter("command")
            request = Request(Kind.COMMANDS, listed(commands, convert), timeout, convert, deadline_ns)
        return self._enqueue(request)

    def execute_batch(
        self,
        commands: Iterable[object],
        *,
        timeout: float | None = None,
        max_age: float | None = None,
        deadline_ns: int | None = None,
    ) -> asyncio.Future[list[Any]]:
        """See `Client.execute_batch`."""
        return self.submit_batch(commands, timeout=timeout, max_age=max_age, deadline_ns=deadline_ns)._future()

    def submit_batch(
        self,
        commands: Iterable[object],
        *,
        timeout: float | None = None,
        max_age: float | None = None,
        deadline_ns: int | None = None,
    ) -> AsyncPending:
        """Queues a transaction, as `submit` queues a command."""
        deadline_ns = self._client._deadline(max_age, deadline_ns)
        self._flush()
        with self._client._sending:
            convert = self._held.converter("command")
            request = Request(Kind.BATCH, listed(commands, convert), timeout, convert, deadline_ns)
        return self._enqueue(request)[0]

    def query(self, query: object = b"", *, timeout: float | None = None) -> asyncio.Future[Any]:
        """Makes a linearizable read. It is not ordered with commands that are in flight."""
        return self._call(Request(Kind.QUERY, [query], timeout, self._held.converter("query")))

    def query_local(
        self,
        query: object = b"",
        *,
        at_least: int = 0,
        within: float | None = None,
        wait: float = 1,
        node: int | None = None,
        timeout: float | None = None,
    ) -> asyncio.Future[LocalRead]:
        """See `Client.query_local`."""
        convert = self._held.converter("query")
        return self._call(local_query(query, at_least, within, wait, node, timeout, convert))

    @property
    def queued_requests(self) -> int:
        """See `Client.queued_requests`."""
        return self._client.queued_requests

    @property
    def queued_bytes(self) -> int:
        """See `Client.queued_bytes`."""
        return self._client.queued_bytes

    def events(self) -> AsyncEvents:
        """Returns the session's events, from the client's creation on. Use one reader for each client."""
        return AsyncEvents(self._client.events())

    def stopped(self) -> Error | None:
        """See `Client.stopped`."""
        return self._client.stopped()

    def ticket(self) -> asyncio.Future[str]:
        """See `Client.ticket`."""
        self._inbox.check_loop()
        self._client._flush()
        return self._call(Request(Kind.TICKET))

    async def detach(self) -> str:
        """See `Client.detach`."""
        ticket = await self.ticket()
        self._client._handle = None
        return ticket

    async def close(self) -> None:
        """See `Client.close`. It can be repeated after a cancellation."""
        self._inbox.check_loop()
        if (closing := self._client._start_closing()) is not None:
            await self._enqueue(Request(Kind.CLOSE), closing)[0]
            self._client._closing = None

    async def end_session(self) -> None:
        """See `Client.end_session`."""
        self._inbox.check_loop()
        self._client._flush()
        await self._call(Request(Kind.END_SESSION))
        self._client._handle = None

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *exception: object) -> None:
        if not any(isinstance(cause, asyncio.CancelledError | KeyboardInterrupt) for cause in exception):
            await self.close()
            return
        try:
            await asyncio.wait_for(self.close(), GRACE_S)
        except asyncio.TimeoutError:
            warn_of_open_requests()

    async def _open(self) -> "AsyncClient":
        try:
            await self._call(Request(Kind.OPEN))
        except NotSentError as error:
            raise unavailable(error) from None
        return self

    async def _open_session(self, timeout: float | None) -> tuple["AsyncClient", Takeover]:
        with self._client._opening():
            return self, await self._call(named_open(timeout))

    async def _take_over(self, ticket: str) -> tuple["AsyncClient", Takeover]:
        self._client._is_strict = True
        with self._client._opening():
            return self, await self._call(takeover(ticket))

    def _flush(self) -> None:
        """Precedes a command. One from another event loop is refused, which leaves a gap."""
        if self._client._is_strict:
            with self._client._sending:
                self._inbox.check_loop()
            self._client._flush()

    def _submit(self, command: object, timeout: float | None, deadline_ns: int | None) -> AsyncPending:
        if type(command) is bytes and not self._client._held:
            return self._client._send(self._inbox.watched(), AsyncPending, command, timeout, deadline_ns)
        self._inbox.check_loop()
        with self._client._sending:
            request = self._command(command, timeout, deadline_ns)
        if isinstance(request, LoneCommand):
            return self._client._send_lone(self._inbox.watched(), AsyncPending, request)
        return self._enqueue(request)[0]

    def _command(self, command: object, timeout: float | None, deadline_ns: int | None) -> LoneCommand | Request:
        """Only a `Request` can be held until the schema arrives."""
        convert = self._held.converter("command")
        if not self._client._held:
            try:
                return LoneCommand(command, timeout, convert, deadline_ns)
            except SchemaNeeded:
                pass
        return Request(Kind.COMMAND, [command], timeout, convert, deadline_ns)

    def _enqueue(self, request: Request, handle: Handle | None = None) -> list[AsyncPending]:
        return self._held.enqueue(request, handle)

    def _call(self, request: Request) -> asyncio.Future[Any]:
        return self._enqueue(request)[0]._future()


class Inbox:
    """Collects results on an event loop. Its clients share one, so that a gateway's sessions need no descriptors."""

    @classmethod
    def of_running_loop(cls) -> "Inbox":
        key = id(asyncio.get_running_loop())
        return _INBOXES.get(key) or _INBOXES.setdefault(key, cls())

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._results = Results(AsyncPending._settle)
        descriptor = c_int()
        check(lib.quorate_queue_descriptor(self._results.handle, descriptor))
        self._descriptor = descriptor.value
        self._is_watched = False

    def check_loop(self) -> None:
        if asyncio.get_running_loop() is not self._loop:
            raise InvalidError("the client belongs to another event loop")

    def watched(self) -> Results:
        """The loop refers to the inbox only while requests run, so that an abandoned one is freed."""
        self.check_loop()
        if not self._is_watched:
            self._loop.add_reader(self._descriptor, self._deliver)
            self._is_watched = True
        return self._results

    def _deliver(self) -> None:
        # The descriptor stays readable until a call finds nothing new.
        if not self._results.collect(self._results.collected, 0) and not self._results.running:
            self._is_watched = False
            self._loop.remove_reader(self._descriptor)


_INBOXES: weakref.WeakValueDictionary[int, Inbox] = weakref.WeakValueDictionary()
