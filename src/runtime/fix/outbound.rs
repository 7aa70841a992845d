//! Copies a counterparty's private stream to its connection, and follows the stream's instructions.

use core::fmt::Display;
use core::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use super::connection::Link;
use super::socket::Socket;
use super::{Result, TICK, wall_time};
use crate::telemetry::event_sink::EventCode;
use quorate_base::types::{Generation, NodeId, SessionId};
use quorate_host::subscription::subscriber::Subscriber;
use quorate_io::clock::SystemClock;
use quorate_machine::fix::record::{Instruction, Route, Stored};
use quorate_machine::fix::resend::Resend;
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::Start;

const BATCH_BYTES: usize = 32 * 1024;
/// The end of the previous connection may still be on its way to the cluster, so a Logon that it
/// keeps out is repeated this often, once per tick.
const LOGON_RETRIES: u32 = 10;

pub(super) struct Outbound<'a> {
    link: &'a Link<'a>,
    socket: &'a Socket,
    session: SessionId,
    route: Route<'a>,
    /// The last stream record whose messages are written or wait for the next flush.
    taken: AtomicU64,
    /// It may be waiting for the stream to reach its commands.
    inbound: Thread,
}

impl<'a> Outbound<'a> {
    /// Call it on the inbound thread.
    pub(super) fn new(link: &'a Link<'a>, socket: &'a Socket, session: SessionId) -> Self {
        let (sender, target) = (&link.config.comp_id, &link.party.comp_id);
        let route = Route { version: link.dialect.version, sender, target };
        Self { link, socket, session, route, taken: 0.into(), inbound: thread::current() }
    }

    /// Returns once the subscription's start is fixed, so that it cannot miss the Logon's answer.
    pub(super) fn subscribe(&self, mut keep_alive: impl FnMut() -> Result) -> Result<Subscriber> {
        let began = Instant::now();
        let mut subscriber = self.subscriber(Start::New, None)?;
        while subscriber.position().is_none() {
            subscriber.recv(Duration::from_millis(1))?;
            keep_alive()?;
        }
        self.link.shared.detour.found(subscriber.node(), began, Instant::now());
        Ok(subscriber)
    }

    /// `node` is known to answer. Trying a silent node first would take seconds.
    fn subscriber(&self, start: Start, node: Option<NodeId>) -> Result<Subscriber> {
        let Link { client, stream, shared, config, .. } = self.link;
        let node = node.or_else(|| shared.detour.node(Instant::now())).or(config.node);
        Ok(node.into_iter().fold(Subscriber::begin(client, *stream, start)?, Subscriber::prefer))
    }

    pub(super) fn run(&self, mut subscriber: Subscriber) -> Result {
        let Link { state, counters, .. } = self.link;
        let (mut out, mut opened, mut retries) = (Vec::new(), None, 0);
        let mut batch_time = wall_time();
        while !state.has_ended.load(Relaxed) {
            state.is_output_stalled.store(false, Relaxed);
            let next = if out.is_empty() {
                self.inbound.unpark();
                subscriber.recv(TICK)
            } else {
                subscriber.poll()
            };
            let Some(record) = next? else {
                self.flush(&mut out)?;
                continue;
            };
            let number = record.number;
            state.read_entry.store(record.sequence.map_or(u64::MAX, |entry| entry.0), Relaxed);
            if let Some(generation) = opened {
                if generation != record.generation {
                    // The next Logon is told of the loss.
                    return Err("a recovery of the cluster has started a new generation".into());
                }
                if let Some(message) = Stored::read(record.bytes) {
                    self.count(message);
                    if out.is_empty() {
                        batch_time = wall_time();
                    }
                    message.write(self.route, batch_time, false, &mut out);
                    if out.len() >= BATCH_BYTES {
                        self.flush(&mut out)?;
                    }
                }
            }
            let own = Instruction::read(record.bytes).filter(|(to, _)| *to == self.session);
            match own.map(|(_, instruction)| instruction) {
                None | Some(Instruction::Mark) => {}
                Some(Instruction::Open { reset_at }) => {
                    opened = Some(record.generation);
                    state.due_at_ns.store(reset_at.map_or(0, |time| time.0), Relaxed);
                }
                Some(Instruction::Busy(reason)) if retries == LOGON_RETRIES => {
                    let reason = String::from_utf8_lossy(reason);
                    return Err(format!("already logged on by another connection. {reason}").into());
                }
                Some(Instruction::Busy(_)) => {
                    retries += 1;
                    thread::sleep(TICK);
                    state.retries_logon.store(true, Relaxed);
                }
                Some(Instruction::Resend { base, first, last, deficit }) => {
                    counters.resends.increment();
                    state.has_sent.store(true, Relaxed);
                    self.flush(&mut out)?;
                    state.is_output_stalled.store(true, Relaxed);
                    let resend = Resend::new(self.route, first, last);
                    let (records, generation) =
                        ((base + first).saturating_sub(deficit)..number, record.generation);
                    let node = subscriber.node();
                    if let Some(lost) = self.resend(resend, records, generation, node, &mut out)? {
                        self.log_out_for(lost);
                    }
                    batch_time = wall_time();
                }
                Some(Instruction::Lost(text)) => self.report_loss(String::from_utf8_lossy(text)),
                Some(Instruction::Ending(reason)) => {
                    state.record(Err(String::from_utf8_lossy(reason).into()));
                    state.is_ending.store(true, Relaxed);
                }
                Some(Instruction::Close(reason)) => {
                    state.record(Err(String::from_utf8_lossy(reason).into()));
                    return self.flush(&mut out);
                }
            }
            if state.accepted.get().is_some() {
                self.taken.store(number, Relaxed);
            }
        }
        Ok(())
    }

