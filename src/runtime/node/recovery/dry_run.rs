//! Storage for recovering a node's log without changing a file.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::node::{NodeError, host};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::links;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::memory::hot_tier::{HOT_ID_FILE, list_segments, told_tier};
use quorate_io::random::random_u64;
use quorate_journal::storage::overlay::Overlay;
use quorate_journal::{HeapHotTier, HotTier, SegmentMemory, segment_name};
use quorate_sdk::config::Settings;
use quorate_sdk::environment::Storage;

/// A copy-on-write view of the data directory, and a copy of the hot tier on the heap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DryRun;

impl Storage for DryRun {
    type Disk = Overlay<BesideDisk>;
    type HotTier = HeapHotTier;

    fn disk(&self, folder: &FileDisk) -> Result<Self::Disk, NodeError> {
        Ok(Overlay::new(BesideDisk::new(folder.directory())))
    }

    fn hot_tier(
        &self,
        folder: &FileDisk,
        settings: &Settings,
    ) -> Result<(HeapHotTier, Vec<String>), NodeError> {
        let segment_bytes = settings.group.segment_bytes;
        let tier = match told_tier(folder.directory()).ok().and_then(|at| Some((id(&at)?, at))) {
            Some((id, at)) => copy(&at, id, segment_bytes).map_err(host("reading the hot tier"))?,
            None => HeapHotTier::new(segment_bytes, random_u64()),
        };
        Ok((tier, Vec::new()))
    }
}

fn id(directory: &Path) -> Option<u64> {
    let text = links::open(directory.join(HOT_ID_FILE)).and_then(io::read_to_string).ok()?;
    u64::from_str_radix(text.trim_end(), 16).ok()
}

fn copy(directory: &Path, id: u64, segment_bytes: u64) -> io::Result<HeapHotTier> {
    let mut tier = HeapHotTier::new(segment_bytes, id);
    let header_bytes = SEGMENT_HEADER_BYTES as u64;
    for base in list_segments(directory)? {
        let file = links::open(directory.join(segment_name(base)))?;
        // A crash can leave a segment that was never sized.
        if file.metadata()?.len() != header_bytes + segment_bytes {
            continue;
        }
        tier.create(base)?;
        tier.populate(base, 0, header_bytes + segment_bytes)?;
        let (mut memory, _) = tier.open(base)?;
        file.read_exact_at(memory.header_mut(), 0)?;
        file.read_exact_at(memory.bytes_mut(0, segment_bytes as usize), header_bytes)?;
    }
    Ok(tier)
}
