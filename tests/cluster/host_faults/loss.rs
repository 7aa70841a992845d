//! `quorate-log loss` agrees with the node's own report.

use std::fs;

use serde_json::Value;

use crate::group::{Group, SMALL, STEADY};
use crate::host_faults::support::{assert_serves, log_tool, succeeded};

/// Node 0 acknowledges commands that node 1 lacks. Node 1 goes on alone, and node 0 rejoins. It
/// discards its whole log unless it has run beside node 1, and so `knows_divergence`.
fn discard_acknowledged_commands(knows_divergence: bool) -> Group {
    let mut group = Group::start(3, "echo", &[SMALL, STEADY].concat());
    assert_serves(&group);
    group.settle();
    group.stop(1);
    group.client("lost").load(200, 1000);
    group.settle();
    group.stop_all();
    succeeded(&group.run(1, "recover", &["--yes"]));
    group.start_node(1);
    group.wait_until("node 1 leads", |statuses| statuses[0]["quorum"] == true);
    if knows_divergence {
        group.start_node(0);
        group.wait_for_event(0, "Q-1182");
        group.stop(0);
    }
    succeeded(&group.run(0, "rejoin", &["--yes"]));
    group
}

/// The `promised_entries` of each file in quarantine.
fn promised_by_file(group: &Group) -> Vec<Option<u64>> {
    let files = log_tool("loss", group.data(0), &["--json"]);
    let files = files.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    files.map(|file| file["promised_entries"].as_u64()).collect()
}

fn promised_by_event(group: &Group) -> u64 {
    let events = group.events(0);
    let event = events.lines().rfind(|line| line.contains("Q-1122")).unwrap();
    serde_json::from_str::<Value>(event).unwrap()["details"]["promised_entries"].as_u64().unwrap()
}

#[test]
fn promised_count_of_a_cut_comes_from_the_event_and_is_unknown_without_it() {
    crate::group::allow_forked_histories();
    let group = discard_acknowledged_commands(true);
    let promised = promised_by_event(&group);
    assert!(promised >= 200);
    assert_eq!(promised_by_file(&group), [Some(promised)]);
    let file = fs::read_dir(group.data(0).join("quarantine")).unwrap().next().unwrap().unwrap();
    let text = log_tool("loss", &file.path(), &[]);
    assert!(text.contains(&format!("; {promised} had been acknowledged")), "{text}");

    fs::remove_file(group.data(0).join("events.jsonl")).unwrap();
    assert_eq!(promised_by_file(&group), [None]);
    assert!(log_tool("loss", group.data(0), &[]).contains("; unknown how many"));
    assert!(log_tool("loss", group.data(0), &["--promised", "0"]).contains("; none had been"));
}

#[test]
fn promised_counts_of_a_whole_discarded_log_add_up_to_the_event() {
    crate::group::allow_forked_histories();
    let group = discard_acknowledged_commands(false);
    let files = promised_by_file(&group);
    assert!(files.len() > 1, "{files:?}");
    assert_eq!(files.into_iter().sum::<Option<u64>>(), Some(promised_by_event(&group)));
}
