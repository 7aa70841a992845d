//! `quorate-log dump`: prints decoded entries. Also holds the decoding flags that other subcommands share.

use std::io::{self, Write};
use std::path::PathBuf;

use crate::failure::{Outcome, with_output};
use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_FAILURE;
use quorate_io::log_reader::{IgnoredCommands, LogReader};
use quorate_machine::service::ServiceKind;

use crate::log::args::Source;
use crate::log::decode::{Commands, fields};
use crate::log::decoder::{Decoder, Program};
use crate::log::ignored::marked;
use crate::log::list::{Entry, Listing, Visit};
use crate::log::printer::Printer;
use crate::log::problem::Problem;
use crate::log::render;
use crate::log::walk::{End, Why};
use crate::program::parsers;

/// Print decoded entries
///
/// A range that cannot be decoded is reported in its place, and reading continues after it.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log dump cluster/node-0 --kind command -n 20 --service book
  quorate-log dump cluster/node-0 --since '2 hours ago' --cursor-file seen --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    listing: Listing,
    #[command(flatten)]
    look: Look,
}

/// How to decode and show commands.
#[derive(clap::Args)]
pub struct Look {
    /// Decode commands with a built-in service: book, echo or sequencer
    #[arg(long, value_name = "NAME")]
    pub service: Option<ServiceKind>,
    /// Decode commands with a shell command.

    ///
    /// It reads one line of hexadecimal digits per command, and must reply with one line of text or JSON (at most 4 MiB)
    /// within 10 s.
    #[arg(long, value_name = "CMD", conflicts_with = "service")]
    decoder: Option<String>,
    /// Decode commands with an SBE 1.0 schema.

    ///
    /// The schema may include local files with xi:include, up to 8 levels deep and 64 MiB in total.
    #[arg(long, value_name = "SCHEMA.xml", conflicts_with_all = ["service", "decoder"])]
    #[arg(hide = parsers().is_err())]
    sbe: Option<PathBuf>,
    /// Ignore the recorded schema, and omit `decoded` from JSON
    #[arg(long)]
    no_schema: bool,
    /// Show all bytes of each command, not only the first 32
    #[arg(long)]
    whole: bool,
    /// Show a hex dump of the payload below each entry
    #[arg(short = 'x', long, conflicts_with = "json")]
    hexdump: bool,
}

impl Look {
    /// Opens the log, starts the decoder, and runs `body` with both and a buffered stdout.
    pub fn read(
        &self,
        source: &Source,
        body: impl FnOnce(&mut dyn Write, Commands<'_>, &mut LogReader) -> io::Result<u8>,
    ) -> Outcome {
        let mut reader = source.open()?;
        self.decode(source, source.json, |show| with_output(|out| body(out, show, &mut reader)))
    }

    /// Starts the decoder or loads the schema, and runs `body`. If the decoder fails, the exit code is 3.
    pub fn decode(
        &self,
        source: &Source,
        json: bool,
        body: impl FnOnce(Commands<'_>) -> Outcome,
    ) -> Outcome {
        let decoder = if let Some(file) = &self.sbe {
            Some(Decoder::Schema((parsers()?.sbe)(file)?))
        } else if let Some(command) = &self.decoder {
            Some(Decoder::Program(Program::start(command)?))
        } else if self.service.is_none() && !self.no_schema {
            let printer = Printer::of(source.path());
            if !printer.decodes() && printer.service.is_none() {
                super::schema::advise(source.path());
            }
            printer.decodes().then(|| Decoder::Typed(printer.into()))
        } else {
            None
        };
        let code = body(self.commands(json, decoder.as_ref()))?;
        Ok(if decoder.as_ref().is_some_and(Decoder::failed) { EXIT_FAILURE } else { code })
    }

    pub fn commands<'a>(&self, json: bool, decoder: Option<&'a Decoder>) -> Commands<'a> {
        let Self { service, whole, hexdump, .. } = *self;
        Commands { service, whole, hexdump, json, decoder }
    }
}

/// Writes entries and problems as they come.
struct Print<'a> {
    show: Commands<'a>,
    ignored: IgnoredCommands,
}

impl Visit for Print<'_> {
    fn entry(&mut self, out: &mut dyn Write, entry: Entry<'_>) -> io::Result<bool> {
        let details = marked(&mut self.ignored, &entry.found, fields(&entry.found, self.show));
        render::with_details(out, self.show, &entry.found, details).map(|()| true)
    }

    fn problem(&mut self, out: &mut dyn Write, problem: &Problem) -> io::Result<()> {
        render::problem(out, self.show.json, problem)
    }
}

pub fn run(args: &Args) -> Outcome {
    args.look.read(&args.source, |out, show, reader| dump(out, args, show, reader))
}

fn dump(
    out: &mut dyn Write,
    args: &Args,
    show: Commands<'_>,
    reader: &mut LogReader,
) -> io::Result<u8> {
    render::heading(out, show)?;
    let mut print = Print { show, ignored: reader.ignored_commands() };
    let listed = args.listing.list(out, show.json, reader, &mut print)?;
    // Flush first, so that the note on stderr follows the entries on a terminal.
    out.flush()?;
    if let Some(end) = listed.end {
        say_end(reader, end);
    }
    Ok(listed.code)
}

/// Notes on stderr that reading stopped at the commit position, if uncommitted entries follow.
pub fn say_end(reader: &LogReader, end: End) {
    let limit = reader.limit();
    let mut word = [0; 4];
    let more = match reader.shared() {
        Some(shared) => shared.verified().position() > limit,
        None => reader.bytes_at(limit, &mut word).is_ok_and(|read| read == 4 && word != [0; 4]),
    };
    // Retention can carry a reader past its limit, which is then not where it stopped.
    if end.why == Why::Limit && more && end.at.position <= limit {
        complain(&format_args!(
            "stopped at the commit position {} (sequence {}); use --uncommitted to read further",
            end.at.position, end.at.sequence
        ));
    }
}
