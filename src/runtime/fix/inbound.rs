//! Sends a connection's messages to the leader, and watches the counterparty and the cluster.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use super::changes::{Changes, NEEDS_LEVEL_5};
use super::connection::{Link, oversize, wrong_version};
use super::gate::{FLOOD, Gate};
use super::reader::Reader;
use super::{Result, TICK, wall_time};
use crate::telemetry::event_sink::EventCode;
use quorate_base::text::escape::quoted;
use quorate_base::types::{Nanos, Sequence, SessionId};
use quorate_client::{Answer, ClientState, Outcome, Refusal};
use quorate_host::client::session::UdpClient;
use quorate_machine::fix::deadlines::Deadlines;
use quorate_machine::fix::input::{Input, Received, Request, is_session_message};
use quorate_machine::fix::liveness::{Due, Liveness};
use quorate_machine::fix::terms::Terms;
use quorate_machine::fix::throttle::Verdict;
use quorate_machine::fix::window::Window;
use quorate_machine::fix::{Frame, Version, tag};
use quorate_machine::service::Rejection;
use quorate_machine::service::schema::{ADMISSION_ANSWER, ADMISSION_QUERY};
use quorate_machine::typed::{MACHINE_ERROR, UNKNOWN_MESSAGE};

/// While commands are unanswered, the client is polled this often, so that it can resend them.
const POLL: Duration = Duration::from_millis(1);
/// How often deadlines and settings are checked: between two reads, and otherwise.
const CHECK_INTERVAL_NS: u64 = TICK.as_nanos() as u64 / 2;
const BUSY_CHECK_INTERVAL_NS: u64 = 5 * TICK.as_nanos() as u64;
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

pub(super) struct Inbound<'a> {
    link: &'a Link<'a>,
    host: UdpClient,
    session: SessionId,
    encoded: Vec<u8>,
    /// For each unanswered command, its application message if it has one.
    in_flight: VecDeque<Option<Received>>,
    /// Application messages whose commands were rolled back, with the cause.
    failed: VecDeque<(Received, String)>,
    /// When the cluster last answered, or was connected with no answer due.
    served_at: Instant,
    reject_events: u32,
    /// The cluster takes `Open` and the other requests of feature level 5.
    has_terms: bool,
    deadlines: Deadlines,
    /// When this gateway asked for a Logout. It relays until the counterparty has answered that.
    left_at: Option<Instant>,
    changes: Changes<'a>,
    gate: Gate<'a>,
    window: Window,
}

impl<'a> Inbound<'a> {
    pub(super) fn connect(link: &'a Link<'a>) -> Result<(Self, SessionId)> {
        let mut host = link.client.polled_client()?;
        if let Err(error) = host.connect(link.client.timeout.as_nanos() as u64) {
            return Err(host.diagnosis().unwrap_or_else(|| error.to_string()).into());
        }
        let session = host.client.session().ok_or("the cluster opened no session")?;
        let has_terms = takes_terms(link, &mut host).inspect_err(|_| host.close(Nanos::SECOND))?;
        let inbound = Self {
            link,
            host,
            session,
            encoded: Vec::new(),
            in_flight: VecDeque::new(),
            failed: VecDeque::new(),
            served_at: Instant::now(),
            reject_events: 0,
            has_terms,
            deadlines: Deadlines::default(),
            left_at: None,
            changes: Changes::new(link),
            gate: Gate::new(link),
            window: Window::default(),
        };
        Ok((inbound, session))
    }

    pub(super) fn run(
        &mut self,
        reader: &mut Reader<'_>,
        logon: &Received,
        stop: &AtomicBool,
    ) -> Result {
        let state = &self.link.state;
        let terms = Terms { version: self.link.dialect.version, ..self.link.party.terms()? };
        let request = if self.has_terms {
            Request::Open(logon.clone(), terms)
        } else if terms.version != Version::Fix44 {
            return Err(format!("{} {NEEDS_LEVEL_5}", terms.version).into());
        } else if self.link.party.has_hours() {
            return Err(format!("a schedule with open or closed periods {NEEDS_LEVEL_5}").into());
        } else {
            Request::Logon(logon.clone(), terms.policy)
        };
        self.link.counters.received.increment();
        while state.accepted.get().is_none() {
            self.send(request.clone())?;
            self.wait(|| {
                state.accepted.get().is_some() || state.retries_logon.swap(false, Relaxed)
            })?;
        }
        let last = self.forward(reader, logon, stop)?;
        self.send(last)?;
        // The outbound thread ends the connection, after the answers to all earlier messages.
        self.wait(|| false)
    }

