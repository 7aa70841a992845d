//! Runs a counterparty's throttle for one connection, and reports what it does.

use std::sync::{Arc, MutexGuard, PoisonError};

use super::changes::NEEDS_VERSION;
use super::link::Link;
use super::roster::Account;
use super::wall_time;
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_base::types::{Nanos, Timestamp};
use quorate_io::clock::SystemClock;
use quorate_machine::fix::throttle::{Class, Limit, Throttle, Verdict, arrival};
use quorate_machine::fix::{Message, tag};

/// Between two events of one connection.
const EVENT_INTERVAL_NS: u64 = 10 * Nanos::SECOND;

pub(super) struct Gate {
    account: Arc<Account>,
    /// The last verdict was to wait, so the next one is for the same message.
    is_waiting: bool,
    /// When a message first had to wait, unless the socket has been empty since.
    held_since: Option<Timestamp>,
    reported_at: Option<Nanos>,
}

impl Gate {
    pub(super) fn new(link: &Link) -> Self {
        let account = Arc::clone(&link.account);
        let gate = Self { account, is_waiting: false, held_since: None, reported_at: None };
        gate.idle(link.party.limit());
        gate
    }

    fn throttle(&self) -> MutexGuard<'_, Throttle> {
        self.account.throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn logon_pause_ns(&self, now: Nanos) -> u64 {
        self.throttle().logon_pause_ns(now)
    }

    /// Notes that the socket was empty.
    pub(super) fn drained(&mut self, limit: Option<Limit>) {
        self.held_since = None;
        self.idle(limit);
    }

    /// Returns the time with which to compare the message's `SendingTime`.
    pub(super) fn arrival(&self, message: Message<'_>) -> Timestamp {
        let now = wall_time();
        let earlier = |since| Some(arrival(message.time(tag::SENDING_TIME)?, since, now));
        self.held_since.and_then(earlier).unwrap_or(now)
    }

    /// Limits the allowances to the burst.
    pub(super) fn idle(&self, limit: Option<Limit>) {
        if let Some(limit) = limit {
            self.throttle().idle(limit, SystemClock.now());
        }
    }

    pub(super) fn logged_on(&self) {
        self.throttle().forget_flood();
    }

    /// Returns whether it is time to log the counterparty out for a flood.
    pub(super) fn take_flood(&self, link: &Link) -> bool {
        let is_due = self.throttle().take_flood(SystemClock.now());
        if is_due {
            link.counters().floods.increment();
            link.event(EventCode::FIX_THROTTLED, "a flood is answered with a Logout");
        }
        is_due
    }

    pub(super) fn admit(
        &mut self,
        link: &Link,
        message: Message<'_>,
        limit: Limit,
        can_reject: bool,
    ) -> Verdict {
        let class = Class::of(message.kind(), message.flag(tag::POSS_DUP_FLAG));
        let (now, counters) = (SystemClock.now(), link.counters());
        let verdict = self.throttle().admit(class, limit, can_reject, now);
        let was_waiting = core::mem::replace(&mut self.is_waiting, verdict == Verdict::Wait);
        if self.is_waiting {
            self.held_since.get_or_insert_with(wall_time);
        }
        let (counter, effect, cause) = match verdict {
            Verdict::Pass => return verdict,
            Verdict::Wait if was_waiting => return verdict,
            Verdict::Wait => (&counters.delayed, "delayed, because rejecting it ", NEEDS_VERSION),
            Verdict::Reject => (&counters.throttled, "rejected", ""),
            Verdict::Flood => (&counters.floods, "answered with a Logout", ""),
        };
        counter.increment();
        if self.reported_at.is_none_or(|at| now.since(at) >= EVENT_INTERVAL_NS) {
            self.reported_at = Some(now);
            let number = message.number(tag::MSG_SEQ_NUM).unwrap_or(0);
            let text =
                format!("inbound message {number} exceeds the throttle and is {effect}{cause}");
            link.event(EventCode::FIX_THROTTLED, text);
        }
        verdict
    }
}
