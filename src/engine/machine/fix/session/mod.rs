//! The replicated session layer: its state, and its interface to the service.
//!
//! What this module publishes is part of the state hash, including its texts. A change of behaviour
//! therefore needs a new variant of `Request`, or a `Capability` of a new feature level.

mod dialling;
mod frozen;
mod kill_switch;
mod layer;
mod operate;
mod outbound;
mod seldom;
#[cfg(test)]
mod tests;
mod turn;

use serde::{Deserialize, Serialize};

use self::dialling::initiator::Initiator;
pub use self::dialling::initiator::Notice;
pub use self::frozen::OrderNews;
use self::frozen::delivery::Delivery;
use self::layer::backlog::{Backlog, Cause};
use self::layer::hours::Hours;
use self::layer::logout::Phase;
use self::layer::probe::Probe;
use self::layer::recovery::Recovery;
use self::layer::{hours, outage};
use self::operate::Control;
use self::outbound::unconfirmed::Unconfirmed;
use self::seldom::Seldom;
use self::turn::Turn;
use super::input::{Input, Received, Request};
use super::record::{Instruction, Stored};
use super::terms::Terms;
use super::throttle::FLOOD;
use super::value::Buffer;
use super::{FieldValue, Logon, LogonError, Message, Outgoing, Version, tag};
use crate::service::{Context, IdentityName, StreamName};
use crate::typed::{Cell, Cx, Machine, Map, OrderedMap};
use quorate_base::types::{SessionId, Timestamp};

/// A service that accepts or initiates FIX sessions. Each counterparty is a client identity.
pub trait Application: Machine {
    #[doc(hidden)]
    const PLANTED_BUG: Option<PlantedBug> = None;

    /// Wraps a gateway's input in the service's command type.
    fn command(input: Input) -> Self::Command;

    /// Returns the field of the state that holds the sessions.
    fn sessions(&mut self) -> &mut Sessions;

    /// Handles a valid application message: once, in sequence, and in the transaction that consumes
    /// its number. A message with `PossResend` has a new number, so check its id yourself.
    ///
    /// # Errors
    /// An error is sent as a BusinessMessageReject. It does not roll anything back.
    fn message(
        &mut self,
        cx: &mut Cx<'_, Self>,
        from: IdentityName,
        message: Message<'_>,
    ) -> Result<(), BusinessReject>;

    /// Called after the Logon of a new connection has been answered.
    fn logged_on(&mut self, _cx: &mut Cx<'_, Self>, _party: IdentityName) {}

    /// Called for what happens in the session with a counterparty that a gateway dials, such as a
    /// Logout, a Reject or an order that was too old to send. A BusinessMessageReject of such a
    /// counterparty comes here instead of to [`Application::message`].
    fn notice(&mut self, _cx: &mut Cx<'_, Self>, _party: IdentityName, _notice: Notice<'_>) {}

    /// Called when a connection of a counterparty with `cancel_on_disconnect` ends for any reason,
    /// including a Logout and a newer Logon. After an outage of the cluster, the call comes before any
    /// command, and may have no client session.
    ///
    /// The operator's commands `fix cancel` and `fix kill` call it too, for any identity and without
    /// a client session. They report a failure unless you implement this method.
    fn cancel_orders(&mut self, _cx: &mut Cx<'_, Self>, party: IdentityName) {
        self.sessions().cannot_cancel(party);
    }

    /// Returns how many orders may still be live at a dialled counterparty, among those that the
    /// service has sent up to and including the cluster time `entered_until`. Count an order from
    /// [`Sessions::send`] until the counterparty has ended it, or until it is known never to have arrived.
    ///
    /// From feature level 8, it is called while an operator's `fix cancel` or `fix kill` is unfinished,
    /// which then succeeds only at `Some(0)`. A kill passes `Timestamp(u64::MAX)`. With `None`, the
    /// session layer needs the venue's proof for each order that the service cancels instead.
    ///
    /// The answer decides when the session logs out, so add this method under a new service version.
    fn open_orders(
        &self,
        _cx: &Cx<'_, Self>,
        _party: IdentityName,
        _entered_until: Timestamp,
    ) -> Option<u64> {
        None
    }

    /// Adds computed fields, such as a signature, to each Logon for a counterparty that is dialled.
    ///
    /// It runs in the gateway, so it may use clocks and random numbers, and its fields never enter the
    /// log. The gateway's other connections wait meanwhile.
    ///
    /// # Errors
    /// The Logon is not sent. The gateway reports the error, and tries again later.
    fn complete_logon(logon: &mut Logon) -> Result<(), LogonError> {
        match logon.secret() {
            Some(_) => Err("logon_secret is set, but the program has no `complete_logon`".into()),
            None => Ok(()),
        }
    }
}

/// A rule that a test disables, to show that its checks notice. It needs the feature `sim`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[doc(hidden)]
pub enum PlantedBug {
    DeliverDuplicates,
    IgnoreGaps,
    IgnoreFence,
    TrustLogout,
    IgnoreMissedReset,
    IgnoreEvidence,
    HideLoss,
    ForgetLogout,
    RepeatReports,
    KeepVoidNumbers,
    GrantTwice,
    HideSkips,
    GuessCancels,
    ForgetLoss,
    TrustUnknownOrder,
    GuessAnswers,
}

fn is_planted<A: Application>(bug: PlantedBug) -> bool {
    #[cfg(test)]
    if tests::PLANTED.get() == Some(bug) {
        return true;
    }
    cfg!(feature = "sim") && A::PLANTED_BUG == Some(bug)
}

/// Why the service refuses an application message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BusinessReject {
    reason: u32,
    text: &'static str,
}

