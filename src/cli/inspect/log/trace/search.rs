//! Finds the next command that has a value. It reads as `verify` does, and decodes only likely commands.

use core::ops::ControlFlow;
use std::io;

use quorate_base::frame::payload::batch_items;
use quorate_base::frame::{Kind, Predecessor, run};
use quorate_base::types::{Position, Timestamp};
use quorate_io::log_reader::LogReader;
use quorate_journal::segment::reader::Found;
use quorate_machine::service::MessageKind;

use super::encodings::Encodings;
use super::party::{Party, Scope};
use super::term::Term;
use crate::log::args::Source;
use crate::log::parallel::{Jobs, Pieces, each};
use crate::log::printer::Printer;
use crate::log::problem::Problem;
use crate::log::senders::Senders;
use crate::log::walk::{End, Step, start_at};

const SKIPPED_LISTED_MAX: usize = 20;

pub(super) struct Wanted {
    pub(super) terms: Vec<Term>,
    /// Whether a term counts only if no command has an earlier term.
    is_ranked: bool,
    /// Only the commands that have one of these are decoded.
    pub(super) encodings: Encodings,
}

impl Wanted {
    pub(super) fn any_of(terms: Vec<Term>) -> Self {
        let mut encodings = Encodings::default();
        for term in &terms {
            encodings.include(&term.encodings);
        }
        Self { terms, is_ranked: false, encodings }
    }

    /// Also returns whether the encodings are known to be all that the terms have.
    pub(super) fn best_of(terms: Vec<Term>, printer: &Printer) -> (Self, bool) {
        let schemas = printer.schemas();
        let mut encodings = Encodings::default();
        let mut is_complete = !printer.has_own_command_text();
        for term in &terms {
            if schemas.is_empty() && is_complete {
                is_complete = encodings.add_undecoded(term);
            }
            for schema in &schemas {
                is_complete &= encodings.add_typed(term, schema);
            }
        }
        let usual = Self::any_of(terms);
        if !is_complete {
            encodings.include(&usual.encodings);
        }
        (Self { terms: usual.terms, is_ranked: true, encodings }, is_complete)
    }

    /// The terms whose match would replace `best`.
    fn better_than(&self, best: Option<Match>) -> &[Term] {
        match best {
            None => &self.terms,
            Some(best) if self.is_ranked => &self.terms[..best.term],
            Some(_) => &[],
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Match {
    pub(super) entry: u64,
    /// The index of the first term that the entry has.
    pub(super) term: usize,
}

pub(super) struct Search<'a> {
    pub(super) source: &'a Source,
    pub(super) printer: &'a Printer,
    pub(super) senders: &'a Senders,
    pub(super) wanted: &'a Wanted,
    /// The first entry that counts.
    pub(super) from: u64,
    pub(super) until: Option<Timestamp>,
}

#[derive(Default)]
pub(super) struct Hit {
    pub(super) best: Option<Match>,
    /// The last entry that was read.
    pub(super) last: Option<(u64, Timestamp)>,
    /// The ranges before it that could not be searched.
    pub(super) problems: Vec<Problem>,
    /// The first entries that have the value, but whose sender is unknown.
    pub(super) skipped: Vec<u64>,
    pub(super) skipped_count: u64,
    /// The last session whose client was looked up.
    client: Option<(u64, Option<(String, bool)>)>,
}

impl Search<'_> {
    pub(super) fn run(&self) -> io::Result<Hit> {
        let open = || {
            let mut reader = self.source.open()?;
            reader.keep_all_runs_packed();
            io::Result::Ok(reader)
        };
        let mut reader = open()?;
        start_at(&mut reader, |start| start.sequence.0 < self.from);
        let mut first = Hit::default();
        each(
            &mut reader,
            Jobs::default(),
            self,
            || open().ok(),
            |hit| {
                let better = self.wanted.better_than(first.best).len();
                if better > 0 {
                    first.best = hit.best.filter(|it| it.term < better).or(first.best);
                    first.last = hit.last.or(first.last);
                    first.problems.extend(hit.problems);
                    first.skipped.extend(hit.skipped);
                    first.skipped.truncate(SKIPPED_LISTED_MAX);
                    first.skipped_count += hit.skipped_count;
                }
                Ok(())
            },
        )?;
        Ok(first)
    }

    fn look_in(&self, frame: &Found<'_>, hit: &mut Hit) {
        let is_batch = frame.header.kind() == Some(Kind::CommandBatch);
        let entries =
            (frame.header.first_sequence().0..).zip(run::commands(&frame.header, frame.payload));
        for (sequence, (prefix, body)) in entries.filter(|(sequence, _)| *sequence >= self.from) {
            let terms = self.wanted.better_than(hit.best);
            if terms.is_empty() || !self.wanted.encodings.occur_in(body) {
                continue;
            }
            let decode = |bytes| self.printer.value(MessageKind::Command, bytes);
            let values: Vec<_> = if is_batch {
                batch_items(body).flatten().map(decode).collect()
            } else {
                vec![decode(body)]
            };
            let mut is_skipped = false;
            for (index, term) in terms.iter().enumerate() {
                if !values.iter().any(|value| term.is_in(value)) {
                    continue;
                }
                let sender = match term.scope {
                    Scope::All => Party::Anyone,
                    _ => self.sender(prefix.session.get(), hit),
                };
                if term.admits(sender) {
                    hit.best = Some(Match { entry: sequence, term: index });
                    is_skipped = false;
                    break;
                }
                is_skipped |= term.scope.doubts(sender);
            }
            if is_skipped {
                hit.skipped.push(sequence);
                hit.skipped.truncate(SKIPPED_LISTED_MAX);
                hit.skipped_count += 1;
            }
        }
    }

    fn sender<'a>(&self, session: u64, hit: &'a mut Hit) -> Party<'a> {
        hit.client.take_if(|(known, _)| *known != session);
        let look_up = || self.senders.of(&mut self.source.open().ok()?, session);
        Party::of_client(session, hit.client.get_or_insert_with(|| (session, look_up())).1.as_ref())
    }
}

impl Pieces for Search<'_> {
    type Found = Hit;

    fn empty(&self) -> Hit {
        Hit::default()
    }

    fn step(&self, hit: &mut Hit, step: Step<'_>) -> io::Result<ControlFlow<()>> {
        if let Step::Frame(_, frame, _) = step
            && self.until.is_none_or(|until| frame.header.timestamp() < until)
        {
            hit.last = Some((frame.header.sequence().0, frame.header.timestamp()));
        }
        match step {
            Step::Problem(problem) => hit.problems.push(problem.clone()),
            Step::Frame(_, frame, _)
                if self.until.is_some_and(|until| frame.header.timestamp() >= until) =>
            {
                return Ok(ControlFlow::Break(()));
            }
            Step::Frame(_, frame, _) if self.is_dull(frame.position, frame.payload) => {}
            Step::Frame(_, frame, _) => self.look_in(&frame, hit),
        }
        let is_done = self.wanted.better_than(hit.best).is_empty();
        Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn is_dull(&self, _: Position, bytes: &[u8]) -> bool {
        !self.wanted.encodings.occur_in(bytes)
    }

    fn done(&self, _: &mut Hit, _: &LogReader, _: End) {}

    fn may_skip(&self, next: &Predecessor) -> bool {
        next.sequence.0 < self.from
    }
}
