//! `quorate simulate` without the rest of the program, which takes twice as long to optimise.

use std::process::ExitCode;

use clap::Parser;
use quorate::sim::command as simulate;

#[derive(Parser)]
enum Command {
    Simulate(simulate::Args),
}

fn main() -> ExitCode {
    let Command::Simulate(args) = Command::parse();
    simulate::run_campaign(&args).into()
}
