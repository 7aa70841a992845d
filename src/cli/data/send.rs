//! `quorate send`: sends one command per input line, and prints one reply per line.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use zerocopy::IntoBytes;

use quorate::client::{Answer, ClientState, ConnectError, Credential, Outcome, Refusal, Request};
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::runtime::config::{Settings, units};
use quorate::runtime::terminal::complain;
use quorate::runtime::{ConnectOptions, HostClient};
use quorate::service::book::command::{KIND_LOBSTER_DROP_STALE, Lobster, WOULD_CROSS};
use quorate::service::book::{Query, report};
use quorate::service::describe::Description;
use quorate::service::{MessageKind, Rejection};
use quorate::text::escape;
use quorate::types::Nanos;

use super::input::{Format, Input, InputFlags, Next, Requests};
use super::output::Output;
use super::session_file::SavedSession;
use crate::cli::failure::{Exit, Failure};
use crate::cli::flags::ConfigFlags;
use crate::cli::program::Program;
use crate::cli::security::credential::CredentialFlag;

/// How often an idle client is polled while it waits for input.
const IDLE_POLL: Duration = Duration::from_millis(10);

/// Send commands to a running group and print the replies
///
/// Each input line is one command, and each output line is one reply. The `book` service takes orders such as
/// `new buy 100 @ 585.33 id 7`, and LOBSTER messages. `echo` and `sequencer` take any bytes. Your own service takes
/// its text form, or any bytes if it has none.
///
/// Exit code 1 if a command was rejected, 2 if the input is invalid, 3 if a command could not be sent or got no reply.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    #[command(flatten)]
    input: InputFlags,
    #[command(flatten)]
    credential: CredentialFlag,
    /// Send the lines as linearizable queries to the leader
    #[arg(long)]
    query: bool,
    /// Wait this long for a leader, and for the last replies
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = units::seconds)]
    timeout: u64,
    /// Save unanswered commands in this file, and resend those saved by an earlier run
    ///
    /// A resent command is applied at most once. The file holds the session's secret, and is removed when every command has a
    /// reply.
    #[arg(long, value_name = "FILE", conflicts_with = "query")]
    session: Option<PathBuf>,
    /// Print one JSON object per reply
    #[arg(long)]
    json: bool,
}

impl Args {
    /// The arguments of `send --query` with its default timeout.
    pub(super) fn queries(
        config: ConfigFlags,
        input: InputFlags,
        credential: CredentialFlag,
        json: bool,
    ) -> Self {
        Self { config, input, credential, query: true, timeout: 10, session: None, json }
    }
}

pub(crate) fn run(args: &Args, program: &dyn Program) -> Result<u8, Failure> {
    let settings = args.config.settings()?;
    let format = Format {
        service: program.codec(&settings.group),
        queries: args.query,
        payload_bytes_max: settings.group.command_bytes_max,
        too_long_code: EXIT_FAILURE,
    };
    if args.input.dry_run {
        return Input::dry_run(&args.input.input, format, args.json);
    }
    let input = Input::open(&args.input.input, format)?;
    let mut options = ConnectOptions::of(&settings, "quorate send");
    options.faults = None;
    let mut saved = SavedSession::default();
    if let Some(file) = &args.session {
        let unreadable = |error| Failure::usage(format_args!("{}: {error}", escape::path(file)));
        saved = SavedSession::read(file).map_err(unreadable)?;
        // The longest timeout that the group allows, so that a later run can resume.
        (options.session_timeout_ns, options.resume) = (u64::MAX, saved.ticket);
    }
    let timeout_ns = args.timeout.saturating_mul(Nanos::SECOND);
    let client = connect(options, args.credential.load()?.as_ref(), &settings, timeout_ns)?;
    let (mut requests, output) = (input.start()?, Output::start());
    let output = output.map_err(|e| Failure::failed(format_args!("cannot start a thread: {e}")))?;
    let replies = Replies {
        format,
        json: args.json,
        output,
        unanswered: args.session.as_ref().map(|_| saved.commands.iter().cloned().collect()),
        drops_stale: None,
        counts: Counts::default(),
    };
    let mut sender = Sender { client, replies, timeout_ns };
    let sent = sender.resend(&saved.commands).and_then(|()| sender.send_all(&mut requests));
    let stopped = sent.map(|()| if requests.mistyped { EXIT_USAGE } else { EXIT_DONE }).exit_code();
    let Sender { client, replies, .. } = sender.close();
    replies.summarize();
    let stored = match (&args.session, replies.unanswered) {
        (Some(file), Some(commands)) => {
            let saved = SavedSession { ticket: client.client.ticket(), commands: commands.into() };
            saved.write(file).map_err(|error| Failure::file(file, error))
        }
        _ => Ok(()),
    };
    let written = replies.output.finish();
    stored?;
    let codes = [written, stopped, replies.counts.exit_code()];
    Ok(codes.into_iter().find(|code| *code != EXIT_DONE).unwrap_or(EXIT_DONE))
}

