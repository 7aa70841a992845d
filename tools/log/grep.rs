//! `quorate-log grep`: prints the entries whose payload or decoded text matches a pattern.

use core::ops::ControlFlow;
use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};

use regex::bytes::Regex;
use regex_automata::meta;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind};
use serde_json::json;

use quorate::cli::failure::Outcome;
use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::frame::payload::batch_items;
use quorate::frame::{Kind, Predecessor};
use quorate::io::log_reader::{IgnoredCommands, LogReader};
use quorate::journal::segment::reader::Found;
use quorate::types::Position;

use crate::args::Source;
use crate::decode::{Commands, fields_with};
use crate::dump::{Look, say_end};
use crate::ignored::marked;
use crate::list::{Entry, Listed, Listing, Visit};
use crate::parallel::{Jobs, Pieces, each};
use crate::pattern::pattern;
use crate::problem::Problem;
use crate::render;
use crate::select::{digits, own_bytes};
use crate::walk::{End, Step};

/// Print the entries that match a regular expression
///
/// Searches the payload bytes, and typed commands as JSON. With --service, --sbe or --decoder, searches each decoded command
/// instead. Exits with 1 if nothing matches.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log grep cluster/node-0 '(?i)command 7' -n 5
  quorate-log grep cluster/node-0 'buy .* @ 585' --service book --since '1 day ago' --count")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Regular expression; start it with (?i) to ignore case
    #[arg(value_parser = pattern)]
    pattern: Regex,
    /// Search the payload's hexadecimal digits
    #[arg(long = "digits", conflicts_with = "service")]
    digits: bool,
    /// Print the entries that do not match
    #[arg(short = 'v', long)]
    invert: bool,
    /// Print only the number of matching entries
    #[arg(short, long)]
    count: bool,
    #[command(flatten)]
    listing: Listing,
    #[command(flatten)]
    look: Look,
    #[command(flatten)]
    jobs: Jobs,
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.look.read(&args.source, |out, show, reader| grep(out, args, show, reader))
}

fn grep(
    out: &mut dyn Write,
    args: &Args,
    show: Commands<'_>,
    reader: &mut LogReader,
) -> io::Result<u8> {
    if !args.count {
        render::heading(out, show)?;
    }
    let listed = if show.decoder.is_none() && args.listing.is_plain() {
        side_by_side(out, args, show.json, reader)?
    } else {
        let ignored = &mut reader.ignored_commands();
        args.listing.list(
            out,
            show.json,
            reader,
            &mut Matching { args, show, pattern: &args.pattern, ignored },
        )?
    };
    match (args.count, show.json) {
        (true, true) => writeln!(out, "{}", json!({ "count": listed.entries }))?,
        (true, false) => writeln!(out, "{}", listed.entries)?,
        (false, _) => {}
    }
    out.flush()?;
    if let Some(end) = listed.end {
        say_end(reader, end);
    }
    let found = if listed.entries == 0 { EXIT_FINDINGS } else { EXIT_DONE };
    Ok(found.max(listed.code))
}

/// Searches the segments in parallel, and prints the matches in log order.
fn side_by_side(
    out: &mut dyn Write,
    args: &Args,
    json: bool,
    reader: &mut LogReader,
) -> io::Result<Listed> {
    let mut listed = Listed { code: EXIT_DONE, entries: 0, end: None };
    args.listing.selection().stretch().start(reader);
    let again = || LogReader::open(args.source.path(), args.source.options()).ok();
    let searching = Searching::new(args, json, reader.ignored_commands());
    let end = each(reader, args.jobs, &searching, again, |found| {
        listed.code = listed.code.max(found.code);
        listed.entries += found.entries;
        out.write_all(&found.text)
    })?;
    listed.end = Some(end);
    Ok(listed)
}

struct Searching<'a> {
    args: &'a Args,
    json: bool,
    /// The search has no decoding, inversion or selection, so an entry whose raw bytes do not match
    /// can be skipped at once.
    plain: bool,
    sieve: Option<meta::Regex>,
    /// Each piece gets a copy.
    ignored: Mutex<IgnoredCommands>,
}

/// Builds a prefilter for a buffer of many frames. It matches if the pattern matches any of them,
/// and may have false positives. `None` if the pattern has no literal to search for, in which case
/// testing each entry is faster.
fn sieve(pattern: &str) -> Option<meta::Regex> {
    let parsed = ParserBuilder::new().utf8(false).build().parse(pattern).ok()?;
    let config = meta::Config::new().utf8_empty(false);
    let sieve = meta::Builder::new().configure(config).build_from_hir(&unanchored(&parsed));
    sieve.ok().filter(meta::Regex::is_accelerated)
}

