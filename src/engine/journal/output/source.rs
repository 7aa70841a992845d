//! Serves output segments to a peer that fills a hole, and defines the messages of that exchange.
//!
//! # Invariants
//!
//! * A source answers only if its committed log has the requester's anchor, an entry with its
//!   checksum. Checksums are chained, so both logs are then equal up to that entry.

use core::ops::Range;
use std::io;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::holes::History;
use super::output_segment_name;
use super::salvage::{Salvage, intact_block};
use crate::segment::files::{LogFiles, Presence};
use crate::{Disk, DurableFile};
use quorate_base::limits::{LANE_PIECE_BYTES, NODES_MAX};
use quorate_base::types::{Chain, Position};

/// The end of an entry, and its checksum.
pub(super) type Anchor = (Position, Chain);

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct Request {
    /// The hole, as totals. An empty one reports that the block at `offset` is corrupt.
    pub(super) from: U64,
    pub(super) to: U64,
    /// The segment that is being copied. At offset 0 the source chooses one.
    pub(super) segment: U64,
    pub(super) offset: U64,
    pub(super) anchor: U64,
    pub(super) chain: U32,
}

/// Precedes the bytes of the segment.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct Answer {
    pub(super) segment: U64,
    /// With [`PIECE`], the total at which the segment starts. With [`ABSENT`], the total up to which
    /// the source's retention has come.
    pub(super) total: U64,
    pub(super) result: u8,
}

/// The source cannot say now: it lags, has another history, or cannot read.
const LATER: u8 = 0;
/// Bytes of a segment follow. There are none at its end.
pub(super) const PIECE: u8 = 1;
/// The source has no message of the hole, and its log cannot produce one.
pub(super) const ABSENT: u8 = 2;

fn encode(result: u8, segment: u64, total: u64) -> Vec<u8> {
    Answer { segment: segment.into(), total: total.into(), result }.as_bytes().to_vec()
}

/// Answers the requests of peers.
#[derive(Debug)]
pub struct HistorySource {
    history: History,
    /// The anchors that the log has confirmed lately. Each check reads a log segment.
    confirmed: Vec<Anchor>,
}

impl HistorySource {
    #[must_use]
    pub fn new(history: History) -> Self {
        Self { history, confirmed: Vec::new() }
    }

    /// The answer to `request`. The log is applied and synced up to `settled`.
    pub fn answer<D: Disk>(
        &mut self,
        log: &LogFiles<'_, D>,
        settled: Position,
        request: &[u8],
    ) -> Vec<u8> {
        let request = Request::read_from_bytes(request).ok();
        let request = request.filter(|request| self.confirms(log, settled, request));
        let answer = request.and_then(|request| self.read(log.disk, &request).ok());
        answer.unwrap_or_else(|| encode(LATER, 0, 0))
    }

    fn confirms<D: Disk>(
        &mut self,
        log: &LogFiles<'_, D>,
        settled: Position,
        request: &Request,
    ) -> bool {
        let anchor = (Position(request.anchor.get()), Chain(request.chain.get()));
        if self.confirmed.contains(&anchor) {
            return true;
        }
        let has = anchor.0 <= settled
            && matches!(log.look_at(self.history.0.settings.group, anchor.0),
                Ok(Presence::Entry(found)) if found.chain == anchor.1);
        if has {
            self.confirmed.truncate(NODES_MAX);
            self.confirmed.insert(0, anchor);
        }
        has
    }

    /// If the block is indeed corrupt, has the rest of its segment salvaged for a later round.
    fn check_block(&self, disk: &impl Disk, number: u64, offset: u64) -> io::Result<Vec<u8>> {
        let (store, file) = (&self.history.0, disk.open(&output_segment_name(number))?);
        if intact_block(&file, store.settings.group, number, offset, &mut Vec::new()).is_some() {
            return Ok(encode(ABSENT, 0, 0));
        }
        store.mark_damaged(number, offset);
        if let Some(segment) = store.lock().segment_mut(number) {
            segment.salvage = Salvage::Wanted;
        }
        Ok(encode(LATER, 0, 0))
    }

    fn read(&self, disk: &impl Disk, request: &Request) -> io::Result<Vec<u8>> {
        let (hole, offset) = (request.from.get()..request.to.get(), request.offset.get());
        if hole.is_empty() {
            return self.check_block(disk, request.segment.get(), offset);
        }
        let overlaps = |other: &Range<u64>| other.start.max(hole.start) < other.end.min(hole.end);
        let catalog = self.history.0.lock();
        let candidates = || catalog.all_segments().filter(|segment| overlaps(&segment.totals));
        let found = if offset == 0 {
            candidates()
                .filter(|segment| segment.salvage != Salvage::Done)
                .max_by_key(|segment| (segment.totals.end.min(hole.end), !segment.damaged))
        } else {
            candidates().find(|segment| segment.number == request.segment.get())
        };
        let reached = found.map_or(hole.start, |segment| segment.totals.end);
        let rebuilds = catalog.holes.for_log().is_some_and(|own| own.start < hole.end);
        if offset == 0 && reached < hole.end && (catalog.flushed() < hole.end || rebuilds) {
            return Ok(encode(LATER, 0, 0));
        }
        let Some(segment) = found else {
            return Ok(encode(if offset == 0 { ABSENT } else { LATER }, 0, catalog.holes.purged));
        };
        let (number, left) = (segment.number, segment.bytes.saturating_sub(offset));
        let mut answer = encode(PIECE, number, segment.totals.start);
        drop(catalog);
        if left > 0 {
            let start = answer.len();
            answer.resize(start + left.min(LANE_PIECE_BYTES) as usize, 0);
            let file = disk.open(&output_segment_name(number))?;
            let read = file.read_at(&mut answer[start..], offset)?;
            answer.truncate(start + read);
        }
        Ok(answer)
    }
}
