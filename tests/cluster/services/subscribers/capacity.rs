//! Many subscribers at once, and few open files.

use std::io::{Read, Write};
use std::process::Command;

use super::{Feed, login, publish};
use crate::group::{out, quorate};

#[test]
fn all_subscribers_of_a_failed_node_can_log_in_at_once() {
    let mut feed = Feed::start(1, &[]);
    let [_, user, password] = feed.issue("alice");
    let request = login(&user, &password, "commands", 1);
    let sockets: Vec<_> = (0..250).map(|_| feed.connect(0, b"")).collect();
    // The last is answered first, so the node has accepted all before any has logged in.
    for mut socket in sockets.iter().rev() {
        socket.write_all(&request).unwrap();
        let mut answer = [0; 3];
        socket.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"\0\x1fA");
    }
}

#[test]
fn low_limit_of_open_files_is_raised_reported_and_kept_from_subscribers() {
    let limited = || {
        let mut shell = Command::new("sh");
        shell.args(["-c", "ulimit -Sn 128 && ulimit -Hn 256 && exec \"$0\" \"$@\""]);
        shell.arg(quorate().get_program());
        shell
    };
    let mut feed = Feed::found(1, &["output.silence_timeout_ms=600000"]);
    for tool in [&["config", "check"][..], &["doctor"]] {
        let output = limited().args(tool).arg("--config").arg(&feed.group.nodes[0].file).output();
        let text = out(&output.unwrap());
        assert!(text.contains("256 open files allows 48 subscribers"), "{text}");
    }
    feed.group.start_node_as(0, limited(), &[]);
    let mut caller = feed.group.client("publisher");
    publish(&mut caller, [1], 8);
    // This `doctor` has a higher limit than the node.
    let report = out(&feed.group.run(0, "doctor", &[]));
    assert!(report.contains("the running node accepts 48 subscribers, but"), "{report}");
    let [_, user, password] = feed.issue("alice");
    let request = login(&user, &password, "idle", 1);
    let _sockets: Vec<_> = (0..300).map(|_| feed.connect(0, &request)).collect();
    feed.group.wait_until("the surplus is refused", |all| {
        let subscribers = &all[0]["subscribers"];
        subscribers["connected"] == 48 && subscribers["refusals"] == 252
    });
    publish(&mut caller, 2..=100, 30_000);
    feed.stdout(0, "snapshot");
}
