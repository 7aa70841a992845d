//! Decides what happens to each message of a counterparty that has a throttle.

use super::input::is_session_message;
use quorate_base::types::{Nanos, Timestamp};

/// The largest rate and the largest burst.
pub const MESSAGES_MAX: u32 = 1_000_000;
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
    /// Cancels, resent messages and business rejects. Refusing them would do more harm than a delay.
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
            _ if is_resent => Self::Protected,
            _ if is_session_message(kind.as_bytes()) => Self::Session,
            _ => Self::Order,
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

/// The allowances of one counterparty. They outlast its connections.
#[derive(Default)]
pub struct Throttle {
    orders: Bucket,
    protected: Bucket,
    /// Rejected orders and session messages.
    excess: Bucket,
    resend_requests: Bucket,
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
        for (bucket, limit) in [
            (&mut self.orders, limit),
            (&mut self.protected, limit),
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

    /// Without `can_reject`, an order that exceeds the limit waits.
    #[doc(hidden)]
    pub fn admit(&mut self, class: Class, limit: Limit, can_reject: bool, now: Nanos) -> Verdict {
        match class {
            Class::Logout => Verdict::Pass,
            Class::Order if self.orders.take(limit, now) => Verdict::Pass,
            Class::Protected if self.protected.take(limit, now) => Verdict::Pass,
            Class::Session if self.excess.take(excess(limit), now) => Verdict::Pass,
            Class::ResendRequest if self.resend_requests.take(RESEND_REQUESTS, now) => {
                Verdict::Pass
            }
            Class::Order if !can_reject => Verdict::Wait,
            Class::Order if self.excess.take(excess(limit), now) => Verdict::Reject,
            Class::Protected => Verdict::Wait,
            Class::Order | Class::Session | Class::ResendRequest => {
                self.paused_until = now.plus(LOGON_PAUSE_NS);
                Verdict::Flood
            }
        }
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

    #[test]
    fn orders_beyond_the_burst_are_rejected_and_then_end_the_session() {
        let mut throttle = rested();
        let verdicts = send(&mut throttle, Class::Order, 206, 0);
        assert_eq!(verdicts, [(Pass, 5), (Reject, 200), (Flood, 1)]);
        assert_eq!(send(&mut throttle, Class::Logout, 1, 0), [(Pass, 1)]);
    }

    #[test]
    fn logon_waits_for_a_second_after_a_flood() {
        let mut throttle = rested();
        send(&mut throttle, Class::Order, 205, 0);
        assert_eq!(throttle.logon_pause_ns(at(0)), 0);
        send(&mut throttle, Class::Order, 1, 0);
        let pauses = [0, 400, 1500].map(|ms| throttle.logon_pause_ns(at(ms)) / Nanos::MILLISECOND);
        assert_eq!(pauses, [1000, 600, 0]);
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
    fn steady_flood_gets_exactly_the_rate_until_its_logout() {
        let mut throttle = rested();
        let verdicts = (0..).map(|tick| throttle.admit(Class::Order, LIMIT, true, at(tick * 10)));
        let verdicts: Vec<_> = verdicts.take(1000).take_while(|it| *it != Flood).collect();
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
    fn cancels_and_resent_messages_have_their_own_allowance_and_only_wait() {
        let mut throttle = rested();
        send(&mut throttle, Class::Order, 300, 0);
        assert_eq!(send(&mut throttle, Class::Protected, 1000, 0), [(Pass, 5), (Wait, 995)]);
        assert_eq!(send(&mut throttle, Class::Protected, 2, 50), [(Pass, 1), (Wait, 1)]);
        for (kind, is_resent) in [("F", false), ("q", false), ("D", true), ("4", true)] {
            assert_eq!(Class::of(kind, is_resent), Class::Protected, "{kind}");
        }
        assert_eq!(Class::of("G", false), Class::Order);
        assert_eq!(Class::of("2", true), Class::ResendRequest);
    }

    #[test]
    fn floods_of_session_messages_end_the_session_and_leave_orders_alone() {
        let mut throttle = rested();
        assert_eq!(send(&mut throttle, Class::Session, 201, 0), [(Pass, 200), (Flood, 1)]);
        assert_eq!(send(&mut throttle, Class::ResendRequest, 51, 0), [(Pass, 50), (Flood, 1)]);
        assert_eq!(send(&mut throttle, Class::Order, 5, 0), [(Pass, 5)]);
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
