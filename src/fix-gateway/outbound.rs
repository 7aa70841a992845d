//! Copies a counterparty's private stream to its connection, and follows the stream's instructions.

use core::fmt::Display;
use core::ops::{Range, RangeInclusive};
use std::time::{Duration, Instant};

use mio::Token;

use super::link::Link;
use super::socket::Socket;
use super::turn::{Next, Turn};
use super::{Result, TICK_NS, wall_time};
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Generation, Nanos, NodeId, Sequence, SessionId, Timestamp};
use quorate_machine::fix::record::{Instruction, Stored};
use quorate_machine::fix::resend::Resend;
use quorate_machine::fix::wire::restamp;
use quorate_sdk::subscription::hub::Tap;
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::{Claim, Start};

/// A turn ends when it has this many bytes to write, or has read this many records.
const BATCH_BYTES: usize = 32 * 1024;
const RECORDS_PER_TURN: usize = 256;
/// How long a counterparty may take to accept one batch of messages.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The end of the previous connection may still be on its way to the cluster, so a Logon that it
/// keeps out is repeated this often, once per tick.
const LOGON_RETRIES: u32 = 10;

/// A resend that is under way. The live stream waits for it.
struct Replay {
    resend: Resend,
    base: u64,
    /// Where its messages are in the stream. The instruction is the record after them.
    records: Range<u64>,
    generation: Generation,
    history: Tap,
}

pub(super) struct Outbound {
    token: Token,
    live: Tap,
    /// When the search for a node began, until one has fixed the subscription's start.
    searches_since: Option<Instant>,
    replay: Option<Replay>,
    /// The generation in which the cluster opened the connection.
    opened: Option<Generation>,
    retries: u32,
    /// The connection ends once the batch is written.
    is_closed: bool,
    /// Whole messages, of which the socket has taken `sent` bytes.
    batch: Vec<u8>,
    sent: usize,
    blocked_since: Option<Nanos>,
    /// The last stream record whose messages are written or in the batch.
    taken: u64,
}

impl Outbound {
    pub(super) fn new(link: &Link, token: Token, turn: &Turn<'_>) -> Self {
        Self {
            token,
            live: tap(link, Start::New, None, token, turn),
            searches_since: Some(Instant::now()),
            replay: None,
            opened: None,
            retries: 0,
            is_closed: false,
            batch: Vec::new(),
            sent: 0,
            blocked_since: None,
            taken: 0,
        }
    }

    /// Whether the subscription's start is fixed, so that it cannot miss the Logon's answer.
    pub(super) fn has_started(&self) -> bool {
        self.searches_since.is_none()
    }

    pub(super) fn wake(&mut self) {
        self.live.wake();
        if let Some(replay) = &mut self.replay {
            replay.history.wake();
        }
    }

    /// Writes at most one new batch. `session` is the one that the instructions must name.
    pub(super) fn turn(
        &mut self,
        link: &mut Link,
        socket: &mut Socket,
        session: Option<SessionId>,
        turn: &mut Turn<'_>,
    ) -> Result<Next> {
        self.live.keep_alive(turn.now);
        if let Some(replay) = &mut self.replay {
            replay.history.keep_alive(turn.now);
        }
        let mut next = Next::Later;
        if self.flush(link, socket, turn)? {
            let filled = self.fill(link, session, turn)?;
            link.state.transmitted = self.taken;
            if self.flush(link, socket, turn)? {
                next = filled;
            }
        }
        if self.is_closed && self.batch.is_empty() {
            return Err("closed".into());
        }
        link.state.is_output_stalled = !self.batch.is_empty()
            || self.replay.is_some()
            || link.attempt.as_mut().is_some_and(|it| it.outlet.is_at_rate(wall_time()));
        if let Some(node) = self.live.follower.node()
            && let Some(began) = self.searches_since.take()
        {
            link.shared.detour.found(Some(node), began, Instant::now());
        }
        Ok(next)
    }

