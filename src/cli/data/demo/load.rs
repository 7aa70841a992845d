//! The demo's client: sends commands and records each outcome.
//!
//! Without a fixed rate, it sends the first commands one at a time to measure latency, and the rest
//! as fast as possible to measure throughput.

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hdrhistogram::Histogram;

use quorate_base::error::EXIT_USAGE;
use quorate_base::limits::{COMMAND_BYTES_MAX, PIPELINE_MAX};
use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, Nanos, SessionId};
use quorate_client::{Answer, ClientState, Outcome, Refusal, Request};
use quorate_io::clock::SystemClock;
use quorate_machine::service::ServiceKind;
use quorate_machine::service::built_in::book::command::{KIND_LOBSTER_DROP_STALE, Lobster};
use quorate_machine::service::built_in::book::report::stale_dropped;
use quorate_machine::service::built_in::generator::Generator;
use quorate_sdk::client::session::{ConnectOptions, UdpClient};
use quorate_sdk::config::Settings;

use super::acknowledged::Acknowledged;
use super::kill::Progress;
use super::{Args, check, stopped};
use crate::client::input::{Format, Input, Next, Requests};
use crate::codec::Codec;
use crate::failure::Failure;

/// Commands in flight at a fixed rate or while leaders are killed.
const OUTSTANDING_MAX: usize = 64;
/// Commands that are sent one at a time, at most. They are also at most half of all commands.
const SINGLE_COMMANDS_MAX: u64 = 2_000;
/// How long each of them may take on average. A slower cluster answers fewer of them.
const SINGLE_NS_MAX: u64 = 1500 * Nanos::MICROSECOND;
/// How long to look for a leader.
const CONNECT_NS: u64 = 30 * Nanos::SECOND;
/// How long to wait for the last replies.
const DRAIN_NS: u64 = 30 * Nanos::SECOND;
/// How often progress is printed.
const PROGRESS_NS: u64 = 500 * Nanos::MILLISECOND;
/// Upper bound of the latency histogram.
const LATENCY_MAX_NS: u64 = 60 * Nanos::SECOND;

/// Where commands come from.
pub(super) enum Source {
    /// Lines of a file or of stdin.
    Lines { requests: Requests, book: bool },
    /// Generated orders.
    Orders { generator: Box<Generator>, left: u64 },
    /// Random bytes.
    Bytes { random: Prng, bytes: Vec<u8>, left: u64 },
}

/// Whether [`Source::next`] has produced a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Supply {
    Ready,
    Pending,
    End,
}

impl Source {
    pub(super) fn open(args: &Args, seed: u64) -> Result<Self, Failure> {
        let (payload, book) = (args.payload as usize, args.service == ServiceKind::Book);
        if payload > COMMAND_BYTES_MAX {
            let text = format!("--payload {payload}: the limit is {COMMAND_BYTES_MAX} bytes");
            return Err(Failure::usage(text));
        }
        let Some(path) = &args.input else {
            let left = args.commands();
            return Ok(if book {
                Self::Orders { generator: Box::new(Generator::new(seed)), left }
            } else {
                Self::Bytes { random: Prng::new(seed), bytes: vec![0; payload], left }
            });
        };
        let format = Format {
            service: Codec::BuiltIn(args.service),
            queries: false,
            payload_bytes_max: COMMAND_BYTES_MAX,
            too_long_code: EXIT_USAGE,
        };
        Ok(Self::Lines { requests: Input::open(path, format)?.start()?, book })
    }

    /// The number of commands, if it is known.
    fn total(&self) -> Option<u64> {
        match self {
            Self::Lines { .. } => None,
            Self::Orders { left, .. } | Self::Bytes { left, .. } => Some(*left),
        }
    }

    /// Puts the next command into `target`. With `go_on`, a generator continues past its count.
    pub(super) fn next(&mut self, target: &mut Vec<u8>, go_on: bool) -> Result<Supply, Failure> {
        target.clear();
        match self {
            Self::Lines { requests, book } => {
                match requests.next(Duration::ZERO)? {
                    Next::Request(request) => *target = request.bytes,
                    Next::Pending => return Ok(Supply::Pending),
                    Next::End => return Ok(Supply::End),
                }
                // Every node runs this program, so all of them know this form.
                if let Some(message) = Lobster::submission(target).filter(|_| *book) {
                    message.kind = KIND_LOBSTER_DROP_STALE;
                }
                Ok(Supply::Ready)
            }
            Self::Orders { left: 0, .. } | Self::Bytes { left: 0, .. } if !go_on => Ok(Supply::End),
            Self::Orders { generator, left } => {
                *left = left.saturating_sub(1);
                target.extend_from_slice(generator.command());
                Ok(Supply::Ready)
            }
            Self::Bytes { random, bytes, left } => {
                *left = left.saturating_sub(1);
                for chunk in bytes.chunks_mut(8) {
                    chunk.copy_from_slice(&random.next_u64().to_le_bytes()[..chunk.len()]);
                }
                target.extend_from_slice(bytes);
                Ok(Supply::Ready)
            }
        }
    }
}

