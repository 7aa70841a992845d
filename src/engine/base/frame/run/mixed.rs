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

/// Builds the payload of a mixed run in place. A single command is no run, and gets the payload of an ordinary frame.
#[derive(Debug)]
pub struct Mixer<'a> {
    payload: &'a mut [u8],
    /// The end of the commands, in the layout of a run.
    end: usize,
    count: usize,
    first_session: u64,
}

impl<'a> Mixer<'a> {
    /// Starts a payload at the start of `room`. `bytes_max` limits the lengths, prefixes and commands.
    #[inline]
    #[must_use]
    pub fn new(room: &'a mut [u8], bytes_max: usize) -> Self {
        let length = room.len().min(COMMAND_PREFIX_BYTES + bytes_max.min(RUN_BYTES_MAX));
        Self { payload: &mut room[..length], end: COMMAND_PREFIX_BYTES, count: 0, first_session: 0 }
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
        let length = COMMAND_PREFIX_BYTES + bytes;
        let mut start = 0;
        if self.count == 0 {
            self.first_session = session;
        } else {
            if self.count == 1 {
                self.become_run();
            }
            start = self.end + LENGTH_BYTES;
            self.payload[self.end..start].copy_from_slice(&(length as u32).to_le_bytes());
        }
        self.end += LENGTH_BYTES + length;
        self.count += 1;
        let (head, command) = self.payload[start..][..length].split_at_mut(COMMAND_PREFIX_BYTES);
        head.copy_from_slice(prefix.as_bytes());
        Some(command)
    }
    /// Returns the number of commands after the first, and the size of the payload. `None` without a command.
    #[inline]
    #[must_use]
    pub fn finish(self) -> Option<(u8, usize)> {
        let further = self.count.checked_sub(1)?;
        Some((further as u8, if further == 0 { self.end - FIRST_PREFIX } else { self.end }))
    }

    /// Moves the first command to its place in a run.
    fn become_run(&mut self) {
        let length = self.end - FIRST_PREFIX;
        self.payload.copy_within(..length, FIRST_PREFIX);
        self.payload[..COMMAND_PREFIX_BYTES].fill(0);
        self.payload[COMMAND_PREFIX_BYTES..FIRST_PREFIX]
            .copy_from_slice(&(length as u32).to_le_bytes());
    }
}

#[cfg(any(test, feature = "rigs"))]
pub mod rig;
#[cfg(test)]
mod tests;
