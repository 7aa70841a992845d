//! The fixtures of `64d6fc3b`.

#[rustfmt::skip]
#[path = "../64d6fc3b/examples/ledger/service.rs"]
#[allow(warnings, clippy::all, clippy::pedantic)] // frozen, so it cannot follow new lints
mod ledger;

use std::fs::{self, File};

use quorate::client::{ClientConfig, ClientError};
use quorate::config::ConfigBuilder;
use quorate::frame::crc::crc32c;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::runtime::state_limits;
use quorate::session::State;
use quorate::{Client, Engine, EngineError};
use serde_json::Value;

use self::ledger::Ledger;
use super::{
    CLUSTER, Fixture, Process, assert_contains, assert_lines, assert_sessions_resume, json_lines,
    last_json, succeeded,
};
use crate::group::PATIENCE;

const RELEASE: &str = "64d6fc3b";

impl Fixture {
    fn open_ledger(&self) -> Result<Engine, EngineError> {
        Engine::node_of(ConfigBuilder::new().file(&self.group.nodes[0].file))
            .open(Ledger::default())
    }
}

#[test]
fn cluster_opens_with_its_state_and_streams_and_a_saved_position_resumes() {
    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER);
    let directories = ["node-0", "node-1", "node-2"];
    for directory in directories {
        fixture.assert_replays(directory);
        succeeded(&fixture.log().args(["streams", "--verify", directory]).output().unwrap());
    }
    let mut fixture = fixture.start();
    assert_eq!(fixture.group.status(0).unwrap()["keys"]["encryption"], "on");
    let recorded = |stream: &str| json_lines(&fixture.expected(&format!("{stream}.jsonl")));
    for config in CLUSTER {
        for stream in ["market", "@alice"] {
            let flags =
                format!("--config {config} --credential alice.credential --stream {stream}");
            assert_lines(&fixture.messages(&flags), &recorded(stream), &flags);
        }
    }

    let saved = last_json(&fs::read_to_string(fixture.group.path().join("position.json")).unwrap());
    let (read, generation) = (saved["number"].as_u64().unwrap(), saved["generation"].as_str());
    let resume = format!("--from {} --generation {}", read + 1, generation.unwrap());
    let rest = fixture.messages(&format!("--config node-0.toml --stream market {resume}"));
    assert_lines(&rest, &recorded("market")[read as usize..], &resume);

    // Alice's order is only in the snapshot. Its fill continues her stream.
    let next = recorded("@alice").len() + 1;
    fixture.send(&[], "new sell 100000 @ 90 id 9000\n");
    let fill = fixture.stdout(&format!(
        "subscribe --config node-0.toml --credential alice.credential --stream @alice --from {next} --no-follow --timeout 40"
    ));
    assert!(fill.starts_with(&next.to_string()), "{fill}");
    assert!(fill.contains("fill id 8000 buy 50 @ 90.00 left 0 maker"), "{fill}");

    fixture.commit_and_stop("new buy 5 @ 80 id 9001\n");
    fixture.assert_nothing_was_repaired();
    for directory in directories {
        fixture.assert_replays(directory);
    }
}

#[test]
fn client_credential_and_operator_files_work_unless_revoked() {
    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER).start();
    fixture.assert_reports("identity", &["list", "--json"], "identities.json");
    fixture.assert_reports("location", &["module", "show", "rules", "--json"], "module.json");

    // The snapshot has the first name of each pair, and the log after it the second.
    let query = |name: &str| {
        format!(
            "send --config node-0.toml --query --input expected/query --timeout 40 --credential {name}.credential"
        )
    };
    for name in ["alice", "carol"] {
        assert_eq!(fixture.stdout(&query(name)), fixture.expected("answer"));
    }
    for name in ["bob", "dave"] {
        fixture.assert_refused(&query(name), "credential");
    }

    let fills = json_lines(&fixture.expected("@alice.jsonl")).len();
    for login in ["--client alice.toml", "--client client.toml --credential risk.credential"] {
        assert_eq!(fixture.messages(&format!("--stream @alice {login}")).len(), fills, "{login}");
    }
    let without_grant = "--client client.toml --credential carol.credential";
    let subscribe = format!("subscribe --stream @alice --no-follow --timeout 40 {without_grant}");
    fixture.assert_refused(&subscribe, "denied");

    let mut config = ClientConfig::load(fixture.group.path().join("alice.toml")).unwrap();
    config.timeout = PATIENCE;
    let client: Client = Client::connect_with(config).wait().unwrap();
    client.close().wait().unwrap();

    let remote = "identity list --json --remote 127.0.27.5:9106 --operator ann.operator";
    let recorded = last_json(&fixture.expected("identities.json"));
    assert_contains(&last_json(&fixture.stdout(remote)), &recorded, remote);
}

