//! Sessions that a program opens with a name.

use std::time::{Duration, Instant};

use quorate::Client;
use quorate::client::{
    ClientConfig, ClientError, PolledClient, Refusal, SharedGateway, StopCause, Takeover, Untyped,
};
use quorate::types::ClientSequence;

use super::{Node, PATIENCE, wait_until};

/// Through a gateway of its own, or directly.
fn open(config: &ClientConfig, name: &str, through_gateway: bool) -> (Client, Takeover) {
    let opening = if through_gateway {
        SharedGateway::new(config).unwrap().open_session(config.clone(), name)
    } else {
        Client::open_session(config.clone(), name)
    };
    opening.wait().unwrap()
}

#[track_caller]
fn assert_stopped(client: &Client, cause: StopCause) {
    wait_until(|| client.stop_cause() == Some(cause));
    let refused = client.query(b"").wait();
    assert!(matches!(refused, Err(ClientError::Stopped(it)) if it == cause), "{refused:?}");
}

#[test]
fn name_is_taken_over_survives_its_clients_and_ends_only_on_request() {
    let node = Node::start();
    let config = node.direct();
    for (name, through_gateway) in [("gateway-1", false), ("gateway-2", true)] {
        let (first, takeover) = open(&config, name, through_gateway);
        assert_eq!(takeover, Takeover::default());
        first.execute(b"one").wait().unwrap();

        let (second, takeover) = open(&config, name, through_gateway);
        assert_eq!((takeover.last_applied.0, &takeover.replies[0].reply[..]), (1, &b"one"[..]));
        assert_stopped(&first, StopCause::Replaced);
        second.execute(b"two").wait().unwrap();
        second.clone().close().wait().unwrap();
        assert_stopped(&second, StopCause::Closed);

        let (third, takeover) = open(&config, name, through_gateway);
        assert_eq!(takeover.last_applied.0, 2);
        drop(third);
        let mut polled = PolledClient::open_session(&config, name).unwrap();
        assert!(polled.wait_until_open(PATIENCE).unwrap());
        assert_eq!(polled.takeover().unwrap().last_applied.0, 2);
        drop(polled);

        let (last, takeover) = open(&config, name, through_gateway);
        assert_eq!(takeover.last_applied.0, 2);
        last.end_session().wait().unwrap();
        assert_eq!(open(&config, name, through_gateway).1, Takeover::default());
    }
}

#[test]
fn named_session_waits_out_an_outage_unless_the_program_gives_up() {
    let node = Node::start();
    let mut hasty = node.relayed();
    hasty.timeout = Duration::from_millis(20);
    let [patient, closing] = ["patient", "closing"].map(|name| open(&hasty, name, false).0);
    let (holder, _) = open(&node.direct(), "held", false);
    node.relay.set_up(false);
    let (command, opening) = (patient.execute(b"one"), Client::open_session(hasty.clone(), "late"));
    drop(Client::<Untyped>::open_session(hasty.clone(), "held"));

    // This takes the timeout, so the others have passed theirs too.
    let lost = closing.execute(b"lost");
    closing.close().wait().unwrap();
    // On a busy host, the client can notice the outage before it sends the command.
    let lost = lost.wait();
    assert!(matches!(lost, Err(ClientError::Unknown | ClientError::NotSent(_))), "{lost:?}");
    let unanswered = patient.with_timeout(Duration::from_millis(200)).query(b"").wait();
    assert!(unanswered.is_err());

    node.relay.set_up(true);
    assert_eq!(command.wait().unwrap(), b"one");
    let (late, _): (Client, _) = opening.wait().unwrap();
    late.execute(b"two").wait().unwrap();
    assert_eq!(holder.execute(b"still mine").wait().unwrap(), b"still mine");
}

#[test]
fn long_wait_for_the_session_does_not_shorten_the_wait_for_its_first_command() {
    let node = Node::start();
    let mut config = node.relayed();
    config.timeout = Duration::from_millis(400);
    node.relay.set_up(false);
    let opening = Client::open_session(config.clone(), "late");
    std::thread::sleep(2 * config.timeout);
    node.relay.set_up(true);
    let (client, _): (Client, _) = opening.wait().unwrap();

    node.relay.set_up(false);
    let sent_at = Instant::now();
    let command = client.execute(b"last");
    client.close().wait().unwrap();
    assert!(command.wait().is_err());
    assert!(sent_at.elapsed() >= config.timeout / 2, "after {:?}", sent_at.elapsed());
}

