//! Hashes of the state and of all replies, recorded when entries are first applied and compared
//! whenever they are applied again.
//!
//! A checkpoint is a fact about one log, which its position and chain checksum identify. After a
//! truncation, a forced recovery or a restore, checkpoints of the lost entries match no frame and
//! are passed over, so nothing has to delete them.

use quorate_base::frame::run::is_inner;
use quorate_base::types::{Chain, Position, Sequence};

/// The result of applying a log up to a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    /// The end of the last applied frame.
    pub position: Position,
    /// The chain checksum of that frame.
    pub chain: Chain,
    /// The last applied entry.
    pub sequence: Sequence,
    pub state_hash: u64,
    /// `replies` covers the entries after this one.
    pub origin: Sequence,
    /// The wrapping sum of the digests of all replies, including those that clients have confirmed.
    pub replies: u64,
}

/// Compares a state with the checkpoints that it passes.
///
/// Snapshots do not store the sum of replies. A restored state therefore counts from its own
/// origin until it meets a checkpoint, and then continues that checkpoint's sum.
#[derive(Clone, Debug, Default)]
pub(super) struct Verifier {
    /// The checkpoints ahead, the nearest last.
    ahead: Vec<Checkpoint>,
    /// The end of the last applied frame and its chain checksum, once they are known.
    at: Option<(Position, Chain)>,
    origin: Sequence,
    /// Added to the session table's sum of replies to get the sum since `origin`.
    offset: u64,
    /// The last entry that is known to have given the recorded result.
    verified: Sequence,
}

/// A checkpoint that the state contradicts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Mismatch {
    pub(super) first: Sequence,
    pub(super) replies_only: bool,
}

impl Verifier {
    pub(super) fn expect(&mut self, checkpoints: &[Checkpoint]) {
        self.ahead = checkpoints.to_vec();
        self.ahead.sort_unstable_by_key(|checkpoint| core::cmp::Reverse(checkpoint.position));
    }

    /// The state was replaced by a snapshot of `sequence`. `sum` is the table's sum of replies now.
    pub(super) fn restored(&mut self, sequence: Sequence, sum: u64) {
        (self.origin, self.verified, self.at) = (sequence, sequence, None);
        self.offset = sum.wrapping_neg();
    }

    /// The position of the next checkpoint.
    #[inline]
    pub(super) fn next(&self) -> Position {
        self.ahead.last().map_or(Position(u64::MAX), |checkpoint| checkpoint.position)
    }

    /// Records how far the log is applied. Returns the checkpoint of exactly this frame, if any.
    #[inline]
    pub(super) fn advance(&mut self, position: Position, chain: Chain) -> Option<Checkpoint> {
        self.at = Some((position, chain));
        while let Some(passed) = self.ahead.pop_if(|next| next.position <= position) {
            if (passed.position, passed.chain) == (position, chain) {
                return Some(passed);
            }
        }
        None
    }

    pub(super) fn compare(
        &mut self,
        recorded: &Checkpoint,
        state_hash: u64,
        sum: u64,
    ) -> Result<(), Mismatch> {
        if recorded.origin != self.origin {
            (self.origin, self.offset) = (recorded.origin, recorded.replies.wrapping_sub(sum));
        }
        let same_state = recorded.state_hash == state_hash;
        if !same_state || recorded.replies != sum.wrapping_add(self.offset) {
            let first = self.verified.next().min(recorded.sequence);
            return Err(Mismatch { first, replies_only: same_state });
        }
        self.verified = recorded.sequence;
        Ok(())
    }

    pub(super) fn checkpoint(
        &self,
        sequence: Sequence,
        state_hash: u64,
        sum: u64,
    ) -> Option<Checkpoint> {
        // A replay compares only at the ends of frames.
        let (position, chain) = self.at.filter(|(position, _)| !is_inner(*position))?;
        let (origin, replies) = (self.origin, sum.wrapping_add(self.offset));
        Some(Checkpoint { position, chain, sequence, state_hash, origin, replies })
    }
}
