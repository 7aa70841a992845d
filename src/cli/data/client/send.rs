//! `quorate send`: sends one command per input line, and prints one reply per line.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate_base::text::escape;
use quorate_base::types::{Nanos, Timestamp};
use quorate_client::{Answer, Outcome, Refusal, Request};
use quorate_inspect::leader_schema;
use quorate_machine::service::built_in::book::command::{KIND_LOBSTER_DROP_STALE, Lobster};
use quorate_machine::service::built_in::book::report;
use quorate_machine::service::describe::Description;
use quorate_machine::service::{MessageKind, Rejection};
use quorate_sdk::client::deadline::deadline_after;
use quorate_sdk::client::session::UdpClient;
use quorate_sdk::config::units;

use super::connection::{ClientFlags, Connection};
use super::input::{Format, Input, InputFlags, Next, Requests};
use super::output::Output;
use super::session_file::{SavedCommand, SavedSession};
use crate::failure::Failure;
use crate::host::signals::stop_on_signals;
use crate::program::Program;

/// How often an idle client is polled while it waits for input.
const IDLE_POLL: Duration = Duration::from_millis(10);
/// The longest wait for a reply while the thread that reads the input or writes the output is awaited too.
const THREAD_POLL_NS: u64 = Nanos::MILLISECOND;
/// The longest wait for a reply otherwise. A signal and the timeout are noticed this late at most.
const SIGNAL_POLL_NS: u64 = 20 * Nanos::MILLISECOND;

// Why an outcome is unknown.
const SESSION_LOST: &str = "the session was lost";
const CLOSED_BY_TOO_LONG: &str = "the session ended because an earlier request was too long";
const TIMED_OUT: &str = "no reply in time";
const INTERRUPTED: &str = "interrupted before the reply";

/// Send commands to a running cluster and print the replies
///
/// Each input line is one command, and each output line is one reply. The `book` service takes orders such as
/// `new buy 100 @ 585.33 id 7`, and LOBSTER messages. `echo` and `sequencer` take any bytes. A typed service takes
/// JSON, and any other its text form or bytes.
///
/// Exit code 1 if a command was rejected, 2 if the input is invalid, 3 if a command could not be sent or got no reply.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    input: InputFlags,
    /// Send the lines as linearizable queries to the leader
    #[arg(long)]
    query: bool,
    /// Wait this long for a leader, and for the last replies
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = units::seconds)]
    timeout: u64,
    /// Let a command expire if the leader has not logged it this long after its line's turn came
    ///
    /// An expired command is rejected, and is never applied. A command that --session has saved keeps its deadline.
    #[arg(long, value_name = "MILLISECONDS", conflicts_with = "query")]
    #[arg(value_parser = units::within(units::milliseconds, 1..=u64::MAX))]
    max_age: Option<u64>,
    /// Save unanswered commands in this file, and resend those saved by an earlier run
    ///
    /// A resent command is applied at most once. The file holds the session's secret. It is written at exit, unless by
    /// SIGKILL, and removed when every command has a reply.
    #[arg(long, value_name = "FILE", conflicts_with = "query")]
    session: Option<PathBuf>,
    /// Send each command at once, even while earlier ones are unanswered
    #[arg(long)]
    no_gather: bool,
    /// Print one JSON object per reply
    #[arg(long)]
    json: bool,
}

impl Args {
    /// The arguments of `send --query` with its default timeout.
    pub(crate) fn queries(client: ClientFlags, input: InputFlags, json: bool) -> Self {
        Self {
            client,
            input,
            query: true,
            timeout: 10,
            max_age: None,
            session: None,
            no_gather: false,
            json,
        }
    }
}

pub fn run(args: &Args, program: &dyn Program) -> Result<u8, Failure> {
    run_with(args, &args.client.load()?, program)
}

