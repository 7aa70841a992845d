//! Why a client sends nothing more.

use std::sync::atomic::{AtomicU8, Ordering};

/// Why a client has stopped. It never starts again: create a new client, or take the session over.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StopCause {
    /// A command was not sent, or the engine rejected it, and
    /// [`ClientConfig::strict_order`](crate::client::file::ClientConfig::strict_order) is set. Queries still work.
    #[error(
        "an earlier command was not sent or the engine rejected it, and the client keeps strict order"
    )]
    CommandNotSent,
    /// The client resumed a session, and sent other bytes under a used number. Queries still work.
    #[error("an earlier command differed from the one that was applied under its number")]
    NumberReused,
    /// The takeover did not succeed in time, or the cluster refused it.
    #[error("the takeover of the session failed")]
    TakeoverFailed,
    /// The cluster has ended the session.
    #[error("the session has expired or was closed")]
    SessionExpired,
    /// Another client has taken the session over.
    #[error("another client has taken over the session")]
    Replaced,
    /// The program has closed the client of a named session, or ended that session.
    #[error("the program has closed the client")]
    Closed,
    /// A recovery has discarded acknowledged commands of a named session. The session is still open.
    #[error("a recovery has discarded acknowledged commands; open the session again to continue")]
    CommandsLost,
}

impl StopCause {
    /// In the order of their declaration, in which a later one overrides an earlier one.
    const ALL: [Self; 7] = [
        Self::CommandNotSent,
        Self::NumberReused,
        Self::TakeoverFailed,
        Self::SessionExpired,
        Self::Replaced,
        Self::Closed,
        Self::CommandsLost,
    ];

    /// Whether the client still has its session, and refuses only commands.
    pub(super) fn keeps_session(self) -> bool {
        matches!(self, Self::CommandNotSent | Self::NumberReused)
    }
}

/// The gravest cause so far, shared between threads.
#[derive(Default)]
pub(super) struct Stop(AtomicU8);

impl Stop {
    #[inline]
    pub(super) fn get(&self) -> Option<StopCause> {
        let index = self.0.load(Ordering::Acquire).checked_sub(1)?;
        StopCause::ALL.get(usize::from(index)).copied()
    }

    pub(super) fn raise(&self, cause: StopCause) {
        self.0.fetch_max(cause as u8 + 1, Ordering::AcqRel);
    }
}
