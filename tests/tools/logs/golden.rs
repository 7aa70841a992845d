//! What the verbs of `quorate-log` print, for people and for programs, word for word: on a whole log, and on one for each row of
//! the recovery table. (A medium that gives an error, `unreadable`, cannot be made of files.)
//!
//! `QUORATE_BLESS=1 cargo test --test tools golden::` writes `tests/golden/log/`; what changed is then seen in the difference.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use quorate::frame::controls::Who;
use quorate::frame::locations::{
    AssignmentRecord, Body, LocationRecord, ModuleRecord, Ordered, Record, SystemRecord, Text,
};
use quorate::frame::{Kind, Predecessor};
use quorate::io::disk::files::{FileDisk, boot_id};
use quorate::journal::segment::sync_marker::Seal;
use quorate::journal::segment_name;
use quorate::journal::state::node_state::{
    BootId, NodeState, NodeStateStore, StartInput, Truncation,
};
use quorate::link::SharedPage;
use quorate::types::{
    Chain, Commit, CutEpoch, Incarnation, Leadership, NodeId, Position, Sequence,
};
use zerocopy::FromZeros;

use crate::log_files::program::{code, err, log, out, verbs};
use crate::log_files::{Folder, GROUP, Log, NINE, SEGMENT, live, offset};

const FIRST: &str = "0000000000000000.qlog";
const SECOND: &str = "0000000000010000.qlog";

/// What is asked of the whole log; `NEW` is a file that is not there.
const WHOLE: &[&[&str]] = &[
    &["info"],
    &["ls"],
    &["dump", "-n", "4"],
    &["tail", "-n", "2"],
    &["get", "5"],
    &["find", "--sequence", "5"],
    &["grep", "command 1[01]$"],
    &["gaps", "--over", "1us", "--sequence", "1..4"],
    &["hash", "--every", "300"],
    &["diff", "."],
    &["sessions"],
    &["terms"],
    &["snapshots"],
    &["schema"],
    &["members"],
    &["trace", "5"],
    &["latency"],
    &["retention", "--size", "1"],
    &["export", "-n", "2"],
    &["export", "--format", "csv", "-n", "2"],
    &["slice", "NEW", "--sequence", "5..8"],
    &["replay", "--service", "echo", "--sequence", "5..8", "--replies"],
    &["tui", "--keys", "s7<enter><enter>", "--size", "80x20"],
    &["repair"],
    &["index"],
    &["truncate", "--after", "5", "--below-commit"],
    &["verify"],
    &["stats"],
    &["loss"],
];
/// A row of the table, and what makes its directory.
type Row<'a> = (&'a str, &'a dyn Fn(&Folder));

/// What these print is for other programs, and is tried with them.
const FOR_PROGRAMS: &[&str] = &["plugin", "completions", "man"];

#[test]
fn every_subcommand_has_golden_output() {
    let calls: Vec<_> = WHOLE.iter().chain(BESIDE).map(|call| call[0]).collect();
    for verb in verbs().iter().map(|verb| &**verb).filter(|verb| !FOR_PROGRAMS.contains(verb)) {
        assert!(calls.contains(&verb), "{verb}");
    }
}

/// What is asked of each damaged one.
const DAMAGED: &[&[&str]] =
    &[&["repair"], &["verify", "--uncommitted"], &["tail", "-n", "2", "--uncommitted"]];

/// Runs a verb in both forms; what differs from run to run has a name.
fn ask(text: &mut String, folder: &Folder, call: &[&str]) {
    let elsewhere = Folder::new();
    let new = elsewhere.file("new.qlog");
    let path = folder.0.to_str().unwrap();
    let lines = folder.file("log.jsonl");
    let verb = crate::logs::all::words(call[0]);
    let target = if call[0] == "import" { &*lines } else { path };
    for form in [&[][..], &["--json"]] {
        let more: Vec<_> = call[1..]
            .iter()
            .map(|word| match *word {
                "NEW" => &*new,
                "." => path,
                word => word,
            })
            .collect();
        let output = log(&[&verb[..], &[target], &more[..], form].concat());
        let _ = fs::remove_file(&new).or_else(|_| fs::remove_dir_all(&new));
        writeln!(
            text,
            "$ quorate-log {} DIR {}",
            verb.join(" "),
            [&call[1..], form].concat().join(" ")
        )
        .unwrap();
        text.push_str(&out(&output));
        for line in err(&output).lines() {
            writeln!(text, "stderr: {line}").unwrap();
        }
        writeln!(text, "exit {}\n", code(&output)).unwrap();
    }
    *text = without_hashes(&text.replace(path, "DIR").replace(&new, "NEW"));
}

/// Fingerprints of a state change with what belongs to a state, and are compared elsewhere.
fn without_hashes(text: &str) -> String {
    let mut parts = text.split("state_hash");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        let digits = part.find(|letter: char| letter.is_ascii_hexdigit()).unwrap_or(0);
        let (front, behind) = part.split_at(digits);
        let is_hash =
            behind.get(..16).is_some_and(|hash| hash.bytes().all(|b| b.is_ascii_hexdigit()));
        let behind = if is_hash { format!("HASH{}", &behind[16..]) } else { behind.to_owned() };
        format!("{text}state_hash{front}{behind}")
    })
}

