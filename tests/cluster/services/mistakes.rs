//! A typed service with common mistakes, on embedded nodes, and the typed client's requests.

use quorate::client::{ClientConfig, ClientError, ReadConsistency, ReadOutcome};
use quorate::config::ConfigBuilder;
use quorate::typed::prelude::*;
use quorate::types::NodeId;
use quorate::{Client, Ended, Engine, EngineError, Rejection, Sequence};

use crate::group::polling::wait;
use crate::group::{CALM, Group, PATIENCE, SMALL, err, out};

const FEED: StreamName = StreamName::public("feed");

/// At this total, a closing session emits an event that is too long.
const LONG_FAREWELL: u64 = 404;

#[derive(Serialize, Deserialize)]
enum Command {
    Add(u64),
    Fail,
    /// Stores and publishes a number that differs between the nodes, as a clock would.
    Clock,
    Schedule {
        timers: u64,
        due: Timestamp,
    },
    Cancel {
        timers: u64,
    },
    Large,
}

#[derive(Serialize, Deserialize)]
enum Query {
    Total,
    Caller,
    Panic,
    Large,
}

state! {
    struct Total {
        value: Cell<u64>,
    }
}

/// `clock` is not part of the replicated state.
#[derive(Clone, Default)]
struct Careless {
    total: Total,
    clock: u64,
}

impl quorate::typed::Replicated for Careless {
    fn keep(&mut self) {
        self.total.keep();
    }
    fn roll_back(&mut self) {
        self.total.roll_back();
    }
    fn is_empty(&self) -> bool {
        self.total.is_empty()
    }
    fn state_hash(&self) -> u64 {
        self.total.state_hash()
    }
    fn snapshot(&self, writer: &mut dyn std::io::Write) -> std::io::Result<()> {
        self.total.snapshot(writer)
    }
    fn restore(&mut self, reader: Option<&mut dyn std::io::Read>) -> std::io::Result<()> {
        self.total.restore(reader)
    }
}

impl Machine for Careless {
    const NAME: &'static str = "careless";
    type Command = Command;
    type Reply = String;
    type Error = u8;
    type Query = Query;
    type Answer = String;
    type Event = String;

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<String, u8> {
        match command {
            Command::Add(amount) => self.total.value.update(|total| *total += amount),
            Command::Fail => return Err(7),
            Command::Clock => {
                self.total.value.set(self.clock);
                cx.publish(FEED, &format!("clock {}", self.clock));
            }
            Command::Schedule { timers, due } => (0..timers).for_each(|id| cx.schedule_at(id, due)),
            Command::Cancel { timers } => (0..timers).for_each(|id| cx.cancel(id)),
            Command::Large => return Ok("x".repeat(2_000_000)),
        }
        Ok(self.total.value.get().to_string())
    }

    fn timer(&mut self, cx: &mut Cx<'_, Self>, _: u64) {
        cx.emit(&"x".repeat(300));
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
        if *self.total.value.get() == LONG_FAREWELL {
            cx.emit(&"x".repeat(300));
        }
    }

    fn query(&self, _: Query) -> String {
        self.total.value.get().to_string()
    }

    fn query_with(&self, cx: &QueryCx<'_>, query: Query) -> Result<String, u8> {
        match query {
            Query::Total => Ok(self.query(query)),
            Query::Caller => {
                let name = cx.identity().ok_or(9)?;
                Ok(format!("{name} {} {} {}", cx.version(), cx.sequence(), cx.last_published(FEED)))
            }
            Query::Panic => panic!("careless query"),
            Query::Large => Ok("x".repeat(2_000_000)),
        }
    }
}

fn open(group: &Group, node: usize, clock: u64) -> Result<Engine, EngineError> {
    let service = Careless { clock, ..Careless::default() };
    Engine::node_of(ConfigBuilder::new().file(&group.nodes[node].file)).open(service)
}

fn connect(group: &Group, identity: Option<&str>) -> Client<Careless> {
    let mut config = ClientConfig::of(&group.nodes[0].settings);
    config.timeout = PATIENCE;
    config.credential_file = identity.map(|name| group.path().join(format!("{name}.credential")));
    Client::connect_with(config).wait().unwrap()
}

/// Starts one node for each clock. The hash interval is never reached.
fn start(clocks: &[u64]) -> (Group, Vec<Engine>, Client<Careless>) {
    let set = [SMALL, CALM, &["group.state_hash_interval=65536", "threads.idle=park"]].concat();
    let group = Group::found(clocks.len() as u16, "echo", &set);
    let nodes = clocks.iter().enumerate().map(|(node, clock)| open(&group, node, *clock).unwrap());
    let nodes = nodes.collect();
    let client = connect(&group, None);
    (group, nodes, client)
}

fn wait_for_event(group: &Group, node: usize, text: &str) {
    wait(text, || group.events(node).contains(text));
}

