//! What clients see of the work that a node does beside theirs: a snapshot of a large state that is taken, and a follower that
//! was away and takes what it missed; and of people who look into its log with `quorate-log`.
//!
//! Three nodes on this host (this program as processes, with a service whose state is `--state-megabytes`) and a client that
//! sends `--rate` commands a second, each stamped with its intended time. In each of `--rounds` it is watched for `--seconds`
//! while nothing else goes on (calm), while `tail -f`, `tui` and `verify --jobs 1` are at the leader's log, one after the other
//! and then all at once (readers; `verify` begins anew whenever it is done), while the leader takes a snapshot, while all nodes
//! take one at once, while a backup of the leader is taken at its default pace, and while a follower that was stopped for
//! `--megabytes` of log catches up, which is sent by another client, at full speed, while nobody watches. So much is sent before
//! the first round, too. Ratios are medians over the rounds, each to the calm of the same round. `--kinds verify,readers` plays
//! only these, and calm. `--set KEY=VALUE` changes the group's settings; the folder is the temporary one (`TMPDIR`).
//! The kind `launch` is the quarter of a second in which readers start, which they cannot give way in; where it is not played,
//! that is part of their time. With it, rounds can be many and short, as a machine needs them whose speed drifts.
//! The kind `again` is a second calm time: its ratios are what the machine alone makes of them. The kind `away`, beside
//! `catch-up`, is the time before that follower starts: what the disk still has to do for the log that was just written.
//! The kind `start` is the time until it answers: without snapshots it replays all of its own log, at no pace, and on the CPUs
//! and the disk that it shares with the others here.
//!
//! Informs only: the exit code is 0 whatever the figures are.
#![allow(clippy::unwrap_used)] // what cannot be measured is not worth going on for

#[allow(dead_code)]
#[path = "../tools/bench/distribution.rs"]
mod distribution;
#[path = "../tests/support/group.rs"]
mod group;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use distribution::{Distribution, PERCENTILES, Percentile, Unit, ratio};
use group::{Group, err};
use quorate::client::{Outcome, Refusal, Request};
use quorate::io::clock::SystemClock;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::io::process::die_with_parent;
use quorate::runtime::config::ConfigBuilder;
use quorate::runtime::{ConnectOptions, Engine, UdpClient, ask};
use quorate::service::{Context, Rejection, Reply, Service};
use quorate::types::{ClientSequence, Nanos};
use serde_json::Value;

const NODES: u16 = 3;
/// Bytes of a command that is watched, and of one that makes the log long.
const COMMAND_BYTES: usize = 32;
const BULK_BYTES: usize = 16 * 1024;
/// How long anything may take.
const PATIENCE: Duration = Duration::from_secs(600);
const LOOK: Duration = Duration::from_millis(20);
/// Between two looks at a node. While clients are watched it is not asked for its status: that takes a millisecond of CPU,
/// which a calm time is spared.
const ASK: Duration = Duration::from_millis(250);
/// Between two windows, not watched.
const REST: Duration = Duration::from_millis(500);
/// The fewest commands that have a p99.
const STRETCH: usize = 1_000;
/// Bytes that a snapshot writes and reads at a time.
const PIECE_WORDS: usize = 8 * 1024;

/// Many words, of which each command changes one.
#[derive(Clone)]
struct Words {
    all: Vec<u64>,
    hash: u64,
    undo: Vec<(usize, u64)>,
}

impl Words {
    fn new(megabytes: usize) -> Self {
        let all: Vec<u64> = (0..megabytes as u64 * (1 << 17)).map(mix).collect();
        Self { hash: 0, all, undo: Vec::with_capacity(64) }
    }

    fn set(&mut self, at: usize, word: u64) {
        self.hash ^= mix(self.all[at] ^ at as u64) ^ mix(word ^ at as u64);
        self.all[at] = word;
    }
}