fn compare(name: &str, text: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/log").join(name);
    let golden = fs::read_to_string(&path).unwrap_or_default();
    if golden != text && std::env::var_os("QUORATE_BLESS").is_some() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        return;
    }
    let differs = golden.lines().zip(text.lines()).find(|(golden, now)| golden != now);
    assert!(golden == text, "{name}: {differs:?}; QUORATE_BLESS=1 writes it anew");
}

#[test]
fn intact_log_matches_golden_output() {
    let (folder, made) = (Folder::new(), Log::with_commands(700));
    made.write(&folder.0, made.tail.position);
    let mut text = String::new();
    for call in WHOLE {
        ask(&mut text, &folder, call);
    }
    compare("whole.txt", &text);
}

/// What a node shares, told its operators and knows of its locations.
const BESIDE: &[&[&str]] = &[
    &["counters"],
    &["slow"],
    &["events"],
    &["events", "--code", "Q-1190", "-r", "-n", "1"],
    &["events", "--since", "2026-11-22T09:00:00.003Z", "--entries=command,location"],
    &["locations"],
    &["locations", "--sequence", "7"],
    &["locations", "--time", "2026-11-22T09:00:00.003Z"],
    &["dump", "--kind", "command", "--decoder", "sed -u 's/^/bytes /'"],
    &["dump", "--kind", "command", "-x", "-n", "1"],
    &["import", "NEW"],
    &["streams", "--verify"],
    &["messages", "commands"],
];

/// A location, a system and a module, and then the group takes the location.
fn put_locations(made: &mut Log) {
    let text = "london";
    let mut put = |id: &str, after: u64, body: &Body<'_>| {
        let by = Who::new(b"ann");
        let ordered = Ordered { after: Sequence(after), by, ..Ordered::default() };
        let record = Record::new(Text::new(id).unwrap(), ordered, body).unwrap();
        made.append(Kind::Location, record.payload());
        made.tail.sequence.0
    };
    let mut location = LocationRecord::new_zeroed();
    location.name = Text::new("London, 3rd floor").unwrap();
    let at = put(text, 0, &Body::Location(&location));
    let system = SystemRecord {
        name: Text::new("Room 1").unwrap(),
        description: Text::default(),
        location: Text::new(text).unwrap(),
    };
    put("room-1", 0, &Body::System(&system));
    let module = ModuleRecord {
        system: Text::new("room-1").unwrap(),
        name: Text::new("Display").unwrap(),
        address: Text::new("10.0.0.9:23").unwrap(),
        driver: Text::default(),
        index: 1.into(),
        stage: 1,
        stopped: 0,
        always: 0,
        reserved: [0; 3],
    };
    put("screen", 0, &Body::Module(&module));
    let (epoch, owner) = (at.into(), 2);
    let has = AssignmentRecord { epoch, offered: epoch, owner, ..Default::default() };
    put(text, at, &Body::Assignment(&has));
}

#[test]
fn side_files_and_locations_match_golden_output() {
    let (folder, mut made) = (Folder::new(), Log::with_commands(3));
    put_locations(&mut made);
    let page = live(&folder.0, &made, made.tail.position);
    let words = page.words();
    for (word, value) in [
        (&words.started, NINE),
        (&words.time, NINE + 5_000_000_000),
        (&words.role, 2),
        (&words.leader, 1),
        (&words.term, 1),
        (&words.followers[0].received, 640),
        (&words.followers[0].node, 2),
        (&words.events[0].first, NINE + 1_000_000_000),
        (&words.events[0].last, NINE + 4_000_000_000),
        (&words.events[0].count, 2),
        (&words.events[0].code, 1190),
    ] {
        word.store(value, Ordering::Release);
    }
    let events = r#"{"time":"2026-11-22T09:00:00.003500000Z","node":2,"code":"Q-1107","text":"Q-1107 the disk is full"}
{"time":"2026-11-22T09:00:01.250000000Z","node":2,"code":"Q-1190","text":"Q-1190 stopped"}
"#;
    fs::write(folder.0.join("events.jsonl"), events).unwrap();
    let exported = log(&["export", &folder.file(""), "--kind", "command,term-start,session-open"]);
    fs::write(folder.0.join("log.jsonl"), exported.stdout).unwrap();
    let mut text = String::new();
    for call in BESIDE {
        ask(&mut text, &folder, call);
    }
    let process = std::process::id().to_string();
    let text = text.replace(&format!("process     {process}"), "process     PROCESS");
    let text = text.replace(&format!("\"process\":{process}"), "\"process\":PROCESS");
    compare("beside.txt", &text);
}

