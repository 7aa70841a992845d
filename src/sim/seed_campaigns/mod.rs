//! The simulator campaigns that every change must pass, and the search for each planted bug.
//!
//! Run them with `cargo test-campaigns`. Each campaign uses two threads and prints the `quorate
//! simulate` command that repeats a failing seed.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::{env, fs, iter};

use clap::Parser;

use crate::command as simulate;
use crate::{Plan, run};
use quorate_base::error::EXIT_DONE;
use quorate_base::mutants::Mutant;

/// One line for each planted bug: its name, and a seed in which a checker notices it.
const SEEDS_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/planted-bugs.seeds");

#[derive(Parser)]
struct Simulate {
    #[command(flatten)]
    args: simulate::Args,
}

/// Parses the flags of `quorate simulate`.
fn parse(flags: &str) -> simulate::Args {
    Simulate::parse_from(iter::once("simulate").chain(flags.split_whitespace())).args
}

/// The third of each campaign that `.ci/run --quick` has chosen, from 0 to 2.
fn chosen_third() -> Option<u64> {
    env::var("QUORATE_THIRD").ok().map(|third| third.parse::<u64>().expect("QUORATE_THIRD") % 3)
}

fn passes(mut from: u64, mut seeds: u64, flags: &str) {
    let mut flags = flags.to_owned();
    if let Some(third) = chosen_third() {
        seeds = seeds.div_ceil(3);
        from += third * seeds;
        if !flags.contains("--any-coverage") {
            flags.push_str(" --any-coverage");
        }
    }
    let flags = format!("--from {from} --seeds {seeds} {flags}");
    assert_eq!(simulate::run_campaign(&parse(&flags)), EXIT_DONE, "quorate simulate {flags}");
}

/// Runs seeds that no earlier version of the engine has tried. They are too few to reach every
/// coverage point.
///
/// The first seed comes from the traces of a few runs. It therefore changes whenever the engine or
/// the simulator behaves differently, and a failure repeats on every machine until it is fixed.
fn passes_with_fresh_seeds(seeds: u64, flags: &str) {
    let traces = (1..=4).map(|seed| run(&Plan::draw(seed, None), false).trace_hash);
    let from = traces.fold(0, |all, hash| all ^ hash) >> 24;
    passes(from, seeds, &format!("--any-coverage {flags}"));
}

#[test]
fn fixed_seeds() {
    passes(1, 900, "");
}

#[test]
fn fresh_seeds() {
    passes_with_fresh_seeds(200, "");
}

#[test]
fn quorum_lost_for_good() {
    passes_with_fresh_seeds(60, "--lose-quorum");
}

#[test]
fn quorum_lost_for_good_in_short_runs() {
    passes_with_fresh_seeds(500, "--lose-quorum --short");
}

#[test]
fn no_multicast_and_small_mtus() {
    passes(1, 100, "--odd-network --any-coverage");
}

#[test]
fn damaged_files_and_clock_steps() {
    passes(1, 300, "--host-faults");
}

#[test]
fn streams() {
    passes(0, 360, "--streams");
}

#[test]
fn histories() {
    passes(0, 208, "--histories");
}

#[test]
fn sites() {
    passes(1, 100, "--sites");
}

#[test]
fn service_upgrades() {
    passes(1, 100, "--upgrade --any-coverage");
}

/// A change to the engine or the simulator can make a recorded seed miss. The search then
/// continues, which only takes longer. `QUORATE_BLESS=1` records the seeds that were found.
#[test]
fn every_planted_bug_is_noticed() {
    let before = fs::read_to_string(SEEDS_FILE).unwrap();
    let recorded: BTreeMap<_, _> = before.lines().filter_map(|line| line.split_once(' ')).collect();
    let (mut after, mut missed, mut outdated) = (String::new(), Vec::new(), 0);
    for (_, name, checkers) in Mutant::ALL {
        let from: u64 = recorded.get(name).map_or(0, |seed| seed.parse().unwrap());
        let args = parse(&format!("--mutant {name} --from {from} --seeds 10000"));
        let seed = simulate::find_planted_bug(&args, name, checkers).unwrap_or_else(|_| {
            missed.push(name);
            from
        });
        outdated += usize::from(seed != from);
        writeln!(after, "{name} {seed}").unwrap();
    }
    if env::var_os("QUORATE_BLESS").is_some() {
        fs::write(SEEDS_FILE, after).unwrap();
    } else if outdated > 0 {
        println!("NOTE: {outdated} seeds of planted bugs are out of date; see CONTRIBUTING.md");
    }
    assert!(missed.is_empty(), "the expected checkers did not notice {missed:?}");
}
