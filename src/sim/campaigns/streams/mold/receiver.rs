//! A standard MoldUDP64 receiver that wants the whole stream, and requests what it has missed.

use super::super::{Checked, checks, reader};
use super::Session;
use crate::host::machine::Machine;
use crate::workload::ledger::Ledger;
use crate::world::coverage::Coverage;
use quorate_base::prng::Prng;
use quorate_base::types::Generation;
use quorate_subscription::mold::{END_OF_SESSION, Header};

/// The requests without an answer after which a receiver that hears another session gives up its own.
const UNANSWERED_MAX: u32 = 50;
/// The mean number of turns between the requests of a receiver that knows of no gap.
const PROBE_TURNS: u64 = 16;

#[derive(Default)]
pub(super) struct Receiver {
    /// The command of each message so far.
    pub(super) read: Vec<u64>,
    /// With the generation that it named, which only the checks know. `None` between two sessions.
    session: Option<(Session, Generation)>,
    /// The highest number that a datagram of the session has begun with.
    newest: u64,
    /// The requests since the last datagram of the session, once another session was heard.
    unanswered: Option<u32>,
}

impl Receiver {
    /// Between two sessions, a receiver cannot tell whether the next one continues what it has kept.
    pub(super) fn node_restarted(&mut self) {
        if self.session.is_none() {
            *self = Self::default();
        }
    }

    fn next(&self) -> u64 {
        self.read.len() as u64 + 1
    }

    pub(super) fn request(&mut self, machine: &Machine, random: &mut Prng) -> Option<Header> {
        let (session, generation) = self.session?;
        // A restore can erase a generation, and the node then ignores its session.
        if self.unanswered == Some(UNANSWERED_MAX)
            || checks::is_tag_reused(machine, Ledger::ALL, &session, generation)
        {
            *self = Self::default();
            return None;
        }
        self.unanswered = self.unanswered.map(|count| count + 1);
        let has_gap = self.newest > self.next() || self.unanswered.is_some();
        // A repeated request is the same one, so that the node answers it once.
        let count = [1, 7, 1000, 1000][self.read.len() % 4];
        let request = Header { session, number: self.next(), count };
        (has_gap || random.below(PROBE_TURNS) == 0).then_some(request)
    }

    pub(super) fn receive(
        &mut self,
        machine: &Machine,
        header: Header,
        commands: &[u64],
        coverage: &mut Coverage,
    ) -> Checked {
        let is_end = header.count == END_OF_SESSION;
        if self.session.is_none() && !is_end {
            self.session = Some((header.session, reader(machine).generation()));
            self.unanswered = None;
        }
        if self.session.is_none_or(|(session, _)| session != header.session) {
            self.unanswered = self.unanswered.or((!is_end).then_some(0));
            return Ok(());
        }
        // No heartbeat shows how far an earlier session went, so the receiver asks until its end.
        self.unanswered = self.unanswered.map(|_| 0);
        self.newest = self.newest.max(header.number);
        if is_end {
            coverage.hit("mold-session-ended", 1);
            self.read.truncate(header.number as usize - 1);
            self.session = None;
            self.newest = 0;
            return checks::shares(machine, Ledger::ALL, &self.read);
        }
        let known = self.next().checked_sub(header.number);
        match known.and_then(|known| commands.get(known as usize..)) {
            None | Some([]) => Ok(()),
            Some(new) => {
                self.read.extend_from_slice(new);
                checks::shares(machine, Ledger::ALL, &self.read)
            }
        }
    }
}
