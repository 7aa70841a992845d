//! One client takes over from another.

use std::io::{Cursor, Write};
use std::time::Duration;

use quorate::Client;
use quorate::client::ClientEvent::Replaced;
use quorate::client::{
    ClientError, ClientState, CloseCause, Outcome, PolledClient, Request, SessionTicket,
    SharedGateway, StopCause,
};
use quorate::service::Rejection;
use quorate::types::{ClientSequence, Timestamp};

use super::{Node, PATIENCE, both_clients, events_until, wait_until};

#[path = "../../../../tools/examples/standby_gateway.rs"]
#[allow(dead_code)] // its `main`
mod example;

/// How many commands the echo service has applied.
fn applied(node: &Node) -> u64 {
    let answer = node.engine.query(b"", PATIENCE).unwrap().reply;
    u64::from_le_bytes(*answer.first_chunk().unwrap())
}

#[test]
fn takeover_reports_the_last_command_and_stops_the_old_client() {
    let node = Node::start();
    let (olds, gateway) = (both_clients(&node.relayed()), SharedGateway::new(&node.direct()));
    for (old, through_gateway) in olds.into_iter().zip([true, false]) {
        let ticket = old.ticket().wait().unwrap();
        old.execute(b"one").wait().unwrap();
        old.execute(b"two").wait().unwrap();
        node.relay.set_up(false);
        let late = old.execute(b"late");
        let taking = if through_gateway {
            gateway.as_ref().unwrap().take_over(node.direct(), ticket)
        } else {
            Client::take_over(node.direct(), ticket)
        };
        let (new, takeover): (Client, _) = taking.wait().unwrap();
        assert_eq!(takeover.last_applied, ClientSequence(2));
        assert_eq!(takeover.replies.last().unwrap().reply, b"two");
        node.relay.set_up(true);
        let late = late.wait();
        assert!(
            matches!(late, Err(ClientError::Replaced | ClientError::Stopped(StopCause::Replaced))),
            "{late:?}"
        );
        events_until(&old.events(), Replaced(ticket.session()));
        old.clone().close().wait().unwrap();
        let refused = old.execute(b"again").wait();
        assert!(matches!(refused, Err(ClientError::Stopped(StopCause::Replaced))), "{refused:?}");
        assert_eq!(new.numbered(ClientSequence(3)).execute(b"three").wait().unwrap(), b"three");
    }
    assert_eq!(applied(&node), 6);
}

#[test]
fn polled_client_takes_over_and_learns_that_it_was_replaced() {
    let node = Node::start();
    let mut old = PolledClient::new(&node.direct()).unwrap();
    assert!(old.wait_until_open(PATIENCE).unwrap());
    let ticket = old.ticket().unwrap();
    old.send(b"one").unwrap();
    while old.poll(PATIENCE).unwrap().is_none() {}
    let mut new = PolledClient::take_over(&node.direct(), ticket).unwrap();
    assert!(new.wait_until_open(PATIENCE).unwrap());
    let stored = new.takeover().unwrap().replies.pop().unwrap();
    assert_eq!(
        (stored.number.0, stored.outcome, &stored.reply[..]),
        (1, Outcome::Applied, &b"one"[..])
    );
    assert_eq!(new.send(b"two"), Ok(Request::Command(ClientSequence(2))));
    events_until(&old.events(), Replaced(ticket.session()));
    assert_eq!(old.poll(Duration::ZERO), Err(CloseCause::SessionLost));
    assert_eq!(old.stop_cause(), Some(StopCause::Replaced));
}

#[test]
fn polled_takeover_that_the_program_gives_up_leaves_the_session_open() {
    let node = Node::start();
    let old: Client = Client::connect_with(node.direct()).wait().unwrap();
    let ticket = old.ticket().wait().unwrap();
    // It succeeds in the background, as it may just after the program's wait has timed out.
    let given_up = PolledClient::take_over(&node.direct(), ticket).unwrap();
    wait_until(|| given_up.state() == ClientState::Open);
    drop(given_up);
    let (new, _): (Client, _) = Client::take_over(node.direct(), ticket).wait().unwrap();
    assert_eq!(new.execute(b"one").wait().unwrap(), b"one");
}

#[test]
fn new_command_after_a_timeout_and_a_resume_never_gets_the_old_reply() {
    let node = Node::start();
    let old: Client = Client::connect_with(node.relayed()).wait().unwrap();
    node.relay.set_up(false);
    let timed_out = old.with_timeout(Duration::from_secs(1)).execute(b"buy 100").wait();
    assert!(matches!(timed_out, Err(ClientError::Unknown)), "{timed_out:?}");
    node.relay.set_up(true);
    wait_until(|| applied(&node) == 1);
    let mut config = node.direct();
    config.resume = Some(old.ticket().wait().unwrap());
    let resumed: Client = Client::connect_with(config.clone()).wait().unwrap();
    let (cancel, later) = (resumed.execute(b"cancel all"), resumed.execute(b"later"));
    assert!(matches!(cancel.wait(), Err(ClientError::NumberReused)));
    assert!(matches!(later.wait(), Err(ClientError::Stopped(StopCause::NumberReused))));
    assert_eq!(applied(&node), 1);

    let ticket = resumed.ticket().wait().unwrap();
    let (new, _): (Client, _) = Client::take_over(config, ticket).wait().unwrap();
    assert_eq!(new.execute(b"cancel all").wait().unwrap(), b"cancel all");
}

