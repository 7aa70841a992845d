//! Measures the cost of appending a frame to the log, against a baseline (*floor*).
//!
//! The baseline is [`Bare`], in the same kind of memory.
//!
//! Frames are timed in batches, because reading the clock costs more than an append. A sample is the
//! mean time per frame of one batch. Log and baseline alternate, and each fills fresh segments.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::frame::{Kind, Predecessor, span};
use quorate::journal::hot::{ClaimError, HeaderPage, HotLog, HotSettings};
use quorate::journal::{HotTier, SegmentMemory};
use quorate::limits::{FRAME_HEADER_BYTES, SEGMENT_BYTES_DEFAULT, SEGMENT_HEADER_BYTES};
use quorate::types::{Generation, GroupId, Position, Term, Timestamp};

use crate::bare::Bare;
use crate::distribution::Distribution;
use crate::output::When;

/// Frames that are timed together.
pub(crate) const BATCH: u32 = 32;
/// Largest payload to measure. One batch must fit in a segment.
pub(crate) const PAYLOAD_MAX: usize = 64 * 1024;
/// Segments that each measurement fills.
pub(crate) const SEGMENTS: usize = 2;
/// Payloads start within this many bytes, so that small ones are in the L1 cache, like data just received.
const SOURCE_STARTS: usize = 8 * 1024;
/// Size of the buffer that payloads are taken from.
const SOURCE_BYTES: usize = SOURCE_STARTS + PAYLOAD_MAX;
/// Bytes populated at once while preparing.
const POPULATE_BYTES: u64 = 1024 * 1024;

/// The results for one payload size.
pub(crate) struct Measured {
    pub(crate) payload_bytes: usize,
    /// Batch times of the log, per round.
    pub(crate) append: Vec<Distribution>,
    /// Batch times of the baseline, per round.
    pub(crate) floor: Vec<Distribution>,
    /// The time span of each round, covering both.
    pub(crate) times: Vec<When>,
}

/// Measures log and baseline at every payload size in each round. If stopped, returns the results so far.
pub(crate) fn measure<T: HotTier>(
    tier: &mut T,
    payloads: &[usize],
    rounds: usize,
    stop: &AtomicBool,
) -> Result<Vec<Measured>, Failure> {
    let source = Source::new();
    let new = |payload_bytes| Measured {
        payload_bytes,
        append: Vec::new(),
        floor: Vec::new(),
        times: Vec::new(),
    };
    let mut all: Vec<Measured> = payloads.iter().copied().map(new).collect();
    for round in 0..rounds {
        for one in &mut all {
            if stop.load(Ordering::Relaxed) {
                return if round == 0 { Err(Failure::interrupted()) } else { Ok(all) };
            }
            let (begin, clock) = (SystemTime::now(), Instant::now());
            // Alternate the order, so that neither always inherits the other's cache state.
            for turn in 0..2 {
                let segments = prepare(tier)?;
                if (round + turn) % 2 == 0 {
                    one.append.push(fill_log(segments, &source, one.payload_bytes));
                } else {
                    one.floor.push(fill_bare(segments, &source, one.payload_bytes));
                }
            }
            one.times.push(When { begin, lasted: clock.elapsed() });
        }
    }
    Ok(all)
}

/// Creates, populates and maps fresh segments. They are unlinked at once, so that a crash leaves no files.
fn prepare<T: HotTier>(tier: &mut T) -> Result<Vec<(Position, T::Memory)>, Failure> {
    let file_bytes = SEGMENT_HEADER_BYTES as u64 + SEGMENT_BYTES_DEFAULT;
    let mut segments = Vec::with_capacity(SEGMENTS);
    for number in 0..SEGMENTS as u64 {
        let base = Position(number * SEGMENT_BYTES_DEFAULT);
        tier.create(base).map_err(Failure::host("creating a segment"))?;
        let populated = (0..file_bytes).step_by(POPULATE_BYTES as usize).try_for_each(|offset| {
            tier.populate(base, offset, POPULATE_BYTES.min(file_bytes - offset))
        });
        let opened = populated.and_then(|()| tier.open(base));
        tier.remove(base).map_err(Failure::host("removing a segment"))?;
        let (memory, _) = opened.map_err(Failure::host("preparing a segment"))?;
        segments.push((base, memory));
    }
    Ok(segments)
}

