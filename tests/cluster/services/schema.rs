//! Builds of one typed service that differ in their types, and each way in which data reaches them.

use std::fs;
use std::io::{self, Read, Write};
use std::process::Command;

use quorate::client::{ClientConfig, ClientError};
use quorate::config::ConfigBuilder;
use quorate::service::schema::TypeFaults;
use quorate::service::{MessageKind, TextForm};
use quorate::typed::{Schema, schema};
use quorate::types::NodeId;
use quorate::{Client, Context, Engine, Rejection, Reply, Service};

use crate::group::polling::wait;
use crate::group::{Group, PATIENCE, SMALL, STEADY, err, out};
use crate::services::example::{LEDGER, LEDGER_V2};

macro_rules! build {
    ($name:ident, $side:item) => {
        mod $name {
            use quorate::typed::prelude::*;

            #[derive(Serialize, Deserialize, Clone)]
            $side
            // The wide tuples make the schema longer than one entry.
            type Wide<T> = (T, T, T, T, T, T, T);
            state! { pub(super) struct Book { sides: Queue<Side>, wide: Queue<Wide<Wide<Wide<u8>>>> } }

            impl Machine for Book {
                const NAME: &'static str = "sides";
                type Command = Side;
                type Reply = usize;
                type Error = ();
                type Query = ();
                type Answer = usize;
                type Event = ();

                fn declare(types: &mut Types) {
                    types.stream::<Side>("sides");
                }
                fn apply(&mut self, cx: &mut Cx<'_, Self>, side: Side) -> Result<usize, ()> {
                    cx.publish(StreamName::public("sides"), &side);
                    self.sides.push_back(side);
                    Ok(self.sides.len())
                }
                fn query(&self, (): ()) -> usize {
                    self.sides.len()
                }
            }

            pub(super) fn new() -> Box<dyn quorate::Service> {
                Box::new(Book::default())
            }
        }
    };
}

build! { first, pub(super) enum Side { Buy, Sell } }
build! { swapped, pub(super) enum Side { Sell, Buy } }
build! { extended, pub(super) enum Side { Buy, Sell, Short } }
build! { tagged, #[serde(tag = "type")] pub(super) enum Side { Buy, Sell } }

const SWAPPED: &str = "Side: variant 0 was Buy, and is now Sell";
const MISSING: &str = "Side: variant 2 was Short, and is now missing";

type Factory = fn() -> Box<dyn Service>;

/// Any of the builds, so that the node is compiled only once.
struct Build(Box<dyn Service>, Factory);

impl Clone for Build {
    fn clone(&self) -> Self {
        Self(self.1(), self.1)
    }
}

impl Service for Build {
    fn name(&self) -> &'static str {
        self.0.name()
    }
    fn text_form(&self) -> Option<&dyn TextForm> {
        self.0.text_form()
    }
    fn faults_in_use(&self) -> Option<TypeFaults> {
        self.0.faults_in_use()
    }
    fn begin(&mut self) {
        self.0.begin();
    }
    fn keep(&mut self) {
        self.0.keep();
    }
    fn roll_back(&mut self) {
        self.0.roll_back();
    }
    fn apply(
        &mut self,
        cx: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.0.apply(cx, command, reply)
    }
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        self.0.query(request, reply)
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        self.0.snapshot(writer)
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.0.restore(reader)
    }
    fn state_hash(&self) -> u64 {
        self.0.state_hash()
    }
}

pub(super) fn found(nodes: u16) -> Group {
    Group::found(nodes, "echo", &[SMALL, STEADY].concat())
}

pub(super) fn open(group: &Group, node: usize, build: Factory) -> Result<Engine, String> {
    let builder = Engine::node_of(ConfigBuilder::new().file(&group.nodes[node].file));
    let builder = builder.set("node.hot_dir", group.hot(node).to_str().unwrap());
    builder.open(Build(build(), build)).map_err(|error| error.to_string())
}

pub(super) fn connect<M: 'static>(group: &Group) -> Result<Client<M>, ClientError> {
    let mut config = ClientConfig::of(&group.nodes[0].settings);
    config.timeout = PATIENCE;
    Client::connect_with(config).wait()
}

/// Returns the number of stored sides.
fn send(group: &Group, side: &extended::Side) -> usize {
    let client = connect::<extended::Book>(group).unwrap();
    let count = client.execute(side).wait().unwrap();
    client.close().wait().unwrap();
    count
}

