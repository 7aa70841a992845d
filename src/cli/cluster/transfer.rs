//! `quorate transfer` and `quorate step-down`: the leader hands the lead over, as planned, and its clients go on.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::with_the_leader;

use super::status::{Unanswered, request, request_leader};
use crate::cli::flags::ConfigFlags;

/// How long the hand-over may take before it is called failed.
const PATIENCE: Duration = Duration::from_secs(5);
const ASK_INTERVAL: Duration = Duration::from_millis(2);
/// How often the leader is asked whether it still tries, which may take a way over the network.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Makes the leader hand the lead to another node; exit code 1 when it refuses, or the other does not take over
#[derive(clap::Args)]
pub(crate) struct TransferArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// Who is to lead: its number or its name
    #[arg(long, value_name = "NODE")]
    to: String,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

/// Makes this node hand the lead to the best of the others; exit code 1 when it does not lead, or there is none
#[derive(clap::Args)]
pub(crate) struct StepDownArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run_transfer(args: &TransferArgs) -> u8 {
    let settings = match args.config.load(None) {
        Ok(settings) => settings,
        Err(errors) => {
            complain(&errors);
            return EXIT_USAGE;
        }
    };
    let named = settings.members.iter().find(|member| member.name == args.to);
    let number = named.map(|member| member.id.0).or_else(|| args.to.parse().ok());
    let Some(number) = number else {
        complain(&format!("no member is named {:?}", args.to));
        return EXIT_FINDINGS;
    };
    let socket = &settings.node.admin_socket;
    hand_over(socket, request_leader, &format!("transfer {number}"), args.json)
}

pub(crate) fn run_step_down(args: &StepDownArgs) -> u8 {
    match args.config.load(None) {
        Ok(settings) => {
            // The node that is asked is the one that is not to lead.
            hand_over(&settings.node.admin_socket, request, "step-down", args.json)
        }
        Err(errors) => {
            complain(&errors);
            EXIT_USAGE
        }
    }
}

/// How an order is given: to the node itself, or to whoever leads.
type Ask = fn(&Path, &str) -> Result<Value, Unanswered>;

fn hand_over(socket: &Path, ask: Ask, order: &str, json: bool) -> u8 {
    match begin_and_wait(socket, ask, order) {
        Ok(outcome) => with_stdout(|out| {
            if json {
                writeln!(out, "{outcome}")?;
            } else {
                let leader = &outcome["leader"];
                writeln!(out, "node {leader} leads, {} ms after the order", outcome["ms"])?;
            }
            Ok(EXIT_DONE)
        }),
        Err(Failure::Refused(why)) => {
            complain(&why);
            EXIT_FINDINGS
        }
        Err(Failure::Unanswered(error)) => {
            complain(&error.text(socket));
            EXIT_FAILURE
        }
    }
}

enum Failure {
    Refused(String),
    Unanswered(Unanswered),
}

fn begin_and_wait(socket: &Path, ask: Ask, order: &str) -> Result<Value, Failure> {
    let begin = Instant::now();
    let answer = ask(socket, order).map_err(Failure::Unanswered)?;
    let Some(to) = answer["handing_to"].as_u64() else {
        let why = answer["error"].as_str().unwrap_or("an answer that means nothing");
        return Err(Failure::Refused(with_the_leader(socket, why)));
    };
    let mut look_after = LOOK_INTERVAL;
    while begin.elapsed() < PATIENCE {
        let status = request(socket, "status").map_err(Failure::Unanswered)?;
        if status["leader"].as_u64() == Some(to) {
            let ms = begin.elapsed().as_secs_f64() * 1000.0;
            return Ok(json!({"leader": to, "ms": (ms * 10.0).round() / 10.0}));
        }
        if begin.elapsed() < look_after {
            std::thread::sleep(ASK_INTERVAL);
            continue;
        }
        look_after = begin.elapsed() + LOOK_INTERVAL;
        let status = request_leader(socket, "status").map_err(Failure::Unanswered)?;
        let leader = status["leader"].as_u64();
        if status["handing_to"].is_null() && leader.is_some_and(|leader| leader != to) {
            let why = status["last_transfer"].as_str().unwrap_or("see the leader's events");
            return Err(Failure::Refused(format!("node {to} did not take over: {why}")));
        }
    }
    let why =
        format!("node {to} did not take over in {} s: see the leader's events", PATIENCE.as_secs());
    Err(Failure::Refused(why))
}