    pub(super) fn close(&mut self) {
        if self.link.state.accepted.get().is_some() {
            // This reports the last transmissions. Without it, a reset only causes a needless notice.
            let _ = self.send(Request::Disconnect);
        }
        self.host.close(Nanos::SECOND);
    }

    fn wait(&mut self, is_done: impl Fn() -> bool) -> Result {
        let (began, timeout) = (Instant::now(), 2 * self.link.client.timeout);
        while !is_done() {
            self.poll(POLL)?;
            if began.elapsed() > timeout {
                return Err(format!("no answer from the session layer within {timeout:?}").into());
            }
        }
        Ok(())
    }

    /// Returns the request that ends the connection.
    fn forward(
        &mut self,
        reader: &mut Reader<'_>,
        logon: &Received,
        stop: &AtomicBool,
    ) -> Result<Request> {
        let Link { state, dialect, counters, .. } = self.link;
        let mut liveness = self.liveness(logon);
        let (mut garbled, mut complete_at, mut checked_at) = (0, Instant::now(), self.host.now());
        let mut has_heard = false;
        let logout = loop {
            #[deny(clippy::wildcard_enum_match_arm)]
            let (valid, bytes) = match reader.frame() {
                Frame::Message { version, body, bytes } if dialect.begins(version) => {
                    (self.changes.dialect.validate(body), bytes)
                }
                Frame::Message { version, .. } => break wrong_version(version, dialect.version),
                Frame::Oversize(length) => break oversize(length),
                Frame::Garbled(bytes) => (None, bytes),
                Frame::Incomplete => {
                    self.poll(Duration::ZERO)?;
                    let now = self.host.now();
                    if core::mem::take(&mut has_heard) {
                        liveness.heard(now);
                        complete_at = Instant::now();
                    }
                    if now.since(checked_at) >= CHECK_INTERVAL_NS || !self.failed.is_empty() {
                        checked_at = now;
                        if let Some(last) = self.check(&mut liveness, stop)? {
                            return Ok(last);
                        }
                    }
                    if reader.is_empty() {
                        complete_at = Instant::now();
                    } else if complete_at.elapsed() > MESSAGE_TIMEOUT {
                        break format!("A message was incomplete for {MESSAGE_TIMEOUT:?}");
                    }
                    let read = reader.fill(if self.in_flight.is_empty() { TICK } else { POLL });
                    if read.is_err() {
                        state.record(read);
                        return Ok(Request::Disconnect);
                    }
                    if reader.has_waited {
                        self.gate.drained(self.changes.limit());
                    }
                    continue;
                }
                _ => unreachable!("the lint above rejects a missing variant"),
            };
            if let Some((mut received, _)) = valid {
                if let Some(last) = self.throttle(&mut received, &mut liveness, stop)? {
                    return Ok(last);
                }
                if received.message().kind() == "A" {
                    liveness = self.liveness(&received);
                }
                let now = self.host.now();
                self.submit(received, now)?;
                (garbled, has_heard) = (0, true);
                // With a small window, the messages of one read can take many seconds.
                if now.since(checked_at) >= BUSY_CHECK_INTERVAL_NS {
                    checked_at = self.host.now();
                    liveness.heard(checked_at);
                    if let Some(last) = self.check(&mut liveness, stop)? {
                        return Ok(last);
                    }
                }
            } else {
                if garbled == 0 {
                    counters.garbled.increment();
                }
                garbled += bytes;
                if garbled > GARBLED_BYTES_MAX {
                    break format!("More than {GARBLED_BYTES_MAX} bytes were garbled");
                }
            }
        };
        Ok(self.abort(logout))
    }

    /// Starts a Logout whose confirmation is awaited. Below feature level 5 it is not, so this
    /// returns the request that ends the connection.
    fn leave(&mut self, text: String) -> Result<Option<Request>> {
        if !self.has_terms {
            return Ok(Some(Request::Logout(text)));
        }
        self.left_at = Some(Instant::now());
        self.send(Request::Logout(text)).map(|()| None)
    }

    /// Returns the request for a Logout whose confirmation is not awaited.
    fn abort(&self, text: String) -> Request {
        if self.has_terms { Request::Abort(text) } else { Request::Logout(text) }
    }

    fn liveness(&self, logon: &Received) -> Liveness {
        Liveness::new(logon.message().number(tag::HEART_BT_INT).unwrap_or(0), self.host.now())
    }

