//! The only voter does not start without synced entries until an operator accepts the loss. A power
//! failure alone never needs an operator.

use super::sole_voter::AcceptError;
use super::tests::{PAGE, flip, name, written};
use super::*;
use crate::rig::{GENERATION, GROUP, Rig, SEGMENT, write_snapshot};
use crate::segment::header::SEAL_OFFSETS;
use crate::snapshot::{SNAPSHOT_FOLDER, SnapshotReader, SnapshotWriter, Stamp, snapshots};
use crate::state::node_state::NODE_STATE_NAME;
use quorate_base::frame::Kind;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::types::{Generation, Term};

const ALONE: VoterHints = VoterHints { configured_alone: true, opened_generation: false };
const ONE_OF_MANY: VoterHints = VoterHints { configured_alone: false, opened_generation: false };

fn boot(rig: &Rig) -> Boot {
    Boot { boot_id: BootId([rig.boot; 16]), first_incarnation: Incarnation(1) }
}

/// Starts the node as a real one starts, and returns the end of its log.
fn start(rig: &mut Rig, hints: VoterHints) -> Result<Position, RecoveryError> {
    let (store, boot) = (NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap(), boot(rig));
    let started =
        recover_unless_lost(&rig.disk, &mut rig.tier, &rig.settings, &store, (boot, hints));
    started.map(|(recovered, _)| recovered.tail.position)
}

fn is_refused(rig: &mut Rig, hints: VoterHints) -> bool {
    matches!(start(rig, hints), Err(RecoveryError::SyncedEntriesLost { .. }))
}

fn accept(rig: &mut Rig, hints: VoterHints) -> Result<Option<AcceptedLoss>, AcceptError> {
    accept_and_report(rig, hints, |_| {})
}

fn accept_and_report(
    rig: &mut Rig,
    hints: VoterHints,
    report: impl FnOnce(&AcceptedLoss),
) -> Result<Option<AcceptedLoss>, AcceptError> {
    let (store, boot) = (NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap(), boot(rig));
    let disk = rig.disk.clone();
    let mut advance = |_: &Stamp, _: Position, before: Predecessor| {
        let mut pace = |_| Ok(());
        let stamp = SnapshotReader::open(&disk, GROUP, *snapshots(&disk)?.last().unwrap());
        let stamp = Stamp { before, ..stamp.map_err(io::Error::other)?.stamp().clone() };
        SnapshotWriter::create(&disk, before, &mut pace)?.finish(stamp).map(drop)
    };
    let start = (boot, hints);
    accept_loss(&rig.disk, &mut rig.tier, &rig.settings, &store, start, Some(&mut advance), report)
}

/// Grows the log into its second segment, in two batches, and cuts the power.
fn stopped_in_second_segment(mut rig: Rig) -> Rig {
    rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
    for end in [SEGMENT - 2000, SEGMENT + 2000, SEGMENT + 20_000] {
        rig.fill_to(end);
        rig.sync_all();
    }
    rig.power_loss(1);
    rig
}

fn entry_below(rig: &Rig, position: u64) -> Predecessor {
    *rig.ends.range(..=Position(position)).next_back().unwrap().1
}

fn copy_directory(rig: &Rig) {
    for file in rig.disk.list().unwrap() {
        rig.disk.put(&file, &rig.disk.bytes(&file).unwrap());
    }
}

fn zero_start_of_newest(rig: &Rig) {
    rig.disk.rot(&name(SEGMENT), 0, |bytes| bytes[..8192].fill(0));
}