    /// Returns whether the socket has taken the whole batch.
    fn flush(&mut self, link: &mut Link, socket: &mut Socket, turn: &Turn<'_>) -> Result<bool> {
        if self.batch.is_empty() {
            return Ok(true);
        }
        if let Some(attempt) = &link.attempt {
            attempt.check_batch(self.blocked_since.is_some())?;
        }
        // The signature of a Logon covers its time.
        let may_be_signed = link.attempt.is_some() && !link.state.is_accepted;
        if self.blocked_since.is_some() && socket.is_writable() && !may_be_signed {
            // A message's `SendingTime` is the time at which the socket takes it.
            restamp(&mut self.batch, self.sent, wall_time());
        }
        if socket.write(&self.batch, &mut self.sent)? {
            self.batch.clear();
            link.with_attempt(|attempt, _| attempt.batch_expires_at = None);
            (self.sent, self.blocked_since, link.state.written_at) = (0, None, turn.now);
        } else if turn.elapsed(*self.blocked_since.get_or_insert(turn.now)) > WRITE_TIMEOUT {
            return Err(format!("the counterparty has not read for {WRITE_TIMEOUT:?}").into());
        }
        Ok(self.batch.is_empty())
    }

    fn fill(
        &mut self,
        link: &mut Link,
        session: Option<SessionId>,
        turn: &mut Turn<'_>,
    ) -> Result<Next> {
        let time = wall_time();
        for _ in 0..RECORDS_PER_TURN {
            if self.is_closed || self.batch.len() >= BATCH_BYTES {
                break;
            }
            if link.attempt.as_mut().is_some_and(|it| it.outlet.is_at_rate(time)) {
                return Ok(Next::Soon);
            }
            if self.replay.is_some() {
                if let Some(next) = self.resend(link, time, turn) {
                    return Ok(next);
                }
            } else if self.live.advance(turn.hub, turn.now)? {
                self.take_record(link, session, time, turn)?;
            } else {
                return Ok(patience(&self.live));
            }
        }
        Ok(Next::Now)
    }

    fn take_record(
        &mut self,
        link: &mut Link,
        session: Option<SessionId>,
        time: Timestamp,
        turn: &Turn<'_>,
    ) -> Result {
        let (position, (number, record)) =
            (self.live.follower.position(), self.live.follower.message());
        let (stamp, generation) = (position.fingerprint.stamp, position.generation);
        link.state.read_entry = if stamp.is_known() { stamp.sequence } else { Sequence(u64::MAX) };
        if self.opened.is_some_and(|opened| opened != generation) {
            // The next Logon reports the loss.
            return Err("a recovery of the cluster has started a new generation".into());
        }
        if let Some(message) = Stored::read(record) {
            let batch = &mut self.batch;
            let dialled =
                link.with_attempt(|it, link| it.write(link, (number, message), time, batch));
            if dialled.unwrap_or(self.opened.is_some()) {
                count(link, message);
                if dialled.is_none() {
                    message.write(link.route(), time, false, batch);
                }
            }
        }
        let after = |ms: u64| turn.now.plus(ms.saturating_mul(Nanos::MILLISECOND));
        let own = Instruction::read(record).filter(|&(to, instruction)| {
            let is_own = Some(to) == session;
            let is_done = link.with_attempt(|it, link| it.follow(link, instruction, is_own));
            is_own && is_done != Some(true)
        });
        match own.map(|(_, instruction)| instruction) {
            None
            | Some(
                Instruction::Mark
                | Instruction::Dial
                | Instruction::Attempt { .. }
                | Instruction::Refused(_)
                | Instruction::Transmit
                | Instruction::Continue
                | Instruction::GivenUp { .. },
            ) => {}
            Some(Instruction::Open { reset_at }) => {
                (self.opened, link.state.due_at) = (Some(generation), reset_at);
            }
            Some(Instruction::Busy(reason)) if self.retries == LOGON_RETRIES => {
                let reason = String::from_utf8_lossy(reason);
                return Err(format!("already logged on by another connection. {reason}").into());
            }
            Some(Instruction::Busy(_)) => {
                self.retries += 1;
                link.state.retry_logon_at = Some(turn.now.plus(TICK_NS));
            }
            Some(Instruction::Retry { after_ms }) => {
                link.state.retry_logon_at = Some(after(after_ms));
            }
            Some(Instruction::Wake { after_ms }) => link.state.wake_at = Some(after(after_ms)),
            Some(Instruction::Resend { base, first, last, deficit }) => {
                link.counters().resends.increment();
                link.state.has_sent = true;
                let start = (base + first).saturating_sub(deficit).min(number);
                let history = self.history(link, start, generation, turn);
                let resend = Resend::new(link.route(), first, last);
                self.replay =
                    Some(Replay { resend, base, records: start..number, generation, history });
                return Ok(());
            }
            Some(Instruction::Lost(text)) => report_loss(link, String::from_utf8_lossy(text)),
            Some(Instruction::Ending(reason)) => {
                link.state.record(String::from_utf8_lossy(reason));
                link.state.is_ending = true;
            }
            Some(Instruction::Close(reason)) => {
                link.state.record(String::from_utf8_lossy(reason));
                self.is_closed = true;
                return Ok(());
            }
        }
        if link.state.is_accepted {
            self.taken = number;
        }
        Ok(())
    }