/// Spreads the bits of a word (the finalizer of `MurmurHash3`).
const fn mix(word: u64) -> u64 {
    let word = (word ^ (word >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let word = (word ^ (word >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    word ^ (word >> 33)
}

impl Service for Words {
    fn name(&self) -> &'static str {
        "words"
    }
    fn begin(&mut self) {
        self.undo.clear();
    }
    fn keep(&mut self) {
        self.undo.clear();
    }
    fn roll_back(&mut self) {
        while let Some((at, word)) = self.undo.pop() {
            self.set(at, word);
        }
    }
    fn apply(
        &mut self,
        _context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let number = command.first_chunk().map_or(0, |&bytes| u64::from_le_bytes(bytes));
        let at = (mix(number) % self.all.len() as u64) as usize;
        self.undo.push((at, self.all[at]));
        self.set(at, number);
        reply.write(&number.to_le_bytes())
    }
    fn query(&self, _request: &[u8], _reply: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        writer.write_all(&self.hash.to_le_bytes())?;
        let mut bytes = Vec::with_capacity(8 * PIECE_WORDS);
        for piece in self.all.chunks(PIECE_WORDS) {
            bytes.clear();
            bytes.extend(piece.iter().flat_map(|word| word.to_le_bytes()));
            writer.write_all(&bytes)?;
        }
        Ok(())
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let mut word = [0; 8];
        reader.read_exact(&mut word)?;
        self.hash = u64::from_le_bytes(word);
        let mut bytes = vec![0; 8 * PIECE_WORDS];
        for piece in self.all.chunks_mut(PIECE_WORDS) {
            let bytes = &mut bytes[..8 * piece.len()];
            reader.read_exact(bytes)?;
            for (word, bytes) in piece.iter_mut().zip(bytes.as_chunks().0) {
                *word = u64::from_le_bytes(*bytes);
            }
        }
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.hash
    }
}

/// What the client is watched through. Window 0 is not.
#[derive(Default)]
struct Watch {
    window: AtomicUsize,
    over: AtomicBool,
    /// Of each window: the latencies in their order, ns.
    windows: Mutex<Vec<Vec<u64>>>,
}

impl Watch {
    fn record(&self, ns: u64) {
        let window = self.window.load(Ordering::Acquire);
        if window > 0 {
            let mut windows = self.windows.lock().unwrap();
            while windows.len() < window {
                windows.push(Vec::new());
            }
            windows[window - 1].push(ns);
        }
    }
}

/// Ends the watch with the measuring, also with one that fails.
struct Measuring<'a>(&'a Watch);

impl Drop for Measuring<'_> {
    fn drop(&mut self) {
        self.0.over.store(true, Ordering::Release);
    }
}

/// Sends until the watch is over; from the intended time on each answer is late.
fn send(options: ConnectOptions, rate: u64, watch: &Watch) {
    let mut client = UdpClient::new(options).unwrap();
    client.set_shared_memory(false);
    client.connect(PATIENCE.as_nanos() as u64).unwrap();
    let (start, mut sent) = (client.now(), 0);
    let mut waiting: VecDeque<(ClientSequence, Nanos)> = VecDeque::new();
    while !watch.over.load(Ordering::Acquire) {
        let now = client.now();
        let due = start.plus((u128::from(sent) * 1_000_000_000 / u128::from(rate)) as u64);
        if now >= due {
            match client.client.send(&command(sent, COMMAND_BYTES)) {
                Ok(number) => {
                    waiting.push_back((number, due));
                    sent += 1;
                    client.client.flush(now);
                    continue;
                }
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => panic!("{refusal}"),
                Err(_) => {}
            }
        }
        let wait_ns = due.since(now).clamp(1, 100 * Nanos::MICROSECOND);
        client.turn_within(wait_ns, |answer| {
            let Request::Command(number) = answer.request else { return };
            assert_eq!(answer.outcome, Outcome::Applied);
            let (first, intended) = waiting.pop_front().unwrap();
            assert_eq!(first, number, "answers come in order");
            watch.record(SystemClock.now().since(intended));
        });
    }
    client.close(Nanos::SECOND);
}

fn command(number: u64, bytes: usize) -> Vec<u8> {
    let mut command = vec![0; bytes];
    command[..8].copy_from_slice(&number.to_le_bytes());
    command
}

/// The nodes' processes. Dropping them ends them.
struct Nodes {
    group: Group,
    processes: Vec<Option<Child>>,
    state_megabytes: u64,
}

impl Nodes {
    fn start(&mut self, node: usize) {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("--node").arg(&self.group.nodes[node].file);
        command.args(["--parent", &std::process::id().to_string()]);
        command.args(["--state-megabytes", &self.state_megabytes.to_string()]);
        self.processes[node] = Some(command.stdin(Stdio::null()).spawn().unwrap());
    }

    fn kill(&mut self, node: usize) {
        let mut process = self.processes[node].take().unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Node that leads, once there is one and all that run follow it or lead.
    fn leader(&self) -> usize {
        let mut leader = None;
        wait("the group is whole", || {
            let roles: Vec<_> = (0..self.processes.len())
                .filter(|node| self.processes[*node].is_some())
                .map(|node| (node, self.group.status(node).map(|status| status["role"].clone())))
                .collect();
            leader = roles.iter().find(|(_, role)| *role == Some("leader".into())).map(|it| it.0);
            roles.iter().all(|(_, role)| role.is_some() && *role != Some("none".into()))
        });
        leader.unwrap_or_else(|| self.leader())
    }

    /// Has these nodes take a snapshot; returns when all have.
    fn snapshot(&self, nodes: &[usize]) {
        let taken = |node: usize| {
            let events = self.group.events(node);
            assert!(!events.contains("Q-1132"), "{events}");
            events.matches("Q-1130").count()
        };
        let before: Vec<_> = nodes.iter().map(|&node| (node, taken(node))).collect();
        for &node in nodes {
            ask(&self.group.nodes[node].settings.node.admin_socket, "snapshot").unwrap();
        }
        wait("the snapshots are taken", || before.iter().all(|&(node, count)| taken(node) > count));
    }

    fn backup(&self, node: usize, to: &Path) {
        let done = self.group.run(node, "backup", &["--to", to.to_str().unwrap()]);
        assert!(done.status.success(), "{}", err(&done));
    }

    /// Makes the log longer by so much.
    fn load(&self, megabytes: u64) {
        let options = ConnectOptions::of(&self.group.nodes[0].settings, "load");
        let mut client = UdpClient::new(options).unwrap();
        client.set_shared_memory(false);
        client.connect(PATIENCE.as_nanos() as u64).unwrap();
        let (all, until) = (megabytes * (1 << 20) / BULK_BYTES as u64, Instant::now() + PATIENCE);
        let (mut sent, mut answered) = (0, 0);
        while answered < all {
            assert!(Instant::now() < until, "the log does not get longer: {answered} of {all}");
            while sent < all && client.client.send(&command(sent, BULK_BYTES)).is_ok() {
                sent += 1;
            }
            let now = client.now();
            client.client.flush(now);
            client.turn_within(100_000, |answer| {
                answered += u64::from(matches!(answer.request, Request::Command(_)));
            });
        }
        client.close(Nanos::SECOND);
    }
}

/// A program at a node's log. Dropping it ends it.
struct Reader<'a> {
    verb: &'a str,
    path: &'a Path,
    process: Child,
    is_started: bool,
}

impl<'a> Reader<'a> {
    /// As a person has it before the command is entered: a shell in a login session of its own, which the scheduler gives a
    /// share of its own. `tui` wants a terminal besides, and one that somebody reads.
    fn ready(verb: &'a str, path: &'a Path) -> Self {
        let tool = env!("CARGO_BIN_EXE_quorate-log");
        let line = format!("read _; exec {tool} {verb} {}", path.display());
        let mut command = Command::new(if verb == "tui" { "script" } else { "setsid" });
        match verb {
            "tail" => command.args(["sh", "-c", &format!("{line} -f")]),
            "verify" => command.args(["sh", "-c", &format!("{line} --jobs 1")]),
            _ => command.args(["-qec", &format!("stty rows 50 cols 160; {line}"), "/dev/null"]),
        };
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { verb, path, process: command.spawn().unwrap(), is_started: false }
    }

    /// `tui` is told to follow.
    fn start(&mut self) {
        if !std::mem::replace(&mut self.is_started, true) {
            self.press(b"\nf").unwrap();
        }
    }

    fn press(&mut self, keys: &[u8]) -> io::Result<()> {
        self.process.stdin.as_mut().unwrap().write_all(keys)
    }

    /// `verify` comes to an end; the others do not before they are ended.
    fn go_on(&mut self) {
        if let Some(ended) = self.process.try_wait().unwrap() {
            assert!(self.verb == "verify" && ended.success(), "{}: {ended}", self.verb);
            *self = Self::ready(self.verb, self.path);
            self.start();
        }
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        // Without its terminal `tui` would go on for a moment, into the next calm time.
        if self.verb == "tui" && self.press(b"q").is_ok() {
            let until = Instant::now() + PATIENCE;
            while matches!(self.process.try_wait(), Ok(None)) && Instant::now() < until {
                thread::sleep(LOOK);
            }
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn read_for(time: Duration, readers: &mut [Reader<'_>]) {
    let until = Instant::now() + time;
    readers.iter_mut().for_each(Reader::start);
    while Instant::now() < until {
        thread::sleep(ASK); // this thread does not give way, and in a calm time it sleeps
        readers.iter_mut().for_each(Reader::go_on);
    }
}

fn wait(what: &str, mut is_so: impl FnMut() -> bool) {
    let until = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < until, "waited for: {what}");
        thread::sleep(ASK);
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in 0..self.processes.len() {
            if self.processes[node].is_some() {
                self.kill(node);
            }
        }
    }
}

/// What it takes; the last one is `cargo bench`'s.
const FLAGS: [&str; 10] = [
    "--kinds",
    "--state-megabytes",
    "--rate",
    "--rounds",
    "--seconds",
    "--megabytes",
    "--set",
    "--node",
    "--parent",
    "--bench",
];
const KINDS: [&str; 13] = [
    "calm",
    "launch",
    "tail",
    "tui",
    "verify",
    "readers",
    "again",
    "snapshot",
    "snapshots",
    "backup",
    "away",
    "start",
    "catch-up",
];

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let unknown =
        |argument: &&String| argument.starts_with("--") && !FLAGS.contains(&argument.as_str());
    if let Some(argument) = arguments.iter().find(unknown) {
        eprintln!("{argument}: not one of {}", FLAGS.join(" "));
        std::process::exit(2);
    }
    let values = |name: &str| -> Vec<String> {
        let named = |pair: &&[String]| pair[0] == name;
        arguments.windows(2).filter(named).map(|pair| pair[1].clone()).collect()
    };
    let number = |name: &str, default: u64| {
        values(name).first().map_or(default, |text| text.parse().unwrap())
    };
    let state_megabytes = number("--state-megabytes", 1024);
    if let Some(file) = values("--node").first() {
        return run_node(Path::new(file), state_megabytes, number("--parent", 0));
    }
    let (rate, rounds) = (number("--rate", 1_000), number("--rounds", 3));
    let (seconds, megabytes) = (number("--seconds", 20), number("--megabytes", 1024));
    let kinds = values("--kinds");
    let kinds = kinds.first().map_or_else(|| KINDS.join(","), |kinds| format!("calm,{kinds}"));
    let kinds: Vec<&str> = kinds.split(',').collect();
    if let Some(kind) = kinds.iter().find(|kind| !KINDS.contains(kind)) {
        eprintln!("{kind}: not one of {}", KINDS.join(" "));
        std::process::exit(2);
    }
    let set = values("--set");
    // Snapshots are taken where they are watched, and at no other time.
    let set: Vec<&str> = ["snapshot.interval_bytes=64GiB"]
        .into_iter()
        .chain(set.iter().map(String::as_str))
        .collect();
    let group = Group::found(NODES, "echo", &set);
    let mut nodes = Nodes { group, processes: vec![None, None, None], state_megabytes };
    (0..usize::from(NODES)).for_each(|node| nodes.start(node));
    nodes.leader();
    nodes.load(megabytes);
    thread::sleep(Duration::from_secs(seconds)); // the disk is not calm at once
    let (options, watch) =
        (ConnectOptions::of(&nodes.group.nodes[0].settings, "watched"), Watch::default());
    let (mut catch_ups, mut cycles) = (Vec::new(), [Cycles::default(); KINDS.len()]);
    thread::scope(|scope| {
        scope.spawn(|| send(options, rate, &watch));
        let _measuring = Measuring(&watch);
        for round in 0..rounds as usize {
            let plan = Plan { round, seconds, megabytes, kinds: &kinds };
            catch_ups.extend(play(&mut nodes, &watch, plan, &mut cycles));
        }
    });
    println!(
        "a state of {state_megabytes} MiB, {rate} commands of {COMMAND_BYTES} bytes a second, {rounds} rounds; us from the \
         intended time"
    );
    let windows = watch.windows.into_inner().unwrap();
    report(&windows.iter().map(|all| distribution_of(all)).collect::<Vec<_>>(), rounds as usize);
    report_spread(&windows);
    println!(
        "the leader's core: duty cycles in all, over 0.1 ms, over 1 ms; the longest since it started, at the end"
    );
    for (kind, cycles) in KINDS.iter().zip(cycles).filter(|(_, cycles)| cycles.all > 0) {
        let Cycles { all, over_100us, over_1ms, longest_ns } = cycles;
        println!("{kind:>10} {all:>12} {over_100us:>9} {over_1ms:>9} {:>9} us", longest_ns / 1_000);
    }
    if !catch_ups.is_empty() {
        println!("catching up: {}", catch_ups.join("; "));
    }
}

/// What the leader's core says of its duty cycles.
#[derive(Clone, Copy, Default)]
struct Cycles {
    all: u64,
    over_100us: u64,
    over_1ms: u64,
    longest_ns: u64,
}

impl Cycles {
    fn of(status: &Value) -> Self {
        let word = |name: &str| status["threads"][0][name].as_u64().unwrap();
        Self {
            all: word("cycles"),
            over_100us: word("over_100us"),
            over_1ms: word("over_1ms"),
            longest_ns: word("longest_ns"),
        }
    }

    fn add(&mut self, before: Self, after: Self) {
        self.all += after.all - before.all;
        self.over_100us += after.over_100us - before.over_100us;
        self.over_1ms += after.over_1ms - before.over_1ms;
        self.longest_ns = self.longest_ns.max(after.longest_ns);
    }
}

/// What is played in a round.
#[derive(Clone, Copy)]
struct Plan<'a> {
    round: usize,
    seconds: u64,
    megabytes: u64,
    kinds: &'a [&'a str],
}

