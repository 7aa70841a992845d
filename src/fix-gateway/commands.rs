//! A connection's session with the cluster, and its unanswered commands.

use std::collections::VecDeque;

use mio::Token;

use super::link::Link;
use super::turn::{Next, Turn};
use super::uplink::Uplink;
use super::{Result, TICK_NS};
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_base::types::{Nanos, SessionId};
use quorate_client::{Answer, ClientState, Outcome, Refusal, SessionEvent, SessionKey};
use quorate_machine::fix::input::{Input, Received, Request, is_session_message};
use quorate_machine::fix::terms::{DialTerms, LineTerms, VenueTerms};
use quorate_machine::fix::window::{IN_FLIGHT_MAX, Window};
use quorate_machine::service::Rejection;
use quorate_machine::service::schema::{
    ADMISSION_ANSWER, ADMISSION_QUERY, LEVEL_6_ANSWER, LEVEL_6_QUERY, LEVEL_7_ANSWER,
    LEVEL_7_QUERY, LEVEL_8_ANSWER, LEVEL_8_QUERY, LEVEL_9_ANSWER, LEVEL_9_QUERY,
};
use quorate_machine::typed::{MACHINE_ERROR, UNKNOWN_MESSAGE};

/// Enough for an ordinary order.
const COMMAND_BYTES: usize = 512;
/// The pause between two questions whether the cluster takes the newest requests.
const UPGRADE_POLL_NS: u64 = Nanos::SECOND;

struct Command {
    bytes: Vec<u8>,
    /// Its application message, if it has one.
    application: Option<Received>,
}

/// The session rules, oldest first. Each adds requests, which the cluster takes only once its recorded
/// schema has them. So an upgraded service keeps earlier rules until its new version is in force.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rules {
    Basic,
    Terms,
    Delivery,
    Queue,
    Evidence,
}

impl Rules {
    /// The newest rules that matter for this kind of session.
    fn newest(link: &Link) -> Self {
        if link.party.is_dialled() { Self::Evidence } else { Self::Delivery }
    }

    const fn previous(self) -> Self {
        match self {
            Self::Basic | Self::Terms => Self::Basic,
            Self::Delivery => Self::Terms,
            Self::Queue => Self::Delivery,
            Self::Evidence => Self::Queue,
        }
    }
}

/// The search for the newest [`Rules`] whose requests the cluster takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    AskAt(Nanos),
    Asked,
    Known,
}

pub(super) struct Commands {
    token: Token,
    /// Set from the opening of the session to its end.
    key: Option<SessionKey>,
    session: Option<SessionId>,
    admission: Admission,
    /// The rules that are being asked for, or those that were found.
    rules: Rules,
    /// A dialled connection may outlive the upgrade, so under earlier rules it keeps asking for the newest.
    upgrade: Admission,
    /// The unanswered commands. The channel has taken the first `submitted` of them.
    queue: VecDeque<Command>,
    submitted: usize,
    pub(super) window: Window,
    /// Application messages whose commands were rolled back, with the cause.
    pub(super) failed: VecDeque<(Received, String)>,
    /// When the cluster last answered, or was connected with no answer due.
    served_at: Nanos,
    answered_at: Nanos,
    /// Why the connection cannot go on.
    failure: Option<String>,
}

impl Commands {
    pub(super) fn new(link: &Link, token: Token) -> Self {
        Self {
            token,
            key: None,
            session: None,
            admission: Admission::AskAt(Nanos(0)),
            rules: Rules::newest(link),
            upgrade: Admission::Known,
            queue: VecDeque::new(),
            submitted: 0,
            window: Window::default(),
            failed: VecDeque::new(),
            served_at: Nanos(0),
            answered_at: Nanos(0),
            failure: None,
        }
    }

    /// Starts to open the session, under the counterparty's identity.
    pub(super) fn open(&mut self, link: &Link, turn: &mut Turn<'_>) -> Result {
        (self.key, self.served_at) = (Some(turn.uplink.open(link, None, self.token)?), turn.now);
        Ok(())
    }

    /// Resumes the session on another channel. The cluster applies no command twice.
    pub(super) fn change_uplink(&mut self, link: &Link, old: &mut Uplink, new: &mut Uplink) {
        let Some(key) = self.key.take() else { return };
        let ticket = old.host.gateway.abandon(key);
        if ticket.is_none() && self.session.is_some() {
            return; // its close has been sent
        }
        match new.open(link, ticket, self.token) {
            Ok(key) => (self.key, self.submitted) = (Some(key), 0),
            Err(error) => self.failure = Some(error.to_string()),
        }
        for search in [&mut self.admission, &mut self.upgrade] {
            if *search == Admission::Asked {
                *search = Admission::AskAt(Nanos(0));
            }
        }
    }