/// Ways to lose synced entries of the newest segment.
const LOSSES: [fn(&Rig); 7] = [
    zero_start_of_newest,
    |rig| rig.disk.remove(&name(SEGMENT)).unwrap(),
    |rig| flip(rig, SEGMENT, 9000),
    // The seals are gone, and the damage lies after the recorded extent.
    |rig| {
        rig.disk.rot(&name(SEGMENT), 0, |bytes| bytes[..PAGE as usize].fill(0));
        flip(rig, SEGMENT, 9000);
    },
    |rig| {
        for offset in SEAL_OFFSETS {
            rig.disk.rot(&name(SEGMENT), offset as u64, |bytes| bytes[9] ^= 1);
        }
        flip(rig, SEGMENT, 9000);
    },
    |rig| {
        zero_start_of_newest(rig);
        copy_directory(rig);
    },
    // The seals are gone, the log ends cleanly, and only a snapshot shows that it was longer.
    |rig| {
        write_snapshot(&rig.disk, entry_below(rig, SEGMENT + 15_000));
        let end = entry_below(rig, SEGMENT + 9000).position.0 - SEGMENT;
        rig.disk.rot(&name(SEGMENT), SEAL_OFFSETS[0] as u64, |bytes| bytes[..1024].fill(0));
        rig.disk.rot(&name(SEGMENT), PAGE + end, |bytes| bytes.fill(0));
    },
];

#[test]
fn sole_voter_starts_only_after_the_loss_is_accepted() {
    for (number, lose) in LOSSES.iter().enumerate() {
        let mut rig = stopped_in_second_segment(Rig::started());
        lose(&rig);
        let changes = rig.disk.changes();
        let refusal = start(&mut rig, ALONE).expect_err("it lacks synced entries").to_string();
        assert!(refusal.contains("`quorate recover`"), "loss {number}: {refusal}");
        assert!(matches!(accept(&mut rig, ONE_OF_MANY), Err(AcceptError::NotAlone)));
        assert_eq!(rig.disk.changes(), changes, "loss {number}: a refusal writes nothing");
        let loss = accept(&mut rig, ALONE).unwrap().unwrap();
        assert!(loss.truncated, "{loss:?}");
        if number == LOSSES.len() - 1 {
            assert_eq!(loss.last, entry_below(&rig, SEGMENT + 15_000).sequence);
        } else {
            assert!((SEGMENT..SEGMENT + 9001).contains(&loss.end.0), "{loss:?}");
        }
        assert_eq!(accept(&mut rig, ALONE).unwrap(), None);
        assert_eq!(start(&mut rig, ALONE).unwrap(), loss.end, "loss {number}");
    }
}

#[test]
fn snapshot_shows_the_loss_without_a_node_state() {
    let mut rig = stopped_in_second_segment(Rig::started());
    write_snapshot(&rig.disk, entry_below(&rig, SEGMENT + 15_000));
    rig.disk.remove(&name(SEGMENT)).unwrap();
    rig.disk.remove(NODE_STATE_NAME).unwrap();
    assert!(is_refused(&mut rig, ALONE));
    assert!(accept(&mut rig, ALONE).unwrap().unwrap().truncated);
    assert_eq!(start(&mut rig, ALONE).unwrap().0, 2 * SEGMENT);
}

#[test]
fn accepted_loss_does_not_excuse_the_next_one() {
    let mut rig = stopped_in_second_segment(Rig::started());
    zero_start_of_newest(&rig);
    rig.reported = accept(&mut rig, ALONE).unwrap().unwrap().end;
    rig.start().unwrap();
    let mut rig = stopped_in_second_segment(rig);
    zero_start_of_newest(&rig);
    assert!(is_refused(&mut rig, ALONE));
}

#[test]
fn interrupted_acceptance_can_be_repeated() {
    for changes in 0.. {
        let mut rig = stopped_in_second_segment(Rig::started());
        zero_start_of_newest(&rig);
        rig.disk.stop_after(changes);
        let mut reports = 0;
        let finished = accept_and_report(&mut rig, ALONE, |_| reports += 1).is_ok();
        rig.power_loss(changes);
        accept_and_report(&mut rig, ALONE, |_| reports += 1).unwrap();
        assert!(reports > 0, "no report after {changes} changes");
        assert_eq!(start(&mut rig, ALONE).unwrap().0, SEGMENT, "after {changes} changes");
        if finished {
            break;
        }
    }
}

