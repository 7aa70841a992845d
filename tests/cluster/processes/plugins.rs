//! Wireshark and lnav read what Quorate sends and writes, with the plugins that `quorate-log plugin` prints.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate::frame::Kind;
use quorate::frame::members::{ListedMember, MemberList, MemberRole};
use quorate::frame::payload::{EventCursor, GroupSetting, TimerFired};
use quorate::stream::transport::datagram::{DATAGRAM_MAGIC, DATAGRAM_VERSION};
use quorate::types::NodeId;
use serde_json::Value;
use zerocopy::IntoBytes;

use crate::group::{Group, PATIENCE, SMALL, send_signal};
use crate::log_files::program::{err, json as lines, log, out};
use crate::log_files::{Folder, Log};
use crate::programs::installed;

/// What is the same in every entry: field of the dissector, and of `dump`.
const HEAD: [(&str, &str); 7] = [
    ("frame.position", "position"),
    ("frame.kind", "kind"),
    ("frame.sequence", "sequence"),
    ("frame.term", "term"),
    ("frame.length", "bytes"),
    ("frame.crc", "chain"),
    ("frame.timestamp", "time_ns"),
];

/// What entries of one kind tell.
const DETAILS: [(&str, &str, &str); 16] = [
    ("term-start", "term_start.leader", "leader"),
    ("term-start", "term_start.base", "base"),
    ("term-start", "term_start.service_version", "service_version"),
    ("session-open", "session_open.name", "name"),
    ("session-open", "session_open.timeout", "timeout_ns"),
    ("session-open", "session_open.nonce", "nonce"),
    ("session-close", "session_close.session", "session"),
    ("command", "command.session", "session"),
    ("command", "command.client_sequence", "client_sequence"),
    ("command", "command.received_through", "received_through"),
    ("timer", "timer.id", "timer"),
    ("timer", "timer.schedule", "schedule"),
    ("event-cursor", "event_cursor.through", "events_through"),
    ("membership", "member.name", "/members/0/name"),
    ("membership", "member.data", "/members/0/data"),
    ("group-setting", "group_setting.key", "key"),
];

fn plugin(folder: &Folder, program: &str) -> String {
    let made = log(&["plugin", program]);
    assert!(made.status.success(), "{}", err(&made));
    let path = folder.file(if program == "lnav" { "quorate.json" } else { "quorate.lua" });
    fs::write(&path, made.stdout).unwrap();
    path
}

/// Ports that a live group is given may be other protocols' for tshark; the one of an exported log is not.
const ANY_PORT: &str = "udp.try_heuristic_first:TRUE";
const EXPORTED: &str = "udp.try_heuristic_first:FALSE";

/// What tshark says of a capture: for each packet the values of each field, of which there may be several.
fn dissect(
    ports: &str,
    folder: &Folder,
    capture: &Path,
    filter: &str,
    fields: &[String],
) -> Vec<Vec<Vec<String>>> {
    let script = format!("lua_script:{}", plugin(folder, "wireshark"));
    // Within a dissector that does not end it hears no other signal.
    let mut tshark = Command::new("timeout");
    tshark.args(["--signal=KILL", &(3 * PATIENCE).as_secs().to_string(), "tshark"]);
    tshark.args(["-X", &script, "-o", ports, "-Y", filter, "-r"]).arg(capture);
    tshark.args(["-T", "fields", "-E", "occurrence=a", "-E", "aggregator=;", "-E", "separator=/t"]);
    tshark.args(fields.iter().flat_map(|field| ["-e", field]));
    let told = tshark.output().unwrap();
    assert!(told.status.success() && !err(&told).contains("Lua"), "{}", err(&told));
    let values =
        |cell: &str| cell.split(';').filter(|value| !value.is_empty()).map(str::to_owned).collect();
    out(&told).lines().map(|line| line.split('\t').map(values).collect()).collect()
}

/// Packets with anything that is not as the protocol says.
const ODD: &str = "not quorate or quorate.odd or _ws.malformed or _ws.lua";

fn names() -> Vec<String> {
    let all = HEAD.iter().map(|(name, _)| *name).chain(DETAILS.iter().map(|(_, name, _)| *name));
    all.map(|name| format!("quorate.{name}")).collect()
}

/// A value of `dump` as the dissector prints it.
fn printed(key: &str, value: &Value) -> String {
    match (key, value) {
        ("kind", Value::String(name)) => {
            let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name);
            (kind.unwrap() as u8).to_string()
        }
        ("key", _) => "1".to_owned(),
        ("chain" | "nonce", Value::String(digits)) => format!("0x{digits}"),
        (_, Value::String(text)) => text.clone(),
        (_, other) => other.to_string(),
    }
}