/// The client's measurements.
pub(super) struct Load {
    pub(super) session: Option<SessionId>,
    pub(super) acknowledged: Acknowledged,
    pub(super) sent: u64,
    pub(super) rejected: u64,
    pub(super) unknown: u64,
    pub(super) stale_dropped: u64,
    pub(super) bytes: u64,
    /// The most commands in flight.
    pub(super) in_flight: usize,
    /// Replies per second, without the commands that were sent one at a time.
    pub(super) per_second: u64,
    /// The latency of all commands, and of those that were sent one at a time.
    pub(super) latency_ns: Histogram<u64>,
    pub(super) single_latency_ns: Histogram<u64>,
    /// For each kill, the longest wait for a reply while a command was due.
    pub(super) outages_ns: Vec<u64>,
}

impl Load {
    /// Sends all commands of `source`, and waits for every reply.
    pub(super) fn run(
        args: &Args,
        settings: &Settings,
        mut source: Source,
        progress: &Progress,
        stop: &AtomicBool,
    ) -> Result<Self, Failure> {
        let rate = args.rate();
        let mut options = ConnectOptions::of(settings, "quorate demo");
        let measures = rate == 0 && args.kills() == 0;
        options.in_flight_max = if measures { PIPELINE_MAX } else { OUTSTANDING_MAX };
        let in_flight = options.in_flight_max;
        let mut client = UdpClient::new(options).map_err(Failure::failed)?;
        let deadline = client.now().plus(CONNECT_NS);
        while client.client.state() != ClientState::Open {
            go_on(stop, progress)?;
            client.turn_within(20 * Nanos::MILLISECOND, |_| {});
            if client.now() > deadline {
                return Err(Failure::failed(
                    "no leader answered; rerun with --keep DIR and read the nodes' events",
                ));
            }
        }
        progress.connect();
        let total = source.total().filter(|_| args.kills() == 0);
        let mut sending = Sending::new(args.service, total, client.now())?;
        sending.load.in_flight = in_flight;
        if measures {
            sending.singles = total.map_or(u64::MAX, |total| total / 2).min(SINGLE_COMMANDS_MAX);
            sending.singles_deadline = sending.start.plus(sending.singles * SINGLE_NS_MAX);
        }
        let mut command = Vec::new();
        let kills_left = || args.kills() > 0 && !progress.kills_done();
        let mut supply = Supply::Pending;
        loop {
            if supply == Supply::Pending {
                supply = source.next(&mut command, kills_left())?;
            }
            if supply == Supply::End {
                break;
            }
            let due = sending.due(rate);
            let now = client.now();
            let has_room =
                client.client.unanswered() < if sending.is_single() { 1 } else { in_flight };
            if supply == Supply::Ready && now >= due && has_room {
                match client.client.send(&command) {
                    Ok(number) => {
                        sending.sent(number, due.max(sending.start), command.len(), now);
                        supply = Supply::Pending;
                        continue;
                    }
                    Err(Refusal::TooLong { bytes, bytes_max }) => {
                        let text = format!("a command has {bytes} bytes; the limit is {bytes_max}");
                        return Err(Failure::usage(text));
                    }
                    Err(Refusal::Closed) => {
                        return Err(Failure::failed("the cluster closed the session"));
                    }
                    Err(_) => {}
                }
            }
            sending.wait(&mut client, progress, stop)?;
        }
        let deadline = client.now().plus(DRAIN_NS);
        while client.client.unanswered() > 0 && client.now() < deadline {
            sending.wait(&mut client, progress, stop)?;
        }
        sending.load.session = client.client.session();
        sending.load.per_second = sending.per_second();
        let mut unknown = 0;
        client.client.give_up(|answer| unknown += u64::from(answer.outcome == Outcome::Unknown));
        sending.load.unknown += unknown;
        sending.show(client.now(), true);
        Ok(sending.load)
    }
}

/// Ends sending after a signal, or when the watcher of the nodes has failed.
fn go_on(stop: &AtomicBool, progress: &Progress) -> Result<(), Failure> {
    check(stop)?;
    if progress.is_over() { Err(stopped()) } else { Ok(()) }
}

fn unrecorded(error: &io::Error) -> Failure {
    Failure::during("recording the replies in a temporary file", error)
}

struct Sending {
    load: Load,
    service: ServiceKind,
    start: Nanos,
    last_answer: Nanos,
    /// When each unanswered command was due. Replies arrive in this order.
    due_from: VecDeque<(ClientSequence, Nanos)>,
    /// Commands that are still to be sent one at a time.
    singles: u64,
    /// When the rest of those are given up.
    singles_deadline: Nanos,
    /// When the last of those was answered.
    singles_end: Nanos,
    total: Option<u64>,
    shown: Nanos,
    shown_count: u64,
    terminal: bool,
}

