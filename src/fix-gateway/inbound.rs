//! Sends a connection's messages to the leader, and watches the counterparty and the cluster.

use std::time::Duration;

use mio::Token;

use super::changes::{Changes, NEEDS_VERSION};
use super::commands::Commands;
use super::gate::Gate;
use super::link::Link;
use super::reader::{Reader, oversize, wrong_version};
use super::socket::Socket;
use super::turn::{Next, Turn};
use super::{Result, TICK_NS, wall_time};
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_base::text::escape::quoted;
use quorate_base::types::{Nanos, Sequence};
use quorate_machine::fix::deadlines::Deadlines;
use quorate_machine::fix::dialect::Dialect;
use quorate_machine::fix::input::{Received, Request, is_session_message};
use quorate_machine::fix::liveness::{Due, Liveness};
use quorate_machine::fix::terms::Terms;
use quorate_machine::fix::throttle::{FLOOD, Verdict};
use quorate_machine::fix::{Frame, Version, tag};

/// The frames and reads of one turn.
const STEPS_PER_TURN: usize = 32;
/// The shortest time between two checks of the deadlines and settings.
const CHECK_INTERVAL_NS: u64 = TICK_NS / 2;
/// While the output is stalled, the window opens this often. An engine that reads only after it has
/// finished writing would otherwise wait for the gateway, and the gateway for it.
const STALLED_INTERVAL: Duration = Duration::from_millis(10);
/// For the output of answered commands, in addition to the cluster timeout.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(10);
/// From the first byte of a message to its last.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two valid messages.
const GARBLED_BYTES_MAX: usize = 64 * 1024;
/// Per connection. Further rejects are only counted.
const REJECT_EVENTS_MAX: u32 = 100;
const LOGOUT_TEXT_BYTES_MAX: usize = 200;
/// A connection that cancels orders sends at least this many commands within the cluster timeout.
const PULSES_PER_TIMEOUT: u32 = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A flood has ended an earlier connection, so the Logon waits until this time.
    Paused(Nanos),
    /// The session or the subscription is not ready.
    Opening,
    /// The link's attempt has no socket yet.
    Dialling,
    /// The Logon was sent at this time.
    LoggingOn(Nanos),
    Forwarding,
    /// The last request was sent at this time. The stream ends the connection, after the answers to
    /// all earlier messages.
    Finishing(Nanos),
}

/// A message that has been read. Nothing more is read until it has been sent.
enum Held {
    ByThrottle(Received),
    /// With the time since which it has waited.
    ByWindow(Received, Nanos),
}

/// How a step of forwarding ends.
#[allow(clippy::large_enum_variant)] // it is only returned, never stored
enum Step {
    Continue,
    Wait(Next),
    /// This request ends the connection.
    Last(Request),
}

pub(super) struct Inbound {
    pub(super) commands: Commands,
    token: Token,
    stage: Stage,
    /// The counterparty's, unless the gateway dials.
    logon: Option<Received>,
    reader: Reader,
    held: Option<Held>,
    /// The last read found nothing, although the gateway could have taken a message.
    was_drained: bool,
    garbled: usize,
    /// When the reader last had no partial message, or could not be blamed for it.
    complete_at: Nanos,
    checked_at: Nanos,
    reject_events: u32,
    liveness: Liveness,
    deadlines: Deadlines,
    /// When this gateway asked for a Logout. It relays until the counterparty has answered that.
    left_at: Option<Nanos>,
    changes: Changes,
    gate: Gate,
}

impl Inbound {
    pub(super) fn new(
        link: &Link,
        reader: Reader,
        logon: Option<Received>,
        token: Token,
        now: Nanos,
    ) -> Self {
        let gate = Gate::new(link);
        Self {
            commands: Commands::new(link, token),
            stage: Stage::Paused(now.plus(gate.logon_pause_ns(now))),
            token,
            liveness: liveness(link, logon.as_ref(), now),
            logon,
            reader,
            held: None,
            was_drained: false,
            garbled: 0,
            complete_at: now,
            checked_at: now,
            reject_events: 0,
            deadlines: Deadlines::default(),
            left_at: None,
            changes: Changes::new(link),
            gate,
        }
    }

    pub(super) fn is_opening(&self) -> bool {
        matches!(self.stage, Stage::Paused(_) | Stage::Opening)
    }

