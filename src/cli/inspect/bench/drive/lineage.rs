//! Tells whether a cluster has already applied the commands of a log.

use std::path::Path;

use quorate_base::types::{GroupId, Sequence, Timestamp};
use quorate_io::log_reader::{LogReader, ReadOptions, Target};

use crate::log::find::arrive;

/// What a drill adds to the mark of its origin.
const MARK_STEP: u32 = 0x9E37_79B9;
/// A drill may start from the backup of another drill.
const GENERATIONS_MAX: u32 = 8;

fn mark(GroupId(id): GroupId) -> u32 {
    (id >> 32) as u32 ^ id as u32
}

/// The id for a drill of the cluster `real`. It reveals that origin in every backup, archive and slice.
pub fn drill_id(real: GroupId, random: u64) -> GroupId {
    let low = (random as u32).max(1);
    let high = mark(real).wrapping_add(MARK_STEP) ^ low;
    GroupId((u64::from(high) << 32) | u64::from(low))
}

/// Whether the log at `path`, of the cluster `group`, is from `real` or from a drill of it.
pub(super) fn descends_from(path: &Path, group: GroupId, real: GroupId) -> bool {
    let distance = mark(group).wrapping_sub(mark(real));
    group == real
        || (1..=GENERATIONS_MAX).any(|steps| steps.wrapping_mul(MARK_STEP) == distance)
        || is_drill_of(path, real)
}

/// The name that `drill start` gives its copy of the cluster `real`.
pub fn drill_name(real: GroupId) -> String {
    format!("DRILL of {:016x}", real.0)
}

/// The drill of an earlier release has a random id, so only the configuration beside a node's data tells where it came from.
fn is_drill_of(path: &Path, real: GroupId) -> bool {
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
    let below = directory.read_dir().ok()?.flatten().map(|entry| entry.path());
    let places = [directory.to_owned()].into_iter().chain(below.filter(|path| path.is_dir()));
    let mut logs = places.filter_map(|path| LogReader::open(&path, ReadOptions::default()).ok());
    let mut other = logs.find(|other| other.group() == target)?;
    let first = log.before().sequence.max(other.before().sequence).next().0;
    let mut is_shared =
        |entry| time_of(log, entry).is_some_and(|time| time_of(&mut other, entry) == Some(time));
    let mut last = is_shared(first).then_some(first)?;
    for bit in (0..48).rev() {
        let candidate = last.saturating_add(1 << bit);
        if is_shared(candidate) {
            last = candidate;
        }
    }
    Some(Sequence(last))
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
}
