//! Recovery of logs that the real writers produced, after crashes and file damage.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::recovery::table::Zone;
use crate::rig::{GROUP, Rig, SEGMENT};
use crate::segment::header::{Content, SegmentHeader};
use crate::segment::sync_marker::Seal;
use crate::storage::{HotTier, SegmentMemory, segment_name};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::Nanos;

pub(super) const PAGE: u64 = SEGMENT_HEADER_BYTES as u64;

pub(super) fn name(base: u64) -> String {
    segment_name(Position(base))
}

/// A node whose log is durable and certain up to `position`.
pub(super) fn written(position: u64) -> Rig {
    let mut rig = Rig::started();
    rig.fill_to(position);
    rig.sync_all();
    rig
}

pub(super) fn newest_seal(rig: &Rig) -> Seal {
    let files = (0..8).filter_map(|n| rig.disk.bytes(&name(n * SEGMENT)));
    files.filter_map(|page| Seal::newest(&page, GROUP)).max_by_key(Seal::order).unwrap()
}

pub(super) fn flip(rig: &Rig, base: u64, offset: u64) {
    rig.disk.rot(&name(base), PAGE + offset, |bytes| bytes[0] ^= 1);
}

pub(super) fn damage(rig: &mut Rig) -> Vec<DamagedRange> {
    match rig.start() {
        Err(RecoveryError::Damage { ranges, .. }) => ranges,
        Ok(()) => panic!("started: {}", rig.node().report),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn empty_directory_recovers_to_an_empty_log() {
    let mut rig = Rig::new();
    rig.start().unwrap();
    assert_eq!(rig.tail(), Predecessor::genesis(GROUP));
    let report = rig.node().report.clone();
    assert!(rig.node().stateless && report.provisional && !report.state_missing);
    rig.crash_process();
    rig.start().unwrap();
    assert!(rig.node().stateless, "nothing has happened yet");
}

#[test]
fn nothing_changes_on_the_disk_when_all_is_certain() {
    let mut rig = written(3 * SEGMENT + 1000);
    let tail = rig.tail();
    rig.power_loss(1);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
    let report = &rig.node().report;
    assert!(report.rewritten.is_empty() && report.cut.is_none());
    assert_eq!((report.finding, report.decision), (Finding::End, Decision::CleanEnd));
}

#[test]
fn a_log_that_ends_with_a_full_segment_goes_on_in_the_next() {
    let mut rig = Rig::started();
    while rig.tail().position.0 < SEGMENT {
        let left = SEGMENT - rig.tail().position.0;
        rig.append(&vec![3; if left > 1024 { 992 } else { left as usize - 32 }]);
    }
    assert_eq!(rig.tail().position.0, SEGMENT);
    rig.sync_all();
    for seed in 0..3 {
        rig.power_loss(seed);
        rig.start().unwrap();
        assert_eq!(rig.tail().position.0, SEGMENT);
    }
    rig.append(b"on it goes");
    rig.sync_all();
    rig.crash_process();
    rig.start().unwrap();
    assert!(rig.tail().position.0 > SEGMENT);
}

#[test]
fn what_is_only_in_the_hot_tier_survives_the_process_and_reaches_the_disk() {
    let mut rig = written(5000);
    rig.fill_to(2 * SEGMENT + 3000);
    let tail = rig.tail();
    rig.crash_process();
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
    let report = rig.node().report.clone();
    assert!(report.hot_intact && report.from_hot_bytes > 2 * SEGMENT - 3000, "{report}");
    assert_eq!(report.rewritten.len(), 3);
    rig.power_loss(7);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail, "recovery made it durable");
}

#[test]
fn a_hot_tier_that_lost_a_segment_is_not_intact() {
    let mut rig = written(5000);
    rig.node().state.update(NodeState::allow_memory).unwrap();
    rig.fill_to(SEGMENT + 3000);
    rig.crash_process();
    rig.tier.remove(Position(SEGMENT)).unwrap();
    rig.start().unwrap();
    let report = rig.node().report.clone();
    assert_eq!((report.finding, report.decision), (Finding::HotMissing, Decision::CutTorn));
    assert!(report.provisional && !report.hot_intact, "what it acknowledged from memory is gone");
    assert_eq!(rig.tail().position.0, SEGMENT);
}

#[test]
fn corrupt_hot_frame_ends_the_log_and_makes_the_node_provisional() {
    let mut rig = written(5000);
    rig.node().state.update(NodeState::allow_memory).unwrap();
    let good = rig.tail();
    rig.append(&[9; 100]);
    rig.append(&[9; 100]);
    rig.crash_process();
    let (mut memory, _) = rig.tier.open(Position(0)).unwrap();
    memory.bytes_mut(good.position.0 + 40, 1)[0] ^= 1;
    drop(memory);
    rig.start().unwrap();
    assert_eq!(rig.tail(), good);
    let report = rig.node().report.clone();
    assert_eq!(report.finding, Finding::HotBadFrame);
    assert!(report.provisional);
    let cut = report.cut.as_ref().unwrap();
    let kept = rig.disk.bytes(&cut.kept_at).unwrap();
    assert_eq!(SegmentHeader::decode(&kept).unwrap().before, good);
}

/// A torn tail never blocks a start: it is truncated and reported, also if the frame crosses a page.
#[test]
fn a_torn_last_frame_across_a_page_is_cut_kept_and_reported() {
    // Vary how much of the frame's second page reached the disk.
    for torn in [0_usize, 1, 500, 512, 900, 1000] {
        let mut rig = Rig::started();
        while rig.tail().position.0 + 600 < 4096 {
            rig.append(&[1; 400]);
        }
        rig.sync_all();
        let certain = rig.tail();
        // The frame reaches the disk without a seal, so it was never reported as durable.
        let before = rig.disk.bytes(&name(0)).unwrap();
        rig.append(&[2; 1500]);
        let end = rig.tail().position.0;
        assert!(certain.position.0 < 4096 && end > 4096 + 1000, "{certain:?} {end}");
        let frame = rig.hot_payload(0)[certain.position.0 as usize..end as usize].to_vec();
        let torn_at = 4096 + torn - certain.position.0 as usize;
        rig.power_loss(1);
        let mut bytes = before;
        bytes[(PAGE + certain.position.0) as usize..][..torn_at].copy_from_slice(&frame[..torn_at]);
        rig.disk.put(&name(0), &bytes);
        rig.start().unwrap();
        assert_eq!(rig.tail(), certain);
        let report = rig.node().report.clone();
        assert_eq!(
            (report.finding, report.zone, report.decision),
            (Finding::BadFrame, Zone::AboveClaimed, Decision::CutTorn)
        );
        assert!(!report.provisional);
        let cut = report.cut.clone().unwrap();
        assert_eq!((cut.from, cut.promised), (certain.position, false));
        let kept = rig.disk.bytes(&cut.kept_at).unwrap();
        let header = SegmentHeader::decode(&kept).unwrap();
        assert_eq!((header.content, header.before), (Content::Quarantine, certain));
        assert!(frame.starts_with(&kept[PAGE as usize..]), "the very bytes are kept");
        assert!(report.to_string().contains("kept_at=quarantine/"), "{report}");
        // The frame stays truncated, and the log accepts new entries.
        rig.append(b"next");
        rig.sync_all();
        let tail = rig.tail();
        rig.power_loss(9);
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail);
    }
}

