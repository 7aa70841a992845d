//! Finds the steps of a clock that make a restore to a time ambiguous.
//!
//! Cluster time never goes back. If the leader's clock does, or returns after a step forward, cluster
//! time stands still instead. Frames of one duty cycle share a timestamp too, so a standstill shows only
//! in a client that has had a reply and sent its next command within one timestamp.

use core::fmt;

use super::Entry;
use crate::segment::reader::Found;
use quorate_base::frame::run;
use quorate_base::types::{Sequence, Timestamp};

/// The most sessions whose commands are compared within one timestamp.
const SESSIONS_WATCHED: usize = 64;

/// Why the timestamps around a point do not show when its entries were written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ClockStep {
    /// This entry is dropped, although it is not later than the chosen time.
    WentBack(Sequence),
    /// These entries share a timestamp, although they were written one after another.
    StoodStill { first: Sequence, last: Sequence },
}

impl fmt::Display for ClockStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a clock step makes this time ambiguous: ")?;
        match self {
            Self::WentBack(entry) => {
                write!(f, "entry {entry} is dropped, although its timestamp is not later")?;
            }
            Self::StoodStill { first, last } => {
                write!(f, "cluster time stood still from entry {first} to {last}")?;
            }
        }
        f.write_str(". Find the point in the log, and use --to-entry")
    }
}

#[derive(Debug, Default)]
pub(super) struct ClockWatch {
    /// The timestamps on both sides of the point.
    kept: Timestamp,
    dropped: Option<Timestamp>,
    /// The first entry with the current timestamp.
    first: Entry,
    /// The sessions that have a command with that timestamp, and the number of their first one.
    commands: Vec<(u64, u64)>,
    pub(super) step: Option<ClockStep>,
}

impl ClockWatch {
    pub(super) fn add(&mut self, found: &Found<'_>, target: Timestamp, is_past: bool) {
        let (time, sequence) = (found.header.timestamp(), found.header.first_sequence());
        if time != self.first.time {
            self.first = Entry { sequence, time };
            self.commands.clear();
            if !is_past {
                (self.kept, self.step) = (time, None);
            }
        }
        // A standstill matters if the jump at the point may be the step forward that caused it.
        let is_near = !is_past || {
            let dropped = self.dropped.get_or_insert(time).0;
            time.0.saturating_sub(dropped) <= dropped.saturating_sub(self.kept.0)
        };
        let (first, end) = (self.first.sequence, found.header.sequence());
        match &mut self.step {
            Some(ClockStep::StoodStill { first: known, last }) if *known == first => *last = end,
            Some(_) => {}
            None if is_past && time <= target => self.step = Some(ClockStep::WentBack(sequence)),
            None => {
                if is_near && self.follows_a_reply(found) {
                    self.step = Some(ClockStep::StoodStill { first, last: end });
                }
            }
        }
    }

    /// Whether a command of this frame was sent after the reply to an entry with the same timestamp.
    fn follows_a_reply(&mut self, found: &Found<'_>) -> bool {
        run::commands(&found.header, found.payload).any(|(prefix, _)| {
            let session = prefix.session.get();
            let earlier = self.commands.iter().find(|(known, _)| *known == session).copied();
            if earlier.is_none() && self.commands.len() < SESSIONS_WATCHED {
                self.commands.push((session, prefix.client_sequence.get()));
            }
            // A session's id is the number of the entry that opened it.
            session >= self.first.sequence.0
                || earlier.is_some_and(|(_, number)| prefix.received_through.get() >= number)
        })
    }
}
