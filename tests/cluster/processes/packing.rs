//! When the log holds runs of commands.

use quorate::io::{LogReader, ReadOptions};

use crate::group::{Group, SMALL, out};

/// Sends a file of commands, and returns the largest number of entries in one stored frame.
fn longest_run(settings: &[&str]) -> u64 {
    let mut group = Group::start(1, "echo", &[SMALL, settings].concat());
    group.wait_for_event(0, "Q-1315");
    let file = group.path().join("commands");
    let commands = (0..2000).map(|number| format!("command {number}")).collect::<Vec<_>>();
    std::fs::write(&file, commands.join("\n")).unwrap();
    let sent = group.run(0, "send", &["--input", file.to_str().unwrap()]);
    assert!(sent.status.success() && out(&sent).lines().eq(&commands), "{sent:?}");
    group.stop_all();
    let mut reader = LogReader::open(group.data(0), ReadOptions::default()).unwrap();
    reader.keep_runs_packed();
    std::iter::from_fn(|| Some(reader.next_frame().unwrap()?.header.entries())).max().unwrap()
}

#[test]
fn send_packs_the_lines_that_it_has_read() {
    assert!(longest_run(&[]) > 1);
}

#[test]
fn setting_node_pack_runs() {
    assert_eq!(longest_run(&["node.pack_runs=false"]), 1);
}
