//! The table's memory, which may exceed its limits, and how much of the limits is in use.

use super::{SessionInfo, SessionLimits, Sessions, Slot};
use quorate_base::limits::REPLY_CHUNK_BYTES;

/// The slots that one call of [`Sessions::measure`] looks at.
const MEASURED_SLOTS: usize = 64;

/// A search for the session that stores the most replies. It is local, not replicated.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FullestSearch {
    next_slot: usize,
    /// The most chunks of one session, in this pass over the slots and in the last complete one.
    chunks: usize,
    last_chunks: usize,
}

impl Sessions {
    /// The highest limits for which the table has memory.
    pub(in crate::session) fn room(&self) -> SessionLimits {
        self.room
    }

    /// Moves the sessions into a table with this room, unless the table has it already. That
    /// allocates, so the core thread never calls it.
    pub(in crate::session) fn grow(&mut self, room: SessionLimits) {
        if room == self.room {
            return;
        }
        let mut larger = Self::with_room(room);
        larger.use_level(self.store.arena.level, &mut []);
        larger.add_reply_ring(self.store.arena.ring.reply_bytes_max());
        larger.set_limits(self.limits);
        let mut bytes = Vec::new();
        let mut index = self.oldest;
        while let Some(slot) = self.slots.get(index as usize) {
            larger.adopt(self, slot, &mut bytes);
            index = slot.newer;
        }
        larger.store.all_digests = self.store.all_digests;
        core::mem::swap(&mut larger.last_holders, &mut self.last_holders);
        *self = larger;
    }

    /// Copies a session from a table with the same limits. Its replies keep their digests, because an
    /// [omitted](Sessions::omit_replies) one has no bytes to compute that from.
    fn adopt(&mut self, from: &Self, slot: &Slot, bytes: &mut Vec<u8>) {
        let info = slot.info;
        let table = from.table_of(slot.index);
        let inserted = self.insert(SessionInfo { last: info.forgotten_through, ..info });
        inserted.expect("both tables have the same limits");
        let mut open = self.edit_slot(self.newest as usize);
        for command in info.forgotten_through.0 + 1..=info.last.0 {
            let kept = &from.store.pages.starting_at(table, command)[0];
            bytes.resize(kept.length as usize, 0);
            from.copy_reply(kept, bytes);
            open.record(1, info.active, |replies| replies.push_copy(kept, bytes));
        }
        for command in slot.undigested_through() + 1..=info.last.0 {
            open.set_command_digest(command, from.store.command_digest(slot, table, command));
        }
        open.slot.digests_after = slot.digests_after;
        open.slot.omitted_through = slot.omitted_through;
        if let Some(holder) = slot.holder {
            self.set_holder(info.id, holder);
        }
        self.set_order(info.id, slot.order);
    }

    /// Planted bug: copies the table through its image, which needs the bytes of every reply.
    pub(in crate::session) fn copy_through_image(&self) {
        let mut image = Vec::new();
        let copied = self.snapshot(&mut image).and_then(|()| self.clone().restore(&mut &image[..]));
        copied.expect("a table restores what it has written");
    }

    /// Changes the limits within the room. Only an empty table may get lower ones.
    pub(in crate::session) fn set_limits(&mut self, limits: SessionLimits) {
        self.limits = limits;
        self.store.set_limits(&limits);
    }

    /// The bytes that count against `reply_bytes_total`.
    pub(in crate::session) fn reply_bytes(&self) -> usize {
        self.store.arena.charged() * REPLY_CHUNK_BYTES
    }

    /// Whether more than a quarter of `reply_bytes_total` is in use.
    #[inline]
    #[must_use]
    pub fn is_short_of_reply_space(&self) -> bool {
        self.reply_bytes() > self.limits.reply_bytes_total / 4
    }

    /// Whether more than half of `reply_bytes_total` is in use.
    #[must_use]
    pub fn is_very_short_of_reply_space(&self) -> bool {
        self.reply_bytes() > self.limits.reply_bytes_total / 2
    }

    /// The most bytes that [`Sessions::measure`] has lately seen count against one session's
    /// `session_reply_bytes`.
    pub(in crate::session) fn most_reply_bytes(&self) -> usize {
        self.fullest.chunks.max(self.fullest.last_chunks) * REPLY_CHUNK_BYTES
    }

    /// Looks at the next few slots. A pass over all of them at once would delay commands.
    pub fn measure(&mut self) {
        let FullestSearch { next_slot, chunks, last_chunks } = self.fullest;
        let slots = self.slots.iter().skip(next_slot).take(MEASURED_SLOTS);
        let chunks = slots.fold(chunks, |most, slot| most.max(slot.chunks));
        let next_slot = next_slot + MEASURED_SLOTS;
        self.fullest = if next_slot < self.limits.sessions_max {
            FullestSearch { next_slot, chunks, last_chunks }
        } else {
            FullestSearch { last_chunks: chunks, ..FullestSearch::default() }
        };
    }
}
