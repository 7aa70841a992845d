//! Why a node ended.

/// Why a node ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// It was asked to stop, and every entry that it acknowledged is on its disk.
    Orderly,
    /// It must be started again, to install another node's snapshot or to join a generation forced on another node.
    Renewed,
    /// It is the designated primary of two voters and the other is unreachable. It must
    /// start a generation as the only voter before it is started again.
    Alone,
    /// It was asked to stop, but the disk did not sync all acknowledged entries in time.
    Unsynced,
    /// It halted because its state cannot be trusted or a disk failed.
    Halted,
}

impl Ended {
    /// A short description for people.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Orderly => "all acknowledged entries are on disk",
            Self::Renewed => "a restart is required, which `quorate node` does by itself",
            Self::Alone => "a restart is required to continue as the only voter",
            Self::Unsynced => "the disk did not sync all acknowledged entries in time",
            Self::Halted => "halted; see the preceding events",
        }
    }
}
