//! Session names, and the rule that decides where a subscription may start.
//!
//! A forced recovery can discard the end of a stream, whose numbers the next generation then uses
//! for other messages. So a subscriber states in which generation it read the earlier messages.
//! `resume` refines this rule with what feature level 4 records.

use super::notice::{Reason, Refusal};
use super::soup::SESSION_BYTES;
use quorate_base::frame::lineage::{TAG_BASE, derived_tag};
use quorate_base::frame::output::StreamName;
use quorate_base::types::Generation;

/// The part of a session name that holds the stream's name. The rest is the generation's tag.
pub(super) const NAME_BYTES: usize = SESSION_BYTES - 2;
const PADDING: u8 = b':';
const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
/// Replaces the `@` of a session name that would otherwise also be the name of a stream.
pub(super) const PRIVATE_SESSION: u8 = b'+';
/// The session name of the subscriber's own private stream.
pub const OWN_STREAM: &[u8] = b"@";

/// What a node reports as its generation until it has applied the entry that enables streams.
pub const NOT_STARTED: Generation = Generation { counter: 0, random: 0 };

/// The generation in which a subscriber read the messages before the one that it requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Claim {
    /// Possibly any, so the earliest cut applies.
    Unstated,
    /// The server's generation, whichever that is.
    Current,
    Generation(Generation),
    /// The end of a session name.
    Tag([u8; 2]),
}

/// Where a subscription starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Start {
    /// At the message with this number. Streams are numbered from 1, and 0 means [`Start::New`].
    At(u64),
    /// At the oldest message that the first node to answer still stores, after any gap that
    /// retention has left. A node that is restoring older messages refuses.
    Oldest,
    /// At the next message that is published.
    New,
}

/// What a node has of one stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    pub stream: StreamName,
    pub generation: Generation,
    pub oldest: u64,
    /// The number of the next message to be published.
    pub next: u64,
    /// Each earlier generation, oldest first, with the last message that survived it.
    pub cuts: Vec<(Generation, u64)>,
}

/// Why a subscription cannot start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NoStart {
    Refused(Refusal),
    /// The node may only be lagging, so the server waits a while before it refuses.
    NotYet(Refusal),
}

impl From<Refusal> for NoStart {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl History {
    /// The last message that a subscriber with this claim may have read, or `None` if this node
    /// does not know the generation.
    #[must_use]
    pub fn last_valid(&self, claim: Claim) -> Option<u64> {
        let current = (self.generation, u64::MAX);
        let mut known = self.cuts.iter().copied().chain([current]);
        let found = match claim {
            // The first cut is unknown if it was forgotten, or if it discarded the entry that enabled streams.
            Claim::Unstated => known.next().filter(|(oldest, _)| oldest.counter <= 1),
            Claim::Current => Some(current),
            Claim::Generation(claimed) => known.rfind(|&(generation, _)| generation == claimed),
            Claim::Tag(claimed) => known.rfind(|&(generation, _)| tag(generation) == claimed),
        };
        found.map(|(_, last)| last)
    }

    /// Returns the number of the first message to send.
    ///
    /// # Errors
    /// The message is deleted or not yet published, or does not follow what the subscriber has read.
    pub fn resolve(&self, start: Start, claim: Claim) -> Result<u64, NoStart> {
        let generation = self.generation;
        let not_yet = |text: String| Err(NoStart::NotYet(Refusal::unavailable(text)));
        if generation == NOT_STARTED {
            let text = "streams have not started: the node is new, or a member needs an upgrade";
            return not_yet(text.to_owned());
        }
        let number = match start {
            Start::Oldest => return Ok(self.oldest),
            Start::New | Start::At(0) => return Ok(self.next),
            Start::At(number) => number,
        };
        let is_newer = match claim {
            Claim::Generation(claimed) => claimed.counter > generation.counter,
            Claim::Tag([counter, _]) => {
                let following =
                    Generation { counter: generation.counter.wrapping_add(1), random: 0 };
                counter == tag(following)[0]
            }
            Claim::Unstated | Claim::Current => false,
        };
        if is_newer {
            return not_yet(format!("the node is still in generation {generation}"));
        }
        let valid = self.last_valid(claim);
        let last = valid.unwrap_or(0);
        if number - 1 > last {
            let session = session_name(self.stream, generation);
            let session = String::from_utf8_lossy(&session);
            let cause = match valid {
                Some(_) => format!("a forced recovery cut the stream after message {last}"),
                None if claim == Claim::Unstated => {
                    "after a forced recovery, a resume must state its generation or session"
                        .to_owned()
                }
                None => "the session's generation is not in this node's history".to_owned(),
            };
            let text = format!("{cause}; the current session is {session}");
            return Err(NoStart::Refused(Refusal::new(Reason::Cut { last, generation }, text)));
        }
        if number < self.oldest {
            return Err(NoStart::Refused(Refusal::too_old(self.oldest)));
        }
        if number > self.next {
            let next = self.next;
            return not_yet(format!("message {number} is past the end; the next one is {next}"));
        }
        Ok(number)
    }
}

/// The session name of a stream in a generation, such as `trades::1k`. A private stream whose name
/// does not fit is [`OWN_STREAM`].
#[must_use]
pub fn session_name(stream: StreamName, generation: Generation) -> [u8; SESSION_BYTES] {
    let name = stream.as_str().as_bytes();
    let name = if name.len() <= NAME_BYTES { name } else { OWN_STREAM };
    let mut session = [PADDING; SESSION_BYTES];
    session[..name.len()].copy_from_slice(name);
    session[NAME_BYTES..].copy_from_slice(&tag(generation));
    session
}

/// Splits a session field into a stream's name in lower case, and a claim. Only a full field has
/// a tag.
#[must_use]
pub fn split_session(session: &[u8]) -> (Vec<u8>, Claim) {
    let mut name = session.to_ascii_lowercase();
    let [_, _, _, _, _, _, _, _, first, second] = name[..] else { return (name, Claim::Unstated) };
    name.truncate(NAME_BYTES);
    name.retain(|&byte| byte != PADDING);
    if let [sign @ PRIVATE_SESSION, _, ..] = &mut name[..] {
        *sign = b'@';
    }
    (name, Claim::Tag([first, second]))
}

/// The counter makes 36 successive generations distinct. The second part of a forced one encodes the
/// node's id, so recoveries on different nodes have different tags even if their counters are equal.
fn tag(generation: Generation) -> [u8; 2] {
    tag_digits(derived_tag(generation))
}

pub(super) fn tag_digits(tag: u64) -> [u8; 2] {
    [tag / TAG_BASE, tag].map(|part| DIGITS[(part % TAG_BASE) as usize])
}
