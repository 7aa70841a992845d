//! Tells whether a cluster has already applied the commands of a log.
//!
//! It has if the log is its own, or if the log is from a drill that descends from it. A drill's id
//! shows that descent: each cluster id has a [`Mark`], and a drill gets a random id whose mark is the
//! child of its origin's mark. A cluster that was restored as a new one shows it only in its entries.

use std::iter::successors;
use std::path::Path;

use quorate_base::types::{GroupId, Sequence, Timestamp};
use quorate_io::log_reader::{LogReader, ReadOptions, Target};

use crate::log::find::arrive;

/// The longest chain of drills that is recognised. A drill may start from the backup of another drill.
const DRILL_DEPTH_MAX: usize = 8;
/// The search for the last shared entry covers 2 to the power of this many entries.
const SHARED_ENTRIES_BITS: u32 = 48;

/// The part of a cluster id that a drill inherits: the XOR of the id's two halves.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Mark(u32);

impl Mark {
    /// The distance from a mark to its child. Ids in backups and archives depend on this value.
    const STEP: u32 = 0x9E37_79B9;

    fn of(GroupId(id): GroupId) -> Self {
        Self((id >> 32) as u32 ^ id as u32)
    }

    /// The id that has this mark and the lower half `low`.
    fn id_with(self, low: u32) -> GroupId {
        let high = self.0 ^ low;
        GroupId((u64::from(high) << 32) | u64::from(low))
    }

    /// The mark of every drill that starts from a cluster with this mark.
    fn child(self) -> Self {
        Self(self.0.wrapping_add(Self::STEP))
    }

    fn is_descendant_of(self, ancestor: Self) -> bool {
        let descendants = successors(Some(ancestor.child()), |mark| Some(mark.child()));
        descendants.take(DRILL_DEPTH_MAX).any(|mark| mark == self)
    }
}

/// The id for a drill of the cluster `real`. It reveals that origin in every backup, archive and slice.
pub fn drill_id(real: GroupId, random: u64) -> GroupId {
    let nonzero = (random as u32).max(1);
    Mark::of(real).child().id_with(nonzero)
}

/// Whether the log at `path`, of the cluster `group`, is from `real` or from a drill of it.
pub(super) fn descends_from(path: &Path, group: GroupId, real: GroupId) -> bool {
    group == real
        || Mark::of(group).is_descendant_of(Mark::of(real))
        || is_named_as_drill_of(path, real)
}

/// The name that `drill start` gives its copy of the cluster `real`.
pub fn drill_name(real: GroupId) -> String {
    format!("DRILL of {:016x}", real.0)
}

/// The drill of an earlier release has a random id, so only the configuration beside a node's data tells where it came from.
fn is_named_as_drill_of(path: &Path, real: GroupId) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let mut files = path.ancestors().take(2).map(|data| data.with_extension("toml"));
    files.any(|file| {
        std::fs::read_to_string(file).is_ok_and(|text| text.contains(&drill_name(real)))
    })
}

/// The last entry of `log` that the cluster `target` has too, if its data is in or below `directory`.
/// A restore as a new cluster changes the id and the checksums, but keeps the entries' times.
pub(super) fn last_shared(
    log: &mut LogReader,
    directory: &Path,
    target: GroupId,
) -> Option<Sequence> {
    let mut other = find_log(directory, target)?;
    let first = log.before().sequence.max(other.before().sequence).next().0;
    let mut is_shared =
        |entry| time_of(log, entry).is_some_and(|time| time_of(&mut other, entry) == Some(time));
    let mut last = is_shared(first).then_some(first)?;
    // The shared entries are consecutive, so a binary search finds the last one.
    for bit in (0..SHARED_ENTRIES_BITS).rev() {
        let candidate = last.saturating_add(1 << bit);
        if is_shared(candidate) {
            last = candidate;
        }
    }
    Some(Sequence(last))
}

/// The log of the cluster `group`, in `directory` or in one of its subdirectories.
fn find_log(directory: &Path, group: GroupId) -> Option<LogReader> {
    let below = directory.read_dir().ok()?.flatten().map(|entry| entry.path());
    let places = [directory.to_owned()].into_iter().chain(below.filter(|path| path.is_dir()));
    let mut logs = places.filter_map(|path| LogReader::open(&path, ReadOptions::default()).ok());
    logs.find(|log| log.group() == group)
}

fn time_of(log: &mut LogReader, entry: u64) -> Option<Timestamp> {
    arrive(log, Target::Sequence(Sequence(entry))).ok().filter(|has_arrived| *has_arrived)?;
    Some(log.next_frame().ok()??.header.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_of_a_drill_names_its_ancestors_only() {
        let descends = |group, real| descends_from(Path::new(""), group, real);
        let real = GroupId(7);
        let drill = drill_id(real, 11);
        assert!(descends(drill, real) && descends(drill_id(drill, 12), real));
        assert!(!descends(real, drill) && !descends(drill, drill_id(real, 13)));
        assert!(!descends(drill, GroupId(8)));
    }

    #[test]
    fn id_of_a_drill_keeps_its_stored_form() {
        assert_eq!(drill_id(GroupId(7), 11), GroupId(0x9E37_79CB_0000_000B));
    }

    #[test]
    fn chain_of_eight_drills_is_the_longest_that_is_recognised() {
        let real = GroupId(7);
        let descends = |depth| {
            let drill = (0..depth).fold(real, drill_id);
            descends_from(Path::new(""), drill, real)
        };
        assert!(descends(8) && !descends(9));
    }
}