    /// Fails with the reason for ending the connection at once.
    pub(super) fn turn(
        &mut self,
        link: &mut Link,
        socket: &mut Socket,
        is_subscribed: bool,
        turn: &mut Turn<'_>,
    ) -> Result<Next> {
        self.commands.check(link, turn)?;
        let (now, timeout) = (turn.now, 2 * link.timeout());
        let mut next = Next::Later;
        match self.stage {
            Stage::Paused(until) if now >= until => {
                self.commands.open(link, turn)?;
                self.stage = Stage::Opening;
            }
            Stage::Opening if is_subscribed && self.commands.is_ready() && self.logon.is_none() => {
                self.stage = Stage::Dialling;
            }
            Stage::Dialling if link.attempt.as_ref().is_some_and(|it| it.has_socket()) => {
                (self.liveness, self.complete_at) = (liveness(link, None, now), now);
                (self.stage, next) = (Stage::Forwarding, Next::Now);
            }
            Stage::Opening if is_subscribed && self.commands.is_ready() => {
                link.state.has_delivery_rules = self.commands.has_delivery_rules();
                self.log_on(link, now)?;
                link.counters().received.increment();
            }
            Stage::LoggingOn(_) if link.state.is_accepted => {
                self.gate.logged_on();
                self.gate.idle(self.changes.limit());
                (self.liveness, self.complete_at) = (liveness(link, self.logon.as_ref(), now), now);
                (self.stage, next) = (Stage::Forwarding, Next::Now);
            }
            // Repeating its Logon could replace a connection for the sake of nobody.
            Stage::LoggingOn(_) if link.state.retry_logon_at.is_some() && socket.has_hung_up() => {
                return Err(
                    "the counterparty hung up while another connection had the session".into()
                );
            }
            Stage::LoggingOn(_) if link.state.retry_logon_at.is_some_and(|at| at <= now) => {
                link.state.retry_logon_at = None;
                self.log_on(link, now)?;
            }
            Stage::LoggingOn(since) | Stage::Finishing(since) if turn.elapsed(since) > timeout => {
                return Err(format!("no answer from the session layer within {timeout:?}").into());
            }
            Stage::Forwarding => match self.forward(link, socket, turn)? {
                Step::Continue => next = Next::Now,
                Step::Wait(until) => next = until,
                Step::Last(request) => {
                    self.commands.push(link, request)?;
                    self.stage = Stage::Finishing(now);
                }
            },
            Stage::Paused(_)
            | Stage::Opening
            | Stage::Dialling
            | Stage::LoggingOn(_)
            | Stage::Finishing(_) => {}
        }
        if matches!(self.stage, Stage::Dialling | Stage::Forwarding) {
            let (commands, socket) = (&mut self.commands, (socket, self.token));
            let advanced = link.with_attempt(|it, link| it.advance(link, commands, socket, turn));
            next = next.min(advanced.unwrap_or(Ok(Next::Later))?);
        }
        Ok(next.min(self.commands.submit(link, turn.uplink)?))
    }

    fn log_on(&mut self, link: &Link, now: Nanos) -> Result {
        self.stage = Stage::LoggingOn(now);
        self.commands.push(link, self.first_request(link)?)
    }

    fn first_request(&self, link: &Link) -> Result<Request> {
        let logon = self.logon.clone().ok_or("the counterparty has sent no Logon")?;
        let terms = Terms { version: link.dialect.version, ..link.party.terms()? };
        if self.commands.has_delivery_rules() {
            Ok(Request::Start(logon, terms, link.party.options(link.timeout())))
        } else if self.commands.has_terms() {
            Ok(Request::Open(logon, terms))
        } else if terms.version != Version::Fix44 {
            Err(format!("{} {NEEDS_VERSION}", terms.version).into())
        } else if link.party.has_hours() {
            Err(format!("a schedule with open or closed periods {NEEDS_VERSION}").into())
        } else {
            Ok(Request::Logon(logon, terms.policy))
        }
    }

