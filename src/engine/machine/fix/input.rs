//! The commands that a gateway sends to the session layer. Logs store them, so variants may only be
//! appended.

use serde::{Deserialize, Serialize};

use super::dictionary::Dictionary;
use super::message::{Fields, Message};
use super::schedule::Schedule;
use super::terms::{DialTerms, LineTerms, Options, Terms, VenueTerms};
use super::{Version, tag};
use quorate_base::types::{Nanos, Timestamp};

/// How far `SendingTime` may be from the gateway's clock.
const CLOCK_DIFFERENCE_NS_MAX: u64 = 120 * Nanos::SECOND;

pub(super) const THROTTLED: &str = "Throttle limit exceeded";
/// What is kept of a message that is too long to deliver.
const ABRIDGED_BYTES: usize = 768;

/// A command from a gateway. Give it a variant in the service's command type, and pass it to
/// [`apply`](super::apply).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Input {
    #[doc(hidden)]
    pub request: Request,
    /// The last record of the counterparty's stream that the gateway has passed to its socket.
    #[doc(hidden)]
    pub transmitted: u64,
}

impl Input {
    /// Makes the command for a message, for a test without a gateway. `body` has the fields from
    /// `MsgType` up to the checksum. Returns `None` if it is garbled. The values of `SendingTime`
    /// and the `CompID` fields are not compared, and a Logon enables cancel on disconnect.
    ///
    /// A Logon starts a connection under the rules that a new cluster of this release uses. The
    /// counterparty does not recognise repeats, and silence never ends its connection.
    #[must_use]
    pub fn parse(dictionary: &Dictionary, body: &[u8]) -> Option<Self> {
        // Later levels have changed only the rules of dialled sessions.
        Self::from_body(dictionary, body).map(Self::at_level_6)
    }

    /// Like [`Input::parse`], but a Logon starts a connection under the oldest rules that its FIX
    /// version has.
    #[must_use]
    pub fn from_body(dictionary: &Dictionary, body: &[u8]) -> Option<Self> {
        let received = dictionary.validate(body)?.0;
        let policy = Policy { cancel_on_disconnect: true, ..Policy::default() };
        let version = dictionary.version().unwrap_or_default();
        let request = match received.message().kind() {
            "A" if version != Version::Fix44 => {
                Request::Open(received, Terms { policy, version, ..Terms::default() })
            }
            "A" => Request::Logon(received, policy),
            _ => Request::Message(received),
        };
        Some(Self { request, transmitted: u64::MAX })
    }

    /// Makes a Logon of [`Input::from_body`] start a connection under the rules of feature level 5,
    /// as a gateway of release 0.1.3 does. Those rules carry unconfirmed messages across
    /// a reset, and wait for the answer to a Logout. Other messages stay as they are.
    #[must_use]
    pub fn at_level_5(self) -> Self {
        let request = match self.request {
            Request::Logon(logon, policy) => {
                Request::Open(logon, Terms { policy, ..Terms::default() })
            }
            other => other,
        };
        Self { request, ..self }
    }

    /// Like [`Input::at_level_5`], for the rules of feature level 6, which a new or finalized cluster
    /// uses. The counterparty does not recognise repeats, and silence never ends its connection.
    #[must_use]
    pub fn at_level_6(self) -> Self {
        let request = match self.request {
            Request::Logon(logon, policy) => {
                Request::Start(logon, Terms { policy, ..Terms::default() }, Options::default())
            }
            Request::Open(logon, terms) => Request::Start(logon, terms, Options::default()),
            other => other,
        };
        Self { request, ..self }
    }

    /// Makes a command of [`Input::parse`] come from a gateway that has transmitted nothing.
    /// Otherwise all earlier messages count as transmitted.
    #[must_use]
    pub fn without_transmission(self) -> Self {
        Self { transmitted: 0, ..self }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(clippy::enum_variant_names)] // TestRequest is the message's name
pub enum Request {
    /// The first message of a connection.
    Logon(Received, Policy),
    Message(Received),
    /// The command with this application message was rolled back.
    Failed(Received),
    Heartbeat,
    TestRequest,
    /// The daily reset is due by the gateway's clock.
    CheckSchedule,
    Logout(String),
    Disconnect,
    /// The first message of a connection, under the rules of feature level 5.
    Open(Received, Terms),
    /// Ask the counterparty to confirm the messages so far.
    Confirm,
    /// Like `Logout`, but the gateway cannot wait for the counterparty's answer.
    Abort(String),
    /// Changes these parts of the terms during a connection.
    Amend(Policy, Schedule),
    /// Publish a record, whose arrival shows that the output of all earlier commands has arrived.
    Mark,
    /// The first message of a connection, under the rules of feature level 6.
    Start(Received, Terms, Options),
    /// Like `Abort`, because of the throttle. The orders that have not arrived will be rejected.
    Flood,
    /// A resend has met messages that the stream no longer has.
    Purged(Purge),
    /// Asks for the right to dial the counterparty. This and the next two need feature level 6.
    Dial(DialTerms),
    /// The gateway that has that right is connected, and needs a Logon.
    Connected(DialTerms),
    /// The order with this number is stale. The gateway has written nothing from its stream record on.
    Withheld {
        record: u64,
        number: u64,
    },
    /// Like `Dial`, under the rules of feature level 7. Those then stay for as long as it is dialled.
    Claim(DialTerms, LineTerms),
    /// Like `Claim`, under the rules of feature level 8.
    Acquire(DialTerms, LineTerms, VenueTerms),
}

impl Request {
    /// Whether it starts a connection that the counterparty has made.
    pub(super) fn is_logon(&self) -> bool {
        matches!(self, Self::Logon(..) | Self::Open(..) | Self::Start(..))
    }
}

/// The rest of a resend.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Purge {
    /// That of the instruction.
    pub(super) base: u64,
    /// The first message that was not resent, and the last one that is missing.
    pub(super) first: u64,
    pub(super) last: u64,
    /// The last one that was requested.
    pub(super) through: u64,
}

