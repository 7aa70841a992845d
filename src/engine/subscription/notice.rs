//! What Quorate adds to SoupBinTCP. Each addition is a line of text in a debug packet, which other
//! software ignores or logs.

use core::fmt;

use super::history::Claim;
use super::position::from_hex;
use super::soup::{NOT_AUTHORIZED, SESSION_NOT_AVAILABLE};
use quorate_base::frame::lineage::Fingerprint;
use quorate_base::frame::output::StreamName;
use quorate_base::types::Generation;

pub(super) const FINGERPRINT_NOTICE: &str = "fingerprint value=";
/// A client sends this before its login. The server then sends it with the members' output addresses,
/// as words of the form `ID=HOST:PORT`, and again when they change.
pub(super) const MEMBERS_NOTICE: &str = "members ";
/// A client sends this before a login that asks for the schema. The server sends it after the schema.
pub(super) const SCHEMA_NOTICE: &str = "schema";
/// A client sends this with a heartbeat, followed by the number of the first message that it has not read.
pub(super) const READ_NOTICE: &str = "read next=";
/// Precedes the number of the first message that the subscriber has not stored for good.
pub(super) const COMMITTED_NOTICE: &str = "committed next=";
/// A client sends this and a logout to ask for a connection that carries many subscriptions.
pub const TRUNK_NOTICE: &str = "trunk";
/// The code that starts the explanation of a `too-old` notice for a hole that is being filled.
/// Released clients match it, so it is part of the protocol.
const RESTORING: &str = "the node is restoring missing messages";

/// The payload of a debug packet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// From a client, before its login. It replaces the session field, and asks for the next two
    /// notices.
    Subscribe { stream: StreamName, claim: Claim, from_oldest: bool },
    /// From the server, before it accepts a login. `last` is the stream's newest number.
    Accepted { generation: Generation, last: u64 },
    /// From a server whose node is not current, before it accepts a login. Other nodes may have newer
    /// messages.
    NoLeader,
    /// From the server, before it rejects a login or closes a connection.
    Refused(Refusal),
}

/// Why a server does not serve a subscription.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    pub reason: Reason,
    /// An explanation for people.
    pub text: String,
}

/// The part of a [`Refusal`] that a program acts on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The credentials are wrong, or do not allow reading the stream.
    Denied,
    /// The node does not store the requested message.
    TooOld { oldest: u64 },
    /// The subscriber's history may differ from the node's after `last`.
    Cut { last: u64, generation: Generation },
    /// Anything else. Another node or a later attempt may succeed.
    Unavailable,
}

impl Refusal {
    pub fn new(reason: Reason, text: impl Into<String>) -> Self {
        Self { reason, text: text.into() }
    }

    pub fn unavailable(text: impl Into<String>) -> Self {
        Self::new(Reason::Unavailable, text)
    }

    #[must_use]
    pub fn too_old(oldest: u64) -> Self {
        let text = format!("the message is no longer kept; the oldest available is {oldest}");
        Self::new(Reason::TooOld { oldest }, text)
    }

    pub(super) fn restoring(oldest: u64) -> Self {
        Self::new(Reason::TooOld { oldest }, format!("{RESTORING}; the next available is {oldest}"))
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.text.starts_with(RESTORING)
    }

    /// The code in the login rejected packet.
    #[must_use]
    pub fn code(&self) -> u8 {
        if self.reason == Reason::Denied { NOT_AUTHORIZED } else { SESSION_NOT_AVAILABLE }
    }
}

impl Notice {
    /// Returns `None` for any other debug text. Unknown `key=value` words are ignored.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let line = str::from_utf8(bytes).ok()?;
        let (head, text) = line.split_once(": ").unwrap_or((line, ""));
        let value =
            |key: &str| head.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='));
        let number = |key: &str| value(key)?.parse::<u64>().ok();
        let generation = || parse_generation(value("generation")?);
        let refused = |reason| Self::Refused(Refusal::new(reason, text));
        Some(match head.split(' ').next()? {
            "subscribe" => Self::Subscribe {
                stream: StreamName::parse_subscribed(value("stream")?.as_bytes()).ok()?,
                claim: match value("generation") {
                    None => Claim::Unstated,
                    Some("current") => Claim::Current,
                    Some(_) => Claim::Generation(generation()?),
                },
                from_oldest: value("from") == Some("oldest"),
            },
            "accepted" => Self::Accepted { generation: generation()?, last: number("last")? },
            "no-leader" => Self::NoLeader,
            "denied" => refused(Reason::Denied),
            "too-old" => refused(Reason::TooOld { oldest: number("oldest")? }),
            "cut" => refused(Reason::Cut { last: number("last")?, generation: generation()? }),
            "unavailable" => refused(Reason::Unavailable),
            _ => return None,
        })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subscribe { stream, claim, from_oldest } => {
                write!(f, "subscribe stream={stream}")?;
                match claim {
                    Claim::Current => f.write_str(" generation=current")?,
                    Claim::Generation(generation) => write!(f, " generation={generation}")?,
                    Claim::Unstated | Claim::Tag(_) => {}
                }
                f.write_str(if *from_oldest { " from=oldest" } else { "" })
            }
            Self::Accepted { generation, last } => {
                write!(f, "accepted generation={generation} last={last}")
            }
            Self::NoLeader => f.write_str("no-leader"),
            Self::Refused(Refusal { reason, text }) => match reason {
                Reason::Denied => write!(f, "denied: {text}"),
                Reason::TooOld { oldest } => write!(f, "too-old oldest={oldest}: {text}"),
                Reason::Cut { last, generation } => {
                    write!(f, "cut last={last} generation={generation}: {text}")
                }
                Reason::Unavailable => write!(f, "unavailable: {text}"),
            },
        }
    }
}

/// The notice with the fingerprint of the messages before the start. A client sends it before its
/// login. A server that understands it answers likewise, and starts each message with its fingerprint.
pub(super) fn fingerprint_notice(fingerprint: Fingerprint) -> String {
    format!("{FINGERPRINT_NOTICE}{}", hex::encode(fingerprint.to_bytes()))
}

/// The inverse of [`fingerprint_notice`]. Further words are ignored.
pub(super) fn parse_fingerprint(bytes: &[u8]) -> Option<Fingerprint> {
    let words = str::from_utf8(bytes).ok()?.strip_prefix(FINGERPRINT_NOTICE)?;
    from_hex(words.split(' ').next()?).map(Fingerprint::from_bytes)
}

/// Parses a generation as it is displayed, such as `1.9f03c2aa`.
#[must_use]
pub fn parse_generation(text: &str) -> Option<Generation> {
    let (counter, random) = text.split_once('.')?;
    let random = u32::from_str_radix(random, 16).ok()?;
    Some(Generation { counter: counter.parse().ok()?, random })
}
