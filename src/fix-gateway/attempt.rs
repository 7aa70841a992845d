//! One attempt to dial a counterparty, from the request for the right to dial to the Logon's answer.
//!
//! It runs in the event loop, as the first stage of an ordinary connection. A gateway that is refused
//! stands by: it follows the counterparty's stream, and asks again when a connection closes.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};
use mio::Token;

use super::changes::NEEDS_VERSION;
use super::commands::Commands;
use super::destination::{self, Connected};
use super::link::Link;
use super::socket::Socket;
use super::turn::{Next, Turn};
use super::{Result, TICK, TICK_NS, wall_time};
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_base::text::escape;
use quorate_base::types::{Nanos, Timestamp};
use quorate_machine::fix::additions::LogonHook;
use quorate_machine::fix::input::Request;
use quorate_machine::fix::outlet::{Outlet, Passage};
use quorate_machine::fix::record::{DISCONNECTED, Instruction, Stored};
use quorate_machine::fix::terms::{LineTerms, VenueTerms};

/// For resolving the name, connecting and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How an attempt has ended.
pub(super) enum Outcome {
    /// The counterparty was logged on for this long.
    Ended(Duration),
    /// The gateway had the right to dial, but did not log on.
    Failed(String),
    NoCluster(String),
    /// The session is closed or suspended.
    Refused(String),
    /// The settings have changed, or the gateway is stopping.
    Abandoned,
}

pub(super) struct Ending {
    pub(super) outcome: Outcome,
    /// The cluster's count of the earlier failures, if it has timed this attempt.
    pub(super) failures: Option<usize>,
}

enum Step {
    MustAsk,
    Asked(Nanos),
    StandingBy,
    /// The cluster's retry clock has the gateway ask again at this time.
    Waiting(Instant),
    Refused,
    Abandoned,
    Granted,
    Connecting(Nanos, Receiver<Result<Connected>>),
    LoggingOn(Nanos),
    LoggedOn(Instant),
}

pub(super) struct Attempt {
    step: Step,
    line: LineTerms,
    failures: Option<usize>,
    pub(super) outlet: Outlet,
    /// What the outbound direction needs the cluster to hear.
    requests: Vec<Request>,
    /// When the oldest order that waits for the socket becomes stale.
    pub(super) batch_expires_at: Option<Timestamp>,
    has_stood_by: bool,
    /// The last request for the right to dial had all settings.
    has_stated_all: bool,
    outcome: Sender<Ending>,
}

impl Attempt {
    pub(super) fn new(
        link: &Link,
        hook: LogonHook,
        is_changed: bool,
        outcome: Sender<Ending>,
    ) -> Result<Self> {
        let party = &link.party;
        let mut additions = destination::additions(party)?;
        additions.hook = Some(hook);
        let terms = party.line_terms(&additions, is_changed)?;
        let order_age_max_ns = party.order_age_max().as_nanos() as u64;
        let mut outlet = Outlet::new(additions, order_age_max_ns, party.throttle_rate);
        outlet.cancel_types.clone_from(&party.cancel_types);
        Ok(Self {
            step: Step::MustAsk,
            line: terms,
            failures: None,
            outlet,
            requests: Vec::new(),
            batch_expires_at: None,
            has_stood_by: false,
            has_stated_all: false,
            outcome,
        })
    }

    pub(super) fn has_socket(&self) -> bool {
        matches!(self.step, Step::LoggingOn(_) | Step::LoggedOn(_))
    }

    pub(super) fn is_granted(&self) -> bool {
        self.has_socket() || matches!(self.step, Step::Granted | Step::Connecting(..))
    }

    /// Tells the dialler, which reports a failure and starts the next attempt.
    pub(super) fn end(&self, reason: &str) {
        let outcome = match self.step {
            Step::LoggedOn(since) => Outcome::Ended(since.elapsed()),
            Step::Granted | Step::Connecting(..) | Step::LoggingOn(_) => {
                Outcome::Failed(reason.into())
            }
            Step::MustAsk | Step::Asked(_) | Step::StandingBy | Step::Waiting(_) => {
                Outcome::NoCluster(reason.into())
            }
            Step::Refused => Outcome::Refused(reason.into()),
            Step::Abandoned => Outcome::Abandoned,
        };
        let _ = self.outcome.try_send(Ending { outcome, failures: self.failures });
    }

