//! Mixed runs: commands of several sessions that share a frame, from feature level 5.
//!
//! A mixed run has the layout of any run, with three differences:
//!
//! * Its `version` is [`MIXED_RUN_VERSION`](crate::frame::MIXED_RUN_VERSION), so older readers
//!   refuse it.
//! * The prefix at the start of its payload is zero. No session has that number.
//! * Each item is a command's whole payload: its own prefix, and then its bytes.
//!
//! The first two commands are of different sessions. So a reader that gets the commands one by one
//! can tell how they were stored, and compute the checksum.

use zerocopy::IntoBytes;

use super::{Items, LENGTH_BYTES};
use crate::frame::payload::CommandPrefix;
use crate::limits::{COMMAND_PREFIX_BYTES, RUN_BYTES_MAX, RUN_COMMANDS_MAX};
use crate::types::SessionId;

/// The bytes that a mixed run stores before each command.
const ITEM_HEAD_BYTES: usize = LENGTH_BYTES + COMMAND_PREFIX_BYTES;
/// Where the first command's prefix starts in the payload.
const FIRST_PREFIX: usize = COMMAND_PREFIX_BYTES + LENGTH_BYTES;

/// Whether `payload` is a mixed run of exactly `commands` commands.
pub(super) fn is_well_formed(payload: &[u8], commands: u64) -> bool {
    let Some((zeros, rest)) = payload.split_first_chunk::<COMMAND_PREFIX_BYTES>() else {
        return false;
    };
    let (mut items, mut found) = (Items(rest), 0);
    // The session is the first field of a prefix.
    let mut sessions = items.clone().map(<[u8]>::first_chunk::<8>);
    if *zeros != [0; COMMAND_PREFIX_BYTES]
        || rest.len() > RUN_BYTES_MAX
        || sessions.next() == sessions.next()
    {
        return false;
    }
    for item in items.by_ref() {
        if item.len() < COMMAND_PREFIX_BYTES {
            return false;
        }
        found += 1;
    }
    found == commands && items.0.is_empty()
}

/// The session of each command in the payload of a mixed run.
#[inline]
pub fn sessions(payload: &[u8]) -> impl Iterator<Item = SessionId> {
    Items(payload.get(COMMAND_PREFIX_BYTES..).unwrap_or_default())
        .map_while(|item| Some(SessionId(u64::from_le_bytes(*item.first_chunk()?))))
}

/// Builds the payload of a mixed run.
#[derive(Debug)]
pub struct Mixer {
    payload: Box<[u8]>,
    end: usize,
    count: usize,
    first_session: u64,
}

impl Mixer {
    /// `bytes_max` limits the lengths, prefixes and commands of one run.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let payload = vec![0; COMMAND_PREFIX_BYTES + bytes_max.min(RUN_BYTES_MAX)].into();
        Self { payload, end: COMMAND_PREFIX_BYTES, count: 0, first_session: 0 }
    }

    /// The size of the longest payload that it builds.
    #[must_use]
    pub fn payload_bytes_max(&self) -> usize {
        self.payload.len()
    }

    /// The number of commands so far.
    #[inline]
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether there is room for one more command of `bytes`.
    #[inline]
    #[must_use]
    pub fn has_room(&self, bytes: usize) -> bool {
        self.count < RUN_COMMANDS_MAX && self.end + ITEM_HEAD_BYTES + bytes <= self.payload.len()
    }

    /// Adds a command of `bytes`, and returns the place to which the caller must copy it. Returns
    /// `None` if the command cannot join this run.
    #[inline]
    pub fn push(&mut self, prefix: &CommandPrefix, bytes: usize) -> Option<&mut [u8]> {
        let session = prefix.session.get();
        if !self.has_room(bytes) || (self.count == 1 && session == self.first_session) {
            return None;
        }
        if self.count == 0 {
            self.first_session = session;
        }
        let item = &mut self.payload[self.end..][..ITEM_HEAD_BYTES + bytes];
        (self.end, self.count) = (self.end + item.len(), self.count + 1);
        let (head, command) = item.split_at_mut(ITEM_HEAD_BYTES);
        let length = (COMMAND_PREFIX_BYTES + bytes) as u32;
        head[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        head[LENGTH_BYTES..].copy_from_slice(prefix.as_bytes());
        Some(command)
    }

    /// Ends the run. Returns its number of commands after the first, and its payload. A single
    /// command is no run, and gets the payload of an ordinary frame.
    pub fn finish(&mut self) -> Option<(u8, &[u8])> {
        let further = core::mem::take(&mut self.count).checked_sub(1)?;
        let end = core::mem::replace(&mut self.end, COMMAND_PREFIX_BYTES);
        Some((further as u8, &self.payload[if further == 0 { FIRST_PREFIX } else { 0 }..end]))
    }
}

#[cfg(any(test, feature = "rigs"))]
pub mod rig;
#[cfg(test)]
mod tests;
