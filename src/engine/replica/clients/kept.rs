//! The answers to slow queries, kept for the resends of their clients.

use std::collections::VecDeque;

use super::queries::Answered;
use quorate_base::link::QueryId;
use quorate_base::types::{Generation, Nanos};
use quorate_machine::service::{Rejection, Reply};

/// Every waiting client collects its answer between two slow queries, so these bounds are generous.
const ANSWERS_MAX: usize = 256;
const BYTES_MAX: usize = 4 * 1024 * 1024;
const KEPT_NS: u64 = 60 * Nanos::SECOND;

#[derive(Clone, Copy, Debug)]
struct Entry {
    id: QueryId,
    answered: Answered,
    length: usize,
    until: Nanos,
}

/// Oldest first. The default has no room.
#[derive(Debug, Default)]
pub(super) struct Kept {
    entries: VecDeque<Entry>,
    replies: VecDeque<u8>,
}

impl Kept {
    pub(super) fn new() -> Self {
        let (entries, replies) =
            (VecDeque::with_capacity(ANSWERS_MAX), VecDeque::with_capacity(BYTES_MAX));
        Self { entries, replies }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn keep(&mut self, now: Nanos, id: QueryId, answered: Answered, reply: &[u8]) {
        while self.entries.len() == ANSWERS_MAX || self.replies.len() + reply.len() > BYTES_MAX {
            self.drop_oldest();
        }
        self.entries.push_back(Entry {
            id,
            answered,
            length: reply.len(),
            until: now.plus(KEPT_NS),
        });
        self.replies.extend(reply);
    }

    pub(super) fn expire(&mut self, now: Nanos) {
        while self.entries.front().is_some_and(|oldest| now >= oldest.until) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        let oldest = self.entries.pop_front().expect("no reply exceeds the bound alone");
        self.replies.drain(..oldest.length);
    }

    /// The entry of an earlier run of `id`, and where its reply starts.
    fn find(&self, id: &QueryId, generation: Generation) -> Option<(Entry, usize)> {
        let mut end = 0;
        self.entries.iter().find_map(|entry| {
            end += entry.length;
            (id.is_resend_of(&entry.id) && entry.answered.seen.generation == generation)
                .then_some((*entry, end - entry.length))
        })
    }

    pub(super) fn has(&self, id: &QueryId, generation: Generation) -> bool {
        self.find(id, generation).is_some()
    }

    /// The earlier run began after the query was asked, so its answer is as valid as a new one.
    pub(super) fn answer(
        &self,
        id: &QueryId,
        generation: Generation,
        reply: &mut Reply<'_>,
    ) -> Option<Answered> {
        let (Entry { answered, length, .. }, start) = self.find(id, generation)?;
        let ((front, back), end) = (self.replies.as_slices(), start + length);
        let split = front.len();
        let parts = [
            &front[start.min(split)..end.min(split)],
            &back[start.saturating_sub(split)..end.saturating_sub(split)],
        ];
        let written: Result<(), Rejection> = parts.into_iter().try_for_each(|it| reply.write(it));
        Some(Answered { result: written.and(answered.result), is_kept: true, ..answered })
    }
}

#[cfg(test)]
mod tests {
    use super::super::queries::Seen;
    use super::*;

    #[test]
    fn newest_answers_are_whole_within_the_bounds() {
        let (mut kept, generation) = (Kept::new(), Generation::default());
        let id = |number| QueryId { number, ..QueryId::default() };
        let answered = Answered { result: Ok(()), seen: Seen::default(), is_kept: false };
        let mut buffer = vec![0; 900_000];
        for number in 0..12 {
            kept.keep(Nanos(number), id(number), answered, &vec![number as u8; 900_000]);
            for earlier in 0..=number {
                let mut reply = Reply::new(&mut buffer);
                let found = kept.answer(&id(earlier), generation, &mut reply);
                assert_eq!(found.is_some(), number - earlier < 4);
                assert!(found.is_none() || reply.written() == vec![earlier as u8; 900_000]);
            }
        }
        let successor = QueryId { mark: 1 << 32, ..id(11) };
        assert!(
            kept.has(&QueryId { mark: 3, ..id(11) }, generation)
                && !kept.has(&successor, generation)
        );
        kept.expire(Nanos(KEPT_NS + 11));
        assert!(kept.is_empty() && kept.replies.is_empty());
    }
}
