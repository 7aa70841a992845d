"""The sink for PostgreSQL: its connection, its deadlines and its errors."""

import contextlib
import os
import socket
import threading
from collections.abc import Iterator
from functools import partial
from typing import Any

import psycopg

from .._batch import Batch
from .._errors import Error
from ._report import RefusedError
from ._rows import rows
from ._sink import OutageError, Progress, Repair, Row, Sink, Source, Wording
from ._tables import Tables, connection_string, is_outage


class Postgres:
    def __init__(self, database: str, schema: str, sets_aside: bool, answer_s: float) -> None:
        self._database = connection_string(database)
        self._schema = schema
        self._sets_aside = sets_aside
        self._answer_s = answer_s
        self._has_connected = False

    @contextlib.contextmanager
    def connect(self) -> Iterator[Sink]:
        try:
            with self._connect() as connection:
                yield _Schema(connection, Tables(connection, self._schema, self._sets_aside), self._answer_s)
        except psycopg.errors.UndefinedTable as error:
            raise RefusedError(
                f"a table is gone: {error.diag.message_primary}\nrestore it, or export to another --schema"
            ) from None
        except psycopg.errors.LockNotAvailable:
            raise OutageError("another session of the database holds a lock on the exporter's tables") from None
        except psycopg.Error as error:
            if is_outage(error):
                raise OutageError(f"the database is unavailable: {error}") from None
            raise Error(str(error)) from None

    def _connect(self) -> psycopg.Connection[Any]:
        # A server that is up and refuses the first login has a wrong name or password, which waiting does not cure.
        was_up = not self._has_connected and psycopg.pq.PGconn.ping(self._database.encode()) == psycopg.pq.Ping.OK
        try:
            connection = psycopg.connect(self._database, autocommit=True)
        except psycopg.OperationalError as error:
            is_full = "too many" in str(error) or "connection slots" in str(error)
            if was_up and not is_full and psycopg.pq.PGconn.ping(self._database.encode()) == psycopg.pq.Ping.OK:
                raise Error(f"the database refuses the login: {error}") from None
            raise
        self._has_connected = True
        return connection


class _Schema:
    def __init__(self, connection: psycopg.Connection[Any], tables: Tables, answer_s: float) -> None:
        self._connection = connection
        self._tables = tables
        self._answer_s = answer_s
        self.name = tables.name
        self.quotes_integers = False
        self.wording = Wording(
            flag="--schema",
            messages=f"{self.name}.messages",
            gaps=f"{self.name}.gaps",
            row="row",
            untyped="`value` is NULL",
            undecoded="their `value` is NULL, and `data` has the bytes",
            discards="moves them to {name}.discarded",
            discarded="moved the rows from overall number {first} on to {name}.discarded",
            uncertain_cut="the cluster no longer has the messages to compare\n"
            "find the first row whose `entry` is after the last one that the recovery has kept, "
            "and run again with its overall number as --discard-from",
            other_identity="\nto change it anyway, run: UPDATE {name}.progress SET identity = '{identity}'",
        )

    def open(self) -> Progress:
        with self._deadline():
            return self._tables.open()

    def claim(self, source: Source, opened: Progress, own: int | None) -> Progress | None:
        if opened.exporter == own:
            return opened
        with self._deadline():
            return self._tables.claim(source, opened.source)

    def append(self, before: Progress, position: str, batch: Batch, values: list[bytes | None], repair: Repair) -> bool:
        new_rows = partial(rows, batch, values) if len(batch) else None
        # Moving the rows after a cut may take any time.
        with self._deadline() if repair.discard_from is None else contextlib.nullcontext():
            return self._tables.append(before, position, new_rows, repair)

    def first_row(self, first: int, last: int) -> Row | None:
        row = self._tables.first_row(first, last)
        return None if row is None else Row(*row)

    def fingerprint(self, data: bytes) -> bytes:
        return data

    def expired(self, first: int, last: int) -> int:
        """A database has no retention."""
        return 0

    def count_from(self, first: int) -> int:
        return self._tables.count_from(first)

    @contextlib.contextmanager
    def _deadline(self) -> Iterator[None]:
        """Breaks the connection if the statements take too long."""
        seconds = self._answer_s
        has_expired = threading.Event()
        with socket.socket(fileno=os.dup(self._connection.fileno())) as duplicate:

            def expire() -> None:
                has_expired.set()
                with contextlib.suppress(OSError):
                    duplicate.shutdown(socket.SHUT_RDWR)

            timer = threading.Timer(seconds, expire)
            timer.start()
            try:
                yield
            except psycopg.OperationalError:
                if has_expired.is_set():
                    raise psycopg.OperationalError(f"it has not answered for {seconds} s") from None
                raise
            finally:
                timer.cancel()
                timer.join()
