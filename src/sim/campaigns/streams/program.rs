//! The program around a subscriber's library. In half of the runs it commits what it has read, and
//! restarts from the text of its position.
//!
//! # Invariants
//!
//! * `stream_progress`: within a heartbeat interval, a node knows how far a subscriber has read or
//!   committed. It never assumes more.
//! * `stream_resume`: a stored position reads back, and a damaged one is refused.

use super::Checked;
use crate::check::Violation;
use crate::world::plan::Plan;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;
use quorate_subscription::client::Follower;
use quorate_subscription::position::StreamPosition;
use quorate_subscription::server::{Connection, HEARTBEAT_NS, Phase};

/// The mean number of turns between two commits.
const COMMIT_TURNS: u64 = 150;
/// The program restarts after one lost connection in this many.
const RESTARTS_EVERY: u64 = 3;

pub(super) struct Program {
    keeps_position: bool,
    /// The last message that it has reported to its current library as committed.
    committed: Option<u64>,
    /// When the node must know that the subscriber has reached this number.
    owed: Option<(Nanos, u64)>,
    random: Prng,
}

impl Program {
    pub(super) fn new(plan: &Plan, subscriber: usize) -> Self {
        let keeps_position = plan.chance("stored-positions", 50);
        let random = plan.random(&format!("program-{subscriber}"));
        Self { keeps_position, committed: None, owed: None, random }
    }

    /// The library was replaced by a new one.
    pub(super) const fn forget_commit(&mut self) {
        self.committed = None;
    }

    /// Acts and checks after a turn of a connection. `last` is the last message that was read.
    pub(super) fn turn(
        &mut self,
        library: &mut Follower,
        last: u64,
        connection: Option<&Connection>,
        now: Nanos,
    ) -> Checked {
        let Some(connection) = connection.filter(|it| it.phase() == Phase::Streaming) else {
            self.owed = None;
            return Ok(());
        };
        if self.keeps_position && self.random.below(COMMIT_TURNS) == 0 {
            library.commit(last);
            self.committed = Some(last);
        }
        let next = self.committed.unwrap_or(last) + 1;
        let known = connection.unread_from();
        let due = self.owed.take_if(|(at, _)| now >= *at).map(|(_, number)| number);
        if known < due || known > Some(next) {
            let text = format!(
                "a subscriber is at message {next}, and owes the notice of {due:?}; its node knows {known:?}"
            );
            return Err(Violation::new("stream_progress", text));
        }
        self.owed.get_or_insert((now.plus(HEARTBEAT_NS), next));
        Ok(())
    }

    /// The position that the program reads from its file, if it restarts after a lost connection.
    pub(super) fn restart(
        &mut self,
        library: &Follower,
    ) -> Result<Option<StreamPosition>, Violation> {
        let has_position = library.next_number() > 0 && library.generation().is_some();
        if !self.keeps_position || !has_position || self.random.below(RESTARTS_EVERY) > 0 {
            return Ok(None);
        }
        let position = library.position();
        let text = format!("{position}\n");
        let mut damaged = text.clone().into_bytes();
        damaged[self.random.below(text.len() as u64) as usize] ^= 1;
        let damaged = String::from_utf8_lossy(&damaged);
        let read = text.parse::<StreamPosition>();
        let misread = damaged.parse::<StreamPosition>().is_ok_and(|other| other != position);
        if read != Ok(position) || misread {
            let text = format!("{text:?} reads as {read:?}; {damaged:?} is misread: {misread}");
            return Err(Violation::new("stream_resume", text));
        }
        self.forget_commit();
        Ok(read.ok())
    }
}
