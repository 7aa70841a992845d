"""Reads the file of `--kafka-settings`. No error repeats a line, because any line may have a secret."""

import codecs
import os
import re
import stat

from .._errors import InvalidError

_BYTES_MAX = 65_536
# The exporter's guarantees depend on other settings, several of which have aliases, so this lists what is allowed.
_KEY = re.compile(
    r"(ssl|sasl|https|enable\.ssl|enable\.sasl)\.[a-z0-9_.]+"
    r"|security\.protocol|client\.id|compression\.type|broker\.address\.family"
)
_ALLOWED = "security.protocol, ssl.*, sasl.*, client.id or compression.type"
_CONTROL = re.compile(r"[\x00-\x1f]")
_SECOND_SETTING = re.compile(r"[\s,;](ssl|sasl)\.[a-z0-9_.]+\s*=")
_SECRET_KEY = re.compile(r"password|passphrase|secret|\.pem$|\.config$")


def read_settings(path: str) -> dict[str, str]:
    settings: dict[str, str] = {}
    for number, line in enumerate(re.split(r"\r\n?|\n", _text(path)), 1):
        line = line.strip()
        if not line or line.startswith(("#", "!")):
            continue
        place = f"{path}, line {number}"
        key, equals, value = map(str.strip, line.partition("="))
        if not equals or _CONTROL.search(value) or _SECOND_SETTING.search(value):
            raise InvalidError(f"{place}: expected one key=value, without control characters")
        if key == "bootstrap.servers":
            raise InvalidError(f"{place}: remove bootstrap.servers, and pass the brokers as --kafka")
        if not _KEY.fullmatch(key):
            raise InvalidError(f"{place}: expected a key such as {_ALLOWED}; the exporter chooses the other settings")
        # A secret may really start with a quote.
        if value.startswith(('"', "'")) and not _SECRET_KEY.search(key):
            raise InvalidError(f"{place}: remove the quotes, which would be part of the value")
        if key in settings:
            raise InvalidError(f"{place}: {key} is set twice")
        settings[key] = value
    if any(value and _SECRET_KEY.search(key) for key, value in settings.items()):
        _check_private(path)
    return settings


def _check_private(path: str) -> None:
    mode = stat.S_IMODE(os.stat(path).st_mode)
    if mode & stat.S_IRWXO:
        raise InvalidError(f"{path} has a secret, but mode {mode:04o} gives every user access; run `chmod 600` on it")


def without_secrets(text: str, settings: dict[str, str]) -> str:
    """For text from the library or a broker, which may quote a setting."""
    secrets = [value for key, value in settings.items() if value and _SECRET_KEY.search(key)]
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, "[hidden]")
    return text


def _text(path: str) -> str:
    try:
        with open(path, "rb") as file:
            data = file.read(_BYTES_MAX + 1)
    except OSError as error:
        raise InvalidError(f"cannot read --kafka-settings {path}: {error.strerror}") from None
    if len(data) > _BYTES_MAX:
        raise InvalidError(f"{path} is longer than {_BYTES_MAX} bytes")
    try:
        return data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")
    except UnicodeDecodeError as error:
        raise InvalidError(f"{path} is not UTF-8 text, at byte {error.start}") from None