    pub(super) fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Whether the session is open, and its rules are known.
    pub(super) fn is_ready(&self) -> bool {
        self.admission == Admission::Known
    }

    /// The search to which the next query or answer belongs.
    fn search(&mut self) -> &mut Admission {
        if self.is_ready() { &mut self.upgrade } else { &mut self.admission }
    }

    pub(super) fn has_terms(&self) -> bool {
        self.rules >= Rules::Terms
    }

    pub(super) fn keeps_evidence(&self) -> bool {
        self.rules >= Rules::Evidence
    }

    pub(super) fn has_queue(&self) -> bool {
        self.rules >= Rules::Queue
    }

    pub(super) fn has_delivery_rules(&self) -> bool {
        self.rules >= Rules::Delivery
    }

    /// When the cluster last answered a command.
    pub(super) fn answered_at(&self) -> Nanos {
        self.answered_at
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether more commands are unanswered than any window explains.
    pub(super) fn is_clogged(&self) -> bool {
        self.queue.len() >= 2 * IN_FLIGHT_MAX as usize
    }

    /// Queues a command. The caller bounds their number.
    pub(super) fn push(&mut self, link: &Link, request: Request) -> Result {
        let application = match &request {
            Request::Message(it) if !is_session_message(it.message().kind().as_bytes()) => {
                Some(it.clone())
            }
            _ => None,
        };
        let (is_mark, mut bytes) =
            (matches!(request, Request::Mark), Vec::with_capacity(COMMAND_BYTES));
        (link.shared.encode)(Input { request, transmitted: link.state.transmitted }, &mut bytes)?;
        self.window.sent(bytes.len(), is_mark);
        self.queue.push_back(Command { bytes, application });
        Ok(())
    }

    /// Passes the queued commands to the channel, as far as it takes them.
    pub(super) fn submit(&mut self, link: &Link, uplink: &mut Uplink) -> Result<Next> {
        while let Some((key, command)) = self.key.zip(self.queue.get(self.submitted)) {
            match uplink.host.gateway.send(key, &command.bytes) {
                Ok(_) => self.submitted += 1,
                Err(refusal @ Refusal::TooLong { .. }) => self.abridge(link, refusal)?,
                Err(Refusal::BackPressured) => return Ok(Next::AtAnswer),
                Err(_) => return Ok(Next::Soon),
            }
        }
        Ok(Next::Later)
    }

    /// Replaces a venue's message that exceeds the cluster's limit, so that it blocks no later ones.
    fn abridge(&mut self, link: &Link, refusal: Refusal) -> Result {
        let command = &mut self.queue[self.submitted];
        let received =
            command.application.take().filter(|_| link.party.is_dialled()).ok_or(refusal)?;
        link.counters().losses.increment();
        link.event(
            EventCode::FIX_MESSAGES_LOST,
            format!("an inbound message is rejected: {refusal}"),
        );
        let input = Input {
            request: Request::Message(received.abridged()),
            transmitted: link.state.transmitted,
        };
        command.bytes.clear();
        Ok((link.shared.encode)(input, &mut command.bytes)?)
    }

    /// Fails if the session has ended, a command has failed, or the cluster is gone.
    pub(super) fn check(&mut self, link: &Link, turn: &mut Turn<'_>) -> Result {
        if let Some(failure) = self.failure.take() {
            return Err(failure.into());
        }
        let Some(key) = self.key else { return Ok(()) };
        let (host, timeout) = (&mut turn.uplink.host, link.timeout());
        // A query leaves the log alone, so it cannot stop a node of an earlier build.
        if matches!(*self.search(), Admission::AskAt(at) if at <= turn.now)
            && self.session.is_some()
        {
            let (prefix, request) = if self.keeps_evidence() || self.is_ready() {
                let prefix = if self.is_ready() { LEVEL_9_QUERY } else { LEVEL_8_QUERY };
                let venue = VenueTerms::default();
                (prefix, Request::Acquire(DialTerms::default(), LineTerms::default(), venue))
            } else if self.has_queue() {
                (LEVEL_7_QUERY, Request::Claim(DialTerms::default(), LineTerms::default()))
            } else if self.has_delivery_rules() {
                (LEVEL_6_QUERY, Request::Flood)
            } else {
                (ADMISSION_QUERY, Request::Confirm)
            };
            let mut query = prefix.to_vec();
            (link.shared.encode)(Input { request, transmitted: 0 }, &mut query)?;
            if host.gateway.query(key, &query).is_ok() {
                *self.search() = Admission::Asked;
            }
        }
        let state = host.gateway.state(key);
        if self.is_ready() && self.queue.is_empty() && state == Some(ClientState::Open) {
            self.served_at = turn.now;
        }
        if turn.elapsed(self.served_at) <= timeout {
            return Ok(());
        }
        if state == Some(ClientState::NoSpace) {
            return Err(Refusal::NoSpace.into());
        }
        if turn.uplink.is_refused() {
            return Err(super::reach::OWN_CREDENTIAL_REFUSED.into());
        }
        let is_refused = turn.uplink.host.gateway.obstacle(key).is_some();
        if turn.uplink.is_open() && !is_refused {
            return Err(format!("the leader is busy, and has not answered for {timeout:?}").into());
        }
        let diagnosis = turn.uplink.host.diagnosis().filter(|_| self.session.is_none());
        let silence = || format!("no leader with a quorum has answered for {timeout:?}");
        Err(diagnosis.unwrap_or_else(silence).into())
    }

    pub(super) fn take_event(&mut self, link: &Link, event: SessionEvent<'_>, now: Nanos) {
        match event {
            SessionEvent::Opened(session) => self.session = Some(session),
            SessionEvent::Answer(answer) => self.take_answer(link, &answer, now),
            SessionEvent::Refused(obstacle) => {
                (self.key, self.failure) = (None, Some(obstacle.to_string()));
            }
            SessionEvent::Closed(_) => {
                let text = "the cluster has closed the gateway's session";
                (self.key, self.failure) = (None, Some(text.to_owned()));
            }
            // The session closes after each of the others.
            _ => {}
        }
    }

    fn take_answer(&mut self, link: &Link, answer: &Answer<'_>, now: Nanos) {
        if matches!(answer.request, quorate_client::Request::Query(_)) {
            return self.take_admission(link, answer, now);
        }
        let Some(command) = self.queue.pop_front() else { return };
        (self.submitted, self.served_at) = (self.submitted.saturating_sub(1), now);
        self.answered_at = now;
        self.window.answer(answer.sequence);
        match (command.application, answer.outcome) {
            (_, Outcome::Applied) => {}
            (Some(message), Outcome::Rejected { .. }) => {
                self.failed.push_back((message, cause(link, answer)));
            }
            _ => self.failure = Some(cause(link, answer)),
        }
    }

    fn take_admission(&mut self, link: &Link, answer: &Answer<'_>, now: Nanos) {
        if self.is_ready() {
            self.upgrade = Admission::AskAt(now.plus(UPGRADE_POLL_NS));
            if answer.outcome == Outcome::Applied && answer.reply == LEVEL_9_ANSWER {
                self.rules = Rules::newest(link);
                self.upgrade = Admission::Known;
            }
            return;
        }
        let yes = if self.keeps_evidence() {
            LEVEL_8_ANSWER
        } else if self.has_queue() {
            LEVEL_7_ANSWER
        } else if self.has_delivery_rules() {
            LEVEL_6_ANSWER
        } else {
            ADMISSION_ANSWER
        };
        let is_admitted = match answer.outcome {
            Outcome::Applied => answer.reply == yes,
            Outcome::Rejected { code } if code != Rejection::DIVERGED.0 => false,
            // The leader has changed, or is about to.
            _ => {
                self.admission = Admission::AskAt(now.plus(TICK_NS));
                return;
            }
        };
        if !is_admitted {
            self.rules = self.rules.previous();
        }
        let is_known = is_admitted || !self.has_terms();
        if is_known && self.rules < Rules::newest(link) {
            let text = "the session follows an earlier release's rules until the service version is raised";
            link.event(EventCode::FIX_EARLIER_RULES, text);
            if link.party.is_dialled() {
                self.upgrade = Admission::AskAt(now.plus(UPGRADE_POLL_NS));
            }
        }
        self.admission = if is_known { Admission::Known } else { Admission::AskAt(Nanos(0)) };
    }

    /// Closes the session after the queued commands. Returns whether it is still open.
    pub(super) fn close(&mut self, link: &Link, uplink: &mut Uplink) -> bool {
        if (self.submit(link, uplink).is_err() || self.submitted == self.queue.len())
            && let Some(key) = self.key
        {
            uplink.host.gateway.close(key);
        }
        self.key.is_some()
    }

    /// Leaves the session to expire.
    pub(super) fn abandon(&mut self, uplink: &mut Uplink) {
        if let Some(key) = self.key.take() {
            uplink.host.gateway.abandon(key);
        }
    }
}

fn cause(link: &Link, answer: &Answer<'_>) -> String {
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
