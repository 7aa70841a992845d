//! Explains the result of `fix cancel` or `fix kill` at a dialled counterparty.

use quorate_admin::fix_sessions::{Cancels, FixSession};
use quorate_base::text::escape;

/// Whether it is worth waiting for the counterparty's further answers.
pub(super) fn may_still_succeed(session: &FixSession) -> bool {
    session.open_cancels.as_ref().is_some_and(|open| {
        // A service that counts its orders may also reconcile them, and its kill then goes on.
        let may_reconcile = open.counted_by_service && session.suspended.is_some();
        match open.count {
            _ if open.undeclared_type.is_some() => false,
            0 => !session.unreconciled || may_reconcile,
            count => open.counted_by_service || count > open.refused,
        }
    })
}

/// What the counterparty has done, if the command has succeeded.
pub(super) fn success_text(open: &Cancels) -> &'static str {
    if open.only_accepted {
        "accepted a mass cancel. Orders can still trade until it has cancelled each of them, so the \
         session stays connected while their reports arrive"
    } else {
        "confirmed all cancels"
    }
}

/// The reasons why orders may be live, each with its remedy.
pub(super) fn findings(session: &FixSession) -> Vec<String> {
    let name = session.identity;
    let mut findings = Vec::new();
    let Some(open) = &session.open_cancels else { return findings };
    if let Some(kind) = &open.undeclared_type {
        let kind = escape::quoted(kind);
        findings.push(format!(
            "The service's `cancel_orders` has sent the message type {kind}, which may be a cancel. It \
             is treated as an order, so a suspension drops it. If it only cancels, add it to \
             cancel_types in the gateway file, reload the gateways, run `fix logout {name}`, and \
             cancel again. To confirm its effect, the service also needs \
             `fix::Application::open_orders`. If it cancels nothing, do not declare it, but send it \
             from another method"
        ));
    }
    if session.unreconciled {
        findings.push(format!(
            "The session is unreconciled: the cluster may have lost entries with orders that the \
             service does not know. Cancel those at the counterparty, and run `fix reconciled {name}`"
        ));
    }
    if open.count > 0 {
        findings.push(open_text(open));
    }
    findings
}

fn open_text(open: &Cancels) -> String {
    let Cancels { count, refused, first_ids, .. } = open;
    let ids = escape::text(&first_ids.join(", ")).to_string();
    if open.counted_by_service {
        let lead = if ids.is_empty() { "" } else { "; cancels were issued for: " };
        return format!("Orders that the service counts as open: {count}{lead}{ids}");
    }
    let more = if *count > first_ids.len() as u64 { " and more" } else { "" };
    format!(
        "Unanswered cancels: {}; refused cancels: {refused}; ids: {ids}{more}. The venue has not shown that \
         these have ended, so check them there; `fix resume` then ends the wait. If it ends orders by a \
         batch cancel or a non-standard answer, the service needs `fix::Application::open_orders`",
        count.saturating_sub(*refused)
    )
}

pub(super) fn failure_text(session: &FixSession) -> String {
    let name = session.identity;
    let state = if session.logged_on { "is logged on" } else { "is down" };
    let mut findings = findings(session);
    if session.open_cancels.as_ref().is_some_and(|open| open.count > 0) {
        let next = if session.suspended.is_some() {
            "the cluster keeps waiting"
        } else {
            "cancels that a reset has dropped are not sent again"
        };
        return format!(
            "orders may still be live. {}. The session {state}, and {next}. Watch \
             `fix list {name}`, repeat the command, or cancel at the counterparty",
            findings.join(". ")
        );
    }
    if findings.is_empty() {
        findings.push(format!(
            "Reports were missing, or cancels have yet to be sent. The session {state}. Repeat the \
             command to check"
        ));
    }
    format!("the outcome is unknown, and orders may be live. {}", findings.join(". "))
}
