"""The exporter's tables, and every statement on them.

The one row of `progress` has the position, and the number of the exporter that may write. A new exporter
raises that number. Each transaction first updates the row, and only if both are as its exporter expects.
"""

import os
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import psycopg
from psycopg import sql
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from .._errors import InvalidError
from ._report import RefusedError, report
from ._rows import COLUMNS, FORMAT, pieces
from ._sink import Progress, Repair, Source

_APPLICATION = "quorate-export"
# Without these, a connection to a host that has vanished waits for hours.
_TIMEOUTS = {"connect_timeout": "10", "keepalives_idle": "10", "keepalives_interval": "5", "tcp_user_timeout": "60000"}

_CREATE = """
CREATE TABLE {schema}.messages (
    overall_number bigint PRIMARY KEY,
    stream text COLLATE "C" NOT NULL,
    number bigint NOT NULL,
    entry bigint NOT NULL,
    timestamp_ns bigint NOT NULL,
    time timestamptz GENERATED ALWAYS AS (to_timestamp((timestamp_ns / 1000)::float8 / 1000000)) STORED,
    value jsonb,
    data bytea NOT NULL,
    UNIQUE (stream, number)
);
CREATE TABLE {schema}.discarded (LIKE {schema}.messages, discarded_at timestamptz NOT NULL DEFAULT now());
CREATE TABLE {schema}.gaps (
    first_number bigint PRIMARY KEY,
    last_number bigint NOT NULL,
    skipped_at timestamptz NOT NULL DEFAULT now()
);
CREATE TABLE {schema}.progress (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    cluster text,
    identity text,
    exporter bigint NOT NULL DEFAULT 0,
    position text,
    updated_at timestamptz
);
INSERT INTO {schema}.progress DEFAULT VALUES
"""

_END_OTHER_WRITERS = """
SELECT pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE relation = to_regclass({progress}) AND datname = current_database() AND mode = 'RowExclusiveLock' AND granted
    AND application_name = {application} AND pid <> pg_backend_pid()
"""

_DISCARD = """
WITH lost AS (DELETE FROM {schema}.messages WHERE overall_number >= {first} RETURNING {columns}, time)
INSERT INTO {schema}.discarded ({columns}, time) SELECT * FROM lost;
DELETE FROM {schema}.gaps WHERE first_number >= {first};
UPDATE {schema}.gaps SET last_number = {first} - 1 WHERE last_number >= {first}
"""

# Without `value`, which may be what the database has refused.
_DISCARD_REFUSED = """
WITH lost AS (DELETE FROM {schema}.refused WHERE overall_number >= {first} RETURNING *)
INSERT INTO {schema}.discarded (overall_number, stream, number, entry, timestamp_ns, data)
SELECT overall_number, stream, number, entry, timestamp_ns, data FROM lost
"""

_CREATE_REFUSED = """
CREATE TABLE IF NOT EXISTS {schema}.refused (
    overall_number bigint NOT NULL,
    stream text COLLATE "C" NOT NULL,
    number bigint NOT NULL,
    entry bigint NOT NULL,
    timestamp_ns bigint NOT NULL,
    value text,
    data bytea NOT NULL,
    refused_at timestamptz NOT NULL DEFAULT now()
)
"""

# The classes of SQLSTATE that blame the connection, the server's state or another session.
_OUTAGES = ("08", "25006", "28", "40", "53", "55006", "55P03", "57", "58")
# Those that blame the tables or the privileges. Any other error of a COPY blames a row.
_MISTAKES = ("0A", "3D", "3F", "42", "XX")


def is_outage(error: psycopg.Error) -> bool:
    """An error without a SQLSTATE comes from libpq or a pooler, when the server has gone away."""
    return error.sqlstate is None or error.sqlstate.startswith(_OUTAGES)


def _blames_row(error: psycopg.Error) -> bool:
    return error.sqlstate is not None and not error.sqlstate.startswith(_OUTAGES + _MISTAKES)


