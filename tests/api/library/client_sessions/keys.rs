//! Idempotency keys in the Rust client.

use std::time::{Duration, Instant};

use quorate::client::{ClientConfig, ClientError};
use quorate::service::Rejection;
use quorate::service::built_in::echo::Echo;
use quorate::{Client, Engine};

use super::{Node, PATIENCE, both_clients, wait_until};

fn is_reused(client: &Client, key: &str) -> bool {
    let result = client.with_key(key).execute(b"other").wait();
    matches!(result, Err(ClientError::Rejected(Rejection::KEY_REUSED, _)))
}

#[test]
fn key_belongs_to_its_first_command_in_every_session_and_after_a_restart() {
    let node = Node::start();
    for client in both_clients(&node.direct()) {
        assert_eq!(client.with_key("rent").execute(b"pay").wait().unwrap(), b"pay");
    }
    let node = node.restart();
    for client in both_clients(&node.direct()) {
        assert!(is_reused(&client, "rent"));
        assert_eq!(client.with_key("rent").execute(b"pay").wait().unwrap(), b"pay");
    }
}

#[test]
fn setting_timing_idempotency_key_s() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Engine::builder(directory.path()).set("threads.idle", "park");
    let engine = builder.set("timing.idempotency_key_s", "1").open(Echo::new()).unwrap();
    let mut config = ClientConfig::of(engine.settings());
    config.timeout = PATIENCE;
    let client: Client = Client::connect_with(config).wait().unwrap();
    let began = Instant::now();
    client.with_key("rent").execute(b"pay").wait().unwrap();
    wait_until(|| !is_reused(&client, "rent"));
    assert!(began.elapsed() > Duration::from_secs(1));
}