fn put_seal(folder: &Folder, name: &str, certain: Predecessor) {
    let known_commit = Commit(Position(0));
    let seal = Seal { number: 9, epoch: CutEpoch(0), certain, claimed: certain, known_commit };
    folder.change(name, |file| {
        file[seal.offset()..][..512].copy_from_slice(&seal.encode(GROUP));
    });
}

/// A node state of this boot, whose hot tier was number 1.
fn put_state(folder: &Path, boot_id: BootId, truncation: Option<Truncation>) {
    let disk = FileDisk::open(folder).unwrap();
    let store = NodeStateStore::open(&disk, GROUP, NodeId(0)).unwrap();
    let input = StartInput {
        boot_id,
        hot_tier_id: 1,
        hot_whole: true,
        promise_lost: false,
        tail: Position(0),
        first_incarnation: Incarnation(1),
    };
    let mut state = NodeState::start(None, GROUP, NodeId(0), input).state;
    state.found(Leadership::default()).unwrap();
    if let Some(truncation) = truncation {
        state.truncate(truncation).unwrap();
    }
    store.record_start(&disk, &state).unwrap();
}

/// A hot tier in the data directory with the segments of a log.
fn put_tier(folder: &Folder, made: &Log) -> PathBuf {
    let data = folder.0.canonicalize().unwrap();
    let tier = data.join("hot");
    fs::create_dir(&tier).unwrap();
    made.write(&tier, Position(0));
    fs::write(tier.join("hot.id"), "0000000000000001\n").unwrap();
    let told = format!("{}\n{}\n", tier.display(), data.display());
    fs::write(data.join("hot.path"), told).unwrap();
    put_state(&folder.0, boot_id().unwrap(), None);
    tier
}

#[test]
fn recovery_cases_match_golden_output() {
    // The log ends in its second segment; `more` is the same log, further on.
    let (made, more) = (Log::with_commands(690), Log::with_commands(700));
    let end = made.tail;
    assert!(end.position.0 > SEGMENT && more.before(end.sequence.0 + 1) == end);
    let next = offset(end.position);
    let rows: &[Row<'_>] = &[
        ("end", &|folder| made.write(&folder.0, end.position)),
        ("hole", &|folder| {
            made.write(&folder.0, end.position);
            folder.change(SECOND, |file| file[next + 500] = 1);
        }),
        ("bad-frame", &|folder| {
            more.write_sealed(&folder.0, end, end, end.position);
            folder.change(SECOND, |file| file[next + 40] ^= 1);
        }),
        ("bad-frame-below-certain", &|folder| {
            more.write(&folder.0, more.tail.position);
            folder.change(SECOND, |file| file[next + 40] ^= 1);
        }),
        ("missing", &|folder| {
            made.write_sealed(&folder.0, end, more.tail, end.position);
            folder.change(SECOND, |file| file.truncate(next + 10));
        }),
        ("other-history", &|folder| {
            more.write_sealed(&folder.0, made.before(9), made.before(9), Position(0));
            let mut header = more.header(1);
            header.before.chain = Chain(99);
            folder.change(SECOND, |file| file[..512].copy_from_slice(&header.encode()[..512]));
        }),
        ("not-the-sealed-log", &|folder| {
            let other = Predecessor { chain: Chain(99), ..end };
            more.write_sealed(&folder.0, other, other, Position(0));
        }),
        ("hot-end", &|folder| {
            let durable = Log::with_commands(600);
            durable.write(&folder.0, durable.tail.position);
            put_tier(folder, &made);
        }),
        ("hot-bad-frame", &|folder| {
            let durable = Log::with_commands(600);
            durable.write(&folder.0, durable.tail.position);
            let tier = put_tier(folder, &made);
            let mut file = fs::read(tier.join(SECOND)).unwrap();
            file[next..next + 4].copy_from_slice(&96_u32.to_le_bytes());
            fs::write(tier.join(SECOND), file).unwrap();
        }),
        ("hot-missing", &|folder| {
            let durable = Log::with_commands(600);
            durable.write(&folder.0, durable.tail.position);
            fs::remove_file(put_tier(folder, &made).join(SECOND)).unwrap();
        }),
        ("cut-recorded", &|folder| {
            more.write(&folder.0, end.position);
            put_state(&folder.0, BootId([7; 16]), Some(Truncation { at: end, epoch: CutEpoch(1) }));
        }),
        ("seals-lost", &|folder| {
            more.write(&folder.0, Position(0));
            put_seal(folder, FIRST, made.before(9));
            folder.change(SECOND, |file| {
                file[1024 + 500..1024 + 520].fill(7);
                file[next + 40] ^= 1;
            });
        }),
    ];
    for (row, make) in rows {
        let folder = Folder::new();
        make(&folder);
        let mut text = String::new();
        for call in DAMAGED {
            ask(&mut text, &folder, call);
        }
        let finding = row.trim_end_matches("-below-certain");
        assert!(text.contains(finding), "{row}: {text}");
        compare(&format!("{row}.txt"), &text);
        assert_eq!(segment_name(Position(SEGMENT)), SECOND);
    }
}