/// Removes `^`, `$` and `\b`, because in a buffer of frames other bytes surround each payload.
fn unanchored(part: &Hir) -> Hir {
    match part.kind() {
        HirKind::Look(_) => Hir::empty(),
        HirKind::Capture(group) => unanchored(&group.sub),
        HirKind::Repetition(of) => Hir::repetition(of.with(unanchored(&of.sub))),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(unanchored).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(unanchored).collect()),
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) => part.clone(),
    }
}

impl<'a> Searching<'a> {
    fn new(args: &'a Args, json: bool, ignored: IgnoredCommands) -> Self {
        let decodes = args.digits || args.look.service.is_some();
        let plain = !decodes && !args.invert && args.listing.selection().is_everything();
        let sieve = sieve(args.pattern.as_str()).filter(|_| plain);
        Self { args, json, plain, sieve, ignored: Mutex::new(ignored) }
    }

    fn look_at(&self, hits: &mut Hits, step: Step<'_>) -> io::Result<ControlFlow<()>> {
        let selection = self.args.listing.selection();
        let show = self.args.look.commands(self.json, None);
        let (pattern, ignored) = (&hits.pattern, &mut hits.ignored);
        let mut matching = Matching { args: self.args, show, pattern, ignored };
        match step {
            Step::Problem(problem) => {
                matching.problem(&mut hits.text, problem)?;
                hits.code = hits.code.max(problem.what.code(false));
            }
            Step::Frame(_, found, _) if selection.stretch().is_over(&found) => {
                return Ok(ControlFlow::Break(()));
            }
            Step::Frame(before, found, after) => {
                let hit = selection.wants(&found, after)
                    && matching.entry(&mut hits.text, Entry { before, found, after })?;
                hits.entries += u64::from(hit);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

struct Hits {
    /// A separate copy, because threads that share a regex would take a lock for each entry.
    pattern: Regex,
    ignored: IgnoredCommands,
    text: Vec<u8>,
    entries: u64,
    code: u8,
}

impl Pieces for Searching<'_> {
    type Found = Hits;

    fn empty(&self) -> Hits {
        let ignored = self.ignored.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Hits {
            pattern: self.args.pattern.clone(),
            ignored,
            text: Vec::new(),
            entries: 0,
            code: EXIT_DONE,
        }
    }

    #[inline(always)]
    fn step(&self, hits: &mut Hits, step: Step<'_>) -> io::Result<ControlFlow<()>> {
        match step {
            Step::Frame(_, found, _) if self.plain && !hits.pattern.is_match(own_bytes(&found)) => {
                Ok(ControlFlow::Continue(()))
            }
            _ => self.look_at(hits, step),
        }
    }

    fn is_dull(&self, _: Position, bytes: &[u8]) -> bool {
        self.sieve.as_ref().is_some_and(|sieve| !sieve.is_match(bytes))
    }

    fn done(&self, _: &mut Hits, _: &LogReader, _: End) {}

    fn may_skip(&self, next: &Predecessor) -> bool {
        self.args.listing.selection().stretch().is_under(next)
    }
}

struct Matching<'a> {
    args: &'a Args,
    show: Commands<'a>,
    pattern: &'a Regex,
    ignored: &'a mut IgnoredCommands,
}

impl Matching<'_> {
    /// The commands of an entry, if their decoded text is to be searched.
    fn commands<'a>(&self, found: &Found<'a>) -> Option<Vec<&'a [u8]>> {
        match found.header.kind().filter(|_| self.show.decodes() && !self.args.digits)? {
            Kind::Command => Some(vec![own_bytes(found)]),
            Kind::CommandBatch => Some(batch_items(own_bytes(found)).flatten().collect()),
            _ => None,
        }
    }
}

impl Visit for Matching<'_> {
    fn entry(&mut self, out: &mut dyn Write, entry: Entry<'_>) -> io::Result<bool> {
        let (found, show) = (entry.found, self.show);
        // The texts are kept for printing, so that a decoder program sees each command once.
        let mut texts = Vec::new();
        let matches = match self.commands(&found) {
            Some(commands) => {
                texts.extend(commands.iter().map(|command| show.text(command)));
                commands.iter().zip(&texts).any(|(command, text)| {
                    self.pattern.is_match(text.as_ref().map_or(command, String::as_bytes))
                }) || (show.is_typed() && self.pattern.is_match(own_bytes(&found)))
            }
            None if self.args.digits => self.pattern.is_match(&digits(own_bytes(&found))),
            None => self.pattern.is_match(own_bytes(&found)),
        };
        let wanted = matches != self.args.invert;
        if wanted && !self.args.count {
            let mut texts = texts.into_iter();
            let details = fields_with(&found, show, |command| {
                show.value(command, texts.next().unwrap_or_else(|| show.text(command)))
            });
            render::with_details(out, show, &found, marked(self.ignored, &found, details))?;
        }
        Ok(wanted)
    }

    fn problem(&mut self, out: &mut dyn Write, problem: &Problem) -> io::Result<()> {
        if self.args.count && !self.show.json {
            return Ok(());
        }
        render::problem(out, self.show.json, problem)
    }
}
