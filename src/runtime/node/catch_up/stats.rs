//! Counts the bytes that catch-up transfers, and the connections and frames that it rejects.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::control::catch_up::wire::CatchUpError;
use crate::runtime::admin::status::CatchUp;
use crate::runtime::environment::tls::TlsFault;
use crate::types::Position;

macro_rules! refused {
    ($($(#[$doc:meta])* $name:ident = $text:literal),* $(,)?) => {
        /// Why something was turned away.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Refused { $($(#[$doc])* $name),* }

        impl Refused {
            const ALL: &'static [(Self, &'static str)] = &[$((Self::$name, $text)),*];
        }
    };
}

refused! {
    /// No member, or another one than its connection belongs to.
    Stranger = "stranger",
    /// Not a frame.
    Garbage = "garbage",
    /// A frame that is too long.
    Oversize = "oversize",
    /// Bytes that were changed on their way.
    Checksum = "checksum",
    /// Another version.
    Version = "version",
    /// Another group.
    Group = "group",
    /// Another generation.
    Generation = "generation",
    /// For another node.
    Misdirected = "misdirected",
    /// More connections, or questions, than anybody needs.
    TooMany = "too_many",
    /// It speaks TLS and this node does not, or the other way round.
    Tls = "tls",
    /// Its certificate is not good enough here, or this node's is not there.
    Certificate = "certificate",
    /// Said nothing, or took nothing, for too long.
    TimedOut = "timed_out",
    /// There was no room for it in this node.
    NoRoom = "no_room",
}

impl From<CatchUpError> for Refused {
    fn from(error: CatchUpError) -> Self {
        match error {
            CatchUpError::Garbage => Self::Garbage,
            CatchUpError::Oversize => Self::Oversize,
            CatchUpError::Checksum => Self::Checksum,
            CatchUpError::Version(_) => Self::Version,
            CatchUpError::Group(_) => Self::Group,
            CatchUpError::Generation(_) => Self::Generation,
            CatchUpError::Misdirected(_) => Self::Misdirected,
        }
    }
}

impl From<&TlsFault> for Refused {
    fn from(fault: &TlsFault) -> Self {
        match fault {
            TlsFault::WithoutTls | TlsFault::WithTls | TlsFault::Silent => Self::Tls,
            TlsFault::Certificate(_) | TlsFault::Refuses(_) => Self::Certificate,
            TlsFault::Garbled(_) => Self::Garbage,
        }
    }
}

/// Counted by the carrier, shown by control.
#[derive(Debug, Default)]
pub(crate) struct TransferCounts {
    refused: [AtomicU64; Refused::ALL.len()],
    taken_bytes: AtomicU64,
    served_bytes: AtomicU64,
    /// Where the log could not be read for another node, and 1 more; 0: nowhere that control does not know of.
    unreadable: AtomicU64,
}

impl TransferCounts {
    pub(crate) fn refuse(&self, why: Refused) {
        self.refused[why as usize].fetch_add(1, Ordering::Relaxed);
    }
    pub(crate) fn took(&self, bytes: usize) {
        self.taken_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
    pub(crate) fn served(&self, bytes: usize) {
        self.served_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn could_not_read(&self, position: Position) {
        self.unreadable.store(position.0 + 1, Ordering::Relaxed);
    }
    /// Where the log could not be read since the last time.
    pub(crate) fn take_unreadable(&self) -> Option<Position> {
        self.unreadable.swap(0, Ordering::Relaxed).checked_sub(1).map(Position)
    }

    /// The catch-up status with only the totals filled in.
    pub(crate) fn status(&self) -> CatchUp {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let refused = Refused::ALL
            .iter()
            .map(|(why, name)| ((*name).to_owned(), load(&self.refused[*why as usize]).into()));
        CatchUp {
            taken_bytes: Some(load(&self.taken_bytes)),
            served_bytes: Some(load(&self.served_bytes)),
            refused: Some(refused.collect()),
            ..CatchUp::default()
        }
    }
}
