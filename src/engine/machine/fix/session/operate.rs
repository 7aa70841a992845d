//! Operators' commands: logging out, suspending, cancelling, and the list of sessions.
//!
//! They arrive as entries of their own, which only a leader at feature level 5 writes. No `Input`
//! reaches this code.

use serde::{Deserialize, Serialize};

use super::layer::renumber::Jump;
use super::turn::Turn;
use super::{
    Application, BusinessReject, Party, PlantedBug, Sessions, dialling::dial, is_planted,
    layer::outage,
};
use crate::fix;
use crate::fix::input::{Input, Request};
use crate::fix::tag;
use crate::fix::throttle::Class;
use crate::fix::value::{Buffer, to_buffer};
use crate::service::fix_acceptor::{Action, Ending, FixAcceptor, OpenCancels, Operation, Row, Who};
use crate::service::{Context, IdentityName};
use crate::typed::{Cx, Message, Replicated};
use quorate_base::types::Timestamp;

const SUSPENDED: &str = "The session is suspended by the venue";
const STALE: &str = "The message was first sent before the suspension ended";
const LOGGED_OUT: &str = "The venue has logged the session out";

/// What operators have done to one session.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Control {
    /// The number of operations so far.
    pub(super) revision: u64,
    /// The ticket and the ending of the last one.
    id: u64,
    ending: Ending,
    /// The time, and the words of the operator's name.
    suspension: Option<(Timestamp, [u64; 4])>,
    /// Resent orders are refused if they were first sent from the one time until the other.
    stale: Option<(Timestamp, Timestamp)>,
    /// Set while an operation calls the service, unless that has no `cancel_orders` of its own.
    pub(super) is_cancelling: bool,
    pub(super) jump: Option<Jump>,
}

impl Control {
    /// Lets the orders from before a suspension be applied again, as a lower inbound number demands.
    pub(super) fn allow_replay(&mut self) {
        self.stale = self.suspension.map(|(since, _)| (since, since));
    }
}

impl<A: Application> FixAcceptor for A {
    fn operate(&mut self, context: &Context<'_>, operation: &Operation) {
        let name = operation.party;
        let revision = self.sessions().control(name).revision;
        if revision != operation.ticket.revision || !self.accepts_fix(context.version()) {
            return;
        }
        let whole = Cx::transaction(self, context, |service, cx| {
            let mut turn = Turn { service, cx, name };
            turn.record(operation);
            let ending = turn.perform(operation);
            turn.change_control(|control| control.ending = ending);
        });
        let Err(rejection) = whole else { return };
        // This does not call the service, and publishes only to a stream that exists, so it cannot fail.
        let _ = Cx::transaction(self, context, |service, cx| {
            let mut turn = Turn { service, cx, name };
            turn.record(operation);
            turn.change_control(|control| control.ending = Ending::Failed(rejection.0));
            turn.service.sessions().expire_queued(name, turn.cx.time);
            if turn.is_suspended() && turn.party().connection.is_some() {
                turn.send_logout(Some(SUSPENDED));
                turn.detach(SUSPENDED);
            }
        });
    }

    fn start_term(&mut self, context: &Context<'_>) {
        if self.sessions().party_after(None).is_some() {
            Cx::hook(self, context, |service, cx| {
                service.sessions().note_recovery(cx);
                outage::end_closed_connections(service, cx);
            });
        }
    }

    fn note_lost_entries(&mut self) {
        let initiator = &mut self.sessions().initiator;
        if initiator.venues.is_empty() || is_planted::<A>(PlantedBug::ForgetLoss) {
            return;
        }
        for name in initiator.venues.keys().copied().collect::<Vec<_>>() {
            initiator.mark_unreconciled(name, true);
        }
        Replicated::keep(self);
    }

