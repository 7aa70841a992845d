//! A service that panics on one command, and the ways out.

use std::path::Path;
use std::process::{Command, Output};

use quorate::client::Outcome;
use quorate::events::EventCode;
use quorate::runtime::config::ConfigBuilder;
use quorate::runtime::{Ended, Node, NodeOptions};
use quorate::service::{Context, Echo, Rejection};
use serde_json::Value;

use crate::group::{Caller, Group, SMALL, err, out};
use crate::watched::{Watch, Watched};

const POISON: &[u8] = b"poison";
const TRIMMED: &[&str] = &[
    "snapshot.interval_bytes=262144",
    "snapshot.bytes_per_second=1 GiB",
    "retention.size_bytes=524288",
    "group.state_hash_interval=16",
    // Sessions outlive the outage.
    "timing.session_timeout_min_ms=60000",
];

/// Makes [`Echo`] panic on [`POISON`], and in a snapshot after 13 bytes of commands.
#[derive(Clone, Default)]
struct Fragile;

impl Watch<Echo> for Fragile {
    fn command(&mut self, _: &Context<'_>, command: &[u8]) {
        assert!(command != POISON, "poisoned");
    }
    fn query(&self, request: &[u8]) {
        assert!(request != POISON, "poisoned query");
    }
    fn snapshot(&self, echo: &Echo) -> std::io::Result<()> {
        assert!(echo.seen().bytes != 13, "unlucky state");
        Ok(())
    }
}

/// The `main` of a node process that runs [`Fragile`]. `quorate` itself is the fixed build.
fn run_as_node_if_asked() {
    let Some(file) = std::env::var_os("FRAGILE_CONFIG") else { return };
    quorate::io::process::die_with_parent(std::os::unix::process::parent_id()).unwrap();
    if std::env::var_os("FRAGILE_ABORTS").is_some() {
        std::panic::set_hook(Box::new(|_| std::process::exit(9)));
    }
    let settings = ConfigBuilder::new().file(Path::new(&file)).check().unwrap();
    let ended = Node::start(&settings, Watched::<Echo, Fragile>::default(), NodeOptions::default())
        .map(Node::wait);
    std::process::exit(if matches!(ended, Ok(Ended::Orderly)) { 0 } else { 3 });
}

fn fragile(group: &Group, node: usize) -> Command {
    // The shell drops the arguments that are meant for `quorate node`.
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" --nocapture engine_whose_query_panics"#]);
    command.arg(std::env::current_exe().unwrap()).env("FRAGILE_CONFIG", &group.nodes[node].file);
    command
}

fn start_fragile(group: &mut Group, nodes: impl IntoIterator<Item = usize>) {
    for node in nodes {
        group.start_node_as(node, fragile(group, node), &[]);
    }
}

/// Waits until all running nodes have a role, and returns the leader.
fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("all follow a leader", |statuses| {
        statuses.iter().all(|status| status["role"] != "none")
            && statuses.iter().any(|status| status["quorum"] == true && status["role"] == "leader")
    });
    group
        .runs()
        .nth(statuses.iter().position(|status| status["role"] == "leader").unwrap())
        .unwrap()
}

/// The details of a node's Q-1270 events.
fn panics(group: &Group, node: usize) -> Vec<Value> {
    let events = group.events(node);
    let events = events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    events.filter(|event| event["code"] == "Q-1270").map(|event| event["details"].clone()).collect()
}

fn skip(group: &Group, node: usize, entry: &str, flags: &[&str]) -> Output {
    group.run(node, "skip", &[&[entry], flags].concat())
}

fn pause(group: &Group, node: usize, entry: &str) {
    let output = skip(group, node, entry, &["--pause"]);
    assert!(output.status.success(), "{}", err(&output));
}

fn assert_refused(output: &Output, why: &str) {
    assert!(output.status.code() == Some(1) && err(output).contains(why), "{}", err(output));
}

fn replayed_hash(group: &Group, node: usize, flags: &[&str]) -> String {
    let output = group.run(node, "replay", &[&["--json"], flags].concat());
    assert!(output.status.success(), "{}", err(&output));
    serde_json::from_str::<Value>(&out(&output)).unwrap()["state_hash"].to_string()
}

