//! Bursts of commands, which one store publishes.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::storage::heap::HeapHotTier;
use crate::storage::{HotTier, SegmentView};
use quorate_base::prng::Prng;
use quorate_base::types::Received;

/// Appends as many of `payloads` as one burst takes, and returns their number.
fn burst(log: &mut HotLog<HeapMemory>, payloads: &[Vec<u8>]) -> usize {
    let mut count = 0;
    log.append_burst(Term(1), NOW, payloads[0].len(), |burst| {
        let pushed = |bytes: &&Vec<u8>| {
            burst.push(Kind::Command, bytes.len(), |to| to.copy_from_slice(bytes))
        };
        count = payloads.iter().take_while(pushed).count();
    })
    .unwrap();
    count
}

#[test]
fn bursts_write_the_same_log_as_single_appends_and_verify_in_bursts() {
    for seed in 0..8 {
        let mut random = Prng::new(seed);
        let (mut single, mut in_bursts, mut follower) = (log(4), log(4), log(4));
        start_term(&mut single, 1);
        start_term(&mut in_bursts, 1);
        let mut longest = 0;
        while single.tail().position < Position(2 * SEGMENT + 100) {
            let count = 1 + random.next_u64() % 40;
            let payload = |n| vec![n as u8 | 1; (random.next_u64() % 200) as usize];
            let payloads: Vec<_> = (0..count).map(payload).collect();
            let taken = burst(&mut in_bursts, &payloads);
            longest = longest.max(taken);
            for payload in &payloads[..taken] {
                command(&mut single, payload);
            }
            assert_eq!(in_bursts.tail(), single.tail());
        }
        assert!(longest > 8);
        check(&in_bursts);
        assert_eq!(image(&in_bursts), image(&single));

        follower.place(Position(0), &image(&in_bursts));
        let received = Received(in_bursts.tail().position);
        while follower.tail() != in_bursts.tail() {
            let most = 1 + (random.next_u64() % 500) as usize;
            let verified = follower.verify(received, most, Term(1));
            assert!((1..=most).contains(&verified.frames) && verified.bad.is_none());
            let tail = follower.tail().position;
            assert_eq!(
                follower.segments.at(tail).unwrap().memory.published(follower.offset(tail)),
                0
            );
        }
        check(&follower);
    }
}

#[test]
fn interrupted_burst_publishes_nothing_and_a_shorter_one_hides_its_bytes() {
    let mut log = log(1);
    start_term(&mut log, 1);
    let before = log.tail();
    let interrupted = catch_unwind(AssertUnwindSafe(|| {
        log.append_burst(Term(1), NOW, 32, |burst| {
            assert!((0..3).all(|_| burst.push(Kind::Command, 32, |to| to.fill(0xFF))));
            panic!("the process dies here");
        })
    }));
    assert!(interrupted.is_err());
    assert_eq!(log.tail(), before);
    check(&log);
    // The word after this frame is where the second frame of the lost burst began.
    assert_eq!(burst(&mut log, &[vec![1; 32]]), 1);
    check(&log);
}

#[test]
fn corrupt_frame_in_a_received_burst_keeps_the_frames_before_it() {
    let (mut leader, mut follower) = (log(1), log(1));
    start_term(&mut leader, 1);
    assert_eq!(burst(&mut leader, &vec![vec![7; 32]; 6]), 6);
    let bad = leader.seek_sequence(Sequence(5)).unwrap();
    let mut bytes = image(&leader);
    bytes[bad.0 as usize + FRAME_HEADER_BYTES] ^= 1;
    follower.place(Position(0), &bytes);
    let verified = follower.verify(Received(leader.tail().position), 100, Term(1));
    assert_eq!((verified.frames, verified.bad.map(|bad| bad.position)), (4, Some(bad)));
    check(&follower);
}

/// `HeapMemory` copies one frame to its view per `publish`, as a custom tier may.
#[test]
fn tier_that_publishes_frame_by_frame_shows_whole_bursts() {
    let viewed = || {
        let (mut tier, mut log) = (HeapHotTier::new(SEGMENT, 1), log(0));
        tier.create(Position(0)).unwrap();
        let (memory, view) = tier.open(Position(0)).unwrap();
        log.add_segment(Position(0), memory).unwrap();
        (log, view)
    };
    let ((mut leader, leader_view), (mut follower, follower_view)) = (viewed(), viewed());
    start_term(&mut leader, 1);
    assert_eq!(burst(&mut leader, &vec![vec![7; 32]; 6]), 6);
    let bytes = image(&leader);
    follower.place(Position(0), &bytes);
    follower.verify(Received(leader.tail().position), 100, Term(1));
    assert_eq!(leader_view.bytes(0, bytes.len()), bytes);
    assert_eq!(follower_view.bytes(0, bytes.len()), bytes);
}