impl Sending {
    fn new(service: ServiceKind, total: Option<u64>, start: Nanos) -> Result<Self, Failure> {
        let latency_ns = Histogram::new_with_bounds(1, LATENCY_MAX_NS, 3)
            .expect("these bounds are what the library allows");
        Ok(Self {
            service,
            load: Load {
                session: None,
                acknowledged: Acknowledged::new().map_err(|error| unrecorded(&error))?,
                sent: 0,
                rejected: 0,
                unknown: 0,
                stale_dropped: 0,
                bytes: 0,
                in_flight: 0,
                per_second: 0,
                single_latency_ns: latency_ns.clone(),
                latency_ns,
                outages_ns: Vec::new(),
            },
            start,
            last_answer: start,
            due_from: VecDeque::new(),
            singles: 0,
            singles_deadline: start,
            singles_end: start,
            total,
            shown: start,
            shown_count: 0,
            terminal: io::stderr().is_terminal(),
        })
    }

    fn is_single(&self) -> bool {
        self.singles > 0
    }

    /// The rate after the one-at-a-time phase, or of that phase if the input ended with it.
    fn per_second(&self) -> u64 {
        let (all, singles) = (self.load.acknowledged.count(), self.load.single_latency_ns.len());
        let (count, from) =
            if all > singles { (all - singles, self.singles_end) } else { (all, self.start) };
        count.saturating_mul(Nanos::SECOND) / self.last_answer.since(from).max(1)
    }

    /// When the next command is to be sent: at its intended time, or now.
    fn due(&self, rate: u64) -> Nanos {
        match self.load.sent.saturating_mul(Nanos::SECOND).checked_div(rate) {
            Some(after) => self.start.plus(after),
            None => Nanos(0),
        }
    }

    /// A command went out. Its latency counts from when it was due, so that a late sender hides nothing.
    fn sent(&mut self, number: ClientSequence, due: Nanos, bytes: usize, now: Nanos) {
        self.load.sent += 1;
        self.load.bytes += bytes as u64;
        let from = if due > self.start { due } else { now };
        self.due_from.push_back((number, from));
    }

    /// Flushes the queued commands, then takes answers or waits a little for them.
    fn wait(
        &mut self,
        client: &mut UdpClient,
        progress: &Progress,
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        client.client.flush(client.now());
        let kills = progress.kills();
        let (mut recorded, mut arrival) = (Ok(()), None);
        client.turn_within(100 * Nanos::MICROSECOND, |answer| {
            if recorded.is_ok() {
                let now = *arrival.get_or_insert_with(|| SystemClock.now());
                recorded = self.answered(now, kills, &answer);
            }
            progress.connect();
        });
        recorded.map_err(|error| unrecorded(&error))?;
        let now = client.now();
        if now.since(self.shown) >= PROGRESS_NS {
            go_on(stop, progress)?;
            self.show(now, false);
        }
        Ok(())
    }

    fn answered(&mut self, now: Nanos, kills: usize, answer: &Answer<'_>) -> io::Result<()> {
        let Request::Command(number) = answer.request else { return Ok(()) };
        let due = self.due_from.pop_front().filter(|(first, _)| *first == number);
        match answer.outcome {
            Outcome::Applied if self.service == ServiceKind::Book => {
                self.load.stale_dropped += stale_dropped(answer.reply);
            }
            Outcome::Applied => {}
            Outcome::Rejected { .. } => self.load.rejected += 1,
            Outcome::TooLong | Outcome::Forgotten | Outcome::Unknown => {
                self.load.unknown += 1;
                return Ok(());
            }
        }
        let before = core::mem::replace(&mut self.last_answer, now);
        if let Some((_, from)) = due {
            let waited_ns = now.since(from).max(1);
            self.load.latency_ns.saturating_record(waited_ns);
            if self.is_single() {
                self.load.single_latency_ns.saturating_record(waited_ns);
                let has_time = now < self.singles_deadline;
                (self.singles, self.singles_end) =
                    (if has_time { self.singles - 1 } else { 0 }, now);
            }
            self.load.outages_ns.resize(kills, 0);
            if let Some(outage_ns) = self.load.outages_ns.last_mut() {
                *outage_ns = now.since(from.max(before)).max(*outage_ns);
            }
        }
        self.load.acknowledged.push(number.0, answer.sequence.0)
    }

    fn show(&mut self, now: Nanos, last: bool) {
        let done = self.load.acknowledged.count();
        let passed = now.since(self.shown).max(1);
        let rate = (done - self.shown_count) * Nanos::SECOND / passed;
        let of = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
        (self.shown, self.shown_count) = (now, done);
        if self.terminal {
            let end = if last { "\n" } else { "" };
            eprint!("\rquorate: {done}{of} commands acknowledged, {rate}/s   {end}");
        } else if !last {
            eprintln!("quorate: {done}{of} commands acknowledged, {rate}/s");
        }
    }
}
