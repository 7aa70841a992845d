//! Recycles hot segments that the log no longer needs.
//!
//! Allocating, mapping, unmapping and freeing a segment takes milliseconds, and each unmapping
//! interrupts the core thread. So a released file is renamed to a spare at once, and reused when no
//! thread of this process holds it. It gets a segment's name only after its header page and its first
//! publish word are zero, so a crash never leaves readable old frames under a new name.
//!
//! Readers in other processes may still have the file open. Its header page is zeroed first, and
//! they check that page after each read.

use std::io;
use std::path::{Path, PathBuf};

use super::mapping::{MappedMemory, MappedView, Retired, Watched};
use crate::disk::links;
use quorate_base::types::Position;

/// The file names of the spares. There are two, because the sync thread holds the newest one until
/// its next batch.
pub(super) const SPARE_NAMES: [&str; 2] = ["spare.0", "spare.1"];

/// The spares of a tier. Dropping this removes their files.
#[derive(Debug)]
pub(super) struct Spares {
    slots: [Slot; SPARE_NAMES.len()],
    /// Weak references to the mapped segments, by base position.
    mapped: Vec<(Position, Watched)>,
}

#[derive(Debug)]
struct Slot {
    path: PathBuf,
    held: Option<Retired>,
}

impl Spares {
    /// Creates an empty set, and removes the spares that a crashed process left. The tier must be
    /// locked.
    pub(super) fn new(directory: &Path) -> Self {
        let mut slots = SPARE_NAMES.map(|name| Slot { path: directory.join(name), held: None });
        slots.iter_mut().for_each(Slot::clear);
        Self { slots, mapped: Vec::new() }
    }

    /// Records that the segment at `base` was mapped.
    pub(super) fn note(&mut self, base: Position, view: &MappedView) {
        self.mapped.retain(|(_, watched)| watched.is_held());
        self.mapped.push((base, view.watch()));
    }

    /// Segments of this process that occupy memory, including spares and files that have lost their name.
    pub(super) fn allocated(&self) -> u64 {
        let mapped = self.mapped.iter().filter(|(_, watched)| watched.is_held()).count();
        (mapped + self.slots.iter().filter(|slot| slot.held.is_some()).count()) as u64
    }

    /// Whether a spare is no longer in use by any other thread.
    pub(super) fn has_free(&self) -> bool {
        self.slots.iter().any(|slot| slot.held.as_ref().is_some_and(Retired::is_last))
    }

    /// Adds a spare that `create` makes at the given path, unless there is one. After a failure the
    /// segment is created when it is needed, which reports the error if it lasts.
    pub(super) fn add(&mut self, create: impl FnOnce(&Path) -> io::Result<MappedView>) {
        let [slot @ Slot { held: None, .. }, Slot { held: None, .. }] = &mut self.slots else {
            return;
        };
        match create(&slot.path) {
            Ok(view) => slot.held = view.watch().retire(),
            Err(_) => slot.clear(),
        }
    }

    /// Renames the segment file at `path` to a spare. Returns false, and leaves the file in place,
    /// if it cannot be recycled.
    pub(super) fn keep(&mut self, base: Position, path: &Path) -> bool {
        let of_base = self.mapped.extract_if(.., |(of, _)| *of == base);
        let mut mappings: Vec<_> = of_base.filter_map(|(_, watched)| watched.retire()).collect();
        let Some(slot) = self.slots.iter_mut().find(|slot| slot.held.is_none()) else {
            return false;
        };
        // A file that is mapped twice is not recycled, because a slot can track the holders of only
        // one mapping.
        if mappings.len() == 1 && links::rename(path, &slot.path).is_ok() {
            slot.held = mappings.pop();
        }
        slot.held.is_some()
    }

    /// Zeroes the start of an unused spare and renames it to `path`. Any other unused spare is left over from a
    /// backlog, and is removed.
    pub(super) fn take(
        &mut self,
        path: &Path,
        wiped_bytes: u64,
    ) -> Option<(MappedMemory, MappedView)> {
        let mut taken = None;
        for slot in &mut self.slots {
            if !slot.held.as_mut().is_some_and(Retired::is_alone) {
                continue;
            }
            if taken.is_none() {
                let wiped = slot.held.take().and_then(|retired| retired.wipe(wiped_bytes).ok());
                taken = wiped.filter(|_| links::rename(&slot.path, path).is_ok());
            }
            slot.clear();
        }
        taken
    }
}

impl Slot {
    fn clear(&mut self) {
        let _ = links::remove_file(&self.path); // the next spare replaces a file that remains
        self.held = None; // unmap after the removal, so that the memory is freed in pieces
    }
}

