//! Decides whether an operator's `fix cancel` or `fix kill` has succeeded, from feature level 8.
//!
//! The command has succeeded once the service has sent its cancels, and all of these hold:
//!
//! * No order is open. The service's count decides if it has one, and otherwise the `register`.
//! * The service need not repeat its cancels.
//! * The service has sent no message of an undeclared type, which might have been meant as a cancel.
//! * No lost log entry may have had an order, or the venue has accepted a cancel of all orders since.
//!
//! Until then [`Initiator::is_unfinished`] is true, and the session's row in `operate` reports no success.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::kill::Kill;
use crate::fix::outlet::{is_declared, is_new_order, may_cancel};
use crate::fix::session::dialling::initiator::Initiator;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, Sessions};
use crate::fix::terms::KIND_BYTES_MAX;
use crate::service::IdentityName;
use crate::service::fix_acceptor::OpenCancels;
use quorate_base::types::Timestamp;

/// A service can also close orders in its own commands and timers, so it is asked this often while an
/// operator is likely to wait. Later, it is asked at each command of the gateway, such as a heartbeat.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_TIME: Duration = Duration::from_secs(60);
/// A service may visit every order to answer. After a larger count, it is therefore not asked again at
/// each report, but after a pause that grows with the count.
const CHEAP_COUNT_MAX: u64 = 64;
const PAUSE_PER_ORDER_US: u64 = 50;

/// What is known about the last of those commands.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct Verdict {
    since: Timestamp,
    /// The service's last answer.
    open_orders: Option<u64>,
    asked_at: Timestamp,
    /// The service must be asked again.
    is_counting: bool,
    /// The session was unreconciled, so the cancels may have missed orders.
    is_doubted: bool,
    /// A type that `cancel_orders` has sent, and that is not known as a cancel. Zeros pad it.
    undeclared: Option<[u8; KIND_BYTES_MAX]>,
}

impl Verdict {
    pub(in crate::fix::session) fn new(since: Timestamp) -> Self {
        Self {
            since,
            open_orders: None,
            asked_at: since,
            is_counting: false,
            is_doubted: false,
            undeclared: None,
        }
    }

    fn paused_until(&self) -> Option<Timestamp> {
        let count = self.open_orders.filter(|&count| count > CHEAP_COUNT_MAX)?;
        let pause = Duration::from_micros(count.saturating_mul(PAUSE_PER_ORDER_US));
        Some(self.asked_at + pause.min(POLL_INTERVAL))
    }
}

impl Initiator {
    /// Whether the operation with this revision still waits for the venue.
    pub(in crate::fix::session) fn is_unfinished(&self, name: IdentityName, revision: u64) -> bool {
        self.line(name).is_some_and(|line| line.kill.revision == revision)
            && self.lacks_evidence(name)
    }

    pub(in crate::fix::session) fn start_verdict(&mut self, name: IdentityName, now: Timestamp) {
        let is_doubted = self.is_unreconciled(name);
        let verdict = Verdict { is_counting: true, is_doubted, ..Verdict::new(now) };
        self.verdicts.update(&name, |stored| *stored = verdict);
        self.forget_finished_sweep(name, now);
    }

    pub(in crate::fix::session) fn drop_verdict(&mut self, name: IdentityName, now: Timestamp) {
        self.verdicts.update(&name, |stored| *stored = Verdict::new(now));
        self.sweeps.remove(&name);
    }

    /// Whether the service has answered with a count.
    pub(in crate::fix::session) fn is_counted(&self, name: IdentityName) -> bool {
        self.verdicts.get(&name).is_some_and(|verdict| verdict.open_orders.is_some())
    }

    /// Whether further messages of the venue can finish the command.
    pub(in crate::fix::session) fn awaits_venue(&self, name: IdentityName) -> bool {
        self.kill(name).is_some_and(Kill::is_unfinished)
            || self.verdicts.get(&name).is_some_and(|it| it.is_counting)
    }

    pub(in crate::fix::session) fn lacks_evidence(&self, name: IdentityName) -> bool {
        self.awaits_venue(name)
            || self.verdicts.get(&name).is_some_and(|it| it.is_doubted || it.undeclared.is_some())
    }

    pub(in crate::fix::session) fn doubt_verdict(&mut self, name: IdentityName) {
        if self.lacks_evidence(name) {
            self.verdicts.update(&name, |verdict| verdict.is_doubted = true);
        }
    }

