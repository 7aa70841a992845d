//! Commands, queries and snapshots that take long, on embedded nodes. Most wait at a gate, and the others sleep
//! for far less than the leader timeout, so that no test depends on how fast the host is.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use quorate::client::{ClientConfig, ClientError, ReadConsistency};
use quorate::config::ConfigBuilder;
use quorate::typed::Replicated;
use quorate::typed::prelude::*;
use quorate::{Client, Engine, Rejection};

use crate::group::polling::wait;
use crate::group::{CALM, Group, PATIENCE, SMALL, STEADY, err, out};

/// About half the leader timeout of [`CALM`].
const HALF_TIMEOUT_MS: u64 = 1550;
/// Longer than a client waits for a silent node.
const PAST_RESEND_MS: u64 = 250;

#[derive(Serialize, Deserialize)]
enum Command {
    Quick,
    Slow,
    /// Takes this many milliseconds.
    Nap(u64),
}

#[derive(Serialize, Deserialize)]
enum Query {
    Quick,
    Total,
    /// Takes this many milliseconds.
    Nap(u64),
}

/// Counts those who arrive, and holds them until it is opened.
#[derive(Default)]
struct Gate {
    arrived: AtomicU64,
    is_open: AtomicBool,
    /// So many of those who have arrived may pass the closed gate.
    admitted: AtomicU64,
}

impl Gate {
    fn pass(&self) {
        let earlier = self.arrived.fetch_add(1, SeqCst);
        wait("the gate", || self.is_open.load(SeqCst) || earlier < self.admitted.load(SeqCst));
    }

    fn wait_for(&self, count: u64) {
        wait("the arrivals at the gate", || self.arrived.load(SeqCst) >= count);
    }

    /// Opens the gate after every client has given up its channel.
    fn open_late(&self) {
        std::thread::sleep(Duration::from_millis(400));
        self.is_open.store(true, SeqCst);
    }
}

state! {
    struct Count {
        value: Cell<u64>,
    }
}

#[derive(Clone, Default)]
struct Sluggish {
    count: Count,
    gate: Arc<Gate>,
    /// Snapshots of a state with commands wait at the gate.
    has_slow_snapshots: bool,
    /// Snapshots of a state with commands have 4 MiB, which take 80 s to restore while the gate is closed.
    has_large_snapshots: bool,
}

const PADDING: [u8; 512] = [0; 512];
const PADDINGS: usize = 8192;

impl Sluggish {
    fn paddings(&self) -> usize {
        if self.has_large_snapshots && *self.count.value.get() > 0 { PADDINGS } else { 0 }
    }
}

impl Replicated for Sluggish {
    fn keep(&mut self) {
        self.count.keep();
    }
    fn roll_back(&mut self) {
        self.count.roll_back();
    }
    fn is_empty(&self) -> bool {
        self.count.is_empty()
    }
    fn state_hash(&self) -> u64 {
        self.count.state_hash()
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        if self.has_slow_snapshots && *self.count.value.get() > 0 {
            self.gate.pass();
        }
        self.count.snapshot(writer)?;
        (0..self.paddings()).try_for_each(|_| writer.write_all(&PADDING))
    }
    fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
        let Some(reader) = reader else { return self.count.restore(None) };
        self.count.restore(Some(&mut *reader))?;
        for _ in 0..self.paddings() {
            reader.read_exact(&mut [0; PADDING.len()])?;
            if !self.gate.is_open.load(SeqCst) {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        if self.has_slow_snapshots && *self.count.value.get() > 0 {
            self.gate.pass();
        }
        Ok(())
    }
}

impl Machine for Sluggish {
    const NAME: &'static str = "sluggish";
    type Command = Command;
    type Reply = ();
    type Error = ();
    type Query = Query;
    type Answer = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Cx<'_, Self>, command: Command) -> Result<(), ()> {
        if matches!(command, Command::Slow) {
            self.gate.pass();
        }
        if let Command::Nap(ms) = command {
            std::thread::sleep(Duration::from_millis(ms));
        }
        self.count.value.update(|count| *count += 1);
        Ok(())
    }

    fn query(&self, query: Query) -> u64 {
        if matches!(query, Query::Total) {
            self.gate.pass();
        }
        if let Query::Nap(ms) = query {
            self.gate.arrived.fetch_add(1, SeqCst);
            std::thread::sleep(Duration::from_millis(ms));
        }
        *self.count.value.get()
    }
}

fn open(group: &Group, node: usize, service: &Sluggish) -> Engine {
    Engine::node_of(ConfigBuilder::new().file(&group.nodes[node].file))
        .open(service.clone())
        .unwrap()
}