    fn note_earlier_loss(&mut self, context: &Context<'_>, name: IdentityName) {
        let initiator = &self.sessions().initiator;
        let lacks_evidence_rules =
            initiator.line(name).is_some() && !initiator.keeps_evidence(name);
        if lacks_evidence_rules && context.earlier_stream_generation().is_some() {
            Cx::hook(self, context, |service, cx| {
                Turn { service, cx, name }.set_venue_terms(None);
            });
        }
    }

    fn start_standard_answers(&mut self, context: &Context<'_>, began_with_evidence: bool) {
        let lines = self.sessions().initiator.lines.unordered();
        let mut names: Vec<_> = lines.map(|(&name, _)| name).collect();
        names.sort_unstable();
        for name in names {
            Cx::hook(self, context, |service, cx| {
                Turn { service, cx, name }.set_venue_terms(None);
                let revised = &mut service.sessions().initiator.revised;
                revised.update(&name, |it| it.lockout.is_ignored = began_with_evidence);
            });
        }
    }

    fn start_registers(&mut self, context: &Context<'_>) {
        for name in self.sessions().initiator.venues.keys().copied().collect::<Vec<_>>() {
            Cx::hook(self, context, |service, cx| {
                Turn { service, cx, name }.set_venue_terms(None);
            });
        }
    }

    fn accepts_fix(&self, version: u32) -> bool {
        let command = A::command(Input { request: Request::Heartbeat, transmitted: 0 });
        A::introduced_in(&command).max(command.first_service_version()) <= version
    }

    fn list_sessions(&mut self, add: &mut dyn FnMut(Row)) {
        let sessions = &*self.sessions();
        sessions.parties.unordered().for_each(|(&name, party)| add(sessions.row(name, party)));
    }

    fn list_parties(&mut self, add: &mut dyn FnMut(IdentityName)) {
        self.sessions().parties.unordered().for_each(|(&name, _)| add(name));
    }

    fn open_cancels(&mut self, party: IdentityName) -> Option<OpenCancels> {
        self.sessions().initiator.open_cancels(party)
    }

    fn session_of(&mut self, party: IdentityName) -> Option<Row> {
        let sessions = &*self.sessions();
        Some(sessions.row(party, sessions.parties.get(&party)?))
    }
}

impl Sessions {
    fn row(&self, name: IdentityName, party: &Party) -> Row {
        let control = self.control(name);
        // The earlier rules know only whether there is a backlog.
        let estimate = party.delivery.is_in_doubt().into();
        let backlog = self.initiator.backlog(name).or_else(|| self.unconfirmed.backlog(name));
        // A program that knows nothing of open cancels must not report success either.
        let is_unfinished =
            control.ending == Ending::Done && self.initiator.is_unfinished(name, control.revision);
        Row {
            party: name,
            is_logged_on: party.connection.is_some(),
            next_inbound: party.received + 1,
            next_outbound: party.sent + 1,
            reset_at: party.reset_at.filter(|_| party.connection.is_none()),
            backlog: backlog.unwrap_or(estimate),
            suspension: control.suspension.map(|(since, by)| (since, Who::of_words(by))),
            revision: control.revision,
            last: (control.id, if is_unfinished { Ending::NotLoggedOn } else { control.ending }),
        }
    }

    /// Returns whether an operator has suspended the counterparty. Its messages then do not reach
    /// [`Application::message`], and its Logons are refused.
    #[must_use]
    pub fn is_suspended(&self, party: IdentityName) -> bool {
        self.controls.get(&party).is_some_and(|control| control.suspension.is_some())
    }

    pub(super) fn control(&self, name: IdentityName) -> Control {
        self.controls.get(&name).copied().unwrap_or_default()
    }

    /// Tells an operation that is cancelling orders that the service cannot.
    pub(super) fn cannot_cancel(&mut self, name: IdentityName) {
        if self.control(name).is_cancelling {
            self.controls.update(&name, |control| control.is_cancelling = false);
        }
    }
}

impl<A: Application> Turn<'_, '_, A> {
    fn is_suspended(&mut self) -> bool {
        self.service.sessions().is_suspended(self.name)
    }

