//! What a hello says about its client, so that a leader can tell a takeover from a reconnection.

use quorate_base::types::Generation;

/// Set in the id of every client. A stored holder record can have an id without it.
pub const ID_BIT: u64 = 1 << 63;

/// Set in the session id of a hello that must not resume the session unless that is fenced. A leader
/// below feature level 5 knows no such session, so it leaves the session's client alone.
pub const SESSION_FENCED_ONLY: u64 = 1 << 63;

const MISMATCHED: u64 = 1 << 8;
const STRICT: u64 = 1 << 9;

/// How a client came by its session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClaimKind {
    /// It has opened the session, or resumed it below feature level 5.
    #[default]
    Unrecorded = 0,
    /// It has a ticket, and has not been welcomed yet.
    Claims = 1,
    /// A leader has told it that the log names it as the session's holder.
    Holds = 2,
}

/// The sender of a hello.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Claimant {
    /// A random number with [`ID_BIT`], which differs between the clients of one session.
    pub id: u64,
    pub standing: ClaimKind,
    /// It has sent other bytes under a used number, so none of its new commands may be applied.
    pub mismatched: bool,
    /// It wants no command to be applied after one that the engine has rejected.
    pub is_strict: bool,
    /// The [mark](Claimant::mark_of) of the generation that welcomed it last, or 0 if that is unknown.
    pub generation: u32,
}

impl Claimant {
    /// A short form of a generation, which is never 0.
    #[must_use]
    pub fn mark_of(generation: Generation) -> u32 {
        (generation.random ^ generation.counter.rotate_left(16)).max(1)
    }

    /// Whether another generation has welcomed it last.
    #[must_use]
    pub fn is_from_another(self, generation: Generation) -> bool {
        self.generation != 0 && self.generation != Self::mark_of(generation)
    }

    #[must_use]
    pub fn words(self) -> [u64; 2] {
        let flags =
            (u64::from(self.mismatched) * MISMATCHED) | (u64::from(self.is_strict) * STRICT);
        [self.id, self.standing as u64 | flags | u64::from(self.generation) << 32]
    }

    /// `None` without an id. No leader could fence such a client, so its hello is dropped.
    #[must_use]
    pub fn from_words([id, word]: [u64; 2]) -> Option<Self> {
        if id & ID_BIT == 0 {
            return None;
        }
        let standing = match word as u8 {
            1 => ClaimKind::Claims,
            2 => ClaimKind::Holds,
            _ => ClaimKind::Unrecorded,
        };
        Some(Self {
            id,
            standing,
            mismatched: word & MISMATCHED != 0,
            is_strict: word & STRICT != 0,
            generation: (word >> 32) as u32,
        })
    }
}