#[test]
fn a_bad_frame_between_certain_and_claimed_is_cut_and_makes_provisional() {
    let mut rig = written(3000);
    let certain = rig.tail();
    rig.append(&[1; 600]);
    rig.append(&[2; 600]);
    // Sync one batch. Its seal claims it, and no later seal makes it certain.
    rig.node().syncer.set_settle_delay_ns(Nanos::SECOND);
    rig.step_sync();
    assert!(rig.reported > certain.position);
    rig.power_loss(1);
    flip(&rig, 0, certain.position.0 + 100);
    rig.reported = certain.position;
    rig.start().unwrap();
    assert_eq!(rig.tail(), certain);
    let report = rig.node().report.clone();
    assert_eq!((report.zone, report.decision), (Zone::Claimed, Decision::CutProvisional));
    assert!(report.provisional);
    let cut = report.cut.unwrap();
    assert!(cut.promised && cut.entries == 2, "{cut}");
    // The node stays provisional, and the truncation has withdrawn the claim.
    rig.power_loss(2);
    rig.start().unwrap();
    let report = &rig.node().report;
    assert!(report.provisional && report.decision == Decision::CleanEnd, "{report}");
}

/// A damaged log entry never makes recovery skip to the next file.
#[test]
fn damage_is_never_cut_nor_skipped() {
    let mut rig = written(3 * SEGMENT + 2000);
    let ends: Vec<_> = rig.ends.values().copied().collect();
    let tail = rig.tail();
    rig.power_loss(1);
    for (base, offset) in [(0, 2000), (SEGMENT, 40), (2 * SEGMENT, 30_000), (3 * SEGMENT, 1000)] {
        let position = Position(base + offset);
        let from = ends.iter().rfind(|end| end.position <= position).unwrap().position;
        let to = ends.iter().find(|end| end.position > position).unwrap().position;
        flip(&rig, base, offset);
        let before = rig.disk.list().unwrap();
        let ranges = damage(&mut rig);
        assert_eq!(ranges.len(), 1, "{ranges:?}");
        let range = &ranges[0];
        assert_eq!((range.from, range.to), (from, to), "the very frame at {position}");
        assert_eq!(
            (range.file.as_str(), range.offset),
            (&*name(base), PAGE + from.since(Position(base)))
        );
        assert_eq!(rig.disk.list().unwrap(), before, "nothing was touched");
        // The node starts once the byte is repaired, as it would be from a peer.
        flip(&rig, base, offset);
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail);
        rig.power_loss(1);
    }
}

