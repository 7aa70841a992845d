//! A forced recovery and the discard of a whole log, interrupted at every step.

use std::collections::BTreeSet;

use zerocopy::{FromZeros, IntoBytes};

use super::tests::{name, written};
use super::*;
use crate::recovery::new_generation::Opening;
use crate::rig::{GENERATION, GROUP, Rig, SEGMENT, write_snapshot};
use crate::snapshot::{SNAPSHOT_FOLDER, snapshots};
use crate::storage::memory_disk::MemoryFile;
use crate::{HeapMemory, HeapView};
use quorate_base::frame::Kind;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::frame::payload::TermStart;
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::types::{Generation, Term, Timestamp};

const OPENED: Leadership =
    Leadership { generation: Generation { counter: 2, random: 9 }, term: Term(2) };
/// Free bytes in the last segment: for both entries, the term start, only padding, and nothing.
const ROOMS: [u64; 4] = [4096, 96, 32, 0];

fn open_state(rig: &Rig) -> (NodeStateStore<MemoryFile>, Boot) {
    let boot = Boot { boot_id: BootId([rig.boot; 16]), first_incarnation: Incarnation(100) };
    (NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap(), boot)
}

fn restart(rig: &mut Rig) -> Result<Recovered<HeapMemory, HeapView>, RecoveryError> {
    let (store, boot) = open_state(rig);
    recover(&rig.disk, &mut rig.tier, &rig.settings, &store, boot)
}

fn crash(rig: &mut Rig, loses_power: bool, seed: u64) {
    if loses_power { rig.power_loss(seed) } else { rig.crash_process() }
}

/// A node that has just started, with `room` bytes left in its first segment.
fn survivor(room: u64) -> Rig {
    let mut rig = written(SEGMENT - 6000);
    let length = SEGMENT - room - rig.tail().position.0;
    rig.append(&vec![1; length as usize - FRAME_HEADER_BYTES]);
    rig.sync_all();
    rig.crash_process();
    rig.start().unwrap();
    rig
}

fn open_generation(rig: &mut Rig) -> Result<InOrder, RecoveryError> {
    let list = MemberList::of([ListedMember::new(NodeId(0), MemberRole::Voter, 1, "a")]).unwrap();
    let (leader, time) = (NodeId(0), Timestamp(7));
    let opening = Opening {
        leadership: OPENED,
        leader,
        service_version: 1,
        feature_level: 0,
        list: &list,
        time,
    };
    let (boot, node) = (open_state(rig).1, rig.node.take().unwrap());
    opening.append(
        None,
        (node.log, None),
        &rig.disk,
        &mut rig.tier,
        &rig.settings,
        &node.state,
        boot,
    )
}

/// Returns whether the generation is open. Panics unless it is complete or has left no trace.
fn is_open(rig: &mut Rig, before: Predecessor) -> bool {
    let Recovered { tail, last, state, .. } = restart(rig).unwrap();
    assert_eq!(state.vote, None);
    if tail == before {
        assert_eq!((last.generation, state.leadership.generation), (GENERATION, GENERATION));
        return false;
    }
    assert_eq!((tail.sequence.0, last, state.leadership), (before.sequence.0 + 2, OPENED, OPENED));
    assert!(state.may_vote() && !state.left);
    true
}

#[test]
fn interrupted_forced_recovery_is_finished_or_undone_by_the_next_start() {
    for (room, loses_power) in ROOMS.into_iter().flat_map(|room| [(room, false), (room, true)]) {
        let mut outcomes = BTreeSet::new();
        for changes in 0.. {
            let mut rig = survivor(room);
            let before = rig.tail();
            rig.disk.stop_after(changes);
            let is_done = open_generation(&mut rig).is_ok();
            crash(&mut rig, loses_power, changes);
            let is_open = is_open(&mut rig, before);
            if is_done {
                assert!(is_open);
                break;
            }
            outcomes.insert(is_open);
        }
        assert_eq!(outcomes.len(), 2, "room {room}, power {loses_power}");
    }
}

#[test]
fn term_start_without_its_member_list_is_removed_even_if_that_is_interrupted() {
    for room in [4096, 32] {
        for changes in 0.. {
            let mut rig = survivor(room);
            let before = rig.tail();
            rig.node().state.update(|state| state.begin_opening(OPENED.term)).unwrap();
            let generation = OPENED.generation.to_u64().into();
            let start = TermStart { generation, ..TermStart::new_zeroed() };
            rig.append_kind(Kind::TermStart, OPENED.term.0, start.as_bytes());
            rig.crash_process();
            rig.disk.stop_after(changes);
            let is_done = restart(&mut rig).is_ok();
            crash(&mut rig, changes % 2 == 0, changes);
            assert!(!is_open(&mut rig, before), "room {room}, change {changes}");
            if is_done {
                break;
            }
        }
    }
}

/// A prefix of a purged log may lack its snapshot. The node could then neither start nor repeat the command.
#[test]
fn interrupted_discard_leaves_the_whole_log_or_none() {
    let mut outcomes = BTreeSet::new();
    for changes in 0.. {
        let mut rig = written(2 * SEGMENT + 3000);
        let tail = rig.tail();
        rig.crash_process();
        rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
        write_snapshot(&rig.disk, tail);
        rig.disk.remove(&name(0)).unwrap();
        rig.disk.sync_directory().unwrap();
        let (store, boot) = open_state(&rig);
        rig.disk.stop_after(changes);
        let is_done = give_up_all(&rig.disk, &mut rig.tier, &rig.settings, &store, boot).is_ok();
        crash(&mut rig, changes % 2 == 0, changes);
        let recovered = restart(&mut rig).unwrap();
        let (is_kept, snapshots) = (recovered.tail == tail, snapshots(&rig.disk).unwrap());
        if is_kept {
            assert!(!is_done && snapshots == [tail.position], "change {changes}");
        } else {
            assert_eq!((recovered.tail.position, snapshots), (Position(0), Vec::new()));
            assert!(recovered.state.provisional && recovered.state.left, "change {changes}");
        }
        if is_done {
            break;
        }
        outcomes.insert(is_kept);
    }
    assert_eq!(outcomes.len(), 2);
}

/// A discard of the whole log counts the entries from there.
#[test]
fn start_of_a_log_is_found_whichever_segments_are_purged() {
    let rig = written(2 * SEGMENT + 3000);
    for first in [SEGMENT, 2 * SEGMENT] {
        rig.disk.remove(&name(first - SEGMENT)).unwrap();
        let files = crate::segment::files::LogFiles::new(&rig.disk, SEGMENT);
        let found = files.predecessor_at(GROUP, Position(first)).unwrap();
        assert_eq!(found.as_ref(), Some(&rig.ends[&Position(first)]));
    }
}
