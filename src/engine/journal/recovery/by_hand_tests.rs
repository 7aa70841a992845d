//! Manual truncation, recovery and discard, interrupted at every disk change.

use super::tests::{name, written};
use super::*;
use crate::rig::{GROUP, Rig, SEGMENT, write_snapshot};
use crate::segment::header::{Content, SegmentHeader};
use crate::snapshot::SNAPSHOT_FOLDER;
use quorate_base::limits::SEGMENT_HEADER_BYTES;

fn boot(rig: &Rig) -> Boot {
    Boot { boot_id: BootId([rig.boot; 16]), first_incarnation: Incarnation(100) }
}

fn cut(rig: &mut Rig, at: Predecessor) -> Result<(Taken, InOrder), TruncationError> {
    let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).map_err(RecoveryError::NodeState);
    let boot = boot(rig);
    cut_by_hand(&rig.disk, &mut rig.tier, &rig.settings, &store?, boot, at)
}

/// A crashed node whose newest entries are only in the hot tier, with its tail and its log bytes.
fn died() -> (Rig, Predecessor, Vec<u8>) {
    let mut rig = written(SEGMENT + 9000);
    rig.node().state.update(NodeState::allow_memory).unwrap();
    rig.fill_to(2 * SEGMENT + 3000);
    let tail = rig.tail();
    let hot = rig.tier.list().unwrap();
    let payload = |base: u64| {
        if hot.contains(&Position(base)) { rig.hot_payload(base) } else { rig.payload(base) }
    };
    let bytes = [0, SEGMENT, 2 * SEGMENT].map(payload).concat();
    rig.crash_process();
    (rig, tail, bytes)
}

/// The first entry boundary at or after `position`.
fn end_at(rig: &Rig, position: u64) -> Predecessor {
    *rig.ends.range(Position(position)..).next().unwrap().1
}

/// Whether a quarantine file holds the original bytes from `at` to `tail`.
fn is_kept(rig: &Rig, at: Predecessor, tail: Predecessor, bytes: &[u8]) -> bool {
    let names = rig.disk.list().unwrap();
    names.iter().filter(|name| name.starts_with("quarantine/")).any(|name| {
        let kept = rig.disk.bytes(name).unwrap();
        let of = SegmentHeader::decode(&kept);
        of.is_ok_and(|header| header.before == at && header.content == Content::Quarantine)
            && kept[SEGMENT_HEADER_BYTES..]
                .starts_with(&bytes[at.position.0 as usize..tail.position.0 as usize])
    })
}

#[test]
fn manual_truncation_quarantines_both_tiers_and_makes_the_node_provisional() {
    let (mut rig, mut tail, bytes) = died();
    for position in [2 * SEGMENT + 500, SEGMENT + 100, SEGMENT, 3000, 0] {
        let at = end_at(&rig, position);
        let before = rig.tier.list().unwrap();
        let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap();
        let previous = store.state().unwrap();
        let changes = rig.disk.changes();
        let boot = boot(&rig);
        let foreseen =
            foresee_cut(&rig.disk, &mut rig.tier, &rig.settings, Some(&previous), boot, at);
        assert!(rig.disk.changes() == changes && rig.tier.list().unwrap() == before);
        let (taken, done) = cut(&mut rig, at).unwrap();
        assert_eq!(foreseen.unwrap(), Taken { kept_at: None, ..taken.clone() });
        assert!(is_kept(&rig, at, tail, &bytes) && taken.last == tail.sequence, "{taken:?}");
        assert_eq!(done.report.tail, at.position);
        assert!(done.state.provisional && done.state.incarnation > previous.incarnation);
        assert!(done.state.leadership >= previous.leadership && done.state.vote == previous.vote);
        rig.reported = at.position;
        rig.start().unwrap();
        assert_eq!(rig.tail(), at);
        let state = rig.node().state.state().unwrap();
        assert!(!state.may_vote() && !state.may_promise_memory());
        rig.crash_process();
        tail = at;
    }
}

#[test]
fn stale_bytes_of_reused_hot_segments_are_neither_padding_nor_entries() {
    let mut rig = written(100);
    rig.fill_to(5 * SEGMENT + 3000);
    let tail = rig.tail();
    assert!(rig.hot_payload(5 * SEGMENT)[9000..].iter().any(|byte| *byte != 0));
    let (&padding, _) = rig.ends.range(..Position(5 * SEGMENT)).next_back().unwrap();
    let body = &rig.hot_payload(4 * SEGMENT)[(padding.0 % SEGMENT) as usize + 32..];
    assert!(!body.is_empty() && body.iter().all(|byte| *byte == 0));
    rig.crash_process();
    let at = end_at(&rig, 5 * SEGMENT + 500);
    assert_eq!(cut(&mut rig, at).unwrap().0.end, tail.position);
}

#[test]
fn interrupted_manual_truncation_is_all_or_nothing() {
    for power in [false, true] {
        let (mut as_it_was, mut cuts) = (0, 0);
        for changes in 0.. {
            let (mut rig, tail, bytes) = died();
            let (at, durable) = (end_at(&rig, 5000), rig.reported);
            rig.disk.stop_after(changes);
            let done = cut(&mut rig, at).is_ok();
            assert!(done || rig.disk.has_stopped(), "change {changes}");
            if power {
                rig.power_loss(changes);
            } else {
                rig.crash_process();
            }
            // The rig accepts a shorter log at start only if `reported` is lowered.
            rig.reported = at.position;
            rig.start().unwrap();
            let state = rig.node().state.state().unwrap();
            if rig.tail() == at {
                cuts += 1;
                assert!(is_kept(&rig, at, tail, &bytes), "change {changes}");
                assert!(state.provisional && !state.may_vote(), "change {changes}");
            } else {
                as_it_was += 1;
                let least = if power { durable } else { tail.position };
                assert!(rig.tail().position >= least && !done, "change {changes}");
            }
            if done {
                break;
            }
        }
        assert!(as_it_was > 5 && cuts > 10, "{as_it_was} {cuts}");
    }
}