#[test]
fn every_damaged_range_is_named() {
    let mut rig = written(2 * SEGMENT + 2000);
    rig.power_loss(1);
    for position in [1000, 20_000, SEGMENT + 5000, 2 * SEGMENT + 500] {
        flip(&rig, position / SEGMENT * SEGMENT, position % SEGMENT);
    }
    // Overwrite a whole frame header, so that the frame's length is lost too.
    let (&start, _) = rig.ends.range(Position(40_000)..).next().unwrap();
    rig.disk.rot(&name(0), PAGE + start.0, |bytes| bytes[..32].fill(0xEE));
    let ranges = damage(&mut rig);
    assert_eq!(ranges.len(), 5, "{ranges:#?}");
    assert!(ranges.windows(2).all(|pair| pair[0].to <= pair[1].from));
    assert_eq!(ranges[2].from, start);
}

#[test]
fn a_missing_or_short_or_unreadable_file_below_certain_is_damage() {
    for case in 0..4 {
        let mut rig = written(3 * SEGMENT + 2000);
        rig.power_loss(1);
        let bytes = rig.disk.bytes(&name(SEGMENT)).unwrap();
        let finding = match case {
            0 => {
                rig.disk.remove(&name(SEGMENT)).unwrap();
                Finding::Missing
            }
            1 => {
                rig.disk.put(&name(SEGMENT), &bytes[..30_000]);
                Finding::Missing
            }
            2 => {
                rig.disk.fail_reads(&name(SEGMENT), 20_000..20_512);
                Finding::Unreadable
            }
            _ => {
                // A lost range in the middle of the file reads as zeros.
                rig.disk.rot(&name(SEGMENT), PAGE, |bytes| bytes[8192..16384].fill(0));
                Finding::Hole
            }
        };
        let ranges = damage(&mut rig);
        assert_eq!(ranges[0].file, name(SEGMENT), "{ranges:?}");
        // A frame may reach into the hole, and is then reported as invalid instead.
        assert!(ranges[0].finding == finding || case == 3, "{ranges:?}");
    }
}

#[test]
fn the_end_of_a_certain_log_cannot_be_lost_unnoticed() {
    let mut rig = written(2 * SEGMENT + 2000);
    rig.power_loss(1);
    let last = rig.disk.bytes(&name(2 * SEGMENT)).unwrap();
    rig.disk.rot(&name(2 * SEGMENT), PAGE + 1000, |bytes| bytes.fill(0));
    assert!(matches!(
        damage(&mut rig)[0].finding,
        Finding::BadFrame | Finding::End | Finding::Hole
    ));
    rig.disk.put(&name(2 * SEGMENT), &last);
    rig.start().unwrap();
}