impl BusinessReject {
    /// The service does not handle this message type.
    pub const UNSUPPORTED: Self = Self::new(3, "Unsupported Message Type");

    /// Takes the values of `BusinessRejectReason` and `Text`.
    #[must_use]
    pub const fn new(reason: u32, text: &'static str) -> Self {
        Self { reason, text }
    }
}

crate::state! {
    /// The sequence numbers and connections of all counterparties.
    pub struct Sessions {
        parties: Map<IdentityName, Party>,
        /// A revoked identity's session no longer has a name when it closes.
        owners: Map<SessionId, IdentityName>,
        /// Messages that arrived after a gap. `None` has been handled, and only uses its number.
        early: OrderedMap<(IdentityName, u64), Option<Received>>,
        /// The terms of the last accepted `Open`. The rules of feature level 5 apply to these parties.
        terms: Map<IdentityName, Terms>,
        unconfirmed: Unconfirmed,
        hours: Map<IdentityName, Hours>,
        controls: Map<IdentityName, Control>,
        probes: Map<IdentityName, Probe>,
        recoveries: Map<IdentityName, Recovery>,
        backlogs: Map<IdentityName, Backlog>,
        /// About when a gateway's last command was applied. It is 0 below feature level 6.
        heard_at_ns: Cell<u64>,
        initiator: Seldom<Initiator>,
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Party {
    /// The last sequence numbers in each direction.
    received: u64,
    sent: u64,
    /// The highest inbound number that is known to have been skipped.
    skipped: u64,
    /// The private stream's last number when the sequence numbers were reset.
    base: u64,
    /// The streams' generation at the last Logon.
    generation: u64,
    reset_at: Option<Timestamp>,
    /// The last reset that the counterparty did not ask for, until it logs on with number 1.
    unconfirmed_reset: Option<Timestamp>,
    delivery: Delivery,
    connection: Option<Connection>,
    gap: Option<Gap>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Connection {
    /// Only this client session may act for the counterparty.
    session: SessionId,
    /// The `SendingTime` of the Logon.
    since: Option<Timestamp>,
    cancels_orders: bool,
    resets_on_logon: bool,
}

/// Inbound messages that have been requested again.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Gap {
    last: u64,
    progress_at: Timestamp,
}

impl Party {
    fn is_reset_due(&self, now: Timestamp) -> bool {
        self.reset_at.is_some_and(|due| due <= now)
    }

    /// `Unconfirmed::reset` must follow. `Sessions::reset` does both.
    fn reset(&mut self, cx: &Context<'_>, name: IdentityName) {
        self.delivery.is_lost |= self.skipped > self.received;
        (self.received, self.sent, self.skipped, self.gap) = (0, 0, 0, None);
        self.base = cx.last_published(StreamName::private(name));
        self.delivery.reset();
        self.unconfirmed_reset = self.reset_at.take_if(|due| *due <= cx.time);
    }

    fn new(cx: &Context<'_>, name: IdentityName) -> Self {
        let base = cx.last_published(StreamName::private(name));
        // A recovery may have lost every trace of a counterparty, which then looks like a new one.
        let generation = cx.earlier_stream_generation().unwrap_or_else(|| cx.stream_generation());
        Self { base, generation, ..Self::default() }
    }
}

impl Sessions {
    /// Sends an application message as part of the current transaction. A counterparty that is not
    /// connected gets it by a resend after its next Logon. The limits of [`Cx::publish`] apply.
    ///
    /// If the sequence numbers are reset before the counterparty has confirmed the message, it gets a
    /// new number, or a notice names it. The manual's page `docs/reference/fix-protocol.md` has the rules.
    ///
    /// A message to a counterparty that a gateway dials either arrives, or comes back as
    /// [`Notice::Undelivered`]. Only a repeat of a waiting status request, or one of a waiting cancel
    /// in an operator's command, is merged with that. The transaction is rolled back if 65,536 messages or 32 MiB are
    /// already waiting for that; see [`Sessions::unconfirmed`].
    pub fn send<M: Machine>(&mut self, cx: &mut Cx<'_, M>, to: IdentityName, message: &Outgoing) {
        self.send_with(cx, to, message, true);
    }

    /// Like [`Sessions::send`], for a message that is worthless after a sequence reset, such as a
    /// quote. From feature level 5, a reset discards it without a notice.
    pub fn send_transient<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        message: &Outgoing,
    ) {
        self.send_with(cx, to, message, false);
    }

    /// Returns how many application messages are kept because the counterparty has not confirmed
    /// them. It is 0 below feature level 5.
    #[must_use]
    pub fn unconfirmed(&self, party: IdentityName) -> u64 {
        self.initiator.backlog(party).unwrap_or_else(|| self.unconfirmed.totals(party).count)
    }

    /// Returns whether the counterparty has a connection.
    #[must_use]
    pub fn is_logged_on(&self, party: IdentityName) -> bool {
        self.parties.get(&party).is_some_and(|party| party.connection.is_some())
    }

    /// Returns the FIX version of the counterparty's last accepted Logon, also after that connection
    /// has ended. It is FIX 4.4 for a counterparty that has never logged on.
    #[must_use]
    pub fn version(&self, party: IdentityName) -> Version {
        self.terms.get(&party).map_or(Version::Fix44, |terms| terms.version)
    }

    /// Returns the `MsgSeqNum` that is expected next from the counterparty.
    #[must_use]
    pub fn next_inbound(&self, party: IdentityName) -> u64 {
        self.parties.get(&party).map_or(0, |party| party.received) + 1
    }

    /// Returns the `MsgSeqNum` of the next message to the counterparty.
    #[must_use]
    pub fn next_outbound(&self, party: IdentityName) -> u64 {
        self.parties.get(&party).map_or(0, |party| party.sent) + 1
    }
}

fn store<M: Machine>(cx: &mut Cx<'_, M>, to: IdentityName, message: &Outgoing, number: u64) {
    // `to_buffer` would copy the whole buffer when it returns.
    let mut record = Buffer::new();
    Stored::encode(message, number, cx.time).append_to_buffer(&mut record);
    publish(cx, to, &record);
}

fn publish<M: Machine>(cx: &mut Cx<'_, M>, to: IdentityName, record: &[u8]) {
    let published = Context::publish(cx, StreamName::private(to), record);
    cx.record(published);
}

/// Applies a gateway's command. Call it from [`Machine::apply`]. Commands from anonymous clients and
/// from replaced connections have no effect.
///
/// If the transaction is rolled back, the gateway answers an application message with a
/// BusinessMessageReject. For any other message, including a Logon, it closes the connection.
pub fn apply<A: Application>(service: &mut A, cx: &mut Cx<'_, A>, input: &Input) {
    let Some(name) = cx.identity() else { return };
    outage::hear(service, cx);
    let mut turn = Turn { service, cx, name };
    if turn.serve_dialler(&input.request) {
        return turn.attend();
    }
    let mut party = turn.party();
    let is_current = party.connection.is_some_and(|current| current.session == turn.cx.session);
    let (phase, now) = (turn.phase(), turn.cx.time);
    // A gateway reports once more after its connection has ended.
    if phase.is_none()
        && (is_current || party.connection.is_none())
        && party.delivery.transmitted_through(input.transmitted)
    {
        turn.update(|stored| stored.delivery = party.delivery);
    }
    match &input.request {
        Request::Logon(received, policy) if !is_current => {
            turn.log_on(received, policy, None, None);
        }
        Request::Open(received, terms) if !is_current => {
            turn.log_on(received, &terms.policy, Some(terms), None);
        }
        Request::Start(received, terms, options) if !is_current => {
            turn.log_on(received, &terms.policy, Some(terms), Some(*options));
        }
        _ if !is_current && !is_planted::<A>(PlantedBug::IgnoreFence) => {}
        _ if party.generation != turn.cx.stream_generation() => turn.log_out_after_recovery(),
        _ if phase.is_some_and(|phase| phase.is_overdue(now)) => {
            turn.disconnect("The Logout was not completed in time");
        }
        request if party.is_reset_due(now) || turn.is_closed() => {
            let text = if party.is_reset_due(now) { turn.reset_text() } else { hours::CLOSED };
            turn.log_out(text);
            if phase.is_some() {
                serve(&mut turn, request, &party);
            }
        }
        request => serve(&mut turn, request, &party),
    }
    // Such a counterparty has no later chance to confirm answers, and many close without a Logout.
    if is_current
        && party.connection.is_some_and(|connection| connection.resets_on_logon)
        && turn.party().connection.is_none()
    {
        turn.update(|party| party.delivery.trust_answers());
    }
    turn.attend();
}

/// Handles a request of the current connection.
fn serve<A: Application>(turn: &mut Turn<'_, '_, A>, request: &Request, party: &Party) {
    match request {
        Request::Logon(received, _)
        | Request::Open(received, _)
        | Request::Start(received, ..)
        | Request::Message(received) => {
            turn.receive(received, party);
        }
        Request::Failed(received) => turn.reject_failed(received.message()),
        Request::Heartbeat | Request::TestRequest
            if turn.phase().is_some_and(Phase::has_sent_logout) => {}
        Request::Heartbeat => turn.send(&Outgoing::new("0")),
        Request::TestRequest => turn.send(Outgoing::new("1").field(tag::TEST_REQ_ID, "TEST")),
        Request::CheckSchedule if turn.has_line() => {
            turn.change_line(|line| line.wake_at = None);
            turn.service.sessions().step_command(turn.cx, turn.name);
            turn.handle_held();
            turn.finish_logout();
        }
        Request::CheckSchedule => turn.finish_logout_without_evidence(),
        Request::Logout(text) => turn.log_out(text),
        Request::Disconnect => turn.disconnect("The connection has ended"),
        Request::Confirm => turn.service.sessions().ask_for_confirmation(turn.cx, turn.name),
        // New times must not call off the reset for which the connection is ending.
        Request::Amend(..) if matches!(turn.phase(), Some(Phase::Ending(_))) => {}
        Request::Amend(policy, schedule) => turn.amend(policy, schedule),
        Request::Abort(text) => turn.abort(text),
        Request::Mark => turn.instruct(Instruction::Mark),
        Request::Flood => {
            turn.refuse_backlog(Cause::Flood);
            turn.abort(FLOOD);
        }
        Request::Purged(purge) => turn.restore(purge),
        Request::Dial(_) | Request::Claim(..) | Request::Acquire(..) | Request::Connected(_) => {}
        Request::Withheld { record, number } => turn.take_withheld(*record, *number),
    }
}

/// Ends the connection of a gateway that has died. Call it from [`Machine::session_closed`].
pub fn session_closed<A: Application>(service: &mut A, cx: &mut Cx<'_, A>) {
    if let Some(&name) = service.sessions().owners.get(&cx.session) {
        Turn { service, cx, name }.close("The gateway's session with the cluster has ended");
    }
}