fn connect(group: &Group) -> Client<Sluggish> {
    let mut config = ClientConfig::of(&group.nodes[0].settings);
    config.timeout = PATIENCE;
    Client::connect_with(config).wait().unwrap()
}

/// Starts a cluster in which every node has applied one command.
fn start(
    nodes: u16,
    timing: &[&str],
    service: &Sluggish,
) -> (Group, Vec<Engine>, Client<Sluggish>) {
    let group = Group::found(nodes, "echo", &[SMALL, timing, &["threads.idle=park"]].concat());
    let engines = (0..usize::from(nodes)).map(|node| open(&group, node, service)).collect();
    let client = connect(&group);
    let (entry, ()) = client.execute_at(&Command::Quick).wait().unwrap();
    for node in 0..usize::from(nodes) {
        wait("the first command", || group.word(node, "applied_sequence") >= entry.0);
    }
    (group, engines, client)
}

fn highest_term(group: &Group) -> Option<u64> {
    (0..group.nodes.len()).map(|node| group.word(node, "term")).max()
}

fn reported(group: &Group, text: &str) -> bool {
    (0..group.nodes.len()).any(|node| group.events(node).contains(text))
}

#[test]
fn slow_query_of_a_lone_node_runs_once_and_is_answered() {
    let service = Sluggish::default();
    let (group, _nodes, client) = start(1, CALM, &service);
    let total = client.query(&Query::Total);
    service.gate.wait_for(1);
    service.gate.open_late();
    assert_eq!(total.wait().unwrap(), 1);
    assert_eq!(client.query(&Query::Quick).wait().unwrap(), 1);
    assert_eq!(service.gate.arrived.load(SeqCst), 1);
    wait("the event", || reported(&group, "query Total of session"));
    let last = &group.status(0).unwrap()["slow_requests"]["last"];
    assert!(last["duration_ms"].as_u64().unwrap() >= 100, "{last}");

    // The same query, asked anew, sees the later state.
    client.execute(&Command::Quick).wait().unwrap();
    assert_eq!(client.query(&Query::Total).wait().unwrap(), 2);
}

#[test]
fn slow_local_read_runs_once_although_it_is_resent() {
    let service = Sluggish::default();
    let (_group, _nodes, client) = start(1, CALM, &service);
    let patient = ReadConsistency { wait_ns: 30_000_000_000, ..ReadConsistency::default() };
    let total = client.query_local(&Query::Total, patient);
    service.gate.wait_for(1);
    service.gate.open_late();
    assert_eq!(total.wait().unwrap().1, 1);
    // This one is answered after the resends of the first.
    client.query_local(&Query::Quick, patient).wait().unwrap();
    assert_eq!(service.gate.arrived.load(SeqCst), 1);
}

#[test]
fn slow_commands_in_a_row_cause_no_election() {
    let (group, _nodes, client) = start(3, CALM, &Sluggish::default());
    let before = highest_term(&group);
    let naps: Vec<_> = (0..4).map(|_| client.execute(&Command::Nap(HALF_TIMEOUT_MS))).collect();
    for nap in naps {
        nap.wait().unwrap();
    }
    assert_eq!(client.query(&Query::Quick).wait().unwrap(), 5);
    assert_eq!(highest_term(&group), before);
}

#[test]
fn fresh_status_is_answered_while_the_core_is_stalled() {
    let service = Sluggish::default();
    let (group, _nodes, client) = start(1, CALM, &service);
    let applied = group.word(0, "commands_applied");
    let slow = client.execute(&Command::Slow);
    service.gate.wait_for(1);
    assert_eq!(group.word(0, "commands_applied"), applied);
    service.gate.is_open.store(true, SeqCst);
    slow.wait().unwrap();
}

#[test]
fn lasting_overload_is_reported_and_rejects_nothing() {
    let (group, _nodes, greedy) = start(1, CALM, &Sluggish::default());
    let nap = || greedy.execute(&Command::Nap(20));
    (0..12).for_each(|_| nap().wait().unwrap());
    let mut naps: VecDeque<_> = (0..100).map(|_| nap()).collect();
    wait("the event", || {
        while let Some(result) = naps[0].wait_for(Duration::ZERO) {
            result.unwrap();
            naps.pop_front();
            naps.push_back(nap());
        }
        reported(&group, "Q-1535")
    });
    let status = out(&group.run(0, "status", &[]));
    assert!(status.contains("8192 (set to 256"), "{status}");
    assert!(naps.into_iter().all(|nap| nap.wait().is_ok()));
    wait("the end of the overload", || group.word(0, "overloaded") == 0);
}

