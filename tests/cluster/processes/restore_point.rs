//! A real node that is restored to a chosen entry: its state, its output stream and its subscribers.

use std::fs;
use std::process::Output;

use serde_json::Value;

use crate::group::{CALM, Group, SMALL, err, out};

fn lines(output: &Output) -> Vec<Value> {
    assert!(output.status.success(), "{}{}", out(output), err(output));
    out(output).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn restored_node_has_the_state_and_the_messages_up_to_the_point_and_cuts_later_subscribers() {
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
    let twice = group.run(0, "restore", &["--from", backup, "--archive", old, "--archive", old]);
    let plan = format!("{}{}", out(&twice), err(&twice));
    assert!(plan.contains(&format!("{old}, not ")) && plan.contains("stop all nodes"), "{plan}");

    for (count, expected) in points {
        let entry = entries[count - 1].as_str();
        let args = ["--json", "--from", backup, "--archive", old, "--to-entry", entry, "--yes"];
        let unconfirmed = group.run(0, "restore", &args[..args.len() - 1]);
        assert_eq!(unconfirmed.status.code(), Some(1), "{}", err(&unconfirmed));
        assert!(out(&unconfirmed).contains("\"done\":false") && !group.data(0).exists());
        let done = lines(&group.run(0, "restore", &args)).remove(0);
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
