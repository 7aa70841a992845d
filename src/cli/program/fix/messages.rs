//! `quorate fix messages`: merges a counterparty's commands in the log with its private stream.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use quorate_admin::protocol::views::Accepted;
use quorate_admin::protocol::{Refusal, Route};
use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::output::StreamName;
use quorate_base::text::escape;
use quorate_data::streams::fix_transcript::{Line, Transcript};
use quorate_inspect::codec::Codec;
use quorate_machine::service::{IdentityName, MessageKind};
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::subscription::subscriber::Subscriber;
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::Start;
use serde_json::json;

use super::list::show;
use crate::failure::{Failure, Outcome, with_output};

/// How often an idle subscription checks whether it has caught up.
const IDLE: Duration = Duration::from_millis(50);

#[derive(clap::Args)]
pub(super) struct Args {
    /// The counterparty's identity
    name: String,
    /// Leave out the messages before this time, such as 2026-03-02T08:00:00Z
    #[arg(long, value_name = "TIME")]
    since: Option<jiff::Timestamp>,
    /// Use this file from `quorate config client` instead of a node's configuration
    #[arg(long, value_name = "FILE")]
    client: Option<PathBuf>,
    /// Log in with this file from `quorate identity issue` [default: that of the client file]
    #[arg(long, value_name = "FILE")]
    credential: Option<PathBuf>,
}

pub(super) fn run(common: &super::Args, args: &Args, service: Option<Codec>) -> Outcome {
    let service = service.filter(|codec| codec.has_text_form()).ok_or_else(|| {
        Failure::usage("only the service's own program can decode its FIX messages; run that")
    })?;
    let (client, party) = (client(common, args)?, party(common, args)?);
    let since =
        args.since.map_or(0, |time| u64::try_from(time.as_nanosecond().max(0)).unwrap_or(u64::MAX));
    let stream = subscribe(&client, StreamName::private(party), Start::Oldest)?;
    let transcript = Transcript::new(party);
    let mut merge = Merge { stream, transcript, waiting: VecDeque::new(), since, start: None };
    // The end of the stream is fixed before that of the log, so the log has the cause of each record.
    merge.read_through(0)?;
    let Some(start) = merge.start else {
        return Err(Failure::finding(format!("no FIX messages of {party} are stored")));
    };
    let mut log = subscribe(&client, StreamName::LOG, Start::At(start))?;
    with_output(|out| {
        while !log.is_caught_up() {
            let message = match log.recv(IDLE) {
                Ok(Some(message)) => message,
                Ok(None) => continue,
                Err(SubscribeError::TooOld { oldest, .. }) => {
                    complain(&format_args!(
                        "warning: inbound messages before entry {oldest} are no longer in the log"
                    ));
                    log = subscribe(&client, StreamName::LOG, Start::At(oldest))?;
                    continue;
                }
                Err(error) => return Err(failure(StreamName::LOG, &error).into()),
            };
            let Some(found) = message.log_entry() else { continue };
            let entry = found.header.sequence().0;
            merge.print_through(entry.saturating_sub(1), out, common.json)?;
            merge.read_through(entry)?;
            let describe = |bytes: &[u8]| service.custom_text(MessageKind::Command, bytes);
            let inbound = merge.transcript.inbound(&found, &describe);
            if let Some(line) = inbound.filter(|line| line.time_ns >= since) {
                print(out, &line, common.json)?;
            }
        }
        merge.print_through(u64::MAX, out, common.json).map(|()| EXIT_DONE)
    })
}

fn client(common: &super::Args, args: &Args) -> Result<ClientConfig, Failure> {
    let mut client = if let Some(path) = &args.client {
        ClientConfig::load(path).map_err(Failure::usage)?
    } else {
        let target = common.node.target()?;
        ClientConfig::of(target.settings().ok_or_else(|| {
            Failure::usage("`fix messages` reads streams; use --client FILE instead of --remote")
        })?)
    };
    client.credential_file = args.credential.clone().or(client.credential_file);
    if client.credential_file.is_none() {
        return Err(Failure::usage(
            "`fix messages` needs --credential FILE of an identity that may read all streams; run \
             `quorate identity issue NAME`, and then `quorate identity grant NAME --all`",
        ));
    }
    client.timeout = Duration::from_secs(common.wait);
    Ok(client)
}

