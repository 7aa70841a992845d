//! `quorate query`: asks one node a query per input line, and prints one answer per line.

use std::io::{self, Write};
use std::time::Duration;

use serde_json::{Value, json};

use quorate::client::{Demand, Lag, ReadOutcome};
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::limits::LOCAL_QUESTION_BYTES_MAX;
use quorate::runtime::config::units;
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{ConnectOptions, HostReader, Read, ReadError};
use quorate::service::{MessageKind, Rejection};
use quorate::text::escape;
use quorate::types::{Nanos, NodeId, Sequence};

use super::codec::Codec;
use super::input::{Format, Input, InputFlags, Next};
use super::send::{self, reply_json};
use crate::cli::failure::{Exit, Failure, Outcome};
use crate::cli::flags::ConfigFlags;
use crate::cli::program::Program;
use crate::cli::security::credential::CredentialFlag;

/// Query one node's local state and print the answers
///
/// Each input line is one query. Any node can answer, so an answer may be stale unless you set --within-ms or --at-least. To
/// query the leader, use `quorate send --query`. With --credential this command does the same, because
/// only a session can be authenticated.
///
/// Exit code 1 if the node refused a query, 2 if the input is invalid, 3 if the node did not answer.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    #[command(flatten)]
    input: InputFlags,
    #[command(flatten)]
    credential: CredentialFlag,
    /// Ask this node [default: the node of the configuration file]
    #[arg(long, value_name = "ID", conflicts_with = "credential")]
    node: Option<u16>,
    /// Limit the staleness of an answer; 0 gives a linearizable read [default: no limit]
    #[arg(long, value_name = "MILLISECONDS", value_parser = units::milliseconds)]
    within_ms: Option<u64>,
    /// Require that the node has applied this log entry
    #[arg(long, value_name = "SEQUENCE", default_value_t = 0, conflicts_with = "credential")]
    at_least: u64,
    /// Let the node wait this long to meet --within-ms and --at-least
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 1000)]
    #[arg(value_parser = units::milliseconds)]
    wait_ms: u64,
    /// Print one JSON object per answer, with the node's lag
    #[arg(long)]
    json: bool,
}

impl Args {
    fn demand(&self) -> Demand {
        let ns = |ms: u64| ms.saturating_mul(Nanos::MILLISECOND);
        Demand {
            within_ns: self.within_ms.map_or(Demand::default().within_ns, ns),
            at_least: Sequence(self.at_least),
            wait_ns: ns(self.wait_ms),
        }
    }
}

pub(crate) fn run(args: Args, program: &dyn Program) -> Outcome {
    if args.credential.is_set() {
        let queries = send::Args::queries(args.config, args.input, args.credential, args.json);
        return send::run(&queries, program);
    }
    let settings = args.config.settings()?;
    let kind = program.codec(&settings.group);
    let format = Format {
        service: kind,
        queries: true,
        payload_bytes_max: LOCAL_QUESTION_BYTES_MAX,
        too_long_code: EXIT_USAGE,
    };
    if args.input.dry_run {
        return Input::dry_run(&args.input.input, format, args.json);
    }
    let mut requests = Input::open(&args.input.input, format)?.start()?;
    let mut options = ConnectOptions::of(&settings, "quorate query");
    options.faults = None;
    let mut reader = HostReader::new(&options).map_err(Failure::failed)?;
    reader.configure(&settings);
    let node = args.node.map_or(settings.node.id, NodeId);
    Ok(with_stdout(|out| {
        let mut code = EXIT_DONE;
        loop {
            out.flush()?;
            // A reader has no session that could expire meanwhile.
            let request = match requests.next(Duration::MAX) {
                Ok(Next::Request(request)) => request,
                Ok(Next::Pending) => continue,
                Ok(Next::End) if requests.mistyped => return Ok(code.max(EXIT_USAGE)),
                Ok(Next::End) => return Ok(code),
                Err(failure) => return Ok(Err(failure).exit_code()),
            };
            let (name, number) = (&requests.name, request.line);
            let mut payload = Vec::new();
            match reader.ask_with_payload(node, &request.bytes, args.demand(), &mut payload) {
                Ok(read) => print(out, kind, number, &read, args.json)?,
                Err(ReadError::Unanswered(outcome, lag)) => {
                    code = code.max(code_of(outcome));
                    refused(out, kind, number, outcome, &payload, lag, args.json)?;
                    if let Some(cause) =
                        reader.diagnosis().filter(|_| outcome == ReadOutcome::Silent)
                    {
                        complain(&format!("{name}: line {number}: {cause}"));
                    }
                }
                Err(error) => {
                    complain(&format!("{name}: line {number}: {error}"));
                    return Ok(EXIT_USAGE);
                }
            }
        }
    }))
}

/// A node that is silent or stopping has failed. Any other refusal is a valid answer.
fn code_of(outcome: ReadOutcome) -> u8 {
    match outcome {
        ReadOutcome::Silent | ReadOutcome::Stopping => EXIT_FAILURE,
        _ => EXIT_FINDINGS,
    }
}

fn print(
    out: &mut dyn Write,
    kind: Codec,
    number: u64,
    read: &Read,
    as_json: bool,
) -> io::Result<()> {
    let described = kind.describe(MessageKind::Answer, &read.reply);
    if !as_json {
        return writeln!(out, "{}", described.text);
    }
    let (reply, lag) = (reply_json(&described), lag_json(Some(read.lag)));
    let object = json!({ "request": number, "outcome": "answered", "reply": reply, "lag": lag });
    writeln!(out, "{}", escape::json(&object.to_string()))
}

fn refused(
    out: &mut dyn Write,
    kind: Codec,
    number: u64,
    outcome: ReadOutcome,
    payload: &[u8],
    lag: Option<Lag>,
    as_json: bool,
) -> io::Result<()> {
    let (word, text) = match outcome {
        ReadOutcome::Rejected { code } => {
            ("rejected", kind.describe_rejection(Rejection(code), payload))
        }
        ReadOutcome::TooStale => ("too-stale", outcome.to_string()),
        ReadOutcome::Behind => ("behind", outcome.to_string()),
        ReadOutcome::Silent => ("silent", outcome.to_string()),
        _ => ("refused", outcome.to_string()),
    };
    if !as_json {
        return writeln!(out, "{word}: {text}");
    }
    let lag = lag_json(lag);
    let object = json!({ "request": number, "outcome": word, "reply": text, "lag": lag });
    writeln!(out, "{object}")
}

fn lag_json(lag: Option<Lag>) -> Value {
    let Some(lag) = lag else { return json!(null) };
    json!({
        "node": lag.node.map(|node| node.0),
        "leader_term": lag.leadership.term.0,
        "term": lag.term.0,
        "sequence": lag.sequence.0,
        "applied": lag.applied.0,
        "commit": lag.commit.0,
        "lag_ns": lag.lag_ns,
        "heard_ns": lag.heard_ns,
    })
}