    fn forward(&mut self, link: &mut Link, socket: &mut Socket, turn: &Turn<'_>) -> Result<Step> {
        // Under the basic rules there are no marks, so the answers alone must open the window.
        let read =
            if self.commands.has_terms() { link.state.read_entry } else { Sequence(u64::MAX) };
        self.commands.window.release_through(read);
        let is_urgent = !self.commands.failed.is_empty()
            || link.state.logout.is_some()
            || !link.state.purges.is_empty()
            || link.state.wake_at.is_some_and(|at| at <= turn.now);
        let mut step = Step::Continue;
        for _ in 0..STEPS_PER_TURN {
            if self.held.is_some() {
                // The counterparty is not to blame for a socket that the gateway does not read.
                self.liveness.heard(turn.now);
                self.complete_at = turn.now;
            }
            step = match self.held.take() {
                None => self.read(link, socket, turn),
                Some(Held::ByThrottle(received)) => self.admit(link, received, turn.now),
                Some(Held::ByWindow(received, since)) => self.send(link, received, since, turn)?,
            };
            match step {
                Step::Continue => {}
                Step::Wait(_) => break,
                Step::Last(_) => return Ok(step),
            }
        }
        if is_urgent || turn.now.since(self.checked_at) >= CHECK_INTERVAL_NS {
            self.checked_at = turn.now;
            if let Some(last) = self.check(link, turn)? {
                return Ok(Step::Last(last));
            }
        }
        Ok(step)
    }

    /// Takes the next frame, or else reads the socket once.
    fn read(&mut self, link: &mut Link, socket: &mut Socket, turn: &Turn<'_>) -> Step {
        #[deny(clippy::wildcard_enum_match_arm)]
        let (valid, bytes) = match self.reader.frame() {
            Frame::Message { version, body, bytes } if link.dialect.begins(version) => {
                (validate(link, &self.changes.dialect, body), bytes)
            }
            Frame::Message { version, .. } => {
                let text = wrong_version(version, link.dialect.version);
                return Step::Last(self.abort(text));
            }
            Frame::Oversize(length) if link.party.is_dialled() => {
                let Some(start) = self.reader.skip_oversize(length) else {
                    return self.fill(link, socket, turn);
                };
                (validate(link, &self.changes.dialect, &start).map(|it| it.abridged()), start.len())
            }
            Frame::Oversize(length) => return Step::Last(self.abort(oversize(length))),
            Frame::Garbled(bytes) => (None, bytes),
            Frame::Incomplete => return self.fill(link, socket, turn),
            _ => unreachable!("the lint above rejects a missing variant"),
        };
        if let Some(received) = valid {
            self.liveness.heard(turn.now);
            (self.garbled, self.complete_at) = (0, turn.now);
            return self.admit(link, received, turn.now);
        }
        if self.garbled == 0 {
            link.counters().garbled.increment();
        }
        self.garbled += bytes;
        if self.garbled > GARBLED_BYTES_MAX {
            return Step::Last(
                self.abort(format!("More than {GARBLED_BYTES_MAX} bytes were garbled")),
            );
        }
        Step::Continue
    }

    fn fill(&mut self, link: &mut Link, socket: &mut Socket, turn: &Turn<'_>) -> Step {
        if self.reader.is_empty() {
            self.complete_at = turn.now;
        } else if turn.elapsed(self.complete_at) > MESSAGE_TIMEOUT {
            return Step::Last(
                self.abort(format!("A message was incomplete for {MESSAGE_TIMEOUT:?}")),
            );
        }
        match self.reader.fill(socket) {
            Ok(has_read) => {
                if core::mem::replace(&mut self.was_drained, !has_read) || !has_read {
                    self.gate.drained(self.changes.limit());
                }
                if has_read { Step::Continue } else { Step::Wait(Next::Later) }
            }
            Err(reason) => {
                link.state.record(reason);
                Step::Last(Request::Disconnect)
            }
        }
    }

