//! Decides which messages of a stream a gateway writes to a counterparty that it has dialled, and adds
//! the fields that only the gateway knows.

use std::collections::BTreeMap;

use super::input::Request;
use super::record::{RESTORED, Route, Stored};
use super::throttle::Class;
use super::value::{self, to_buffer};
use super::wire::{SOH, find_field};
use super::{secret, tag};
use quorate_base::types::{Nanos, Timestamp};

/// A gateway that has stalled for longer may have lost its right to dial.
const LOGON_AGE_MAX_NS: u64 = 5 * Nanos::SECOND;
/// A shorter value in a Logon field of the venue's own is a flag or a code, and is not masked.
const SECRET_BYTES_MIN: usize = 8;
/// The optional header fields that route a message.
pub const ROUTING_TAGS: [u32; 10] = [50, 57, 115, 116, 128, 129, 142, 143, 144, 145];

/// Whether a message of this type is harmful when it is late. A cancel is not.
pub(super) fn can_expire(kind: &[u8]) -> bool {
    str::from_utf8(kind).is_ok_and(|kind| Class::of(kind, false) == Class::Order)
}

/// The fields from a gateway's file. They may be secret, so they never enter the log.
#[derive(Clone, Default)]
pub struct Additions {
    /// For every message. All of them are in [`ROUTING_TAGS`].
    pub header: BTreeMap<u32, String>,
    pub logon: BTreeMap<u32, String>,
}

impl Additions {
    /// Overwrites the secrets that an inbound message quotes in its `Text` or `EncodedText`. Returns `None` if there are
    /// none.
    #[must_use]
    pub fn mask(&self, body: &[u8]) -> Option<Vec<u8>> {
        let (mut masked, mut start) = (None, 0);
        for field in body.split(|&byte| byte == SOH) {
            if let Some(text) = field.strip_prefix(b"58=").or(field.strip_prefix(b"355=")) {
                for (_, value) in self.logon.iter().filter(|(tag, value)| {
                    secret::is_secret((**tag).into()) || value.len() >= SECRET_BYTES_MIN
                }) {
                    for at in (0..text.len()).filter(|&at| text[at..].starts_with(value.as_bytes()))
                    {
                        let copy: &mut Vec<u8> = masked.get_or_insert_with(|| body.to_vec());
                        copy[start + field.len() - text.len() + at..][..value.len()].fill(b'*');
                    }
                }
            }
            start += field.len() + 1;
        }
        masked
    }

    /// Returns the fields of `message` after its required header.
    fn complete(&self, message: Stored<'_>) -> Vec<u8> {
        let (mut header, mut body) = (Vec::new(), Vec::new());
        let own = (message.kind == b"A").then_some(&self.logon);
        let shared =
            self.header.iter().filter(|(tag, _)| own.is_none_or(|it| !it.contains_key(*tag)));
        for (&tag, value) in shared.chain(own.into_iter().flatten()) {
            if find_field(message.fields, tag).is_none() {
                let part = if ROUTING_TAGS.contains(&tag) { &mut header } else { &mut body };
                if tag == tag::RAW_DATA {
                    part.extend_from_slice(&to_buffer((("95=", value.len()), "\x01")));
                }
                part.extend_from_slice(&to_buffer(((tag, "="), (value, "\x01"))));
            }
        }
        [&header[..], message.fields, &body[..]].concat()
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
}

/// One connection's outbound side, from the grant of the right to dial.
pub struct Outlet {
    pub additions: Additions,
    order_age_max_ns: u64,
    state: State,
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
    pub fn new(additions: Additions, order_age_max_ns: u64) -> Self {
        Self { additions, order_age_max_ns, state: State::LoggingOn }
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
            (State::Transmitting, kind) => can_expire(kind).then(|| expiry(self.order_age_max_ns)),
        };
        if deadline.is_some_and(|deadline| deadline < now) {
            self.state = State::Withholding;
            return Passage::Withheld(Box::new(Request::Withheld {
                record,
                number: message.number,
            }));
        }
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
