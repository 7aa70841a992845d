//! The fixtures of `d5a20ae4`.

use std::fs;

use quorate::client::{ClientConfig, SessionTicket};
use quorate::frame::crc::crc32c;
use quorate::log::{LogReader, ReadOptions};
use quorate::subscribe::{Start, StreamName, Subscriber};
use serde_json::Value;

use super::{
    CLUSTER, Fixture, assert_lines, assert_sessions_resume, json_lines, last_json, succeeded,
};
use crate::group::PATIENCE;

const RELEASE: &str = "d5a20ae4";
const DIRECTORIES: [&str; 3] = ["node-0", "node-1", "node-2"];

impl Fixture {
    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.group.path().join(name)).unwrap()
    }

    /// Runs `quorate-log`, with arguments that are separated by spaces.
    fn log_lines(&self, line: &str) -> Vec<Value> {
        json_lines(&succeeded(&self.log().args(line.split(' ')).arg("--json").output().unwrap()))
    }

    fn assert_log_prints(&self, line: &str, file: &str) {
        assert_lines(&self.log_lines(line), &json_lines(&self.expected(file)), line);
    }
}

#[test]
fn cluster_with_sites_runs_and_recycled_segments_opens_with_its_state_and_streams() {
    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER);
    for (node, directory) in DIRECTORIES.into_iter().enumerate() {
        fixture.assert_replays(directory);
        succeeded(&fixture.log().args(["streams", "--verify", directory]).output().unwrap());
        assert_ends_with_a_run_in_a_recycled_file(&fixture, node);
    }
    let mut fixture = fixture.start();
    let sites = |list: &Value| -> Vec<_> {
        let sites = list["sites"].as_array().unwrap().iter();
        sites.map(|site| ["name", "active", "members"].map(|key| site[key].clone())).collect()
    };
    let found = sites(&last_json(&fixture.stdout("site list --json --config node-0.toml")));
    assert_eq!(found, sites(&last_json(&fixture.expected("sites.json"))));
    assert_eq!((found.len(), &found[1][0]), (2, &"paris".into()));
    let market = json_lines(&fixture.expected("market.jsonl"));
    for config in CLUSTER {
        let flags = format!("--config {config} --stream market");
        assert_lines(&fixture.messages(&flags), &market, &flags);
    }
    fixture.commit_and_stop("new buy 5 @ 80 id 9001\n");
    fixture.assert_nothing_was_repaired();
    for directory in DIRECTORIES {
        fixture.assert_replays(directory);
    }
}

/// Checks that the fixture holds what it is meant to guard.
fn assert_ends_with_a_run_in_a_recycled_file(fixture: &Fixture, node: usize) {
    let mut log = LogReader::open(fixture.group.data(node), ReadOptions::default()).unwrap();
    log.keep_runs_packed();
    let entries = std::iter::from_fn(|| Some(log.next_frame().unwrap()?.header.entries()));
    assert!(entries.max().unwrap() > 50);
    let (end, mut stale) = (log.before().position, [0; 8192]);
    log.bytes_at(end.plus(8192), &mut stale).unwrap();
    assert!(stale.iter().any(|&byte| byte != 0) && !log.has_data_from(end));
}

#[test]
fn saved_stream_positions_and_cursors_resume_also_inside_a_run() {
    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER);
    fixture.assert_log_prints("dump node-0 -n 40 --cursor-file dump.cursor", "dump.jsonl");
    let fixture = fixture.start();
    let after = |file: &str| last_json(&fixture.file(file))["after"].as_str().unwrap().to_owned();
    let (market, log) = (after("market.position"), after("log.position"));
    for config in CLUSTER {
        let flags = format!("--config {config} --stream market --after {market}");
        let rest = &json_lines(&fixture.expected("market.jsonl"))[500..];
        assert_lines(&fixture.messages(&flags), rest, &flags);
        let flags = format!("--config {config} --stream log --count 40 --after {log}");
        let rest = json_lines(&fixture.expected("log.jsonl"));
        assert_lines(&fixture.messages(&flags), &rest, &flags);
    }
}

