//! `quorate-bench`: figures that can be compared, each beside the floor it stands on, in one run.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{Parser, Subcommand};
use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use signal_hook::consts::{SIGINT, SIGTERM};

/// These stand for the standard ones, which panic when the reader has gone (`| head`): a run has processes to end, and files to
/// write.
macro_rules! print {
    ($($text:tt)*) => {{
        let text = format!($($text)*);
        quorate::runtime::terminal::with_stdout(|out| out.write_all(text.as_bytes()).map(|()| 0));
    }};
}
macro_rules! println {
    ($($text:tt)*) => { print!("{}\n", format_args!($($text)*)) };
}

mod append;
mod bare;
mod bootstrap;
mod capacity;
mod children;
mod clock;
mod commit;
mod compare;
mod crowd;
mod distribution;
mod doctor;
mod environment;
mod failover;
mod failure;
mod flood;
mod floor;
mod group;
mod hiccups;
mod hosts;
mod jitter;
mod journal;
mod load;
mod output;
mod page;
mod percentiles;
mod pictures;
mod ping_pong;
mod report;
mod round_trip;
mod rounds;
mod run_file;
mod schedule;
mod scratch;
mod settings;
mod shared_memory;
mod soak;
mod stages;
mod strangers;
mod stream_end;
mod subject;
mod svg;
mod sweep;
mod tag;
mod troubles;
mod uses;
mod waiting;
mod watched;

use capacity::CapacityArgs;
use children::ChildArgs;
use clock::ClockArgs;
use compare::CompareArgs;
use doctor::DoctorArgs;
use failover::FailoverArgs;
use failure::Failure;
use flood::FloodArgs;
use jitter::JitterArgs;
use journal::JournalArgs;
use page::ReportArgs;
use ping_pong::StreamArgs;
use settings::{LoadArgs, RttArgs};
use soak::SoakArgs;
use sweep::SweepArgs;
use tag::TagArgs;

#[derive(Parser)]
#[command(name = "quorate-bench", version, about = "Measures Quorate beside its floors")]
#[command(max_term_width = 100, args_override_self = true)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Whether this host is one for low latencies: what is, what should be, why, and the command for it
    Doctor(DoctorArgs),
    /// How long the machine halts a thread that does nothing but look at the clock
    Jitter(JitterArgs),
    /// What reading the clock costs, and whether all CPUs agree on the time
    Clock(ClockArgs),
    /// The floors of a round trip alone: raw UDP, and the bare quorum skeleton
    #[command(after_help = "\
Examples:
  quorate-bench floor --rate 10000
  quorate-bench floor --nodes 5 --json | tail -n 1")]
    Floor(LoadArgs),
    /// A group's commit, from a command to its reply, beside the floors
    Rtt(RttArgs),
    /// Round trips at one rate after the other, until the group cannot keep up
    Sweep(SweepArgs),
    /// How many commands a group commits for clients that never pause, and what each costs its nodes
    Capacity(CapacityArgs),
    /// Messages to another end and back over the machines that carry the log, with loss if wanted
    Stream(StreamArgs),
    /// The same one way, as many as the other end takes
    Flood(FloodArgs),
    /// What a client sees of a leader that is killed, paused, cut off, or hands over
    Failover(FailoverArgs),
    /// A group under load for hours and in trouble now and then: what it does wrong, and what it takes ever more of
    Soak(SoakArgs),
    /// Appending to the log, beside a header, a copy and a CRC
    Journal(JournalArgs),
    /// Making and judging the tag of a datagram, beside a group without keys
    Tag(TagArgs),
    /// Whether two runs differ, or only their rounds do
    Compare(CompareArgs),
    /// A run as bars on the terminal, and as one page with its curves
    Report(ReportArgs),
    #[command(name = floor::ECHO, hide = true)]
    Echo(ChildArgs),
    #[command(name = floor::FORWARD, hide = true)]
    Forward(ChildArgs),
    #[command(name = group::BECOME, hide = true)]
    Become(group::BecomeArgs),
}

fn main() -> ExitCode {
    match run(&Arguments::parse().verb) {
        Ok(true) => ExitCode::from(EXIT_DONE),
        Ok(false) => ExitCode::from(EXIT_FINDINGS),
        Err(failure) => {
            eprintln!("quorate-bench: {failure}");
            ExitCode::from(failure.exit_code())
        }
    }
}

/// Runs a verb; whether its result may be believed.
fn run(verb: &Verb) -> Result<bool, Failure> {
    match verb {
        Verb::Doctor(args) => Ok(doctor::run(args)),
        Verb::Jitter(args) => jitter::run(args, &*stop_on_signal()?),
        Verb::Clock(args) => clock::run(args, &*stop_on_signal()?),
        Verb::Floor(args) => round_trip::floor(args, &*stop_on_signal()?),
        Verb::Rtt(args) => round_trip::rtt(args, &*stop_on_signal()?),
        Verb::Sweep(args) => sweep::run(args, &*stop_on_signal()?),
        Verb::Stream(args) => ping_pong::run(args, &*stop_on_signal()?),
        Verb::Flood(args) => flood::run(args, &*stop_on_signal()?),
        Verb::Capacity(args) => capacity::run(args, &*stop_on_signal()?),
        Verb::Failover(args) => failover::run(args, &*stop_on_signal()?),
        Verb::Soak(args) => soak::run(args, &*stop_on_signal()?),
        Verb::Journal(args) => journal::run(args, &*stop_on_signal()?),
        Verb::Tag(args) => tag::run(args, &*stop_on_signal()?),
        Verb::Compare(args) => compare::run(args),
        Verb::Report(args) => page::run(args),
        Verb::Echo(args) => floor::run_echo(args).map(|()| true),
        Verb::Forward(args) => floor::run_forward(args).map(|()| true),
        Verb::Become(args) => Err(group::run_become(args)),
    }
}

/// Set by Ctrl-C and by a request to end: the run stops, and what it started is ended on the way out.
fn stop_on_signal() -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))
            .map_err(Failure::host("watching for signals"))?;
    }
    Ok(stop)
}