#[test]
fn damage_that_a_snapshot_covers_costs_no_newer_entry() {
    let mut rig = stopped_in_second_segment(Rig::started());
    write_snapshot(&rig.disk, entry_below(&rig, SEGMENT + 9000));
    flip(&rig, 0, 5000);
    assert!(start(&mut rig, ALONE).is_err());
    let loss = accept(&mut rig, ALONE).unwrap().unwrap();
    assert_eq!((loss.truncated, loss.superseded_segments, loss.end), (false, 1, rig.reported));
    assert_eq!(start(&mut rig, ALONE).unwrap(), rig.reported);
}

#[test]
fn damage_before_a_snapshot_in_its_own_segment_costs_no_entry_despite_interruptions() {
    // The snapshot is in an old segment, or in the newest.
    for base in [0, SEGMENT] {
        for changes in 0.. {
            let mut rig = stopped_in_second_segment(Rig::started());
            let last = *rig.ends.last_key_value().unwrap().1;
            write_snapshot(&rig.disk, entry_below(&rig, base + 1500));
            flip(&rig, base, 200);
            rig.disk.stop_after(changes);
            let first = accept(&mut rig, ALONE);
            rig.power_loss(changes);
            accept(&mut rig, ALONE).unwrap();
            let end = if base == 0 { last.position } else { Position(2 * SEGMENT) };
            assert_eq!(start(&mut rig, ALONE).unwrap(), end, "after {changes} changes");
            let kept = snapshots(&rig.disk).unwrap();
            assert_eq!(kept, [Position(base + SEGMENT)], "after {changes} changes");
            if let Ok(Some(loss)) = first {
                assert_eq!((loss.truncated, loss.last), (false, last.sequence));
                break;
            }
        }
    }
}

#[test]
fn snapshot_of_truncated_entries_is_not_brought_back() {
    let mut rig = stopped_in_second_segment(Rig::started());
    let discarded = entry_below(&rig, SEGMENT + 15_000);
    flip(&rig, SEGMENT, 9000);
    let end = accept(&mut rig, ALONE).unwrap().unwrap().end;
    write_snapshot(&rig.disk, discarded);
    rig.power_loss(2);
    flip(&rig, SEGMENT, 3000);
    assert!(accept(&mut rig, ALONE).unwrap().unwrap().end < end);
}

#[test]
fn member_list_in_the_log_overrides_the_configuration() {
    for (other, hints) in [(MemberRole::Observer, ONE_OF_MANY), (MemberRole::Voter, ALONE)] {
        let members = [(0, MemberRole::Voter), (1, other)];
        let members = members.map(|(node, role)| ListedMember::new(NodeId(node), role, 1, ""));
        let mut rig = Rig::started();
        rig.append_kind(Kind::Membership, 1, MemberList::of(members).unwrap().payload());
        let mut rig = stopped_in_second_segment(rig);
        zero_start_of_newest(&rig);
        assert_eq!(is_refused(&mut rig, hints), other == MemberRole::Observer);
    }
}

#[test]
fn node_that_lost_the_start_of_its_own_generation_counts_as_the_only_voter() {
    for opened_generation in [false, true] {
        let mut rig = Rig::started();
        let leadership =
            Leadership { generation: Generation { counter: 2, ..GENERATION }, term: Term(2) };
        rig.node().state.update(|state| state.found(leadership)).unwrap();
        let mut rig = stopped_in_second_segment(rig);
        zero_start_of_newest(&rig);
        let hints = VoterHints { opened_generation, ..ONE_OF_MANY };
        assert_eq!(is_refused(&mut rig, hints), opened_generation);
    }
}

#[test]
fn power_failure_or_a_complete_copy_needs_no_operator() {
    for (changes, seed) in (0..12).flat_map(|changes| (0..4).map(move |seed| (changes, seed))) {
        let mut rig = written(SEGMENT - 3000);
        rig.fill_to(SEGMENT + 3000);
        rig.disk.stop_after(changes);
        rig.sync_all();
        rig.power_loss(4 * changes + seed);
        if seed == 0 {
            copy_directory(&rig);
        }
        assert!(start(&mut rig, ALONE).unwrap() >= rig.reported, "after {changes} changes");
    }
}
