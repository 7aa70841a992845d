//! Events and status as an embedding program sees them, and their reference pages.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crossbeam_channel::Receiver;
use quorate::Engine;
use quorate::control::event::Event;
use quorate::events::{EventCode, NodeEvent, Severity};
use quorate::limits::EVENT_KINDS_MAX;
use quorate::link::{Layout, SharedWords};
use quorate::service::Echo;
use serde_json::Value;

use crate::PATIENCE;

const SEGMENT_BYTES: u64 = 131_072;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// An engine with small segments that scrubs its log every second.
fn open(directory: &Path) -> Engine {
    let builder = Engine::builder(directory)
        .set("group.command_bytes_max", "4096")
        .set("group.window_bytes", "65536")
        .set("group.segment_bytes", &SEGMENT_BYTES.to_string())
        .set("transport.client_pool_bytes", "8MiB")
        .set("scrub.interval_s", "1");
    builder.open(Echo::new()).unwrap()
}

/// Fills two segments, then flips a bit in the second one.
fn corrupt(engine: &Engine) {
    while engine.status().durable.0 < 3 * SEGMENT_BYTES {
        engine.execute(&[7; 4000], PATIENCE).unwrap();
    }
    let path = engine.settings().node.data_dir.join(format!("{SEGMENT_BYTES:016x}.qlog"));
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, 60_000).unwrap();
    file.write_all_at(&[byte[0] ^ 1], 60_000).unwrap();
}

/// The events up to and including the first one with `code`.
fn receive_until(events: &Receiver<NodeEvent>, code: EventCode) -> Vec<NodeEvent> {
    let (deadline, mut received) = (Instant::now() + PATIENCE, Vec::<NodeEvent>::new());
    while received.last().is_none_or(|event| event.code != code) {
        let event = events.recv_deadline(deadline);
        received.push(event.unwrap_or_else(|_| panic!("no {code} in {received:#?}")));
    }
    received
}

#[test]
fn embedder_receives_disk_corruption_and_every_other_event_in_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    let (events, typed) = (engine.node_events(), engine.events());
    corrupt(&engine);
    let mut received = receive_until(&events, EventCode::CORRUPTION_FOUND);
    let found = received.last().unwrap();
    assert_eq!((found.code.number(), found.severity), (1170, Severity::Error));
    assert_eq!(found.fields["segment"], SEGMENT_BYTES);
    assert_eq!(found.fields["file"], format!("{SEGMENT_BYTES:016x}.qlog"));
    received.extend(receive_until(&events, EventCode::REPAIR_FAILED));

    let file = engine.settings().node.data_dir.join("events.jsonl");
    engine.stop();
    received.extend(events.iter()); // ends because the node has stopped
    let codes = [received[0].code, received[received.len() - 1].code];
    assert_eq!(codes, [EventCode::NODE_CREATED, EventCode::NODE_STOPPED]);
    let lines = fs::read_to_string(file).unwrap();
    let stored: Vec<Value> = lines.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(stored, received.iter().map(NodeEvent::to_json).collect::<Vec<_>>());
    assert_eq!(stored[0]["severity"], "info");
    assert!(typed.iter().any(|event| matches!(event, Event::RoleChange { leads: true, .. })));
}

