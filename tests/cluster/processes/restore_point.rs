//! A real node that is restored to a chosen entry: its state, its members, its old data and its subscribers.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use super::backup::set_aside;
use crate::group::{CALM, Group, SMALL, STEADY, err, out};
use crate::services::forced::wait_until_whole;

fn lines(output: &Output) -> Vec<Value> {
    assert!(output.status.success(), "{}{}", out(output), err(output));
    out(output).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn restored_node_has_the_state_and_the_messages_up_to_the_point_and_cuts_later_subscribers() {
    crate::group::allow_forked_histories();
    let mut group = Group::found(1, "sequencer", &[SMALL, CALM].concat());
    let listen = format!("output.listen={}", group.free_address());
    let start = |group: &mut Group| {
        group.start_node_with(0, &[&listen]);
        group.wait_until("it leads", |all| all[0]["role"] == "leader" && all[0]["quorum"] == true);
    };
    let subscribe = |group: &Group, more: &[&str]| {
        let args = ["--set", &listen, "--stream", "commands", "--json", "--timeout", "40"];
        group.run(0, "subscribe", &[&args, more].concat())
    };
    start(&mut group);
    let mut caller = group.client("load");
    // The backup's log begins after the first segment, so it cannot rebuild the oldest messages.
    for commands in [160, 20] {
        group.load(&mut caller, commands, 1000);
        assert!(group.run(0, "snapshot", &[]).status.success());
    }
    let [backup, old] = ["backup", "old"].map(|name| group.path().join(name));
    let [backup, old] = [&backup, &old].map(|path| path.to_str().unwrap());
    assert!(group.run(0, "backup", &["--to", backup]).status.success());
    group.load(&mut caller, 120, 1000);
    caller.close();
    let messages = lines(&subscribe(&group, &["--count", "300"]));
    group.stop_all();
    let entries: Vec<_> = caller.done.values().map(|done| done.sequence.0.to_string()).collect();
    let hash = |group: &Group, entry: &str| {
        lines(&group.run(0, "replay", &["--json", "--to", entry]))[0]["state_hash"].clone()
    };
    // One point is just after the older snapshot, and the other after the end of the backup.
    let points = [161, 290].map(|count: usize| (count, hash(&group, &entries[count - 1])));
    fs::rename(group.data(0), old).unwrap();

    // Only one of two equal archives is used.
    let twice = group.run(0, "recover", &["--from", backup, "--archive", old, "--archive", old]);
    let plan = format!("{}{}", out(&twice), err(&twice));
    assert!(plan.contains(&format!("{old}, not ")), "{plan}");

    for (count, expected) in points {
        let entry = entries[count - 1].as_str();
        let args = ["--json", "--from", backup, "--archive", old, "--to-entry", entry, "--yes"];
        let unconfirmed = group.run(0, "recover", &args[..args.len() - 1]);
        assert_eq!(unconfirmed.status.code(), Some(1), "{}", err(&unconfirmed));
        assert!(out(&unconfirmed).contains("\"done\":false") && !group.data(0).exists());
        let done = lines(&group.run(0, "recover", &args)).remove(0);
        assert_eq!(done["sequence"].to_string(), entry);
        assert_eq!(hash(&group, entry), expected);

        start(&mut group);
        group.client("later").call(b"after the restore");
        let restored = lines(&subscribe(&group, &["--count", &(count + 1).to_string()]));
        let bytes =
            |list: &[Value]| list.iter().map(|it| it["hex"].to_string()).collect::<Vec<_>>();
        assert!(bytes(&restored[..count]) == bytes(&messages[..count]), "{count} messages");
        assert_ne!(bytes(&restored[count..]), bytes(&messages[count..=count]));
        let after = messages[count]["after"].as_str().unwrap();
        let cut = subscribe(&group, &["--after", after, "--count", "1"]);
        assert!(cut.status.code() == Some(1) && err(&cut).contains("cut"), "{}", err(&cut));
        group.stop_all();
        fs::remove_dir_all(group.data(0)).unwrap();
    }
}

/// Runs a command that must end with `code`, and returns all that it has printed.
#[track_caller]
fn said(group: &Group, node: usize, command: &str, args: &[&str], code: i32) -> String {
    let output = group.run(node, command, args);
    let text = out(&output) + &err(&output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

fn back_up(group: &Group, name: &str) -> String {
    let path = group.path().join(name).display().to_string();
    said(group, 0, "backup", &["--to", &path], 0);
    path
}

fn has_command(directory: &Path, command: &str) -> bool {
    let mut grep = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    grep.arg("grep").arg(directory).arg(command).output().unwrap().status.success()
}

#[test]
fn restore_sets_the_old_data_aside_and_a_second_one_does_not_bring_it_back() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(1, "echo", &[SMALL, CALM].concat());
    let data = group.data(0).to_owned();
    let mut caller = group.client("first");
    caller.call(b"first");
    let monday = back_up(&group, "monday");
    let point = caller.call(b"good").sequence.to_string();
    caller.call(b"mistake");
    said(&group, 0, "set", &["start-wait", "7s"], 0);
    caller.close();
    let restore = ["--from", &monday, "--to-entry", &point, "--yes"];
    assert!(said(&group, 0, "recover", &restore, 1).contains("in use"));
    group.stop_all();
    let tuesday = back_up(&group, "tuesday");

    fs::write(data.join("thesis.tex"), "").unwrap();
    assert!(said(&group, 0, "recover", &restore, 2).contains("thesis.tex"));
    assert!(said(&group, 0, "rejoin", &["--yes"], 2).contains("thesis.tex"));
    fs::remove_file(data.join("thesis.tex")).unwrap();
    said(&group, 0, "rejoin", &["--yes"], 1);
    let plan = said(&group, 0, "recover", &restore[..2], 1);
    assert!(plan.contains("undoes     setting start-wait to 7s"), "{plan}");
    assert!(has_command(&data, "mistake") && !data.join(".set-aside-1").exists());

    // A move that was interrupted keeps the node from starting, and the next restore finishes it.
    fs::create_dir(data.join(".set-aside-1")).unwrap();
    fs::write(data.join("set-aside.unfinished"), "").unwrap();
    fs::rename(data.join("node.state"), data.join(".set-aside-1/node.state")).unwrap();
    group.start_node(0);
    assert_eq!(group.wait_end(0).code(), Some(3));
    assert!(group.told(0).contains("repeat the command"), "{}", group.told(0));
    said(&group, 0, "recover", &[&restore[..], &["--archive", data.to_str().unwrap()]].concat(), 0);
    assert!(has_command(&data, "good") && !has_command(&data, "mistake"));
    assert!(has_command(&data.join(".set-aside-1"), "mistake"));
    let plan = said(&group, 0, "recover", &["--from", &tuesday], 1);
    assert!(plan.contains(&format!("brings back the entries after {point}")), "{plan}");

    let mut group = group.start_all();
    let paid = group.client("second").call(b"paid").sequence.to_string();
    group.stop_all();
    let refusal = said(&group, 0, "recover", &["--from", &tuesday, "--yes"], 1);
    assert!(refusal.contains(&format!("brings back the entries after {point}")), "{refusal}");
    said(&group, 0, "recover", &["--from", &monday, "--to-entry", &paid, "--yes"], 0);
    assert!(has_command(&data, "paid") && !has_command(&data, "mistake"));
    assert!(has_command(&data.join(".set-aside-2"), "paid"));
}

#[test]
fn nodes_that_have_the_undone_entries_do_not_bring_them_back() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    group.settle();
    let backup = back_up(&group, "backup");
    let mut caller = group.client("trader");
    let point = caller.call(b"good").sequence.to_string();
    caller.call(b"mistake");
    caller.close();
    group.settle();
    group.stop_all();
    said(&group, 0, "recover", &["--from", &backup, "--to-entry", &point, "--yes"], 0);
    let record = group.data(0).join(".restored-point");
    assert!(fs::read_to_string(&record).unwrap().starts_with(&format!("{point} ")));

    group.start_node(0);
    group.client("later").call(b"later");
    (1..3).for_each(|node| group.start_node(node));
    wait_until_whole(&mut group);
    group.stop_all();
    assert!(!record.exists() && group.events_with(0, "Q-1233") == 0);
    for data in (0..3).map(|node| group.data(node)) {
        assert!(has_command(data, "good") && !has_command(data, "mistake"));
    }
}

#[test]
fn nodes_follow_again_after_a_point_that_splits_a_frame() {
    crate::group::allow_forked_histories();
    let mut group = Group::found_with(2, "echo", SMALL, |init, _| {
        init.args(["--nodes", "2", "--observers", "1"]);
        Vec::new()
    })
    .start_all();
    group.settle();
    let backup = back_up(&group, "backup");
    let mut caller = group.client("trader");
    let whole = caller.call(b"alone").sequence;
    for _ in 0..4 {
        caller.host.client.send(b"together").unwrap();
    }
    caller.drain();
    caller.close();
    group.settle();
    group.stop_all();

    let point = (whole.0 + 2).to_string();
    said(&group, 0, "recover", &["--from", &backup, "--to-entry", &point, "--yes"], 0);
    let mut group = group.start_all();
    group.client("later").call(b"later");
    group.settle();
    group.stop(1);
    said(&group, 1, "rejoin", &["--from", &backup, "--yes"], 0);
    group.start_node(1);
    group.settle();
}

#[test]
fn node_whose_data_was_set_aside_creates_no_empty_cluster() {
    let mut group = Group::start(1, "echo", &[SMALL, STEADY].concat());
    group.stop_all();
    set_aside(&group, 0);
    group.start_node(0);
    group.wait_for_event(0, "Q-1112");
    assert_eq!(group.status(0).unwrap()["standing"], "stateless");
}

#[test]
fn restored_cluster_starts_with_the_members_that_exist_now() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    group.lead(0);
    let mut caller = group.client("first");
    caller.call(b"good");
    caller.close();
    group.settle();
    let backup = back_up(&group, "backup");
    group.kill(2);
    said(&group, 0, "member", &["remove", "2"], 0);
    group.client("second").call(b"mistake");
    group.settle();
    group.kill(1);
    group.stop(0);

    let plan = said(&group, 0, "recover", &["--from", &backup, "--yes"], 0);
    assert!(plan.contains("member list (voters 0, 1)") && !plan.contains("warning"), "{plan}");

    group.start_node(0);
    group.client("third").call(b"later");
    said(&group, 1, "rejoin", &["--from", &backup, "--yes"], 0);
    // Node 1 has crashed, so its newest entries may be only in memory.
    assert!(group.data(1).join(".set-aside-1/.hot-tier/0000000000000000.qlog").exists());
    group.start_node(1);
    group.settle();
    group.stop_all();
    assert!(has_command(group.data(1), "good") && !has_command(group.data(1), "mistake"));
}

