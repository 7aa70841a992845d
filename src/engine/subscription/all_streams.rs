//! Selects what a subscriber of all streams may read, and moves its position past the rest.

#[cfg(test)]
mod tests;

use super::entry;
use super::server::{Connection, HEARTBEAT_NS};
use quorate_base::frame::lineage::{Fingerprint, Lineage};
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Nanos, Sequence};
use quorate_journal::output::{MergedCursor, OutputReader, ReadError};

/// The shortest time between two packets that only move the position. One for each entry would show
/// when other identities get messages.
const PROGRESS_NS: u64 = HEARTBEAT_NS / 2;

pub(super) struct AllStreams {
    cursor: MergedCursor,
    /// The overall number up to which the subscriber was sent everything.
    sent: u64,
    /// The newest overall number at the login. The subscriber waits to learn that it has caught up.
    last_at_login: u64,
    /// The fingerprint of the last entry that was read.
    passed: Fingerprint,
    progress_at: Nanos,
    /// By stream index, as of the change `rights_at` of the identities.
    is_readable: Vec<Option<bool>>,
    rights_at: Sequence,
}

impl AllStreams {
    pub(super) fn new(next: u64, last_at_login: u64) -> Self {
        Self {
            cursor: MergedCursor::new(next),
            sent: next - 1,
            last_at_login,
            passed: Fingerprint::default(),
            progress_at: Nanos(0),
            is_readable: Vec::new(),
            rights_at: Sequence(0),
        }
    }

    pub(super) fn next_number(&self) -> u64 {
        self.cursor.next_number()
    }

    /// Where the subscriber would resume, if it has received everything that was queued.
    pub(super) fn resumes_at(&self) -> u64 {
        self.sent + 1
    }

    /// Returns to an earlier result of [`AllStreams::resumes_at`], after the queue was discarded.
    pub(super) fn rewind(&mut self, next: u64) {
        *self = Self::new(next, self.last_at_login);
    }

    pub(super) fn owes_progress(&self, now: Nanos) -> bool {
        let passed = self.next_number() - 1;
        let has_caught_up = (self.sent + 1..=passed).contains(&self.last_at_login);
        passed > self.sent && (now >= self.progress_at || has_caught_up)
    }

    /// Queues the readable messages among the next `budget` bytes, and returns their number.
    pub(super) fn read(
        &mut self,
        connection: &mut Connection,
        (output, lineage, budget): (&mut OutputReader, &Lineage, usize),
        (rights_at, may_read): (Sequence, impl Fn(StreamName) -> bool),
        now: Nanos,
    ) -> Result<usize, ReadError> {
        if core::mem::replace(&mut self.rights_at, rights_at) != rights_at {
            self.is_readable.clear();
        }
        let (mut packet, mut count) = (Vec::new(), 0);
        let read = output.read_entries(&mut self.cursor, budget, |published| {
            let before = count;
            entry::begin(&mut packet, published.last);
            for it in published.messages() {
                let index = it.index as usize;
                self.is_readable.resize(self.is_readable.len().max(index + 1), None);
                if *self.is_readable[index].get_or_insert_with(|| may_read(*it.stream)) {
                    entry::append(&mut packet, it.overall, (it.stream, it.number), it.bytes);
                    count += 1;
                }
            }
            self.passed = lineage.fingerprint(published.stamp);
            if count > before {
                connection.push_with(self.passed, &packet);
                self.sent = published.last;
            }
        });
        // Another node may lack what this one has passed, so a refusal must not lose that progress.
        if self.owes_progress(now) || read.is_err() && self.next_number() > self.resumes_at() {
            (self.sent, self.progress_at) = (self.next_number() - 1, now.plus(PROGRESS_NS));
            entry::begin(&mut packet, self.sent);
            connection.push_with(self.passed, &packet);
        }
        read.map(|()| count)
    }
}