/// Returns what was told of catching up, if that was played.
fn play(
    nodes: &mut Nodes,
    watch: &Watch,
    plan: Plan<'_>,
    cycles: &mut [Cycles; KINDS.len()],
) -> Option<String> {
    let leader = nodes.leader();
    let mut window = |nodes: &mut Nodes, kind: &str, during: &dyn Fn(&mut Nodes)| {
        if !plan.kinds.contains(&kind) {
            return;
        }
        let number = KINDS.iter().position(|known| *known == kind).unwrap();
        thread::sleep(REST);
        let before = Cycles::of(&nodes.group.status(leader).unwrap());
        watch.window.store(plan.round * KINDS.len() + number + 1, Ordering::Release);
        during(nodes);
        watch.window.store(0, Ordering::Release);
        eprintln!("round {}: {kind} done", plan.round + 1);
        cycles[number].add(before, Cycles::of(&nodes.group.status(leader).unwrap()));
    };
    window(nodes, "calm", &|_| thread::sleep(Duration::from_secs(plan.seconds)));
    let log = nodes.group.nodes[leader].settings.node.data_dir.clone();
    let verbs = ["tail", "tui", "verify"];
    for kind in verbs.into_iter().chain(["readers"]).filter(|kind| plan.kinds.contains(kind)) {
        let played = verbs.iter().filter(|verb| kind == "readers" || kind == **verb);
        let readers =
            RefCell::new(played.map(|verb| Reader::ready(verb, &log)).collect::<Vec<_>>());
        window(nodes, "launch", &|_| read_for(ASK, &mut readers.borrow_mut()));
        let time = Duration::from_secs(plan.seconds);
        window(nodes, kind, &|_| read_for(time, &mut readers.borrow_mut()));
    }
    window(nodes, "again", &|_| thread::sleep(Duration::from_secs(plan.seconds)));
    window(nodes, "snapshot", &|nodes| nodes.snapshot(&[leader]));
    window(nodes, "snapshots", &|nodes| nodes.snapshot(&[0, 1, 2]));
    let to = nodes.group.path().join("backup");
    window(nodes, "backup", &|nodes| nodes.backup(leader, &to));
    let _ = fs::remove_dir_all(to);
    if !plan.kinds.contains(&"catch-up") {
        return None;
    }
    let follower = (leader + 1) % usize::from(NODES);
    nodes.kill(follower);
    nodes.load(plan.megabytes);
    window(nodes, "away", &|_| thread::sleep(Duration::from_secs(plan.seconds)));
    let before = nodes.group.events_with(follower, "Q-1120");
    let committed = |nodes: &Nodes, node| {
        nodes.group.status(node).and_then(|status| status["positions"]["commit"].as_u64())
    };
    let all = committed(nodes, leader).unwrap();
    let start = |nodes: &mut Nodes| {
        nodes.start(follower);
        wait("the follower has started", || committed(nodes, follower).is_some());
    };
    if plan.kinds.contains(&"start") {
        window(nodes, "start", &start);
    } else {
        start(nodes);
    }
    window(nodes, "catch-up", &|nodes| {
        let log = LogReader::open(nodes.group.data(follower), ReadOptions::default()).unwrap();
        wait("the follower has caught up", || log.commit().unwrap().position().0 >= all);
    });
    nodes.leader();
    // What it answers runs ahead of what it says.
    let until = Instant::now() + Duration::from_secs(2);
    while nodes.group.events_with(follower, "Q-1120") == before && Instant::now() < until {
        thread::sleep(LOOK);
    }
    let events = nodes.group.events(follower);
    let told = events.lines().filter(|line| line.contains("Q-1120")).nth(before);
    let event: Value = told.map_or(Value::Null, |line| serde_json::from_str(line).unwrap());
    Some(event["text"].as_str().unwrap_or("in the stream, from memory").to_owned())
}

