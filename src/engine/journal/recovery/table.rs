//! The decision table of recovery: one row per finding and one column per zone.
//!
//! The log *stops* where the next frame is missing or invalid. After a process crash, the hot tier
//! may continue the log beyond the point where the files stop. The rows match the table in
//! `docs/internals/recovery.md`.
//!
//! # Invariants
//!
//! * Every pair of finding and zone has a decision.
//! * A stop below the certain position is always `Damage`, so synced entries are never truncated.
//! * A stop in the claimed zone makes the node provisional, unless it is `Damage`.

/// Where the log stops, relative to the newest seal, clean-shutdown mark or recorded truncation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(usize)]
pub enum Zone {
    /// Below the certain position: a completed sync covered these bytes.
    BelowCertain = 0,
    /// From the certain to the claimed position: a sync was started and may have completed.
    Claimed = 1,
    /// At or above the claimed position: these bytes were never reported as durable.
    AboveClaimed = 2,
}

/// What the scan found where the next frame should be.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(usize)]
pub enum Finding {
    /// A. A valid next frame.
    GoodFrame = 0,
    /// B. Only zeros, to the end of the last file.
    End = 1,
    /// C. A length of 0, with non-zero bytes after it.
    Hole = 2,
    /// D. Bytes that are not a valid next frame.
    BadFrame = 3,
    /// E. The file is missing or too short.
    Missing = 4,
    /// F. A read error.
    Unreadable = 5,
    /// G. A segment of this group whose header names another predecessor: another history, or a stale file.
    OtherHistory = 6,
    /// H. The chain is valid but lacks the certain frame: this is a different log of the same group.
    NotTheSealedLog = 7,
    /// I. The normal end of the hot log: the segment exists, and no frame is published here.
    HotEnd = 8,
    /// J. A published frame in the hot tier is invalid.
    HotBadFrame = 9,
    /// K. The next hot segment is missing.
    HotMissing = 10,
    /// L. A recorded truncation ends the log here.
    CutRecorded = 11,
    /// M. Both seals of a file are corrupt, and they would decide the outcome.
    SealsLost = 12,
}

/// What recovery does about a finding.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Decision {
    /// The frame belongs to the log.
    Keep,
    /// The log ends here, and nothing is missing.
    CleanEnd,
    /// The bytes were never reported as durable. Save them to `quarantine/`, truncate and report.
    CutTorn,
    /// The bytes may have been acknowledged. As [`Decision::CutTorn`], and the node becomes provisional.
    CutProvisional,
    /// Durable bytes are damaged. Nothing is truncated, and the node does not start until they are repaired.
    Damage,
}

impl Finding {
    /// Every finding, in row order.
    pub const ALL: [Self; 13] = [
        Self::GoodFrame,
        Self::End,
        Self::Hole,
        Self::BadFrame,
        Self::Missing,
        Self::Unreadable,
        Self::OtherHistory,
        Self::NotTheSealedLog,
        Self::HotEnd,
        Self::HotBadFrame,
        Self::HotMissing,
        Self::CutRecorded,
        Self::SealsLost,
    ];

    /// The name used in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::GoodFrame => "good-frame",
            Self::End => "end",
            Self::Hole => "hole",
            Self::BadFrame => "bad-frame",
            Self::Missing => "missing",
            Self::Unreadable => "unreadable",
            Self::OtherHistory => "other-history",
            Self::NotTheSealedLog => "not-the-sealed-log",
            Self::HotEnd => "hot-end",
            Self::HotBadFrame => "hot-bad-frame",
            Self::HotMissing => "hot-missing",
            Self::CutRecorded => "cut-recorded",
            Self::SealsLost => "seals-lost",
        }
    }
}

impl Zone {
    /// Every zone, in column order.
    pub const ALL: [Self; 3] = [Self::BelowCertain, Self::Claimed, Self::AboveClaimed];

    /// The name used in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::BelowCertain => "below-certain",
            Self::Claimed => "claimed",
            Self::AboveClaimed => "above-claimed",
        }
    }
}

impl Decision {
    /// The name used in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::CleanEnd => "clean-end",
            Self::CutTorn => "cut-torn",
            Self::CutProvisional => "cut-provisional",
            Self::Damage => "damage",
        }
    }
}

use Decision::{CleanEnd, CutProvisional, CutTorn, Damage, Keep};

/// The table: rows as in [`Finding::ALL`], columns as in [`Zone::ALL`].
///
/// * Row B, middle column: only the claim is withdrawn, because the claimed bytes do not exist.
/// * Rows I to K apply to a hot tier that survived. In every column, `NodeState::start` decides
///   whether an incomplete hot tier has lost entries that were acknowledged from memory.
/// * Row L: the truncated bytes are already in `quarantine/`.
/// * Row M: the two seals are written alternately with a sync in between, so a power loss tears at
///   most one. With both corrupt, the certain position is unknown and nothing may be truncated.
pub const RECOVERY_TABLE: [[Decision; 3]; 13] = [
    /* A good frame          */ [Keep, Keep, Keep],
    /* B end                 */ [Damage, CutProvisional, CleanEnd],
    /* C hole                */ [Damage, CutProvisional, CutTorn],
    /* D bad frame           */ [Damage, CutProvisional, CutTorn],
    /* E missing             */ [Damage, CutProvisional, CutTorn],
    /* F unreadable          */ [Damage, CutProvisional, CutTorn],
    /* G other history       */ [Damage, CutProvisional, CutTorn],
    /* H not the sealed log  */ [Damage, Damage, Damage],
    /* I hot end             */ [Damage, CutProvisional, CleanEnd],
    /* J hot bad frame       */ [Damage, CutProvisional, CutTorn],
    /* K hot missing         */ [Damage, CutProvisional, CutTorn],
    /* L cut recorded        */ [Damage, CutProvisional, CleanEnd],
    /* M seals lost          */ [Damage, Damage, Damage],
];

/// Looks up the decision for `finding` in `zone`.
#[must_use]
pub const fn decide(finding: Finding, zone: Zone) -> Decision {
    RECOVERY_TABLE[finding as usize][zone as usize]
}

const _: () = {
    let mut row = 0;
    while row < Finding::ALL.len() {
        assert!(Finding::ALL[row] as usize == row, "rows in order, none missing");
        row += 1;
    }
    let mut column = 0;
    while column < Zone::ALL.len() {
        assert!(Zone::ALL[column] as usize == column, "columns in order, none missing");
        column += 1;
    }
};