/// What the service has seen, from a query: count, bytes and hash.
fn seen(caller: &mut Caller) -> Vec<u8> {
    caller.host.client.query(b"").unwrap();
    let (deadline, mut seen) = (std::time::Instant::now() + crate::group::PATIENCE, None);
    while seen.is_none() {
        assert!(std::time::Instant::now() < deadline, "no answer to the query");
        caller.host.turn_within(2_000_000, |answer| seen = Some(answer.reply.to_vec()));
    }
    seen.unwrap()
}

/// What [`Echo`] has seen after exactly the commands that `caller` was told were applied.
fn expected(caller: &Caller) -> Vec<u8> {
    let applied = caller.done.values().filter(|done| done.outcome == Outcome::Applied);
    let words = applied.fold([0; 3], |[count, bytes, hash]: [u64; 3], done| {
        let hash = quorate::service::Fingerprint::new(hash).bytes(&done.reply).finish();
        [count + 1, bytes + done.reply.len() as u64, hash]
    });
    words.map(u64::to_le_bytes).concat()
}

#[test]
fn setting_node_skip_panics() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(NODE_STOPPED, SERVICE_PANICKED);
    let mut group =
        Group::found(3, "echo", &[SMALL, TRIMMED, &["node.skip_panics=false"]].concat());
    start_fragile(&mut group, 0..3);
    let first = leader(&mut group);
    let mut caller = group.client("test");
    for _ in 0..2 {
        group.load(&mut caller, 250, 2000);
        group.take_snapshots();
    }
    group.load(&mut caller, 100, 2000);
    group.wait_until("the logs are trimmed", |statuses| {
        statuses.iter().all(|status| status["retention"]["first"].as_u64() > Some(0))
    });
    group.settle();
    // One member never sees the command, and proves that by its clean stop.
    let (second, absent) = ((first + 1) % 3, (first + 2) % 3);
    group.stop(absent);
    // The follower is suspended until the later commands are in the leader's log too.
    let tail = |status: &Value| status["positions"]["tail"].as_u64().unwrap();
    let before = tail(&group.status(first).unwrap());
    group.signal(second, "STOP");
    // The three commands form a run.
    let [earlier, poison] =
        [&b"earlier"[..], POISON].map(|command| caller.host.client.send(command).unwrap());
    let later = caller.send(&[7; 1000]);
    while tail(&group.status(first).unwrap()) < before + 1000 {
        caller.turn();
    }
    group.signal(second, "CONT");
    assert_eq!(group.wait_end(first).code(), Some(3));
    let [panic] = &panics(&group, first)[..] else { panic!("{}", group.told(first)) };
    let entry = panic["id"].as_str().unwrap();
    assert_eq!((&panic["position"], &panic["message"]), (&(before + 1).into(), &"poisoned".into()));
    start_fragile(&mut group, [first]);
    assert_eq!(group.wait_end(first).code(), Some(3));
    assert_eq!(panics(&group, first)[1]["id"], entry, "a restart names the entry again");

    // A paused leader tells the other node that the entry is committed, or the reverse.
    pause(&group, first, entry);
    start_fragile(&mut group, [first]);
    assert_eq!(group.wait_end(second).code(), Some(3));
    assert_eq!(panics(&group, second)[0]["id"], entry);
    pause(&group, second, entry);
    start_fragile(&mut group, [second]);
    let leads = leader(&mut group);
    assert_eq!(group.status(leads).unwrap()["paused_before"], entry);
    group.wait_until("the pause is named as the cause", |statuses| {
        statuses.iter().all(|status| status["health"]["problems"].to_string().contains("Q-1271"))
    });
    assert_refused(&skip(&group, leads, entry, &["--wait", "1"]), "has not reported a pause");
    pause(&group, absent, entry);
    start_fragile(&mut group, [absent]);
    let leads = leader(&mut group);
    let output = skip(&group, leads, entry, &["--wait", "30"]);
    assert!(output.status.success(), "{}", err(&output));

    caller.drain();
    assert_eq!(caller.done[&poison].outcome, Outcome::Rejected { code: Rejection::SKIPPED.0 });
    assert_eq!([earlier, later].map(|number| caller.done[&number].outcome), [Outcome::Applied; 2]);
    assert_eq!(caller.done[&later].sequence.0, panic["entry"].as_u64().unwrap() + 1);
    assert_eq!(seen(&mut caller), expected(&caller));
    group.settle();

    // A node that has lost everything meets the entry before the record. Its build would apply it.
    let wiped = (leads + 1) % 3;
    group.stop(wiped);
    std::fs::remove_dir_all(group.data(wiped)).unwrap();
    let _ = std::fs::remove_dir_all(group.hot(wiped));
    group.start_node(wiped);
    group.settle();
    assert_eq!(group.events_with(wiped, "Q-1272"), 1);

    // Start-up replay, with only the log to go by; then the snapshot thread.
    let restarted = (leads + 2) % 3;
    group.kill(restarted);
    std::fs::remove_file(group.data(restarted).join("skipped-entries")).unwrap();
    start_fragile(&mut group, [restarted]);
    group.settle();
    let sequence = group.status(leads).unwrap()["sequence"].to_string();
    let to = ["--to", &sequence];
    let replayed = replayed_hash(&group, leads, &to);
    let inside = panic["entry"].to_string();
    let report = out(&group.run(leads, "replay", &["--json", "--to", &inside]));
    assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["sequence"], panic["entry"]);
    // The entry stays skipped in a new group, although all checksums change.
    let backup = group.path().join("backup").display().to_string();
    assert!(group.run(leads, "backup", &["--to", &backup]).status.success());
    let copy = Group::found(1, "echo", &[SMALL, TRIMMED].concat());
    let id = format!("{:016x}", copy.nodes[0].settings.group.id.0);
    assert!(
        copy.run(0, "recover", &["--yes", "--from", &backup, "--as-new-cluster", &id])
            .status
            .success()
    );
    assert_eq!(replayed_hash(&copy, 0, &to), replayed);
    for node in 0..3 {
        let output = group.run(node, "snapshot", &[]);
        assert!(output.status.success(), "{}", err(&output));
        assert_eq!(replayed_hash(&group, node, &to), replayed, "node {node}");
    }
    caller.load(40, 10);
    assert_eq!(seen(&mut caller), expected(&caller));
    let statuses = group.settle();
    assert!(statuses.iter().all(|status| status["state_hash"] == statuses[0]["state_hash"]));
}

