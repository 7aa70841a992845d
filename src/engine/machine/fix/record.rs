//! The records of a counterparty's private stream.
//!
//! A message is stored as `35=…|34=…|52=…|` and the service's fields. An instruction for the gateway
//! is a line such as `#resend SESSION BASE FIRST LAST`, which names the gateway's client session.

use super::Version;
use super::outgoing::Outgoing;
use super::value::{Buffer, FieldValue, number, split_once, time_text, to_buffer};
use super::wire::{Frame, SOH};
use quorate_base::types::{SessionId, Timestamp};

/// The first field of a message that is stored a second time, to be transmitted as a resend.
pub(super) const RESTORED: &[u8] = b"43=R\x01";

/// The reason of the `Close` that answers a dialling gateway's `Disconnect`.
pub const DISCONNECTED: &str = "The connection has ended";

/// Returns a record of a counterparty's stream as printable text, for
/// [`Machine::message_text`](crate::typed::Machine::message_text).
#[must_use]
pub fn message_text(record: &[u8]) -> Option<String> {
    let is_ours = Stored::read(record).is_some() || Instruction::read(record).is_some();
    let fields = record.split(|&byte| byte == SOH).map(|field| field.escape_ascii().to_string());
    is_ours.then(|| fields.collect::<Vec<_>>().join("|"))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Instruction<'a> {
    /// Forward the messages that follow, and send `CheckSchedule` at this reset or closing time.
    /// It is repeated when that time changes.
    Open {
        reset_at: Option<Timestamp>,
    },
    /// The Logon cannot replace the current connection, for this reason.
    Busy(&'a [u8]),
    /// Send these messages again. Message N is stored at stream number `base + N - deficit` or later.
    Resend {
        base: u64,
        first: u64,
        last: u64,
        /// 0 unless an operator has set a number above the stream's. Release 0.1.2 ignores it, and
        /// then reports the messages as lost.
        deficit: u64,
    },
    /// Tell the operator that messages are lost.
    Lost(&'a [u8]),
    /// One side has sent its Logout, for this reason. Keep relaying, but only for a short time.
    Ending(&'a [u8]),
    Close(&'a [u8]),
    /// The answer to `Request::Mark`. Only its place in the stream matters.
    Mark,
    /// Send the Logon or the `Claim` again after this time.
    Retry {
        after_ms: u64,
    },
    /// Send `CheckSchedule` once after this time, also if the connection is ending.
    Wake {
        after_ms: u64,
    },
    /// This gateway alone may dial the counterparty, until `Close`.
    Dial,
    /// The dialled counterparty has logged on, or a withheld order is dealt with. Write the messages
    /// that follow.
    Transmit,
    /// Send `CheckSchedule`, because more notices wait for the service.
    Continue,
    /// Report that this many messages to a dialled counterparty were given up.
    GivenUp {
        count: u64,
    },
    /// It precedes `Dial` from feature level 7. The number of failures selects the address.
    Attempt {
        failures: u64,
        uses_new_password: bool,
    },
    /// Why the last Logon to a dialled counterparty has failed. It is empty if that was accepted.
    Refused(&'a [u8]),
}

impl<'a> Instruction<'a> {
    pub(super) fn encode(self, session: SessionId) -> Buffer {
        let line = |verb: &str, rest: &dyn FieldValue| to_buffer(((verb, session.0), (" ", rest)));
        match self {
            Self::Open { reset_at } => line("#open ", &reset_at.map(|time| time.0)),
            Self::Busy(text) => line("#busy ", &text),
            Self::Resend { base, first, last, deficit } => {
                let deficit = (deficit > 0).then_some((" ", deficit));
                line("#resend ", &((base, ((" ", first), (" ", last))), deficit))
            }
            Self::Lost(text) => line("#lost ", &text),
            Self::Ending(text) => line("#ending ", &text),
            Self::Close(text) => line("#close ", &text),
            Self::Mark => line("#mark ", &""),
            Self::Retry { after_ms } => line("#retry ", &after_ms),
            Self::Wake { after_ms } => line("#wake ", &after_ms),
            Self::Attempt { failures, uses_new_password } => {
                line("#attempt ", &(failures, (" ", u64::from(uses_new_password))))
            }
            Self::Refused(text) => line("#refused ", &text),
            Self::Dial => line("#dial ", &""),
            Self::Transmit => line("#transmit ", &""),
            Self::Continue => line("#continue ", &""),
            Self::GivenUp { count } => line("#given-up ", &count),
        }
    }

    #[doc(hidden)]
    pub fn read(record: &'a [u8]) -> Option<(SessionId, Self)> {
        let (verb, rest) = split_once(record.strip_prefix(b"#")?, b' ')?;
        let (session, rest) = split_once(rest, b' ')?;
        let mut words = rest.split(|&byte| byte == b' ');
        let mut next = || number(words.next()?);
        let instruction = match verb {
            b"open" => Self::Open { reset_at: next().map(Timestamp) },
            b"busy" => Self::Busy(rest),
            b"resend" => Self::Resend {
                base: next()?,
                first: next()?,
                last: next()?,
                deficit: next().unwrap_or(0),
            },
            b"lost" => Self::Lost(rest),
            b"ending" => Self::Ending(rest),
            b"close" => Self::Close(rest),
            b"mark" => Self::Mark,
            b"retry" => Self::Retry { after_ms: next()? },
            b"wake" => Self::Wake { after_ms: next()? },
            b"attempt" => Self::Attempt { failures: next()?, uses_new_password: next()? == 1 },
            b"refused" => Self::Refused(rest),
            b"dial" => Self::Dial,
            b"transmit" => Self::Transmit,
            b"continue" => Self::Continue,
            b"given-up" => Self::GivenUp { count: next()? },
            _ => return None,
        };
        Some((SessionId(str::from_utf8(session).ok()?.parse().ok()?), instruction))
    }
}

/// An outbound message without its framing and `CompID` fields.
#[derive(Clone, Copy)]
pub struct Stored<'a> {
    #[doc(hidden)]
    pub kind: &'a [u8],
    pub number: u64,
    pub(super) time: &'a [u8],
    pub(super) fields: &'a [u8],
}

/// The version and the `CompID` fields of outbound messages.
#[derive(Clone, Copy)]
pub struct Route<'a> {
    #[doc(hidden)]
    pub version: Version,
    pub sender: &'a str,
    #[doc(hidden)]
    pub target: &'a str,
}

impl<'a> Stored<'a> {
    /// Returns the parts of the record, so that the caller can write them into a buffer of its own.
    #[inline]
    pub(super) fn encode(message: &Outgoing, number: u64, time: Timestamp) -> impl FieldValue {
        Self::encode_fields(message.as_bytes(), number, time)
    }

    /// The same for the bytes of an [`Outgoing`].
    #[inline]
    pub(super) fn encode_fields(bytes: &[u8], number: u64, time: Timestamp) -> impl FieldValue {
        let (kind, fields) = split_once(bytes, SOH).unwrap_or_default();
        ((kind, ("\x0134=", number)), (("\x0152=", time), ("\x01", fields)))
    }

    #[doc(hidden)]
    #[must_use]
    pub fn read(record: &'a [u8]) -> Option<Self> {
        let (kind, rest) = split_once(record.strip_prefix(b"35=")?, SOH)?;
        let (digits, rest) = split_once(rest.strip_prefix(b"34=")?, SOH)?;
        let (time, fields) = split_once(rest.strip_prefix(b"52=")?, SOH)?;
        Some(Self { kind, number: number(digits)?, time, fields })
    }

    /// Appends the whole message, with the gateway's time `now` as its `SendingTime`. The stored time
    /// is that of its creation, and becomes the `OrigSendingTime` of a resend.
    #[doc(hidden)]
    pub fn write(self, route: Route<'_>, now: Timestamp, is_resent: bool, out: &mut Vec<u8>) {
        let time = &time_text(now)[..];
        let restored = self.fields.strip_prefix(RESTORED);
        let (fields, is_resent) = restored.map_or((self.fields, is_resent), |rest| (rest, true));
        let start = (("35=", self.kind), ("\x0134=", self.number));
        let sender = (is_resent.then_some("\x0143=Y"), ("\x0149=", route.sender));
        let target = (("\x0152=", time), ("\x0156=", route.target));
        // Cluster time may be ahead of the gateway's, and a resend must not precede its original.
        let original = is_resent.then(|| ("\x01122=", self.time.min(time)));
        let header = to_buffer(((start, sender), (target, (original, "\x01"))));
        Frame::write_as(route.version, &[&header, fields], out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fix::wire::restamp;
    use quorate_base::types::Nanos;

    const ROUTE: Route<'_> = Route { version: Version::Fix42, sender: "A", target: "B" };

    fn second(number: u64) -> Timestamp {
        Timestamp(number * Nanos::SECOND)
    }

    /// Returns a message that was created and written at these seconds.
    fn written(created: u64, now: u64, is_resent: bool) -> Vec<u8> {
        let mut news = Outgoing::new("B");
        news.data(354, 355, b"\x0152=19700101-00:00:00.000\x01");
        let (record, mut out) = (to_buffer(Stored::encode(&news, 1, second(created))), Vec::new());
        Stored::read(&record).unwrap().write(ROUTE, second(now), is_resent, &mut out);
        out
    }

    #[test]
    fn sending_time_is_the_gateways_and_the_original_time_is_never_later() {
        for (created, original) in [(1, "01"), (10, "10"), (600, "10")] {
            let [first, again] =
                [false, true].map(|it| String::from_utf8(written(created, 10, it)).unwrap());
            let sent = "\x0149=A\x0152=19700101-00:00:10.000\x01";
            assert!(first.starts_with("8=FIX.4.2\x01") && first.contains(sent), "{first}");
            let original = format!("\x01122=19700101-00:00:{original}.000\x01");
            assert!(again.contains(sent) && again.contains(&original), "{again}");
        }
    }

    #[test]
    fn messages_that_wait_for_the_socket_get_a_later_sending_time() {
        let batch = |times: [u64; 3]| {
            [written(1, times[0], false), written(1, times[1], true), written(1, times[2], false)]
        };
        let size = batch([5; 3])[0].len();
        for (sent, now, expected) in
            [(0, 9, [9, 9, 9]), (1, 9, [5, 9, 9]), (size + 1, 9, [5, 5, 9]), (0, 4, [5, 5, 5])]
        {
            let mut bytes = batch([5; 3]).concat();
            restamp(&mut bytes, sent, second(now));
            assert_eq!(bytes, batch(expected).concat());
        }
    }
}
