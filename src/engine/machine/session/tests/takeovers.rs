//! Session holders and command digests in the replicated state.

use super::*;
use crate::service::CloseReason;
use quorate_base::frame::expiry::ExpiryHead;
use quorate_base::frame::holder::{Holder, HolderRecord};
use quorate_base::frame::levels::{LEVEL_4, LEVEL_5, LEVEL_6, LEVEL_7, LEVEL_8};
use quorate_base::frame::order::strict_order_record;
use quorate_base::frame::payload::TermStart;

const SESSION: SessionId = SessionId(1);
const HOLDER: Holder = Holder { client: 7, epoch: 9 };

fn switch_to(log: &mut Log<Echo>, level: u64) {
    let start = TermStart { reserved: (level as u16).into(), ..zerocopy::FromZeros::new_zeroed() };
    log.entry(Kind::TermStart, start.as_bytes());
}

fn with_session(level: u64) -> Log<Echo> {
    let mut log = Log::new(Echo::new(), SMALL);
    log.open(5);
    switch_to(&mut log, level);
    log
}

fn restored(log: &Log<Echo>) -> Log<Echo> {
    let mut copy = Log::new(Echo::new(), SMALL);
    copy.state.restore(&mut log.snapshot().as_slice()).expect("its own snapshot");
    copy
}

fn take_over(log: &mut Log<Echo>) -> Outcome {
    log.entry(Kind::GroupSetting, HolderRecord::new(SESSION, HOLDER).as_bytes())
}

#[test]
fn holder_is_in_the_state_hash_and_in_snapshots_until_its_session_closes() {
    let [mut log, mut other] = [LEVEL_5; 2].map(with_session);
    assert_eq!(take_over(&mut log), Outcome::SessionOpened { id: SESSION, nonce: 5 });
    other.entry(Kind::SnapshotMark, &[]);
    assert_ne!(log.state.state_hash(), other.state.state_hash());
    let mut log = restored(&log);
    assert_eq!(log.state.sessions().holder(SESSION), Some(HOLDER));
    log.close(SESSION);
    other.close(SESSION);
    assert_eq!(log.state.state_hash(), other.state.state_hash());
    assert_eq!(take_over(&mut log), Outcome::None);
}

#[test]
fn holder_record_has_no_effect_below_level_5() {
    let mut log = with_session(LEVEL_4);
    assert_eq!(take_over(&mut log), Outcome::None);
    assert_eq!(log.state.sessions().holder(SESSION), None);
}

#[test]
fn digests_outlive_replies_and_do_not_depend_on_when_a_node_restarted() {
    const SWITCH: u64 = 40;
    // The longest replies do not fit, so some commands are rejected.
    let command = |number: u64| number.to_le_bytes().repeat(1 + number as usize % 50);
    let [mut steady, mut restarting] = [LEVEL_4; 2].map(with_session);
    for last in 1..=1222_u64 {
        for log in [&mut steady, &mut restarting] {
            log.command(SESSION, last, last.saturating_sub(2), &command(last));
            if last == SWITCH {
                switch_to(log, LEVEL_5);
            }
        }
        if last % 149 != 30 {
            continue;
        }
        assert_eq!(restarting.snapshot(), steady.snapshot());
        restarting = restored(&restarting);
        let known = (SWITCH + 1).max((last - 1).saturating_sub(1024))..=last;
        for number in (0..=last + 1).filter(|_| last > SWITCH) {
            let digest = command_digest(Kind::Command, &command(number), false);
            let found = restarting.state.sessions().digest_of(SESSION, ClientSequence(number));
            assert_eq!(found, known.contains(&number).then_some(digest), "{number} of {last}");
        }
    }
}

#[test]
fn snapshot_with_a_changed_digest_is_refused() {
    let mut log = with_session(LEVEL_5);
    log.command(SESSION, 1, 0, b"buy");
    let (mut image, digest) = (log.snapshot(), command_digest(Kind::Command, b"buy", false));
    let at = image.windows(4).position(|bytes| bytes == digest.to_le_bytes()).expect("stored");
    image[at] ^= 1;
    assert!(log.state.restore(&mut image.as_slice()).is_err());
}

