//! Builds the payload of a [run of replies](quorate_transport::channel::packed).
//!
//! The session table's ring holds long replies in the layout of that payload, so they are left where
//! they are. Only short replies, and old ones that have left the ring, are copied.

use core::ops::Range;

use arrayvec::ArrayVec;

use quorate_base::frame::run::{LENGTH_BYTES, reply_word};
use quorate_base::limits::RUN_BYTES_MAX;
use quorate_machine::session::{Kept, SHORT_BYTES, Sessions};
use quorate_transport::channel::packed::PACKED_BYTES_MAX;

/// The most stretches of the ring in one run. Further replies are copied.
const STRETCHES_MAX: usize = 8;

/// Consecutive replies that are neighbours in the ring.
#[derive(Debug)]
struct Stretch {
    /// Where they belong in the payload.
    at: usize,
    in_ring: Range<usize>,
}

#[derive(Debug)]
pub(super) struct ReplyRun {
    /// The payload, with a hole for each stretch.
    copied: Box<[u8; RUN_BYTES_MAX]>,
    stretches: ArrayVec<Stretch, STRETCHES_MAX>,
    end: usize,
}

impl ReplyRun {
    pub(super) fn new() -> Self {
        Self { copied: Box::new([0; RUN_BYTES_MAX]), stretches: ArrayVec::new(), end: 0 }
    }

    pub(super) fn clear(&mut self) {
        self.stretches.clear();
        self.end = 0;
    }

    /// Adds replies while they fit and their sequences count up from `first`. Returns their number.
    #[inline(never)]
    pub(super) fn extend(&mut self, replies: &[Kept], first: u64, sessions: &Sessions) -> usize {
        let copied = &mut *self.copied;
        let mut next = first;
        let mut end = self.end;
        for kept in replies {
            if kept.sequence != next || end > RUN_BYTES_MAX - LENGTH_BYTES - SHORT_BYTES {
                break;
            }
            let length = kept.length as usize;
            let start = end + LENGTH_BYTES;
            let word = reply_word(kept.length, kept.answer);
            if kept.is_short() {
                copied[end..start].copy_from_slice(&word);
                copied[start..start + SHORT_BYTES].copy_from_slice(&kept.short);
            } else if length > PACKED_BYTES_MAX || start + length > RUN_BYTES_MAX {
                break;
            } else if !refer(&mut self.stretches, end, kept) {
                copied[end..start].copy_from_slice(&word);
                sessions.copy_reply(kept, &mut copied[start..]);
            }
            next = next.wrapping_add(1);
            end = start + length;
        }
        self.end = end;
        (next - first) as usize
    }

    /// The payload, piece by piece.
    #[inline(always)]
    pub(super) fn parts<'a>(
        &'a self,
        ring: &'a [u8],
    ) -> ArrayVec<&'a [u8], { 2 * STRETCHES_MAX + 1 }> {
        let mut parts = ArrayVec::new();
        let mut done = 0;
        for Stretch { at, in_ring } in &self.stretches {
            parts.push(&self.copied[done..*at]);
            parts.push(&ring[in_ring.clone()]);
            done = at + in_ring.len();
        }
        parts.push(&self.copied[done..self.end]);
        parts
    }
}

/// Notes that a long reply belongs `at` that offset. Returns false if it must be copied there.
#[inline(always)]
fn refer(stretches: &mut ArrayVec<Stretch, STRETCHES_MAX>, at: usize, kept: &Kept) -> bool {
    let Some(in_ring) = kept.in_ring() else { return false };
    if let Some(last) = stretches.last_mut()
        && last.in_ring.end == in_ring.start
        && last.at + last.in_ring.len() == at
    {
        last.in_ring.end = in_ring.end;
        return true;
    }
    stretches.try_push(Stretch { at, in_ring }).is_ok()
}
