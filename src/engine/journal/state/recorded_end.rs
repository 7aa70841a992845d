//! How far a log must reach, according to the files beside its segments.
//!
//! A seal is lost together with its segment, so the segments alone cannot show that the newest ones
//! are missing. The node state and the snapshots can, and so can the record that a restore leaves.

use core::fmt;

use super::description::{Description, OF_BACKUP};
use super::node_state::{
    Extent, NODE_STATE_COPY_BYTES, NODE_STATE_NAME, NodeState, decode_node_state,
};
use crate::snapshot::{SnapshotReader, snapshot_name, snapshots};
use crate::storage::{Disk, DurableFile};
use quorate_base::types::{GroupId, Position};

/// A position up to which a log was once on disk, and the file that records it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RecordedEnd {
    /// The log may be longer, but not shorter.
    pub position: Position,
    /// The name of the file, relative to the log's directory.
    pub file: String,
}

impl RecordedEnd {
    /// The highest such position. Files that are unreadable or of another group are ignored.
    #[must_use]
    pub fn read(disk: &impl Disk, group: GroupId) -> Option<Self> {
        let stored = stored_state(disk, group);
        let of_state = stored.as_ref().and_then(|(state, extent)| end_in(state, extent.as_ref()));
        let of_state = of_state.map(|position| (position, NODE_STATE_NAME.to_owned()));
        let restored = stored.is_none().then(|| Description::restored_end(disk)).flatten();
        let of_state = of_state.or(restored.map(|position| (position, OF_BACKUP.to_owned())));
        // The snapshots of truncated entries may stay until the next start.
        let is_truncated = stored.is_some_and(|(state, _)| stopped_at_truncation(&state));
        let of_snapshot = newest_snapshot(disk, group).filter(|_| !is_truncated);
        let of_snapshot = of_snapshot.map(|at| (at, snapshot_name(at)));
        of_state.max(of_snapshot).map(|(position, file)| Self { position, file })
    }
}

impl fmt::Display for RecordedEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} shows that the log reached position {}", self.file, self.position)
    }
}

/// The position of the newest snapshot of `group` that has a valid header.
#[must_use]
pub fn newest_snapshot(disk: &impl Disk, group: GroupId) -> Option<Position> {
    snapshots(disk).ok()?.into_iter().rfind(|&at| SnapshotReader::open(disk, group, at).is_ok())
}

fn stored_state(disk: &impl Disk, group: GroupId) -> Option<(NodeState, Option<Extent>)> {
    let file = disk.open(NODE_STATE_NAME).ok()?;
    let state = newest_state(&file).filter(|state| state.group == group)?;
    Some((state, Extent::read(&file)))
}

fn stopped_at_truncation(state: &NodeState) -> bool {
    let marks = state.clean_mark.zip(state.truncation);
    marks.is_some_and(|(mark, cut)| mark.tail.position == cut.at.position)
}

fn end_in(state: &NodeState, extent: Option<&Extent>) -> Option<Position> {
    // A later truncation makes the extent obsolete.
    let extent = extent.filter(|extent| extent.epoch >= state.cut_epoch());
    extent.map(|extent| extent.end).max(state.clean_mark.map(|mark| mark.tail.position))
}

/// The newer of the valid copies in a `node.state` file.
pub fn newest_state(file: &impl DurableFile) -> Option<NodeState> {
    let mut bytes = vec![0; 2 * NODE_STATE_COPY_BYTES];
    let read = file.read_at(&mut bytes, 0).ok()?;
    let copies = bytes[..read].chunks(NODE_STATE_COPY_BYTES);
    let valid = copies.filter_map(|copy| decode_node_state(copy).ok());
    valid.max_by_key(|&(_, number)| number).map(|(state, _)| state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rig::{GROUP, Rig, SEGMENT, write_snapshot};

    #[test]
    fn node_state_and_snapshots_record_the_length_of_the_log() {
        let mut rig = Rig::started();
        rig.fill_to(2 * SEGMENT + 500);
        rig.sync_all();
        rig.fill_to(2 * SEGMENT + 9000);
        rig.sync_all();
        let tail = rig.tail();
        let recorded = RecordedEnd::read(&rig.disk, GROUP).unwrap();
        assert!(recorded.position > Position(2 * SEGMENT) && recorded.position <= tail.position);
        assert_eq!(recorded.file, NODE_STATE_NAME);

        write_snapshot(&rig.disk, tail);
        let recorded = RecordedEnd::read(&rig.disk, GROUP).unwrap();
        assert_eq!(
            (recorded.position, recorded.file),
            (tail.position, snapshot_name(tail.position))
        );
        assert_eq!(RecordedEnd::read(&rig.disk, GroupId(GROUP.0 + 1)), None);
    }
}
