//! `send` and `query` between slow pipes.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use super::{command, ended};
use crate::group::{Group, PATIENCE, SMALL};

/// The group limits a session's timeout to 2 s, so [`PAUSE`] ends one that is not kept alive.
const SHORT_SESSIONS: &[&str] = &[
    "timing.leader_timeout_ms=500",
    "timing.session_timeout_min_ms=2000",
    "timing.session_timeout_max_ms=2000",
];
const PAUSE: Duration = Duration::from_secs(4);

fn spawn(group: &Group, subcommand: &str) -> Child {
    let mut command = command(group, subcommand);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn replies(child: &mut Child) -> Receiver<String> {
    let (sender, replies) = channel();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    thread::spawn(move || lines.try_for_each(|line| sender.send(line.unwrap())));
    replies
}

#[test]
fn replies_appear_at_once_and_a_pause_keeps_the_session() {
    let group = Group::start(1, "book", &[SMALL, SHORT_SESSIONS].concat());
    let mut children = [spawn(&group, "send"), spawn(&group, "query")];
    let replies = children.each_mut().map(replies);
    let mut ask = |which: usize, line: &str| {
        writeln!(children[which].stdin.as_mut().unwrap(), "{line}\n# a comment").unwrap();
        replies[which].recv_timeout(PATIENCE).unwrap()
    };
    assert_eq!(ask(0, "new buy 5 @ 10 id 1 cancel-on-close"), "rests 5");
    thread::sleep(PAUSE);
    assert_eq!(ask(1, "best"), "trading; bids: 5 x 10.00; asks: none");
    assert_eq!(ask(0, "delete id 1"), "took 5, gone");
    for mut child in children {
        drop(child.stdin.take());
        assert!(child.wait().unwrap().success());
    }
}

#[test]
fn a_slow_reader_of_the_replies_keeps_the_session() {
    let group = Group::start(1, "echo", &[SMALL, SHORT_SESSIONS].concat());
    let line = |number: usize| format!("{number:01000}");
    let mut send = spawn(&group, "send");
    let mut input = send.stdin.take().unwrap();
    // Far more than the pipes and buffers hold.
    let writer = thread::spawn(move || (0..3000).try_for_each(|n| writeln!(input, "{}", line(n))));
    thread::sleep(PAUSE);
    assert!(!writer.is_finished(), "unread replies hold back the input");
    assert!(replies(&mut send).into_iter().eq((0..3000).map(line)));
    assert!(send.wait().unwrap().success());
}

#[test]
fn a_bad_line_in_a_pipe_stops_after_the_lines_before_it() {
    let group = Group::start(1, "book", SMALL);
    let mut send = spawn(&group, "send");
    let orders = b"new buy 5 @ 10 id 1\nnew buy x @ 10 id 2\nnew buy 7 @ 10 id 3\n";
    send.stdin.take().unwrap().write_all(orders).unwrap();
    let (code, replies, error) = ended(&send.wait_with_output().unwrap());
    assert_eq!((code, &*replies), (2, "rests 5\n"));
    assert!(error.contains("stdin: line 2, column 9: expected a size"), "{error}");
}
