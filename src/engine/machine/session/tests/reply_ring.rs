//! Where a reply lies changes neither its bytes nor the state.

use super::*;

const LIMITS: SessionLimits =
    SessionLimits { reply_bytes_total: 16 * 1024, session_reply_bytes: 4 * 1024, ..SMALL };

#[test]
fn replies_of_a_quiet_session_outlast_laps_of_the_ring() {
    let mut log = Log::new(Echo::new(), LIMITS);
    let quiet = opened(log.open(1));
    let busy = opened(log.open(2));
    let bytes = |number: u64| vec![number as u8; number as usize * 37 % 1025];
    let mut sent = 0;
    for number in 1..=2000 {
        log.command(busy, number, number - 1, &bytes(number));
        assert_eq!(log.state.last_reply(), bytes(number));
        if number % 23 == 1 {
            sent += 1;
            log.command(quiet, sent, 0, &bytes(sent));
        }
        for kept in sent.max(3) - 2..=sent {
            assert_eq!(log.reply(quiet, kept), Some(bytes(kept)));
        }
        if number % 100 == 2 {
            // The ring must forget the replies of the table that a restore replaces.
            let image = log.snapshot();
            let hash = log.state.state_hash();
            log.state.restore(&mut &image[..]).unwrap();
            assert_eq!(log.state.state_hash(), hash);
        }
    }
}

#[test]
fn claimed_bytes_do_not_show_earlier_replies() {
    let mut buffer = [7; 64];
    assert_eq!(Reply::new(&mut buffer).claim(40).unwrap(), [0; 40]);
}
