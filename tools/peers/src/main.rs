//! Quorate beside its peers and the machine's floors: one table, all of it measured in turn in the same minutes.
//!
//! `quorate-bench` measures Quorate, raw UDP and the bare skeleton; this program starts it anew in each round, and in between
//! takes turns with everybody else. What is not installed is left out by name. Ratios are medians of those within a round.

#[cfg(feature = "aeron")]
mod aeron;
mod etcd;
#[allow(dead_code)] // nobody counts one party here
#[path = "../../../benches/instructions/group.rs"]
mod group;
#[path = "../../../benches/instructions/memory.rs"]
mod memory;
#[path = "../../../benches/instructions/numbering.rs"]
mod numbering;
mod omni;
mod raft_rs;
mod streams;
mod table;
mod tcp;

use std::env;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use group::Group;
use quorate_peers::Bench;
use streams::Streams;
use table::{Table, Times};

/// Bytes of a command, and of what goes there and back.
const BYTES: usize = group::COMMAND_BYTES;
/// One segment of the cores' log holds so many: a turn may end before its time.
const COMMITS_MAX: usize = 100_000;
const USAGE: &str = "usage: quorate-peers [--rounds N] [--seconds S] [--wait HOW] [--loss SHARE] [--bench PROGRAM]
  --rounds N        rounds, in each of which everybody takes a turn [default: 5]
  --seconds S       of each turn [default: 1]
  --wait HOW        how the ends of both streams wait: yield or spin [default: yield]
  --loss SHARE      of the datagrams that both streams drop, up to 0.5; then only they are measured [default: 0]
  --bench PROGRAM   an optimised quorate-bench, with quorate beside it [default: target/release of this repository]";

/// What [`group`] counts in: here nobody counts instructions.
fn counted<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// What the program is told.
struct Settings {
    rounds: usize,
    turn: Duration,
    spins: bool,
    loss: f64,
    bench: Bench,
}

impl Settings {
    fn read(words: impl Iterator<Item = String>) -> Result<Self, String> {
        let (mut rounds, mut turn) = (5, Duration::from_secs(1));
        let (mut spins, mut loss, mut bench) = (false, 0.0, None);
        let mut words = words;
        while let Some(flag) = words.next() {
            let value = words.next().ok_or(USAGE)?;
            let wrong = || format!("{flag} {value}: not a number that can be\n{USAGE}");
            match flag.as_str() {
                "--rounds" => {
                    rounds = value.parse().ok().filter(|n| *n > 0).ok_or_else(wrong)?;
                }
                "--seconds" => {
                    let seconds = value.parse().ok().filter(|s| (0.05..=60.0).contains(s));
                    turn = Duration::from_secs_f64(seconds.ok_or_else(wrong)?);
                }
                "--wait" if ["yield", "spin"].contains(&&*value) => spins = value == "spin",
                "--loss" => {
                    let share = value.parse().ok().filter(|loss| (0.0..=0.5).contains(loss));
                    loss = share.ok_or_else(wrong)?;
                }
                "--bench" => bench = Some(value.into()),
                _ => return Err(USAGE.to_owned()),
            }
        }
        Ok(Self { rounds, turn, spins, loss, bench: Bench::find(bench)? })
    }

    /// Flags of `quorate-bench`.
    fn one_turn(&self) -> String {
        format!("--rounds 1 --seconds {}", self.turn.as_secs_f64())
    }
}

fn main() -> ExitCode {
    let settings = Settings::read(env::args().skip(1));
    match settings.and_then(|settings| run(&settings)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("quorate-peers: {why}");
            ExitCode::from(2)
        }
    }
}

/// Prints the tables. Returns whether `quorate-bench` believes all of its rounds.
fn run(settings: &Settings) -> Result<bool, String> {
    let mut streams = Streams::new(settings);
    #[cfg(feature = "aeron")]
    if let Some(number) =
        env::var(streams::TURN_VARIABLE).ok().and_then(|text| text.parse::<usize>().ok())
    {
        let (case, _) = streams.0.get(number).ok_or("there is no such case")?;
        println!("{}", aeron::turn(*case).map_err(|error| error.to_string())?);
        return Ok(true);
    }
    if !cfg!(feature = "aeron") {
        println!("Aeron: left out: it is built with `--features aeron`");
    }
    let mut doubts = Vec::new();
    for round in 1..=settings.rounds {
        eprintln!("streams, round {round} of {}", settings.rounds);
        streams.round(settings, &mut doubts)?;
    }
    print!("{streams}");
    if settings.loss == 0.0 {
        commits(settings, &mut doubts)?;
    }
    doubts.iter().for_each(|why| println!("*** INVALID: {why}"));
    Ok(doubts.is_empty())
}

/// The floors of a round trip, groups of three, and their algorithms alone.
fn commits(settings: &Settings, doubts: &mut Vec<String>) -> Result<(), String> {
    let turn = settings.one_turn();
    let mut back = Table::new("there and back", "quorate, the stream under the log");
    let mut commit = Table::new("committed by three nodes", "quorate");
    let mut alone =
        Table::new("the algorithm alone: three nodes on one thread", "quorate, with its client");
    let mut etcd = match etcd::Group::start() {
        Ok(group) => Some(group),
        Err(why) => {
            println!("etcd: left out: {why}");
            None
        }
    };
    for round in 1..=settings.rounds {
        eprintln!("round {round} of {}", settings.rounds);
        let rtt = settings.bench.run(&format!("rtt --payload {BYTES} {turn}"), doubts)?;
        back.add("shared memory, a word", Times::told(&rtt["shared_memory_ns"], 1e-3));
        back.add("UDP", Times::told(&rtt["raw_udp_us"], 1.0));
        back.add("TCP", tcp::turn(settings.turn).map_err(|error| format!("TCP: {error}"))?);
        let stream = format!("stream --media unicast --rates 0 --payloads {BYTES} {turn}");
        let own = &settings.bench.run(&stream, doubts)?["streams"][0];
        back.add("quorate, the stream under the log", Times::told(&own["us"], 1.0));
        commit.add(
            "the bare skeleton: forwards, and keeps nothing",
            Times::told(&rtt["skeleton_us"], 1.0),
        );
        commit.add("quorate", Times::told(&rtt["commit_us"], 1.0));
        if let Some(etcd) = &mut etcd {
            commit.add("etcd, always on its disk", etcd.turn(settings.turn)?);
        }
        let mut cores = Group::start();
        alone.add("quorate, with its client", timed(settings.turn, || cores.send(1, 1, None)));
        let mut raft = raft_rs::Group::start()?;
        alone.add("raft (crate)", timed(settings.turn, || raft.commit()));
        let mut omni = omni::Group::start()?;
        alone.add("omnipaxos (crate)", timed(settings.turn, || omni.commit()));
    }
    for table in [back, commit, alone] {
        println!("\n{table}");
    }
    Ok(())
}

/// Runs `commit` again and again: how long each took.
fn timed(turn: Duration, mut commit: impl FnMut()) -> Times {
    let (begin, mut last, mut times) = (Instant::now(), Instant::now(), Vec::new());
    while last.duration_since(begin) < turn && times.len() < COMMITS_MAX {
        commit();
        let now = Instant::now();
        times.push(now.duration_since(last));
        last = now;
    }
    Times::of(times)
}
