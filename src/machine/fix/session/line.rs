//! A dialled session under the rules of feature level 7, which is called a line.
//!
//! Its parts are the outbound `queue`, the recovery of inbound `gaps`, the `kill` switch and the `retry`
//! clock. The session layer has no timers, so it has the connected gateway wake it.
//!
//! Feature level 8 adds the `verdict` on an operator's cancels, the `chains` of replaced ids, and the
//! duty to `reconcile` after a loss.

use serde::{Deserialize, Serialize};

use super::gaps::Inflow;
use super::initiator::Initiator;
use super::kill::Kill;
use super::queue::Outflow;
use super::retry::Retry;
use super::turn::Turn;
use super::verdict::Verdict;
use super::{Application, Sessions, publish};
use crate::fix::record::Instruction;
use crate::fix::terms::{LineTerms, VenueTerms};
use crate::service::IdentityName;
use crate::typed::{Cx, Machine};
use quorate_base::types::{Nanos, Timestamp};

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Line {
    pub(super) terms: LineTerms,
    pub(super) outflow: Outflow,
    pub(super) inflow: Inflow,
    pub(super) kill: Kill,
    pub(super) retry: Retry,
    /// When the gateway will send `CheckSchedule`.
    pub(super) wake_at: Option<Timestamp>,
}

impl Initiator {
    #[inline]
    pub(super) fn line(&self, name: IdentityName) -> Option<&Line> {
        if self.lines.is_empty() { None } else { self.lines.get(&name) }
    }

    pub(super) fn has_level_8(&self, name: IdentityName) -> bool {
        self.venues.contains_key(&name)
    }

    pub(super) fn cancel_types(&self, name: IdentityName) -> &[String] {
        self.venues.get(&name).map(|venue| venue.cancel_types.as_slice()).unwrap_or_default()
    }
}

impl Sessions {
    /// Has the connected gateway send a command at `time` or earlier.
    pub(super) fn wake<M: Machine>(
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
    pub(super) fn line(&mut self) -> Option<Line> {
        self.service.sessions().initiator.line(self.name).copied()
    }

    pub(super) fn has_line(&mut self) -> bool {
        self.service.sessions().initiator.line(self.name).is_some()
    }

    pub(super) fn has_level_8(&mut self) -> bool {
        self.service.sessions().initiator.has_level_8(self.name)
    }

    /// Starts the rules of feature level 8, or takes a gateway's current settings.
    pub(super) fn set_venue_terms(&mut self, terms: &VenueTerms) {
        let name = self.name;
        let is_recovering = self.is_recovering();
        let initiator = &mut self.service.sessions().initiator;
        if !initiator.has_level_8(name) {
            initiator.verdicts.insert(name, Verdict::new(self.cx.time));
            // Earlier levels do not record whether anybody has reconciled after a recovery.
            if self.cx.earlier_stream_generation().is_some() {
                initiator.mark_unreconciled(name, is_recovering);
            }
        }
        if initiator.venues.get(&name) != Some(terms) {
            initiator.venues.insert(name, terms.clone());
            initiator.retry_declared_cancel(name);
        }
    }

    pub(super) fn change_line(&mut self, change: impl FnOnce(&mut Line)) {
        self.service.sessions().initiator.lines.update(&self.name, change);
    }

    /// Does what has become due for a dialled counterparty. Each command of a gateway ends with this.
    #[inline]
    pub(super) fn attend(&mut self) {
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