fn report(windows: &[Distribution], rounds: usize) {
    let of = |kind: usize| -> Vec<&Distribution> {
        (0..rounds).filter_map(|round| windows.get(round * KINDS.len() + kind)).collect()
    };
    print!("{:>10} {:>8}", "", "count");
    for percentile in &PERCENTILES {
        print!(" {:>9}", percentile.key);
    }
    println!(" {:>9}   of calm: p50, p99, p99.9", "max");
    for (kind, name) in KINDS.iter().enumerate() {
        let all = Distribution::merged(&of(kind));
        if all.count() == 0 {
            continue;
        }
        print!("{name:>10} {:>8}", all.count());
        for percentile in &PERCENTILES {
            print!(" {:>9}", Unit::Microseconds.to_text(all.at_ns(percentile)));
        }
        print!(" {:>9}  ", Unit::Microseconds.to_text(all.max_ns()));
        let of_calm = |percentile: &Percentile| {
            ratio(&of(kind), &of(0), percentile)
                .map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"))
        };
        for percentile in [&PERCENTILES[0], &PERCENTILES[2], &PERCENTILES[3]] {
            print!(" {:>5}", of_calm(percentile));
        }
        println!();
    }
}

fn distribution_of(latencies: &[u64]) -> Distribution {
    let mut distribution = Distribution::new();
    for &ns in latencies {
        distribution.record_ns(ns);
    }
    distribution
}

