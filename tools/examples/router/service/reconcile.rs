//! Finds the live orders that a recovery of the cluster has lost, by a mass status request.

use quorate::fix::{Message, Notice, Outgoing, tag};
use quorate::typed::prelude::*;

use super::{EVIDENCE_VERSION, Router, STANDARD_VERSION, venue};

/// The `MassStatusReqType` for all orders.
const ALL_ORDERS: u32 = 7;

/// The newest request, for as long as none of its reports is missing.
#[derive(Serialize, Deserialize, Clone, Copy)]
pub(super) struct Listing {
    id: u64,
    reports: u64,
}

impl Router {
    pub(super) fn ask_for_listing(&mut self, cx: &mut Cx<'_, Self>) {
        let is_due = self.sessions.is_unreconciled(venue()) && self.sessions.is_logged_on(venue());
        if is_due && cx.version() >= EVIDENCE_VERSION {
            let id = self.next_id(cx);
            let mut request = Outgoing::new("AF");
            request.field(tag::MASS_STATUS_REQ_ID, id).field(tag::MASS_STATUS_REQ_TYPE, ALL_ORDERS);
            self.sessions.send(cx, venue(), &request);
            self.listing.set(Some(Listing { id, reports: 0 }));
        }
    }

    /// Whether this is that request, or one of its reports.
    pub(super) fn is_listed(&self, message: Message<'_>) -> bool {
        self.listing.get().is_some_and(|it| message.number(tag::MASS_STATUS_REQ_ID) == Some(it.id))
    }

    pub(super) fn check_listing(&mut self, cx: &mut Cx<'_, Self>, notice: Notice<'_>) {
        match notice {
            Notice::Undelivered { message, .. } if self.is_listed(message) => {
                self.ask_for_listing(cx);
            }
            // It may have named a live order. The next Logon asks again.
            Notice::InboundRejected { .. } if self.listing.get().is_some() => {
                self.listing.set(None);
            }
            _ => {}
        }
    }

    /// A refusal or an unreadable report ends the listing, so that the session stays unreconciled.
    pub(super) fn take_listed(&mut self, cx: &mut Cx<'_, Self>, report: Message<'_>) -> Option<()> {
        let mut listing = self.listing.update(Option::take)?;
        if report.text(tag::EXEC_TYPE) == Some("8") {
            return Some(());
        }
        let total = report.number(tag::TOT_NUM_REPORTS);
        // A report beyond the total only says that there are no further orders.
        if total != Some(listing.reports) || report.number(tag::CL_ORD_ID).is_some() {
            self.take_report(cx, report)?;
            listing.reports += 1;
        }
        let is_last = report.flag(tag::LAST_RPT_REQUESTED);
        let may_be_last = is_last || report.get(tag::LAST_RPT_REQUESTED).is_none();
        if total.map_or(is_last, |total| may_be_last && listing.reports >= total) {
            // A listing leaves out filled orders. If their reports are lost too, an operator must
            // correct the positions, and run `fix reconciled`.
            if cx.version() < STANDARD_VERSION || !self.sessions.may_lack_fills(venue()) {
                self.sessions.reconciled(cx, venue());
            }
        } else {
            self.listing.set(Some(listing));
        }
        Some(())
    }
}
