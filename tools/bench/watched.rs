//! A client at a constant rate, on a thread of its own, that tells how long it went without an answer, and whether the group
//! did each command once.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate::client::{ClientState, Outcome, Refusal, Request};
use quorate::runtime::{ConnectOptions, HostClient};
use quorate::service::echo::Seen;
use quorate::service::hash::Fingerprint;
use quorate::types::{ClientSequence, Nanos};
use serde_json::{Value, json};

use crate::failure::Failure;

/// How long a group may take to let a client in, or to answer the last commands.
const PATIENCE_NS: u64 = 30 * Nanos::SECOND;
/// How often the client lets everything be answered, and asks what the group has done, ns.
const CHECK_NS: u64 = 10 * Nanos::SECOND;

/// What the client's thread and the one that troubles the group tell each other.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// The group is in trouble.
    trouble: AtomicBool,
    /// When the last answered command was to be sent, ns.
    answered_ns: AtomicU64,
    /// The run is over.
    over: AtomicBool,
    /// The longest time of this trouble without an answer, although a command should have been sent.
    silence: Mutex<[Nanos; 2]>,
}

impl Watch {
    /// A trouble begins, or ends. The last one's silence is forgotten when the next one begins.
    pub(crate) fn set_trouble(&self, begins: bool) {
        let mut silence = self.lock();
        if begins {
            *silence = Default::default();
        }
        self.trouble.store(begins, Ordering::Release);
    }
    /// When the last command that was answered had been intended, ns.
    pub(crate) fn answered_ns(&self) -> u64 {
        self.answered_ns.load(Ordering::Acquire)
    }
    /// Ends the client.
    pub(crate) fn end(&self) {
        self.over.store(true, Ordering::Release);
    }
    /// Beginning and end of the longest time without an answer in this trouble, or the last one.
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

/// What is sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Commands {
    /// A second.
    pub(crate) rate: u64,
    /// Each.
    pub(crate) bytes: usize,
}

/// What became of the commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// That were to be sent by the end.
    pub(crate) due: u64,
    /// Sent.
    pub(crate) sent: u64,
    /// Answered by the service.
    pub(crate) answered: u64,
    /// Ended in another way, or not in time.
    pub(crate) failed: u64,
    /// The service has not done what was sent, once each, in its order: what it says instead.
    pub(crate) wrong: Option<String>,
}

impl Counts {
    /// For a report.
    pub(crate) fn to_json(&self) -> Value {
        let Self { due, sent, answered, failed, wrong } = self;
        json!({"due": due, "sent": sent, "answered": answered, "failed": failed, "wrong": wrong})
    }
    /// Why the run must not be believed, as far as the commands go.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = String> {
        let failed = (self.failed > 0)
            .then(|| format!("{} commands got no reply from the service", self.failed));
        failed.into_iter().chain(self.wrong.clone())
    }
}

/// The client under way.
struct Steady {
    client: HostClient,
    commands: Commands,
    start: Nanos,
    /// Numbers and intended times of what is not answered yet.
    waiting: VecDeque<(ClientSequence, Nanos)>,
    /// What the service has seen once all that was sent is done.
    sent: Seen,
    counts: Counts,
    /// When the last answer came.
    last: Nanos,
}

/// Sends commands until it is told to end, then waits for the last answers; not when it is stopped. `each` is given the intended
/// time of every command that was answered, and when that was.
pub(crate) fn send(
    options: ConnectOptions,
    commands: Commands,
    watch: &Watch,
    stop: &AtomicBool,
    each: &mut dyn FnMut(Nanos, Nanos),
) -> Result<Counts, Failure> {
    let mut client = HostClient::new(options).map_err(|error| failed(error.to_string()))?;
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
    /// When the next command is to be sent, whatever became of those before.
    fn due(&self) -> Nanos {
        self.start.plus(share(self.counts.sent, Nanos::SECOND, self.commands.rate))
    }

    /// Sends what is due, as far as it is taken.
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

    /// Takes answers, and idles until the next command is due.
    fn wait(&mut self, watch: &Watch, each: &mut dyn FnMut(Nanos, Nanos)) -> Result<(), Failure> {
        let wait_ns = self.due().since(self.client.now()).clamp(1, 100 * Nanos::MICROSECOND);
        let Self { client, waiting, counts, last, commands, .. } = self;
        let clock = quorate::io::clock::HostClock;
        client.turn_within(wait_ns, |answer| {
            let Request::Command(number) = answer.request else { return };
            let Some(&(_, intended)) = waiting.front().filter(|(first, _)| *first == number) else {
                return; // answers come in the order of the numbers: this one is counted as failed in the end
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

    /// Asks the service what it has seen, which must be what was sent: all of that is answered.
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

/// `count * many / of`, however large that gets in between.
fn share(count: u64, many: u64, of: u64) -> u64 {
    (u128::from(count) * u128::from(many) / u128::from(of)) as u64
}

/// The command with this number, counted from 0: as much of that as there is room for, and then always the same.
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
    Failure::Child { verb: "client", what }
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
