//! Idempotency keys through [`State`].

use super::*;
use quorate_base::frame::keyed::{KeyItem, expiry_record};
use quorate_base::frame::levels::LEVEL_11;
use quorate_base::frame::payload::TermStart;

fn started() -> Log<Sequencer> {
    let mut log = Log::new(Sequencer::default(), SessionLimits::default());
    let start =
        TermStart { reserved: (LEVEL_11 as u16).into(), ..zerocopy::FromZeros::new_zeroed() };
    log.entry(Kind::TermStart, start.as_bytes());
    log
}

/// Sends a keyed command in a new session. Returns its answer, and whether the service has applied it.
fn send(log: &mut Log<Sequencer>, key: u8, command: &[u8]) -> (Answer, bool) {
    let who = opened(log.open(log.state.sequence().0));
    let before = log.state.service().state_hash();
    let bytes = batch(&[command, KeyItem::new([key; 16], 0).as_bytes()]);
    let Outcome::Replied { answer, .. } = log.send(Kind::CommandBatch, who, 1, 0, &bytes) else {
        panic!("no reply");
    };
    (answer, log.state.service().state_hash() != before)
}

#[test]
fn key_outlasts_its_session_and_a_snapshot_until_it_expires() {
    let mut first = started();
    assert_eq!(send(&mut first, 1, b"pay"), (Answer::Applied, true));
    let mut second = started();
    second.state.restore(&mut &first.snapshot()[..]).unwrap();
    for log in [&mut first, &mut second] {
        assert_eq!(send(log, 1, b"pay"), (Answer::Applied, false));
        assert_eq!(send(log, 1, b"other"), (Answer::Rejected(Rejection::KEY_REUSED), false));
        assert_eq!(send(log, 2, b"pay"), (Answer::Applied, true));
        for _ in 0..20 {
            log.time += Nanos::SECOND;
            log.entry(Kind::GroupSetting, expiry_record(Nanos::SECOND).as_bytes());
        }
        assert_eq!(send(log, 1, b"other"), (Answer::Applied, true));
    }
    assert_eq!(first.state.state_hash(), second.state.state_hash());
}