#[test]
fn failed_takeover_never_opens_a_session() {
    let node = Node::start();
    let gone: SessionTicket = "7fffffff-1-1-1".parse().unwrap();
    let expired = Client::<quorate::client::Untyped>::take_over(node.direct(), gone).wait();
    assert!(matches!(expired, Err(ClientError::Stopped(StopCause::SessionExpired))), "{expired:?}");

    node.relay.set_up(false);
    let client: Client = Client::unconnected(node.relayed()).unwrap();
    let hasty = client.with_timeout(Duration::from_millis(30));
    let taking = hasty.request(quorate::client::Operation::TakeOver(gone));
    let queued = client.execute(b"queued");
    // On a busy host, the time can run out before the takeover is sent.
    assert!(matches!(taking.wait(), Err(ClientError::Unknown | ClientError::NotSent(_))));
    node.relay.set_up(true);
    for refused in [queued.wait(), client.query(b"").wait()] {
        assert!(matches!(refused, Err(ClientError::Stopped(StopCause::TakeoverFailed))));
    }
}

#[test]
fn standby_gateway_of_the_manual_applies_each_order_once() {
    let node = Node::start();
    // This writes the client file. The relay follows the node through its restart.
    node.relayed();
    let file = node.directory.path().join("client.toml");
    let mark = node.directory.path().join("orders.acknowledged");
    let arguments = |role: &str| {
        [role, file.to_str().unwrap(), "gateway-1", mark.to_str().unwrap()].map(str::to_owned)
    };
    let orders = |first: u64, last: u64| {
        (first..=last).map(|number| format!("order-{number}\n")).collect::<Vec<_>>().concat()
    };
    let run_standby = |report: &mut Vec<u8>| {
        example::forward(&arguments("standby"), Cursor::new(orders(1, 300)), report)
    };
    let (input, mut journal) = std::io::pipe().unwrap();
    let primary = arguments("primary");
    let primary = std::thread::spawn(move || {
        let mut report = Vec::new();
        (example::forward(&primary, input, &mut report).unwrap_err(), report)
    });
    journal.write_all(orders(1, 100).as_bytes()).unwrap();
    wait_until(|| applied(&node) == 100);
    let node = node.restart();
    journal.write_all(orders(101, 200).as_bytes()).unwrap();
    wait_until(|| applied(&node) >= 150);
    let mut standby_report = Vec::new();
    run_standby(&mut standby_report).unwrap();
    // The primary may have failed already, and closed its input.
    drop(journal.write_all(orders(201, 300).as_bytes()));
    let (error, primary_report) = primary.join().unwrap();
    assert!(error.to_string().contains("another client has taken over"), "{error}");
    assert_eq!(applied(&node), 300);
    let reports = String::from_utf8([primary_report, standby_report].concat()).unwrap();
    let reported: std::collections::BTreeSet<_> =
        reports.lines().map(|line| line.trim_end_matches(" (stored)").to_owned()).collect();
    assert_eq!(reported, (1..=300).map(|number| format!("{number} order-{number}")).collect());

    let again = example::forward(&arguments("primary"), Cursor::new(orders(1, 300)), Vec::new());
    again.unwrap();
    let mut restarted = arguments("primary");
    restarted[2] = "a name at 0".to_owned();
    let error = example::forward(&restarted, Cursor::new(orders(1, 300)), Vec::new()).unwrap_err();
    assert!(error.to_string().contains("would be repeated"), "{error}");
    assert_eq!(applied(&node), 300);
}

#[test]
fn standby_gateway_of_the_manual_continues_after_an_expired_order() {
    let node = Node::start();
    let (primary, _): (Client, _) =
        Client::open_session(node.relayed(), "gateway-1").wait().unwrap();
    let stale = primary.with_deadline(Timestamp(1)).execute(b"stale").wait();
    assert!(matches!(stale, Err(ClientError::Rejected(Rejection::EXPIRED, _))), "{stale:?}");
    let file = node.directory.path().join("client.toml");
    let arguments = ["standby", file.to_str().unwrap(), "gateway-1"].map(str::to_owned);
    let mut report = Vec::new();
    example::forward(&arguments, Cursor::new("stale\ncancel\n"), &mut report).unwrap();
    assert!(report.ends_with(b" (stored)\n2 cancel\n"), "{}", report.escape_ascii());
    assert_eq!(applied(&node), 1);
}