pub(crate) fn run_with(
    args: &Args,
    connection: &Connection,
    program: &dyn Program,
) -> Result<u8, Failure> {
    let mut format = Format {
        service: program.codec(&connection.group),
        queries: args.query,
        payload_bytes_max: connection.group.command_bytes_max,
        too_long_code: EXIT_FAILURE,
    };
    if args.input.dry_run {
        return Input::dry_run(&args.input.input, format, args.json);
    }
    let guesses = connection.guesses(format.service);
    let asks_cluster = (guesses || format.service.is_assumed()) && !args.input.raw;
    let open = if asks_cluster { Input::new } else { Input::open };
    let mut input = open(&args.input.input, format)?;
    let mut saved = SavedSession::default();
    if let Some(file) = &args.session {
        let unreadable = |error| Failure::usage(format_args!("{}: {error}", escape::path(file)));
        saved = SavedSession::read(file).map_err(unreadable)?;
    }
    let timeout_ns = args.timeout.saturating_mul(Nanos::SECOND);
    let connected = connection.session("quorate send", timeout_ns, |options| {
        if args.session.is_some() {
            // The longest timeout that the cluster allows, so that a later run can resume.
            (options.session_timeout_ns, options.resume) = (u64::MAX, saved.ticket);
        }
    });
    if connected.is_err() && asks_cluster {
        input.adopt(None)?;
    }
    let mut client = connected?;
    client.client.set_gather(connection.gathers() && !args.no_gather);
    let checked = if asks_cluster {
        let learned = match saved.ticket {
            Some(_) => super::schema::of_resumed(connection, &mut client, timeout_ns),
            None => leader_schema::of_leader(&mut client, timeout_ns),
        };
        learned.and_then(|(schema, mut queries)| {
            if guesses && schema.is_none() && saved.ticket.is_some() {
                let (mut reader, nodes) = connection.reader()?;
                input.set_service(super::schema::service_of_nodes(&mut reader, &nodes, 0));
            } else if guesses && schema.is_none() {
                let (service, asked) = leader_schema::service_of_leader(&mut client, timeout_ns)?;
                input.set_service(service);
                queries += asked;
            }
            format.service = while_polling(&mut client, || input.adopt(schema))?;
            Ok(queries)
        })
    } else {
        leader_schema::check_leader(&mut client, format.service, timeout_ns)
    };
    // A resumed session stays open for a later run.
    if checked.is_err() && saved.commands.is_empty() {
        client.close(Nanos::SECOND);
    }
    let own_queries = checked?;
    let (mut requests, output) = (input.start()?, Output::start());
    let output = output.map_err(|e| Failure::failed(format_args!("cannot start a thread: {e}")))?;
    let replies = Replies {
        format,
        json: args.json,
        output,
        unanswered: args.session.as_ref().map(|_| saved.commands.iter().cloned().collect()),
        own_queries,
        why_unknown: SESSION_LOST,
        counts: Counts::default(),
    };
    let is_interrupted = Arc::default();
    if args.session.is_some() {
        stop_on_signals(&is_interrupted)?;
    }
    let resumed_file = args.session.clone().filter(|_| saved.ticket.is_some());
    let max_age = args.max_age.map(Duration::from_millis);
    let mut sender = Sender { client, replies, timeout_ns, max_age, is_interrupted, resumed_file };
    let sent = sender.resend(&saved.commands).and_then(|()| sender.send_all(&mut requests));
    let stopped = sent
        .map_or_else(Failure::report, |()| if requests.mistyped { EXIT_USAGE } else { EXIT_DONE });
    let Sender { client, replies, .. } = sender.close();
    connection.report_revocation(&client);
    replies.summarize();
    let stored = match (&args.session, replies.unanswered) {
        // The file now belongs to the run that has the session.
        _ if client.client.is_replaced() => {
            complain(
                &"another client has taken over the session, and has the results of its commands",
            );
            Ok(())
        }
        (Some(file), Some(commands)) => {
            let saved = SavedSession { ticket: client.client.ticket(), commands: commands.into() };
            saved.write(file).map_err(|error| Failure::file(file, error))
        }
        _ => Ok(()),
    };
    let written = replies.output.finish();
    stored?;
    let mismatch = if client.client.mismatch().is_some() { EXIT_FAILURE } else { EXIT_DONE };
    let codes = [written, stopped, mismatch, replies.counts.exit_code()];
    Ok(codes.into_iter().find(|code| *code != EXIT_DONE).unwrap_or(EXIT_DONE))
}

