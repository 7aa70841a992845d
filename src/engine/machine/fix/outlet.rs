//! Decides which messages of a stream a gateway writes to a counterparty that it has dialled.

use std::collections::VecDeque;

use super::additions::Additions;
use super::input::Request;
use super::record::{RESTORED, Route, Stored};
use super::terms::RATE_WINDOW_NS;
use super::throttle::Class;
use super::{LogonError, value};
use quorate_base::types::{Nanos, Timestamp};

/// A gateway that has stalled for longer may have lost its right to dial.
const LOGON_AGE_MAX_NS: u64 = 5 * Nanos::SECOND;

/// Whether a message of this type is harmful when it is late. A cancel is not.
pub(super) fn can_expire(kind: &[u8], cancel_types: &[String]) -> bool {
    value::text(kind).is_some_and(|kind| Class::of(kind, false) == Class::Order)
        && !is_declared(kind, cancel_types)
}

pub(super) fn is_declared(kind: &[u8], cancel_types: &[String]) -> bool {
    cancel_types.iter().any(|it| it.as_bytes() == kind)
}

/// Whether this standard type enters a new order, a list, a cross or a multileg order.
#[must_use]
pub fn is_new_order(kind: &[u8]) -> bool {
    matches!(kind, b"D" | b"E" | b"s" | b"AB")
}

/// Whether a message of this type may be meant to end orders or quotes. The meaning of a venue's own
/// type is unknown, so it may.
pub(super) fn may_cancel(kind: &[u8]) -> bool {
    match kind {
        // The cancel requests, the replace requests and quotes, whose quantity may be 0, and the actions
        // on many orders or on a party.
        b"F" | b"K" | b"Z" | b"q" | b"u" | b"G" | b"t" | b"AC" | b"S" | b"i" | b"CA" | b"DH"
        | b"DJ" => true,
        // The other types of the standard. It leaves those that begin with U to venues.
        [first] if *first != b'U' => false,
        _ => !matches!(kind, [b'A'..=b'E', b'A'..=b'Z']),
    }
}

/// What has become of a message.
#[derive(Debug)]
pub enum Passage {
    /// It is in the output. An order must leave the gateway before this time.
    Written(Option<Timestamp>),
    Skipped,
    /// It is stale. Send this request to the cluster.
    Withheld(Box<Request>),
    /// The program could not complete the Logon.
    Failed(LogonError),
}

/// One connection's outbound side, from the grant of the right to dial.
pub struct Outlet {
    pub additions: Additions,
    pub cancel_types: Vec<String>,
    order_age_max_ns: u64,
    state: State,
    rate: Option<u32>,
    /// When the newest messages were written, for at most `rate` of them.
    written_at: VecDeque<Timestamp>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The counterparty has not answered the Logon.
    LoggingOn,
    Transmitting,
    /// The cluster has yet to give up a stale order, and to publish the later messages again.
    Withholding,
}

impl Outlet {
    #[must_use]
    pub fn new(additions: Additions, order_age_max_ns: u64, rate: Option<u32>) -> Self {
        Self {
            additions,
            cancel_types: Vec::new(),
            order_age_max_ns,
            state: State::LoggingOn,
            rate,
            written_at: VecDeque::new(),
        }
    }

    /// Whether the next record must wait. The cluster keeps to the rate, but a resend or a stall of
    /// the gateway brings many messages at once.
    pub fn is_at_rate(&mut self, now: Timestamp) -> bool {
        while self.written_at.front().is_some_and(|at| at.0.abs_diff(now.0) >= RATE_WINDOW_NS) {
            self.written_at.pop_front();
        }
        self.rate.is_some_and(|rate| self.written_at.len() >= rate as usize)
    }

    /// Follows `Instruction::Transmit`.
    pub fn transmit(&mut self) {
        self.state = State::Transmitting;
    }

    /// Takes the message in the stream's record number `record`.
    pub fn take(
        &mut self,
        record: u64,
        mut message: Stored<'_>,
        route: Route<'_>,
        now: Timestamp,
        out: &mut Vec<u8>,
    ) -> Passage {
        let expiry = |age_ns: u64| {
            Timestamp(value::timestamp(message.time).map_or(0, |it| it.0.saturating_add(age_ns)))
        };
        let deadline = match (self.state, message.kind) {
            (State::LoggingOn, b"A") if expiry(LOGON_AGE_MAX_NS) < now => {
                let text = "The Logon is more than 5 s old by the gateway's clock";
                return Passage::Withheld(Box::new(Request::Abort(text.to_owned())));
            }
            (State::LoggingOn, b"A" | b"5") => None,
            (State::LoggingOn | State::Withholding, _) => return Passage::Skipped,
            (State::Transmitting, kind) => {
                can_expire(kind, &self.cancel_types).then(|| expiry(self.order_age_max_ns))
            }
        };
        if deadline.is_some_and(|deadline| deadline < now) {
            self.state = State::Withholding;
            return Passage::Withheld(Box::new(Request::Withheld {
                record,
                number: message.number,
            }));
        }
        if message.kind == b"A"
            && let Err(error) = self.additions.compute(message, route, now)
        {
            return Passage::Failed(error);
        }
        self.written_at.extend(self.rate.map(|_| now));
        let original = message.fields.strip_prefix(RESTORED);
        message.fields = original.unwrap_or(message.fields);
        if self.additions.header.is_empty() && message.kind != b"A" {
            message.write(route, now, original.is_some(), out);
        } else {
            let fields = &self.additions.complete(message);
            Stored { fields, ..message }.write(route, now, original.is_some(), out);
        }
        Passage::Written(deadline)
    }
}
