"""A PostgreSQL server of its own, for the export's benchmark and tests. It listens only on a Unix socket."""

import contextlib
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

import psycopg

from cluster import PATIENCE_S


def _programs() -> Path:
    """Debian keeps the server's programs out of the PATH."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb")) or [Path(it) for it in [shutil.which("initdb")] if it]
    if not found:
        raise RuntimeError("PostgreSQL is not installed; run .ci/install")
    return found[-1].resolve().parent


class Postgres:
    """The user `admin` needs no password, and every other user does."""

    def __init__(self, *settings: str) -> None:
        self.settings = settings
        self._server: subprocess.Popen[bytes] | None = None
        # The server refuses to run as root.
        nobody = pwd.getpwnam("nobody") if os.geteuid() == 0 else None
        self._user: dict[str, Any] = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []} if nobody else {}

    def __enter__(self) -> "Postgres":
        # Not in TMPDIR, which may be closed to that user, or too long for a socket's name.
        self.directory = Path(tempfile.mkdtemp(prefix="quorate-postgres-", dir="/tmp"))
        self.url = f"host={self.directory} port=5432 user=admin dbname=postgres"
        try:
            if self._user:
                os.chown(self.directory, self._user["user"], self._user["group"])
            initdb = [str(_programs() / "initdb"), "--no-sync", "--username=admin", "--encoding=UTF8", "--locale=C", "data"]
            subprocess.run(initdb, cwd=self.directory, check=True, capture_output=True, **self._user)
            (self.directory / "data/pg_hba.conf").write_text("local all admin trust\nlocal all all scram-sha-256\n")
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        self.crash()
        shutil.rmtree(self.directory)

    def start(self) -> None:
        settings = ["listen_addresses=", "port=5432", f"unix_socket_directories={self.directory}", *self.settings]
        command = [str(_programs() / "postgres"), "-D", "data", *(f"--{setting}" for setting in settings)]
        with open(self.directory / "log", "ab") as log:
            self._server = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log, **self._user)
        deadline = time.monotonic() + PATIENCE_S
        while self._server.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(psycopg.OperationalError):
                return self.connect().close()
            time.sleep(0.05)
        raise RuntimeError(f"PostgreSQL has not started: {(self.directory / 'log').read_text()}")

    def crash(self) -> None:
        """Ends all of the server's processes at once. The next start has to recover from the write-ahead log."""
        if self._server is not None:
            self._server.send_signal(signal.SIGQUIT)
            self._server.wait()

    def connect(self) -> psycopg.Connection[Any]:
        return psycopg.connect(self.url, autocommit=True)
