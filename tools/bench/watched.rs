//! A constant-rate client on its own thread. It measures outages, and verifies that the cluster applied
//! each command exactly once.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate::cli::failure::Failure;
use quorate::client::{ClientState, Outcome, Refusal, Request};
use quorate::runtime::{ConnectOptions, UdpClient};
use quorate::service::built_in::echo::Seen;
use quorate::service::hash::Fingerprint;
use quorate::types::{ClientSequence, Nanos};
use serde_json::{Value, json};

/// How long the cluster may take to open the session, or to answer a query or the last commands.
const PATIENCE_NS: u64 = 30 * Nanos::SECOND;
/// How often the client drains its commands and verifies the service's state, in nanoseconds.
const CHECK_NS: u64 = 10 * Nanos::SECOND;

/// State shared between the client's thread and the fault injector.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// A fault is in progress.
    trouble: AtomicBool,
    /// Intended send time of the last answered command, in nanoseconds.
    answered_ns: AtomicU64,
    /// The run is over.
    over: AtomicBool,
    /// Start and end of this fault's longest period with a command due and no reply.
    silence: Mutex<[Nanos; 2]>,
}

impl Watch {
    /// Marks the start or end of a fault. A start clears the previous fault's outage.
    pub(crate) fn set_fault_active(&self, begins: bool) {
        let mut silence = self.lock();
        if begins {
            *silence = Default::default();
        }
        self.trouble.store(begins, Ordering::Release);
    }
    /// Intended send time of the last answered command, in nanoseconds.
    pub(crate) fn answered_ns(&self) -> u64 {
        self.answered_ns.load(Ordering::Acquire)
    }
    /// Tells the client to finish.
    pub(crate) fn end(&self) {
        self.over.store(true, Ordering::Release);
    }
    /// Start and end of the longest outage of the current or most recent fault.
    pub(crate) fn silence(&self) -> [Nanos; 2] {
        *self.lock()
    }
    fn lock(&self) -> MutexGuard<'_, [Nanos; 2]> {
        self.silence.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn answered(&self, intended: Nanos, last: Nanos, now: Nanos) {
        let from = intended.max(last);
        if self.trouble.load(Ordering::Acquire) {
            let mut silence = self.lock();
            if now.since(from) > silence[1].since(silence[0]) {
                *silence = [from, now];
            }
        }
        self.answered_ns.store(intended.0, Ordering::Release);
    }
}

/// The load to send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Commands {
    /// Commands per second.
    pub(crate) rate: u64,
    /// Size of each command.
    pub(crate) bytes: usize,
}

/// Command counts of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// Commands that the schedule called for.
    pub(crate) due: u64,
    pub(crate) sent: u64,
    /// Applied, with the correct reply.
    pub(crate) answered: u64,
    /// Any other outcome, or no reply in time.
    pub(crate) failed: u64,
    /// Describes the mismatch, if the service did not apply each command exactly once and in order.
    pub(crate) wrong: Option<String>,
}

impl Counts {
    pub(crate) fn to_json(&self) -> Value {
        let Self { due, sent, answered, failed, wrong } = self;
        json!({"due": due, "sent": sent, "answered": answered, "failed": failed, "wrong": wrong})
    }
    /// The reasons why these counts make the run invalid.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = String> {
        let failed = (self.failed > 0)
            .then(|| format!("{} commands got no reply from the service", self.failed));
        failed.into_iter().chain(self.wrong.clone())
    }
}

/// The running client.
struct Steady {
    client: UdpClient,
    commands: Commands,
    start: Nanos,
    /// Client sequence and intended send time of each unanswered command.
    waiting: VecDeque<(ClientSequence, Nanos)>,
    /// The state that the service must have once it has applied everything sent.
    sent: Seen,
    counts: Counts,
    /// When the last reply arrived.
    last: Nanos,
}