#[test]
fn restored_cluster_starts_from_a_member_that_the_founder_s_file_lacks() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(1, "echo", &[SMALL, CALM].concat());
    let (address, folder) = (group.free_address(), group.path().join("group"));
    said(&group, 0, "member", &["add", "--data", &address, "--dir", folder.to_str().unwrap()], 0);
    group.add_node(1);
    group.start_node(1);
    group.settle();
    said(&group, 0, "member", &["promote", "1"], 0);
    let mut caller = group.client("first");
    caller.call(b"good");
    let backup = back_up(&group, "backup");
    caller.call(b"mistake");
    caller.close();
    group.stop_all();

    let plan = said(&group, 1, "recover", &["--from", &backup, "--yes"], 0);
    set_aside(&group, 0);
    // The newest folder then has no member list.
    group.start_node(0);
    group.wait_until("it runs", |_| true);
    group.stop(0);
    set_aside(&group, 0);
    let mut group = group.start_all();
    assert!(!plan.contains("warning"), "{plan}");
    group.settle();
    group.stop_all();
    assert!(has_command(group.data(0), "good") && !has_command(group.data(0), "mistake"));
}

#[test]
fn every_data_directory_is_free_after_a_stop_of_the_cluster() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(2, "echo", &[SMALL, CALM].concat());
    group.lead(0);
    group.settle();
    said(&group, 0, "stop", &["--cluster"], 0);
    for node in [1, 0] {
        // A directory that is in use would end the command with 3.
        said(&group, node, "rejoin", &["--yes"], 1);
    }
}