#[test]
fn raw_service_skips_a_poison_command_after_its_restart() {
    crate::group::allow_errors!(NODE_STOPPED, SERVICE_PANICKED);
    let mut group = Group::found(1, "echo", TRIMMED);
    start_fragile(&mut group, [0]);
    let mut caller = group.client("test");
    caller.call(b"earlier");
    let poison = caller.send(POISON);
    let later = caller.send(b"later");
    assert_eq!(group.wait_end(0).code(), Some(3));
    start_fragile(&mut group, [0]);
    caller.drain();
    assert_eq!(caller.done[&poison].outcome, Outcome::Rejected { code: Rejection::SKIPPED.0 });
    assert_eq!(caller.done[&later].outcome, Outcome::Applied);
    assert_eq!(seen(&mut caller), expected(&caller));
    assert_eq!(group.status(0).unwrap()["last_panic"]["message"], "poisoned");
    let entry = panics(&group, 0)[0]["entry"].to_string();
    let trace = out(&group.run(0, "trace", &["--entry", &entry]));
    assert!(
        trace.lines().any(|line| line.starts_with("panic") && line.contains("poisoned")),
        "{trace}"
    );
}

#[test]
fn acknowledged_command_is_not_skipped_when_a_new_build_panics_on_it() {
    crate::group::allow_errors!(NODE_STOPPED, SERVICE_PANICKED);
    let mut group = Group::start(3, "echo", TRIMMED);
    let mut caller = group.client("test");
    assert_eq!(caller.call(POISON).outcome, Outcome::Applied);
    group.settle();
    (0..3).for_each(|node| group.kill(node));
    start_fragile(&mut group, 0..3);
    // Whoever knows no commit position outlives the others, without a quorum.
    let deadline = std::time::Instant::now() + crate::group::PATIENCE;
    let entry = loop {
        let named = |node| std::fs::read_to_string(group.data(node).join("events.jsonl")).unwrap();
        if let Some(node) = (0..3).find(|node| named(*node).contains("Q-1270")) {
            group.wait_end(node);
            break panics(&group, node)[0]["id"].as_str().unwrap().to_owned();
        }
        assert!(std::time::Instant::now() < deadline, "no node panics");
        std::thread::sleep(std::time::Duration::from_millis(20));
    };
    for node in group.runs().collect::<Vec<_>>() {
        group.kill(node);
    }
    for node in 0..3 {
        pause(&group, node, &entry);
        group.start_node(node);
    }
    let leads = leader(&mut group);
    assert_refused(&skip(&group, leads, &entry, &[]), "cannot rule out that it has applied");
    let unknown = skip(&group, leads, "9999:640000:00000001", &["--cancel", "--wait", "0"]);
    assert_refused(&unknown, "no running member is paused");
    assert!(skip(&group, leads, &entry, &["--cancel"]).status.success());
    let statuses = group.settle();
    assert!(statuses.iter().all(|status| status["paused_before"].is_null()));
    assert_eq!(seen(&mut caller), expected(&caller));
}

