//! Finds the next command that has a value. It reads as `verify` does, and decodes only likely commands.

use core::ops::ControlFlow;
use std::io;

use quorate_base::frame::payload::batch_items;
use quorate_base::frame::{Kind, Predecessor, run};
use quorate_base::types::{Position, Timestamp};
use quorate_io::log_reader::LogReader;
use quorate_journal::segment::reader::Found;
use quorate_machine::service::MessageKind;

use super::term::{Party, Term};
use crate::log::args::Source;
use crate::log::parallel::{Jobs, Pieces, each};
use crate::log::printer::Printer;
use crate::log::problem::Problem;
use crate::log::senders::Senders;
use crate::log::walk::{End, Step, start_at};

const SKIPPED_LISTED_MAX: usize = 20;

pub(super) struct Search<'a> {
    pub(super) source: &'a Source,
    pub(super) printer: &'a Printer,
    pub(super) senders: &'a Senders,
    pub(super) terms: &'a [Term],
    /// The first entry that counts.
    pub(super) from: u64,
    pub(super) until: Option<Timestamp>,
}

#[derive(Default)]
pub(super) struct Hit {
    pub(super) entry: Option<u64>,
    /// The last entry that was read.
    pub(super) last: Option<(u64, Timestamp)>,
    /// The ranges before it that could not be searched.
    pub(super) problems: Vec<Problem>,
    /// The first entries that have the value, but whose sender is unknown.
    pub(super) skipped: Vec<u64>,
    pub(super) skipped_count: u64,
    /// The last session whose client was looked up.
    client: Option<(u64, Option<String>)>,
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
                if first.entry.is_none() {
                    first.entry = hit.entry;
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

    fn look_in(&self, frame: &Found<'_>, hit: &mut Hit) -> Option<u64> {
        let is_batch = frame.header.kind() == Some(Kind::CommandBatch);
        let entries =
            (frame.header.first_sequence().0..).zip(run::commands(&frame.header, frame.payload));
        for (sequence, (prefix, body)) in entries.filter(|(sequence, _)| *sequence >= self.from) {
            let mut is_skipped = false;
            for term in self.terms.iter().filter(|term| term.may_be_in(body)) {
                let has = |bytes| term.is_in(&self.printer.value(MessageKind::Command, bytes));
                let matches =
                    if is_batch { batch_items(body).flatten().any(has) } else { has(body) };
                if !matches {
                    continue;
                }
                let sender = if term.party.is_some() {
                    self.sender(prefix.session.get(), hit)
                } else {
                    None
                };
                if term.admits(Party::Sender(sender)) {
                    return Some(sequence);
                }
                is_skipped |= sender.is_none();
            }
            if is_skipped {
                hit.skipped.push(sequence);
                hit.skipped.truncate(SKIPPED_LISTED_MAX);
                hit.skipped_count += 1;
            }
        }
        None
    }

    fn sender<'a>(&self, session: u64, hit: &'a mut Hit) -> Option<&'a str> {
        hit.client.take_if(|(known, _)| *known != session);
        let look_up = || Some(self.senders.of(&mut self.source.open().ok()?, session)?.0);
        hit.client.get_or_insert_with(|| (session, look_up())).1.as_deref()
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
            Step::Frame(_, frame, _) => hit.entry = self.look_in(&frame, hit),
        }
        Ok(if hit.entry.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn is_dull(&self, _: Position, bytes: &[u8]) -> bool {
        !self.terms.iter().any(|term| term.may_be_in(bytes))
    }

    fn done(&self, _: &mut Hit, _: &LogReader, _: End) {}

    fn may_skip(&self, next: &Predecessor) -> bool {
        next.sequence.0 < self.from
    }
}