/// Sends commands until `watch` ends the run, then waits for the last replies, unless `stop` is set.
/// For each reply, `each` gets the command's intended send time and the reply time.
pub(crate) fn send(
    options: ConnectOptions,
    commands: Commands,
    watch: &Watch,
    stop: &AtomicBool,
    each: &mut dyn FnMut(Nanos, Nanos),
) -> Result<Counts, Failure> {
    let mut client = UdpClient::new(options).map_err(|error| failed(error.to_string()))?;
    client.set_shared_memory(false);
    client.connect(PATIENCE_NS).map_err(|error| failed(error.to_string()))?;
    let start = client.now();
    let mut steady = Steady {
        client,
        commands,
        start,
        waiting: VecDeque::new(),
        sent: Seen::default(),
        counts: Counts::default(),
        last: start,
    };
    let (mut until, mut check_at) = (None, start.plus(CHECK_NS));
    while !stop.load(Ordering::Relaxed) {
        let now = steady.client.now();
        if until.is_none() {
            steady.counts.due = share(now.since(start), commands.rate, Nanos::SECOND);
            let over = watch.over.load(Ordering::Acquire);
            until = over.then(|| now.plus(PATIENCE_NS));
        }
        if until.is_some_and(|until| now >= until) {
            break;
        }
        if until.is_none() && now < check_at {
            steady.send(now)?;
        } else if steady.waiting.is_empty() {
            steady.check(stop)?;
            if until.is_some() || steady.counts.wrong.is_some() {
                break;
            }
            check_at = steady.client.now().plus(CHECK_NS);
        }
        steady.wait(watch, each)?;
    }
    let Steady { mut client, mut counts, .. } = steady;
    if !stop.load(Ordering::Relaxed) {
        counts.failed = counts.sent - counts.answered;
        client.close(Nanos::SECOND);
    }
    Ok(counts)
}

impl Steady {
    /// Intended send time of the next command, independent of earlier replies.
    fn due(&self) -> Nanos {
        self.start.plus(share(self.counts.sent, Nanos::SECOND, self.commands.rate))
    }

    /// Sends the due commands, until the client refuses one.
    fn send(&mut self, now: Nanos) -> Result<(), Failure> {
        while self.due() <= now {
            let due = self.due();
            let command = command(self.counts.sent, self.commands.bytes);
            match self.client.client.send(&command) {
                Ok(number) => {
                    self.waiting.push_back((number, due));
                    self.sent = seen(self.sent, &command);
                    self.counts.sent += 1;
                }
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => {
                    return Err(failed(refusal.to_string()));
                }
                Err(_) => break,
            }
        }
        self.client.client.flush(now);
        Ok(())
    }

    /// Processes replies, and waits briefly if the next command is not yet due.
    fn wait(&mut self, watch: &Watch, each: &mut dyn FnMut(Nanos, Nanos)) -> Result<(), Failure> {
        let wait_ns = self.due().since(self.client.now()).clamp(1, 100 * Nanos::MICROSECOND);
        let Self { client, waiting, counts, last, commands, .. } = self;
        let clock = quorate::io::clock::SystemClock;
        client.turn_within(wait_ns, |answer| {
            let Request::Command(number) = answer.request else { return };
            let Some(&(_, intended)) = waiting.front().filter(|(first, _)| *first == number) else {
                return; // replies come in order, so this one ends up counted as failed
            };
            let place = counts.sent - waiting.len() as u64;
            waiting.pop_front();
            if answer.outcome == Outcome::Applied && answer.reply == command(place, commands.bytes)
            {
                counts.answered += 1;
            }
            let now = clock.now();
            watch.answered(intended, *last, now);
            each(intended, now);
            *last = now;
        });
        if matches!(client.client.state(), ClientState::Closed(_)) {
            return Err(failed("the cluster closed the session".to_owned()));
        }
        Ok(())
    }

