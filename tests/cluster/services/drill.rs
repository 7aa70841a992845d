//! `drill start` and `drill end`: an isolated copy of a cluster, and the rehearsals in it.

use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Instant;

use quorate::Engine;
use quorate::cli::launcher::Process;
use quorate::config::ConfigBuilder;
use quorate::service::Echo;
use serde_json::{Value, json};

use crate::group::polling::wait;
use crate::group::{Folder, Group, PATIENCE, SMALL, STEADY, err, out, quorate_at, send_signal};
use crate::services::example::Example;
use crate::services::forced::commit;

/// A drill in a temporary directory. It is ended when the test ends, also after a failure.
struct Drill {
    program: PathBuf,
    folder: Folder,
}

impl Drill {
    fn new() -> Self {
        Self { program: env!("CARGO_BIN_EXE_quorate").into(), folder: Folder::new() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join("drill").join(name)
    }

    /// `line` has words without spaces. Its paths may be relative to the drill's parent directory.
    fn command(&self, line: &str) -> Command {
        let mut command = quorate_at(&self.program);
        command.current_dir(self.folder.path()).args(line.split(' '));
        command
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        stdout_of(&self.command(line).output().unwrap())
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).unwrap()
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, text: &str) {
        let output = self.command(line).output().unwrap();
        assert!(output.status.code() == Some(code) && err(&output).contains(text), "{output:?}");
    }

    #[track_caller]
    fn feed(&self, line: &str, input: &str) -> String {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        stdout_of(&child.wait_with_output().unwrap())
    }

    /// Starts a node as an operator would.
    fn restart(&self, node: u16) -> Process {
        let config = format!("--config drill/node-{node}.toml");
        let process = Process::start(&mut self.command(&format!("node --quiet {config}"))).unwrap();
        self.ok(&format!("health --alive --wait 40 {config}"));
        process
    }
}

impl Drop for Drill {
    fn drop(&mut self) {
        let _ = self.command("drill end").output();
    }
}

#[track_caller]
fn stdout_of(output: &Output) -> String {
    assert!(output.status.success(), "{}: {}{}", output.status, out(output), err(output));
    out(output)
}

