//! The records of a counterparty's private stream.
//!
//! A message is stored as `35=…|34=…|52=…|` and the service's fields. An instruction for the gateway
//! is a line such as `#resend SESSION BASE FIRST LAST`, which names the gateway's client session.

use core::time::Duration;

use super::outgoing::Outgoing;
use super::tag;
use super::value::{Buffer, FieldValue, number, split_once, to_buffer};
use super::wire::{Frame, SOH};
use crate::types::{SessionId, Timestamp};

/// How far a transmitted time may be ahead of the gateway's clock.
const CLOCK_AHEAD_MAX: Duration = Duration::from_secs(2);

/// Returns a record of a counterparty's stream as printable text, for
/// [`Machine::message_text`](crate::typed::Machine::message_text).
#[must_use]
pub fn message_text(record: &[u8]) -> Option<String> {
    let is_ours = Stored::read(record).is_some() || Instruction::read(record).is_some();
    let fields = record.split(|&byte| byte == SOH).map(|field| field.escape_ascii().to_string());
    is_ours.then(|| fields.collect::<Vec<_>>().join("|"))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Instruction<'a> {
    /// Forward the messages that follow.
    Open {
        reset_at: Option<Timestamp>,
    },
    /// The Logon cannot replace the current connection, for this reason.
    Busy(&'a [u8]),
    /// Send these messages again. Message N is stored at stream number `base + N` or later.
    Resend {
        base: u64,
        first: u64,
        last: u64,
    },
    /// Tell the operator that messages are lost.
    Lost(&'a [u8]),
    Close(&'a [u8]),
}

impl<'a> Instruction<'a> {
    pub(super) fn encode(self, session: SessionId) -> Buffer {
        let line = |verb: &str, rest: &dyn FieldValue| to_buffer(((verb, session.0), (" ", rest)));
        match self {
            Self::Open { reset_at } => line("#open ", &reset_at.map(|time| time.0)),
            Self::Busy(text) => line("#busy ", &text),
            Self::Resend { base, first, last } => {
                line("#resend ", &(base, ((" ", first), (" ", last))))
            }
            Self::Lost(text) => line("#lost ", &text),
            Self::Close(text) => line("#close ", &text),
        }
    }

    pub(crate) fn read(record: &'a [u8]) -> Option<(SessionId, Self)> {
        let (verb, rest) = split_once(record.strip_prefix(b"#")?, b' ')?;
        let (session, rest) = split_once(rest, b' ')?;
        let mut words = rest.split(|&byte| byte == b' ');
        let mut next = || number(words.next()?);
        let instruction = match verb {
            b"open" => Self::Open { reset_at: next().map(Timestamp) },
            b"busy" => Self::Busy(rest),
            b"resend" => Self::Resend { base: next()?, first: next()?, last: next()? },
            b"lost" => Self::Lost(rest),
            b"close" => Self::Close(rest),
            _ => return None,
        };
        Some((SessionId(str::from_utf8(session).ok()?.parse().ok()?), instruction))
    }
}

/// An outbound message without its framing and `CompID` fields.
#[derive(Clone, Copy)]
pub(crate) struct Stored<'a> {
    pub(crate) kind: &'a [u8],
    pub(crate) number: u64,
    pub(super) time: &'a [u8],
    pub(super) fields: &'a [u8],
}

/// The `CompID` fields of outbound messages.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub(crate) sender: &'a str,
    pub(crate) target: &'a str,
}

impl<'a> Stored<'a> {
    pub(super) fn encode(message: &Outgoing, number: u64, time: Timestamp) -> Buffer {
        let (kind, fields) = split_once(message.as_bytes(), SOH).unwrap_or_default();
        to_buffer(((kind, ("\x0134=", number)), (("\x0152=", time), ("\x01", fields))))
    }

    pub(crate) fn read(record: &'a [u8]) -> Option<Self> {
        let (kind, rest) = split_once(record.strip_prefix(b"35=")?, SOH)?;
        let (digits, rest) = split_once(rest.strip_prefix(b"34=")?, SOH)?;
        let (time, fields) = split_once(rest.strip_prefix(b"52=")?, SOH)?;
        Some(Self { kind, number: number(digits)?, time, fields })
    }

    /// Appends the whole message. `now` is the gateway's time.
    pub(crate) fn write(
        self,
        route: Route<'_>,
        now: Timestamp,
        is_resent: bool,
        out: &mut Vec<u8>,
    ) {
        // Cluster time stands still in the future after clocks were set back, and engines refuse such times.
        let latest = to_buffer(now + CLOCK_AHEAD_MAX);
        let original = self.time.min(&latest);
        let resent_at = is_resent.then(|| to_buffer(now));
        // The gateway's clock may be behind the cluster's, and a resend must not precede its original.
        let time = resent_at.as_deref().map_or(original, |now| now.max(original));
        let mut header = Outgoing { bytes: Buffer::new() };
        header
            .field(tag::MSG_TYPE, self.kind)
            .field(tag::MSG_SEQ_NUM, self.number)
            .field(tag::POSS_DUP_FLAG, is_resent.then_some("Y"))
            .field(tag::SENDER_COMP_ID, route.sender)
            .field(tag::SENDING_TIME, time)
            .field(tag::TARGET_COMP_ID, route.target)
            .field(tag::ORIG_SENDING_TIME, is_resent.then_some(original));
        Frame::write(&[header.as_bytes(), self.fields], out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Nanos;

    #[test]
    fn times_follow_the_gateway_while_cluster_time_is_far_ahead() {
        let second = |number: u64| Timestamp(number * Nanos::SECOND);
        for (stored, shown) in [(9, "00:00:09"), (11, "00:00:11"), (600, "00:00:12")] {
            let record = Stored::encode(&Outgoing::new("0"), 1, second(stored));
            for (is_resent, tag) in [(false, 52), (true, 122)] {
                let (route, mut out) = (Route { sender: "A", target: "B" }, Vec::new());
                Stored::read(&record).expect("a message").write(
                    route,
                    second(10),
                    is_resent,
                    &mut out,
                );
                let text = String::from_utf8_lossy(&out);
                assert!(text.contains(&format!("\x01{tag}=19700101-{shown}")), "{text}");
            }
        }
    }
}