    /// Runs the throttle, and checks the header of a message that it does not delay.
    fn admit(&mut self, link: &mut Link, mut received: Received, now: Nanos) -> Step {
        if let Some(limit) = self.changes.limit() {
            match self.gate.admit(link, received.message(), limit, self.commands.has_terms()) {
                Verdict::Pass => {}
                Verdict::Reject => received.mark_throttled(),
                Verdict::Flood => return Step::Last(self.flood()),
                Verdict::Wait => {
                    self.held = Some(Held::ByThrottle(received));
                    return Step::Wait(Next::Soon);
                }
            }
        }
        link.counters().received.increment();
        if link.party.is_dialled() {
            self.check_venue_message(link, &mut received);
        } else {
            let arrival = self.gate.arrival(received.message());
            let route = link.route();
            received.check_header(route.target, route.sender, arrival);
        }
        let (message, activity) = (received.message(), &link.shared.activity);
        let (kind, session) = (message.kind(), self.commands.session().unwrap_or_default());
        if kind == "A" {
            self.liveness = liveness(link, Some(&received), now);
        } else if matches!(kind, "3" | "j") {
            link.counters().rejects_received.increment();
            let number = message.number(tag::REF_SEQ_NUM).unwrap_or(0);
            let text = quoted(message.get(tag::TEXT).unwrap_or_default());
            self.report_reject(
                link,
                &format!("the counterparty rejected message {number}: {text}"),
            );
        }
        if !is_session_message(kind.as_bytes()) {
            activity.note(session, now);
        }
        let size = self.changes.in_flight_max();
        self.commands.window.size = size.unwrap_or_else(|| activity.window(session, now));
        self.held = Some(Held::ByWindow(received, now));
        Step::Continue
    }

    /// Checks the header, and reports a message that the service will get only as a notice.
    fn check_venue_message(&mut self, link: &mut Link, received: &mut Received) {
        // A late fill is still a fill, so only the Logon is compared with the clock.
        let sent =
            received.message().time(tag::SENDING_TIME).filter(|_| received.message().kind() != "A");
        let route = link.route();
        received.check_header(route.target, route.sender, sent.unwrap_or_else(wall_time));
        let message = received.message();
        // The socket usually closes before the cluster's reason comes back.
        if message.kind() == "5"
            && let Some(text) = message.get(tag::TEXT)
        {
            let text = String::from_utf8_lossy(&text[..text.len().min(LOGOUT_TEXT_BYTES_MAX)]);
            link.state.record(format_args!("The counterparty logged out: {text}"));
        }
        let is_application =
            !is_session_message(message.kind().as_bytes()) && message.kind() != "j";
        let Some(why) = received.fault_text().filter(|_| is_application) else { return };
        link.counters().losses.increment();
        if self.reject_events < REJECT_EVENTS_MAX {
            self.reject_events += 1;
            let number = message.number(tag::MSG_SEQ_NUM).unwrap_or(0);
            let kind = quoted(message.kind());
            link.event(
                EventCode::FIX_MESSAGES_LOST,
                format!("inbound message {number} of type {kind} is rejected. {why}"),
            );
        }
    }

    /// Sends a message of the counterparty if the window takes it. The gateway's own requests count
    /// against the window, but do not wait for it.
    fn send(
        &mut self,
        link: &Link,
        received: Received,
        since: Nanos,
        turn: &Turn<'_>,
    ) -> Result<Step> {
        let (window, waited) = (&mut self.commands.window, turn.elapsed(since));
        if link.state.is_output_stalled && waited >= STALLED_INTERVAL {
            window.release_through(Sequence(u64::MAX));
        }
        let timeout = link.timeout() + OUTPUT_TIMEOUT;
        let step = if window.has_room() {
            self.commands.push(link, Request::Message(received))?;
            Step::Continue
        } else if window.awaits_output() && waited > timeout {
            return Err(format!("no node has served the reports for {timeout:?}").into());
        } else {
            self.held = Some(Held::ByWindow(received, since));
            Step::Wait(if link.state.is_output_stalled { Next::Soon } else { Next::AtAnswer })
        };
        if self.commands.has_terms() && self.commands.window.needs_mark() {
            self.commands.push(link, Request::Mark)?;
        }
        Ok(step)
    }

    /// Starts a Logout whose confirmation is awaited. Under the basic rules it is not, so this
    /// returns the request that ends the connection.
    fn leave(&mut self, link: &Link, text: String, now: Nanos) -> Result<Option<Request>> {
        if !self.commands.has_terms() {
            return Ok(Some(Request::Logout(text)));
        }
        self.left_at = Some(now);
        self.commands.push(link, Request::Logout(text)).map(|()| None)
    }

    /// Returns the request for a Logout whose confirmation is not awaited.
    fn abort(&self, text: String) -> Request {
        if self.commands.has_terms() { Request::Abort(text) } else { Request::Logout(text) }
    }