/// Opens a session, or returns the most specific reason why that failed.
fn connect(
    options: ConnectOptions,
    credential: Option<&Credential>,
    settings: &Settings,
    timeout_ns: u64,
) -> Result<HostClient, Failure> {
    let mut client = HostClient::new(options).map_err(Failure::failed)?;
    client.configure(settings);
    if let Some(credential) = credential {
        client.authenticate(credential).map_err(Failure::usage)?;
    }
    let Err(error) = client.connect(timeout_ns) else { return Ok(client) };
    if let ConnectError::Credential(refusal) = error {
        return Err(Failure::failed(refusal));
    }
    let closed = matches!(client.client.state(), ClientState::Closed(_));
    Err(Failure::failed(match client.diagnosis().filter(|_| !closed) {
        Some(cause) => format!("no session after {} ms: {cause}", timeout_ns / Nanos::MILLISECOND),
        None => error.to_string(),
    }))
}

/// Submits requests, and keeps polling the session while the input or the output is slow.
struct Sender {
    client: HostClient,
    replies: Replies,
    timeout_ns: u64,
}

impl Sender {
    fn resend(&mut self, commands: &[Vec<u8>]) -> Result<(), Failure> {
        commands.iter().try_for_each(|command| self.submit(command, false)).map_err(|refusal| {
            Failure::failed(format_args!("cannot resend a saved command: {refusal}"))
        })
    }

    fn send_all(&mut self, requests: &mut Requests) -> Result<(), Failure> {
        let Format { service, queries, .. } = self.replies.format;
        while !self.replies.output.is_closed() {
            let idle = self.client.client.unanswered() == 0;
            let next = if self.replies.output.is_backed_up() {
                Next::Pending
            } else {
                requests.next(if idle { IDLE_POLL } else { Duration::ZERO })?
            };
            let mut request = match next {
                Next::Request(request) => request,
                Next::Pending => {
                    self.wait();
                    continue;
                }
                Next::End => return Ok(()),
            };
            let unsent = |refusal| {
                let (name, line) = (&requests.name, request.line);
                Failure::failed(format_args!("{name}: line {line}: not sent: {refusal}"))
            };
            if service.is_book()
                && !queries
                && let Some(message) = Lobster::submission(&mut request.bytes)
                && self.drops_stale().map_err(unsent)?
            {
                message.kind = KIND_LOBSTER_DROP_STALE;
            }
            self.submit(&request.bytes, queries).map_err(unsent)?;
            if let Some(unanswered) = &mut self.replies.unanswered {
                unanswered.push_back(request.bytes);
            }
            self.client.poll(|answer| self.replies.take(&answer));
            self.replies.output.flush();
        }
        Err(Failure::new(EXIT_DONE, "stdout was closed; any further input was not sent"))
    }

    /// Asks the leader, once, whether every member can drop stale orders.
    fn drops_stale(&mut self) -> Result<bool, Refusal> {
        if self.replies.drops_stale.is_none() {
            self.submit(Query::drops_stale().as_bytes(), true)?;
            self.wait_for_replies();
        }
        // Without an answer the two forms could end up mixed, so nothing more is sent.
        self.replies.drops_stale.ok_or(Refusal::NotConnected)
    }

    /// Hands one request to the client, and takes replies while it has no room.
    fn submit(&mut self, bytes: &[u8], query: bool) -> Result<(), Refusal> {
        let deadline = self.client.now().plus(self.timeout_ns);
        loop {
            let client = &mut self.client.client;
            match if query { client.query(bytes).map(drop) } else { client.send(bytes).map(drop) } {
                Ok(()) => return Ok(()),
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => return Err(refusal),
                Err(refusal) if self.client.now() >= deadline => return Err(refusal),
                Err(_) => self.wait(),
            }
        }
    }