#[test]
fn a_damaged_header_page_is_written_anew_from_the_chain() {
    let mut rig = written(2 * SEGMENT + 2000);
    let tail = rig.tail();
    rig.power_loss(1);
    for base in [SEGMENT, 2 * SEGMENT] {
        rig.disk.rot(&name(base), 0, |bytes| bytes[16] ^= 4);
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail);
        assert!(rig.node().report.rewritten.contains(&Position(base)));
        rig.crash_process();
    }
}

#[test]
fn damage_on_the_disk_is_repaired_from_the_hot_tier_after_a_crash_of_the_process() {
    let mut rig = written(SEGMENT + 9000);
    let tail = rig.tail();
    rig.crash_process();
    flip(&rig, SEGMENT, 4000);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
    let repaired = rig.node().report.repaired_at.unwrap();
    assert!(repaired.0 <= SEGMENT + 4000 && repaired.0 > SEGMENT, "{}", rig.node().report);
    rig.power_loss(1);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
}

#[test]
fn the_log_of_another_node_with_the_same_beginning_is_not_taken_for_this_one() {
    let mut rig = written(3000);
    rig.power_loss(1);
    let ours = rig.disk.bytes(&name(0)).unwrap();
    let mut other = Rig::started();
    other.fill_to(1500);
    other.append_term_start(2);
    other.fill_to(4000);
    other.sync_all();
    // Combine the other node's frames with this node's seals.
    let mut bytes = other.disk.bytes(&name(0)).unwrap();
    bytes[1024..2048].copy_from_slice(&ours[1024..2048]);
    rig.disk.put(&name(0), &bytes);
    assert_eq!(damage(&mut rig)[0].finding, Finding::NotTheSealedLog);
}

#[test]
fn a_file_that_does_not_adjoin_the_log_is_moved_away_as_it_is() {
    let mut rig = written(3000);
    let tail = rig.tail();
    rig.power_loss(1);
    let mut far = SegmentHeader::decode(&rig.disk.bytes(&name(0)).unwrap()).unwrap();
    far.before.position = Position(SEGMENT << 40);
    let mut file = far.encode().to_vec();
    file.extend([7; 5000]);
    rig.disk.put(&segment_name(far.before.position), &file);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
    let report = rig.node().report.clone();
    assert_eq!(report.moved, [format!("quarantine/stray-{}", segment_name(far.before.position))]);
    assert_eq!(rig.disk.bytes(&report.moved[0]).unwrap(), file);
    assert_eq!(report.decision, Decision::CutTorn);
    rig.crash_process();
    rig.start().unwrap();
    assert_eq!((rig.tail(), rig.node().report.moved.len()), (tail, 0));
}

#[test]
fn short_preallocated_file_is_extended_again() {
    let mut rig = written(3000);
    rig.power_loss(1);
    let bytes = rig.disk.bytes(&name(0)).unwrap();
    rig.disk.put(&name(0), &bytes[..10_000]);
    rig.start().unwrap();
    assert_eq!(rig.disk.bytes(&name(0)).unwrap(), bytes_with_newer_seal(&rig, &bytes));
}

#[test]
fn a_padding_frame_whose_zeroes_are_gone_gets_them_back() {
    let mut rig = written(SEGMENT + 2000);
    let tail = rig.tail();
    rig.power_loss(1);
    let bytes = rig.disk.bytes(&name(0)).unwrap();
    rig.disk.put(&name(0), &bytes[..bytes.len() - 8]);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
    assert!(rig.payload(0) == bytes[PAGE as usize..], "and nothing else has changed");
}

#[test]
fn garbage_in_the_body_of_padding_cuts_nothing() {
    let mut rig = written(SEGMENT + 2000);
    let tail = rig.tail();
    rig.power_loss(1);
    flip(&rig, 0, SEGMENT - 8);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
    assert!(rig.node().report.cut.is_none() && !rig.node().report.provisional);
}

