//! Metrics and probes while the control thread cannot answer.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use quorate::Engine;
use quorate::client::ClientConfig;
use quorate::config::ConfigBuilder;
use quorate::typed::prelude::*;

use super::probes::wait_for_health;
use super::{equals, eventually, get, leader, start, wait_for, wait_for_metric};
use crate::group::{Group, STEADY, out, quorate, quorate_at};
use crate::programs::installed;

/// Holds up the command 2.
static GATE: Mutex<()> = Mutex::new(());

state! {
    struct Gated {
        last: Cell<u64>,
    }
}

impl Machine for Gated {
    const NAME: &'static str = "gated";
    type Command = u64;
    type Reply = ();
    type Error = String;
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, _: &mut Cx<'_, Self>, number: u64) -> Result<(), String> {
        let _passed = (number == 2).then(|| GATE.lock());
        self.last.set(number);
        Ok(())
    }

    fn query(&self, (): ()) {}
}

#[test]
fn replaying_node_is_alive_and_reports_its_progress() {
    let group = Group::found(1, "echo", &[]);
    let address = group.free_address();
    let folder = group.path().to_str().unwrap();
    group.run(0, "operator", &["issue", "ann", "--role", "view", "--dir", folder]);
    let layers = ConfigBuilder::new().file(&group.nodes[0].file).set("http.listen", &address);
    let open = move || Engine::node_of(layers.clone()).open(Gated::default()).unwrap();
    let engine = open();
    let client =
        quorate::Client::<Gated>::connect_with(ClientConfig::of(engine.settings())).wait().unwrap();
    for number in 1..=3 {
        client.execute(&number).wait().unwrap();
    }
    drop((client, engine));
    assert_eq!(get(&address, "/healthz"), None, "the server ends with its engine");

    let closed = GATE.lock().unwrap();
    let opening = std::thread::spawn(open);
    wait_for_metric(&address, "quorate_replay_done_bytes", |bytes| bytes > 0.0);
    wait_for_metric(&address, "quorate_phase{phase=\"replaying\"}", equals(1));
    wait_for_metric(&address, "quorate_ready", equals(0));
    assert_eq!(get(&address, "/healthz").unwrap().0, 200);
    let reason = wait_for(&address, "/readyz", 503);
    assert!(reason.contains("replaying its log") && !reason.contains("100%"), "{reason}");
    wait_for_health(&group, 0, &["--alive"], 0, "alive");
    wait_for_health(&group, 0, &[], 1, "replaying its log");
    let mut remote = quorate();
    remote.args(["health", "--alive", "--remote", &address, "--operator", "ann.operator"]);
    assert_eq!(out(&remote.current_dir(folder).output().unwrap()), "alive\n");

    drop(closed);
    let _engine = opening.join().unwrap();
    wait_for(&address, "/readyz", 200);
    wait_for_metric(&address, "quorate_phase{phase=\"running\"}", equals(1));
}

#[test]
fn node_stays_alive_during_an_internal_restart() {
    crate::group::allow_forked_histories();
    let (mut group, addresses) = start(2, STEADY);
    group.kill(1);
    wait_for_metric(&addresses[0], "quorate_has_quorum", equals(0));
    let mut recover = quorate();
    recover.args(["recover", "--yes", "--config"]).arg(&group.nodes[0].file);
    let recovering = std::thread::spawn(move || {
        eventually("the recovery", || {
            let output = recover.output().unwrap();
            if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
        });
    });
    while !recovering.is_finished() {
        assert_eq!(get(&addresses[0], "/healthz"), Some((200, "alive\n".to_owned())));
    }
    recovering.join().unwrap();
    wait_for(&addresses[0], "/readyz", 200);
}

/// Runs a program in a mount namespace that has the file system `image` at `directory`.
fn mounted(image: &Path, directory: &Path, program: &str) -> Command {
    let mut command = quorate_at(Path::new("unshare"));
    command.args(["--mount", "sh", "-c", r#"mount -o loop "$0" "$1" && shift && exec "$@""#]);
    command.arg(image).arg(directory).arg(program);
    command
}

#[test]
fn hung_disk_shows_in_metrics_and_probes() {
    crate::group::allow_errors!(DISK_FULL);
    if !["unshare", "mkfs.ext4", "fsfreeze"].into_iter().all(installed) {
        return;
    }
    let mut group = Group::found(
        3,
        "echo",
        &[STEADY, &["disk.low_bytes=2097152", "disk.full_bytes=524288"]].concat(),
    );
    let (image, disk) = (group.path().join("image"), group.path().join("disk"));
    File::create(&image).unwrap().set_len(512 << 20).unwrap();
    fs::create_dir(&disk).unwrap();
    assert!(Command::new("mkfs.ext4").arg("-q").arg(&image).status().unwrap().success());
    if !mounted(&image, &disk, "true").output().unwrap().status.success() {
        eprintln!("SKIPPED: no loop device can be mounted here");
        return;
    }
    let address = group.free_address();
    fs::create_dir_all(group.data(2)).unwrap();
    let set = [
        format!("http.listen={address}"),
        format!("node.data_dir={}/data", disk.display()),
        format!("node.admin_socket={}", group.nodes[2].settings.node.admin_socket.display()),
    ];
    group.start_node(0);
    group.start_node(1);
    let program = mounted(&image, &disk, env!("CARGO_BIN_EXE_quorate"));
    group.start_node_as(2, program, &[&set[0], &set[1], &set[2]]);
    wait_for(&address, "/readyz", 200);
    group.lead(0);

    // The disk thaws when the shell's input closes, even if this test is killed.
    let script = r#"trap '' INT TERM; fsfreeze -f "$0" && echo && { read _; fsfreeze -u "$0"; }"#;
    let mut freeze = Command::new("sh");
    freeze.args(["-c", script, &format!("/proc/{}/root{}", group.process(2), disk.display())]);
    let mut freeze = freeze.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    freeze.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    // The election makes the control thread write a vote.
    group.kill(0);
    wait_for_metric(&address, "quorate_control_cycle_age_seconds", |age| age > 5.0);
    wait_for_metric(&address, "quorate_disk_state{state=\"stalled\"}", equals(1));
    wait_for_metric(&address, "quorate_ready", equals(0));
    wait_for_metric(&address, "quorate_position_bytes{position=\"tail\"}", |tail| tail > 0.0);
    assert!(wait_for(&address, "/readyz", 503).contains("the disk is stalled"));
    wait_for(&address, "/healthz", 200);
    wait_for_health(&group, 2, &[], 1, "the disk is stalled");

    assert!(freeze.wait().unwrap().success());
    leader(&mut group);
    wait_for(&address, "/readyz", 200);
    wait_for_metric(&address, "quorate_disk_state{state=\"stalled\"}", equals(0));
}
