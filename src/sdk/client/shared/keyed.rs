//! Sends a command with its idempotency key, and unpacks the result.

use std::task::{Poll, ready};

use ring::digest::{SHA256, digest};
use zerocopy::IntoBytes;

use super::carrier::{Carrier, LineId};
use super::operation::{Ended, Operation, Response};
use super::pending::ClientError;
use quorate_base::frame::keyed::{KeyHash, KeyItem};
use quorate_base::types::{ClientSequence, Sequence, Timestamp};
use quorate_client::{Answer, Outcome, Refusal, Request};
use quorate_machine::service::schema::{KEYS_ANSWER, KEYS_QUERY};
use quorate_machine::service::{Rejection, batch_items};

pub(super) fn hash(key: &[u8]) -> KeyHash {
    *digest(&SHA256, key).as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// Holds back a session's first keyed command until the leader has confirmed that it keeps keys. Otherwise the
/// service would take the key for a command.
#[derive(Default)]
pub(super) struct KeyGate {
    asked: Option<Request>,
    has_keys: Option<bool>,
}

impl KeyGate {
    /// A refusal counts only once, because an operator may finalize the upgrade at any time.
    pub(super) fn has_keys(&mut self, carrier: &mut dyn Carrier, line: LineId) -> Poll<bool> {
        if self.asked.is_none() && self.has_keys.is_none() {
            match carrier.query(line, KEYS_QUERY) {
                Err(Refusal::TooLong { .. }) => return Poll::Ready(false),
                sent => self.asked = sent.ok(),
            }
        }
        let has_keys = ready!(self.has_keys.map_or(Poll::Pending, Poll::Ready));
        self.has_keys = has_keys.then_some(true);
        Poll::Ready(has_keys)
    }

    pub(super) fn hear(&mut self, answer: &Answer<'_>) {
        if self.asked.take_if(|asked| *asked == answer.request).is_some() {
            let is_lost = matches!(answer.outcome, Outcome::Forgotten | Outcome::Unknown);
            self.has_keys = (!is_lost).then(|| answer.reply == KEYS_ANSWER);
        }
    }
}

/// The deadline travels with the key, because a repeat gets the stored result even after it.
pub(super) fn send(
    carrier: &mut dyn Carrier,
    line: LineId,
    operation: &Operation,
    key: KeyHash,
    deadline: Option<Timestamp>,
) -> Result<ClientSequence, Refusal> {
    let item = KeyItem::new(key, deadline.map_or(0, |deadline| deadline.0.max(1)));
    let commands = match operation {
        Operation::Command(command) => std::slice::from_ref(command),
        Operation::Batch(commands) => commands,
        _ => &[],
    };
    let items: Vec<_> = commands.iter().map(Vec::as_slice).chain([item.as_bytes()]).collect();
    carrier.send_batch(line, &items, None)
}

/// What a keyed request consists of.
#[derive(Clone, Copy)]
pub(super) enum Keyed {
    Command,
    Batch,
}

impl Keyed {
    /// Gives a result the form that it has without a key. A repeat gets the entry of the first command.
    pub(super) fn unpack(self, result: Ended) -> Ended {
        if let Err(ClientError::Rejected(Rejection::APPLIED_EARLIER, payload)) = &result {
            let sequence = payload.first_chunk().copied().map_or(0, u64::from_le_bytes);
            return Err(ClientError::AppliedEarlier(Sequence(sequence)));
        }
        let response = result?;
        let (replies, sequence) = match KeyItem::split(&response.bytes) {
            Some((replies, item)) => (replies, Sequence(item.word.get())),
            None => (&response.bytes[..], response.sequence),
        };
        let bytes = match self {
            Self::Command => batch_items(replies).flatten().next().unwrap_or_default().to_vec(),
            Self::Batch => replies.to_vec(),
        };
        Ok(Response { bytes, sequence, ..response })
    }
}