/// `bytes` with the seals of the rig's current first segment.
fn bytes_with_newer_seal(rig: &Rig, bytes: &[u8]) -> Vec<u8> {
    let mut expected = bytes.to_vec();
    expected[1024..2048].copy_from_slice(&rig.disk.bytes(&name(0)).unwrap()[1024..2048]);
    expected
}

#[test]
fn unfinished_replacement_of_an_own_file_does_not_prevent_a_start() {
    let mut rig = written(3000);
    rig.power_loss(1);
    rig.settings.known_names.push("datagrams.from".to_owned());
    rig.disk.put("datagrams.from.new", b"17");
    rig.start().unwrap();
}

#[test]
fn foreign_files_get_specific_errors() {
    let mut rig = written(3000);
    rig.power_loss(1);
    let good = rig.disk.bytes(&name(0)).unwrap();
    rig.disk.put("holiday.jpg", b"\xFF\xD8");
    let error = rig.start().unwrap_err();
    assert!(matches!(&error, RecoveryError::ForeignFile { name } if name == "holiday.jpg"));
    assert!(error.to_string().starts_with("holiday.jpg: not a file of this node"));
    rig.disk.remove("holiday.jpg").unwrap();
    rig.disk.put(&name(SEGMENT), b"%PDF-1.7 and so on");
    let error = rig.start().unwrap_err();
    assert!(matches!(
        &error,
        RecoveryError::Header { name: file, error: HeaderError::Foreign { .. } } if *file == name(SEGMENT)
    ));
    rig.disk.remove(&name(SEGMENT)).unwrap();
    let header = SegmentHeader { group: GroupId(5), ..SegmentHeader::decode(&good).unwrap() };
    let mut other = good.clone();
    header.encode_into(&mut other);
    rig.disk.put(&name(0), &other);
    let error = rig.start().unwrap_err();
    assert!(matches!(error, RecoveryError::Header { error: HeaderError::Group { .. }, .. }));
    rig.disk.put(&name(0), &good);
    rig.disk.put(&name(SEGMENT), &good);
    let error = rig.start().unwrap_err();
    assert!(matches!(error, RecoveryError::Header { error: HeaderError::Base { .. }, .. }));
    rig.disk.remove(&name(SEGMENT)).unwrap();
    rig.settings.segment_bytes = 2 * SEGMENT;
    let error = rig.start().unwrap_err();
    assert!(matches!(error, RecoveryError::Header { error: HeaderError::SegmentBytes { .. }, .. }));
    rig.settings.segment_bytes = SEGMENT;
    rig.settings.known_names = vec!["snapshots/".to_owned()];
    rig.disk.put("snapshots/1", b"");
    rig.start().unwrap();
}

#[test]
fn missing_node_state_starts_stateless_and_a_corrupt_one_is_refused() {
    let mut rig = written(3000);
    let tail = rig.tail();
    rig.power_loss(1);
    let state = rig.disk.bytes("node.state").unwrap();
    // A corrupt copy is restored from the other one.
    rig.disk.rot("node.state", 100, |bytes| bytes[0] ^= 1);
    rig.start().unwrap();
    assert!(!rig.node().report.provisional);
    rig.crash_process();
    rig.disk.rot("node.state", 4096 + 100, |bytes| bytes[0] ^= 1);
    rig.start().unwrap();
    rig.crash_process();
    for copy in [100, 4096 + 100] {
        rig.disk.rot("node.state", copy, |bytes| bytes[0] ^= 1);
    }
    let error = rig.start().unwrap_err();
    assert!(matches!(error, RecoveryError::NodeState(NodeStateError::Damaged)), "{error}");
    rig.disk.remove("node.state").unwrap();
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
    assert!(rig.node().stateless);
    let report = &rig.node().report;
    assert!(report.state_missing && report.provisional);
    assert_eq!(state.len(), 3 * 4096, "two copies and the log extent");
}

