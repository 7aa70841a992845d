//! Counts the bytes that catch-up transfers, and the connections and frames that it rejects.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::node::answer::answer;
use quorate_admin::status::CatchUp;
use quorate_base::types::Position;
use quorate_control::catch_up::wire::CatchUpError;
use quorate_sdk::environment::tls::TlsFault;

macro_rules! refused {
    ($($(#[$doc:meta])* $name:ident = $text:literal),* $(,)?) => {
        /// Why a connection or a frame was rejected.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Refused { $($(#[$doc])* $name),* }

        impl Refused {
            const ALL: &'static [(Self, &'static str)] = &[$((Self::$name, $text)),*];
        }
    };
}

refused! {
    /// The sender is not a member, or is not the node that owns the connection.
    Stranger = "stranger",
    /// The bytes are not a valid frame.
    Garbage = "garbage",
    /// The frame is too long.
    Oversize = "oversize",
    /// The frame's checksum is wrong.
    Checksum = "checksum",
    /// The frame has another protocol version.
    Version = "version",
    /// The frame belongs to another cluster.
    Group = "group",
    /// The frame belongs to another generation.
    Generation = "generation",
    /// The frame is addressed to another node.
    Misdirected = "misdirected",
    /// There are too many connections or queued requests.
    TooMany = "too_many",
    /// Only one of the two nodes uses TLS.
    Tls = "tls",
    /// One node rejects the other's certificate.
    Certificate = "certificate",
    /// The peer sent or accepted nothing for too long.
    TimedOut = "timed_out",
    /// A queue to the control thread was full.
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
            TlsFault::OldVersion | TlsFault::Garbled(_) => Self::Garbage,
        }
    }
}

/// The transport thread updates these counters, and the control thread reports them.
#[derive(Debug, Default)]
pub(crate) struct TransferCounts {
    refused: [AtomicU64; Refused::ALL.len()],
    taken_bytes: AtomicU64,
    served_bytes: AtomicU64,
    /// One more than the position at which a read for a peer failed. 0 if there is none to report.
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
    /// The position at which a read of the log has failed since the last call, if any.
    pub(crate) fn take_unreadable(&self) -> Option<Position> {
        self.unreadable.swap(0, Ordering::Relaxed).checked_sub(1).map(Position)
    }

    /// The catch-up status with only the totals filled in.
    pub(crate) fn status(&self) -> CatchUp {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let refused = Refused::ALL
            .iter()
            .map(|(why, name)| ((*name).to_owned(), load(&self.refused[*why as usize]).into()));
        answer!(CatchUp {
            taken_bytes: Some(load(&self.taken_bytes)),
            served_bytes: Some(load(&self.served_bytes)),
            refused: Some(refused.collect()),
            ..CatchUp::default()
        })
    }
}