/// Keeps an idle session alive while `work` runs.
fn while_polling<T: Send>(
    client: &mut UdpClient,
    work: impl FnOnce() -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    thread::scope(|scope| {
        let worker = thread::Builder::new().spawn_scoped(scope, work);
        let worker =
            worker.map_err(|e| Failure::failed(format_args!("cannot start a thread: {e}")))?;
        while !worker.is_finished() {
            client.poll(|_| {});
            thread::sleep(Duration::from_millis(1));
        }
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Submits requests, and keeps polling the session while the input or the output is slow.
struct Sender {
    client: UdpClient,
    replies: Replies,
    timeout_ns: u64,
    max_age: Option<Duration>,
    /// A signal has arrived, and the session must be saved.
    is_interrupted: Arc<AtomicBool>,
    /// The file from which the session was resumed, until new commands make it obsolete.
    resumed_file: Option<PathBuf>,
}

impl Sender {
    fn resend(&mut self, commands: &[SavedCommand]) -> Result<(), Failure> {
        let sent = commands.iter().try_for_each(|it| self.submit(&it.bytes, false, it.deadline));
        sent.map_err(|refusal| {
            Failure::failed(format_args!("cannot resend a saved command: {refusal}"))
        })
    }

    fn send_all(&mut self, requests: &mut Requests) -> Result<(), Failure> {
        let Format { service, queries, .. } = self.replies.format;
        while !self.replies.output.is_closed() {
            if self.is_interrupted.load(Relaxed) {
                return Err(Failure::failed("interrupted; any further input was not sent"));
            }
            let idle = self.client.client.unanswered() == 0;
            let next = if self.replies.output.is_backed_up() {
                Next::Pending
            } else {
                requests.next(if idle { IDLE_POLL } else { Duration::ZERO })?
            };
            let mut request = match next {
                Next::Request(request) => request,
                Next::Pending => {
                    self.wait_at_most(THREAD_POLL_NS);
                    continue;
                }
                Next::End => return Ok(()),
            };
            let deadline = self.max_age.map(deadline_after);
            if let Some(why) = self.obstacle_to_input()? {
                let (name, line) = (&requests.name, request.line);
                return Err(Failure::failed(format_args!("{name}: line {line}: not sent: {why}")));
            }
            let unsent = |refusal| {
                let (name, line) = (&requests.name, request.line);
                Failure::failed(format_args!("{name}: line {line}: not sent: {refusal}"))
            };
            if service.is_book()
                && !queries
                && let Some(message) = Lobster::submission(&mut request.bytes)
            {
                message.kind = KIND_LOBSTER_DROP_STALE;
            }
            self.submit(&request.bytes, queries, deadline).map_err(unsent)?;
            if let Some(unanswered) = &mut self.replies.unanswered {
                unanswered.push_back(SavedCommand { bytes: request.bytes, deadline });
            }
            // The client packs the commands that are queued between two polls.
            if !requests.has_next() {
                self.client.poll(|answer| self.replies.take(&answer));
                self.replies.output.flush();
            }
        }
        Err(Failure::new(EXIT_DONE, "stdout was closed; any further input was not sent"))
    }

    /// Why no line of the input may be sent, if that is so.
    ///
    /// Before the first new command of a resumed session, this removes the session's file. If this
    /// run were killed, the next one would otherwise use the new commands' numbers again.
    fn obstacle_to_input(&mut self) -> Result<Option<&'static str>, Failure> {
        if let Some(file) = self.resumed_file.take() {
            self.wait_for_replies();
            if self.client.client.unanswered() > 0 {
                return Ok(Some("the saved commands are still unanswered"));
            }
            if self.client.client.ticket().is_some() {
                SavedSession::default()
                    .write(&file)
                    .map_err(|error| Failure::file(&file, error))?;
            }
        }
        let differs = "the session has applied other commands than those in the session file";
        Ok(self.client.client.mismatch().map(|_| differs))
    }

    /// Hands one request to the client, and takes replies while it has no room.
    fn submit(
        &mut self,
        bytes: &[u8],
        query: bool,
        deadline: Option<Timestamp>,
    ) -> Result<(), Refusal> {
        let give_up_at = self.client.now().plus(self.timeout_ns);
        loop {
            let client = &mut self.client.client;
            let queued = if query {
                client.query(bytes).map(drop)
            } else {
                client.send_before(bytes, deadline).map(drop)
            };
            match queued {
                Ok(()) => return Ok(()),
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => return Err(refusal),
                Err(refusal) if !self.may_wait(give_up_at) => return Err(refusal),
                Err(_) => self.wait(),
            }
        }
    }

    fn may_wait(&self, deadline: Nanos) -> bool {
        self.client.now() < deadline && !self.is_interrupted.load(Relaxed)
    }

    /// Prints the replies so far, and waits for more.
    fn wait(&mut self) {
        let has_output = self.replies.output.has_pending();
        self.wait_at_most(if has_output { THREAD_POLL_NS } else { SIGNAL_POLL_NS });
    }

    fn wait_at_most(&mut self, wait_ns: u64) {
        self.client.turn_within(wait_ns, |answer| self.replies.take(&answer));
        self.replies.output.flush();
    }

    fn wait_for_replies(&mut self) {
        let deadline = self.client.now().plus(self.timeout_ns);
        while self.client.client.unanswered() > 0 && self.may_wait(deadline) {
            self.wait();
        }
    }

    fn close(mut self) -> Self {
        self.wait_for_replies();
        // Giving up leaves the session open in the cluster, so that it can be resumed.
        if self.client.client.unanswered() > 0 {
            if let Some(cause) = self.client.diagnosis() {
                complain(&cause);
            }
            self.replies.why_unknown =
                if self.is_interrupted.load(Relaxed) { INTERRUPTED } else { TIMED_OUT };
            self.client.client.give_up(|answer| self.replies.take(&answer));
        }
        if let Some(bytes) = self.client.client.reduced_datagram_bytes() {
            complain(&format!(
                "the path to the node drops large datagrams (small MTU); sent at most {bytes} bytes. \
                 Correct the MTU, or set transport.datagram_bytes = {}",
                quorate_transport::stream::path_mtu::setting_for(bytes)
            ));
        }
        self.client.close(Nanos::SECOND);
        self
    }
}

#[derive(Default)]
struct Counts {
    rejected: u64,
    unknown: u64,
    stale_dropped: u64,
}

impl Counts {
    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Applied => {}
            Outcome::Rejected { .. } | Outcome::TooLong => self.rejected += 1,
            // A forgotten reply may have been a rejection.
            Outcome::Unknown | Outcome::Forgotten => self.unknown += 1,
        }
    }

    fn exit_code(&self) -> u8 {
        match (self.unknown, self.rejected) {
            (0, 0) => EXIT_DONE,
            (0, _) => EXIT_FINDINGS,
            _ => EXIT_FAILURE,
        }
    }
}

