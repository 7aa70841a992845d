//! The unit file, and the notifications that it relies on.

use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::Instant;

use super::project_file;
use crate::group::{Folder, Group, PATIENCE, err, quorate};
use crate::programs::installed;
use crate::services::example::LEDGER;

#[test]
fn the_unit_file_is_valid_and_hardened() {
    if !installed("systemd-analyze") {
        return;
    }
    let unit = fs::read_to_string(project_file("tools/deploy/quorate@.service")).unwrap();
    let unit = unit.replace("/usr/local/bin/quorate", env!("CARGO_BIN_EXE_quorate"));
    let folder = Folder::new();
    let unit = folder.write("quorate@.service", unit);
    let exposure = ["security", "--offline=true", "--threshold=25"];
    for args in [&["verify", "--recursive-errors=no"][..], &exposure] {
        let output = Command::new("systemd-analyze").args(args).arg(&unit).output().unwrap();
        assert!(output.status.success(), "{args:?}: {}", err(&output));
    }
}

#[test]
fn the_unit_file_lets_a_node_read_the_state_of_the_clock_but_not_set_it() {
    let unit = fs::read_to_string(project_file("tools/deploy/quorate@.service")).unwrap();
    let values = |key| unit.lines().filter_map(move |line| line.strip_prefix(key));
    let allowed: Vec<_> = values("SystemCallFilter=").flat_map(str::split_whitespace).collect();
    assert!(allowed.contains(&"adjtimex") && allowed.contains(&"clock_adjtime"), "{allowed:?}");
    assert_eq!(values("ProtectClock=").next(), None, "it denies both calls");
    assert_eq!(values("CapabilityBoundingSet=").collect::<Vec<_>>(), [""]);
}

/// Receives until a notification has this line.
fn expect(socket: &UnixDatagram, line: &str) {
    let (mut buffer, deadline) = ([0; 256], Instant::now() + PATIENCE);
    loop {
        let length = socket.recv(&mut buffer).expect(line);
        if String::from_utf8_lossy(&buffer[..length]).lines().any(|found| found == line) {
            return;
        }
        assert!(Instant::now() < deadline, "no {line}");
    }
}

/// Starts one node of two, which therefore has no quorum.
fn notifies(mut program: Command) {
    let mut group = Group::found(2, "echo", &[]);
    let path = group.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    program.env("NOTIFY_SOCKET", path).env("WATCHDOG_USEC", "200000").env_remove("WATCHDOG_PID");
    group.start_node_as(0, program, &[]);
    expect(&socket, "READY=1");
    assert_eq!(group.status(0).expect("a ready node answers")["quorum"], false);
    for _ in 0..3 {
        expect(&socket, "WATCHDOG=1");
    }
    // The socket's queue fills now. That must not keep the node from stopping.
    group.stop(0);
}

#[test]
fn a_node_reports_readiness_without_a_quorum_and_feeds_the_watchdog() {
    notifies(quorate());
}

#[test]
fn a_custom_program_notifies_too() {
    notifies(LEDGER.command());
}

#[test]
fn notify_socket_may_be_abstract() {
    let mut group = Group::found(1, "echo", &[]);
    let name = format!("quorate-test-notify-{}", group.nodes[0].settings.group.id.0);
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut program = quorate();
    program.env("NOTIFY_SOCKET", format!("@{name}"));
    group.start_node_as(0, program, &[]);
    expect(&socket, "READY=1");
}