#[test]
fn backup_restores_with_identities_module_settings_and_its_last_messages() {
    let fixture = Fixture::unpack(RELEASE, "backup", &["node-0.toml"]);
    fixture.assert_replays("backup");
    fixture.restore_as_new_cluster();
    let mut fixture = fixture.start();
    fixture.assert_reports("location", &["module", "show", "rules", "--json"], "module.json");
    let mut identities = last_json(&fixture.expected("identities.json"));
    for identity in identities["identities"].as_array_mut().unwrap() {
        // A backup holds no keys, and the new group has a key file of its own.
        identity["key"] = Value::Null;
    }
    let list = "identity list --json --config node-0.toml";
    assert_contains(&last_json(&fixture.stdout(list)), &identities, list);
    let mut recorded = json_lines(&fixture.expected("market.jsonl"));
    for message in &mut recorded {
        // A restore starts a new generation.
        message.as_object_mut().unwrap().remove("generation");
    }
    let from = format!("--from {} --generation current", recorded[0]["number"]);
    let found = fixture.messages(&format!("--config node-0.toml --stream market {from}"));
    assert_lines(&found, &recorded, "market");
    fixture.commit_and_stop("new buy 5 @ 103 id 9000\n");
}

#[test]
fn saved_sessions_resume_and_get_the_replies_of_their_applied_commands() {
    assert_sessions_resume(RELEASE);
}

#[test]
fn edge_starts_without_its_cluster_and_later_delivers_its_queued_change() {
    let fixture = Fixture::unpack(RELEASE, "edge", &["node-0.toml"]);
    fixture.assert_replays("node-0");
    let copy = succeeded(&fixture.log().args(["dump", "edge/log", "--json"]).output().unwrap());
    assert_lines(&json_lines(&copy), &json_lines(&fixture.expected("log.jsonl")), "edge/log");

    let mut edge = fixture.command(
        "edge london --data-dir edge --secret-file london/secret --trust london/trust.pem \
         --nodes 0=127.0.27.8:9105 --drivers drivers.toml --clients 127.0.27.8:9106",
    );
    edge.args(["--with-parent", &std::process::id().to_string()]);
    let log = File::create(fixture.group.path().join("edge.out")).unwrap();
    let _edge = Process(edge.stderr(log.try_clone().unwrap()).stdout(log).spawn().unwrap());
    let exec = |module: &str, client: &str| {
        format!("client exec {module} settings --file {client}.client")
    };
    fixture.wait_for_output(&exec("lamp", "panel"), r#"{"level":3}"#);
    fixture.wait_for_output(&exec("screen", "panel"), r#"{"volume":55}"#);
    fixture.assert_refused(&exec("lamp", "stolen"), "revoked");

    let fixture = fixture.start();
    fixture.wait_for_output(
        "location module show screen --json --config node-0.toml",
        r#"{"volume":55}"#,
    );
}

#[test]
fn typed_service_opens_with_its_snapshot_and_state_hash() {
    let fixture = Fixture::unpack(RELEASE, "ledger", &["node-0.toml"]);
    let recorded = last_json(&fixture.expected("node-0.json"));
    let mut state = State::new(Ledger::default(), state_limits(&fixture.group.nodes[0].settings));
    let mut log = LogReader::open(fixture.group.data(0), ReadOptions::default()).unwrap();
    while let Some(frame) = log.next_frame().unwrap() {
        state.apply_frame(frame.header.kind().unwrap(), &frame.header, frame.payload);
    }
    assert_eq!(format!("{:016x}", state.state_hash()), recorded["state_hash"]);

    let engine = fixture.open_ledger().unwrap();
    let mut config = ClientConfig::of(engine.settings());
    config.timeout = PATIENCE;
    let client = Client::<Ledger>::connect_with(config).wait().unwrap();
    let balance = |account: &str| client.query(&account.parse().unwrap()).wait().unwrap();
    let balances: Vec<Value> =
        fixture.expected("query").lines().map(|it| balance(it).into()).collect();
    assert_eq!(balances, json_lines(&fixture.expected("answer")));
    let open = client.execute(&ledger::Command::Open { account: 40, balance: 1 }).wait();
    assert!(matches!(open, Err(ClientError::Service(ledger::Reject::Exists(40)))), "{open:?}");
    let transfer = ledger::Command::Transfer { from: 3, to: 1, amount: 5 };
    assert_eq!(
        client.execute(&transfer).wait().unwrap(),
        300 - 25 - 5,
        "the hold of 25 is pending"
    );
    client.close().wait().unwrap();
    engine.stop();
    fixture.assert_nothing_was_repaired();
}

/// A node ignores a record that it cannot read, so only a wrong hash shows that the records are still read.
#[test]
fn stored_replay_hashes_are_checked() {
    const SLOT_BYTES: usize = 64;
    const STATE_HASH_AT: usize = 24;
    const CRC_AT: usize = 60;
    crate::group::allow_errors!(REPLAY_MISMATCH);

    let fixture = Fixture::unpack(RELEASE, "ledger", &["node-0.toml"]);
    let last = last_json(&fixture.expected("node-0.json"))["sequence"].as_u64().unwrap();
    let file = fixture.group.data(0).join("snapshots/.replay-hashes");
    let mut hashes = fs::read(&file).unwrap();
    for slot in hashes.chunks_exact_mut(SLOT_BYTES) {
        if slot[STATE_HASH_AT - 8..STATE_HASH_AT] == last.to_le_bytes() {
            slot[STATE_HASH_AT] ^= 1;
            let crc = crc32c(0, &slot[..CRC_AT]);
            slot[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
        }
    }
    fs::write(&file, hashes).unwrap();
    let error = fixture.open_ledger().unwrap_err().to_string();
    assert!(error.contains("gave another state than this node recorded"), "{error}");
}