    /// The live stream's node is known to answer. Trying a silent node first would take seconds.
    fn history(&self, link: &Link, start: u64, generation: Generation, turn: &Turn<'_>) -> Tap {
        let mut history = tap(link, Start::At(start), self.live.follower.node(), self.token, turn);
        history.follower.set_claim(Claim::Generation(generation));
        history
    }

    /// Takes one step of the resend. Returns when to go on if no record has arrived.
    fn resend(&mut self, link: &mut Link, time: Timestamp, turn: &mut Turn<'_>) -> Option<Next> {
        let Replay { resend, base, records, generation, history } = self.replay.as_mut()?;
        let (end, generation) = (records.end, *generation);
        if !resend.remaining().is_empty() {
            match history.advance(turn.hub, turn.now) {
                Ok(false) => return Some(patience(history)),
                Ok(true) if history.follower.message().0 < end => {
                    let message = Stored::read(history.follower.message().1)?;
                    let missing = resend.take(message, time, &mut self.batch).err()?;
                    hand_over(link, resend, *base, missing);
                }
                // The missing records may be only instructions or earlier messages.
                Err(SubscribeError::TooOld { oldest, .. }) if oldest < end => {
                    let history = self.history(link, oldest, generation, turn);
                    self.replay.as_mut()?.history = history;
                    return None;
                }
                Ok(true) | Err(SubscribeError::TooOld { .. }) => {
                    hand_over(link, resend, *base, resend.remaining());
                }
                Err(error) => {
                    let text = "The requested messages are unavailable now; log on again later";
                    link.state.record(format_args!("cannot resend: {error}"));
                    link.state.logout.get_or_insert_with(|| text.to_owned());
                }
            }
        }
        self.replay = None;
        if link.state.is_accepted {
            self.taken = end;
        }
        None
    }
}

fn tap(link: &Link, start: Start, node: Option<NodeId>, token: Token, turn: &Turn<'_>) -> Tap {
    let stream = StreamName::private(link.credential.name());
    let mut tap = Tap::new(turn.hub, Some(&link.credential), stream, start, link.timeout(), token);
    let detour = || link.shared.detour.node(Instant::now());
    if let Some(node) = node.or_else(detour).or(link.roster.config.node) {
        tap.follower.prefer(node);
    }
    tap
}

fn patience(tap: &Tap) -> Next {
    if tap.is_dialing() { Next::Soon } else { Next::Later }
}

fn count(link: &mut Link, message: Stored<'_>) {
    let (state, counters) = (&mut link.state, &link.account.counters);
    counters.sent.increment();
    state.has_sent |= !matches!(message.kind, b"0" | b"1");
    if matches!(message.kind, b"3" | b"j") {
        counters.rejects_sent.increment();
    } else if message.kind == b"A" && !state.is_accepted && !link.party.is_dialled() {
        link.accept(format_args!("logged on at outbound message {}", message.number));
    }
}

/// Leaves the rest of a resend to the cluster. Without the delivery rules, it logs the counterparty out.
fn hand_over(link: &mut Link, resend: &Resend, base: u64, missing: RangeInclusive<u64>) {
    let (first, last) = missing.into_inner();
    if link.state.has_delivery_rules {
        return link.state.purges.push(resend.purge(base, last));
    }
    let text = format!(
        "Messages {first} to {last} are no longer stored and cannot be resent. Reconcile your \
         orders, then expect message {} or log on with ResetSeqNumFlag=Y",
        last + 1
    );
    report_loss(link, &text);
    link.state.logout.get_or_insert(text);
}

fn report_loss(link: &Link, text: impl Display) {
    link.counters().losses.increment();
    link.event(EventCode::FIX_MESSAGES_LOST, text);
}
