//! Finds the history facts of the whole log. An unapplied command may have been acknowledged, so it counts.

use quorate_base::frame::Kind;
use quorate_base::frame::history::{Compared, HistoryFacts, Summary};
use quorate_base::frame::lineage::Stamp;
use quorate_base::types::{CutEpoch, Position, Timestamp};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::Service;
use quorate_machine::session::State;

/// The facts of `log`, which `state` has applied up to `applied`.
#[must_use]
pub fn facts<M: SegmentMemory, S: Service>(
    log: &HotLog<M>,
    state: &State<S>,
    applied: Position,
) -> HistoryFacts {
    let mut reader = HistoryReader::default();
    reader.read(log, state, applied, CutEpoch(0));
    reader.facts
}

/// Remembers how far it has read, so that repeated questions do not walk a long backlog again.
#[derive(Debug, Default)]
pub(crate) struct HistoryReader {
    facts: HistoryFacts,
    end: Position,
    time: Timestamp,
    epoch: CutEpoch,
}

impl HistoryReader {
    /// `epoch` changes with each truncation.
    #[cold]
    pub(crate) fn compare<M: SegmentMemory, S: Service>(
        &mut self,
        log: &HotLog<M>,
        state: &State<S>,
        (applied, epoch): (Position, CutEpoch),
        theirs: &Summary,
    ) -> Compared {
        self.read(log, state, applied, epoch);
        match self.facts.summary() {
            Some(own) => Compared::Facts(own, self.facts.about(theirs)),
            None => Compared::NoFacts(log.last_leadership().generation),
        }
    }

    fn read<M: SegmentMemory, S: Service>(
        &mut self,
        log: &HotLog<M>,
        state: &State<S>,
        applied: Position,
        epoch: CutEpoch,
    ) {
        if self.end <= applied || self.epoch != epoch {
            *self = Self { facts: state.history(), end: applied, time: state.time(), epoch };
        }
        for (_, header, payload) in log.frames(self.end, log.tail().position) {
            let time = self.time.max(header.timestamp());
            let entry = Stamp { sequence: header.sequence(), time };
            match header.kind() {
                None | Some(Kind::Padding) => continue,
                Some(Kind::Command) => self.facts.advance(entry),
                Some(kind) => self.facts.apply(kind, header.term(), entry, self.time, payload),
            }
            self.time = time;
        }
        self.end = log.tail().position;
    }
}