fn succeed(group: &Group, node: usize, subcommand: &str, args: &[&str]) -> String {
    let output = group.run(node, subcommand, args);
    assert!(output.status.success(), "{}", err(&output));
    out(&output)
}

fn has_stored(group: &Group, node: usize, message: &[u8]) -> bool {
    let files = std::fs::read_dir(group.data(node).join("output")).into_iter().flatten().flatten();
    let mut files = files.filter_map(|file| std::fs::read(file.path()).ok());
    files.any(|bytes| bytes.windows(message.len()).any(|window| window == message))
}

fn at_least(at_least: Sequence) -> ReadConsistency {
    ReadConsistency { at_least, wait_ns: 10_000_000_000, ..ReadConsistency::default() }
}

fn total_on(client: &Client<Careless>, node: u16) -> String {
    let (entry, _) = client.execute_at(&Command::Add(0)).wait().unwrap();
    let read = client.reading_from(NodeId(node)).query_local(&Query::Total, at_least(entry));
    let (lag, total) = read.wait().unwrap();
    assert_eq!(lag.node, Some(NodeId(node)));
    total
}

#[test]
fn panicking_queries_fail_alone_and_are_reported() {
    crate::group::allow_errors!(QUERY_PANICKED);
    let (group, _nodes, client) = start(&[0]);
    let leader = client.try_query(&Query::Panic).wait().unwrap_err();
    let local = client.query_local(&Query::Panic, ReadConsistency::default()).wait().unwrap_err();
    for error in [leader, local] {
        assert!(matches!(error, ClientError::Rejected(Rejection::QUERY_PANICKED, _)), "{error}");
    }
    assert_eq!(client.execute(&Command::Add(2)).wait().unwrap(), "2");
    wait_for_event(&group, 0, "careless query (at tests/");
    wait("the counter", || group.word(0, "query_panics") == 2);
    assert_eq!(group.events_with(0, "Q-1270"), 0);
}

#[test]
fn query_sees_its_caller_and_position_and_can_fail() {
    let (group, _nodes, anonymous) = start(&[0]);
    let folder = group.path().to_str().unwrap();
    succeed(&group, 0, "identity", &["issue", "alice", "--dir", folder, "--wait", "40"]);
    let alice = connect(&group, Some("alice"));
    let (entry, _) = alice.execute_at(&Command::Clock).wait().unwrap();
    assert_eq!(alice.query(&Query::Caller).wait().unwrap(), format!("alice 1 {entry} 1"));
    assert!(matches!(anonymous.try_query(&Query::Caller).wait(), Err(ClientError::Service(9))));
    let local = alice.query_local(&Query::Caller, ReadConsistency::default()).wait();
    assert!(matches!(local, Err(ClientError::Service(9))), "{local:?}");
}

#[test]
fn reply_that_is_too_long_names_its_size_and_the_limit() {
    let (_group, _nodes, client) = start(&[0]);
    for (error, limit) in [
        (client.execute(&Command::Large).wait().unwrap_err(), "1048576"),
        (client.try_query(&Query::Large).wait().unwrap_err(), "1048575"),
        (
            client.query_local(&Query::Large, ReadConsistency::default()).wait().unwrap_err(),
            "65536",
        ),
    ] {
        let expected = format!("2000003 bytes; the size limit is {limit}");
        assert!(error.to_string().ends_with(&expected), "{error}");
    }
}

#[test]
fn batches_are_atomic_and_local_reads_outlive_the_quorum() {
    let (_group, mut nodes, client) = start(&[0; 3]);
    assert_eq!(
        client.execute_batch(&[Command::Add(1), Command::Add(2)]).wait().unwrap(),
        ["1", "3"]
    );
    let failed = client.execute_batch(&[Command::Add(1), Command::Fail]).wait();
    assert!(matches!(failed, Err(ClientError::Service(7))), "{failed:?}");
    assert!(client.execute_batch(&[]).wait().unwrap().is_empty());
    assert_eq!(total_on(&client, 2), "3");
    nodes.drain(..2).for_each(drop);
    let reads: Vec<_> =
        (0..50).map(|_| client.query_local(&Query::Total, ReadConsistency::default())).collect();
    assert!(reads.into_iter().all(|read| read.wait().unwrap().1 == "3"));
    let ahead = ReadConsistency { at_least: Sequence(9_999), ..ReadConsistency::default() };
    let error = client.reading_from(NodeId(2)).query_local(&Query::Total, ahead).wait();
    assert!(matches!(error, Err(ClientError::Unanswered(ReadOutcome::Behind))), "{error:?}");
}

#[test]
fn auction_cancels_fifty_thousand_timers_after_a_snapshot() {
    let (group, nodes, client) = start(&[0]);
    let timers = 50_000;
    client.execute(&Command::Schedule { timers, due: Timestamp(u64::MAX) }).wait().unwrap();
    succeed(&group, 0, "snapshot", &[]);
    drop(nodes);
    let _node = open(&group, 0, 0).unwrap();
    wait_for_event(&group, 0, "restored the snapshot");
    wait("the restored timers", || group.word(0, "timers_pending") == timers);
    connect(&group, None).execute(&Command::Cancel { timers }).wait().unwrap();
    wait("their end", || group.word(0, "timers_pending") == 0);
}