/// Prints and counts replies.
struct Replies {
    format: Format,
    json: bool,
    output: Output,
    /// With `--session`: the commands without a reply, oldest first.
    unanswered: Option<VecDeque<SavedCommand>>,
    /// The session's queries before the first one of the input.
    own_queries: u64,
    /// The reason for the unknown outcomes that follow. An answer does not carry it, but the client
    /// ends requests by itself only when it loses its session, or after one that was too long.
    why_unknown: &'static str,
    counts: Counts,
}

impl Replies {
    fn take(&mut self, answer: &Answer<'_>) {
        if answer.outcome == Outcome::TooLong {
            self.why_unknown = CLOSED_BY_TOO_LONG;
        }
        let known = answer.outcome != Outcome::Unknown;
        let number = match answer.request {
            Request::Command(command) => command.0,
            Request::Query(query) => query.saturating_sub(self.own_queries),
        };
        if let Some(unanswered) = self.unanswered.as_mut().filter(|_| known) {
            unanswered.pop_front(); // replies arrive in order
        }
        self.counts.add(answer.outcome);
        let service = self.format.service;
        if answer.outcome == Outcome::Applied && service.is_book() {
            self.counts.stale_dropped += report::stale_dropped(answer.reply);
        }
        let (outcome, text) = match answer.outcome {
            Outcome::Applied => ("applied", None),
            Outcome::Rejected { code } => {
                ("rejected", Some(service.describe_rejection(Rejection(code), answer.reply)))
            }
            Outcome::TooLong => ("rejected", Some("too long".into())),
            Outcome::Forgotten => ("forgotten", Some(answer.outcome.to_string())),
            Outcome::Unknown => {
                let why = self.why_unknown;
                ("unknown", Some(format!("{why}; it may or may not have been applied")))
            }
        };
        let kind = if self.format.queries { MessageKind::Answer } else { MessageKind::Reply };
        let applied = || service.describe(kind, answer.reply);
        let line = if self.json {
            let reply = text.map_or_else(|| reply_json(&applied()), Value::from);
            let sequence = answer.sequence.0;
            let object = json!({ "request": number, "outcome": outcome, "sequence": sequence, "reply": reply });
            match answer.outcome {
                Outcome::Applied => service.json_line(&object, kind, answer.reply),
                Outcome::Rejected { code } => service.json_line(
                    &object,
                    MessageKind::Rejection(Rejection(code)),
                    answer.reply,
                ),
                _ => object.to_string(),
            }
        } else {
            text.map_or_else(|| applied().text, |text| format!("{outcome}: {text}"))
        };
        self.output.line(&line);
    }

    fn summarize(&self) {
        let stale_dropped = self.counts.stale_dropped;
        if stale_dropped > 0 {
            complain(&format_args!("stale orders dropped by LOBSTER messages: {stale_dropped}"));
        }
    }
}

/// The `reply` value of a JSON line.
pub(crate) fn reply_json(reply: &Description) -> Value {
    serde_json::from_str(&reply.to_json()).unwrap_or_else(|_| reply.text.as_str().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgotten_reply_is_not_a_success() {
        let mut counts = Counts::default();
        counts.add(Outcome::Forgotten);
        assert_eq!(counts.exit_code(), EXIT_FAILURE);
    }
}
