//! The life of one command on three nodes, as `quorate-log trace` tells it: of nodes that run, and of one that is dead.

use std::process::Command;

use crate::group::{CALM, Group, SMALL, err, out};
use serde_json::Value;

/// What `trace` says of an entry, with these flags.
fn trace(group: &Group, sequence: u64, flags: &[&str]) -> Vec<Value> {
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    program.args(["trace", "--json"]).arg(group.data(0)).arg(sequence.to_string()).args(flags);
    let output = program.output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    out(&output).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The stages that a line tells, with their times: all of these, and none of those.
fn times(line: &Value, reached: &[&str], not: &[&str]) -> Vec<u64> {
    assert!(not.iter().all(|stage| line[format!("{stage}_ns")].is_null()), "{line}");
    let time = |stage: &&str| line[format!("{stage}_ns")].as_u64();
    reached.iter().map(|stage| time(stage).unwrap_or_else(|| panic!("{stage}: {line}"))).collect()
}

#[test]
fn a_command_is_traced_from_stage_to_stage_on_every_node() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM, &["node.stages_every=4"]].concat());
    let mut caller = group.client("one");
    group.load(&mut caller, 20, 100);
    let statuses = group.settle();
    let leader = statuses.iter().position(|status| status["role"] == "leader").unwrap();
    let mut numbers = caller.done.values().map(|done| done.sequence.0);
    let chosen = numbers.clone().rfind(|number| number % 4 == 0).unwrap();
    let other = numbers.find(|number| number % 4 == 1).unwrap();

    let told = trace(&group, chosen, &["--nodes"]);
    let here = told.iter().filter(|line| line["event"] == "stages here").map(|line| (0, line));
    let there = told.iter().filter(|line| line["event"] == "stages there");
    let there = there.map(|line| (line["node"].as_u64().unwrap() as usize, line));
    let all: Vec<_> = here.chain(there).collect();
    assert_eq!(all.iter().map(|(node, _)| *node).collect::<Vec<_>>(), [0, 1, 2], "{told:?}");
    for (node, line) in &all {
        assert!(line["time"].as_str().is_some_and(|time| time.ends_with('Z')), "{line}");
        let way = if *node == leader {
            times(line, &["appended", "sent", "quorum", "applied", "replied"], &["acknowledged"])
        } else {
            // One that was late knew of the quorum before it had said anything.
            assert!(times(line, &["appended", "acknowledged"], &[]).is_sorted(), "{line}");
            times(line, &["appended", "quorum", "applied"], &["sent", "replied"])
        };
        assert!(way.is_sorted() && way[0] > 0, "node {node}: {line}");
        times(line, &["durable"], &[]);
    }
    let told = trace(&group, other, &["--nodes"]);
    let told: Vec<_> = told.iter().filter(|line| line["event"] == "no stages here").collect();
    assert!(told.len() == 1 && told[0]["recorded_every"] == 4, "{told:?}");

    group.kill(1);
    let told = trace(&group, chosen, &["--also", group.data(1).to_str().unwrap()]);
    let dead = told.iter().find(|line| line["event"] == "stages there").unwrap();
    assert!(dead["directory"].as_str().unwrap().ends_with("node-1"), "{dead}");
    let alive = all.iter().find(|(node, _)| *node == 1).unwrap().1;
    assert_eq!(dead["applied_ns"], alive["applied_ns"], "what it said last");
}
