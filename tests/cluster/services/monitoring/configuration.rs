//! `quorate config check` in the surroundings of a deployment.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::process::Command;

use crate::group::{Group, err, out, quorate};

fn check(group: &Group) -> Command {
    let mut command = quorate();
    command.args(["config", "check"]).arg(&group.nodes[0].file);
    command
}

#[test]
fn check_reports_every_unusable_file_at_once() {
    let group = Group::found(1, "echo", &[]);
    let file = group.path().join("delta.profile");
    fs::write(&file, "DELTACONTROL_ALWAYS_SLAVE=perhaps\n").unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    let keys = [
        "keys.file",
        "keys.certificate",
        "http.certificate",
        "access.operators",
        "edge.guard_key",
        "edge.drivers",
        "retention.archive_dir",
    ];
    let mut command = check(&group);
    command.args(keys.map(|key| format!("--set={key}={}", file.display())));
    let output = command.env("DELTA_CONFIG", group.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    for place in keys.into_iter().chain(["delta.profile:1"]) {
        assert!(err(&output).contains(place), "{place}: {output:?}");
    }
}

#[test]
fn check_warns_about_an_archive_that_the_node_cannot_write() {
    const NOBODY: u32 = 65_534;
    let group = Group::found(1, "echo", &[]);
    let archive = group.path().join("archive");
    for directory in [&archive, group.data(0)] {
        fs::create_dir_all(directory).unwrap();
    }
    let set_mode = |mode| fs::set_permissions(&archive, Permissions::from_mode(mode)).unwrap();
    set_mode(0o555);
    // Root may write anyway, so the node must then belong to another user.
    if fs::write(archive.join("probe"), "").is_ok()
        && chown(group.data(0), Some(NOBODY), None).is_err()
    {
        eprintln!("SKIPPED: there is no user without write permission");
        return;
    }
    for (mode, is_denied) in [(0o555, true), (0o777, false)] {
        set_mode(mode);
        for path in [archive.clone(), archive.join("missing/node-0")] {
            let set = format!("--set=retention.archive_dir={}", path.display());
            let output = check(&group).arg(set).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            let text = out(&output);
            // A stalled host makes the check give up.
            if !text.contains("does not answer") {
                assert_eq!(text.contains("archive_dir: cannot write"), is_denied, "{text}");
            }
        }
    }
    assert!(!archive.join("missing").exists());
}

#[test]
fn variables_of_kubernetes_services_are_ignored_and_typos_are_not() {
    let group = Group::found(1, "echo", &[]);
    let mut command = check(&group);
    for service in ["HTTP", "NODE_0", "GROUP", "MEMBERS_0", "TRANSPORT_MULTICAST"] {
        for (suffix, value) in [
            ("SERVICE_HOST", "127.0.0.1"),
            ("SERVICE_PORT", "7200"),
            ("SERVICE_PORT_DATA_PORT", "7200"),
            ("PORT", "udp://127.0.0.1:7200"),
            ("PORT_7200_TCP", "tcp://127.0.0.1:7200"),
            ("PORT_7200_UDP_PROTO", "udp"),
            ("PORT_7200_TCP_PORT", "7200"),
            ("PORT_7200_SCTP_ADDR", "127.0.0.1"),
        ] {
            command.env(format!("QUORATE_{service}_{suffix}"), value);
        }
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(
        out(&command.env("QUORATE_HTTP_PORT", "7200").output().unwrap())
            .contains("QUORATE_HTTP_PORT")
    );
}