#[test]
fn strict_session_is_halted_from_the_engines_rejection_until_another_client_takes_over() {
    let mut log = with_session(LEVEL_6);
    let make_strict = |log: &mut Log<Echo>| {
        log.entry(Kind::GroupSetting, strict_order_record(SESSION).as_bytes());
    };
    let record = |log: &mut Log<Echo>, client, resets| {
        let record = HolderRecord::new(SESSION, Holder { client, epoch: 9 });
        log.entry(Kind::GroupSetting, record.with_order_reset(resets).as_bytes());
    };
    let mut last = 0;
    let mut send = |log: &mut Log<Echo>, bytes: usize, answer| {
        *log = restored(log);
        last += 1;
        assert_eq!(
            log.command(SESSION, last, last - 1, &vec![0; bytes]),
            replied(SESSION, last, answer)
        );
    };
    let [no_space, halted] =
        [Rejection::REPLY_SPACE, Rejection::AFTER_REJECTION].map(Answer::Rejected);
    send(&mut log, 1000, no_space);
    record(&mut log, 7, true);
    make_strict(&mut log);
    send(&mut log, 1, Answer::Applied);
    send(&mut log, 1000, no_space);
    send(&mut log, 1, halted);
    make_strict(&mut log);
    record(&mut log, 7, true);
    record(&mut log, 8, false);
    send(&mut log, 1, halted);
    record(&mut log, 9, true);
    send(&mut log, 1, Answer::Applied);

    make_strict(&mut log);
    log.close(SESSION);
    assert_eq!(log.state.sessions().holders_hash(), 0);
}

#[test]
fn record_of_strict_order_has_no_effect_below_level_6() {
    let mut log = with_session(LEVEL_5);
    log.entry(Kind::GroupSetting, strict_order_record(SESSION).as_bytes());
    assert!(!log.state.sessions().is_strict(SESSION));
}

fn end(log: &mut Log<Echo>, session: SessionId, reason: CloseReason) {
    let close = SessionClose { session: session.0.into(), reason: reason as u8, reserved: [0; 7] };
    log.entry(Kind::SessionClose, close.as_bytes());
}

#[test]
fn name_keeps_its_last_number_and_a_last_refusal_until_it_is_ended() {
    for first_level in [LEVEL_6, LEVEL_7] {
        let mut log = with_session(first_level);
        log.entry(
            Kind::GroupSetting,
            HolderRecord::new(SESSION, HOLDER).with_name(true).as_bytes(),
        );
        log.command(SESSION, 1, 0, b"one");
        switch_to(&mut log, LEVEL_7);
        end(&mut log, SESSION, CloseReason::Silent);

        let mut log = restored(&log);
        let second = opened(log.open(5));
        let refused = Answer::Rejected(Rejection::MALFORMED_BATCH);
        assert_eq!(log.send(Kind::CommandBatch, second, 2, 1, b"?"), replied(second, 2, refused));
        end(&mut log, second, CloseReason::Silent);

        let third = opened(log.open(5));
        let mut log = restored(&log);
        assert_eq!(log.state.sessions().reply(third, ClientSequence(2)).unwrap().answer, refused);
        end(&mut log, third, CloseReason::Asked);
        let fourth = opened(log.open(5));
        assert_eq!(log.state.sessions().info(fourth).unwrap().last, ClientSequence(0));
    }
}

#[test]
fn strict_order_survives_a_larger_table() {
    let mut log = with_session(LEVEL_6);
    log.entry(Kind::GroupSetting, strict_order_record(SESSION).as_bytes());
    log.state.sessions_mut().grow(SessionLimits { sessions_max: 2 * SMALL.sessions_max, ..SMALL });
    assert!(log.state.sessions().is_strict(SESSION));
}

#[test]
fn expiry_survives_a_snapshot_and_neither_halts_a_session_nor_hides_a_halt() {
    let expire = |log: &mut Log<Echo>, number: u64| {
        let first = CommandPrefix {
            session: SESSION.0.into(),
            client_sequence: number.into(),
            received_through: 0.into(),
        };
        let head = ExpiryHead::new(first, Timestamp(1));
        log.entry(Kind::GroupSetting, &[head.as_bytes(), &77_u32.to_le_bytes()].concat());
        log.state.sessions().reply(SESSION, ClientSequence(number)).map(|reply| reply.answer)
    };
    assert_eq!(expire(&mut with_session(LEVEL_5), 1), None);
    let mut log = with_session(LEVEL_8);
    log.entry(Kind::GroupSetting, strict_order_record(SESSION).as_bytes());
    assert_eq!(expire(&mut log, 2), None);
    for number in [1, 1, 2] {
        assert_eq!(expire(&mut log, number), Some(Answer::Rejected(Rejection::EXPIRED)));
    }
    let copy = restored(&log);
    assert_eq!(copy.state.state_hash(), log.state.state_hash());
    assert_eq!(copy.state.sessions().digest_of(SESSION, ClientSequence(2)), Some(77));
    log.state.sessions_mut().halt_if_strict(SESSION);
    assert_eq!(expire(&mut log, 3), Some(Answer::Rejected(Rejection::AFTER_REJECTION)));
}
