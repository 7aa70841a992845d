//! What a line does after the cluster may have lost entries, from feature level 8. Those entries may have
//! sent orders of which the service now knows nothing.

use serde::{Deserialize, Serialize};

use super::initiator::Initiator;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, Sessions};
use crate::service::IdentityName;
use crate::typed::{Cx, Machine};

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct Loss {
    is_unreconciled: bool,
    /// The venue has yet to resend its reports, so the service's positions may be wrong.
    awaits_fills: bool,
}

impl Initiator {
    pub(in crate::fix::session) fn mark_unreconciled(
        &mut self,
        name: IdentityName,
        awaits_fills: bool,
    ) {
        self.losses.insert(name, Loss { is_unreconciled: true, awaits_fills });
        self.doubt_verdict(name);
    }

    /// The venue's reports up to now will not all be resent.
    pub(in crate::fix::session) fn note_missed_reports(&mut self, name: IdentityName) {
        if self.awaits_fills(name) && self.is_unreconciled(name) {
            self.revised.update(&name, |it| it.may_lack_fills = true);
        }
    }

    pub(in crate::fix::session) fn is_unreconciled(&self, name: IdentityName) -> bool {
        self.losses.get(&name).is_some_and(|loss| loss.is_unreconciled)
    }

    pub(in crate::fix::session) fn awaits_fills(&self, name: IdentityName) -> bool {
        self.losses.get(&name).is_some_and(|loss| loss.awaits_fills)
    }
}

impl Sessions {
    /// Returns whether a dialled counterparty may have orders that the cluster has lost, as after a
    /// take-over or a restore. `fix cancel` and `fix kill` report a failure meanwhile, unless the venue
    /// accepts a cancel of all orders. Orders are still sent. It is false below feature level 8.
    #[must_use]
    pub fn is_unreconciled(&self, party: IdentityName) -> bool {
        self.initiator.is_unreconciled(party)
    }

    /// Returns whether the fills in the lost entries of an [unreconciled](Sessions::is_unreconciled)
    /// session will not all arrive, because the sequence numbers were reset or the venue has refused
    /// a resend. The service's positions may then be wrong. It is false below feature level 9.
    #[must_use]
    pub fn may_lack_fills(&self, party: IdentityName) -> bool {
        self.initiator.revised.get(&party).is_some_and(|it| it.may_lack_fills)
    }

    /// States that the service knows all of its orders at this counterparty again, for example from
    /// a mass status request. An unfinished kill then calls [`Application::cancel_orders`] once more.
    /// It has no effect unless [`Sessions::is_unreconciled`] is true.
    ///
    /// Count the reports of such a request, because [`Notice::Interrupted`](crate::fix::session::Notice::Interrupted)
    /// for a skipped one can follow the last one.
    pub fn reconciled<M: Machine>(&mut self, cx: &mut Cx<'_, M>, party: IdentityName) {
        if self.is_unreconciled(party) {
            let now = cx.time;
            self.initiator.losses.update(&party, |loss| loss.is_unreconciled = false);
            self.initiator.revised.update(&party, |it| it.may_lack_fills = false);
            self.initiator.retry_doubted_kill(party);
            self.wake(cx, party, now);
        }
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Once the lost fills have arrived, gives up the orders that were checked against limits without them.
    pub(in crate::fix::session) fn withdraw_uninformed_orders(&mut self) {
        let name = self.name;
        let sessions = self.service.sessions();
        if sessions.initiator.awaits_fills(name)
            && sessions.is_logged_on(name)
            && !self.may_lack_reports()
        {
            let sessions = self.service.sessions();
            sessions.give_up_queued_orders(name);
            sessions.initiator.losses.update(&name, |loss| loss.awaits_fills = false);
        }
    }
}
