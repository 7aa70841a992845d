//! `quorate calls`: lists the unfinished calls to other systems, and decides on the held ones.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_data::node::admin::{Admin, NodeFlags};
use quorate_inspect::codec::Codec;
use serde_json::{Value, json};

use quorate_admin::calls::{CallAnswer, CallPage, ListedCall};
use quorate_admin::deadline::Deadline;
use quorate_admin::protocol::{Hex, Request};
use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::limits::EVENTS_DEFAULT;
use quorate_base::link::calls::PAGE;
use quorate_base::text::{counted, escape};
use quorate_io::random::random_u64;
use quorate_machine::service::{MessageKind, Rejection};
use quorate_sdk::config::units;

use crate::failure::{Failure, Outcome};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// List the calls to other systems, and decide on those that a recovery has held
///
/// After a recovery that may have lost entries, a call can repeat one that the other system has
/// already seen under another key. Such calls wait until you answer, drop or release them.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for the leader
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = units::seconds, global = true)]
    wait: u64,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Print the number, state, key and event of each call that has no outcome yet
    List {
        /// Print one JSON object for each call
        #[arg(long)]
        json: bool,
    },
    /// Let the leader make held calls
    Release {
        /// Numbers or ranges, such as 7 or 10-20
        #[arg(value_parser = numbers, required_unless_present = "all")]
        numbers: Vec<RangeInclusive<u64>>,
        /// Release every held call, and stop holding new ones
        #[arg(long, conflicts_with = "numbers")]
        all: bool,
    },
    /// Remove held calls without making them; the service gets no outcome
    Drop {
        /// Numbers or ranges, such as 7 or 10-20
        #[arg(value_parser = numbers, required = true)]
        numbers: Vec<RangeInclusive<u64>>,
    },
    /// Give the service a call's outcome in place of the other system; needs the role `unsafe`
    Answer {
        /// The call's number
        number: u64,
        /// The command for the service, as `send` takes it
        #[arg(value_name = "COMMAND", allow_hyphen_values = true)]
        outcome: String,
    },
}

#[derive(Debug, thiserror::Error)]
#[error("expected a number from `calls list`, or a rising range such as 10-20")]
struct BadNumbers;

fn numbers(text: &str) -> Result<RangeInclusive<u64>, BadNumbers> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err(BadNumbers),
    }
}

/// `codec` is that of the program's own service, if it has one.
pub(crate) fn run(args: &Args, codec: Option<Codec>) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let leader = Leader { node: target.admin(), deadline: &deadline };
    let (text, last) = match &args.command {
        Command::List { json } => leader.list(codec, *json)?,
        Command::Release { all: true, .. } => {
            let page = leader.ask(Request::EndHold)?;
            if page.holding {
                return Err(Failure::refused(format_args!(
                    "released {}, but the hold goes on: overdue timers will make more calls; list them, and repeat this",
                    counted(page.changed, "call")
                )));
            }

            (format!("released {}; new calls are not held\n", counted(page.changed, "call")), page)
        }
        Command::Release { numbers, .. } => {
            leader.decide("released", numbers, Request::ReleaseCalls)?
        }
        Command::Drop { numbers } => leader.decide("dropped", numbers, Request::DropCalls)?,
        Command::Answer { number, outcome } => leader.answer(*number, outcome, codec)?,
    };
    let code = with_stdout(|out| out.write_all(text.as_bytes()).map(|()| EXIT_DONE));
    if last.holding {
        let held = counted(last.held, "call");
        complain(&format_args!("holding {held}, and every new one until `calls release --all`"));
        if last.timers_due {
            complain(
                &"more timers are due, and fire when these calls are decided; list the calls again before `--all`",
            );
        }
    }
    Ok(code)
}

struct Leader<'a> {
    node: Admin<'a>,
    deadline: &'a Deadline,
}