#[cfg(feature = "tracing")]
#[test]
fn tracing_receives_events_and_a_blocked_subscriber_does_not_block_the_node() {
    use crossbeam_channel::{Sender, unbounded};
    use tracing::field::Field;
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Level, Metadata, Subscriber};

    /// Forwards the audit events of the command `transfer 9`, then blocks until it is released. Other tests share the subscriber.
    struct Forward(Sender<(Level, String)>, Receiver<()>);

    impl Subscriber for Forward {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            metadata.target() == "quorate"
        }
        fn event(&self, event: &tracing::Event<'_>) {
            let mut line = String::new();
            event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
                write!(line, "{field}={value:?} ").unwrap();
            });
            if line.contains("transfer 9") {
                let _ = self.0.send((*event.metadata().level(), line));
                let _ = self.1.recv_timeout(PATIENCE);
            }
        }
        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }
        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}
    }

    let ((sender, traced), (release, released)) = (unbounded(), unbounded());
    tracing::subscriber::set_global_default(Forward(sender, released)).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    let ask = |line| quorate::runtime::ask(&engine.settings().node.admin_socket, line).unwrap();
    ask("transfer 9");
    let (level, line) = traced.recv_timeout(PATIENCE).unwrap();
    assert_eq!(level, Level::INFO);
    assert!(
        line.starts_with("message=") && line.contains(" node=0 code=Q-1140 details={"),
        "{line}"
    );
    assert!(line.contains(r#""order":"transfer 9""#), "{line}");
    assert!(ask("status").contains("state_hash"), "the node answers while the subscriber blocks");
    drop(release);
}

/// The alerts whose runbooks have the remedies for these events. `cargo rules` checks the links.
const RUNBOOKS: &[(&str, &[u16])] = &[
    ("QuorateNoQuorum", &[1009]),
    ("QuorateNodeDown", &[1107]),
    ("QuorateSplitBrain", &[1420]),
    ("QuorateRivalHistory", &[1425]),
    ("QuorateDiverged", &[1103, 1182]),
    ("QuorateNamesSuspended", &[1346]),
    ("QuorateStateDisputed", &[1503]),
    ("QuorateDiskLow", &[1160]),
    ("QuorateDiskUnusable", &[1108, 1161, 1163, 1165]),
    ("QuorateRetentionFailing", &[1151, 1152]),
    ("QuorateSnapshotFailing", &[1132]),
    ("QuorateSnapshotNotStored", &[1157]),
    ("QuorateCorruption", &[1131, 1170, 1176]),
    ("QuorateSiteSwitchStalled", &[1462]),
    ("QuorateOutputFailing", &[1320, 1321, 1322, 1326]),
    ("QuorateSubscribersRefused", &[1330]),
    ("QuorateMoldFailing", &[1331]),
    ("QuorateGatewayReloadFailed", &[1561]),
    ("QuorateFixThrottled", &[1563]),
    ("QuorateFixMessagesLost", &[1543]),
    ("QuorateTimerFailing", &[1501]),
    ("QuorateCallFailed", &[1510]),
    ("QuorateQueryPanicked", &[1500]),
    ("QuorateSlowRequest", &[1506]),
    ("QuorateOverloaded", &[1535]),
    ("QuorateConsumerStalled", &[1502]),
    ("QuorateEventBacklog", &[1512]),
    ("QuorateCallsHeld", &[1513]),
    ("QuorateTimersWaiting", &[1530]),
    ("QuorateLocationIncident", &[1148]),
];

/// The sections of other guides that have the remedies for these events.
const GUIDES: &[(&str, &str, &[u16])] = &[
    ("States diverge", "recover-from-a-service-panic.md#states-diverge", &[1105, 1106]),
    ("An entry panics", "recover-from-a-service-panic.md#an-entry-panics", &[1270, 1271, 1272]),
    ("Truncated entries", "monitor.md#truncated-entries", &[1104, 1122, 1373, 1424]),
    ("Recover a cluster", "recover.md#find-the-next-command", &[1231, 1422, 1423]),
    ("Session names", "manage-session-names.md#continue-names-under-a-new-credential", &[1347]),
    ("Sustained load", "tune-latency.md#sustained-load", &[1310]),
    ("Encrypt datagrams", "keys-and-certificates.md#encrypt-datagrams", &[1365]),
    ("Finalize", "upgrade.md#finalize", &[1316]),
];

const ROUTINE_EVENTS: &str = "
## Routine events

These events have the severity `info`, and need no action.

| Code | Meaning |
|---|---|
";

fn link_to_remedy(code: u16) -> Option<String> {
    if let Some((alert, _)) = RUNBOOKS.iter().find(|(_, codes)| codes.contains(&code)) {
        return Some(format!("[{alert}](../how-to/respond-to-alerts.md#{})", alert.to_lowercase()));
    }
    let (title, section, _) = GUIDES.iter().find(|(_, _, codes)| codes.contains(&code))?;
    Some(format!("[{title}](../how-to/{section})"))
}

#[test]
fn events_page_is_current() {
    let path = root().join("docs/reference/events.md");
    let page = fs::read_to_string(&path).unwrap();
    let (introduction, _) = page.split_once("-->\n").unwrap();
    let mut expected = format!("{introduction}-->\n\n");
    expected.push_str("| Code | Severity | Meaning | Action |\n|---|---|---|---|\n");
    let mut routine = String::from(ROUTINE_EVENTS);
    for info in EventCode::CATALOGUE {
        let code = info.code;
        let action = match link_to_remedy(code.number()) {
            Some(link) => format!("See {link}."),
            None if info.meaning == "No longer reported." => continue,
            None if info.action.is_empty() && matches!(info.severity, Severity::Info) => {
                writeln!(routine, "| {code} | {} |", info.meaning).unwrap();
                continue;
            }
            None if info.action.is_empty() => "None.".to_owned(),
            None => info.action.to_owned(),
        };
        writeln!(expected, "| {code} | {} | {} | {action} |", info.severity, info.meaning).unwrap();
    }
    expected.push_str(&routine);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        fs::write(&path, &expected).unwrap();
    } else {
        assert!(page == expected, "{} is out of date; QUORATE_BLESS=1 rewrites it", path.display());
    }
}

#[test]
fn codes_are_unique_and_each_has_a_row_of_counters() {
    assert!(EventCode::CATALOGUE.is_sorted_by(|a, b| a.code < b.code));
    assert!(EventCode::CATALOGUE.len() <= EVENT_KINDS_MAX);
}

