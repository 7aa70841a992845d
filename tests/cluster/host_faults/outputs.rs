//! A blocked stderr or event file costs lines and nothing else.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use crate::group::polling::wait;
use crate::group::{Group, PATIENCE, SMALL, quorate};
use crate::host_faults::support::{Process, assert_serves, run};

/// Writes to a non-blocking descriptor until not even one byte fits.
fn fill(mut output: impl Write) {
    while output.write(&[b'\n'; 4096]).is_ok() {}
    while output.write(b"\n").is_ok() {}
}

/// Returns the reading end, and a writing end on which every write blocks.
fn blocked_stream() -> (UnixStream, OwnedFd) {
    let (reader, writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    fill(&writer);
    writer.set_nonblocking(false).unwrap();
    (reader, writer.into())
}

#[test]
fn node_with_blocked_stderr_is_elected_serves_and_stops() {
    let group = Group::found(1, "echo", SMALL);
    let (_unread, stderr) = blocked_stream();
    let mut node = Process::start(&group, quorate().stderr(stderr));
    node.wait_until_leader();
    assert_serves(&group);
    node.stop();
    assert!(group.events(0).lines().last().unwrap().contains("Q-1190"));
}

#[test]
fn dropped_lines_are_counted_and_reported_when_stderr_drains() {
    let group = Group::found(1, "echo", SMALL);
    let (reader, stderr) = blocked_stream();
    let mut node = Process::start(&group, quorate().stderr(stderr));
    node.wait_until_leader();
    let dropped =
        || node.ask("status").unwrap()["event_outputs"]["stderr"]["dropped"].as_u64().unwrap();
    // Every admin command is logged, even if it is refused.
    let mut admin = UnixStream::connect(&group.nodes[0].settings.node.admin_socket).unwrap();
    let mut answers = BufReader::new(admin.try_clone().unwrap()).lines();
    wait("the queue overflows", || {
        admin.write_all("step-down\n".repeat(300).as_bytes()).unwrap();
        assert_eq!(answers.by_ref().take(300).flatten().count(), 300);
        dropped() > 0
    });
    reader.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    let report = lines.find(|line| line.contains("because stderr")).unwrap();
    let expected = format!("Q-1240 dropped {} events because stderr", dropped());
    assert!(report.contains(&expected), "{report}");
}

#[test]
fn node_with_blocked_event_file_is_elected_serves_and_stops() {
    let group = Group::found(1, "echo", SMALL);
    let path = group.data(0).join("events.jsonl");
    fs::create_dir_all(group.data(0)).unwrap();
    run(Command::new("mkfifo").arg(&path));
    let mut options = File::options();
    let unread = options.read(true).write(true).custom_flags(libc::O_NONBLOCK).open(path).unwrap();
    fill(&unread);
    let stderr = group.path().join("stderr");
    let mut node = Process::start(&group, quorate().stderr(File::create(&stderr).unwrap()));
    node.wait_until_leader();
    assert_serves(&group);
    node.stop();
    assert!(fs::read_to_string(stderr).unwrap().contains("Q-1190"));
}

#[test]
fn start_up_error_follows_the_events_and_does_not_wait_for_blocked_stderr() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = format!("edge.listen={}", taken.local_addr().unwrap());
    let group = Group::found(1, "echo", &[SMALL, &[&listen]].concat());
    let fails = |stderr: Stdio| Process::start(&group, quorate().stderr(stderr)).wait().code();
    let path = group.path().join("stderr");
    assert_eq!(fails(File::create(&path).unwrap().into()), Some(3));
    let stderr = fs::read_to_string(path).unwrap();
    assert!(stderr.contains("Q-1191") && group.events(0).contains("Q-1191"), "{stderr}");
    assert!(stderr.lines().last().unwrap().contains("edge.listen"), "{stderr}");
    let (_unread, blocked) = blocked_stream();
    assert_eq!(fails(blocked.into()), Some(3));
}

#[test]
fn sighup_reopens_a_rotated_event_file() {
    let mut group = Group::start(1, "echo", SMALL);
    let rotated = group.data(0).join("events.jsonl.1");
    fs::rename(group.data(0).join("events.jsonl"), &rotated).unwrap();
    group.signal(0, "HUP");
    group.wait_for_event(0, "Q-1195");
    group.stop(0);
    assert!(group.events(0).contains("Q-1190"));
    assert!(!fs::read_to_string(rotated).unwrap().contains("Q-1195"));
}
