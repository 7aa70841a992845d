//! A backup that succeeds has every command that was committed before it began.

use std::fs;
use std::path::PathBuf;
use std::process::{Output, Stdio};

use serde_json::Value;

use crate::group::{Group, SMALL, STEADY, err, out, quorate};
use crate::services::forced::wait_without_quorum;

fn back_up(group: &Group, node: usize, more: &[&str]) -> Output {
    let to = group.path().join("backups");
    let flags = ["--json", "--keep", "1", "--to", to.to_str().unwrap()];
    group.run(node, "backup", &[&flags, more].concat())
}

fn backups(group: &Group) -> Vec<PathBuf> {
    fs::read_dir(group.path().join("backups")).unwrap().map(|it| it.unwrap().path()).collect()
}

fn assert_reaches(output: &Output, sequence: u64) {
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_str(&out(output)).unwrap();
    assert!(report["sequence"].as_u64().unwrap() >= sequence, "{report} lacks entry {sequence}");
}

fn assert_fails(output: &Output, cause: &str) {
    assert!(output.status.code() == Some(1) && err(output).contains(cause), "{output:?}");
}

fn sequence(group: &Group, node: usize) -> u64 {
    group.word(node, "applied_sequence")
}

#[test]
fn cut_off_node_is_backed_up_but_the_command_fails_and_deletes_nothing() {
    for survivor in 0..2 {
        let mut group = Group::start(2, "echo", &[SMALL, STEADY].concat());
        group.client("load").load(10, 100);
        group.settle();
        let committed = sequence(&group, survivor);
        assert_reaches(&back_up(&group, survivor, &[]), committed);
        let recorded = || fs::read(group.data(survivor).join(".last-backup")).unwrap();
        let first_time = recorded();

        group.signal(1 - survivor, "STOP");
        group.wait("no quorum", || group.status(survivor).is_some_and(|it| it["quorum"] == false));
        assert_fails(&back_up(&group, survivor, &["--wait", "1"]), "no quorum");
        assert_eq!(recorded(), first_time);
        fs::remove_file(group.data(survivor).join("admin.sock")).unwrap();
        assert_fails(&back_up(&group, survivor, &["--wait", "1"]), "no quorum");
        assert_eq!(backups(&group).len(), 3);
        for backup in backups(&group) {
            assert!(
                quorate().args(["log", "verify"]).arg(backup).output().unwrap().status.success()
            );
        }

        group.signal(1 - survivor, "CONT");
        assert_reaches(&back_up(&group, survivor, &[]), committed);
        group.kill(survivor);
        assert_reaches(&back_up(&group, survivor, &[]), committed);
        assert_eq!(backups(&group).len(), 1);
    }
}

#[test]
fn backup_outlasts_an_election() {
    let mut group = Group::start(2, "echo", &[SMALL, STEADY].concat());
    group.client("load").load(10, 100);
    group.settle();
    let committed = sequence(&group, 0);
    group.kill(1);
    wait_without_quorum(&mut group);
    let mut command = quorate();
    command.args(["backup", "--json", "--config"]).arg(&group.nodes[0].file);
    command.arg("--to").arg(group.path().join("backup"));
    let backup = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    group.start_node(1);
    // The next leader begins with an entry of its own.
    assert_reaches(&backup.wait_with_output().unwrap(), committed + 1);
}

#[test]
fn deposed_leader_is_backed_up_once_it_has_caught_up() {
    let mut group = Group::start(3, "echo", &[SMALL, STEADY].concat());
    let mut caller = group.client("load");
    caller.load(10, 100);
    let statuses = group.settle();
    let deposed = statuses.iter().position(|status| status["role"] == "leader").unwrap();
    group.signal(deposed, "STOP");
    caller.load(1000, 1000);
    let others = (0..3).filter(|node| *node != deposed);
    let committed = others.map(|node| sequence(&group, node)).max().unwrap();
    assert_fails(&back_up(&group, deposed, &["--wait", "1"]), "does not answer");
    group.signal(deposed, "CONT");
    assert_reaches(&back_up(&group, deposed, &[]), committed);
}
