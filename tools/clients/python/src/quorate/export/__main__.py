"""The command line of `quorate-export`."""

import argparse
import math
import re
import signal
import sys
from collections.abc import Callable

from .._config import Config
from .._errors import DeniedError, Error, FileError, InvalidError
from ._report import EXIT_FAILED, EXIT_REFUSED, EXIT_USAGE, RefusedError, report

# PostgreSQL silently shortens a longer name.
_NAME_BYTES_MAX = 63
_NO_FOLLOW_PATIENCE_S = 30


def _place(*words: str) -> Callable[[str], str]:
    def parse(text: str) -> str:
        if (text := text.strip()) in words or re.fullmatch(r"\*:[0-9]+:[0-9a-f]+", text):
            return text
        raise argparse.ArgumentTypeError(f"expected {', '.join(words)}, or a position of all streams, which starts with *:")

    return parse


def _positive(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,18}", text) or int(text) == 0:
        raise argparse.ArgumentTypeError("expected a whole number from 1, of at most 18 digits")
    return int(text)


def _schema(text: str) -> str:
    if not text.isprintable() or not 0 < len(text.encode()) <= _NAME_BYTES_MAX:
        raise argparse.ArgumentTypeError(f"expected printable text of 1 to {_NAME_BYTES_MAX} bytes")
    return text


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="quorate-export",
        description="Copy every stream that a credential may read into PostgreSQL, exactly once.",
        epilog="Exits with 1 if an operator must decide: at a cut, a gap, a refused row, another exporter, "
        "another cluster's tables or a denied credential. "
        "Exits with 2 for a wrong argument or file, and with 3 for any other failure.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--client", required=True, metavar="FILE", help="client file, from `quorate config client`")
    add("--credential", metavar="FILE", help="credential [default: the client file's; without one, only public streams]")
    add("--database", default="", metavar="URL", help="libpq connection string; PGPASSWORD and ~/.pgpass also apply")
    add("--schema", default="quorate", type=_schema, metavar="NAME", help="PostgreSQL schema [default: quorate]")
    add(
        "--start",
        type=_place("oldest", "new"),
        metavar="WHERE",
        help="start empty tables at `oldest`, `new` or after a dump's position [default: the first message]",
    )
    add(
        "--skip-gap",
        type=_place("oldest"),
        metavar="WHERE",
        help="if retention has deleted the next message, continue at `oldest` or after a dump's position",
    )
    add(
        "--discard-from",
        type=_positive,
        metavar="N",
        help="if the cluster has lost the messages from number N on, move their rows to the table `discarded`",
    )
    add("--adopt", action="store_true", help="continue the tables of the cluster from whose backup this one was started")
    add(
        "--set-aside",
        action="store_true",
        help="write the rows that the database refuses to the table `refused`, instead of stopping",
    )
    add("--partial", action="store_true", help="leave out the streams that the credential may not read, instead of stopping")
    add("--no-follow", action="store_true", help="exit after the messages that exist at the start")
    add(
        "--give-up-after",
        type=_positive,
        metavar="SECONDS",
        help=f"exit if either side is unavailable for this long [default: never; {_NO_FOLLOW_PATIENCE_S} with --no-follow]",
    )
    return parser


def main() -> int:
    """Runs the program, and returns its exit code."""
    given = _parser().parse_args()
    try:
        import psycopg
    except ImportError as error:
        report(f"cannot load psycopg: {error}\ninstall the extra quorate[postgres], and the system's libpq")
        return EXIT_FAILED
    from ._exporter import Exporter, Options

    options = Options(
        config=Config(given.client, credential_file=given.credential),
        database=given.database,
        schema=given.schema,
        start=given.start,
        skip_gap=given.skip_gap,
        discard_from=given.discard_from,
        follow=not given.no_follow,
        is_partial=given.partial,
        adopts=given.adopt,
        sets_aside=given.set_aside,
        patience_s=given.give_up_after or (_NO_FOLLOW_PATIENCE_S if given.no_follow else math.inf),
    )
    # Any moment is safe for a stop, because the server rolls an unfinished transaction back.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        Exporter(options).run()
    except (RefusedError, DeniedError) as error:
        report(str(error))
        return EXIT_REFUSED
    except (FileError, InvalidError) as error:
        report(str(error))
        return EXIT_USAGE
    except (Error, psycopg.Error) as error:
        report(str(error))
        return EXIT_FAILED
    return 0


if __name__ == "__main__":
    sys.exit(main())
