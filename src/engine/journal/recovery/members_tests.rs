//! The member list is read from a damaged log.

use std::io::Write;

use zerocopy::IntoBytes;

use super::readable_members;
use super::tests::{flip, name};
use crate::Disk;
use crate::rig::{GENERATION, GROUP, Rig, SEGMENT};
use crate::snapshot::{SNAPSHOT_FOLDER, SnapshotWriter, Stamp};
use quorate_base::frame::Kind;
use quorate_base::frame::members::{LIST_IMAGE, ListImage, ListedMember, MemberList, MemberRole};
use quorate_base::types::{NodeId, Timestamp};

fn list(nodes: [u16; 2]) -> MemberList {
    let member = |node| ListedMember::new(NodeId(node), MemberRole::Voter, 1, "node");
    MemberList::of(nodes.map(member)).unwrap()
}

fn found(rig: &Rig) -> Vec<u16> {
    let list = readable_members(&rig.disk, &rig.settings, rig.reported).unwrap();
    list.members().map(|member| member.node().0).collect()
}

/// A log with a member list in each of its first two segments; the offset of the second list.
fn changed_twice() -> (Rig, u64) {
    let mut rig = Rig::started();
    rig.append_kind(Kind::Membership, 1, list([0, 1]).payload());
    rig.fill_to(SEGMENT + 5000);
    let offset = rig.tail().position.0 - SEGMENT;
    rig.append_kind(Kind::Membership, 1, list([0, 3]).payload());
    rig.fill_to(2 * SEGMENT + 1000);
    rig.sync_all();
    (rig, offset)
}

#[test]
fn list_after_the_damage_is_found() {
    let (rig, _) = changed_twice();
    flip(&rig, SEGMENT, 40);
    assert_eq!(found(&rig), [0, 3]);
    rig.disk.remove(&name(0)).unwrap();
    assert_eq!(found(&rig), [0, 3]);
}

#[test]
fn damaged_list_falls_back_to_the_previous_one() {
    let (rig, offset) = changed_twice();
    flip(&rig, SEGMENT, offset + 40);
    assert_eq!(found(&rig), [0, 1]);
    rig.disk.remove(&name(0)).unwrap();
    assert_eq!(found(&rig), [0_u16; 0]);
}

#[test]
fn list_of_a_trimmed_log_comes_from_the_snapshot() {
    let (mut rig, _) = changed_twice();
    rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
    let (before, mut pace) = (rig.tail(), |_| Ok(()));
    let mut writer = SnapshotWriter::create(&rig.disk, before, &mut pace).unwrap();
    writer.write_all(&[0; LIST_IMAGE.start]).unwrap();
    writer.write_all(ListImage::new((before.sequence, list([0, 3]))).as_bytes()).unwrap();
    let stamp = Stamp {
        group: GROUP,
        generation: GENERATION,
        before,
        time: Timestamp(7),
        state_hash: 0,
        service: "none".to_owned(),
        service_version: 1,
        state_bytes: 0,
        blocks_crc: 0,
    };
    writer.finish(stamp).unwrap();
    rig.fill_to(2 * SEGMENT + 3000);
    rig.sync_all();
    rig.disk.remove(&name(0)).unwrap();
    rig.disk.remove(&name(SEGMENT)).unwrap();
    assert_eq!(found(&rig), [0, 3]);
}