/// Lets the local node refuse an unknown name. Reading the streams needs no access to that node.
fn party(common: &super::Args, args: &Args) -> Result<IdentityName, Failure> {
    let request = show(&args.name)?;
    if args.client.is_none()
        && let Ok(Err(Refusal::Declined(why))) =
            common.node.target()?.admin().reply::<Accepted>(&request, Route::Direct)
    {
        complain(&format_args!("warning: {}", escape::text(&why)));
    }
    args.name.parse().map_err(Failure::usage)
}

fn subscribe(client: &ClientConfig, name: StreamName, start: Start) -> Result<Subscriber, Failure> {
    let subscriber = Subscriber::begin(client, name, start).map_err(Failure::usage)?;
    Ok(subscriber.in_current_generation())
}

fn failure(stream: StreamName, error: &SubscribeError) -> Failure {
    let text = format!("{stream}: {error}");
    match error {
        SubscribeError::Unavailable(_) => Failure::failed(text),
        _ => Failure::refused(text),
    }
}

/// Reads the counterparty's stream just ahead of the log.
struct Merge {
    stream: Subscriber,
    transcript: Transcript,
    /// The records of the current entry, and the first one after it.
    waiting: VecDeque<Line>,
    since: u64,
    /// The entry from which the log is needed, once a record has been read.
    start: Option<u64>,
}

impl Merge {
    /// Reads until a record of a later entry waits, or the stream ends.
    fn read_through(&mut self, entry: u64) -> Result<(), Failure> {
        while self.waiting.back().is_none_or(|last| last.entry <= entry) && self.read()? {}
        Ok(())
    }

    fn print_through(&mut self, entry: u64, out: &mut dyn Write, as_json: bool) -> io::Result<()> {
        loop {
            match self.waiting.front() {
                Some(line) if line.entry > entry => return Ok(()),
                Some(line) => {
                    print(out, line, as_json)?;
                    self.waiting.pop_front();
                }
                None => {
                    if !self.read()? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Returns false at the end of the stream.
    fn read(&mut self) -> Result<bool, Failure> {
        if self.stream.is_caught_up() {
            return Ok(false);
        }
        let name = StreamName::private(self.transcript.party);
        let received = self.stream.recv(IDLE).map_err(|error| failure(name, &error))?;
        let Some(record) = received else { return Ok(true) };
        let (Some(entry), Some(time)) = (record.sequence, record.time) else {
            return Err(Failure::refused(format!(
                "record {} of {name} was stored without its log entry, so it cannot be put in \
                 order; read it with `subscribe --stream {name}`",
                record.number
            )));
        };
        let line = self.transcript.outbound(entry.0, time.0, record.bytes);
        if line.time_ns < self.since {
            self.start = Some(entry.0);
            return Ok(true);
        }
        if self.start.is_none() && record.number > 1 {
            complain(&format_args!(
                "warning: outbound messages before entry {} are no longer stored",
                entry.0
            ));
            self.start = Some(1);
        }
        self.start.get_or_insert(entry.0);
        self.waiting.push_back(line);
        Ok(true)
    }
}

fn print(out: &mut dyn Write, line: &Line, as_json: bool) -> io::Result<()> {
    let Line { entry, time_ns, direction, text } = line;
    let time = jiff::Timestamp::UNIX_EPOCH + Duration::from_nanos(*time_ns);
    let time = format!("{time:.6}");
    if as_json {
        let object = json!({"time": time, "entry": entry, "direction": direction, "text": text});
        return writeln!(out, "{}", escape::json(&object.to_string()));
    }
    writeln!(out, "{time} {direction:4} {text}")
}