    fn count(&self, message: Stored<'_>) {
        let Link { state, counters, .. } = self.link;
        counters.sent.increment();
        if !matches!(message.kind, b"0" | b"1") {
            state.has_sent.store(true, Relaxed);
        }
        if matches!(message.kind, b"3" | b"j") {
            counters.rejects_sent.increment();
        } else if message.kind == b"A" && state.accepted.set(()).is_ok() {
            counters.logons.increment();
            counters.logged_on.increment();
            let text = format!("logged on at outbound message {}", message.number);
            self.link.event(EventCode::FIX_LOGGED_ON, text);
        }
    }

    /// Resends from `records` of the stream. Returns the first messages that no node has any more.
    fn resend(
        &self,
        mut resend: Resend<'_>,
        records: Range<u64>,
        generation: Generation,
        node: Option<NodeId>,
        out: &mut Vec<u8>,
    ) -> Result<Option<RangeInclusive<u64>>> {
        let from = |number: u64| -> Result<_> {
            Ok(self.subscriber(Start::At(number.min(records.end)), node)?.in_generation(generation))
        };
        let mut history = from(records.start)?;
        while !resend.remaining().is_empty() && !self.link.state.has_ended.load(Relaxed) {
            match history.recv(TICK) {
                Ok(None) => self.flush(out)?,
                Ok(Some(record)) if record.number < records.end => {
                    let Some(message) = Stored::read(record.bytes) else { continue };
                    if let Err(lost) = resend.take(message, wall_time(), out) {
                        return Ok(Some(lost));
                    }
                }
                // The missing records may be only instructions or earlier messages.
                Err(SubscribeError::TooOld { oldest, .. }) if oldest < records.end => {
                    history = from(oldest)?;
                }
                Ok(Some(_)) | Err(SubscribeError::TooOld { .. }) => {
                    return Ok(Some(resend.remaining()));
                }
                Err(error) => {
                    let text = "The requested messages are unavailable now; log on again later";
                    self.link.state.record(Err(format!("cannot resend: {error}").into()));
                    self.link.state.logout.get_or_init(|| text.to_owned());
                    break;
                }
            }
            if out.len() >= BATCH_BYTES {
                self.flush(out)?;
            }
        }
        Ok(None)
    }

    fn log_out_for(&self, missing: RangeInclusive<u64>) {
        let (first, last) = missing.into_inner();
        let text = format!(
            "Messages {first} to {last} are no longer stored and cannot be resent. Reconcile your \
             orders, then expect message {} or log on with ResetSeqNumFlag=Y",
            last + 1
        );
        self.report_loss(&text);
        self.link.state.logout.get_or_init(|| text);
    }

    fn report_loss(&self, text: impl Display) {
        self.link.counters.losses.increment();
        self.link.event(EventCode::FIX_MESSAGES_LOST, text);
    }

    fn flush(&self, out: &mut Vec<u8>) -> Result {
        // Before the write, because the counterparty may answer before that returns.
        self.link.state.transmitted.store(self.taken.load(Relaxed), Relaxed);
        if !out.is_empty() {
            self.inbound.unpark();
            self.socket.write(out, || self.link.state.is_output_stalled.store(true, Relaxed))?;
            self.link.state.written_at_ns.store(SystemClock.now().0, Relaxed);
            out.clear();
        }
        Ok(())
    }
}
