//! Where a subscription to new messages starts.

use std::time::Duration;

use quorate::client::ClientConfig;
use quorate::service::Sequencer;
use quorate::subscribe::{Start, Subscriber};
use quorate::types::NodeId;

use super::{Feed, expect, publish};
use crate::group::{PATIENCE, err, numbered};

#[test]
fn start_is_fixed_at_creation_in_the_blocking_and_async_forms() {
    let feed = Feed::start(3, &[]);
    let mut config = ClientConfig::of(&feed.group.nodes[0].settings);
    config.timeout = PATIENCE;
    let client: quorate::Client = quorate::Client::connect_with(config.clone()).wait().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();

    let begun = Subscriber::begin(&config, Sequencer::STREAM, Start::New).unwrap();
    let mut awaited = begun.into_async().unwrap();
    runtime.block_on(awaited.started());
    let blocking = Subscriber::new(&config, Sequencer::STREAM, Start::New).unwrap();
    let mut moved = blocking.prefer(NodeId(2));
    for number in 1..=3 {
        let mut pending = client.execute(&numbered(number, 16));
        while pending.wait_for(Duration::from_micros(10)).transpose().unwrap().is_none() {}
    }

    expect(&mut moved, 1..=3, 16);
    assert_eq!(runtime.block_on(awaited.recv()).unwrap().number, 1);
}

#[test]
fn subscribe_warns_about_a_stream_without_messages() {
    let feed = Feed::start(1, &[]);
    publish(&mut feed.group.client("one"), 1..=1, 16);
    for (stream, warns) in [("comands", true), ("commands", false)] {
        let output = feed.run(0, &format!("subscribe --stream {stream} --no-follow"));
        assert!(output.status.success(), "{output:?}");
        assert_eq!(err(&output).contains("has no messages yet"), warns, "{output:?}");
    }
}
