//! A gateway with real nodes.

use std::time::Instant;

use quorate::client::raw::{ConnectOptions, UdpGateway};
use quorate::client::{Outcome, SessionEvent, SessionOptions};
use quorate::limits::COMMAND_BYTES_MAX;

use crate::group::{Group, PATIENCE};

#[test]
fn thousand_sessions_share_a_channel_with_the_largest_commands() {
    let mut group =
        Group::found(1, "echo", &["group.sessions_max=1001", "group.reply_bytes_total=16777216"]);
    group.start_node(0);
    let mut host = UdpGateway::new(ConnectOptions::of(&group.nodes[0].settings, "test")).unwrap();
    host.connect(PATIENCE.as_nanos() as u64).unwrap();
    let command = |index: usize| {
        vec![index as u8; if index.is_multiple_of(250) { COMMAND_BYTES_MAX } else { index }]
    };
    let mut unsent: Vec<_> =
        (0..1000).map(|_| host.gateway.open(SessionOptions::default()).unwrap()).collect();
    let (deadline, mut answered) = (Instant::now() + PATIENCE, 0);
    while answered < 1000 {
        assert!(Instant::now() < deadline, "{answered} answers");
        unsent.retain(|key| host.gateway.send(*key, &command(key.index())).is_err());
        host.turn_within(1_000_000, |key, event| match event {
            SessionEvent::Opened(_) => {}
            SessionEvent::Answer(answer) => {
                assert!(answer.outcome == Outcome::Applied && answer.reply == command(key.index()));
                answered += 1;
            }
            other => panic!("{other:?}"),
        });
    }
}