    fn flood(&self) -> Request {
        if self.commands.has_delivery_rules() {
            Request::Flood
        } else {
            self.abort(FLOOD.to_owned())
        }
    }

    fn report_reject(&mut self, link: &Link, text: &str) {
        if self.reject_events < REJECT_EVENTS_MAX {
            self.reject_events += 1;
            link.event(EventCode::FIX_MESSAGE_REJECTED, text);
        }
    }

    /// Sends what is due. Returns a request if the connection must end.
    fn check(&mut self, link: &mut Link, turn: &Turn<'_>) -> Result<Option<Request>> {
        let (now, has_terms) = (turn.now, self.commands.has_terms());
        if let Some(text) = &link.state.logout {
            return Ok(Some(self.abort(text.clone())));
        }
        while let Some((received, cause)) = self.commands.failed.pop_front() {
            let number = received.message().number(tag::MSG_SEQ_NUM).unwrap_or(0);
            self.report_reject(link, &format!("inbound message {number} was rolled back: {cause}"));
            self.commands.push(link, Request::Failed(received))?;
        }
        if self.gate.take_flood(link) {
            return Ok(Some(self.flood()));
        }
        for purge in core::mem::take(&mut link.state.purges) {
            self.commands.push(link, Request::Purged(purge))?;
        }
        // The cluster recognises an outage by the absence of commands.
        let needs_pulse = self.commands.has_delivery_rules()
            && self.changes.cancels_orders()
            && self.commands.is_empty()
            && turn.elapsed(self.commands.answered_at()) >= link.timeout() / PULSES_PER_TIMEOUT;
        if link.state.wake_at.take_if(|at| *at <= now).is_some() || needs_pulse {
            self.commands.push(link, Request::CheckSchedule)?;
        }
        if link.state.is_ending {
            return Ok(self.deadlines.is_logout_overdue(now).then_some(Request::Disconnect));
        }
        if let Some(left_at) = self.left_at {
            // The Logout has not come back on the stream yet.
            return Ok((turn.elapsed(left_at) > 2 * link.timeout()).then_some(Request::Disconnect));
        }
        if turn.is_stopping {
            return self.leave(link, "The gateway is stopping".to_owned(), now);
        }
        let limit = self.changes.limit();
        let change = self.changes.next(link, turn.roster, has_terms)?;
        if limit != self.changes.limit() {
            // A flood that is under way gets no credit for the time before its new throttle.
            self.gate.idle(self.changes.limit());
        }
        match change {
            Some(Request::Logout(text)) => return self.leave(link, text, now),
            Some(amendment) => self.commands.push(link, amendment)?,
            None => {}
        }
        if !self.commands.is_empty() {
            self.liveness.delayed(now);
        }
        // The requests below recur, so they must not pile up while the cluster takes none.
        if self.commands.is_clogged() {
            return Ok(None);
        }
        let has_sent = core::mem::take(&mut link.state.has_sent) && self.liveness.has_heartbeats();
        if has_terms && self.deadlines.is_confirmation_due(has_sent, now) {
            self.commands.push(link, Request::Confirm)?;
        }
        if link.state.due_at.is_some_and(|due| due <= wall_time()) {
            self.commands.push(link, Request::CheckSchedule)?;
        }
        match self.liveness.due(link.state.written_at, now) {
            Some(Due::Heartbeat) => self.commands.push(link, Request::Heartbeat)?,
            Some(Due::TestRequest) => self.commands.push(link, Request::TestRequest)?,
            Some(Due::Disconnect) => {
                link.state.record("the counterparty did not answer a TestRequest");
                return Ok(Some(Request::Disconnect));
            }
            None => {}
        }
        Ok(None)
    }
}

#[inline]
fn validate(link: &Link, dialect: &Dialect, body: &[u8]) -> Option<Received> {
    let masked = link.attempt.as_ref().and_then(|it| it.outlet.additions.mask(body));
    dialect.validate(masked.as_deref().unwrap_or(body)).map(|(received, _)| received)
}

/// The side that connects chooses the interval.
fn liveness(link: &Link, logon: Option<&Received>, now: Nanos) -> Liveness {
    let theirs = || logon?.message().number(tag::HEART_BT_INT);
    let own = link.party.is_dialled().then(|| link.party.heartbeat_s());
    Liveness::new(own.or_else(theirs).unwrap_or(0), now)
}