    /// Queries the service's state and compares it with what was sent. No command may be in flight.
    fn check(&mut self, stop: &AtomicBool) -> Result<(), Failure> {
        let (mut asked, mut said) = (None, None);
        let until = self.client.now().plus(PATIENCE_NS);
        while said.is_none() && !stop.load(Ordering::Relaxed) {
            if asked.is_none() {
                asked = self.client.client.query(&[]).ok();
            }
            self.client.turn_within(Nanos::MILLISECOND, |answer| {
                if Some(answer.request) == asked {
                    said = Some((answer.outcome, answer.reply.to_vec()));
                }
            });
            if self.client.now() > until {
                return Err(failed("a query timed out".to_owned()));
            }
        }
        let Some((outcome, reply)) = said else { return Ok(()) };
        let Seen { count, bytes, hash } = self.sent;
        if outcome != Outcome::Applied
            || reply != [count, bytes, hash].map(u64::to_le_bytes).concat()
        {
            let found = reply.first_chunk().map_or(0, |count| u64::from_le_bytes(*count));
            self.counts.wrong = Some(format!(
                "LOST OR DOUBLED: the service's count or hash differs from what was sent \
                 ({count} commands acknowledged, {found} applied)"
            ));
        }
        Ok(())
    }
}

/// `count * many / of`, without intermediate overflow.
fn share(count: u64, many: u64, of: u64) -> u64 {
    (u128::from(count) * u128::from(many) / u128::from(of)) as u64
}

/// Command `number`, counted from 0: the number, truncated to fit, then a fixed pattern.
fn command(number: u64, bytes: usize) -> Vec<u8> {
    let mut command: Vec<u8> = (0..bytes).map(|place| (place % 251) as u8).collect();
    let length = bytes.min(size_of_val(&number));
    command[..length].copy_from_slice(&number.to_le_bytes()[..length]);
    command
}

/// What the echo service has seen after one more command.
fn seen(before: Seen, command: &[u8]) -> Seen {
    Seen {
        count: before.count + 1,
        bytes: before.bytes + command.len() as u64,
        hash: Fingerprint::new(before.hash).bytes(command).finish(),
    }
}

fn failed(what: String) -> Failure {
    Failure::during("client", what)
}

#[cfg(test)]
mod tests {
    use quorate::frame::payload::{CommandPrefix, SessionOpen};
    use quorate::frame::{FrameHeader, Kind};
    use quorate::limits::FRAME_HEADER_BYTES;
    use quorate::service::Echo;
    use quorate::session::{State, StateLimits};
    use quorate::types::{Term, Timestamp};
    use zerocopy::IntoBytes;

    use super::*;

    #[test]
    fn commands_differ_and_have_their_length() {
        for bytes in [0, 3, 8, 400] {
            assert_eq!(command(7, bytes).len(), bytes);
        }
        assert_ne!(command(1, 8), command(2, 8));
    }

    #[test]
    fn the_client_knows_what_the_service_must_have_seen() {
        let mut state = State::new(Echo::new(), StateLimits::default());
        let mut entry = |kind, payload: &[u8]| {
            let sequence = state.sequence().next();
            let length = (FRAME_HEADER_BYTES + payload.len()) as u32;
            let header = FrameHeader::new(length, kind, Term(1), sequence, Timestamp(1));
            state.apply_frame(kind, &header, payload);
            state.service().seen()
        };
        let open = SessionOpen { nonce: 1.into(), timeout: 1000.into() };
        let mut expected = entry(Kind::SessionOpen, open.as_bytes());
        for number in 0..3 {
            let prefix = CommandPrefix {
                session: 1.into(),
                client_sequence: (number + 1).into(),
                received_through: 0.into(),
            };
            let command = command(number, 20);
            expected = seen(expected, &command);
            assert_eq!(entry(Kind::Command, &[prefix.as_bytes(), &command].concat()), expected);
        }
        assert_eq!(expected.count, 3);
    }
}
