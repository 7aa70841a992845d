//! When each side was in charge of a location by itself, as the log and an edge's disk have it.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{RecordError, broken};
use crate::limits::LOCATION_SPANS_MAX;

/// One such time. Its clock is that of the side's own host: for people, never for a decision.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct SpanRecord {
    /// Of its token.
    pub epoch: U64,
    pub incarnation: U64,
    /// When it began, ns since 1970.
    pub began: U64,
    /// When it ended, or was last known to go on, likewise.
    pub until: U64,
    /// Tasks that change something, and that modules were given until then.
    pub tasks: U32,
    /// [`SpanRecord::GOES_ON`], [`SpanRecord::INTERRUPTED`] or [`SpanRecord::ENDED`]; 0: this is none, and all of it zeros.
    pub state: u8,
    /// Reserved, 0.
    pub reserved: [u8; 3],
}

impl SpanRecord {
    /// It has not ended, as far as is known.
    pub const GOES_ON: u8 = 1;
    /// It ended with its process or its leadership, some time after `until`.
    pub const INTERRUPTED: u8 = 2;
    /// It ended at `until`.
    pub const ENDED: u8 = 3;
}

/// The newest of both sides, oldest first; behind them none.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct LedgerRecord {
    /// In which the edge acted as `autonomous`.
    pub edge: [SpanRecord; LOCATION_SPANS_MAX],
    /// In which the group acted as `failover`.
    pub group: [SpanRecord; LOCATION_SPANS_MAX],
}

impl LedgerRecord {
    pub(super) fn check(&self) -> Result<(), RecordError> {
        let is_one = |span: &&SpanRecord| {
            (SpanRecord::GOES_ON..=SpanRecord::ENDED).contains(&span.state)
                && span.reserved == [0; 3]
        };
        let is_good = |spans: &[SpanRecord]| {
            spans.iter().skip_while(is_one).all(|span| *span == SpanRecord::new_zeroed())
        };
        broken(&[("edge", is_good(&self.edge)), ("group", is_good(&self.group))])
    }
}
