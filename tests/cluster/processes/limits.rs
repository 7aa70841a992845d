//! Every limit rises on a running node, and its data then needs the room.

use quorate::client::{Outcome, Refusal};
use quorate::service::built_in::book::command::{LEVELS_FULL, ORDERS_FULL, UNIT_TOO_LARGE};
use quorate::service::{Book, ServiceKind};
use quorate::testing::Replay;

use crate::group::{Caller, Group, err, out};

const MIB: u64 = 1 << 20;

/// Each limit, its initial value, and the room for it.
const LIMITS: [(&str, u64, u64); 8] = [
    ("book.orders_max", 1, 4),
    ("book.levels_max", 1, 4),
    ("book.changes_max", 1, 4),
    ("command_bytes_max", 100, 200),
    ("sessions_max", 1, 3),
    ("session_in_flight_max", 1, 8),
    ("reply_bytes_total", MIB, 3 * MIB),
    ("session_reply_bytes", MIB, 2 * MIB),
];

fn order(client: &mut Caller, line: &str) -> Outcome {
    let mut command = Vec::new();
    ServiceKind::Book.encode(1, line.as_bytes(), &mut command).unwrap();
    client.call(&command).outcome
}

fn succeed(group: &Group, subcommand: &str, args: &[&str]) -> String {
    let output = group.run(0, subcommand, args);
    assert!(output.status.success(), "{subcommand} {args:?}: {}", err(&output));
    out(&output)
}

fn assert_refused(group: &Group, subcommand: &str, args: &[&str], text: &str) {
    let output = group.run(0, subcommand, args);
    assert!(!output.status.success() && err(&output).contains(text), "{}", err(&output));
}

fn start_with_room(group: &mut Group) {
    let room = LIMITS.map(|(name, _, room)| format!("capacity.{name}={room}"));
    group.start_node_with(0, &room.each_ref().map(String::as_str));
    group.wait_until("the node leads", |all| all[0]["role"] == "leader");
}

/// A client that has learned the raised limits sends several long commands at once.
fn assert_welcome_has_the_raised_limits(group: &Group) {
    let mut options = quorate::client::raw::ConnectOptions::of(&group.nodes[0].settings, "later");
    options.in_flight_max = 100;
    let mut client = Caller::with(options);
    let too_long = client.host.client.send(&[0; 201]);
    assert!(matches!(too_long, Err(Refusal::TooLong { bytes_max: 200, .. })), "{too_long:?}");
    assert_eq!((0..20).filter(|_| client.host.client.send(&[0; 200]).is_ok()).count(), 8);
    client.drain();
    assert!(client.done.values().all(|done| matches!(done.outcome, Outcome::Rejected { .. })));
    client.close();
}

#[test]
fn every_limit_rises_up_to_the_configured_room() {
    crate::group::allow_errors!(LIMIT_EXCEEDS_ROOM);
    let initial = LIMITS.map(|(name, initial, _)| format!("group.{name}={initial}"));
    let patient = ["threads.idle=park", "timing.session_timeout_min_ms=60000"];
    let set = [&initial.each_ref().map(String::as_str)[..], &patient].concat();
    let mut group = Group::found(1, "book", &set);
    start_with_room(&mut group);
    let mut client = group.client("first");
    assert_eq!(order(&mut client, "new buy 1 @ 5 id 1"), Outcome::Applied);
    succeed(&group, "snapshot", &[]);

    let refused_orders = [
        ("new buy 1 @ 5 id 2", ORDERS_FULL),
        ("new buy 1 @ 4 id 3", LEVELS_FULL),
        ("new sell 2 @ 5 id 4", UNIT_TOO_LARGE),
    ];
    for (index, (name, _, room)) in LIMITS.into_iter().enumerate() {
        let refused = refused_orders.get(index);
        if let Some((line, why)) = refused {
            assert_eq!(order(&mut client, line), Outcome::Rejected { code: why.0 });
        }
        assert_eq!(succeed(&group, "set", &[name, &room.to_string()]), format!("{name} {room}\n"));
        if let Some((line, _)) = refused {
            assert_eq!(order(&mut client, line), Outcome::Applied);
        }
    }
    assert_welcome_has_the_raised_limits(&group);
    assert_refused(&group, "set", &["group.sessions_max", "2"], "a limit cannot be lowered");
    assert_refused(&group, "set", &["sessions_max", "4"], "node 0 has room for only 3");
    assert_refused(&group, "set", &["segment_bytes", "64MiB"], "fixed for the life of a cluster");
    assert_refused(&group, "set", &["orders_max", "9"], "limits are sessions_max, ");

    // Both copies of the book must have the higher limits, or the second snapshot fails.
    succeed(&group, "snapshot", &[]);
    assert_eq!(order(&mut client, "new buy 1 @ 3 id 5"), Outcome::Applied);
    succeed(&group, "snapshot", &[]);
    group.kill(0);
    assert_refused(&group, "node", &[], "restart it with capacity.sessions_max = 3 or more");
    start_with_room(&mut group);
    assert_eq!(order(&mut client, "new buy 1 @ 2 id 6"), Outcome::Applied);
    assert_welcome_has_the_raised_limits(&group);
    let orders = serde_json::json!({"name": "book.orders_max", "limit": 4, "room": 4, "used": 3});
    group.wait_until("the status has the orders", |all| {
        all[0]["capacities"].as_array().unwrap().contains(&orders)
    });

    // A replay needs no configured room, and checks itself against the node's snapshots.
    group.stop(0);
    let book = Book::new(group.nodes[0].settings.group.book);
    let mut replay = Replay::open(group.data(0), book).unwrap();
    while replay.step().unwrap().is_some() {}
    assert_eq!(replay.state().order_count(), 3);
}