/// Follows the steps in docs/reference/output-protocols.md, and uses no decoder of the library.
#[test]
fn subscriber_of_the_log_can_rebuild_and_verify_each_run() {
    const PAYLOAD_AT: usize = 40;
    const COMMAND_AT: usize = 64;

    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER).start();
    let first = last_json(&fixture.file("log.position"))["sequence"].as_u64().unwrap() - 60;
    let mut config = ClientConfig::of(&fixture.group.nodes[0].settings);
    config.timeout = PATIENCE;
    let (stream, start) = (StreamName::LOG, Start::At(first));
    let mut subscriber = Subscriber::new(&config, stream, start).unwrap();
    let mut next = || subscriber.recv(PATIENCE).unwrap().unwrap().bytes.to_vec();
    let messages: Vec<_> = (0..112).map(|_| next()).collect();

    let checksum = |message: &[u8]| u32::from_le_bytes(message[12..16].try_into().unwrap());
    let frames: Vec<_> = messages.chunk_by(|_, next| next[0] % 2 == 1).collect();
    let mut commands = 0;
    let segment_bytes = fixture.group.nodes[0].settings.group.segment_bytes;
    let position = |message: &[u8]| u64::from_le_bytes(message[..8].try_into().unwrap());
    let is_checkable =
        |run: &[Vec<u8>]| run.len() > 1 && !position(&run[0]).is_multiple_of(segment_bytes);
    for pair in frames.windows(2).filter(|pair| is_checkable(pair[1])) {
        let (run, before) = (pair[1], &pair[0][0]);
        let mut payload = run[0][PAYLOAD_AT..COMMAND_AT].to_vec();
        for message in run {
            assert_eq!(message[21..24], [0, 1, 0], "flags and version");
            payload.extend(((message.len() - COMMAND_AT) as u32).to_le_bytes());
            payload.extend(&message[COMMAND_AT..]);
        }
        let mut header = run[run.len() - 1][8..PAYLOAD_AT].to_vec();
        header[..4].copy_from_slice(&(32 + payload.len() as u32).to_le_bytes());
        header[13] = (run.len() - 1) as u8;
        let covered = [&header[..4], &header[8..], &run[0][..8], &payload].concat();
        let computed = crc32c(checksum(before), &covered);
        assert!(run.iter().all(|message| checksum(message) == computed));
        commands += run.len();
    }
    assert!(commands > 50, "{commands}");
}

#[test]
fn backups_of_versions_2_and_3_restore_with_their_streams() {
    for version in [2, 3] {
        let fixture = Fixture::unpack(RELEASE, &format!("backup-{version}"), &["node-0.toml"]);
        let manifest = fixture.file("backup/backup.manifest");
        assert!(manifest.starts_with(&format!("quorate backup {version}\n")));
        fixture.assert_replays("backup");
        fixture.restore_as_new_cluster();
        let mut fixture = fixture.start();
        let mut recorded = json_lines(&fixture.expected("market.jsonl"));
        for message in &mut recorded {
            // A restore starts a new generation, which is part of a position.
            message.as_object_mut().unwrap().retain(|key, _| key != "generation" && key != "after");
        }
        let found = fixture.messages("--config node-0.toml --stream market --generation current");
        assert_lines(&found, &recorded, "market");
        fixture.commit_and_stop("new buy 5 @ 103 id 9000\n");
    }
}

#[test]
fn saved_sessions_resume_and_get_the_replies_of_their_applied_commands() {
    assert_sessions_resume(RELEASE);
}

#[test]
fn saved_ticket_is_read_and_written_unchanged() {
    let text = "3-ffffffffffffffff-ab-5";
    let ticket: SessionTicket = text.parse().unwrap();
    assert_eq!((ticket.session().0, ticket.next().0, ticket.to_string()), (3, 5, text.to_owned()));
}