#[test]
fn named_client_stops_when_its_session_has_expired() {
    let node = Node::start();
    let mut config = node.relayed();
    config.session_timeout = Duration::from_secs(2);
    let (client, _) = open(&config, "gateway-1", false);
    node.expire_sessions();
    assert_stopped(&client, StopCause::SessionExpired);
}

#[test]
fn bad_name_is_refused_with_its_length() {
    let node = Node::start();
    for name in [String::new(), "x".repeat(65)] {
        let error = Client::<Untyped>::open_session(node.direct(), &name).wait().unwrap_err();
        assert!(error.to_string().contains(&format!("has {} bytes", name.len())), "{error}");
    }
}

#[test]
fn end_of_a_session_succeeds_only_if_the_cluster_has_applied_it() {
    let node = Node::start();
    for (name, through_gateway) in [("gateway-1", false), ("gateway-2", true)] {
        let (hasty, _) = open(&node.relayed(), name, through_gateway);
        hasty.execute(b"one").wait().unwrap();
        node.relay.set_up(false);
        // Longer than an unnamed client waits for its close.
        let ended = hasty.with_timeout(Duration::from_millis(1300)).end_session().wait();
        assert!(matches!(ended, Err(ClientError::Unknown)), "{ended:?}");
        let (replaced, takeover) = open(&node.direct(), name, through_gateway);
        assert_eq!(takeover.last_applied.0, 1);
        node.relay.set_up(true);

        let (last, _) = open(&node.relayed(), name, through_gateway);
        let ended = replaced.end_session().wait();
        assert!(matches!(ended, Err(ClientError::Stopped(StopCause::Replaced))), "{ended:?}");
        last.end_session().wait().unwrap();
        assert_eq!(open(&node.direct(), name, through_gateway).1, Takeover::default());
    }
}

/// A client that repeats the named session's command `number`, and leaves the session open.
fn resume_at(config: &ClientConfig, gateway: &SharedGateway, name: &str, number: u64) -> Client {
    let (holder, _): (Client, _) = gateway.open_session(config.clone(), name).wait().unwrap();
    let mut resumed = config.clone();
    resumed.resume = Some(holder.ticket_at(ClientSequence(number)).wait().unwrap());
    resumed.keep_session = true;
    drop(holder);
    gateway.connect(resumed).wait().unwrap()
}

#[test]
fn named_session_resumes_at_a_number_and_outlives_the_resumed_client() {
    let node = Node::start();
    let config = node.direct();
    let gateway = SharedGateway::new(&config).unwrap();
    let (first, _) = open(&config, "web", false);
    first.execute(b"one").wait().unwrap();
    for number in [0, 3] {
        let refused = first.ticket_at(ClientSequence(number)).wait();
        assert!(matches!(refused, Err(ClientError::NotSent(_))), "{refused:?}");
    }
    drop(first);

    let other = resume_at(&config, &gateway, "web", 1).execute(b"other").wait();
    assert!(matches!(other, Err(ClientError::NumberReused)), "{other:?}");
    assert_eq!(resume_at(&config, &gateway, "web", 1).execute(b"one").wait().unwrap(), b"one");

    // The gateway's thread handles the drop before this request, and would have ended the name.
    let _other: Client = gateway.connect(config.clone()).wait().unwrap();
    assert_eq!(open(&config, "web", false).1.last_applied.0, 1);
}

#[test]
fn command_beyond_the_size_limit_has_a_refusal() {
    let node = Node::start();
    for (name, through_gateway) in [("gateway-1", false), ("gateway-2", true)] {
        let (client, _) = open(&node.direct(), name, through_gateway);
        let mut pending = client.execute(&vec![0; 2 << 20]);
        assert!(matches!(pending.wait_for(PATIENCE), Some(Err(ClientError::NotSent(_)))));
        let refusal = pending.refusal();
        assert!(
            matches!(refusal, Some(Refusal::TooLong { bytes, .. }) if bytes == 2 << 20),
            "{refusal:?}"
        );
    }
}
