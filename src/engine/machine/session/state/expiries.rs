//! Applies the record of commands that have missed their deadline.

use super::State;
use crate::service::{Rejection, Service};
use crate::session::{Answer, Verdict};
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::levels::Capability;

impl<S: Service> State<S> {
    pub(super) fn has_deadlines(&self) -> bool {
        Capability::Deadlines.is_enabled_at(self.feature_level)
    }

    /// Stores a rejection under each number, so that no copy of the command can be applied later.
    pub(super) fn expire_commands(&mut self, expiry: Expiry<'_>) {
        let session = expiry.session;
        let Some(mut open) = self.sessions.edit(session) else { return };
        open.forget_through(expiry.received_through);
        // The last reply of a halted session must show the next client that it was halted.
        let why = if open.is_halted() { Rejection::AFTER_REJECTION } else { Rejection::EXPIRED };
        let answer = Answer::Rejected(why);
        let times = [expiry.deadline.0, self.time.0].map(u64::to_le_bytes);
        for (number, digest) in expiry.commands() {
            if self.sessions.judge(session, number) != Verdict::Apply {
                continue;
            }
            let has_times =
                why == Rejection::EXPIRED && self.sessions.fits(session, size_of_val(&times));
            let reply = if has_times { times.as_flattened() } else { &[] };
            // No reply may exceed the cluster's limit, however low that is.
            let reply = if reply.len() <= self.scratch.len() { reply } else { &[] };
            self.sessions.record(session, number, answer, self.sequence, self.time, reply);
            self.sessions.set_digest(session, number, digest);
        }
    }
}
