//! Reads the member list without replaying the log, which may be too damaged to recover.

use std::io::Read;

use zerocopy::FromBytes;

use super::damage::Search;
use super::scan::find_files;
use super::{RecoveryError, RecoverySettings, io_error};
use crate::snapshot::{SnapshotReader, snapshots};
use crate::storage::Disk;
use quorate_base::frame::members::{LIST_IMAGE, ListImage, ListedMember, MemberList};
use quorate_base::frame::{Kind, Predecessor};
use quorate_base::types::{GroupId, Position, Sequence};

/// The newest member list that is still readable: in the newest usable snapshot, or in the entries
/// between that snapshot and `end`. Damaged ranges are skipped. The list is empty if there is none.
pub fn readable_members<D: Disk>(
    disk: &D,
    settings: &RecoverySettings,
    end: Position,
) -> Result<MemberList, RecoveryError> {
    let (files, _) = find_files(disk, settings)?;
    let positions = snapshots(disk).map_err(io_error("listing", "the snapshots"))?;
    let mut newest_first = positions.into_iter().rev().filter(|&position| position <= end);
    let snapshot = newest_first.find_map(|position| in_snapshot(disk, settings.group, position));
    let (mut at, (_, mut list)) =
        snapshot.unwrap_or_else(|| (Predecessor::genesis(settings.group), Default::default()));
    let mut search = Search::new(disk, settings, &files);
    while at.position < end {
        if let Ok((header, payload)) = search.reader.frame(at) {
            if header.kind() == Some(Kind::Membership) {
                list = MemberList::read(payload);
            }
            at = at.after(&header);
        } else if let Some(resumed) = search.resume(at) {
            at = resumed;
        } else {
            break;
        }
    }
    Ok(list)
}

/// Whether the log's member list makes this node a voter. That overrides `observer` in its file.
pub fn is_logged_voter<D: Disk>(
    disk: &D,
    settings: &RecoverySettings,
    end: Position,
) -> Result<bool, RecoveryError> {
    Ok(readable_members(disk, settings, end)?
        .find(settings.node)
        .is_some_and(ListedMember::is_voter))
}

/// The member list in a snapshot, and the entry that set it.
pub(crate) fn members_in_snapshot<D: Disk>(
    disk: &D,
    group: GroupId,
    position: Position,
) -> Option<(Sequence, MemberList)> {
    in_snapshot(disk, group, position).map(|(_, list)| list)
}

/// The last entry that a snapshot covers, and the member list at that entry.
fn in_snapshot<D: Disk>(
    disk: &D,
    group: GroupId,
    position: Position,
) -> Option<(Predecessor, (Sequence, MemberList))> {
    let mut reader = SnapshotReader::open(disk, group, position).ok()?;
    let mut start = [0; LIST_IMAGE.end];
    reader.read_exact(&mut start).ok()?;
    let list = ListImage::read_from_bytes(&start[LIST_IMAGE]).ok()?.read()?;
    Some((reader.stamp().before, list))
}