/// A log with every kind of entry that is written, over several segments, with one that no datagram holds.
fn every_kind() -> Log {
    let mut log = Log::new();
    log.start_term(1);
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let member = ListedMember::new(NodeId(3), MemberRole::Voter, 1, "node-0");
    let list = MemberList::of([member.at(at(7000), at(7001), at(7002))]).unwrap();
    log.append(Kind::Membership, list.payload());
    let setting = GroupSetting { key: 1.into(), reserved: 0.into(), value: 1.into() };
    log.append(Kind::GroupSetting, setting.as_bytes());
    log.open_session("desk 7");
    log.command(4, 1, b"buy");
    log.append(
        Kind::CommandBatch,
        &[Log::prefix(4, 2).as_bytes(), &[1, 0, 0, 0, b'x', 0, 0, 0, 0]].concat(),
    );
    log.append(Kind::Timer, TimerFired { id: 8.into(), schedule: 9.into() }.as_bytes());
    log.append(Kind::EventCursor, EventCursor { through: 77.into() }.as_bytes());
    for number in 3..9 {
        log.command(4, number, &vec![b'x'; 10_000 * (number as usize % 5)]);
    }
    // What begins a datagram: in the middle of one, and so near its end that no header has room.
    let magic = [&DATAGRAM_MAGIC.to_le_bytes()[..], &[DATAGRAM_VERSION]].concat();
    log.command(4, 9, &[&magic[..], &[b'x'; 200]].concat());
    log.command(4, 10, &magic);
    log.close_session(4);
    log
}

#[test]
fn every_entry_of_an_exported_log_is_dissected_with_the_values_that_dump_shows() {
    if !installed("tshark") {
        return;
    }
    let (folder, made) = (Folder::new(), every_kind());
    made.write(&folder.0, made.tail.position);
    let path = folder.file("");
    let capture = folder.0.join("log.pcap");
    fs::write(&capture, log(&["export", &path, "--format", "pcap"]).stdout).unwrap();
    let odd = dissect(EXPORTED, &folder, &capture, ODD, &["_ws.expert.message".into()]);
    assert_eq!(odd, Vec::<Vec<Vec<String>>>::new());
    let (entries, _) = lines(&["dump", &path]);
    let kinds: BTreeSet<_> = entries.iter().map(|entry| entry["kind"].as_str().unwrap()).collect();
    assert!(DETAILS.iter().all(|(kind, ..)| kinds.contains(kind)), "{kinds:?}");
    let packets = dissect(
        EXPORTED,
        &folder,
        &capture,
        "quorate.frame.sequence and quorate.frame.kind != 1",
        &names(),
    );
    assert_eq!(packets.len(), entries.len());
    for (packet, entry) in packets.iter().zip(&entries) {
        let (head, details) = packet.split_at(HEAD.len());
        for (found, (_, key)) in head.iter().zip(HEAD) {
            assert_eq!(found, &[printed(key, &entry[key])], "{key} of {entry}");
        }
        let own = details.iter().zip(DETAILS).filter(|(_, (kind, ..))| entry["kind"] == *kind);
        for (found, (_, _, key)) in own {
            let value = entry.pointer(key).unwrap_or(&entry[key]);
            assert_eq!(found, &[printed(key, value)], "{key} of {entry}");
        }
    }
}

/// What passes between the members of a group, and their clients, while this lives.
struct Capture {
    tshark: Child,
    told: PathBuf,
    file: PathBuf,
    /// Sends words to itself, so that they are found in the capture.
    marker: UdpSocket,
}

impl Capture {
    /// None: the host does not let this user look.
    fn start(group: &Group, file: &Path) -> Option<Self> {
        let members = &group.nodes[0].settings.members;
        let marker = UdpSocket::bind("127.0.0.1:0").unwrap();
        let own = marker.local_addr().unwrap();
        let ports = members.iter().flat_map(|member| [member.data, member.control]).chain([own]);
        let ports: Vec<_> = ports.map(|address| format!("udp port {}", address.port())).collect();
        let told = file.with_extension("said");
        let mut tshark = Command::new("tshark");
        tshark.args(["-i", "lo", "-B", "64", "-f", &ports.join(" or "), "-w"]).arg(file);
        let errors = fs::File::create(&told).unwrap();
        let tshark = tshark.stdout(Stdio::null()).stderr(errors).spawn().unwrap();
        let mut capture = Self { tshark, told, file: file.into(), marker };
        if !capture.sees(b"marker") {
            println!("SKIPPED: tshark cannot look at lo: {}", capture.said());
            return None;
        }
        Some(capture)
    }

    /// Waits until the capture has this word, and so all that was sent before it. False: tshark has ended.
    fn sees(&mut self, word: &[u8]) -> bool {
        let deadline = Instant::now() + PATIENCE;
        let own = self.marker.local_addr().unwrap();
        while !fs::read(&self.file)
            .is_ok_and(|bytes| bytes.windows(word.len()).any(|at| at == word))
        {
            if self.tshark.try_wait().unwrap().is_some() {
                return false;
            }
            assert!(Instant::now() < deadline, "{}", self.said());
            self.marker.send_to(word, own).unwrap();
            sleep(Duration::from_millis(50));
        }
        true
    }

    fn said(&self) -> String {
        fs::read_to_string(&self.told).unwrap()
    }

    /// Ends it; returns whether it saw everything.
    fn end(mut self) -> bool {
        assert!(self.sees(b"last marker"), "{}", self.said());
        send_signal(self.tshark.id(), "INT");
        self.tshark.wait().unwrap();
        !self.said().contains("dropped")
    }
}