#[test]
fn event_is_written_before_a_panic_ends_the_process() {
    crate::group::allow_errors!(NODE_STOPPED, SERVICE_PANICKED);
    let mut group = Group::found(1, "echo", &[]);
    let mut command = fragile(&group, 0);
    command.env("FRAGILE_ABORTS", "1");
    group.start_node_as(0, command, &[]);
    let mut caller = group.client("test");
    let next = caller.call(b"harmless").sequence.0 + 1;
    caller.send(POISON);
    assert_eq!(group.wait_end(0).code(), Some(9));
    assert_eq!(panics(&group, 0)[0]["entry"], next);
}

#[test]
fn engine_whose_query_panics_goes_on() {
    crate::group::allow_errors!(QUERY_PANICKED);
    run_as_node_if_asked();
    let directory = tempfile::tempdir().unwrap();
    let engine =
        quorate::Engine::open(directory.path(), Watched::<Echo, Fragile>::default()).unwrap();
    engine.execute(b"harmless", crate::group::PATIENCE).unwrap();
    let error = engine.query(POISON, crate::group::PATIENCE).unwrap_err().to_string();
    assert!(error.contains("the service panicked on the query"), "{error}");
    engine.execute(b"harmless", crate::group::PATIENCE).unwrap();
}

#[test]
fn panic_on_the_snapshot_thread_halts_the_node() {
    crate::group::allow_errors!(NODE_STOPPED, SERVICE_PANICKED);
    let directory = tempfile::tempdir().unwrap();
    let engine =
        quorate::Engine::open(directory.path(), Watched::<Echo, Fragile>::default()).unwrap();
    engine.execute(&[0; 13], crate::group::PATIENCE).unwrap();
    // The node may end before it answers.
    let _ = quorate::runtime::ask(&engine.settings().node.admin_socket, "snapshot");
    assert_eq!(wait_for_halt(engine)["thread"], "snapshot");
}

/// Waits until the engine has halted without a role, and returns the fields of its Q-1270.
fn wait_for_halt(engine: quorate::Engine) -> Value {
    let events = engine.node_events();
    let wait_for = |code| loop {
        let event = events.recv_timeout(crate::group::PATIENCE).unwrap();
        if event.code == code {
            break event;
        }
    };
    let panicked = wait_for(EventCode::SERVICE_PANICKED);
    wait_for(EventCode::NODE_STOPPED);
    let status = engine.status();
    assert_eq!((status.role, status.leader, status.quorum), (None, None, false));
    assert_eq!(engine.stop(), Ended::Halted);
    panicked.fields.into()
}
