"""Many sessions on one channel."""

from dataclasses import replace

from ._async_client import AsyncClient
from ._client import Client
from ._config import Config, for_later, load
from ._native import FilePath, Handle, usable
from ._takeover import Takeover
from ._values import Layouts


class Gateway:
    """Creates clients that share one socket and one native thread.

    Each has its own session, identity and queue. The gateway connects when its first session does.
    """

    def __init__(self, config: Config | FilePath) -> None:
        self._handle: Handle | None = Handle("gateway", "gateway_new", load(config))
        self._config = for_later(config)
        self._layouts = Layouts()

    def session(
        self, *, name: str | None = None, credential_file: FilePath | None = None, ticket: str | None = None
    ) -> Client:
        """Opens a session, as `Client` does. Arguments other than None override the gateway's `Config`."""
        return self._unconnected(name, credential_file, ticket)._open()

    async def async_session(
        self, *, name: str | None = None, credential_file: FilePath | None = None, ticket: str | None = None
    ) -> AsyncClient:
        """Like `session`, for asyncio."""
        return await AsyncClient(self._unconnected(name, credential_file, ticket))._open()

    def open_session(
        self, name: str, *, credential_file: FilePath | None = None, timeout: float | None = None
    ) -> tuple[Client, Takeover]:
        """Opens a named session, as `Client.open_session` does. The name belongs to the identity in `credential_file`."""
        return self._named(name, credential_file)._open_session(timeout)

    async def async_open_session(
        self, name: str, *, credential_file: FilePath | None = None, timeout: float | None = None
    ) -> tuple[AsyncClient, Takeover]:
        """Like `open_session`, for asyncio. Use `asyncio.gather` to open many sessions at once."""
        return await AsyncClient(self._named(name, credential_file))._open_session(timeout)

    def take_over(
        self, ticket: str, *, name: str | None = None, credential_file: FilePath | None = None
    ) -> tuple[Client, Takeover]:
        """Takes over a session, as `Client.take_over` does. The replaced client need not have used a gateway."""
        return self._unconnected(name, credential_file, None)._take_over(ticket)

    async def async_take_over(
        self, ticket: str, *, name: str | None = None, credential_file: FilePath | None = None
    ) -> tuple[AsyncClient, Takeover]:
        """Like `take_over`, for asyncio. Use `asyncio.gather` to take over many sessions at once."""
        return await AsyncClient(self._unconnected(name, credential_file, None))._take_over(ticket)

    def close(self) -> None:
        """Refuses new sessions. The others keep working, and the channel closes after the last one."""
        self._handle = None

    def __enter__(self) -> "Gateway":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _named(self, name: str, credential_file: FilePath | None) -> Client:
        config = self._config if credential_file is None else replace(self._config, credential_file=credential_file)
        return Client._named(usable(self._handle, "gateway"), config, name)

    def _unconnected(self, name: str | None, credential_file: FilePath | None, ticket: str | None) -> Client:
        config = replace(
            self._config,
            name=self._config.name if name is None else name,
            credential_file=self._config.credential_file if credential_file is None else credential_file,
            ticket=ticket,
        )
        client = Client._of(Handle("shared", "gateway_session", usable(self._handle, "gateway"), load(config)), config)
        client._layouts = self._layouts
        return client
