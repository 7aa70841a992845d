//! Runs the campaigns, and searches for each planted bug.
//!
//! Each campaign uses two threads and prints the `quorate simulate` command that repeats a failing seed.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::{env, fs, iter};

use clap::Parser;

use super::CAMPAIGNS;
use crate::command as simulate;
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
pub(super) fn parse(flags: &str) -> simulate::Args {
    Simulate::parse_from(iter::once("simulate").chain(flags.split_whitespace())).args
}

/// The third of each campaign that `.ci/run` has chosen, from 0 to 2.
fn chosen_third() -> Option<u64> {
    env::var("QUORATE_THIRD").ok().map(|third| third.parse::<u64>().expect("QUORATE_THIRD") % 3)
}

pub(super) fn passes(name: &str) {
    let campaign = CAMPAIGNS.iter().find(|campaign| campaign.name == name).unwrap();
    let flags = campaign.flags(chosen_third());
    assert_eq!(simulate::run_campaign(&parse(&flags)), EXIT_DONE, "quorate simulate {flags}");
}

/// A change to the engine or the simulator can make a recorded seed miss. The search then
/// continues, which only takes longer. `QUORATE_BLESS=1` records the seeds that were found.
#[test]
fn every_planted_bug_is_noticed() {
    let before = fs::read_to_string(SEEDS_FILE).unwrap();
    let recorded: BTreeMap<_, _> = before.lines().filter_map(|line| line.split_once(' ')).collect();
    let mut after = String::new();
    let mut missed = Vec::new();
    let mut outdated = 0;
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
        println!(
            "NOTE: {outdated} seeds of planted bugs are out of date; see docs/internals/testing.md"
        );
    }
    assert!(missed.is_empty(), "the expected checkers did not notice {missed:?}");
}