#[test]
fn every_code_is_emitted_and_none_as_a_bare_number() {
    let (mut paths, mut code) = (vec![root().join("src")], String::new());
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths
                .extend(path.read_dir().unwrap().map(|entry| -> PathBuf { entry.unwrap().path() }));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            assert!(!text.contains("events.line("), "{}: declare the event", path.display());
            code.extend(
                text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//")),
            );
        }
    }
    let names = EventCode::CATALOGUE.iter().map(|info| info.name);
    // A row of an event table ends in `=> CODE`. The compiler reports a row that nothing uses.
    let mentions = ["EventCode::", "=> "].into_iter().flat_map(|by| code.split(by).skip(1));
    let used: BTreeSet<_> = mentions
        .filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next())
        .collect();
    let unused: Vec<_> = names.filter(|name| !used.contains(name)).collect();
    // These stay in the catalogue, so that no other event gets their codes.
    assert_eq!(unused, ["EDGE_IGNORES_SETTINGS", "EDGE_MAY_NOT_READ_RUNS"]);
}

fn admin(engine: &Engine, line: &str) -> Value {
    quorate::runtime::ask_value(&engine.settings().node.admin_socket, line).unwrap()
}

fn keys(object: &Value) -> String {
    object.as_object().unwrap().keys().map(String::as_str).collect::<Vec<_>>().join(" ")
}

#[test]
fn status_and_members_keep_their_keys_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    engine.execute(b"one", PATIENCE).unwrap();
    let status = admin(&engine, "status");
    assert_eq!(
        keys(&status),
        "node name group group_name drill service transport process version role generation term handing_to \
         standing durability sequence positions state_hash present sites followers threads events old_clients stages \
         started last_alive words control_dropped leader quorum since since_ms last_transfer diverged histories \
         skipped_entries last_panic stale snapshot catch_up retention memory_bytes disk event_outputs clock controls service_version group_stop \
         restart scrub keys subscribers output_history member_transports send_error elections latency health upgrade \
         session_names slow_requests capacities"
    );
    assert_eq!(status["events"][0]["code"], "Q-1001", "`events` is the table of events by code");
    assert_eq!((&status["role"], &status["standing"]), (&"leader".into(), &"voter".into()));
    assert_eq!(keys(&status["catch_up"]), "behind taking taken_bytes served_bytes refused");
    assert_eq!(keys(&status["controls"]), "durability takeover start-wait expired_names");
    assert_eq!(keys(&status["controls"]["takeover"]), "value from");
    let members = admin(&engine, "members");
    assert_eq!(keys(&members), "members from change");
    assert_eq!(
        keys(&members["members"][0]),
        "node name role priority solo data control catch_up address reachable"
    );
    assert_eq!(keys(&members["change"]), "number state why");
}

#[test]
fn malformed_admin_commands_are_rejected_without_effect() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    engine.execute(b"one", PATIENCE).unwrap();
    for (line, error) in [
        ("stop grup", "expected `stop group` or `stop after-transfer` or `stop`"),
        ("transfer x", "expected `transfer NODE`"),
        ("frame 1", "expected `frame NODE POSITION`"),
        ("\x1b[2J", r#"unknown command "\x1b[2J""#),
        ("member {", "expected `member JSON`"),
        (r#"member {"do":"promote","node":0,"priority":300}"#, "priority must be"),
        (r#"member {"do":"remove","node":65536}"#, "node must be"),
        (r#"member {"do":"add","data":"0.0.0.0:1"}"#, "wildcard"),
    ] {
        let answer = admin(&engine, line);
        assert!(
            answer["error"].as_str().is_some_and(|text| text.contains(error)),
            "{line}: {answer}"
        );
    }
    engine.execute(b"two", PATIENCE).unwrap();
}

/// The keys in `value` at any depth that `page` does not name.
fn undocumented(value: &Value, page: &str, missing: &mut Vec<String>) {
    for item in value.as_array().into_iter().flatten() {
        undocumented(item, page, missing);
    }
    for (key, value) in value.as_object().into_iter().flatten() {
        let forms = [format!("`{key}`"), format!(".{key}`"), format!("`{key}.")];
        let is_named = forms.iter().any(|form| page.contains(form.as_str()));
        missing.extend((!is_named).then(|| key.clone()));
        undocumented(value, page, missing);
    }
}

#[test]
fn status_page_names_every_key_and_counter() {
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap();
    let page = read("docs/reference/status.md") + &read("docs/internals/status.md");
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    engine.execute(b"one", PATIENCE).unwrap();
    let mut missing = Vec::new();
    for command in ["status", "members"] {
        undocumented(&admin(&engine, command), &page, &mut missing);
    }
    let layout = Layout::parse(&SharedWords::layout()).unwrap();
    let columns = layout.tables().iter().flat_map(|table| &table.columns);
    let columns = columns.map(|column| column.name.clone());
    missing.extend(columns.filter(|name| !page.contains(&format!("`{name}`"))));
    assert_eq!(missing, [""; 0]);
}