/// The node did not start, or stops, and names the change.
#[track_caller]
pub(super) fn assert_refused(
    group: &Group,
    node: usize,
    opened: Result<Engine, String>,
    change: &str,
) {
    match opened {
        Ok(engine) => wait("the node stops", || engine.is_ended()),
        Err(error) => assert!(error.contains(change), "{error}"),
    }
    let events = group.events(node);
    let refusal = events.lines().rfind(|line| line.contains("Q-1480"));
    assert!(refusal.is_some_and(|line| line.contains(change)), "{events}");
    assert_eq!(group.events_with(node, "Q-1131"), 0, "a snapshot was quarantined: {events}");
}

pub(super) fn log(group: &Group, subcommand: &str, args: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    out(&command.arg(subcommand).arg(group.data(0)).args(args).output().unwrap())
}

#[test]
fn changed_build_is_refused_by_the_log_the_snapshot_and_the_backup() {
    crate::group::allow_errors!(NODE_STOPPED, SCHEMA_REFUSED);
    let group = found(1);
    let builds: [(Factory, _); 2] =
        [(first::new, extended::Side::Buy), (extended::new, extended::Side::Short)];
    for (build, side) in builds {
        let _engine = open(&group, 0, build).unwrap();
        send(&group, &side);
    }
    for stored in [3, 4] {
        assert_refused(&group, 0, open(&group, 0, swapped::new), SWAPPED);
        assert_refused(&group, 0, open(&group, 0, first::new), MISSING);
        assert_refused(&group, 0, open(&group, 0, tagged::new), "Side needs a self-describing");
        assert_eq!(log(&group, "grep", &["^\"(Buy|Short)\"$", "--count"]), "2\n");
        assert_eq!(log(&group, "grep", &["^\"Buy", "--count", "--no-schema"]), "0\n");
        let found = log(&group, "grep", &["^\\x00$", "--json", "--kind", "command"]);
        let found: serde_json::Value = serde_json::from_str(found.lines().next().unwrap()).unwrap();
        assert!(found["decoded"] == "Buy" && found["command"] != "Buy", "{found}");
        assert_eq!(log(&group, "messages", &["sides", "-n", "2"]), "1 \"Buy\"\n2 \"Short\"\n");
        assert_eq!(log(&group, "schema", &[]).trim(), schema::<extended::Book>().to_json());
        let engine = open(&group, 0, extended::new).unwrap();
        assert_eq!(send(&group, &extended::Side::Sell), stored);
        engine.snapshot().unwrap();
    }

    let backup = group.path().join("backup");
    let taken = group.run(0, "backup", &["--to", backup.to_str().unwrap()]);
    assert!(taken.status.success(), "{}", err(&taken));
    let copy = found(1);
    crate::processes::backup::copy_into(&copy, 0, &backup);
    assert_refused(&copy, 0, open(&copy, 0, swapped::new), SWAPPED);
}

#[test]
fn addition_rolls_out_and_other_builds_cannot_catch_up() {
    crate::group::allow_errors!(NODE_STOPPED, SCHEMA_REFUSED);
    let group = found(3);
    let mut engines: Vec<_> = (0..3).map(|node| open(&group, node, first::new).unwrap()).collect();
    send(&group, &extended::Side::Buy);
    let all_vote = || {
        wait("all nodes vote", || {
            (0..3).all(|node| {
                group
                    .status(node)
                    .is_some_and(|it| it["standing"] == "voter" && it["role"] != "none")
            })
        });
    };
    for node in 0..2 {
        all_vote();
        engines.remove(node);
        engines.insert(node, open(&group, node, extended::new).unwrap());
        wait("the new build leads", || {
            group.status(0).is_some_and(|status| status["role"] == "leader")
                || engines[0].transfer(NodeId(0)).is_ok()
        });
        assert_eq!(send(&group, &extended::Side::Sell), node + 2);
    }
    // The old build follows until the addition is used. Garbage does not count as such.
    assert!(engines[0].execute(&[9], PATIENCE).is_err());
    let applied = engines[0].status().applied_sequence;
    wait("the old build follows", || engines[2].status().applied_sequence >= applied);
    all_vote();
    send(&group, &extended::Side::Short);
    assert_refused(&group, 2, Ok(engines.remove(2)), MISSING);

    fs::remove_dir_all(group.data(2)).unwrap();
    fs::remove_dir_all(group.hot(2)).unwrap();
    assert_refused(&group, 2, open(&group, 2, swapped::new), SWAPPED);
    assert_eq!(send(&group, &extended::Side::Buy), 5);
}