def connection_string(database: str) -> str:
    try:
        given = conninfo_to_dict(database)
    except psycopg.ProgrammingError:
        # The error would repeat the text, which may have a password.
        raise InvalidError("--database is neither a postgresql:// URL nor a list such as `host=db dbname=trades`") from None
    defaults = {key: value for key, value in _TIMEOUTS.items() if f"PG{key.upper()}" not in os.environ}
    return make_conninfo("", **{**defaults, **given, "application_name": _APPLICATION, "client_encoding": "UTF8"})


class Tables:
    def __init__(self, connection: psycopg.Connection[Any], schema: str, sets_aside: bool = False) -> None:
        self._sets_aside = sets_aside
        self._connection, self._schema = connection, schema
        self.name = sql.Identifier(schema).as_string(connection)
        connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED

    def open(self) -> Progress:
        """Creates the tables unless they exist, and reads the position."""
        if (encoding := self._connection.info.parameter_status("server_encoding")) != "UTF8":
            raise RefusedError(f"the database has the encoding {encoding}, which cannot hold every message; use UTF8")
        if not self._exist():
            try:
                with self._connection.transaction():
                    self._run("SET LOCAL lock_timeout = '5s'")
                    # IF NOT EXISTS would need the right to create schemas.
                    if self._one("SELECT to_regnamespace({name})", name=self.name) is None:
                        self._run("CREATE SCHEMA {schema}")
                    self._run(_CREATE)
            except psycopg.DatabaseError:
                # Another exporter may have been faster.
                if self._connection.broken or not self._exist():
                    raise
        row = self._run("SELECT cluster, identity, exporter, position FROM {schema}.progress").fetchone()
        if row is None:
            raise RefusedError(f"{self.name}.progress has lost its row; export to another --schema")
        return Progress(Source(row[0], row[1]), row[2], row[3])

    def claim(self, source: Source, earlier: Source) -> Progress | None:
        """Fences every earlier exporter. Returns None if a source other than `earlier` has filled the tables."""
        statement = """
            UPDATE {schema}.progress SET exporter = exporter + 1, cluster = {cluster}, identity = {identity}
            WHERE position IS NULL OR cluster = {earlier} AND identity = {identity} RETURNING exporter, position"""
        with self._connection.transaction():
            row = self._lock(statement, cluster=source.cluster, identity=source.identity, earlier=earlier.cluster)
        return None if row is None else Progress(source, row[0], row[1])

    def append(self, before: Progress, position: str, rows: Callable[[], Iterator[bytes]] | None, repair: Repair) -> bool:
        """Writes a batch and its position. Returns False, and changes nothing, if `before` is outdated."""
        if rows is None:
            return self._write(before, position, repair, lambda: None)
        try:
            return self._write(before, position, repair, lambda: self.copy(pieces(rows())))
        except psycopg.Error as error:
            if not _blames_row(error):
                raise
        return self._write(before, position, repair, lambda: self._sift(list(rows())))

    def _write(self, before: Progress, position: str, repair: Repair, copy: Callable[[], None]) -> bool:
        statement = """
            UPDATE {schema}.progress SET position = {position}, updated_at = now()
            WHERE exporter = {exporter} AND position IS NOT DISTINCT FROM {before} RETURNING 1"""
        with self._connection.transaction():
            if self._lock(statement, position=position, exporter=before.exporter, before=before.position) is None:
                return False
            if repair.discard_from is not None:
                self._run(_DISCARD, first=repair.discard_from)
                if self._one("SELECT to_regclass({name})", name=f"{self.name}.refused") is not None:
                    self._run(_DISCARD_REFUSED, first=repair.discard_from)

            if gap := repair.gap:
                self._run("INSERT INTO {schema}.gaps VALUES ({first}, {last})", first=gap[0], last=gap[-1])
            copy()
        return True

    def _sift(self, rows: list[bytes]) -> None:
        """Copies the rows in ever smaller parts, to find each one that the database refuses."""
        try:
            with self._connection.transaction():
                self.copy(pieces(iter(rows)))
                self._run("SET CONSTRAINTS ALL IMMEDIATE")
            return
        except psycopg.Error as error:
            if not _blames_row(error):
                raise
            cause = error.diag.message_primary
        if len(rows) > 1:
            self._sift(rows[: len(rows) // 2])
            self._sift(rows[len(rows) // 2 :])
            return
        overall, stream, number = rows[0].decode().split("\t")[:3]
        refusal = f"the database refuses the row with overall number {overall} (message {number} of {stream}): {cause}"
        if not self._sets_aside:
            raise RefusedError(
                f"{refusal}\nchange the index, constraint or trigger, or run again with --set-aside, "
                f"which writes such rows to {self.name}.refused"
            )
        self._run(_CREATE_REFUSED)
        self.copy(rows, "refused")
        report(f"{refusal}\nit goes to {self.name}.refused")

    def copy(self, rows: Iterable[bytes], table: str = "messages") -> None:
        statement = self._compose("COPY {schema}." + table + " ({columns}) FROM STDIN " + FORMAT)
        is_sent = False
        try:
            with self._connection.cursor().copy(statement) as copy:
                for piece in rows:
                    copy.write(piece)
                is_sent = True
        except ValueError as error:
            if not is_sent:
                raise
            # psycopg expects one result, but a server that stops and its pooler each send an error.
            raise psycopg.OperationalError("the connection ended during a COPY") from error

    def first_row(self, first: int, last: int) -> tuple[int, int, int, bytes] | None:
        """The overall number, entry, time and bytes of the first row in this range."""
        query = """
            SELECT overall_number, entry, timestamp_ns, data FROM {schema}.messages
            WHERE overall_number BETWEEN {first} AND {last} ORDER BY overall_number LIMIT 1"""
        return self._run(query, first=first, last=last).fetchone()

    def count_from(self, first: int) -> int:
        return int(self._one("SELECT count(*) FROM {schema}.messages WHERE overall_number >= {first}", first=first))

    def _exist(self) -> bool:
        query = "SELECT count(*) FROM pg_tables WHERE schemaname = {name} AND tablename = 'progress'"
        return bool(self._one(query, name=self._schema))

    def _lock(self, update: str, **values: object) -> Any:
        """Runs an update of `progress`, and returns its row.

        An exporter that was paused or cut off in a transaction still holds the lock, and so may this one's
        previous connection. No timeout of the server ends a COPY that waits for input, so this does.
        """
        try:
            cursor = self._run("SET LOCAL lock_timeout = '2s'; SAVEPOINT locking;" + update + ";RELEASE locking", **values)
        except psycopg.errors.LockNotAvailable:
            self._run("ROLLBACK TO locking; RELEASE locking")
            if self._run(_END_OTHER_WRITERS, progress=f"{self.name}.progress", application=_APPLICATION).rowcount:
                report("ended an exporter's connection that had stalled in a transaction")
            return self._run(update, **values).fetchone()
        while cursor.description is None and cursor.nextset():
            pass
        return cursor.fetchone()

    def _compose(self, statement: str, **values: object) -> sql.Composed:
        # Literals and not parameters, whose placeholders a % in the schema's name would disturb.
        literals = {name: sql.Literal(value) for name, value in values.items()}
        return sql.SQL(statement).format(schema=sql.Identifier(self._schema), columns=sql.SQL(COLUMNS), **literals)

    def _run(self, statement: str, **values: object) -> psycopg.Cursor[Any]:
        return self._connection.execute(self._compose(statement, **values), prepare=False)

    def _one(self, query: str, **values: object) -> Any:
        return self._run(query, **values).fetchall()[0][0]