#[test]
fn slow_queries_of_many_clients_run_once_each_and_cause_no_election() {
    let service = Sluggish::default();
    let (group, _nodes, _) = start(3, CALM, &service);
    let clients: Vec<_> = (0..4).map(|_| connect(&group)).collect();
    let before = highest_term(&group);
    let naps: Vec<_> =
        clients.iter().map(|client| client.query(&Query::Nap(HALF_TIMEOUT_MS))).collect();
    assert!(naps.into_iter().all(|nap| nap.wait().unwrap() == 1));
    assert_eq!((service.gate.arrived.load(SeqCst), highest_term(&group)), (4, before));
}

#[test]
fn slow_queries_and_local_reads_of_a_lone_node_run_once_each() {
    let service = Sluggish::default();
    let (group, _nodes, _) = start(1, CALM, &service);
    let clients: Vec<_> = (0..12).map(|_| connect(&group)).collect();
    let patient = ReadConsistency { wait_ns: 30_000_000_000, ..ReadConsistency::default() };
    let naps: Vec<_> =
        clients.iter().map(|client| client.query(&Query::Nap(PAST_RESEND_MS))).collect();
    let local: Vec<_> = clients[..6]
        .iter()
        .map(|it| it.query_local(&Query::Nap(PAST_RESEND_MS), patient))
        .collect();
    assert!(naps.into_iter().all(|nap| nap.wait().unwrap() == 1));
    assert!(local.into_iter().all(|nap| nap.wait().unwrap().1 == 1));
    assert_eq!(service.gate.arrived.load(SeqCst), 18);
}

#[test]
fn stop_fails_while_the_core_is_in_a_query() {
    crate::group::allow_errors!(NODE_STOPPED);
    let service = Sluggish::default();
    let (group, _nodes, client) = start(1, CALM, &service);
    let _total = client.query(&Query::Total);
    service.gate.wait_for(1);
    let output = group.run(0, "stop", &["--wait", "13"]);
    wait("the event", || reported(&group, "still in a command or a query"));
    service.gate.is_open.store(true, SeqCst);
    assert!(!output.status.success(), "{output:?}");
}

#[test]
fn query_that_stalls_a_node_is_rejected_by_the_others() {
    for is_local in [false, true] {
        let service = Sluggish::default();
        let (group, _nodes, client) = start(3, STEADY, &service);
        let error = if is_local {
            let brief = ReadConsistency { wait_ns: 2_000_000_000, ..ReadConsistency::default() };
            client.query_local(&Query::Total, brief).wait().unwrap_err()
        } else {
            client.try_query(&Query::Total).wait().unwrap_err()
        };
        assert!(matches!(error, ClientError::Rejected(Rejection::QUERY_TOO_SLOW, _)), "{error}");
        client.execute(&Command::Quick).wait().unwrap();
        assert_eq!(service.gate.arrived.load(SeqCst), 1);
        service.gate.is_open.store(true, SeqCst);
        wait("the event", || reported(&group, "query Total"));
    }
}

#[test]
fn slow_command_runs_on_all_nodes_at_once() {
    let service = Sluggish::default();
    let (group, _nodes, client) = start(3, CALM, &service);
    let before = highest_term(&group);
    // The core times entries together that follow quick ones.
    let quick: Vec<_> = (0..20).map(|_| client.execute(&Command::Quick)).collect();
    let (slow, last) = (client.execute_at(&Command::Slow), client.execute(&Command::Quick));
    service.gate.wait_for(3);
    assert_eq!(highest_term(&group), before);
    service.gate.open_late();
    let (entry, ()) = slow.wait().unwrap();
    quick.into_iter().chain([last]).for_each(|pending| pending.wait().unwrap());
    wait("the event", || reported(&group, &format!("entry {entry} took")));
}

#[test]
fn snapshot_and_restart_show_their_progress() {
    let service = Sluggish { has_slow_snapshots: true, ..Sluggish::default() };
    let (group, nodes, client) = start(1, CALM, &service);
    std::thread::scope(|scope| {
        let command = scope.spawn(|| group.run(0, "snapshot", &[]));
        service.gate.wait_for(1);
        assert!(out(&group.run(0, "status", &[])).contains("writing, "));
        std::thread::sleep(Duration::from_millis(2500));
        service.gate.open_late();
        let output = command.join().unwrap();
        assert!(output.status.success() && err(&output).contains("writing, "), "{output:?}");
    });
    assert!(group.status(0).unwrap()["snapshot"]["progress"].is_null());

    drop((client, nodes));
    let service = Sluggish { has_slow_snapshots: true, ..Sluggish::default() };
    std::thread::scope(|scope| {
        let node = scope.spawn(|| open(&group, 0, &service));
        service.gate.wait_for(1);
        let health = out(&group.run(0, "health", &[]));
        service.gate.is_open.store(true, SeqCst);
        assert!(health.contains("restoring a snapshot") && health.contains("% ("), "{health}");
        node.join().unwrap();
    });
}

