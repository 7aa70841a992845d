//! Decides what happens to each message of a counterparty that has a throttle.

use super::input::is_session_message;
use quorate_base::types::{Nanos, Timestamp};

/// The largest rate and the largest burst.
pub const MESSAGES_MAX: u32 = 1_000_000;
/// The text of the Logout after a flood.
pub const FLOOD: &str = "Too many messages exceeded the throttle";
/// The longest stall of the gateway for which a counterparty's rate is credited afterwards.
const CREDIT_S_MAX: i64 = 30;
/// The excess that is tolerated lasts this long at the counterparty's rate.
const EXCESS_S: u32 = 10;
/// Heartbeats and their like need this rate, however low the throttle is.
const EXCESS_RATE_MIN: u32 = 10;
/// Each ResendRequest can make the gateway read a whole day, so its limit does not grow with the rate.
const RESEND_REQUESTS: Limit = Limit { rate: 5, burst: 50 };
/// Each Logon brings a new burst of rejections, and may send all unconfirmed reports again.
const LOGON_PAUSE_NS: u64 = Nanos::SECOND;
/// The burst of cancels, and of resent orders that are rejected. Both come in bulk for good reasons.
const BULK: u32 = 20_000;
/// A flood is read until it has paused for this long, so that the cancels behind it are applied,
const FLOOD_PAUSE_NS: u64 = 100 * Nanos::MILLISECOND;
/// or until it has lasted this long and none of its messages waits for the gateway,
const FLOOD_NS_MAX: u64 = 2 * Nanos::SECOND;
/// but at most for this many messages, which is more than the buffers of a TCP connection hold.
const FLOOD_MESSAGES_MAX: u32 = 50_000;
/// One message, in the unit of which a rate of 1 earns one in each nanosecond.
const MESSAGE: i64 = 1_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limit {
    /// Messages per second, at least 1.
    #[doc(hidden)]
    pub rate: u32,
    pub burst: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// Any application message that is not `Protected`.
    Order,
    /// Such a message with `PossDupFlag`.
    ResentOrder,
    /// Cancels, gap fills and business rejects, which are neither rejected nor delayed.
    Protected,
    ResendRequest,
    Session,
    Logout,
}