impl Leader<'_> {
    /// Sends a request, and waits until the leader has carried it out.
    fn ask(&self, request: impl FnOnce(Hex) -> Request) -> Result<CallPage, Failure> {
        let ticket = Hex(random_u64());
        self.node.ask_leader::<Value>(&request(ticket))?;
        let cause = loop {
            match self.node.ask_leader(&Request::CallReport(ticket)) {
                Ok(CallAnswer { report: Some(page) }) => return Ok(page),
                Ok(_) if self.deadline.has_passed() => {
                    break "--wait has passed; perhaps the leader has changed, or cannot commit"
                        .to_owned();
                }
                Ok(_) => std::thread::sleep(POLL_INTERVAL),
                Err(error) => break error.to_string(),
            }
        };
        Err(Failure::refused(format!(
            "the outcome is unknown: {cause}; it is safe to repeat the command"
        )))
    }

    fn list(&self, codec: Option<Codec>, as_json: bool) -> Result<(String, CallPage), Failure> {
        let mut text = String::new();
        let mut after = 0;
        let mut listed = 0;
        let mut held = 0;
        loop {
            let ask = || self.ask(|ticket| Request::ListCalls(after, ticket));
            // A full queue takes many pages, and each gets the whole wait. Beyond that, new calls
            // may arrive faster than they are listed.
            let is_within_queue = listed <= held + EVENTS_DEFAULT as u64;
            let page = if is_within_queue { self.deadline.excluding(ask)? } else { ask()? };
            listed += page.calls.len() as u64;
            held = page.held;
            for call in &page.calls {
                let _ = writeln!(text, "{}", line(call, codec, as_json));
                after = call.number;
            }
            if page.calls.len() < PAGE {
                return Ok((text, page));
            }
        }
    }

    fn decide(
        &self,
        verb: &str,
        ranges: &[RangeInclusive<u64>],
        request: fn(u64, u64, Hex) -> Request,
    ) -> Result<(String, CallPage), Failure> {
        let mut changed = 0;
        let mut last = None;
        for range in ranges {
            let page = self.ask(|ticket| request(*range.start(), *range.end(), ticket))?;
            changed += page.changed;
            last = Some(page);
        }
        let none = || Failure::refused("no held call has such a number; see `calls list`");
        let last = last.filter(|_| changed > 0).ok_or_else(none)?;
        Ok((format!("{verb} {}\n", counted(changed, "call")), last))
    }

    fn answer(
        &self,
        number: u64,
        outcome: &str,
        codec: Option<Codec>,
    ) -> Result<(String, CallPage), Failure> {
        let codec = codec
            .ok_or_else(|| Failure::usage("run `calls answer` with your service's own program"))?;
        let command = codec.parse(MessageKind::Command, outcome.as_bytes()).map_err(|why| {
            Failure::usage(format_args!("{} is not a command: {why}", escape::quoted(outcome)))
        })?;
        let digits = (!command.is_empty()).then(|| hex::encode(command));
        let page = self.ask(|ticket| Request::AnswerCall(number, ticket, digits))?;
        match page.rejection {
            Some(code) => Err(Failure::refused(format_args!(
                "the outcome was {}; `calls list` shows whether call {number} still waits",
                Rejection(code)
            ))),
            None if page.changed == 0 => Err(Failure::refused(format_args!(
                "call {number} does not wait for an outcome; see `calls list`"
            ))),
            None => Ok((format!("answered call {number}\n"), page)),
        }
    }
}

fn line(call: &ListedCall, codec: Option<Codec>, as_json: bool) -> String {
    let ListedCall { number, key, held, bytes } = call;
    let event = hex::decode(bytes).unwrap_or_default();
    let text = codec.and_then(|codec| codec.custom_text(MessageKind::Event, &event));
    if as_json {
        let object =
            json!({ "number": number, "held": held, "key": key, "text": text, "hex": bytes });
        return escape::json(&object.to_string()).into_owned();
    }
    let state = if *held { "held" } else { "pending" };
    format!(
        "{number} {state} {key} {}",
        escape::text(text.as_ref().map_or(&event[..], String::as_bytes))
    )
}
