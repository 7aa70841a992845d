"""A client file, with the settings that a program can override."""

import os
from dataclasses import KW_ONLY, dataclass, field, replace

from ._native import FilePath, Handle, check, lib, number, string, timeout_ns


@dataclass(frozen=True)
class Config:
    """A client file, as written by `quorate config client`. Settings other than None override the file."""

    path: FilePath
    _: KW_ONLY
    name: str | None = None
    """The session's name in the log, up to 64 bytes."""
    timeout: float | None = None
    """Seconds that connecting, and then each request, may take. The default is 10. A named session only prints a
    warning after this time."""
    credential_file: FilePath | None = None
    shared_memory: bool | None = None
    in_flight_max: int | None = None
    """The most requests in flight: up to 8,192, and 256 by default."""
    session_timeout: float | None = None
    """Seconds that the cluster keeps the session of a client that is gone: at least 2, and 10 by default."""
    ticket: str | None = field(default=None, repr=False)
    """Resumes a session. First resend, in their order, all commands after the last one that had a reply or a
    rejection when the ticket was taken, except those that were not sent. None is applied twice, and one that
    differs from the original raises NumberReusedError. `Client.take_over` is easier to use correctly."""
    stop_on_expiry: bool = False
    """Raises SessionExpiredError once the cluster has expired the session, instead of opening a new one."""
    strict_order: bool = False
    """Raises StoppedError for every command after one that was not sent, or that the engine has rejected."""
    gather: bool | None = None
    """Whether a command may wait up to 50 microseconds for others while earlier requests are unanswered. It lowers
    the latency under load, and is on by default."""
    max_age: float | None = None
    """Seconds from a call until its command expires, unless the leader has logged it: see CommandExpiredError.
    Keep it well below `timeout`. By default commands have no deadline."""


def for_later(config: Config | FilePath) -> Config:
    """The settings for another session, which may open in another working directory."""
    config = config if isinstance(config, Config) else Config(config)
    credential_file = config.credential_file and os.path.abspath(config.credential_file)
    return replace(config, path=os.path.abspath(config.path), credential_file=credential_file, ticket=None)


def load(config: Config | FilePath) -> Handle:
    if not isinstance(config, Config):
        config = Config(config)
    handle = Handle("config", "config_load", string(config.path, "the path"))
    if config.name is not None:
        check(lib.quorate_config_set_name(handle, string(config.name, "name")))
    if config.timeout is not None:
        check(lib.quorate_config_set_timeout(handle, timeout_ns(config.timeout)))
    if config.credential_file is not None:
        check(lib.quorate_config_set_credential_file(handle, string(config.credential_file, "credential_file")))
    if config.shared_memory is not None:
        check(lib.quorate_config_set_shared_memory(handle, config.shared_memory))
    if config.gather is not None:
        check(lib.quorate_config_set_gather(handle, config.gather))
    if config.in_flight_max is not None:
        check(lib.quorate_config_set_in_flight_max(handle, number(config.in_flight_max, "in_flight_max")))
    if config.session_timeout is not None:
        check(lib.quorate_config_set_session_timeout(handle, timeout_ns(config.session_timeout, "session_timeout")))
    if config.ticket is not None:
        check(lib.quorate_config_set_ticket(handle, string(config.ticket, "ticket")))
    check(lib.quorate_config_set_stop_on_expiry(handle, config.stop_on_expiry))
    check(lib.quorate_config_set_strict_order(handle, config.strict_order))
    return handle
