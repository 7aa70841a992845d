//! Finds deleted, truncated and corrupt output files before a subscriber needs them.

use std::io::{self, ErrorKind};

use super::catalog::Store;
use super::scan::Scan;
use super::{index_name, output_segment_name};
use crate::{Disk, DurableFile};
use quorate_base::types::Nanos;

/// The interval between steps, ns.
pub(super) const AUDIT_NS: u64 = Nanos::SECOND;
/// Indexed segments whose presence one step checks.
const SEGMENTS_PER_STEP: usize = 64;
/// The most that one step reads, which bounds the delay of the maintainer's syncs.
const STEP_BYTES_MAX: u64 = 32 * super::MIB as u64;

#[derive(Debug, Default)]
pub(super) struct Audit {
    due: Nanos,
    /// The next presence check starts at this place in the list of segments.
    next: usize,
    /// When the next scrub starts. The first step sets it.
    scrub_at: Option<Nanos>,
    /// The segments that the current scrub has yet to read, last first.
    unread: Vec<u64>,
    scan: Scan,
    /// Bytes read beyond the rate, because blocks are read whole.
    excess_bytes: u64,
}

impl Audit {
    pub(super) fn step(&mut self, disk: &impl Disk, store: &Store, now: Nanos) {
        if now >= self.due {
            self.due = now.plus(AUDIT_NS);
            self.check_presence(disk, store);
            self.scrub(disk, store, now);
        }
    }

    fn check_presence(&mut self, disk: &impl Disk, store: &Store) {
        let catalog = store.lock();
        let count = catalog.all_segments().count();
        let share = self.next..self.next + SEGMENTS_PER_STEP;
        self.next = if share.end < count { share.end } else { 0 };
        let all = catalog.all_segments().enumerate();
        let chosen: Vec<_> = all
            .filter(|(at, segment)| share.contains(at) || segment.spans.is_some())
            .map(|(_, segment)| (segment.number, segment.bytes, segment.spans.is_none()))
            .collect();
        drop(catalog);
        let length = |name: &str| disk.open(name)?.length();
        let is_absent = |error: &io::Error| error.kind() == ErrorKind::NotFound;
        for (number, bytes, indexed) in chosen {
            match length(&output_segment_name(number)) {
                Err(error) if is_absent(&error) => store.mark_deleted(number),
                Ok(length) if length < bytes => store.mark_damaged(number, length),
                // Other errors, such as a lack of descriptors, say nothing about the file.
                Ok(_) | Err(_) => {}
            }
            if indexed
                && length(&index_name(number)).is_err_and(|error| is_absent(&error))
                && let Some(segment) = store.lock().segment_mut(number)
            {
                segment.reindex = true;
            }
        }
    }

    fn scrub(&mut self, disk: &impl Disk, store: &Store, now: Nanos) {
        let settings = &store.settings;
        let interval_ns = settings.scrub_interval_ns;
        if interval_ns == 0 {
            return;
        }
        // A node that is restarted daily must scrub too, but not while it catches up.
        let first = now.plus(interval_ns.min(60 * Nanos::SECOND));
        if self.unread.is_empty() && now >= *self.scrub_at.get_or_insert(first) {
            self.scrub_at = Some(now.plus(interval_ns));
            self.unread = store.lock().all_segments().map(|segment| segment.number).collect();
            self.unread.reverse();
        }
        let budget = settings.scrub_bytes_per_second.min(STEP_BYTES_MAX);
        while self.excess_bytes < budget
            && let Some(&number) = self.unread.last()
        {
            let bytes = store.lock().segment_mut(number).map_or(0, |segment| segment.bytes);
            let from = self.scan.bytes();
            if from == 0
                && let Ok(file) = disk.open(&output_segment_name(number))
            {
                file.drop_cached(0, bytes);
            }
            let limit = bytes.min(from + budget - self.excess_bytes);
            let read = self.scan.advance(disk, Some(settings.group), number, limit, |_, _| true);
            self.excess_bytes += self.scan.bytes() - from;
            if let Some((offset, _)) = self.scan.damage {
                store.mark_damaged(number, offset);
            }
            if read.is_err() || self.scan.bytes() < limit || self.scan.bytes() >= bytes {
                self.scan = Scan::default();
                self.unread.pop();
            }
        }
        self.excess_bytes = self.excess_bytes.saturating_sub(budget);
    }
}
