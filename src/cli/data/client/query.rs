//! `quorate query`: asks one node a query per input line, and prints one answer per line.

use std::io::{self, Write};
use std::time::Duration;

use serde_json::{Value, json};

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate_base::limits::LOCAL_QUESTION_BYTES_MAX;
use quorate_base::types::{Nanos, NodeId, Sequence};
use quorate_client::{Lag, ReadConsistency, ReadOutcome};
use quorate_machine::service::{MessageKind, Rejection};
use quorate_sdk::client::reader::{Read, ReadError, UdpReader};
use quorate_sdk::config::units;

use super::connection::ClientFlags;
use super::input::{Format, Input, InputFlags, Next};
use super::schema::{Learned, of_nodes, service_of_nodes};
use super::send::{self, reply_json};
use crate::codec::Codec;
use crate::failure::{Failure, Outcome};
use crate::program::Program;

/// Query a node and print the answers
///
/// Each input line is one query. Any node can answer. It first confirms with the leader that its state is current, unless
/// you set --within-ms or --stale. With --credential the leader answers, because only a session can be authenticated.
///
/// Exit code 1 if the node refused a query, 2 if the input is invalid, 3 if the node did not answer.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    input: InputFlags,
    /// Ask this node [default: the configured node; with --client, any]
    #[arg(long, value_name = "ID", conflicts_with = "credential")]
    node: Option<u16>,
    /// Accept an answer that is this old; 0 gives a linearizable read
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 0, value_parser = units::milliseconds)]
    within_ms: u64,
    /// Accept an answer of any age, also from a node without a leader
    #[arg(long, conflicts_with = "within_ms")]
    stale: bool,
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
    fn demand(&self) -> ReadConsistency {
        let ns = |ms: u64| ms.saturating_mul(Nanos::MILLISECOND);
        ReadConsistency {
            within_ns: if self.stale {
                ReadConsistency::default().within_ns
            } else {
                ns(self.within_ms)
            },
            at_least: Sequence(self.at_least),
            wait_ns: ns(self.wait_ms),
        }
    }
}

pub fn run(args: Args, program: &dyn Program) -> Outcome {
    let connection = args.client.load()?;
    if connection.has_credential() {
        if args.node.is_some() || args.at_least > 0 || args.stale {
            return Err(Failure::usage(
                "--node, --at-least and --stale cannot be used with a credential, because the leader then answers",
            ));
        }
        let queries = send::Args::queries(args.client, args.input, args.json);
        return send::run_with(&queries, &connection, program);
    }
    let kind = program.codec(&connection.group);
    let format = Format {
        service: kind,
        queries: true,
        payload_bytes_max: LOCAL_QUESTION_BYTES_MAX,
        too_long_code: EXIT_USAGE,
    };
    if args.input.dry_run {
        return Input::dry_run(&args.input.input, format, args.json);
    }
    let mut input = Input::new(&args.input.input, format)?;
    let (mut reader, nodes) = connection.reader()?;
    let mut nodes = args.node.map_or(nodes, |node| vec![NodeId(node)]);
    let (mut schema, mut is_unsure) = (None, false);
    if (connection.guesses(kind) || kind.is_assumed()) && !args.input.raw {
        match of_nodes(&connection, &mut reader, &mut nodes, args.demand().wait_ns)? {
            Learned::Typed(typed) => schema = Some(*typed),
            Learned::Untyped if connection.guesses(kind) => {
                input.set_service(service_of_nodes(&mut reader, &nodes, args.demand().wait_ns));
            }
            Learned::Untyped => {}
            Learned::Nothing => is_unsure = true,
        }
    }
    let kind = input.adopt(schema)?;
    let mut requests = input.start()?;
    Ok(with_stdout(|out| {
        let (mut code, mut is_checked) = (EXIT_DONE, false);
        loop {
            out.flush()?;
            // A reader has no session that could expire meanwhile.
            let request = match requests.next(Duration::MAX) {
                Ok(Next::Request(request)) => request,
                Ok(Next::Pending) => continue,
                Ok(Next::End) if requests.mistyped => return Ok(code.max(EXIT_USAGE)),
                Ok(Next::End) => return Ok(code),
                Err(failure) => return Ok(failure.report()),
            };
            let (name, number) = (&requests.name, request.line);
            let mut payload = Vec::new();
            let read = ask(&mut reader, &mut nodes, &request.bytes, args.demand(), &mut payload);
            // After the query, so that a silent node is waited for only once.
            if !is_checked && !matches!(read, Err(ReadError::Unanswered(_, None))) {
                match super::schema::check_node(&mut reader, nodes[0], kind) {
                    Ok(answered) => is_checked = answered,
                    Err(failure) => return Ok(failure.report()),
                }
            }
            if is_unsure && read.is_ok() {
                let wait_ns = args.demand().wait_ns;
                let learned = of_nodes(&connection, &mut reader, &mut nodes, wait_ns);
                if !matches!(learned, Ok(Learned::Untyped))
                    || (connection.guesses(kind)
                        && service_of_nodes(&mut reader, &nodes, wait_ns)
                            .is_some_and(|it| it.name() != kind.name()))
                {
                    complain(&"the node did not send its schema in time; repeat the command");
                    return Ok(EXIT_FAILURE);
                }
                is_unsure = false;
            }
            match read {
                Ok(read) => print(out, kind, number, &read, args.json)?,
                Err(ReadError::Unanswered(outcome, lag)) => {
                    code = code.max(code_of(outcome));
                    if outcome == ReadOutcome::TooStale {
                        complain(&format!(
                            "{name}: line {number}: the node cannot confirm its state; --stale accepts an old answer"
                        ));
                    }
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

/// Asks the nodes in turn until one has not failed and is current enough. That node is first afterwards.
fn ask(
    reader: &mut UdpReader,
    nodes: &mut [NodeId],
    query: &[u8],
    demand: ReadConsistency,
    payload: &mut Vec<u8>,
) -> Result<Read, ReadError> {
    for _ in 1..nodes.len() {
        match reader.ask_with_payload(nodes[0], query, demand, payload) {
            Err(ReadError::Unanswered(outcome, _))
                if code_of(outcome) == EXIT_FAILURE || outcome == ReadOutcome::TooStale =>
            {
                nodes.rotate_left(1);
            }
            read => return read,
        }
    }
    reader.ask_with_payload(nodes[0], query, demand, payload)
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
    writeln!(out, "{}", kind.json_line(&object, MessageKind::Answer, &read.reply))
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
    let ReadOutcome::Rejected { code } = outcome else { return writeln!(out, "{object}") };
    writeln!(out, "{}", kind.json_line(&object, MessageKind::Rejection(Rejection(code)), payload))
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