fn runs(process: &Value) -> bool {
    fs::read_to_string(format!("/proc/{process}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn column(report: &Value, key: &str) -> Value {
    report["nodes"].as_array().unwrap().iter().map(|node| node[key].clone()).collect()
}

/// Stops a cluster of one node that has some commands, and backs it up to `backup` beside the drill.
fn backed_up(drill: &Drill, set: &[&str]) -> Group {
    let mut group = Group::start(1, "sequencer", &[SMALL, set].concat());
    let config = group.nodes[0].file.display().to_string();
    drill.feed(&format!("send --config {config}"), "a\nb\nc\n");
    group.stop(0);
    drill.ok(&format!("backup --config {config} --to backup"));
    group
}

#[test]
fn take_over_in_a_copy_of_a_standby_node_leaves_the_cluster_serving() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(DATA_ROLLED_BACK);
    let sites = ["members.0.site=a", "members.1.site=b", "members.2.site=b", "threads.idle=park"];
    let mut group = Group::found(3, "echo", &[SMALL, STEADY, &sites].concat()).start_all();
    wait("site b is active", || group.run(0, "site", &["switch", "b"]).status.success());
    commit(&group, 3);
    let (before, drill) = (group.settle()[1].clone(), Drill::new());
    let config = group.nodes[0].file.display().to_string();
    wait("the standby node has the entries on disk", || {
        drill.json(&format!("replay --config {config}"))["sequence"].as_u64()
            >= before["sequence"].as_u64()
    });

    let text =
        stdout_of(&drill.command("drill start").env("QUORATE_CONFIG", &config).output().unwrap());
    let status = drill.json("status --config drill/node-0.toml");
    assert_eq!((&status["drill"], &before["drill"]), (&json!(true), &json!(false)));
    assert_ne!(status["group"], before["group"]);
    let sites = status["sites"].as_array().unwrap().iter();
    let sites: Value =
        sites.map(|site| json!([site["name"], site["state"], site["members"]])).collect();
    assert_eq!(sites, json!([["a", "standby", [0]], ["b", "active", [1, 2]]]));
    assert!(drill.ok("status --config drill/node-0.toml").starts_with("DRILL "));

    // The printed commands stop site b, and let site a take over.
    let printed = text.lines().filter_map(|line| line.strip_prefix("  quorate "));
    let steps: Vec<_> =
        printed.filter(|line| line.starts_with("sto") || line.starts_with("recover")).collect();
    assert_eq!(steps.len(), 3, "{text}");
    for line in steps {
        drill.ok(&line.replace("recover", "recover --yes"));
    }
    assert_eq!(drill.feed("send --timeout 40 --client drill/client.toml", "x\n"), "x\n");

    let mut restarted = drill.restart(1);
    assert!(drill.ok("drill end").contains("stopped 2 processes"));
    assert!(restarted.wait_until(Instant::now() + PATIENCE).is_some());
    assert!(!runs(&status["process"]) && !drill.path("").exists());
    commit(&group, 1);
    assert_eq!(group.settle()[1]["generation"], before["generation"]);
}

#[test]
fn drill_from_a_bare_backup_has_its_settings_and_reaches_nothing_of_the_cluster() {
    let drill = Drill::new();
    let group = backed_up(&drill, &["members.0.site=a", "capacity.sessions_max=70"]);
    let real = group.nodes[0].settings.own();
    let datagrams = [real.data, real.control].map(|at| UdpSocket::bind(at).unwrap());
    let catch_up = TcpListener::bind(real.catch_up).unwrap();
    let (archive, socket) = (group.path().join("archive"), group.path().join("notify"));
    let systemd = UnixDatagram::bind(&socket).unwrap();
    let as_on_a_real_host = |line: &str| {
        let mut command = drill.command(line);
        command.env("QUORATE_NODE_DATA_DIR", group.data(0)).env("NOTIFY_SOCKET", &socket);
        command
            .env("QUORATE_RETENTION_ARCHIVE_DIR", &archive)
            .env("DELTACONTROL_ALWAYS_FOLLOWER", "YES");
        command
    };

    let started =
        as_on_a_real_host("drill start --from backup --nodes 2 --wait 40 --json").output();
    let report: Value = serde_json::from_str(&stdout_of(&started.unwrap())).unwrap();
    let expected = drill.json(&format!("replay --config {}", group.nodes[0].file.display()));
    for key in ["sequence", "state_hash"] {
        assert_eq!(report[key], expected[key]);
    }
    let copy = ConfigBuilder::new().file(&drill.path("node-1.toml")).check().unwrap();
    assert_eq!((copy.group.sessions_max, copy.room("sessions_max")), (64, Some(70)));
    assert_eq!(copy.group.service.name(), "sequencer");

    let add =
        format!("member add --data localhost:{} --config drill/node-0.toml", real.data.port());
    drill.fails(&add, 1, "need loopback addresses");

    drill.ok("stop --config drill/node-1.toml");
    let _restarted =
        Process::start(&mut as_on_a_real_host("node --quiet --config drill/node-1.toml"));
    stdout_of(&as_on_a_real_host("health --wait 40 --config drill/node-1.toml").output().unwrap());
    drill.feed("send --timeout 40 --client drill/client.toml", "d\n");
    drill.ok("drill end");

    for socket in datagrams {
        socket.set_nonblocking(true).unwrap();
        assert_eq!(socket.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    }
    catch_up.set_nonblocking(true).and_then(|()| systemd.set_nonblocking(true)).unwrap();
    assert_eq!(catch_up.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_eq!(systemd.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    assert!(!archive.exists());
}

#[test]
fn drill_stops_at_a_chosen_entry_and_can_be_ended_after_a_crash() {
    let drill = Drill::new();
    let group = backed_up(&drill, &[]);
    let replay = format!("replay --config {}", group.nodes[0].file.display());
    let entry = drill.json(&replay)["sequence"].as_u64().unwrap() - 2;
    let report = drill.json(&format!("drill start --from backup --to-entry {entry}"));
    assert_eq!(report["sequence"], entry);
    assert_eq!(report["state_hash"], drill.json(&format!("{replay} --to {entry}"))["state_hash"]);
    drill.fails("drill start --from backup", 2, "there is a drill already");

    for process in column(&report, "process").as_array().unwrap() {
        send_signal(process.as_u64().unwrap() as u32, "KILL");
        wait("the node has exited", || !runs(process));
    }
    // This process has the id that a node recorded, and reads the marker file.
    let marker = fs::File::open(drill.path("quorate.drill")).unwrap();
    let mut other = Command::new("sleep").arg("60").stdin(marker).spawn().unwrap();
    fs::write(drill.path("node-0/lock"), format!("{}\n", other.id())).unwrap();
    let hot = fs::read_to_string(drill.path("node-0/hot.path")).unwrap();
    drill.ok("drill end");
    let has_survived = other.try_wait().unwrap().is_none();
    other.kill().and_then(|()| other.wait()).unwrap();
    assert!(has_survived && !drill.path("").exists());
    assert!(!Path::new(hot.lines().next().unwrap()).exists());
}

#[test]
fn drill_refuses_other_directories_and_leaves_nothing_after_a_failed_or_interrupted_start() {
    let drill = Drill::new();
    let group = backed_up(&drill, &[]);
    let data = group.data(0).display();
    drill.fails(&format!("drill end --dir {data}"), 2, "not a drill");
    drill.fails("drill end", 2, "not a drill");
    drill.fails(
        &format!("drill start --from backup --dir {data}/drill"),
        2,
        "holds a cluster's data",
    );
    drill.fails("drill start --from backup --dir .", 2, "contains backup");
    drill.folder.write("quorate.drill", "");
    drill.fails("drill end --dir .", 2, "not a drill");
    for (flags, code, text) in [
        ("--from missing", 2, "not a backup"),
        ("--from backup --to-entry 9999", 1, "reach only entry"),
        ("--from backup --set disk.low_bytes=1000TiB", 1, "--nodes 1"),
        ("--from backup --set group.id=7", 2, "chooses this setting"),
        ("--from backup --set edge.drivers=drivers.toml", 2, "cannot be set in a drill"),
    ] {
        drill.fails(&format!("drill start {flags}"), code, text);
        assert!(!drill.path("").exists(), "{flags}");
    }

    // The slow restore outlives the command that started it.
    let mut start =
        drill.command("drill start --from backup --bytes-per-second 64KiB").spawn().unwrap();
    wait("the restore runs", || drill.path("node-0/lock").exists());
    start.kill().and_then(|()| start.wait()).unwrap();
    assert!(drill.ok("drill end").contains("stopped 1 process,"));
    assert!(!drill.path("").exists() && group.data(0).join("node.state").exists());
}

#[test]
fn drill_starts_from_a_backup_that_does_not_record_the_window() {
    let drill = Drill::new();
    let fixture =
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/fixtures/d5a20ae4/backup-3.tar.gz");
    stdout_of(
        &Command::new("tar")
            .args(["-xzf", fixture, "-C"])
            .arg(drill.folder.path())
            .output()
            .unwrap(),
    );
    assert!(drill.json("drill start --from backup --nodes 1")["sequence"].as_u64() > Some(1));
}

#[test]
fn event_handler_does_not_run_in_a_drill() {
    crate::group::allow_errors!(CALLS_HELD);
    let credit = Example("credit");
    let mut group = credit.start(1, SMALL);
    // Without a bank the handler fails, so the event is still queued in the copy.
    credit.ok(&group, 0, &["send"], r#"{"Request":{"id":1,"amount":5}}"#);
    group.stop(0);
    let start = format!("drill start --config {}", group.nodes[0].file.display());
    Drill::new().fails(&start, 2, "the program of that service");

    let drill = Drill { program: credit.path(), folder: Folder::new() };
    let bank = drill.folder.write("bank", "10");
    stdout_of(&drill.command(&start).env("CREDIT_LIMIT_FILE", &bank).output().unwrap());
    let recorded =
        |text: &str| fs::read_to_string(drill.path("service-events.txt")).unwrap().contains(text);
    wait("the event is recorded", || recorded("1 [1,5]\n"));
    drill.ok("stop --config drill/node-0.toml");
    let mut node = drill.command("node --quiet --config drill/node-0.toml");
    let _restarted = Process::start(node.env("CREDIT_LIMIT_FILE", &bank)).unwrap();
    drill
        .feed("send --timeout 40 --client drill/client.toml", r#"{"Request":{"id":2,"amount":5}}"#);
    wait("the next event is recorded", || recorded("2 [2,5]\n"));
    assert_eq!(drill.feed("query --client drill/client.toml", "1\n2\n"), "null\nnull\n");
}

#[test]
fn operator_answers_a_call_in_a_drill() {
    crate::group::allow_errors!(CALLS_HELD);
    let payouts = Example("payouts");
    let mut group = payouts.start(1, SMALL);
    group.stop(0);
    let drill = Drill { program: payouts.path(), folder: Folder::new() };
    drill.ok(&format!("drill start --config {}", group.nodes[0].file.display()));
    drill.feed(
        "send --timeout 40 --client drill/client.toml",
        r#"{"Pay":{"id":1,"account":1,"cents":5}}"#,
    );
    drill.ok(r#"calls answer 1 {"Settle":{"id":1,"status":"Paid"}} --config drill/node-0.toml"#);
    assert!(drill.feed("query --client drill/client.toml", "1\n").contains("Paid"));
}

#[test]
fn setting_group_drill() {
    let group = Group::found(1, "echo", &["transport.kind=unicast"]);
    let (file, folder) = (&group.nodes[0].file, group.path().join("group"));
    let text = fs::read_to_string(file).unwrap();
    let text: Vec<_> = text.lines().filter(|line| !line.starts_with("group = ")).collect();
    let drill = ConfigBuilder::new()
        .text(file, &text.join("\n"))
        .set("group.drill", folder.join("quorate.drill").to_str().unwrap())
        .set("node.hot_dir", folder.join("hot").to_str().unwrap());
    drill.clone().check().unwrap();
    let beside = folder.join("../archive");
    for (key, value) in [
        ("transport.group", "239.1.2.3:7000"),
        ("members.0.data", "192.0.2.1:7000"),
        ("members.0.catch_up", "db.example.com:7000"),
        ("http.listen", "0.0.0.0:7200"),
        ("node.bind", "0.0.0.0"),
        ("node.hot_dir", "auto"),
        ("node.data_dir", group.path().to_str().unwrap()),
        ("retention.archive_dir", beside.to_str().unwrap()),
    ] {
        let errors = drill.clone().set(key, value).check().unwrap_err();
        let is_refused =
            errors.0.iter().any(|it| it.key == key && it.to_string().contains("drill"));
        assert!(is_refused, "{key}: {errors}");
    }
    let embedded = Engine::node_of(drill).open(Echo::new()).map(drop);
    assert!(embedded.unwrap_err().to_string().contains("group.drill"));
}