#[test]
fn everything_that_a_live_group_says_is_dissected_and_its_entries_are_those_of_the_log() {
    if !installed("tshark") {
        return;
    }
    let folder = Folder::new();
    let set = [SMALL, &["transport.kind=unicast", "faults.loss=0.05"]].concat();
    let group = Group::found_unencrypted(3, "echo", &set);
    let file = folder.0.join("live.pcap");
    let Some(capture) = Capture::start(&group, &file) else { return };
    let mut group = group.start_all();
    let mut caller = group.client("one");
    group.load(&mut caller, 300, 100);
    group.load(&mut caller, 10, 4000);
    fs::write(folder.0.join("question"), "hello\n").unwrap();
    let asked = group.run(1, "query", &["--node", "1", "--input", &folder.file("question")]);
    assert!(asked.status.success(), "{}", err(&asked));
    group.settle();
    group.stop_all();
    let whole = capture.end();
    let marker = "frame contains \"marker\"";
    let odd = dissect(
        ANY_PORT,
        &folder,
        &file,
        &format!("({ODD}) and not {marker}"),
        &["_ws.expert.message".into()],
    );
    assert_eq!(odd, Vec::<Vec<Vec<String>>>::new());

    let tags = dissect(
        ANY_PORT,
        &folder,
        &file,
        "quorate",
        &["quorate.tag", "quorate.control_tag.tag"].map(str::to_owned),
    );
    assert!(tags.iter().all(|tag| tag.iter().any(|tag| !tag.is_empty())), "each has one");

    let kinds = ["quorate.kind", "quorate.control.kind"].map(str::to_owned);
    let mut seen = [BTreeSet::new(), BTreeSet::new()];
    for packet in dissect(ANY_PORT, &folder, &file, "quorate", &kinds) {
        for (seen, found) in seen.iter_mut().zip(packet) {
            seen.extend(found.iter().map(|kind| kind.parse::<u8>().unwrap()));
        }
    }
    // Data, heartbeat, NAK, status, match request and answer, hello, welcome, local query and answer; of an election all but
    // what only a hand-over says.
    let [stream, control] = seen;
    assert!(
        [1, 2, 3, 4, 6, 7, 8, 9, 12, 13].iter().all(|kind| stream.contains(kind)),
        "{stream:?}"
    );
    assert!((1..=8).all(|kind| control.contains(&kind)), "{control:?}");

    let (entries, _) = lines(&["dump", group.data(0).to_str().unwrap(), "--uncommitted"]);
    let by_position: BTreeMap<_, _> =
        entries.iter().map(|entry| (entry["position"].to_string(), entry)).collect();
    let mut shown = BTreeSet::new();
    for packet in dissect(ANY_PORT, &folder, &file, "quorate.frame.kind != 1", &names()) {
        for (at, position) in packet[0].iter().enumerate() {
            let Some(entry) = by_position.get(position) else { continue };
            shown.insert(position.clone());
            for (found, (_, key)) in packet.iter().zip(HEAD) {
                assert_eq!(found[at], printed(key, &entry[key]), "{key} of {entry}");
            }
        }
    }
    assert!(!whole || shown.len() == entries.len(), "{} of {}", shown.len(), entries.len());
    println!("{} entries on the wire, of {}", shown.len(), entries.len());
    assert!(shown.len() > entries.len() / 2);
}

#[test]
fn lnav_reads_events_and_entries() {
    if !installed("lnav") {
        return;
    }
    let (folder, made) = (Folder::new(), Log::with_commands(30));
    made.write(&folder.0, made.tail.position);
    let events = folder.file("events.jsonl");
    fs::write(
        &events,
        r#"{"time":"2026-11-22T09:00:00.500000000Z","node":2,"code":"Q-1107","text":"the disk is full"}
{"time":"2026-11-22T09:00:01.250000000Z","node":2,"code":"Q-1190","text":"stopped"}
"#,
    )
    .unwrap();
    let dumped = folder.file("dump.jsonl");
    fs::write(&dumped, log(&["dump", &folder.file(""), "--json"]).stdout).unwrap();
    let format = plugin(&folder, "lnav");
    let lnav = |args: &[&str]| {
        let told = Command::new("lnav").args(args).env("HOME", &folder.0).output().unwrap();
        assert!(told.status.success(), "{}", err(&told));
        out(&told)
    };
    lnav(&["-i", &format]);
    let ask =
        |question: &str, file: &str| lnav(&["-n", "-c", question, "-c", ":write-csv-to -", file]);
    let found =
        ask(";select log_time, log_level, node, code, log_body from quorate_events", &events);
    let rows: Vec<_> = found.lines().skip(1).collect();
    let first = "2026-11-22 09:00:00.500,fatal,2,Q-1107,the disk is full";
    assert_eq!(rows, [first, "2026-11-22 09:00:01.250,info,2,Q-1190,stopped"]);
    let found = ask(";select count(*), max(sequence), max(session) from quorate_entries", &dumped);
    assert_eq!(found.lines().nth(1), Some("32,32,2"), "{found}");
}
