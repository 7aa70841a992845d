//! Identifies a query across the times that it is sent.

/// A client raises its epoch by a few for each new channel, and its successor by millions.
const EPOCHS_OF_ONE_CLIENT: u64 = 1 << 12;

/// A query of a session, or a local read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct QueryId {
    /// The session's id, or the nonce of a local read's reader.
    pub asker: u64,
    /// The asker's number for the query.
    pub number: u64,
    /// For a session, the epoch of its channel. For a local read, a checksum of the query.
    pub mark: u64,
    pub is_local: bool,
}

impl QueryId {
    /// Whether this is `first` once more, from the client that still waits for its answer.
    #[must_use]
    pub fn is_resend_of(&self, first: &Self) -> bool {
        let marks = if self.is_local { 1 } else { EPOCHS_OF_ONE_CLIENT };
        (self.asker, self.number, self.is_local) == (first.asker, first.number, first.is_local)
            && self.mark.wrapping_sub(first.mark) < marks
    }

    /// Whether the reader of the local read `first` asks the same again. It does so, under a new
    /// number, when it turns from a silent node to the next.
    #[must_use]
    pub fn repeats_local(&self, first: &Self) -> bool {
        self.is_local && Self { number: first.number, ..*self } == *first
    }
}
