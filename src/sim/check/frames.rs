//! Compares the bytes of each frame that a node has accepted with those that its first holder had.
//!
//! # Invariants
//!
//! * `corrupt_frame`: a frame that was damaged on its way never joins a log. The checker has a hash of
//!   its own, so it does not depend on the log's checksums.
//! * `corrupt_frame`: a follower asks for such a frame again, and does not leave the stream over it.

use std::collections::BTreeMap;

use zerocopy::IntoBytes;

use super::{Checked, Violation};
use quorate_base::frame::FrameHeader;
use quorate_base::types::{Position, Term};

#[derive(Default)]
pub(super) struct Frames {
    /// By its term and its end: the hash of each frame.
    hashes: BTreeMap<(Term, Position), u64>,
    /// Bit mask of the nodes whose process has reported a bad frame.
    have_reported: u32,
}

/// Each step is reversible, so one flipped bit always changes the result.
fn hash(parts: [&[u8]; 2]) -> u64 {
    let words = parts.into_iter().flat_map(|part| part.chunks(size_of::<u64>()));
    words.fold(0, |hash: u64, bytes| {
        let word = bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        (hash.rotate_left(5) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    })
}

impl Frames {
    pub(super) fn joined(
        &mut self,
        node: usize,
        end: Position,
        header: &FrameHeader,
        payload: &[u8],
    ) -> Checked {
        let hash = hash([header.as_bytes(), payload]);
        if *self.hashes.entry((header.term(), end)).or_insert(hash) == hash {
            return Ok(());
        }
        let text = format!("node {node} has other bytes than the leader in the frame before {end}");
        Err(Violation::new("corrupt_frame", text))
    }

    /// A process reports its first bad frame, and a later one only when it leaves the stream. No network
    /// of the simulator damages one frame often enough for that.
    pub(super) fn bad_frame_reported(&mut self, node: usize, position: Position) -> Checked {
        if self.have_reported >> node & 1 == 1 {
            let text = format!("node {node} leaves the stream at the bad frame at {position}");
            return Err(Violation::new("corrupt_frame", text));
        }
        self.have_reported |= 1 << node;
        Ok(())
    }

    pub(super) const fn restarted(&mut self, node: usize) {
        self.have_reported &= !(1 << node);
    }
}