#[test]
fn progress_of_a_replay_moves_with_each_entry() {
    const COMMANDS: u64 = 6;
    let service = Sluggish::default();
    let (group, nodes, client) = start(1, CALM, &service);
    let gate = &service.gate;
    gate.admitted.store(COMMANDS, SeqCst);
    // Commands that are sent together usually share a frame.
    let slow: Vec<_> = (0..COMMANDS).map(|_| client.execute(&Command::Slow)).collect();
    for pending in slow {
        pending.wait().unwrap();
    }
    client.execute(&Command::Quick).wait().unwrap();
    drop((client, nodes));

    let follow = |done: &dyn Fn() -> Option<u64>| {
        let mut last = 0;
        for _ in 0..COMMANDS {
            gate.wait_for(gate.admitted.load(SeqCst) + 1);
            wait("more progress", || done() > Some(last));
            last = done().unwrap();
            gate.admitted.fetch_add(1, SeqCst);
        }
    };
    std::thread::scope(|scope| {
        let node = scope.spawn(|| open(&group, 0, &service));
        follow(&|| {
            let health = out(&group.run(0, "health", &[]));
            health.split_once("% (")?.1.split_once(' ')?.0.parse().ok()
        });
        let _node = node.join().unwrap();
        let command = scope.spawn(|| group.run(0, "snapshot", &[]));
        follow(&|| group.status(0)?["snapshot"]["progress"]["done_bytes"].as_u64());
        assert!(command.join().unwrap().status.success());
    });
}

#[test]
fn snapshot_keeps_waiting_for_a_node_that_does_not_answer_in_time() {
    let service = Sluggish { has_slow_snapshots: true, ..Sluggish::default() };
    let (group, _nodes, _client) = start(1, CALM, &service);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("relay.sock");
    let relay = UnixListener::bind(&path).unwrap();
    relay.set_nonblocking(true).unwrap();
    let setting = format!("node.admin_socket={}", path.display());
    std::thread::scope(|scope| {
        let command = scope.spawn(|| group.run(0, "snapshot", &["--set", &setting]));
        // The first poll gets no answer. The snapshot ends only once the command has polled again.
        let mut unanswered = None;
        wait("the end of the command", || {
            let Ok((mut stream, _)) = relay.accept() else { return command.is_finished() };
            let mut request = String::new();
            BufReader::new(&stream).read_line(&mut request).unwrap();
            if unanswered.is_none() && request.trim_end() == "status" {
                unanswered = Some(stream);
                return false;
            }
            service.gate.is_open.store(unanswered.is_some(), SeqCst);
            let socket = &group.nodes[0].settings.node.admin_socket;
            let answer = quorate::runtime::ask(socket, request.trim_end()).unwrap();
            writeln!(stream, "{}", answer.trim_end()).unwrap();
            false
        });
        service.gate.is_open.store(true, SeqCst);
        let output = command.join().unwrap();
        assert!(output.status.success() && unanswered.is_some(), "{output:?}");
    });
}

#[test]
fn backup_and_stop_do_not_wait_for_a_large_snapshot() {
    let service = Sluggish { has_large_snapshots: true, ..Sluggish::default() };
    let (group, nodes, client) = start(1, CALM, &service);
    let succeeds = |subcommand, args: &[&str]| {
        let output = group.run(0, subcommand, args);
        assert!(output.status.success(), "{output:?}");
    };
    let snapshots = || group.status(0).unwrap()["snapshot"].clone();
    service.gate.is_open.store(true, SeqCst);
    succeeds("snapshot", &[]);
    let first = snapshots()["newest"]["position"].as_u64().unwrap();

    service.gate.is_open.store(false, SeqCst);
    client.execute(&Command::Quick).wait().unwrap();
    let mut late = String::new();
    wait("the restore of the first snapshot", || {
        late = err(&group.run(0, "snapshot", &["--wait", "1"]));
        snapshots()["progress"]["step"] == "restoring"
    });
    assert!(late.contains("the node continues to write it"), "{late}");
    succeeds("backup", &["--to", group.path().join("backup").to_str().unwrap()]);
    succeeds("stop", &[]);
    drop((client, nodes));

    // The aborted restore is not taken for damage.
    service.gate.is_open.store(true, SeqCst);
    let _node = open(&group, 0, &service);
    wait("the first snapshot", || snapshots()["newest"]["position"] == first);
}
