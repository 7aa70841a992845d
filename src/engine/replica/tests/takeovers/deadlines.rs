//! Commands with deadlines, through failovers and takeovers.

use super::{Faults, LOSSY, Library, MISMATCH, Rig, Route, Start, User};
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::{ClientSequence, Nanos, Position, Timestamp};
use quorate_client::{Outcome, Refusal};
use quorate_machine::service::Rejection;

const EXPIRED: Outcome = Outcome::Rejected { code: Rejection::EXPIRED.0 };
const PAST: Option<Timestamp> = Some(Timestamp(0));
const FUTURE: Option<Timestamp> = Some(Timestamp(u64::MAX));

impl User {
    /// Several commands form a batch.
    fn send_before(
        &mut self,
        commands: &[&[u8]],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        match (&mut self.library, commands) {
            (Library::Own(client), [command]) => client.send_before(command, deadline),
            (Library::Own(client), _) => client.send_batch_before(commands, deadline),
            (Library::Gateway(gateway, key), [command]) => {
                gateway.send_before(*key, command, deadline)
            }
            (Library::Gateway(gateway, key), _) => {
                gateway.send_batch_before(*key, commands, deadline)
            }
        }
    }
}

/// A cluster on each route, whose user 0 is connected.
fn rigs(level: u64, faults: Faults) -> impl Iterator<Item = (Rig, Route)> {
    [Route::Own, Route::Gateway].into_iter().map(move |route| {
        let mut rig = Rig::new(level, faults);
        rig.connect(route, Start::Open);
        (rig, route)
    })
}

#[test]
fn only_late_commands_expire_and_a_run_takes_one_record() {
    for (mut rig, _) in rigs(NEWEST_LEVEL, LOSSY) {
        let mut expected = Vec::new();
        for count in [1, 3, 300] {
            for deadline in
                [PAST, None, PAST, FUTURE].into_iter().take(if count > 3 { 2 } else { 4 })
            {
                for _ in 0..count {
                    rig.users[0].send_before(&[b"order"], deadline).unwrap();
                    expected.push(if deadline == PAST { EXPIRED } else { Outcome::Applied });
                }
            }
        }
        rig.users[0].send_before(&[b"a", b"b"], PAST).unwrap();
        rig.users[0].send_before(&[b"a", b"b"], FUTURE).unwrap();
        expected.extend([EXPIRED, Outcome::Applied]);
        assert_eq!(rig.outcomes(0, expected.len()), expected);
        assert_eq!(rig.applied(), 310);
        let frames = rig.world.nodes[0].core.log.frames(Position(0), Position(u64::MAX));
        let records = frames.filter_map(|(_, header, payload)| Expiry::in_frame(&header, payload));
        let sizes: Vec<_> = records.map(|record| record.commands().count()).collect();
        assert_eq!(sizes, [1, 1, 3, 3, 256, 44, 1]);
    }
}

#[test]
fn after_a_failover_a_logged_command_is_applied_and_a_lost_one_expires() {
    for (mut rig, _) in rigs(NEWEST_LEVEL, Faults::default()) {
        let deadline = Some(Timestamp(rig.world.now.0 + Nanos::SECOND));
        rig.users[0].send_before(&[b"logged"], deadline).unwrap();
        rig.step();
        rig.users[0].paused = true;
        rig.until(|rig| rig.applied() == 1);
        rig.users[0].send_before(&[b"lost"], deadline).unwrap();
        rig.world.nodes[1].wall_ahead_ns = 2 * Nanos::SECOND;
        rig.fail_over();
        rig.users[0].paused = false;
        assert_eq!(rig.outcomes(0, 2), [Outcome::Applied, EXPIRED]);
        assert_eq!(rig.applied(), 1);
    }
}

#[test]
fn deadlines_work_again_once_a_clock_that_was_ahead_is_right() {
    for (mut rig, _) in rigs(NEWEST_LEVEL, Faults::default()) {
        for (ahead_ns, outcome) in [(3600 * Nanos::SECOND, EXPIRED), (0, Outcome::Applied)] {
            rig.world.nodes[0].wall_ahead_ns = ahead_ns;
            let deadline = Some(Timestamp(rig.world.now.0 + Nanos::SECOND));
            rig.users[0].send_before(&[b"order"], deadline).unwrap();
            assert_eq!(rig.outcomes(0, 1), [outcome]);
        }
        rig.users[0].send_before(&[b"late"], PAST).unwrap();
        assert_eq!(rig.outcomes(0, 1), [EXPIRED]);
    }
}

#[test]
fn expiry_is_final_for_later_clients_of_the_session() {
    for (mut rig, route) in rigs(NEWEST_LEVEL, Faults::default()) {
        let ticket = rig.users[0].ticket();
        rig.users[0].send_before(&[b"one"], PAST).unwrap();
        rig.users[0].send_before(&[b"two"], PAST).unwrap();
        assert_eq!(rig.outcomes(0, 2), [EXPIRED; 2]);
        rig.users[0].paused = true;
        rig.fail_over();
        let resumed = rig.connect(route, Start::Resume(ticket));
        assert_eq!(rig.execute(resumed, &[b"one", b"other"]), [EXPIRED, MISMATCH]);
        let standby = rig.connect(route, Start::TakeOver(ticket));
        let last = rig.users[standby].takeover().replies.last().unwrap();
        assert_eq!((last.number.0, last.outcome), (2, EXPIRED));
        assert!(Rejection::EXPIRED.explain(&last.reply).contains("deadline was 00:00:00.000 UTC"));
        assert_eq!(rig.applied(), 0);
    }
}