    /// Delays or marks a message that exceeds the throttle. Returns a request if the connection must end.
    fn throttle(
        &mut self,
        received: &mut Received,
        liveness: &mut Liveness,
        stop: &AtomicBool,
    ) -> Result<Option<Request>> {
        while let Some(limit) = self.changes.limit() {
            match self.gate.admit(received.message(), limit, self.has_terms) {
                Verdict::Pass => break,
                Verdict::Reject => {
                    received.mark_throttled();
                    break;
                }
                Verdict::Flood => return Ok(Some(self.abort(FLOOD.to_owned()))),
                Verdict::Wait => self.poll(POLL)?,
            }
            liveness.heard(self.host.now());
            if let Some(last) = self.check(liveness, stop)? {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    fn submit(&mut self, mut received: Received, now: Nanos) -> Result {
        let Link { shared, config, party, counters, .. } = self.link;
        counters.received.increment();
        let arrival = self.gate.arrival(received.message());
        received.check_header(&party.comp_id, &config.comp_id, arrival);
        let message = received.message();
        let kind = message.kind();
        if matches!(kind, "3" | "j") {
            counters.rejects_received.increment();
            let number = message.number(tag::REF_SEQ_NUM).unwrap_or(0);
            let text = quoted(message.get(tag::TEXT).unwrap_or_default());
            self.report_reject(&format!("the counterparty rejected message {number}: {text}"));
        }
        if !is_session_message(kind.as_bytes()) {
            shared.activity.note(self.session, now);
        }
        let size = self.changes.in_flight_max();
        self.window.size = size.unwrap_or_else(|| shared.activity.window(self.session, now));
        self.wait_for_room()?;
        self.send(Request::Message(received))?;
        self.mark().map(drop)
    }

    /// Waits until the window takes another message of the counterparty. The gateway's own requests
    /// count against the window, but do not wait for it.
    fn wait_for_room(&mut self) -> Result {
        if self.window.has_room() {
            return Ok(());
        }
        let (began, timeout) = (Instant::now(), self.link.client.timeout + OUTPUT_TIMEOUT);
        loop {
            self.poll(Duration::ZERO)?;
            if self.window.has_room() {
                return Ok(());
            }
            if self.mark()? || !self.window.awaits_output() {
                self.poll(POLL)?;
            } else if self.link.state.is_output_stalled.load(Relaxed)
                && began.elapsed() >= STALLED_INTERVAL
            {
                self.window.release_through(Sequence(u64::MAX));
            } else if began.elapsed() > timeout {
                return Err(format!("no node has served the reports for {timeout:?}").into());
            } else {
                thread::park_timeout(POLL);
            }
        }
    }

    /// Sends a mark if the window needs one, and returns whether it did.
    fn mark(&mut self) -> Result<bool> {
        let is_due = self.has_terms && self.window.needs_mark();
        if is_due {
            self.send(Request::Mark)?;
        }
        Ok(is_due)
    }

    fn report_reject(&mut self, text: &str) {
        if self.reject_events < REJECT_EVENTS_MAX {
            self.reject_events += 1;
            self.link.event(EventCode::FIX_MESSAGE_REJECTED, text);
        }
    }

    /// Sends what is due. Returns a request if the connection must end.
    fn check(&mut self, liveness: &mut Liveness, stop: &AtomicBool) -> Result<Option<Request>> {
        let (state, now) = (&self.link.state, self.host.now());
        if let Some(text) = state.logout.get() {
            return Ok(Some(self.abort(text.clone())));
        }
        while let Some((received, cause)) = self.failed.pop_front() {
            let number = received.message().number(tag::MSG_SEQ_NUM).unwrap_or(0);
            self.report_reject(&format!("inbound message {number} was rolled back: {cause}"));
            self.send(Request::Failed(received))?;
        }
        if state.is_ending.load(Relaxed) {
            return Ok(self.deadlines.is_logout_overdue(now).then_some(Request::Disconnect));
        }
        if let Some(left_at) = self.left_at {
            // The Logout has not come back on the stream yet.
            let is_overdue = left_at.elapsed() > 2 * self.link.client.timeout;
            return Ok(is_overdue.then_some(Request::Disconnect));
        }
        if stop.load(Relaxed) {
            return self.leave("The gateway is stopping".to_owned());
        }
        let (limit, change) = (self.changes.limit(), self.changes.next(self.has_terms)?);
        if limit != self.changes.limit() {
            // A flood that is under way gets no credit for the time before its new throttle.
            self.gate.idle(self.changes.limit());
        }
        match change {
            Some(Request::Logout(text)) => return self.leave(text),
            Some(amendment) => self.send(amendment)?,
            None => {}
        }
        let has_sent = state.has_sent.swap(false, Relaxed) && liveness.has_heartbeats();
        if self.has_terms && self.deadlines.is_confirmation_due(has_sent, now) {
            self.send(Request::Confirm)?;
        }
        if !self.in_flight.is_empty() {
            liveness.delayed(now);
        }
        if (1..=wall_time().0).contains(&state.due_at_ns.load(Relaxed)) {
            self.send(Request::CheckSchedule)?;
        }
        match liveness.due(Nanos(state.written_at_ns.load(Relaxed)), now) {
            Some(Due::Heartbeat) => self.send(Request::Heartbeat)?,
            Some(Due::TestRequest) => self.send(Request::TestRequest)?,
            Some(Due::Disconnect) => {
                state.record(Err("the counterparty did not answer a TestRequest".into()));
                return Ok(Some(Request::Disconnect));
            }
            None => {}
        }
        Ok(None)
    }

    /// Queues a command, and waits while the client is full or the cluster has no leader.
    fn send(&mut self, request: Request) -> Result {
        let application = match &request {
            Request::Message(it) if !is_session_message(it.message().kind().as_bytes()) => {
                Some(it.clone())
            }
            _ => None,
        };
        let is_mark = matches!(request, Request::Mark);
        self.encoded.clear();
        let transmitted = self.link.state.transmitted.load(Relaxed);
        (self.link.shared.encode)(Input { request, transmitted }, &mut self.encoded)?;
        while let Err(refusal) = self.host.client.send(&self.encoded) {
            if matches!(refusal, Refusal::TooLong { .. }) {
                return Err(refusal.into());
            }
            self.poll(POLL)?;
        }
        self.in_flight.push_back(application);
        self.window.sent(self.encoded.len(), is_mark);
        Ok(())
    }

    /// Transmits, and takes the replies. Fails if the connection has ended or the cluster is gone.
    pub(super) fn poll(&mut self, wait: Duration) -> Result {
        let Self { link, host, in_flight, failed, window, has_terms, .. } = self;
        let (unanswered, mut failure) = (in_flight.len(), None);
        let handler = |answer: Answer<'_>| {
            window.answer(answer.sequence);
            match (in_flight.pop_front().flatten(), answer.outcome) {
                (_, Outcome::Applied) => {}
                (Some(message), Outcome::Rejected { .. }) => {
                    failed.push_back((message, cause(link, &answer)));
                }
                _ => failure = Some(cause(link, &answer)),
            }
        };
        match wait.as_nanos() as u64 {
            0 => host.poll(handler),
            wait_ns => host.turn_within(wait_ns, handler),
        };
        // Below feature level 5 there are no marks, so the answers alone must open the window.
        let read_entry = if *has_terms { link.state.read_entry.load(Relaxed) } else { u64::MAX };
        window.release_through(Sequence(read_entry));
        let (state, timeout) = (host.client.state(), link.client.timeout);
        if in_flight.len() < unanswered || unanswered == 0 && state == ClientState::Open {
            self.served_at = Instant::now();
        }
        Err(match state {
            _ if link.state.has_ended.load(Relaxed) => "the connection has ended".into(),
            ClientState::Closed(_) => "the cluster has closed the gateway's session".into(),
            _ if self.served_at.elapsed() <= timeout => {
                return failure.map_or(Ok(()), |cause| Err(cause.into()));
            }
            ClientState::NoSpace => Refusal::NoSpace.into(),
            _ => format!("no leader with a quorum has answered for {timeout:?}").into(),
        })
    }
}

/// Asks whether the cluster takes the requests of feature level 5. A query leaves the log alone, so
/// it cannot stop a node of an earlier release.
fn takes_terms(link: &Link<'_>, host: &mut UdpClient) -> Result<bool> {
    let (mut query, timeout) = (ADMISSION_QUERY.to_vec(), link.client.timeout);
    (link.shared.encode)(Input { request: Request::Confirm, transmitted: 0 }, &mut query)?;
    let deadline = host.now().plus(timeout.as_nanos() as u64);
    while host.now() < deadline {
        match host.call(deadline, |client| client.query(&query))? {
            Some((Outcome::Applied, answer)) => return Ok(answer.reply == ADMISSION_ANSWER),
            Some((Outcome::Rejected { code }, _)) if code != Rejection::DIVERGED.0 => {
                return Ok(false);
            }
            // The leader has changed, or is about to.
            _ => thread::sleep(TICK),
        }
    }
    Err(format!("no leader with a quorum has answered for {timeout:?}").into())
}

fn cause(link: &Link<'_>, answer: &Answer<'_>) -> String {
    match answer.outcome {
        Outcome::Rejected { code } if code == MACHINE_ERROR.0 => {
            let error = (link.shared.describe_error)(answer.reply).unwrap_or_default();
            format!("the service returned the error {error}")
        }
        Outcome::Rejected { code } if code == UNKNOWN_MESSAGE.0 => {
            "the cluster's service does not accept FIX; check its build and service-version".into()
        }
        Outcome::Rejected { code } => Rejection(code).to_string(),
        outcome => format!("the command's outcome is: {outcome}"),
    }
}