#[test]
fn recovery_keeps_a_later_revocation() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(1, "echo", &[SMALL, CALM].concat());
    let folder = group.path().display().to_string();
    said(&group, 0, "identity", &["issue", "alice", "mallory", "--dir", &folder], 0);
    let [old, new] = ["old", "new"].map(|name| format!("{folder}/{name}.secret"));
    let create = ["create", "london", "--admins", "root,@root", "--secret-file", &old];
    said(&group, 0, "location", &create, 0);
    let point = group.client("first").call(b"good").sequence.to_string();
    said(&group, 0, "identity", &["revoke", "mallory"], 0);
    said(&group, 0, "location", &["client", "revoke", "london", "panel"], 0);
    let edit = ["edit", "london", "--name", "Later", "--admins", "root", "--secret-file", &new];
    said(&group, 0, "location", &edit, 0);
    let london = |group: &Group| lines(&group.run(0, "location", &["show", "london", "--json"]));
    let before = london(&group).remove(0);
    group.stop_all();
    let backup = back_up(&group, "backup");
    let args = ["--from", &backup, "--to-entry", &point, "--yes"];
    let plan = said(&group, 0, "recover", &[&args[..4], &["--keep-revocations=false"]].concat(), 1);
    assert!(plan.contains("undoes     the revocation of mallory"), "{plan}");
    assert!(plan.contains("undoes     the revocation of the client panel of location"), "{plan}");
    let plan = said(&group, 0, "recover", &args, 0);
    assert!(plan.contains("repeats    the revocation of mallory"), "{plan}");
    assert!(plan.contains("repeats    the replacement of the secret of location"), "{plan}");
    assert!(!plan.contains("the clients record"), "{plan}");
    let group = group.start_all();
    group.client("second").call(b"later");
    let listed = said(&group, 0, "identity", &["list"], 0);
    assert!(listed.contains("alice") && !listed.contains("mallory"), "{listed}");
    let after = london(&group).remove(0);
    assert_eq!(after["name"], "london");
    assert_eq!(after["clients"]["revoked"][0], "panel");
    assert_eq!((&after["verifier"], &after["admins"]), (&before["verifier"], &before["admins"]));
}