#[test]
fn clean_shutdown_keeps_the_node_a_voter_for_one_start() {
    let mut rig = written(3000);
    let tail = rig.tail();
    rig.node().state.update(NodeState::allow_memory).unwrap();
    let mark = crate::state::node_state::CleanMark { tail, commit: Commit(tail.position) };
    rig.node().state.update(|state| state.stop(mark, Durable(tail.position))).unwrap();
    rig.power_loss(1);
    rig.start().unwrap();
    let report = rig.node().report.clone();
    assert!(report.clean_start && !report.provisional && !report.hot_intact);
    assert_eq!(rig.node().state.state().unwrap().clean_mark, None);
    rig.power_loss(1);
    rig.start().unwrap();
    assert!(rig.node().report.provisional, "the mark covered one stop only");
}

/// The process crashes with an unsynced batch that spans two files. Then the power fails while
/// recovery rewrites them.
#[test]
fn power_may_fail_at_any_change_that_recovery_makes() {
    let mut done = false;
    for changes in 0..80 {
        let mut rig = written(SEGMENT - 3000);
        let certain = rig.tail();
        rig.fill_to(SEGMENT + 3000);
        // The seal is in the second file, and only the first one is synced.
        rig.disk.fail_syncs(&name(SEGMENT));
        rig.step_sync();
        assert!(rig.node().failed);
        let tail = rig.tail();
        rig.crash_process();
        rig.disk.stop_after(changes);
        match rig.start() {
            Ok(()) => {
                assert_eq!(rig.tail(), tail);
                done = true;
                break;
            }
            Err(RecoveryError::Io { .. } | RecoveryError::NodeState(_)) => {
                rig.power_loss(changes);
                rig.reported = certain.position;
                rig.start().unwrap();
            }
            Err(other) => panic!("after {changes} changes: {other}"),
        }
        // The recovered log must survive another power loss.
        let tail = rig.tail();
        rig.power_loss(changes + 1);
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail);
    }
    assert!(done, "recovery makes fewer changes than that");
}

#[test]
fn an_unfinished_cut_is_finished() {
    use crate::state::node_state::Truncation;
    use quorate_base::types::CutEpoch;
    let mut rig = written(SEGMENT + 9000);
    let (_, &at) = rig.ends.range(..Position(5000)).next_back().unwrap();
    for machine in [false, true] {
        // Crash right after the truncation is recorded, while the files still hold the suffix.
        let epoch = CutEpoch(rig.node().epoch.0 + 1);
        rig.node().state.update(|state| state.truncate(Truncation { at, epoch })).unwrap();
        rig.reported = at.position;
        if machine {
            rig.power_loss(1);
        } else {
            rig.crash_process();
        }
        rig.start().unwrap();
        assert_eq!(rig.tail(), at);
        let report = &rig.node().report;
        assert!(report.finished_cut && report.cut.is_none() && !report.provisional, "{report}");
        assert_eq!(rig.node().epoch, epoch);
        assert!(rig.disk.bytes(&name(SEGMENT)).is_none_or(|bytes| bytes.iter().all(|&b| b == 0)));
        rig.fill_to(SEGMENT + 9000);
        rig.sync_all();
        let tail = rig.tail();
        rig.crash_process();
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail, "the record says nothing about what came after it");
    }
}

#[test]
fn term_starts_are_recovered() {
    let mut rig = Rig::started();
    for term in 2..6 {
        rig.fill_to(u64::from(term) * 20_000);
        rig.append_term_start(term);
    }
    let expected: Vec<_> = rig.node().log.terms().iter().collect();
    rig.sync_all();
    rig.power_loss(1);
    rig.start().unwrap();
    let found: Vec<_> = rig.node().log.terms().iter().collect();
    assert_eq!(found, expected);
    assert_eq!(rig.node().log.last_leadership().term.0, 5);
}

/// One batch carried the log into its second segment, so that file had the only seals that cover the
/// first one.
#[test]
fn damage_below_a_segment_that_lost_both_seals_is_not_truncated() {
    let mut rig = written(SEGMENT + 9000);
    let tail = rig.tail();
    rig.power_loss(1);
    let injuries = [Injury::Header(1024 + 9), Injury::Header(1536 + 9), Injury::Flip(10_600)];
    for injury in &injuries {
        injury.inflict(&rig);
    }
    let ranges = damage(&mut rig);
    assert!(ranges.len() == 1 && (ranges[0].from.0..ranges[0].to.0).contains(&10_600));
    // A peer repairs the entry.
    injuries[2].inflict(&rig);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
}

