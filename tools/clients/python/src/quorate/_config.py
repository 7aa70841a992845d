"""A client file, with the settings that a program can override."""

from dataclasses import KW_ONLY, dataclass

from ._native import FilePath, Handle, check, lib, string, timeout_ns


@dataclass(frozen=True)
class Config:
    """A client file, as written by `quorate config client`. Settings other than None override the file."""

    path: FilePath
    _: KW_ONLY
    name: str | None = None
    """The session's name in the log, up to 64 bytes."""
    timeout: float | None = None
    """Seconds that connecting, and then each request, may take. The default is 10."""
    credential_file: FilePath | None = None
    shared_memory: bool | None = None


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
    return handle
