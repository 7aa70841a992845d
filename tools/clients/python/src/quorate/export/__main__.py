"""The command line of `quorate-export`."""

import argparse
import math
import re
import signal
import sys
from collections.abc import Callable

from .._config import Config
from .._errors import DeniedError, Error, FileError, InvalidError
from ._exporter import Exporter, Options
from ._report import EXIT_FAILED, EXIT_REFUSED, EXIT_USAGE, RefusedError, report
from ._sink import ANSWER_S, Destination

# PostgreSQL silently shortens a longer name.
_NAME_BYTES_MAX = 63
# Kafka allows 249 characters, of which ".progress" takes 9.
_TOPIC_CHARACTERS_MAX = 240
_DEFAULT_NAME = "quorate"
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


def _topic(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9._-]+", text) or len(text) > _TOPIC_CHARACTERS_MAX or text in (".", ".."):
        raise argparse.ArgumentTypeError(
            f"expected 1 to {_TOPIC_CHARACTERS_MAX} letters, digits, dots, hyphens or underscores"
        )
    return text


def _brokers(text: str) -> str:
    brokers = [broker.strip() for broker in text.split(",")]
    if not all(re.fullmatch(r"([\w.-]+|\[[\w:.%]+\])(:[0-9]{1,5})?", broker) for broker in brokers):
        raise argparse.ArgumentTypeError("expected HOST:PORT, or several with commas; a login goes into --kafka-settings")
    return ",".join(brokers)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="quorate-export",
        description="Copy every stream that a credential may read into PostgreSQL or Kafka, exactly once.",
        epilog="Exits with 1 if an operator must decide: at a cut, a gap, a refused row, another exporter, "
        "another cluster's tables or topic, or a denied credential. "
        "Exits with 2 for a wrong argument or file, and with 3 for any other failure.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--client", required=True, metavar="FILE", help="client file, from `quorate config client`")
    add("--credential", metavar="FILE", help="credential [default: the client file's; without one, only public streams]")
    add("--database", metavar="URL", help="libpq connection string; PGPASSWORD and ~/.pgpass also apply")
    add("--schema", type=_schema, metavar="NAME", help="PostgreSQL schema [default: quorate]")
    add("--kafka", type=_brokers, metavar="BROKERS", help="write to Kafka instead of PostgreSQL: HOST:PORT,...")
    add("--topic", type=_topic, metavar="NAME", help="Kafka topic; NAME.progress has the position [default: quorate]")
    add("--kafka-settings", metavar="FILE", help="librdkafka's settings for TLS and SASL, as key=value lines")
    add(
        "--start",
        type=_place("oldest", "new"),
        metavar="WHERE",
        help="start a new export at `oldest`, `new` or after a dump's position [default: the first message]",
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
        help="if the cluster has lost the messages from number N on, move their rows to the table `discarded`, "
        "or write a `cut` record to the topic",
    )
    add("--adopt", action="store_true", help="continue the export of the cluster from whose backup this one was started")
    add(
        "--set-aside",
        action="store_true",
        help="write the rows that the database refuses to the table `refused`, "
        "or a record without the value for a message that is too large for the topic, instead of stopping",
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


def _arguments() -> argparse.Namespace:
    parser = _parser()
    given = parser.parse_args()
    if given.kafka is None and (given.topic is not None or given.kafka_settings is not None):
        parser.error("--topic and --kafka-settings need --kafka")
    if given.kafka is not None and (given.database is not None or given.schema is not None):
        parser.error("--kafka excludes --database and --schema; run one exporter for each destination")
    return given


def _destination(given: argparse.Namespace, answer_s: float) -> Destination:
    """Imports only the library that this destination needs."""
    if given.kafka is not None:
        try:
            from ._kafka import Kafka
        except ImportError as error:
            raise Error(f"cannot load confluent-kafka: {error}\ninstall the extra quorate[kafka]") from None
        return Kafka(given.kafka, given.topic or _DEFAULT_NAME, given.kafka_settings, given.set_aside, answer_s)
    try:
        from ._postgres import Postgres
    except ImportError as error:
        raise Error(f"cannot load psycopg: {error}\ninstall the extra quorate[postgres], and the system's libpq") from None
    return Postgres(given.database or "", given.schema or _DEFAULT_NAME, given.set_aside, answer_s)


def main() -> int:
    """Runs the program, and returns its exit code."""
    given = _arguments()
    options = Options(
        config=Config(given.client, credential_file=given.credential),
        start=given.start,
        skip_gap=given.skip_gap,
        discard_from=given.discard_from,
        follow=not given.no_follow,
        is_partial=given.partial,
        adopts=given.adopt,
        patience_s=given.give_up_after or (_NO_FOLLOW_PATIENCE_S if given.no_follow else math.inf),
    )
    # Any moment is safe for a stop, because the server rolls an unfinished transaction back.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        Exporter(options, _destination(given, min(ANSWER_S, options.patience_s))).run()
    except (RefusedError, DeniedError) as error:
        report(str(error))
        return EXIT_REFUSED
    except (FileError, InvalidError) as error:
        report(str(error))
        return EXIT_USAGE
    except Error as error:
        report(str(error))
        return EXIT_FAILED
    return 0


if __name__ == "__main__":
    sys.exit(main())