/// A kind of damage to the segment files.
#[derive(Clone, Debug)]
enum Injury {
    Truncate(u64),
    Zero(u64, u64),
    Flip(u64),
    Garbage(u64, Vec<u8>),
    Header(u64),
}

fn injury() -> impl Strategy<Value = Injury> {
    let at = 0..3 * SEGMENT;
    prop_oneof![
        at.clone().prop_map(Injury::Truncate),
        (at.clone(), 1_u64..9000).prop_map(|(from, length)| Injury::Zero(from, length)),
        at.clone().prop_map(Injury::Flip),
        (at, proptest::collection::vec(any::<u8>(), 1..2000))
            .prop_map(|(from, bytes)| Injury::Garbage(from, bytes)),
        (0..PAGE).prop_map(Injury::Header),
    ]
}

impl Injury {
    /// Applies the damage to the log of `rig`.
    fn inflict(&self, rig: &Rig) {
        let change = |at: u64, change: &dyn Fn(&mut [u8])| {
            let base = at / SEGMENT * SEGMENT;
            rig.disk.rot(&name(base), PAGE + at % SEGMENT, |bytes| change(bytes));
        };
        match self {
            Self::Truncate(at) => {
                let base = at / SEGMENT * SEGMENT;
                if let Some(bytes) = rig.disk.bytes(&name(base)) {
                    let keep = ((PAGE + at % SEGMENT) as usize).min(bytes.len());
                    rig.disk.put(&name(base), &bytes[..keep]);
                }
            }
            Self::Zero(at, length) => change(*at, &|bytes| {
                let length = bytes.len().min(*length as usize);
                bytes[..length].fill(0);
            }),
            Self::Flip(at) => change(*at, &|bytes| {
                if let Some(byte) = bytes.first_mut() {
                    *byte ^= 0x10;
                }
            }),
            Self::Garbage(at, garbage) => change(*at, &|bytes| {
                let length = bytes.len().min(garbage.len());
                bytes[..length].copy_from_slice(&garbage[..length]);
            }),
            Self::Header(at) => rig.disk.rot(&name(SEGMENT), *at, |bytes| {
                if let Some(byte) = bytes.first_mut() {
                    *byte ^= 0x10;
                }
            }),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    /// After any damage, recovery either returns a prefix that includes everything certain, or reports
    /// where the damage is and changes nothing. If the newest seal is damaged together with its batch,
    /// the node may instead start as provisional.
    #[test]
    fn any_injury_gives_a_prefix_or_names_the_damage(
        certain in 0_u64..2 * SEGMENT,
        more in 0_u64..SEGMENT / 2,
        injuries in proptest::collection::vec(injury(), 1..4),
    ) {
        let mut rig = written(certain);
        let certain = rig.tail();
        rig.fill_to(certain.position.0 + more);
        rig.step_sync();
        rig.power_loss(certain.position.0);
        let certain = newest_seal(&rig).certain;
        for injury in &injuries {
            injury.inflict(&rig);
        }
        rig.reported = newest_seal(&rig).certain.position;
        let names: BTreeSet<_> = rig.disk.list().unwrap().into_iter().collect();
        match rig.start() {
            Ok(()) => {
                prop_assert!(rig.tail().position >= certain.position || rig.node().report.provisional);
            }
            Err(RecoveryError::Damage { ranges, .. }) => {
                let first = &ranges[0];
                prop_assert!(first.from < certain.position || first.finding == Finding::SealsLost);
                prop_assert!(rig.ends.contains_key(&first.from), "it ends with a whole frame");
                let now: BTreeSet<_> = rig.disk.list().unwrap().into_iter().collect();
                prop_assert_eq!(names, now);
            }
            Err(RecoveryError::Header { error, .. }) => {
                // The checksum proves a damaged magic or version only if the other fields are intact.
                let hits = |range: core::ops::Range<u64>| {
                    injuries.iter().any(|injury| matches!(injury, Injury::Header(at) if range.contains(at)))
                };
                prop_assert!(hits(0..10) && hits(10..128), "{}", error);
            }
            Err(other) => prop_assert!(false, "{}", other),
        }
    }
}