#[test]
fn client_with_other_types_is_refused_when_it_connects() {
    let group = found(1);
    let _engine = open(&group, 0, first::new).unwrap();
    let refused = connect::<swapped::Book>(&group);
    assert!(
        matches!(&refused, Err(ClientError::Incompatible(why)) if why.contains(SWAPPED)),
        "{refused:?}"
    );
    for subcommand in [&["send", "--query"][..], &["query"], &["schema", "--cluster"]] {
        let output = LEDGER.run(&group, 0, subcommand, "1\n");
        assert!(!output.status.success() && err(&output).contains("was "), "{output:?}");
    }
    assert_eq!(out(&group.run(0, "schema", &[])).trim(), schema::<first::Book>().to_json());
    assert_eq!(send(&group, &extended::Side::Buy), 1);
}

#[test]
fn schema_in_the_log_changes_with_the_service_version() {
    let mut group = LEDGER.start(1, SMALL);
    let hold = r#"{"Hold":{"account":1,"amount":1,"millis":9000000}}"#;
    LEDGER.ok(
        &group,
        0,
        &["send"],
        &format!("{}\n{hold}", r#"{"Open":{"account":1,"balance":9}}"#),
    );
    LEDGER.ok(&group, 0, &["snapshot"], "");
    for (version, build) in [("1", LEDGER), ("2", LEDGER_V2)] {
        group.stop(0);
        LEDGER_V2.start_node(&mut group, 0);
        LEDGER.ok(&group, 0, &["send", "--timeout", "40"], hold);
        LEDGER_V2.ok(&group, 0, &["set", "service-version", version], "");
        LEDGER.ok(&group, 0, &["send"], hold);
        LEDGER.ok(&group, 0, &["snapshot"], "");
        let printed = build.command().arg("schema").output().unwrap();
        assert_eq!(Schema::from_json(&printed.stdout).unwrap().version.to_string(), version);
        assert_eq!(log(&group, "schema", &[]), out(&printed));
    }
    let answer = LEDGER.ok(&group, 0, &["send", "--query", "--json"], "1\n");
    assert!(answer.starts_with(r#"{"request":1,"#), "{answer}");
}

#[test]
fn unreadable_type_starts_no_cluster_and_is_not_sent() {
    crate::group::allow_errors!(NODE_STOPPED, SCHEMA_REFUSED);
    let cause = "Side needs a self-describing format";
    let refused =
        tagged::new().text_form().unwrap().parse(MessageKind::Command, r#"{"type":"Buy"}"#);
    assert!(refused.unwrap_err().contains(cause));
    assert!(open(&found(1), 0, tagged::new).err().unwrap().contains(cause));
    let group = found(3);
    let engines: Vec<_> = (0..3).map(|node| open(&group, node, tagged::new).unwrap()).collect();
    wait("the leader stops", || engines.iter().any(Engine::is_ended));
    let (node, engine) = engines.into_iter().enumerate().find(|(_, it)| it.is_ended()).unwrap();
    assert_refused(&group, node, Ok(engine), cause);
}

#[test]
fn stock_program_takes_and_prints_the_json_of_a_typed_service() {
    let mut group = found(1);
    let output = format!("members.0.output={}", group.free_address());
    group.start_node_as(0, LEDGER_V2.command(), &[&output]);
    group.wait_until("it leads", |all| all[0]["quorum"] == true);
    let run = |args: &[&str], lines: &str| {
        let input = group.path().join("input");
        fs::write(&input, lines).unwrap();
        group.run(0, args[0], &[&args[1..], &["--input", input.to_str().unwrap()]].concat())
    };
    let open = r#"{"Open":{"account":1,"balance":18446744073709551615}}"#;
    let invalid = format!("{open}\n{}\n", open.replace("615", "616"));
    for refused in
        [run(&["send"], &invalid), LEDGER_V2.run(&group, 0, &["send"], &open.replace("615", "616"))]
    {
        assert!(err(&refused).contains("Open.balance"), "{refused:?}");
        assert_eq!(refused.status.code(), Some(2));
    }
    assert_eq!(out(&run(&["send"], &format!("\u{feff}{open}\r\n"))), "18446744073709551615\n");
    assert!(out(&run(&["send", "--json"], open)).ends_with("\"value\":{\"Exists\":1}}\n"));
    for query in [&["query"][..], &["send", "--query"]] {
        assert_eq!(out(&run(query, "1\n2\n")), "18446744073709551615\nnull\n");
    }
    assert!(err(&run(&["send", "--dry-run"], "nonsense")).contains("only the lengths"));
    assert_eq!(out(&run(&["query", "--raw"], "1\n")), out(&run(&["query"], "\x02\n")));
    run(&["send"], r#"{"Hold":{"account":1,"amount":7,"millis":1}}"#);
    let message =
        group.run(0, "subscribe", &["--stream", "expired", "-n1", "--json", "--set", &output]);
    assert!(out(&message).contains(r#""value":{"account":1,"amount":7"#), "{message:?}");
}
