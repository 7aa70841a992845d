//! The core's part in operating FIX sessions: it appends operators' entries, and copies the sessions
//! for the control thread.

use crossbeam_channel::{Receiver, Sender};

use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::link::mail;
use quorate_base::types::{Nanos, Sequence};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::service::fix_acceptor::{Copier, Operation, Table};
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// The time between two copies, ns.
const COPY_INTERVAL_NS: u64 = 100 * Nanos::MILLISECOND;
/// What each session adds to that time, so that copying takes a bounded share of the core, ns.
const INTERVAL_PER_SESSION_NS: u64 = 25_000;

/// The core's channels to the control thread's handler. After it has sent an operation, the handler
/// sends [`ControlToCore::FixOperations`](quorate_base::link::ControlToCore::FixOperations).
#[derive(Debug)]
pub struct FixLink {
    pub operations: Receiver<Operation>,
    /// One table travels back and forth, so that the core neither allocates nor locks.
    pub spare: Receiver<Table>,
    pub copies: Sender<Table>,
}

#[derive(Debug, Default)]
pub(crate) struct FixSessions {
    /// `None` if the service does not accept FIX sessions.
    link: Option<(FixLink, Copier)>,
    /// The table, while it is being filled.
    unfinished: Option<Table>,
    /// The last entry that the control thread's copy includes.
    copied: Sequence,
    copy_due: Nanos,
}

impl FixSessions {
    #[inline]
    pub(crate) fn is_copying(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Takes one step of a copy, if one is due or unfinished.
    pub(crate) fn publish(&mut self, now: Nanos, state: &mut State<impl Service>) {
        let Some((link, copier)) = &mut self.link else { return };
        let is_due = now >= self.copy_due && state.sequence() != self.copied;
        let table = self.unfinished.take().or_else(|| is_due.then(|| mail(&link.spare))?);
        let Some(mut table) = table else { return };
        if !state.copy_fix_sessions(copier, &mut table) {
            self.unfinished = Some(table);
            return;
        }
        let interval = COPY_INTERVAL_NS + table.rows.len() as u64 * INTERVAL_PER_SESSION_NS;
        self.copied = table.entry;
        self.copy_due = now.plus(interval);
        // The channel has room for the only table. It fails only after control has ended.
        let _ = link.copies.try_send(table);
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn link_fix_sessions(&mut self, link: Option<FixLink>) {
        self.cluster.fix.link = link.map(|link| (link, Copier::default()));
    }

    /// An operation that cannot be appended is dropped, and the operator's program sends it again.
    #[cold]
    pub(crate) fn append_fix_operations(&mut self, now: Now) {
        while let Some(operation) =
            self.cluster.fix.link.as_ref().and_then(|(link, _)| mail(&link.operations))
        {
            if self.work.may_append(now.at) {
                self.append_entry(now, Kind::GroupSetting, &[&operation.payload()]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read, Write};

    use crossbeam_channel::bounded;
    use zerocopy::{FromZeros, IntoBytes};

    use super::*;
    use quorate_base::frame::FrameHeader;
    use quorate_base::frame::payload::TermStart;
    use quorate_base::types::{Term, Timestamp};
    use quorate_machine::service::fix_acceptor::{FixAcceptor, Row};
    use quorate_machine::service::{Context, Rejection, Reply};
    use quorate_machine::session::StateLimits;

    /// Enough sessions for a copy in two steps.
    const SESSIONS: usize = 300;

    struct Venue(Vec<Row>);

    impl FixAcceptor for Venue {
        fn operate(&mut self, _: &Context<'_>, _: &Operation) {}
        fn accepts_fix(&self, _: u32) -> bool {
            true
        }
        fn list_sessions(&mut self, add: &mut dyn FnMut(Row)) {
            self.0.iter().copied().for_each(add);
        }
    }

    impl Service for Venue {
        fn name(&self) -> &'static str {
            "venue"
        }
        fn begin(&mut self) {}
        fn keep(&mut self) {}
        fn roll_back(&mut self) {}
        fn apply(&mut self, _: &Context<'_>, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
            Ok(())
        }
        fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
            Ok(())
        }
        fn snapshot(&self, _: &mut dyn Write) -> io::Result<()> {
            Ok(())
        }
        fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
            Ok(())
        }
        fn state_hash(&self) -> u64 {
            0
        }
        fn as_fix_acceptor(&mut self) -> Option<&mut dyn FixAcceptor> {
            Some(self)
        }
    }

    fn start_term(state: &mut State<Venue>, term: Term) {
        let sequence = state.sequence().next();
        let header = FrameHeader::new(32, Kind::TermStart, term, sequence, Timestamp(1));
        state.apply_frame(Kind::TermStart, &header, TermStart::new_zeroed().as_bytes());
    }

    #[test]
    fn control_gets_only_whole_copies_and_only_after_a_change_and_a_pause() {
        let rows = (0..SESSIONS).map(|n| Row::new(format!("party-{n}").parse().unwrap()));
        let mut state = State::new(Venue(rows.collect()), StateLimits::default());
        let spare = bounded(1);
        let copies = bounded(1);
        let link = FixLink { operations: bounded(1).1, spare: spare.1, copies: copies.0 };
        let mut fix = FixSessions { link: Some((link, Copier::default())), ..Default::default() };
        spare.0.send(Table::default()).unwrap();
        // Returns whether a copy is unfinished, and the size and the entry of one that has arrived.
        let mut step = |now: u64, state: &mut State<Venue>| {
            fix.publish(Nanos(now), state);
            let copy = copies.1.try_recv().ok().map(|table| {
                let summary = (table.rows.len(), table.entry);
                spare.0.send(table).unwrap();
                summary
            });
            (fix.is_copying(), copy)
        };

        assert_eq!(step(0, &mut state), (false, None), "nothing has changed");
        start_term(&mut state, Term(1));
        assert_eq!(step(0, &mut state), (true, None));
        start_term(&mut state, Term(2));
        assert_eq!(step(0, &mut state), (false, Some((SESSIONS, Sequence(1)))));

        let due = COPY_INTERVAL_NS + SESSIONS as u64 * INTERVAL_PER_SESSION_NS;
        assert_eq!(step(due - 1, &mut state), (false, None), "the pause has not ended");
        assert_eq!(step(due, &mut state), (true, None));
        assert_eq!(step(due, &mut state), (false, Some((SESSIONS, Sequence(2)))));
        assert_eq!(step(10 * due, &mut state), (false, None), "nothing has changed");
    }
}
