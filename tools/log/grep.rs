//! `quorate-log grep`: entries whose bytes, or what a service reads in them, match a pattern.

use core::ops::ControlFlow;
use std::io::{self, Write};

use regex::bytes::Regex;
use regex_automata::meta;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind};
use serde_json::json;

use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::frame::payload::batch_items;
use quorate::frame::{Kind, Predecessor};
use quorate::io::log_reader::LogReader;
use quorate::journal::reader::Found;
use quorate::runtime::terminal::with_stdout;
use quorate::types::Position;

use crate::args::Source;
use crate::decode::Commands;
use crate::decoder::Decoder;
use crate::dump::{Look, decoder_code, say_end};
use crate::list::{Entry, Listed, Listing, Visit};
use crate::parallel::{Jobs, Pieces, each};
use crate::parse::pattern;
use crate::problem::Problem;
use crate::render;
use crate::select::{digits, own_bytes};
use crate::walk::{End, Step};

/// Shows entries that match a pattern; exit code 1: none does
///
/// The pattern is looked for in the bytes of an entry (of a command: its own), or, with --service or --sbe, in the command as
/// that service or schema reads it.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log grep group/node-0 '(?i)command 7' -n 5
  quorate-log grep group/node-0 'buy .* @ 585' --service book --since '1 day ago' --count")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// A regular expression; (?i) in front ignores case
    #[arg(value_parser = pattern)]
    pattern: Regex,
    /// Look in the hexadecimal digits of the bytes
    #[arg(long = "digits", conflicts_with = "service")]
    digits: bool,
    /// Entries that do not match
    #[arg(short = 'v', long)]
    invert: bool,
    /// Say only how many there are
    #[arg(short, long)]
    count: bool,
    #[command(flatten)]
    listing: Listing,
    #[command(flatten)]
    look: Look,
    #[command(flatten)]
    jobs: Jobs,
}

pub(crate) fn run(args: &Args) -> u8 {
    let opened = args.source.open().and_then(|reader| Ok((reader, args.look.decoder()?)));
    match opened {
        Ok((mut reader, decoder)) => {
            with_stdout(|out| grep(out, args, decoder.as_ref(), &mut reader))
        }
        Err(code) => code,
    }
}

fn grep(
    out: &mut dyn Write,
    args: &Args,
    decoder: Option<&Decoder>,
    reader: &mut LogReader,
) -> io::Result<u8> {
    let show = args.look.commands(args.source.json, decoder);
    if !args.count {
        render::heading(out, show)?;
    }
    let listed = if decoder.is_none() && args.listing.is_plain() {
        side_by_side(out, args, show.json, reader)?
    } else {
        args.listing.list(
            out,
            show.json,
            reader,
            &mut Matching { args, show, pattern: &args.pattern },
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
    Ok(found.max(listed.code).max(decoder_code(decoder)))
}

/// On all cores: in order, from one end to the other.
fn side_by_side(
    out: &mut dyn Write,
    args: &Args,
    json: bool,
    reader: &mut LogReader,
) -> io::Result<Listed> {
    let mut listed = Listed { code: EXIT_DONE, entries: 0, end: None };
    args.listing.selection().stretch().start(reader);
    let again = || LogReader::open(args.source.path(), args.source.options()).ok();
    let end = each(reader, args.jobs, &Searching::new(args, json), again, |found| {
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
    /// All depends on the entries' own bytes, and those that do not match are of no concern: nearly all.
    plain: bool,
    sieve: Option<meta::Regex>,
}

/// Matches a run of frames wherever the pattern matches one of them, and perhaps elsewhere. None: it has no fixed bytes to look
/// for, and would take longer than to go entry by entry.
fn sieve(pattern: &str) -> Option<meta::Regex> {
    let parsed = ParserBuilder::new().utf8(false).build().parse(pattern).ok()?;
    let config = meta::Config::new().utf8_empty(false);
    let sieve = meta::Builder::new().configure(config).build_from_hir(&unanchored(&parsed));
    sieve.ok().filter(meta::Regex::is_accelerated)
}

/// Without `^`, `$` and `\b`: in a run of frames other bytes stand around an entry's.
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
    fn new(args: &'a Args, json: bool) -> Self {
        let decodes = args.digits || args.look.service.is_some();
        let plain = !decodes && !args.invert && args.listing.selection().is_everything();
        Self { args, json, plain, sieve: sieve(args.pattern.as_str()).filter(|_| plain) }
    }

    fn look_at(&self, hits: &mut Hits, step: Step<'_>) -> io::Result<ControlFlow<()>> {
        let selection = self.args.listing.selection();
        let show = self.args.look.commands(self.json, None);
        let mut matching = Matching { args: self.args, show, pattern: &hits.pattern };
        match step {
            Step::Problem(problem) => {
                matching.problem(&mut hits.text, problem)?;
                hits.code = hits.code.max(problem.what.code(false));
            }
            Step::Frame(_, found) if selection.stretch().is_over(&found) => {
                return Ok(ControlFlow::Break(()));
            }
            Step::Frame(before, found) => {
                let hit = selection.wants(&found)
                    && matching.entry(&mut hits.text, Entry { before, found })?;
                hits.entries += u64::from(hit);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

struct Hits {
    /// One of its own: threads that share one take a lock for each entry.
    pattern: Regex,
    text: Vec<u8>,
    entries: u64,
    code: u8,
}

impl Pieces for Searching<'_> {
    type Found = Hits;

    fn empty(&self) -> Hits {
        Hits { pattern: self.args.pattern.clone(), text: Vec::new(), entries: 0, code: EXIT_DONE }
    }

    #[inline(always)]
    fn step(&self, hits: &mut Hits, step: Step<'_>) -> io::Result<ControlFlow<()>> {
        match step {
            Step::Frame(_, found) if self.plain && !hits.pattern.is_match(own_bytes(&found)) => {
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
}

impl Matching<'_> {
    fn matches(&self, found: &Found<'_>) -> bool {
        let bytes = own_bytes(found);
        let pattern = self.pattern;
        let schema = self.show.decoder.and_then(Decoder::schema);
        let has_reader = self.args.look.service.is_some() || schema.is_some();
        let decoded = |command: &[u8]| {
            let text = match (self.args.look.service, schema) {
                (Some(service), _) => service.describe_command(command).text,
                (None, Some(schema)) => schema.text(command),
                (None, None) => return false,
            };
            pattern.is_match(text.as_bytes())
        };
        match found.header.kind() {
            Some(Kind::Command) if has_reader => decoded(bytes),
            Some(Kind::CommandBatch) if has_reader => batch_items(bytes).flatten().any(decoded),
            _ if self.args.digits => pattern.is_match(&digits(bytes)),
            _ => pattern.is_match(bytes),
        }
    }
}

impl Visit for Matching<'_> {
    fn entry(&mut self, out: &mut dyn Write, entry: Entry<'_>) -> io::Result<bool> {
        let found = entry.found;
        let wanted = self.matches(&found) != self.args.invert;
        if wanted && !self.args.count {
            render::entry(out, self.show, &found)?;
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