/// One halt of the machine can make the p99 of a whole window. This tells that from what goes on all the time.
fn report_spread(windows: &[Vec<u64>]) {
    println!(
        "p99 of each {STRETCH} commands, the quartiles; p99 of each round, and how far into it its longest wait came"
    );
    let p99 = |latencies: &[u64]| distribution_of(latencies).at_ns(&PERCENTILES[2]);
    let text = |ns: Option<u64>| Unit::Microseconds.to_text(ns);
    for (kind, name) in KINDS.iter().enumerate() {
        let rounds = windows.iter().skip(kind).step_by(KINDS.len());
        let mut all: Vec<_> =
            rounds.clone().flat_map(|window| window.chunks_exact(STRETCH)).map(p99).collect();
        if all.is_empty() {
            continue;
        }
        all.sort_unstable();
        let [low, median, high] = [1, 2, 3].map(|quarter| text(all[all.len() * quarter / 4]));
        let longest = |window: &[u64]| {
            (0..window.len()).max_by_key(|&at| window[at]).map_or(0, |at| 100 * at / window.len())
        };
        let round = |window: &Vec<u64>| format!("{} ({} %)", text(p99(window)), longest(window));
        let rounds: Vec<_> = rounds.map(round).collect();
        println!("{name:>10} {low:>9} {median:>9} {high:>9};  {}", rounds.join(" "));
    }
}

/// The process of a node. It ends with the one that started it.
fn run_node(file: &Path, state_megabytes: u64, parent: u64) {
    die_with_parent(parent as u32).unwrap();
    let engine = Engine::node_of(ConfigBuilder::new().file(file));
    let engine = engine.open(Words::new(state_megabytes as usize)).unwrap();
    while !engine.is_ended() {
        thread::sleep(LOOK);
    }
}