#[test]
fn timer_that_keeps_failing_is_reported_with_its_cause() {
    crate::group::allow_errors!(TIMER_FAILING);
    let (group, _nodes, client) = start(&[0]);
    client.execute(&Command::Schedule { timers: 1, due: Timestamp(1) }).wait().unwrap();
    wait_for_event(&group, 0, "timer 0 was rejected with code 65287: the event is too long");
    assert!(group.word(0, "timer_failures") > 1);
}

#[test]
fn event_that_a_hook_loses_is_reported_with_its_cause() {
    crate::group::allow_errors!(HOOK_FAILED);
    let (group, _nodes, client) = start(&[0]);
    client.execute(&Command::Add(LONG_FAREWELL)).wait().unwrap();
    drop(client);
    wait_for_event(&group, 0, "1 times so far; it was rejected with code 65287");
}

#[test]
fn idle_nodes_that_diverge_stay_halted_until_their_state_is_rebuilt() {
    crate::group::allow_errors!(
        NODE_STOPPED,
        NO_MAJORITY_STATE,
        REPLAY_MISMATCH,
        STATE_DISPUTED,
        STATE_HASH_MISMATCH
    );
    let (group, mut nodes, client) = start(&[1, 2, 3]);
    total_on(&client, 2);
    nodes.pop();
    client.execute(&Command::Clock).wait().unwrap();
    wait_for_event(&group, 0, "Q-1503");
    // The first entry of a new second is hashed, and node 2 misses the others' reports of it.
    for _ in 0..2 {
        client.execute(&Command::Add(0)).wait().unwrap();
    }
    succeed(&group, 0, "snapshot", &[]);
    nodes.push(open(&group, 2, 3).unwrap());
    (0..3).for_each(|node| wait_for_event(&group, node, "Q-1106"));
    assert!(nodes.into_iter().all(|node| node.wait() == Ended::Halted));
    let rebuild = |node| {
        assert_eq!(group.run(node, "recover", &["--rebuild-state"]).status.code(), Some(1));
        let refusal = open(&group, node, 9).unwrap_err().to_string();
        assert!(refusal.contains("--rebuild-state"), "{refusal}");
        succeed(&group, node, "recover", &["--rebuild-state", "--yes"]);
        open(&group, node, 9).unwrap()
    };
    let _nodes = [0, 1, 2].map(rebuild);
    let client = connect(&group, None);
    assert_eq!([0, 1, 2].map(|node| total_on(&client, node)), ["9"; 3]);
    wait("the rebuilt message", || has_stored(&group, 0, b"clock 9"));
    assert!(!has_stored(&group, 0, b"clock 1"));
}

#[test]
fn divergence_is_noticed_in_a_trickle_of_commands() {
    crate::group::allow_errors!(NODE_STOPPED, STATE_DISPUTED, STATE_HASH_MISMATCH);
    let (group, _nodes, client) = start(&[1, 1, 2]);
    client.execute(&Command::Clock).wait().unwrap();
    wait("the mismatch", || {
        client.execute(&Command::Add(1)).wait().unwrap();
        group.events(2).contains("Q-1105")
    });
}

#[test]
fn node_that_cannot_recompute_an_old_entry_rejoins_with_the_leaders_snapshot() {
    crate::group::allow_errors!(NODE_STOPPED, REPLAY_MISMATCH, STATE_DISPUTED, STATE_HASH_MISMATCH);
    let (group, mut nodes, client) = start(&[1, 1, 2]);
    total_on(&client, 2);
    nodes.pop();
    client.execute(&Command::Clock).wait().unwrap();
    for node in 0..2 {
        total_on(&client, node);
        let node = usize::from(node);
        let applied = group.word(node, "applied");
        wait("the sync", || group.word(node, "durable") >= applied);
        succeed(&group, node, "snapshot", &[]);
    }
    let halting = open(&group, 2, 2).unwrap();
    wait("the mismatch", || {
        client.execute(&Command::Add(0)).wait().unwrap();
        group.events(2).contains("Q-1105")
    });
    assert_eq!(halting.wait(), Ended::Halted);
    // Only the service's own program can open the data. Without this file, `rejoin` does not try to.
    std::fs::remove_file(group.data(2).join("node.state")).unwrap();
    succeed(&group, 2, "rejoin", &["--yes"]);
    let _rejoined = open(&group, 2, 2).unwrap();
    wait("the catch-up", || group.run(2, "health", &["--synced"]).status.success());
    assert_eq!(total_on(&client, 2), "1");
    wait("the copied message", || has_stored(&group, 2, b"clock 1"));
    assert!(!has_stored(&group, 2, b"clock 2"));
}
