//! A dialled session under the rules of feature level 7, which is called a line.
//!
//! Its parts are the outbound `queue`, the recovery of inbound `gaps`, the `kill` switch and the `retry`
//! clock. The session layer has no timers, so it has the connected gateway wake it.
//!
//! Feature level 8 adds the `verdict` on an operator's cancels, and the duty to `reconcile` after a loss.
//! Level 9 adds the `sweep`, and level 10 the `register` of orders.

use serde::{Deserialize, Serialize};

use super::gaps::Inflow;
use super::initiator::Initiator;
use super::retry::{Lockout, Retry};
use crate::fix::record::Instruction;
use crate::fix::session::kill_switch::kill::Kill;
use crate::fix::session::kill_switch::verdict::Verdict;
use crate::fix::session::outbound::queue::Outflow;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, PlantedBug, Sessions, is_planted, publish};
use crate::fix::terms::{LineTerms, VenueTerms};
use crate::service::IdentityName;
use crate::typed::{Cx, Machine};
use quorate_base::frame::levels::Capability;
use quorate_base::types::{Nanos, Timestamp};

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Line {
    pub(in crate::fix::session) terms: LineTerms,
    pub(in crate::fix::session) outflow: Outflow,
    pub(in crate::fix::session) inflow: Inflow,
    pub(in crate::fix::session) kill: Kill,
    pub(in crate::fix::session) retry: Retry,
    /// When the gateway will send `CheckSchedule`.
    pub(in crate::fix::session) wake_at: Option<Timestamp>,
}

/// What a line has from feature level 9.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Revised {
    pub(in crate::fix::session) lockout: Lockout,
    /// Since the last loss of entries, reports have been given up before the venue could resend them.
    pub(in crate::fix::session) may_lack_fills: bool,
}

impl Initiator {
    pub(in crate::fix::session) fn has_standard_answers(&self, name: IdentityName) -> bool {
        self.revised.contains_key(&name)
    }

    #[inline]
    pub(in crate::fix::session) fn line(&self, name: IdentityName) -> Option<&Line> {
        if self.lines.is_empty() { None } else { self.lines.get(&name) }
    }

    pub(in crate::fix::session) fn keeps_evidence(&self, name: IdentityName) -> bool {
        self.venues.contains_key(&name)
    }

    pub(in crate::fix::session) fn cancel_types(&self, name: IdentityName) -> &[String] {
        self.venues.get(&name).map(|venue| venue.cancel_types.as_slice()).unwrap_or_default()
    }
}

impl Sessions {
    /// Has the connected gateway send a command at `time` or earlier.
    pub(in crate::fix::session) fn wake<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        name: IdentityName,
        time: Timestamp,
    ) {
        let Some(connection) = self.parties.get(&name).and_then(|it| it.connection) else { return };
        if self.initiator.line(name).is_some_and(|line| line.wake_at.is_none_or(|at| time < at)) {
            self.initiator.lines.update(&name, |line| line.wake_at = Some(time));
            let after_ms = time.0.saturating_sub(cx.time.0).div_ceil(Nanos::MILLISECOND);
            publish(cx, name, &Instruction::Wake { after_ms }.encode(connection.session));
        }
    }
}

impl<A: Application> Turn<'_, '_, A> {
    pub(in crate::fix::session) fn line(&mut self) -> Option<Line> {
        self.service.sessions().initiator.line(self.name).copied()
    }

    pub(in crate::fix::session) fn has_line(&mut self) -> bool {
        self.service.sessions().initiator.line(self.name).is_some()
    }

    pub(in crate::fix::session) fn keeps_evidence(&mut self) -> bool {
        self.service.sessions().initiator.keeps_evidence(self.name)
    }

    /// Starts the rules of feature level 8, and those of the later levels that the cluster has. Without `terms`,
    /// the line keeps the ones that it has.
    pub(in crate::fix::session) fn set_venue_terms(&mut self, terms: Option<&VenueTerms>) {
        let name = self.name;
        let is_recovering = self.is_recovering();
        let has_standard_answers = self.cx.has(Capability::StandardAnswers);
        let has_register = self.cx.has(Capability::OrderRegister);
        let base = self.party().base;
        let initiator = &mut self.service.sessions().initiator;
        if !initiator.keeps_evidence(name) {
            initiator.verdicts.insert(name, Verdict::new(self.cx.time));
            initiator.venues.insert(name, VenueTerms::default());
            // Once a Logon has followed a recovery, the earlier rules have left it to the service.
            if self.cx.earlier_stream_generation().is_some()
                && (is_recovering || !has_standard_answers)
            {
                initiator.mark_unreconciled(name, is_recovering);
            }
        }
        if has_standard_answers
            && !initiator.has_standard_answers(name)
            && !is_planted::<A>(PlantedBug::GuessAnswers)
        {
            initiator.revised.insert(name, Revised::default());
        }
        if has_register && initiator.has_standard_answers(name) && !initiator.register.has(name) {
            initiator.start_register(name, base, self.cx.time);
        }
        if let Some(terms) = terms.filter(|&terms| initiator.venues.get(&name) != Some(terms)) {
            initiator.venues.insert(name, terms.clone());
            initiator.retry_declared_cancel(name);
        }
    }

    pub(in crate::fix::session) fn change_line(&mut self, change: impl FnOnce(&mut Line)) {
        self.service.sessions().initiator.lines.update(&self.name, change);
    }

    /// Does what has become due for a dialled counterparty. Each command of a gateway ends with this.
    #[inline]
    pub(in crate::fix::session) fn attend(&mut self) {
        if self.is_dialled() {
            self.attend_dialled();
        }
    }

    #[inline(never)]
    fn attend_dialled(&mut self) {
        if !self.has_line() {
            return self.announce();
        }
        self.recover_gap();
        self.withdraw_uninformed_orders();
        self.service.sessions().expire_queued(self.name, self.cx.time);
        // The service learns of a loss before the orders that have waited behind it leave.
        self.announce();
        self.service.sessions().release_queued(self.cx, self.name);
        self.continue_kill();
    }
}