#[test]
fn manual_recovery_keeps_the_node_a_voter() {
    let (mut rig, tail, _) = died();
    let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap();
    let before = store.state().unwrap();
    let boot = boot(&rig);
    let done = bring_in_order(&rig.disk, &mut rig.tier, &rig.settings, &store, boot).unwrap();
    assert!(done.report.tail == tail.position && done.state.clean_mark.is_some());
    // The whole log is on disk now, so losing the hot tier loses nothing.
    rig.power_loss(3);
    rig.start().unwrap();
    let state = rig.node().state.state().unwrap();
    assert_eq!((rig.tail(), state.incarnation), (tail, before.incarnation));
    assert!(state.may_vote());
}

#[test]
fn manual_truncation_needs_an_entry_boundary_and_a_remaining_snapshot() {
    let (mut rig, tail, _) = died();
    let at = end_at(&rig, SEGMENT + 2000);
    rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
    let changes = rig.disk.changes();
    for wrong in [
        Predecessor { position: Position(at.position.0 + 32), ..at },
        Predecessor { chain: quorate_base::types::Chain(at.chain.0 ^ 1), ..at },
        Predecessor { position: tail.position.plus(SEGMENT), ..tail },
    ] {
        let refused = cut(&mut rig, wrong);
        assert!(matches!(
            refused,
            Err(TruncationError::NoEntry { .. } | TruncationError::Recovery(_))
        ));
    }
    assert_eq!(rig.disk.changes(), changes);
    let snapshot = end_at(&rig, SEGMENT + 4000);
    write_snapshot(&rig.disk, snapshot);
    rig.disk.remove(&name(0)).unwrap();
    let refused = cut(&mut rig, at);
    let first = Position(SEGMENT);
    assert!(matches!(refused, Err(TruncationError::NoSnapshot { first: found }) if found == first));
    let above = end_at(&rig, SEGMENT + 6000);
    assert!(cut(&mut rig, above).is_ok());
}

/// A node that is about to discard its log. If `trimmed`, the first segment has been purged.
fn gives_up(trimmed: bool) -> (Rig, Predecessor) {
    let (mut rig, tail, _) = died();
    rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
    if trimmed {
        let covered = end_at(&rig, SEGMENT + 4000);
        write_snapshot(&rig.disk, covered);
        rig.disk.remove(&name(0)).unwrap();
    }
    (rig, tail)
}

fn give_up(rig: &mut Rig) -> Result<InOrder, RecoveryError> {
    let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).map_err(RecoveryError::NodeState);
    let boot = boot(rig);
    give_up_all(&rig.disk, &mut rig.tier, &rig.settings, &store?, boot)
}

#[test]
fn discard_empties_the_log_and_keeps_the_hard_state() {
    for trimmed in [false, true] {
        let (mut rig, tail) = gives_up(trimmed);
        let leadership = Leadership { term: quorate_base::types::Term(7), ..Leadership::default() };
        let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap();
        let before = store.state().unwrap();
        let leadership = Leadership { generation: before.leadership.generation, ..leadership };
        store.update(|state| state.raise(leadership)).unwrap();
        let done = give_up(&mut rig).unwrap();
        let state = done.state;
        assert_eq!((done.report.tail, state.leadership), (Position(0), leadership));
        assert!(state.founded && state.provisional && state.incarnation > before.incarnation);
        let kept: Vec<_> = rig.disk.list().unwrap();
        let kept = kept.iter().filter(|name| name.starts_with("quarantine/"));
        let kept: Vec<_> = kept.filter(|name| name.contains(".qlog")).collect();
        assert_eq!(kept.len(), if trimmed { 2 } else { 3 }, "{kept:?}");
        let last = rig.disk.bytes(kept.iter().max().unwrap()).unwrap();
        let length = tail.position.since(tail.position.segment_base(SEGMENT)) as usize;
        assert_ne!(last[SEGMENT_HEADER_BYTES + length - 32..][..4], [0; 4], "all of it is there");
        rig.reported = Position(0);
        rig.start().unwrap();
        assert!(rig.node().state.update(|state| state.vote(leadership, NodeId(1))).is_err());
        assert_eq!(rig.tail(), Predecessor::genesis(GROUP));
        rig.append_term_start(8);
    }
}

#[test]
fn interrupted_discard_is_repeatable_and_never_leaves_a_voter_with_a_shorter_log() {
    for trimmed in [false, true] {
        let mut stopped = 0;
        for changes in 0.. {
            let (mut rig, tail) = gives_up(trimmed);
            rig.disk.stop_after(changes);
            if give_up(&mut rig).is_ok() {
                break;
            }
            assert!(rig.disk.has_stopped(), "change {changes}");
            stopped += 1;
            if changes % 2 == 0 {
                rig.power_loss(changes);
            } else {
                rig.crash_process();
            }
            let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap();
            let files = rig.disk.list().unwrap().iter().filter(|name| !name.contains('/')).count();
            let state = store.state().unwrap();
            assert!(state.provisional || files >= if trimmed { 3 } else { 4 }, "change {changes}");
            drop(store);
            let done =
                give_up(&mut rig).unwrap_or_else(|error| panic!("change {changes}: {error}"));
            assert!(done.report.tail == Position(0) && done.state.provisional, "{tail:?}");
        }
        assert!(stopped > 20, "{stopped}");
    }
}