impl Drop for Spares {
    fn drop(&mut self) {
        self.slots.iter_mut().for_each(Slot::clear);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::ErrorKind;
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::disk::test_directory::TestDirectory;
    use crate::memory::hot_tier::{HotTierSettings, MappedHotTier};
    use quorate_journal::{HotTier, SegmentMemory, SegmentView, segment_name};

    const SEGMENT: u64 = 64 * 1024;
    const FILE: usize = SEGMENT as usize + 4096;

    fn open(data: &TestDirectory) -> MappedHotTier {
        let settings = HotTierSettings {
            data_directory: data.path().into(),
            directory: Some(data.path().join("tier")),
            segment_bytes: SEGMENT,
            segments_min: 1,
        };
        MappedHotTier::open(&settings).unwrap().0
    }

    /// Makes a segment, which must be zero as soon as it has its name, and fills it. Returns a view, and the file kept open.
    fn used(tier: &mut MappedHotTier, number: u64) -> (MappedView, fs::File) {
        let base = Position(number * SEGMENT);
        let path = tier.directory().join(segment_name(base));
        tier.create(base).unwrap();
        assert_eq!(fs::read(&path).unwrap(), vec![0; FILE]);
        tier.populate(base, 0, FILE as u64).unwrap();
        let (mut memory, view) = tier.open(base).unwrap();
        memory.header_mut().fill(7);
        memory.bytes_mut(0, SEGMENT as usize).fill(7);
        assert_eq!(fs::read(&path).unwrap(), vec![7; FILE]);
        (view, fs::File::open(path).unwrap())
    }

    fn same(one: &fs::File, other: &fs::File) -> bool {
        one.metadata().unwrap().ino() == other.metadata().unwrap().ino()
    }

    fn spares(directory: &Path) -> usize {
        SPARE_NAMES.iter().filter(|name| directory.join(name).exists()).count()
    }

    #[test]
    fn prepared_spare_becomes_the_next_segment() {
        let data = TestDirectory::new("prepared-spare");
        let mut tier = open(&data);
        let _held = used(&mut tier, 0);
        tier.prepare_spare(1);
        assert_eq!(spares(tier.directory()), 0, "the tier has enough segments");
        tier.prepare_spare(2);
        assert_eq!(tier.list().unwrap(), [Position(0)]);
        let spare = fs::File::open(tier.directory().join(SPARE_NAMES[0])).unwrap();
        assert!(same(&spare, &used(&mut tier, 1).1));
        assert_eq!(spares(tier.directory()), 0);
    }

    #[test]
    fn a_segment_that_was_given_back_is_the_next_one_once_nobody_holds_it() {
        let data = TestDirectory::new("spare");
        let mut tier = open(&data);
        let (view, first) = used(&mut tier, 0);
        tier.remove(Position(0)).unwrap();
        assert_eq!(tier.list().unwrap(), []);
        assert_eq!(tier.remove(Position(0)).unwrap_err().kind(), ErrorKind::NotFound);
        let (_held, second) = used(&mut tier, 1);
        assert!(!same(&first, &second));
        assert_eq!(view.bytes(0, 4), [7; 4]);
        drop(view);
        assert_eq!(tier.create(Position(SEGMENT)).unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert!(same(&first, &used(&mut tier, 2).1));
        assert_eq!(spares(tier.directory()), 0);
    }

    #[test]
    fn a_file_that_is_mapped_twice_or_has_lost_pages_is_not_used_again() {
        let data = TestDirectory::new("spare-unfit");
        let mut tier = open(&data);
        let (view, _) = used(&mut tier, 0);
        let again = tier.open(Position(0)).unwrap();
        tier.remove(Position(0)).unwrap();
        assert_eq!(spares(tier.directory()), 0);
        drop((view, again));
        let (view, first) = used(&mut tier, 1);
        tier.remove(Position(SEGMENT)).unwrap();
        drop(view);
        fs::write(tier.directory().join(SPARE_NAMES[0]), "short").unwrap();
        assert!(!same(&first, &used(&mut tier, 2).1));
        assert_eq!(spares(tier.directory()), 0);
    }

    #[test]
    fn no_more_stay_than_are_needed_and_none_outlives_a_start_or_a_stop() {
        let data = TestDirectory::new("spare-left");
        let mut tier = open(&data);
        let directory = tier.directory().to_owned();
        let backlog: Vec<_> = (0..4).map(|number| used(&mut tier, number)).collect();
        (0..4).for_each(|number| tier.remove(Position(number * SEGMENT)).unwrap());
        assert_eq!((tier.list().unwrap().len(), spares(&directory)), (0, 2));
        drop(backlog);
        let _held = used(&mut tier, 4);
        assert_eq!(spares(&directory), 0);
        tier.remove(Position(4 * SEGMENT)).unwrap();
        assert_eq!(spares(&directory), 1);
        drop(tier);
        assert_eq!(spares(&directory), 0);
        fs::write(directory.join(SPARE_NAMES[1]), "of a process that was killed").unwrap();
        assert_eq!(spares(open(&data).directory()), 0);
    }

    #[test]
    fn reused_segment_shows_no_frame_and_is_not_zeroed() {
        let data = TestDirectory::new("spare-stale");
        let mut tier = open(&data);
        let (view, _) = used(&mut tier, 0);
        tier.remove(Position(0)).unwrap();
        assert!(!tier.reuse(Position(SEGMENT)), "a reader still holds it");
        drop(view);
        assert!(tier.reuse(Position(SEGMENT)));
        let (mut memory, _) = tier.open(Position(SEGMENT)).unwrap();
        assert_eq!(memory.header_mut(), [0; 4096]);
        assert_eq!(memory.bytes(0, 8), [0, 0, 0, 0, 7, 7, 7, 7]);
    }
}