    /// Returns why a Logon cannot be accepted.
    pub(super) fn refusal_by_operator(&mut self) -> Option<Buffer> {
        self.is_suspended().then(|| to_buffer(SUSPENDED))
    }

    /// Refuses an application message that arrives between a suspension and the end of the Logout.
    /// Also refuses an order that an engine has kept meanwhile, and resends after its next Logon.
    pub(super) fn check_suspension(
        &mut self,
        message: fix::Message<'_>,
    ) -> Result<(), BusinessReject> {
        let Some(control) = self.service.sessions().controls.get(&self.name) else { return Ok(()) };
        let is_stale = |(from, until): (Timestamp, Timestamp)| {
            message.time(tag::ORIG_SENDING_TIME).is_some_and(|sent| (from..until).contains(&sent))
        };
        if control.suspension.is_some() {
            Err(BusinessReject::new(6, SUSPENDED))
        } else if control.stale.is_some_and(is_stale)
            && Class::of(message.kind(), false) == Class::Order
        {
            Err(BusinessReject::new(6, STALE))
        } else {
            Ok(())
        }
    }

    pub(super) fn change_control(&mut self, change: impl FnOnce(&mut Control)) {
        self.service.sessions().controls.update(&self.name, change);
    }

    /// Counts the operation, and starts or ends the suspension.
    fn record(&mut self, &Operation { action, ticket, by, .. }: &Operation) {
        let (party, mut control) = (self.party(), self.service.sessions().control(self.name));
        (control.revision, control.id) = (control.revision + 1, ticket.id);
        match (action, control.suspension) {
            (Action::Suspend | Action::Kill, None) => {
                (control.suspension, control.stale) = (Some((self.cx.time, by.words())), None);
            }
            (Action::Resume, Some(_)) => {
                let from = control.stale.map_or(Timestamp(0), |(from, _)| from);
                (control.suspension, control.stale) = (None, Some((from, self.cx.time)));
            }
            _ => {}
        }
        self.service.sessions().parties.insert(self.name, party);
        self.service.sessions().controls.insert(self.name, control);
    }

    fn perform(&mut self, operation: &Operation) -> Ending {
        let is_dialled = self.is_dialled();
        if is_dialled && matches!(operation.action, Action::Suspend | Action::Kill) {
            self.withdraw_orders();
        }
        let ending = match operation.action {
            Action::LogOut if self.party().connection.is_none() => Ending::NotLoggedOn,
            Action::LogOut | Action::Suspend | Action::Resume => Ending::Done,
            Action::Cancel | Action::Kill if self.has_line() => self.cancel_on_line(),
            Action::Cancel | Action::Kill => self.cancel(),
            Action::RECONCILED => {
                self.service.sessions().reconciled(self.cx, self.name);
                Ending::Done
            }
            Action::SetNumbers { inbound, outbound } => {
                self.set_numbers(operation.ticket.next_inbound, inbound, outbound)
            }
        };
        if self.has_line() {
            self.operate_line(operation.action);
        }
        if self.party().connection.is_some() {
            match operation.action {
                Action::Suspend | Action::Kill if self.has_line() => {}
                Action::LogOut if is_dialled => self.log_out(dial::LOGGED_OUT),
                Action::Suspend | Action::Kill if is_dialled => self.log_out(dial::SUSPENDED),
                Action::LogOut => self.log_out(LOGGED_OUT),
                Action::Suspend | Action::Kill => self.log_out(SUSPENDED),
                _ => {}
            }
        }
        ending
    }

    pub(super) fn cancel(&mut self) -> Ending {
        self.change_control(|control| control.is_cancelling = true);
        self.service.cancel_orders(self.cx, self.name);
        let is_implemented = self.service.sessions().control(self.name).is_cancelling;
        self.change_control(|control| control.is_cancelling = false);
        if !is_implemented {
            Ending::CannotCancel
        } else if self.is_dialled() && !self.has_line() && self.party().connection.is_none() {
            Ending::NotLoggedOn
        } else {
            Ending::Done
        }
    }
}