    /// The venue has cancelled all orders, including those that the service does not know.
    pub(in crate::fix::session) fn trust_verdict(&mut self, name: IdentityName) {
        self.verdicts.update(&name, |verdict| verdict.is_doubted = false);
    }

    /// The session has been reconciled.
    pub(in crate::fix::session) fn retry_doubted_kill(&mut self, name: IdentityName) {
        if self.verdicts.get(&name).is_some_and(|it| it.is_doubted) {
            self.retry_kill(name, |verdict| verdict.is_doubted = false);
        }
    }

    /// A gateway has declared other cancel types.
    pub(in crate::fix::session) fn retry_declared_cancel(&mut self, name: IdentityName) {
        let Some(padded) = self.verdicts.get(&name).and_then(|it| it.undeclared) else { return };
        let kind = padded.split(|&byte| byte == 0).next().unwrap_or_default();
        if is_declared(kind, self.cancel_types(name)) {
            self.retry_kill(name, |verdict| verdict.undeclared = None);
        }
    }

    /// A `fix cancel` stays failed, because a repeat would also cancel the orders that were entered since.
    fn retry_kill(&mut self, name: IdentityName, clear_cause: impl FnOnce(&mut Verdict)) {
        if self.line(name).is_some_and(|line| line.kill.is_watching) {
            self.lines.update(&name, |line| line.kill.must_repeat = true);
            self.verdicts.update(&name, clear_cause);
        }
    }

    pub(in crate::fix::session) fn add_verdict(&self, open: &mut OpenCancels) {
        let Some(verdict) = self.verdicts.get(&open.party) else { return };
        open.is_unreconciled = self.is_unreconciled(open.party);
        open.is_only_accepted = self.is_only_accepted(open.party);
        open.undeclared_type = verdict.undeclared;
        if let Some(count) = verdict.open_orders {
            open.is_counted_by_service = true;
            open.count = count;
            open.refused = open.refused.min(count);
        }
    }
}

impl Sessions {
    /// The service sends a message that is treated as an order. From `cancel_orders`, it may be meant to
    /// cancel, unless the standard gives its type another meaning.
    pub(in crate::fix::session) fn note_undeclared(&mut self, name: IdentityName, kind: &[u8]) {
        if is_new_order(kind) || !self.control(name).is_cancelling {
            return;
        }
        if may_cancel(kind) || !self.initiator.has_standard_answers(name) {
            let padded = core::array::from_fn(|at| kind.get(at).copied().unwrap_or(0));
            self.initiator.verdicts.update(&name, |verdict| verdict.undeclared = Some(padded));
        }
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Asks the service what is open, if a command is unfinished.
    pub(in crate::fix::session) fn review_verdict(&mut self) {
        let name = self.name;
        let now = self.cx.time;
        let initiator = &self.service.sessions().initiator;
        if !initiator.awaits_venue(name) {
            return;
        }
        let Some(mut verdict) = initiator.verdicts.get(&name).copied() else { return };
        if let Some(time) = verdict.paused_until().filter(|&time| now < time) {
            return self.service.sessions().wake(self.cx, name, time);
        }
        let Some(kill) = initiator.line(name).map(|line| line.kill) else { return };
        let is_premature = initiator.has_waiting_cancel(name)
            || kill.is_watching && (kill.must_repeat || verdict.is_doubted)
            || self.may_lack_reports();
        let entered_until = if kill.is_watching { Timestamp(u64::MAX) } else { verdict.since };
        verdict.open_orders = self.service.open_orders(self.cx, name, entered_until);
        verdict.asked_at = now;
        verdict.is_counting = verdict.open_orders.is_some_and(|count| count > 0 || is_premature);
        let sessions = self.service.sessions();
        if verdict.open_orders.is_some() {
            // Without a suspension the message leaves, and the count shows its effect.
            verdict.undeclared.take_if(|_| !sessions.is_suspended(name));
            if !verdict.is_counting {
                sessions.initiator.close_awaited_cancels(name);
                sessions.initiator.register.end_wait(name, true);
            } else if now < verdict.since + POLL_TIME {
                sessions.wake(self.cx, name, now + POLL_INTERVAL);
            }
        }
        sessions.initiator.verdicts.insert(name, verdict);
    }
}
