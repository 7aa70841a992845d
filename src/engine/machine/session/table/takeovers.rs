//! What the table keeps from feature level 5 on, so that one client can take over from another: each
//! session's holder, and the digests of its recent commands.
//!
//! In a snapshot, for each session in the order of their ids, and little-endian:
//!
//! ```text
//! holder's client u64 (0: none) | holder's epoch u64 | count u64 | digests of the last `count` commands, u32 each
//! ```
//!
//! A hash of all that follows, because the digests are not part of the state hash.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use super::kept::HISTORY_COMMANDS;
use super::{Sessions, Slot};
use crate::service::hash::Fingerprint;
use crate::service::image::{ImageError, read_words, require, write_words};
use quorate_base::frame::holder::Holder;
use quorate_base::types::{ClientSequence, SessionId};

/// How many ended sessions [`LastHolders`] keeps.
const ENDED_MAX: usize = 4096;

/// The last holders of the most recent sessions that ended after a takeover. A replaced client that
/// heard only of an expiry would open a new session, which no takeover has fenced. Snapshots do not
/// store this, so a node knows only the sessions whose end it has applied since it started.
#[derive(Clone, Debug)]
pub(super) struct LastHolders(VecDeque<Ended>);

#[derive(Clone, Copy, Debug)]
struct Ended {
    session: SessionId,
    nonce: u64,
    holder: Holder,
}

impl LastHolders {
    pub(super) fn new() -> Self {
        Self(VecDeque::with_capacity(ENDED_MAX))
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Takes the slot of a session that is ending.
    pub(super) fn remember(&mut self, slot: &Slot) {
        let Some(holder) = slot.holder else { return };
        if self.0.len() == ENDED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Ended { session: slot.info.id, nonce: slot.info.nonce, holder });
    }
}

impl Slot {
    /// The last command whose digest is not known.
    pub(super) fn undigested_through(&self) -> u64 {
        self.digests_after.max(self.info.forgotten_through.0.saturating_sub(HISTORY_COMMANDS))
    }

    /// Its part of [`Sessions::holders_hash`].
    pub(super) fn holder_digest(&self) -> u64 {
        self.holder.map_or(0, |holder| {
            Fingerprint::new(self.info.id.0).pair(holder.client, holder.epoch).finish()
        })
    }
}

impl Sessions {
    /// The client that took the session over last, if any has.
    #[must_use]
    pub fn holder(&self, session: SessionId) -> Option<Holder> {
        self.slots[self.by_id.get(session.0)? as usize].holder
    }

    /// As [`Sessions::holder`], for a caller that knows the session's nonce. The session may have
    /// ended recently.
    #[must_use]
    pub fn last_holder(&self, session: SessionId, nonce: u64) -> Option<Holder> {
        if let Some(info) = self.info(session) {
            return self.holder(session).filter(|_| info.nonce == nonce);
        }
        let mut ended = self.last_holders.0.iter().rev();
        ended.find(|it| it.session == session && it.nonce == nonce).map(|it| it.holder)
    }

    /// The last holder of the latest session with this nonce that has ended recently.
    #[must_use]
    pub fn former_holder(&self, nonce: u64) -> Option<Holder> {
        self.last_holders.0.iter().rev().find(|it| it.nonce == nonce).map(|it| it.holder)
    }

    /// Records a takeover. Returns the session's nonce, or `None` if the session is not open.
    pub(in crate::session) fn set_holder(
        &mut self,
        session: SessionId,
        holder: Holder,
    ) -> Option<u64> {
        let slot = &mut self.slots[self.by_id.get(session.0)? as usize];
        let others = self.holders_sum.wrapping_sub(slot.holder_digest());
        slot.holder = Some(holder);
        self.holders_sum = others.wrapping_add(slot.holder_digest());
        Some(slot.info.nonce)
    }

    /// A hash of all holders and strict orders. It is 0 if there are none.
    pub(in crate::session) fn holders_hash(&self) -> u64 {
        self.holders_sum
    }

    /// The digest of an applied command, if it is still known.
    #[must_use]
    pub fn digest_of(&self, session: SessionId, command: ClientSequence) -> Option<u32> {
        let index = self.by_id.get(session.0)?;
        let slot = &self.slots[index as usize];
        (slot.undigested_through() < command.0 && command <= slot.info.last)
            .then(|| self.store.command_digest(slot, self.table_of(index), command.0))
    }

    /// Sets the digest of the command that [`Sessions::record`] has just recorded.
    pub(in crate::session) fn set_digest(
        &mut self,
        session: SessionId,
        command: ClientSequence,
        digest: u32,
    ) {
        if let Some(mut open) = self.edit(session) {
            open.set_command_digest(command.0, digest);
        }
    }

    /// Switches to feature level 5. Earlier snapshots have no digests, so not every node knows those
    /// of the commands so far.
    pub(in crate::session) fn start_digests(&mut self) {
        for slot in &mut self.slots {
            slot.digests_after = slot.info.last.0;
        }
    }

    /// Marks the digests of a session's commands so far as unknown.
    pub(in crate::session) fn forget_digests(&mut self, session: SessionId) {
        if let Some(open) = self.edit(session) {
            open.slot.digests_after = open.slot.info.last.0;
        }
    }

    pub(in crate::session) fn snapshot_takeovers(&self, writer: &mut dyn Write) -> io::Result<()> {
        let (mut hash, mut bytes) = (Fingerprint::new(0x7A4E), Vec::new());
        let mut index = self.oldest;
        while let Some(slot) = self.slots.get(index as usize) {
            let Holder { client, epoch } = slot.holder.unwrap_or(Holder { client: 0, epoch: 0 });
            let (before, last) = (slot.undigested_through(), slot.info.last.0);
            bytes.clear();
            for command in before + 1..=last {
                let digest = self.store.command_digest(slot, self.table_of(index), command);
                bytes.extend_from_slice(&digest.to_le_bytes());
            }
            write_words(writer, &[client, epoch, last - before])?;
            writer.write_all(&bytes)?;
            (hash, index) = (hash.pair(client, epoch).bytes(&bytes), slot.newer);
        }
        write_words(writer, &[hash.finish()])
    }

    /// Reads what [`Sessions::snapshot_takeovers`] wrote, after the table has been restored.
    pub(in crate::session) fn restore_takeovers(
        &mut self,
        reader: &mut dyn Read,
    ) -> io::Result<()> {
        let (mut hash, mut bytes) = (Fingerprint::new(0x7A4E), Vec::new());
        let mut index = self.oldest as usize;
        while let Some(slot) = self.slots.get(index) {
            let (info, newer) = (slot.info, slot.newer);
            let [client, epoch, count] = read_words(reader)?;
            require(count <= info.last.0 - slot.undigested_through(), "digest count", count)?;
            bytes.resize(count as usize * size_of::<u32>(), 0);
            reader.read_exact(&mut bytes)?;
            let mut open = self.edit_slot(index);
            open.slot.digests_after = info.last.0 - count;
            for (command, digest) in
                (info.last.0 - count + 1..=info.last.0).zip(bytes.as_chunks().0)
            {
                open.set_command_digest(command, u32::from_le_bytes(*digest));
            }
            if client != 0 {
                self.set_holder(info.id, Holder { client, epoch });
            }
            (hash, index) = (hash.pair(client, epoch).bytes(&bytes), newer as usize);
        }
        let ([found], computed) = (read_words(reader)?, hash.finish());
        if found == computed { Ok(()) } else { Err(ImageError::Hash { found, computed }.into()) }
    }
}
