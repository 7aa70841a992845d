//! `quorate simulate` without the rest of the program, which takes twice as long to optimise.

#[path = "../../src/cli/simulate.rs"]
mod simulate;

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
enum Command {
    Simulate(simulate::Args),
}

fn main() -> ExitCode {
    let Command::Simulate(args) = Command::parse();
    simulate::run_campaign(&args).into()
}