/// The settings of a counterparty that the session layer needs.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Policy {
    #[doc(hidden)]
    pub cancel_on_disconnect: bool,
    pub reset_on_logon: bool,
    /// Consecutive daily resets around the gateway's time. Cluster time selects the next one.
    #[doc(hidden)]
    pub resets: [Option<Timestamp>; 4],
}

/// A message with the gateway's verdict.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Received {
    pub(super) fields: Fields,
    pub(super) fault: Option<Fault>,
}

impl Received {
    #[doc(hidden)]
    #[must_use]
    pub fn message(&self) -> Message<'_> {
        self.fields.message()
    }

    /// Has the message answered by a BusinessMessageReject, which needs feature level 5.
    #[doc(hidden)]
    pub fn mark_throttled(&mut self) {
        self.fault.get_or_insert(Fault { reason: Reason::Throttled, tag: None });
    }

    /// Returns the start of a message that is too long, which the session layer rejects and announces.
    #[doc(hidden)]
    #[must_use]
    pub fn abridged(&self) -> Self {
        let mut fields = Fields::default();
        for field in self.message().fields() {
            if fields.0.len() + field.value.len() <= ABRIDGED_BYTES {
                fields.push(field.tag, field.value, field.flags, 0);
            }
        }
        Self { fields, fault: Some(Reason::Value.at(tag::BODY_LENGTH)) }
    }

    /// Returns why the message is invalid, for people.
    #[doc(hidden)]
    #[must_use]
    pub fn fault_text(&self) -> Option<String> {
        let fault = self.fault?;
        if fault == Reason::Value.at(tag::BODY_LENGTH) {
            return Some("It is too long".to_owned());
        }
        Some(String::from_utf8_lossy(&super::value::to_buffer(fault.text())).into_owned())
    }

    /// Compares the header with the connection. These faults outrank the dictionary's.
    #[doc(hidden)]
    pub fn check_header(&mut self, sender: &str, target: &str, now: Timestamp) {
        let message = self.fields.message();
        let differs = |tag, id: &str| {
            message.get(tag).is_some_and(|found| !found.is_empty() && found != id.as_bytes())
        };
        let sent = message.time(tag::SENDING_TIME);
        if differs(tag::SENDER_COMP_ID, sender) || differs(tag::TARGET_COMP_ID, target) {
            self.fault = Some(Fault { reason: Reason::CompId, tag: None });
        } else if sent.is_some_and(|sent| sent.0.abs_diff(now.0) > CLOCK_DIFFERENCE_NS_MAX) {
            self.fault = Some(Reason::SendingTime.at(tag::SENDING_TIME));
        }
    }
}

/// The cause of a Reject.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Fault {
    pub(super) reason: Reason,
    pub(super) tag: Option<i64>,
}

/// The discriminants are the values of `SessionRejectReason`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Reason {
    UnknownTag = 0,
    Missing = 1,
    NotInMessage = 2,
    Empty = 4,
    Value = 5,
    Format = 6,
    CompId = 9,
    SendingTime = 10,
    MessageType = 11,
    Repeated = 13,
    Order = 14,
    GroupOrder = 15,
    GroupCount = 16,
    /// This one is answered by a BusinessMessageReject.
    Throttled = 99,
}

impl Reason {
    pub(super) fn at(self, tag: impl Into<i64>) -> Fault {
        Fault { reason: self, tag: Some(tag.into()) }
    }
}

impl Fault {
    pub(super) fn text(self) -> impl super::FieldValue + Copy {
        let text = match self.reason {
            Reason::UnknownTag => "Unknown tag",
            Reason::Missing => "A required field is missing",
            Reason::NotInMessage => "The field does not belong to this message type",
            Reason::Empty => "The field has no value",
            Reason::Value => "The value is not allowed",
            Reason::Format => "The value has the wrong format",
            Reason::CompId => "SenderCompID or TargetCompID differs from the Logon",
            Reason::SendingTime => "The sending time is inaccurate",
            Reason::MessageType => "Unknown message type",
            Reason::Repeated => "The field is repeated",
            Reason::Order => "The field is out of order",
            Reason::GroupOrder => "The field is out of order in its repeating group",
            Reason::GroupCount => "The repeating group has another number of entries",
            Reason::Throttled => THROTTLED,
        };
        (text, self.tag.map(|tag| (": tag ", tag)))
    }
}

/// Whether the session layer handles this `MsgType` itself.
#[must_use]
pub fn is_session_message(kind: &[u8]) -> bool {
    matches!(kind, [b'0'..=b'5' | b'A'])
}