/// Appends until the segments are full.
fn fill_log<M: SegmentMemory>(
    segments: Vec<(Position, M)>,
    source: &Source,
    payload_bytes: usize,
) -> Distribution {
    let settings = HotSettings {
        segment_bytes: SEGMENT_BYTES_DEFAULT,
        window_bytes: SEGMENT_BYTES_DEFAULT,
        group: GroupId(1),
        generation: Generation::default(),
        header: HeaderPage { enter: |_, _| (), before: |_| None },
        terms: Vec::new(),
    };
    let mut log = HotLog::new(settings, Predecessor::default());
    for (base, memory) in segments {
        let added = log.add_segment(base, memory);
        assert!(added.is_ok(), "segments in order, of the log's size");
    }
    let mut number = 0;
    of_batches(|| {
        for _ in 0..BATCH {
            append(&mut log, source.payload(number, payload_bytes)).ok()?;
            number += 1;
        }
        Some(())
    })
}

/// Appends as a leader does: claim, write in place, commit.
fn append<M: SegmentMemory>(log: &mut HotLog<M>, payload: &[u8]) -> Result<(), ClaimError> {
    log.claim(payload.len())?.copy_from_slice(payload);
    log.commit(Kind::Command, Term(1), Timestamp(1));
    Ok(())
}

/// Stores as many bare frames as fit.
fn fill_bare<M: SegmentMemory>(
    mut segments: Vec<(Position, M)>,
    source: &Source,
    payload_bytes: usize,
) -> Distribution {
    let batch_bytes = u64::from(BATCH) * span((FRAME_HEADER_BYTES + payload_bytes) as u32);
    // Keep full segments mapped until the end. Unmapping is not timed for the log either.
    let mut segments = segments.iter_mut();
    let mut current = segments.next();
    let (mut bare, mut offset, mut number) = (Bare::new(), 0, 0);
    let distribution = of_batches(|| {
        if offset + batch_bytes > SEGMENT_BYTES_DEFAULT {
            current = segments.next();
            offset = 0;
        }
        let (_, memory) = current.as_mut()?;
        for _ in 0..BATCH {
            offset = bare.append(memory, offset, source.payload(number, payload_bytes));
            number += 1;
        }
        Some(())
    });
    std::hint::black_box(bare.chain());
    distribution
}

/// Runs batches until one cannot be completed. The clock is read once per batch, as the core reads it once per cycle.
fn of_batches(mut batch: impl FnMut() -> Option<()>) -> Distribution {
    let mut distribution = Distribution::new();
    let mut begin = Instant::now();
    while batch().is_some() {
        let end = Instant::now();
        let ns = u64::try_from((end - begin).as_nanos()).unwrap_or(u64::MAX);
        distribution.record_ns(ns);
        begin = end;
    }
    distribution
}

/// The payload bytes, the same for log and baseline.
struct Source(Vec<u8>);

impl Source {
    fn new() -> Self {
        // Any varying bytes will do; this is a multiplicative hash of the offset.
        let bytes = (0..SOURCE_BYTES as u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8);
        Self(bytes.collect())
    }
    fn payload(&self, number: usize, length: usize) -> &[u8] {
        let start = number.wrapping_mul(64) % SOURCE_STARTS;
        &self.0[start..start + length]
    }
}

#[cfg(test)]
mod tests {
    use quorate::journal::HeapHotTier;

    use super::*;

    #[test]
    fn log_and_floor_are_filled_with_as_many_frames() {
        let mut tier = HeapHotTier::new(SEGMENT_BYTES_DEFAULT, 1);
        let stop = AtomicBool::new(false);
        let all = measure(&mut tier, &[PAYLOAD_MAX], 2, &stop).expect("memory on the heap");
        let [one] = &all[..] else { panic!("one size was asked for") };
        assert_eq!(one.payload_bytes, PAYLOAD_MAX);
        let frames = SEGMENT_BYTES_DEFAULT / span((FRAME_HEADER_BYTES + PAYLOAD_MAX) as u32);
        let in_log = SEGMENTS as u64 * frames / u64::from(BATCH);
        let in_floor = SEGMENTS as u64 * (frames / u64::from(BATCH));
        for (append, floor) in one.append.iter().zip(&one.floor) {
            assert_eq!((append.count(), floor.count()), (in_log, in_floor));
        }
        assert_eq!((one.append.len(), one.floor.len()), (2, 2));
        assert!(tier.list().expect("a heap").is_empty(), "nothing is left behind");
    }

    #[test]
    fn an_interrupted_run_ends_at_once() {
        let mut tier = HeapHotTier::new(SEGMENT_BYTES_DEFAULT, 1);
        let stop = AtomicBool::new(true);
        assert!(
            measure(&mut tier, &[64], 1, &stop).is_err_and(|failure| failure.is_interruption())
        );
    }

    #[test]
    fn every_payload_lies_in_the_source() {
        let source = Source::new();
        for number in 0..5_000 {
            assert_eq!(source.payload(number, PAYLOAD_MAX).len(), PAYLOAD_MAX);
        }
        assert_ne!(source.payload(0, 64), source.payload(1, 64));
    }
}
