//! Decides at start-up which blocks of an output file belong to entries that the log has.

use std::io;

use super::scan::Scan;
use super::{Mark, index_name, output_segment_name, remove_if_present};
use crate::segment::files::{LogFiles, Presence};
use crate::{Disk, DurableFile};
use quorate_base::frame::lineage::Lineage;
use quorate_base::types::{GroupId, Position};

/// The log, as far as a start will apply it.
pub(super) struct Confirmation<'a, D: Disk> {
    pub(super) log: LogFiles<'a, D>,
    pub(super) group: GroupId,
    pub(super) limit: Position,
    /// Of a state at or after `log_start`. It stands in for the log before that.
    pub(super) lineage: &'a Lineage,
    pub(super) log_start: Position,
    /// Whether a mark was rejected for a reason other than the limit.
    pub(super) contradicted: bool,
}

impl<D: Disk> Confirmation<'_, D> {
    /// Whether the log has the marked entry. `None` if that cannot be known.
    fn has(&mut self, mark: &Mark) -> Option<bool> {
        if mark.position == Position(0) {
            return Some(true);
        }
        let has = match self.log.look_at_entry(self.group, mark.position) {
            Ok(Presence::Entry(found)) => found.chain == mark.chain,
            Ok(Presence::Nothing) => false,
            _ if mark.position <= self.log_start => self.lineage_has(mark)?,
            Ok(Presence::Unknown) | Err(_) => return None,
        };
        if !has {
            self.contradicted = true;
            // The later entries of the same history are missing too, even where the log cannot tell.
            self.limit = self.limit.min(Position(mark.position.0 - 1));
        }
        Some(has)
    }

    fn lineage_has(&self, mark: &Mark) -> Option<bool> {
        self.lineage.has_entry(mark.generation, mark.position, mark.time)
    }

    /// The number of leading blocks that the log does not contradict. Logs that agree at a
    /// position agree before it, so a binary search suffices.
    pub(super) fn blocks(&mut self, scan: &Scan) -> usize {
        let (mut low, mut high) =
            (0, scan.blocks.partition_point(|(info, _)| info.mark.position <= self.limit));
        let mut probe = high.saturating_sub(1);
        while low < high {
            if self.has(&scan.blocks[probe].0.mark) == Some(false) {
                high = probe;
            } else {
                low = probe + 1;
            }
            probe = low.midpoint(high);
        }
        low
    }

    /// Whether outputs that end before the log's first segment may belong to a history that was
    /// truncated. A store records each change of generation, so only a snapshot install skips one.
    pub(super) fn skips_generation(&self, mark: &Mark) -> io::Result<bool> {
        let is_before_log = (Position(1)..=self.log_start).contains(&mark.position);
        if !is_before_log || self.lineage_has(mark).is_some() {
            return Ok(false);
        }
        let header = self.log.header(self.group, self.log_start)?;
        Ok(header.is_some_and(|header| header.generation != mark.generation))
    }

    /// Durably truncates a fill to the blocks that the log confirms, and returns those. `None` if
    /// they have no messages. The file is then unchanged, and the caller removes it.
    pub(super) fn truncate_fill(&mut self, number: u64) -> io::Result<Option<Scan>> {
        let disk = self.log.disk;
        let mut scan = Scan::of(disk, self.group, number, u64::MAX)?;
        let blocks = self.blocks(&scan);
        // The first block only lists the streams.
        if blocks < 2 || self.skips_generation(&scan.blocks[blocks - 1].0.mark)? {
            return Ok(None);
        }
        let bytes = scan.blocks[blocks - 1].1;
        let mut file = disk.open(&output_segment_name(number))?;
        if file.length()? > bytes {
            remove_if_present(disk, &index_name(number))?;
            file.set_length(bytes)?;
            file.sync()?;
            scan = Scan::of(disk, self.group, number, bytes)?;
        }
        Ok(Some(scan))
    }
}