    /// Prints the replies so far, and waits briefly for more.
    fn wait(&mut self) {
        self.client.turn_within(Nanos::MILLISECOND, |answer| self.replies.take(&answer));
        self.replies.output.flush();
    }

    fn wait_for_replies(&mut self) {
        let deadline = self.client.now().plus(self.timeout_ns);
        while self.client.client.unanswered() > 0 && self.client.now() < deadline {
            self.wait();
        }
    }

    fn close(mut self) -> Self {
        self.wait_for_replies();
        // Giving up leaves the session open in the group, so that it can be resumed.
        if self.client.client.unanswered() > 0 {
            self.client.client.give_up(|answer| self.replies.take(&answer));
        }
        if let Some(bytes) = self.client.client.reduced_datagram_bytes() {
            complain(&format!(
                "the path to the node drops large datagrams (small MTU); sent at most {bytes} bytes. \
                 Correct the MTU, or set transport.datagram_bytes = {bytes}"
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
    /// Book commands rejected because they would cross.
    crossing: u64,
    stale_dropped: u64,
}

impl Counts {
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
    unanswered: Option<VecDeque<Vec<u8>>>,
    /// The leader's answer to [`Query::drops_stale`].
    drops_stale: Option<bool>,
    counts: Counts,
}

impl Replies {
    fn take(&mut self, answer: &Answer<'_>) {
        let known = answer.outcome != Outcome::Unknown;
        let number = match answer.request {
            Request::Command(command) => command.0,
            Request::Query(query) if self.format.queries => query,
            Request::Query(_) => {
                self.drops_stale = known.then_some(answer.outcome == Outcome::Applied);
                return;
            }
        };
        if let Some(unanswered) = self.unanswered.as_mut().filter(|_| known) {
            unanswered.pop_front(); // replies arrive in order
        }
        self.count(answer);
        let service = self.format.service;
        let (outcome, text) = match answer.outcome {
            Outcome::Applied => ("applied", None),
            Outcome::Rejected { code } => {
                ("rejected", Some(service.describe_rejection(Rejection(code), answer.reply)))
            }
            Outcome::TooLong => ("rejected", Some("too long".into())),
            Outcome::Forgotten => {
                ("forgotten", Some("processed earlier; the reply is no longer stored".into()))
            }
            Outcome::Unknown => {
                ("unknown", Some("no reply in time; it may or may not have been applied".into()))
            }
        };
        let kind = if self.format.queries { MessageKind::Answer } else { MessageKind::Reply };
        let applied = || service.describe(kind, answer.reply);
        let line = if self.json {
            let reply = text.map_or_else(|| reply_json(&applied()), Value::from);
            let sequence = answer.sequence.0;
            let object = json!({ "request": number, "outcome": outcome, "sequence": sequence, "reply": reply });
            escape::json(&object.to_string()).into_owned()
        } else {
            text.map_or_else(|| applied().text, |text| format!("{outcome}: {text}"))
        };
        self.output.line(&line);
    }

    fn count(&mut self, answer: &Answer<'_>) {
        let counts = &mut self.counts;
        match answer.outcome {
            Outcome::Applied if self.format.service.is_book() => {
                counts.stale_dropped += report::stale_dropped(answer.reply);
            }
            Outcome::Applied | Outcome::Forgotten => {}
            Outcome::Rejected { code } => {
                counts.rejected += 1;
                counts.crossing += u64::from(Rejection(code) == WOULD_CROSS);
            }
            Outcome::TooLong => counts.rejected += 1,
            Outcome::Unknown => counts.unknown += 1,
        }
    }

    fn summarize(&self) {
        let Counts { crossing, stale_dropped, .. } = self.counts;
        if stale_dropped > 0 {
            complain(&format_args!("stale orders dropped by LOBSTER messages: {stale_dropped}"));
        }
        if crossing > 0 && self.drops_stale == Some(false) {
            complain(&format_args!(
                "commands rejected as crossing: {crossing}. LOBSTER messages drop stale orders only \
                 once every member has reported feature level 2; start or upgrade all members"
            ));
        }
    }
}

/// The `reply` value of a JSON line.
pub(super) fn reply_json(reply: &Description) -> Value {
    serde_json::from_str(&reply.to_json()).unwrap_or_else(|_| reply.text.as_str().into())
}