#[test]
fn stored_schema_decodes_the_commands_of_a_typed_service() {
    let fixture = Fixture::unpack(RELEASE, "ledger", &["node-0.toml"]);
    fixture.assert_log_prints("schema node-0", "schema.jsonl");
    fixture.assert_log_prints("dump node-0", "dump.jsonl");
    assert!(fixture.expected("dump.jsonl").contains("balance"));
}

#[cfg(feature = "fix")]
mod fix {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpStream;
    use std::process::Stdio;

    use super::RELEASE;
    use crate::example::Example;
    use crate::group::PATIENCE;
    use crate::interfaces::{assert_none, metrics, missing};
    use crate::stored::{Fixture, Process, assert_contains, last_json};

    const EXCHANGE: Example = Example("exchange");

    /// Sends a message of ALICE, whose fields are separated by `|`.
    fn send(link: &mut BufReader<TcpStream>, kind: &str, number: u64, fields: &str) {
        let now = jiff::Timestamp::now().strftime("%Y%m%d-%H:%M:%S");
        let body = format!("35={kind}|34={number}|49=ALICE|52={now}|56=VENUE|{fields}|");
        let text = format!("8=FIX.4.4|9={}|{body}", body.len()).replace('|', "\x01");
        let message = format!("{text}10={:03}\x01", text.bytes().fold(0, u8::wrapping_add));
        link.get_mut().write_all(message.as_bytes()).unwrap();
    }

    /// Checks that the next message has these fields.
    fn expect(link: &mut BufReader<TcpStream>, fields: &str) {
        let received = link.split(1).map(|field| String::from_utf8(field.unwrap()).unwrap());
        let message: Vec<_> = received.take_while(|field| !field.starts_with("10=")).collect();
        let has = |field: &str| message.iter().any(|found| found == field);
        assert!(fields.split('|').all(has), "expected {fields}, got {message:?}");
    }

    #[test]
    fn session_continues_with_its_numbers_orders_and_stored_messages() {
        let mut fixture = Fixture::unpack(RELEASE, "exchange", &["node-0.toml"]);
        let recorded = last_json(&fixture.expected("node-0.json"));
        let replay = |flags: &[&str]| last_json(&EXCHANGE.ok(&fixture.group, 0, flags, ""));
        assert_contains(&replay(&["replay", "--json"]), &recorded, "replay");
        assert_eq!(
            replay(&["replay", "--json", "--from-start"])["state_hash"],
            recorded["state_hash"]
        );

        EXCHANGE.start_node(&mut fixture.group, 0);
        fixture.group.wait_until("the node leads", |statuses| statuses[0]["quorum"] == true);
        fixture.wait_for_level();
        let mut gateway = EXCHANGE.command();
        gateway.args(["fix-gateway", "--config", "fix.toml", "--listen", "127.0.0.1:0"]);
        gateway.args(["--metrics", "127.0.0.1:0"]);
        gateway.current_dir(fixture.group.path()).stdout(Stdio::piped());
        gateway.env("EXCHANGE_PARENT", std::process::id().to_string());
        let mut gateway = Process(gateway.spawn().unwrap());
        let mut lines = BufReader::new(gateway.0.stdout.take().unwrap()).lines();
        let socket = TcpStream::connect(lines.next().unwrap().unwrap()).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let link = &mut BufReader::new(socket);

        send(link, "A", 5, "98=0|108=0|554=secret");
        expect(link, "35=A|34=5");
        send(link, "2", 6, "7=2|16=4");
        expect(link, "35=8|34=2|43=Y|11=first");
        expect(link, "35=4|34=3|36=4");
        expect(link, "35=8|34=4|43=Y|11=second");
        send(link, "F", 7, "11=cancel|41=first|55=ACME|54=1|60=20260101-00:00:00");
        expect(link, "35=8|34=6|150=4|41=first");
        fixture.assert_nothing_was_repaired();

        let address = lines.next().unwrap().unwrap();
        fixture.group.wait_until("the gateway is healthy", |_| {
            crate::stored::get(&address, "/health").starts_with("HTTP/1.1 200")
        });
        let page = crate::stored::get(&address, "/metrics");
        assert_none(&missing("fix-metrics.txt", &metrics(&page)));
    }
}