    /// Takes the next step. Fails with the reason for ending the connection.
    pub(super) fn advance(
        &mut self,
        link: &Link,
        commands: &mut Commands,
        (socket, token): (&mut Socket, Token),
        turn: &Turn<'_>,
    ) -> Result<Next> {
        for request in self.requests.drain(..) {
            commands.push(link, request)?;
        }
        let is_outdated = !self.is_granted() && !Arc::ptr_eq(&link.roster, turn.roster);
        // The service version may have been raised while the gateway stood by.
        let must_ask_level =
            matches!(self.step, Step::MustAsk) && self.has_stood_by && !commands.keeps_evidence();
        if is_outdated || must_ask_level || turn.is_stopping && !self.has_socket() {
            self.step = Step::Abandoned;
            return Err("abandoned".into());
        }
        let terms = || link.party.dial_terms(link.dialect.version);
        let venue = || VenueTerms { cancel_types: link.party.cancel_types.clone() };
        match &self.step {
            Step::LoggedOn(_) if commands.keeps_evidence() && !self.has_stated_all => {
                commands.push(link, Request::Acquire(terms()?, self.line, venue()))?;
                self.has_stated_all = true;
                return Ok(Next::Now);
            }
            Step::MustAsk if !commands.has_delivery_rules() => {
                return Err(format!("dialling {NEEDS_VERSION}").into());
            }
            Step::MustAsk => {
                let request = if commands.keeps_evidence() {
                    Request::Acquire(terms()?, self.line, venue())
                } else if commands.has_queue() {
                    Request::Claim(terms()?, self.line)
                } else {
                    Request::Dial(terms()?)
                };
                commands.push(link, request)?;
                self.has_stated_all = commands.keeps_evidence();
                self.line.is_changed = false;
                self.step = Step::Asked(turn.now);
            }
            Step::Waiting(until) if *until <= Instant::now() => {
                self.step = Step::MustAsk;
                return Ok(Next::Now);
            }
            // A tick is too coarse for the outbound queue.
            Step::LoggedOn(_)
                if link.state.wake_at.is_some_and(|at| at < turn.now.plus(TICK_NS)) =>
            {
                return Ok(Next::Soon);
            }
            Step::Asked(since) if turn.elapsed(*since) > 2 * link.timeout() => {
                return Err("the session layer has not answered the request to dial".into());
            }
            Step::Granted => {
                self.step = Step::Connecting(turn.now, Self::connect(link)?);
                return Ok(Next::Soon);
            }
            Step::Connecting(since, result) => match result.try_recv() {
                Ok(connected) => {
                    let (tcp, tls) = connected?;
                    *socket = Socket::new(tcp, tls.map(Into::into))?;
                    socket.register(turn.registry, token)?;
                    commands.push(link, Request::Connected(terms()?))?;
                    self.step = Step::LoggingOn(turn.now);
                    return Ok(Next::Now);
                }
                Err(TryRecvError::Empty) if turn.elapsed(*since) <= CONNECT_TIMEOUT => {
                    return Ok(Next::Soon);
                }
                Err(_) => return Err(format!("no connection within {CONNECT_TIMEOUT:?}").into()),
            },
            Step::LoggingOn(since) if turn.elapsed(*since) > ANSWER_TIMEOUT + link.timeout() => {
                return Err("the counterparty has not answered the Logon".into());
            }
            _ => {}
        }
        Ok(Next::Later)
    }

    /// Files, DNS and the handshake block, so they get a thread.
    fn connect(link: &Link) -> Result<Receiver<Result<Connected>>> {
        let (roster, party, address) =
            (Arc::clone(&link.roster), link.party.clone(), link.peer.clone());
        let (sender, receiver) = bounded(1);
        thread::Builder::new().name("fix-connect".to_owned()).spawn(move || {
            // If the attempt has ended, this closes the connection.
            let _ = sender.send(destination::connect(&roster.config, &party, &address));
        })?;
        Ok(receiver)
    }

