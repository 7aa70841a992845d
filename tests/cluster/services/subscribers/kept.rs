//! Retention keeps the messages that a reader with a grant for all streams lacks.

use std::fs;

use super::{Feed, publish};

const RETENTION: &str = "output.retention_bytes=64KiB";

/// A cluster whose reader `export` has got message 1 from node 0. Also returns the reader's command.
fn with_reader(nodes: u16, set: &[&str]) -> (Feed, String) {
    let mut feed = Feed::start(nodes, set);
    let [credential, ..] = feed.issue("export");
    feed.stdout(0, "identity grant export --all");
    publish(&mut feed.group.client("first"), [1], 8);
    feed.group.settle();
    let read = format!(
        "subscribe --stream commands --no-follow --timeout 60 --credential {credential} --node"
    );
    feed.stdout(0, &format!("{read} 0"));
    for node in 0..nodes.into() {
        let file = feed.group.data(node).join(".subscribers");
        feed.group.wait("the position is stored", || {
            fs::read_to_string(&file).is_ok_and(|it| it.contains("export"))
        });
    }
    (feed, read)
}

#[test]
fn every_node_keeps_the_messages_of_an_absent_exporter_across_a_restart() {
    let (mut feed, read) = with_reader(3, &[RETENTION]);
    feed.group.stop_all();
    feed.group.start_and_elect();
    publish(&mut feed.group.client("second"), 2..=400, 1000);
    feed.group.settle();
    for node in 0..3 {
        feed.group.wait_for_text(node, "export has not read commands from message");
        assert_eq!(
            feed.group.events_with(node, "Q-1325") + feed.group.events_with(node, "Q-1328"),
            0
        );
    }
    feed.stdout(2, &format!("{read} 2 --from 2"));
    (0..3).for_each(|node| feed.group.wait_for_event(node, "Q-1325"));
}

#[test]
fn setting_output_reader_bytes() {
    let (mut feed, read) = with_reader(1, &[RETENTION, "output.reader_bytes=256KiB"]);
    publish(&mut feed.group.client("second"), 2..=150, 1000);
    feed.group.wait_for_event(0, "Q-1327");
    assert_eq!(feed.group.events_with(0, "Q-1325"), 0);
    publish(&mut feed.group.client("third"), 151..=400, 1000);
    feed.group.wait_for_event(0, "Q-1328");
    feed.refusal(0, &format!("{read} 0 --from 2"));
}
