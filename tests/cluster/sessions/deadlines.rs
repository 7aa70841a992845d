//! Commands with deadlines, from the clients that have a thread.

use std::time::Duration;

use quorate::client::{ClientConfig, ClientError, SharedGateway};
use quorate::limits::COMMAND_BYTES_MAX;
use quorate::types::Timestamp;
use quorate::{Client, Rejection};

use crate::group::{Group, PATIENCE};

#[test]
fn expired_command_uses_its_number_and_does_not_stop_a_named_session() {
    let group = Group::start(1, "echo", &[]);
    let mut config = ClientConfig::of(&group.nodes[0].settings);
    config.timeout = PATIENCE;
    config.session_timeout = Duration::from_secs(600);
    config.max_age = Some(Duration::MAX);
    let gateway = SharedGateway::new(&config).unwrap();
    let longest = vec![7; COMMAND_BYTES_MAX];
    for opening in [
        Client::open_session(config.clone(), "own"),
        gateway.open_session(config.clone(), "carried"),
    ] {
        let client: Client = opening.wait().unwrap().0;
        let late = client.with_deadline(Timestamp(1)).with_timeout(PATIENCE);
        let orders = [late.execute(b"order"), late.send(&longest)];
        let cancel = late.with_max_age(None).execute(b"cancel");
        for order in orders {
            let error = order.wait().unwrap_err();
            assert!(matches!(error, ClientError::Rejected(Rejection::EXPIRED, _)), "{error}");
            assert!(error.to_string().contains("deadline was 00:00:00.001 UTC"), "{error}");
        }
        assert_eq!(cancel.wait().unwrap(), b"cancel");
        let fourth = client.numbered(quorate::types::ClientSequence(4));
        assert_eq!(fourth.execute(b"timely").wait().unwrap(), b"timely");
    }
}