    /// Follows an instruction of the stream. Returns whether nothing else is to be done with it.
    pub(super) fn follow(
        &mut self,
        link: &mut Link,
        instruction: Instruction<'_>,
        is_own: bool,
    ) -> bool {
        if instruction == Instruction::Transmit {
            link.account.refusal().clear();
        }
        match (instruction, is_own) {
            (Instruction::Close(_), false) if matches!(self.step, Step::StandingBy) => {
                self.step = Step::MustAsk;
            }
            (_, false) => {}
            (Instruction::Refused(text), _) => {
                *link.account.refusal() = escape::text(text).to_string();
            }
            (Instruction::Retry { after_ms }, _) => {
                self.step = Step::Waiting(Instant::now() + Duration::from_millis(after_ms));
            }
            (Instruction::Attempt { failures, uses_new_password }, _) => {
                self.failures = Some(failures as usize);
                link.party.address(failures as usize).clone_into(&mut link.peer);
                if uses_new_password {
                    self.outlet.additions.use_new_password();
                }
            }
            (Instruction::Dial, _) => self.step = Step::Granted,
            (Instruction::Busy(_), _) => {
                self.step = Step::StandingBy;
                if !core::mem::replace(&mut self.has_stood_by, true) {
                    link.event(
                        EventCode::FIX_NOT_DIALLING,
                        "standing by, because another connection has the session",
                    );
                }
            }
            (Instruction::Transmit, _) => {
                self.outlet.transmit();
                if !link.state.is_accepted {
                    self.step = Step::LoggedOn(Instant::now());
                    link.accept("logged on to the counterparty");
                }
            }
            (Instruction::GivenUp { count }, _) => link.event(
                EventCode::FIX_MESSAGES_GIVEN_UP,
                format!("messages that are given up, and returned to the service: {count}"),
            ),
            (Instruction::Continue, _) => self.requests.push(Request::CheckSchedule),
            (Instruction::Close(_), _) if !self.is_granted() => {
                self.step = Step::Refused;
                return false;
            }
            // The socket of a counterparty that refuses the Logon closes before its reason comes back.
            (Instruction::Close(reason), _)
                if !link.state.is_accepted && reason != DISCONNECTED.as_bytes() =>
            {
                link.state.reason = None;
                return false;
            }
            _ => return false,
        }
        true
    }

    /// Fails if an order has become stale between [`Attempt::write`] and the socket.
    pub(super) fn check_batch(&self, is_blocked: bool) -> Result {
        // An order that was fresh a moment ago must not end the connection.
        let grace = if is_blocked { Duration::ZERO } else { TICK };
        if self.batch_expires_at.is_some_and(|time| time + grace < wall_time()) {
            return Err("an order has become stale while it waited for the socket".into());
        }
        Ok(())
    }

    /// Appends the message to `batch`, if it may be transmitted. Returns whether it did.
    pub(super) fn write(
        &mut self,
        link: &Link,
        (record, message): (u64, Stored<'_>),
        now: Timestamp,
        batch: &mut Vec<u8>,
    ) -> bool {
        if !self.has_socket() {
            return false;
        }
        match self.outlet.take(record, message, link.route(), now, batch) {
            Passage::Written(expires_at) => {
                self.batch_expires_at = self.batch_expires_at.into_iter().chain(expires_at).min();
                return true;
            }
            Passage::Skipped => {}
            Passage::Failed(error) => {
                link.event(EventCode::FIX_DIAL_FAILED, format!("complete_logon failed: {error}"));
                // The program's own text stays out of the log.
                let text = "The program could not complete the Logon";
                self.requests.push(Request::Abort(text.to_owned()));
            }
            Passage::Withheld(request) => {
                if let Request::Withheld { number, .. } = *request {
                    let limit = link.party.order_age_max();
                    let text = format!("outbound message {number} is more than {limit:?} old");
                    link.event(EventCode::FIX_ORDER_WITHHELD, text);
                }
                self.requests.push(*request);
            }
        }
        false
    }
}