impl Class {
    #[doc(hidden)]
    #[must_use]
    pub fn of(kind: &str, is_resent: bool) -> Self {
        match kind {
            "5" => Self::Logout,
            "2" => Self::ResendRequest,
            // The cancel requests for an order, a list, quotes, all orders and a cross.
            "F" | "K" | "Z" | "q" | "u" | "j" => Self::Protected,
            _ => match (is_session_message(kind.as_bytes()), is_resent) {
                (true, true) => Self::Protected,
                (true, false) => Self::Session,
                (false, true) => Self::ResentOrder,
                (false, false) => Self::Order,
            },
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Pass,
    Reject,
    /// Ask again for the same message later.
    Wait,
    /// The counterparty must be logged out.
    Flood,
}

/// A token bucket. It counts what is used, so that it starts full and its limit can change.
#[derive(Clone, Copy, Default)]
struct Bucket {
    /// Negative while the counterparty has credit.
    used: i64,
    at: Nanos,
}

impl Bucket {
    fn refill(&mut self, limit: Limit, now: Nanos) {
        let rate = i64::from(limit.rate);
        let earned = i64::try_from(now.since(self.at)).unwrap_or(i64::MAX).saturating_mul(rate);
        let used = self.used.min(i64::from(limit.burst) * MESSAGE).saturating_sub(earned);
        (self.used, self.at) = (used.max(-CREDIT_S_MAX * rate * MESSAGE), now.max(self.at));
    }

    fn take(&mut self, limit: Limit, now: Nanos) -> bool {
        self.refill(limit, now);
        let has_room = self.used + MESSAGE <= i64::from(limit.burst) * MESSAGE;
        self.used += if has_room { MESSAGE } else { 0 };
        has_room
    }
}

/// An allowance is used up, and a Logout will follow.
#[derive(Clone, Copy)]
struct Flood {
    since: Nanos,
    last_at: Nanos,
    messages: u32,
    /// No message has been waiting at some time since the last one.
    is_drained: bool,
}

/// The allowances of one counterparty. They outlast its connections.
#[derive(Default)]
pub struct Throttle {
    orders: Bucket,
    protected: Bucket,
    /// Rejected orders and session messages.
    excess: Bucket,
    /// Rejected orders that were resent.
    resent: Bucket,
    resend_requests: Bucket,
    flood: Option<Flood>,
    /// A Logon waits until then.
    paused_until: Nanos,
}

impl Throttle {
    /// Notes that no message is waiting to be read.
    ///
    /// Only this call limits the allowances to the burst. Messages that pile up while the gateway
    /// waits, for example for a new leader, arrive together through no fault of their sender.
    #[doc(hidden)]
    pub fn idle(&mut self, limit: Limit, now: Nanos) {
        self.flood = self.flood.map(|flood| Flood { is_drained: true, ..flood });
        self.drop_credit(limit, now);
    }

    fn drop_credit(&mut self, limit: Limit, now: Nanos) {
        for (bucket, limit) in [
            (&mut self.orders, limit),
            (&mut self.protected, bulk(limit)),
            (&mut self.resent, bulk(limit)),
            (&mut self.excess, excess(limit)),
            (&mut self.resend_requests, RESEND_REQUESTS),
        ] {
            bucket.refill(limit, now);
            bucket.used = bucket.used.max(0);
        }
    }

    /// Returns how many nanoseconds a Logon must still wait, because a flood has ended a connection.
    #[doc(hidden)]
    #[must_use]
    pub fn logon_pause_ns(&self, now: Nanos) -> u64 {
        self.paused_until.since(now)
    }

    /// Without `can_reject`, an order that exceeds the limit waits. Nothing else ever does.
    #[doc(hidden)]
    pub fn admit(&mut self, class: Class, limit: Limit, can_reject: bool, now: Nanos) -> Verdict {
        let (verdict, is_tolerated) = match class {
            Class::Order | Class::ResentOrder
                if self.flood.is_none() && self.orders.take(limit, now) =>
            {
                return Verdict::Pass;
            }
            Class::Order | Class::ResentOrder if !can_reject => {
                self.drop_credit(limit, now);
                return Verdict::Wait;
            }
            Class::Order => (Verdict::Reject, self.excess.take(excess(limit), now)),
            Class::ResentOrder => (Verdict::Reject, self.resent.take(bulk(limit), now)),
            Class::Protected => (Verdict::Pass, self.protected.take(bulk(limit), now)),
            Class::Session => (Verdict::Pass, self.excess.take(excess(limit), now)),
            Class::Logout => (Verdict::Pass, true),
            Class::ResendRequest if self.resend_requests.take(RESEND_REQUESTS, now) => {
                (Verdict::Pass, true)
            }
            Class::ResendRequest => {
                self.end_flood(now);
                return Verdict::Flood;
            }
        };
        let since = self.flood.map(|flood| flood.since).or((!is_tolerated).then_some(now));
        let messages = self.flood.map_or(1, |flood| flood.messages.saturating_add(1));
        self.flood = since.map(|since| Flood { since, last_at: now, messages, is_drained: false });
        verdict
    }

    /// Returns whether it is time to log the counterparty out for a flood, as for [`Verdict::Flood`].
    #[doc(hidden)]
    pub fn take_flood(&mut self, now: Nanos) -> bool {
        let is_due = self.flood.is_some_and(|flood| {
            let is_over = now.since(flood.last_at) >= FLOOD_PAUSE_NS
                || now.since(flood.since) >= FLOOD_NS_MAX;
            flood.is_drained && is_over || flood.messages >= FLOOD_MESSAGES_MAX
        });
        if is_due {
            self.end_flood(now);
        }
        is_due
    }

    /// A Logon has been accepted, so a flood of the previous connection needs no Logout.
    #[doc(hidden)]
    pub fn forget_flood(&mut self) {
        self.flood = None;
    }

    fn end_flood(&mut self, now: Nanos) {
        (self.flood, self.paused_until) = (None, now.plus(LOGON_PAUSE_NS));
    }
}

/// Returns the time with which to compare a `SendingTime`. While the throttle holds messages back,
/// one may have arrived at any time since `held_since`.
#[must_use]
pub fn arrival(sent: Timestamp, held_since: Timestamp, now: Timestamp) -> Timestamp {
    sent.max(held_since).min(now)
}

fn excess(limit: Limit) -> Limit {
    let rate = limit.rate.max(EXCESS_RATE_MIN);
    Limit { rate, burst: limit.burst.max(EXCESS_S * rate) }
}

fn bulk(limit: Limit) -> Limit {
    let Limit { rate, burst } = excess(limit);
    Limit { rate, burst: burst.max(BULK) }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Flood, Pass, Reject, Wait};
    use super::*;

    const LIMIT: Limit = Limit { rate: 20, burst: 5 };

    fn at(ms: u64) -> Nanos {
        Nanos((1_000_000 + ms) * Nanos::MILLISECOND)
    }

    #[test]
    fn time_in_the_queue_does_not_count_against_the_senders_clock() {
        let arrivals =
            [50, 150, 950].map(|sent| arrival(Timestamp(sent), Timestamp(100), Timestamp(900)).0);
        assert_eq!(arrivals, [100, 150, 900]);
    }

    fn rested() -> Throttle {
        let mut throttle = Throttle::default();
        throttle.idle(LIMIT, at(0));
        throttle
    }

    /// Sends `count` messages at once. Returns each run of equal verdicts with its length.
    fn send(throttle: &mut Throttle, class: Class, count: usize, ms: u64) -> Vec<(Verdict, usize)> {
        let all: Vec<_> = (0..count).map(|_| throttle.admit(class, LIMIT, true, at(ms))).collect();
        all.chunk_by(PartialEq::eq).map(|run| (run[0], run.len())).collect()
    }

    /// Whether the Logout is due once the socket is empty.
    fn ends(throttle: &mut Throttle, ms: u64) -> bool {
        throttle.idle(LIMIT, at(ms));
        throttle.take_flood(at(ms))
    }

    #[test]
    fn slow_cluster_does_not_cut_off_the_cancel_behind_a_flood() {
        let mut throttle = rested();
        for ms in 0..30_000 {
            send(&mut throttle, Class::Order, 1, ms);
            assert!(!throttle.take_flood(at(ms)), "{ms}");
        }
        assert_eq!(send(&mut throttle, Class::Protected, 1, 30_000), [(Pass, 1)]);
        assert!(ends(&mut throttle, 30_000));
    }

    #[test]
    fn flood_that_outruns_the_gateway_ends_by_its_length() {
        let mut throttle = rested();
        send(&mut throttle, Class::Order, 205 + 49_999, 0);
        assert!(!throttle.take_flood(at(0)));
        send(&mut throttle, Class::Order, 1, 0);
        assert!(throttle.take_flood(at(0)));
    }

    #[test]
    fn orders_beyond_the_burst_are_rejected_and_then_end_the_session() {
        for (count, is_flood) in [(205, false), (206, true)] {
            let mut throttle = rested();
            assert_eq!(
                send(&mut throttle, Class::Order, count, 0),
                [(Pass, 5), (Reject, count - 5)]
            );
            throttle.idle(LIMIT, at(1));
            assert_eq!([99, 100].map(|ms| throttle.take_flood(at(ms))), [false, is_flood]);
        }
    }

    #[test]
    fn cancel_behind_a_flood_passes_before_the_logout() {
        let mut throttle = rested();
        assert_eq!(send(&mut throttle, Class::Order, 5000, 0), [(Pass, 5), (Reject, 4995)]);
        assert!(!throttle.take_flood(at(1000)));
        assert_eq!(send(&mut throttle, Class::Order, 1, 1000), [(Reject, 1)]);
        for class in [Class::Session, Class::Protected, Class::Logout] {
            assert_eq!(send(&mut throttle, class, 500, 1000), [(Pass, 500)]);
        }
        assert!(ends(&mut throttle, 2000));
    }

    #[test]
    fn logon_waits_for_a_second_after_a_flood() {
        let mut throttle = rested();
        send(&mut throttle, Class::Order, 206, 0);
        assert_eq!(throttle.logon_pause_ns(at(0)), 0);
        assert!(ends(&mut throttle, 2000));
        let pauses = [2000, 2400, 3500].map(|ms| throttle.logon_pause_ns(at(ms)));
        assert_eq!(pauses.map(|ns| ns / Nanos::MILLISECOND), [1000, 600, 0]);
    }

    #[test]
    fn allowance_returns_at_the_rate_and_only_up_to_the_burst() {
        let mut throttle = rested();
        send(&mut throttle, Class::Order, 5, 0);
        for (ms, passed) in [(149, 2), (150, 1), (3_600_000, 5)] {
            // A new connection does the same.
            throttle.idle(LIMIT, at(ms));
            let verdicts = send(&mut throttle, Class::Order, passed + 1, ms);
            assert_eq!(verdicts, [(Pass, passed), (Reject, 1)], "{ms}");
        }
    }

    #[test]
    fn steady_flood_gets_exactly_the_rate_until_its_excess_is_used_up() {
        let (mut throttle, mut verdicts) = (rested(), Vec::new());
        while throttle.flood.is_none() {
            verdicts.push(throttle.admit(
                Class::Order,
                LIMIT,
                true,
                at(verdicts.len() as u64 * 10),
            ));
        }
        assert!((330..350).contains(&verdicts.len()), "{}", verdicts.len());
        let passed = verdicts.iter().filter(|it| **it == Pass).count();
        assert_eq!(passed, 5 + (verdicts.len() - 1) / 5);
    }

    #[test]
    fn orders_that_piled_up_during_a_stall_of_the_gateway_pass() {
        assert_eq!(send(&mut rested(), Class::Order, 66, 3000), [(Pass, 65), (Reject, 1)]);
        assert_eq!(send(&mut rested(), Class::Order, 606, 90_000), [(Pass, 605), (Reject, 1)]);
    }

    #[test]
    fn cancels_never_wait_and_resent_orders_are_rejected_without_a_logout() {
        let mut throttle = rested();
        assert_eq!(send(&mut throttle, Class::ResentOrder, 2000, 0), [(Pass, 5), (Reject, 1995)]);
        assert_eq!(send(&mut throttle, Class::Protected, 20_000, 0), [(Pass, 20_000)]);
        assert!(throttle.flood.is_none());
        assert_eq!(send(&mut throttle, Class::Protected, 1, 0), [(Pass, 1)]);
        assert!(ends(&mut throttle, 2000));
        for (kind, is_resent) in [("F", false), ("q", false), ("F", true), ("4", true)] {
            assert_eq!(Class::of(kind, is_resent), Class::Protected, "{kind}");
        }
        assert_eq!([false, true].map(|it| Class::of("G", it)), [Class::Order, Class::ResentOrder]);
        assert_eq!(Class::of("2", true), Class::ResendRequest);
    }

    #[test]
    fn floods_of_session_messages_end_the_session_and_leave_orders_alone() {
        let mut throttle = rested();
        assert_eq!(send(&mut throttle, Class::ResendRequest, 51, 0), [(Pass, 50), (Flood, 1)]);
        send(&mut throttle, Class::Session, 201, 0);
        assert!(ends(&mut throttle, 2000));
        assert_eq!(send(&mut throttle, Class::Order, 5, 0), [(Pass, 5)]);
    }

    #[test]
    fn waiting_earns_no_credit() {
        let mut throttle = rested();
        for tick in 0..3000 {
            while throttle.admit(Class::Order, LIMIT, false, at(tick * 10)) == Pass {}
        }
        assert_eq!(send(&mut throttle, Class::ResendRequest, 51, 29_990), [(Pass, 50), (Flood, 1)]);
    }

    #[test]
    fn orders_wait_if_the_cluster_cannot_reject_them() {
        let mut throttle = rested();
        send(&mut throttle, Class::Order, 5, 0);
        assert!((0..1000).all(|_| throttle.admit(Class::Order, LIMIT, false, at(0)) == Wait));
        assert_eq!(throttle.admit(Class::Order, LIMIT, false, at(50)), Pass);
    }

    #[test]
    fn changed_limit_applies_at_once() {
        let (mut throttle, largest) = (rested(), Limit { rate: MESSAGES_MAX, burst: MESSAGES_MAX });
        assert!((0..1000).all(|_| throttle.admit(Class::Order, largest, true, at(0)) == Pass));
        assert_eq!(send(&mut throttle, Class::Order, 2, 50), [(Pass, 1), (Reject, 1)]);
        throttle.idle(largest, Nanos(u64::MAX));
        assert_eq!(throttle.admit(Class::Session, largest, true, at(0)), Pass);
    }
}
