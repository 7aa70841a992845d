//! Faults to inject into stopped nodes, and the checks that the tests share.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use quorate::journal::parse_segment_name;

use crate::group::{Caller, Group, SMALL, STEADY, err};

/// Bytes of a segment's header page.
pub(crate) const PAGE: u64 = 4096;

/// A group whose log is in its third segment, and the client that wrote it.
pub(crate) fn grown(nodes: u16, set: &[&str]) -> (Group, Caller) {
    let mut group = Group::start(nodes, "echo", &[SMALL, STEADY, set].concat());
    let caller = write(&mut group, 200);
    group.settle();
    (group, caller)
}

/// Commits commands of 1,500 bytes in a session of their own.
pub(crate) fn write(group: &mut Group, commands: u64) -> Caller {
    let mut caller = group.client("writer");
    group.load(&mut caller, commands, 1500);
    caller.assert_all_applied();
    caller.close();
    caller
}

/// The segment files of a node that hold entries, oldest first.
pub(crate) fn segments(group: &Group, node: usize) -> Vec<PathBuf> {
    let entries = fs::read_dir(group.data(node)).unwrap().map(Result::unwrap);
    let mut files: Vec<_> = entries
        .filter(|entry| parse_segment_name(&entry.file_name().to_string_lossy()).is_some())
        .map(|entry| entry.path())
        .filter(|path| fs::read(path).unwrap().iter().skip(PAGE as usize).take(4).any(|&b| b != 0))
        .collect();
    files.sort();
    files
}

/// Removes the hot tier of a stopped node, as a reboot does.
pub(crate) fn reboot(group: &Group, node: usize) {
    fs::remove_dir_all(group.hot(node)).unwrap();
}

pub(crate) fn flip(path: &Path, offset: u64) {
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 2], offset).unwrap();
}

pub(crate) fn truncate(path: &Path, length: u64) {
    OpenOptions::new().write(true).open(path).unwrap().set_len(length).unwrap();
}

/// Adds a voter through node 0 and starts it.
pub(crate) fn add_voter(group: &mut Group) -> usize {
    let (node, address) = (group.nodes.len(), group.free_address());
    let folder = group.path().join("group");
    member(group, &["add", "--data", &address, "--dir", folder.to_str().unwrap()]);
    group.add_node(node as u16);
    group.start_node(node);
    member(group, &["promote", &node.to_string()]);
    node
}

/// Runs `quorate member` at node 0.
pub(crate) fn member(group: &Group, args: &[&str]) {
    let mut command = crate::group::quorate();
    let output = command.arg("member").args(args).arg("--config").arg(&group.nodes[0].file);
    let output = output.output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", err(&output));
}

/// Makes a node the leader, unless it leads already.
pub(crate) fn lead(group: &mut Group, node: usize) {
    all_vote(group);
    group.lead(node);
    group.settle();
}

/// Waits until every running node is a voter that leads or follows.
pub(crate) fn all_vote(group: &mut Group) {
    group.wait_until("all are voters", |statuses| {
        statuses.iter().all(|status| status["standing"] == "voter" && status["role"] != "none")
    });
}

/// Checks that the group serves, and that every running node holds every acknowledged command once.
pub(crate) fn assert_nothing_lost(mut group: Group, callers: &[&Caller]) {
    all_vote(&mut group);
    let last = write(&mut group, 3);
    group.settle();
    let running: Vec<_> = group.runs().collect();
    group.stop_all();
    for node in running {
        let log = group.replay(node);
        callers.iter().chain([&&last]).for_each(|caller| log.assert_holds(caller));
    }
}
