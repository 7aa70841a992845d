//! Which replies the table keeps, and how a session's replies are added, read and dropped.

use core::ops::Range;

use super::{SessionLimits, Sessions, Slot};
use crate::session::pages::{PAGE_REPLIES, Pages, pages_for};
use crate::session::replies::{Answer, Arena, Kept, chunks_of};
use crate::session::reply_ring::ReplyRing;
use quorate_base::frame::levels::Capability;
use quorate_base::limits::{
    PIPELINE_MAX, REPLY_BYTES_MAX, REPLY_CHUNK_BYTES, SESSION_IN_FLIGHT_MAX,
};
use quorate_base::types::{ClientSequence, Sequence, SessionId, Timestamp};

/// A session keeps the digests of this many commands before its oldest stored reply.
pub(super) const HISTORY_COMMANDS: u64 = 1024;

impl SessionLimits {
    /// While the table keeps fewer replies than this, a session may keep more than `in_flight_max`.
    /// Short replies of deep pipelines thus take at most half of the reply space.
    pub(super) fn deep_replies(&self) -> usize {
        if self.in_flight_max < SESSION_IN_FLIGHT_MAX {
            0
        } else {
            self.reply_bytes_total / REPLY_CHUNK_BYTES / 2
        }
    }

    /// The length of a session's page table.
    pub(super) fn table_length(&self) -> usize {
        pages_for(if self.deep_replies() > 0 { PIPELINE_MAX } else { self.in_flight_max })
            .next_power_of_two()
    }
}

/// The replies of all sessions.
#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) pages: Pages,
    pub(super) arena: Arena,
    /// For each slot, a ring with the command digests of the pages that it has given back.
    history: Box<[u32]>,
    count: u64,
    /// [`SessionLimits::deep_replies`] from feature level 4, and 0 below it.
    deep_replies: u64,
    in_flight_max: u64,
    session_chunks: usize,
    /// The wrapping sum of the digests of all replies ever recorded here: local, not replicated.
    pub(super) all_digests: u64,
}

impl Store {
    pub(super) fn new(limits: &SessionLimits) -> Self {
        let pages = limits.sessions_max * pages_for(limits.in_flight_max)
            + pages_for(limits.deep_replies());
        Self {
            pages: Pages::new(pages),
            arena: Arena::new(limits.reply_bytes_total),
            history: vec![0; limits.sessions_max * HISTORY_COMMANDS as usize].into(),
            count: 0,
            deep_replies: 0,
            in_flight_max: limits.in_flight_max as u64,
            session_chunks: limits.session_reply_bytes / REPLY_CHUNK_BYTES,
            all_digests: 0,
        }
    }

    /// Changes the limits, which must be within those that the store was created with.
    pub(super) fn set_limits(&mut self, limits: &SessionLimits) {
        self.arena.set_limit(limits.reply_bytes_total);
        self.deep_replies = if Capability::DeepReplies.is_enabled_at(self.arena.level) {
            limits.deep_replies() as u64
        } else {
            0
        };
        self.in_flight_max = limits.in_flight_max as u64;
        self.session_chunks = limits.session_reply_bytes / REPLY_CHUNK_BYTES;
    }

    pub(super) fn clear(&mut self) {
        self.pages.clear();
        self.arena.clear();
        self.count = 0;
    }

    /// The digest of a command that is recent enough to have one.
    pub(super) fn command_digest(&self, slot: &Slot, table: &[u32], command: u64) -> u32 {
        if slot.has_page_of(command) {
            self.pages.starting_at(table, command)[0].command
        } else {
            self.history[slot.place_in_history(command)]
        }
    }

    /// Gives back the page of `command`, and keeps its command digests.
    #[inline(never)]
    fn retire_page(&mut self, slot: &Slot, table: &[u32], command: u64) {
        const COUNT: usize = PAGE_REPLIES as usize;
        let first = command - command % PAGE_REPLIES;
        let history = &mut self.history[slot.place_in_history(first)..][..COUNT];
        for (digest, kept) in history.iter_mut().zip(&self.pages.starting_at(table, first)[..COUNT])
        {
            *digest = kept.command;
        }
        self.pages.give_back(table, command);
    }

    /// At least how many more replies the session may keep before its oldest must make room.
    #[inline(always)]
    fn spare_replies(&self, slot: &Slot) -> u64 {
        let kept = slot.info.last.0.wrapping_sub(slot.info.forgotten_through.0);
        if kept < self.in_flight_max {
            return self.in_flight_max - kept;
        }
        self.deep_replies.saturating_sub(self.count).min(PIPELINE_MAX as u64 - kept)
    }

    #[inline(always)]
    fn spare_chunks(&self, slot: &Slot) -> usize {
        self.arena.free.min(self.session_chunks.wrapping_sub(slot.chunks))
    }

    pub(super) fn fits(&self, slot: &Slot, table: &[u32], length: usize) -> bool {
        let oldest = &self.pages.starting_at(table, slot.info.forgotten_through.0 + 1)[0];
        let dropped = if self.spare_replies(slot) == 0 { oldest.chunks() } else { 0 };
        length <= REPLY_BYTES_MAX && chunks_of(length) <= self.spare_chunks(slot) + dropped
    }
}

impl Slot {
    /// Whether the page of an applied command has not been given back yet.
    fn has_page_of(&self, command: u64) -> bool {
        command / PAGE_REPLIES >= (self.info.forgotten_through.0 + 1) / PAGE_REPLIES
    }

    #[inline(always)]
    fn place_in_history(&self, command: u64) -> usize {
        (u64::from(self.index) * HISTORY_COMMANDS + command % HISTORY_COMMANDS) as usize
    }
}

/// Keeps a session's next replies. The table's totals are updated once, afterwards.
pub(in crate::session) struct Recorder<'a> {
    places: core::slice::IterMut<'a, Kept>,
    /// The page that holds `places`.
    page: u32,
    arena: &'a mut Arena,
    omitted_through: &'a u64,
    spare_chunks: usize,
    digests: u64,
}

impl<'a> Recorder<'a> {
    #[inline(always)]
    pub(in crate::session) fn is_full(&self) -> bool {
        self.places.len() == 0
    }

    /// The size of the longest reply for which there is space.
    #[inline(always)]
    pub(in crate::session) fn spare_bytes(&self) -> usize {
        self.spare_chunks.wrapping_mul(REPLY_CHUNK_BYTES)
    }
    /// Where the service writes the next reply.
    #[inline(always)]
    pub(in crate::session) fn next_place(&mut self) -> &mut [u8] {
        self.arena.ring.next_place()
    }
    /// Keeps the first `length` bytes of that place, for which there is space, as the next reply.
    #[inline(always)]
    pub(in crate::session) fn push_written(
        &mut self,
        command: ClientSequence,
        sequence: Sequence,
        command_digest: u32,
        answer: Answer,
        length: usize,
    ) {
        let kept = self.describe(sequence, command_digest, answer, length);
        let descriptor = Pages::number(self.page, command.0);
        let digest = self.arena.keep_written(kept, descriptor, command.0, *self.omitted_through);
        self.digests = self.digests.wrapping_add(digest);
    }
    /// Keeps a copy of `bytes`, for which there is space, as the next reply.
    pub(in crate::session) fn push(
        &mut self,
        command: ClientSequence,
        sequence: Sequence,
        answer: Answer,
        bytes: &[u8],
    ) {
        let kept = self.describe(sequence, 0, answer, bytes.len());
        self.digests = self.digests.wrapping_add(self.arena.keep(kept, command.0, bytes));
    }
    /// Keeps a reply of another table, with its digests. `bytes` is a copy of it.
    pub(super) fn push_copy(&mut self, original: &Kept, bytes: &[u8]) {
        let kept = self.places.next().expect("the recorder is not full");
        *kept = *original;
        self.spare_chunks -= kept.chunks();
        self.arena.store_copy(kept, bytes);
        self.digests = self.digests.wrapping_add(kept.digest);
    }

    #[inline(always)]
    fn describe(
        &mut self,
        sequence: Sequence,
        command_digest: u32,
        answer: Answer,
        length: usize,
    ) -> &'a mut Kept {
        let kept = self.places.next().expect("the recorder is not full");
        kept.sequence = sequence.0;
        kept.answer = answer.to_u32();
        kept.length = length as u32;
        kept.command = command_digest;
        self.spare_chunks -= chunks_of(length);
        kept
    }
}

/// One open session with its replies, borrowed from the table so that a run looks it up once.
#[derive(Debug)]
pub(in crate::session) struct OpenSession<'a> {
    pub(super) slot: &'a mut Slot,
    pub(super) table: &'a mut [u32],
    pub(super) store: &'a mut Store,
}

impl OpenSession<'_> {
    /// Whether `command` is the session's next one.
    #[inline(always)]
    pub(in crate::session) fn expects(&self, command: ClientSequence) -> bool {
        command.0 == self.slot.info.last.0.saturating_add(1)
    }

    /// Drops the replies through `command`, as far as there are any.
    #[inline(always)]
    pub(in crate::session) fn forget_through(&mut self, command: ClientSequence) {
        let Self { slot, table, store } = self;
        let through = command.min(slot.info.last).0;
        // If all replies go and none has chunks to free, the session's totals say all that is needed.
        let at_once =
            through == slot.info.last.0 && slot.long_through <= slot.info.forgotten_through.0;
        if at_once {
            store.arena.free = store.arena.free.wrapping_add(slot.chunks);
            (slot.chunks, slot.replies_sum) = (0, 0);
        }
        while slot.info.forgotten_through.0 < through {
            let before = slot.info.forgotten_through.0;
            let in_page = (PAGE_REPLIES - (before + 1) % PAGE_REPLIES) as usize;
            let count = in_page.min((through - before) as usize);
            if !at_once {
                let page = store.pages.starting_at(table, before + 1);
                let (chunks, digests) = store.arena.release(&page[..count]);
                slot.chunks = slot.chunks.wrapping_sub(chunks);
                slot.replies_sum = slot.replies_sum.wrapping_sub(digests);
            }
            slot.info.forgotten_through.0 = before.wrapping_add(count as u64);
            store.count = store.count.wrapping_sub(count as u64);
            if count == in_page {
                store.retire_page(slot, table, before + 1);
            }
        }
    }

    /// Restores what [`Store::command_digest`] returns.
    pub(super) fn set_command_digest(&mut self, command: u64, digest: u32) {
        if self.slot.has_page_of(command) {
            self.store.pages.starting_at_mut(self.table, command)[0].command = digest;
        } else {
            self.store.history[self.slot.place_in_history(command)] = digest;
        }
    }

    /// Drops the oldest reply if the next one needs its place. Returns how many can be kept now, at least.
    #[inline(always)]
    pub(in crate::session) fn make_room(&mut self) -> u64 {
        let spare = self.store.spare_replies(self.slot);
        if spare == 0 {
            self.forget_through(ClientSequence(self.slot.info.forgotten_through.0 + 1));
        }
        spare.max(1)
    }

    /// Lets `fill` keep replies at `time`: at least one, and at most `most`.
    #[inline(always)]
    pub(in crate::session) fn record<T>(
        &mut self,
        most: u64,
        time: Timestamp,
        fill: impl FnOnce(&mut Recorder<'_>) -> T,
    ) -> T {
        let Self { slot, table, store } = self;
        let (spare_chunks, long_replies) = (store.spare_chunks(slot), store.arena.long_replies);
        let page = store.pages.in_page_mut(slot.next_page, slot.info.last.0.wrapping_add(1));
        let (in_page, most) = (page.len(), page.len().min(most as usize));
        let mut recorder = Recorder {
            places: page[..most].iter_mut(),
            page: slot.next_page,
            arena: &mut store.arena,
            omitted_through: &slot.omitted_through,
            spare_chunks,
            digests: 0,
        };
        let result = fill(&mut recorder);
        let (count, digests) = (most.wrapping_sub(recorder.places.len()), recorder.digests);
        let chunks = spare_chunks.wrapping_sub(recorder.spare_chunks);
        store.arena.free = store.arena.free.wrapping_sub(chunks);
        store.all_digests = store.all_digests.wrapping_add(digests);
        store.count = store.count.wrapping_add(count as u64);
        slot.info.last.0 = slot.info.last.0.wrapping_add(count as u64);
        if store.arena.long_replies != long_replies {
            slot.long_through = slot.info.last.0;
        }
        slot.info.active = time;
        slot.chunks = slot.chunks.wrapping_add(chunks);
        slot.replies_sum = slot.replies_sum.wrapping_add(digests);
        if count == in_page {
            slot.next_page = store.pages.take(table, slot.info.last.0.wrapping_add(1));
        }
        result
    }

    /// Counts the replies before `command` that a call of [`Self::record`] had kept when a panic ended it.
    #[cold]
    pub(in crate::session) fn finish_record(&mut self, command: ClientSequence, time: Timestamp) {
        let count = command.0 - 1 - self.slot.info.last.0;
        if count == 0 {
            return;
        }
        self.record(count, time, |recorder| {
            for kept in &mut recorder.places {
                recorder.spare_chunks -= kept.chunks();
                recorder.digests = recorder.digests.wrapping_add(kept.digest);
            }
        });
        self.slot.long_through = self.slot.info.last.0;
    }
}

impl Sessions {
    /// Allocates the memory in which a service writes replies of up to `reply_bytes_max`.
    pub(in crate::session) fn add_reply_ring(&mut self, reply_bytes_max: usize) {
        self.store.arena.ring = ReplyRing::new(self.room.reply_bytes_total, reply_bytes_max);
    }
    /// The memory that holds the recent long replies. They stay as they are until [`Sessions::make_reply_room`] names them.
    #[doc(hidden)]
    #[inline(always)]
    #[must_use]
    pub fn reply_ring(&self) -> &[u8] {
        self.store.arena.ring.memory()
    }
    /// The start of that memory, which holds the last reply unless the next one will overwrite it.
    #[doc(hidden)]
    #[inline(always)]
    #[must_use]
    pub fn filled_reply_ring(&self) -> &[u8] {
        self.store.arena.ring.filled()
    }
    #[inline(always)]
    pub(in crate::session) fn last_reply(&self, length: usize) -> &[u8] {
        self.store.arena.ring.last_reply(length)
    }
    /// Makes room in the ring for the replies of one call that applies entries. If that takes the place of older replies,
    /// `reusing` first gets the ring and their offsets. A second call does nothing.
    #[doc(hidden)]
    #[inline(always)]
    pub fn make_reply_room(&mut self, reusing: impl FnOnce(&[u8], &Range<usize>)) {
        if self.store.arena.ring.lacks_room() {
            let reused = self.store.arena.advance_ring(&mut self.store.pages);
            reusing(self.reply_ring(), &reused);
        }
    }
    /// Stores only the lengths and digests of a session's further long replies `through` a command. Until
    /// the log has released them, they read as arbitrary bytes, and a snapshot is invalid.
    #[doc(hidden)]
    pub fn omit_replies(&mut self, session: SessionId, through: ClientSequence) {
        if let Some(index) = self.by_id.get(session.0) {
            self.slots[index as usize].omitted_through = through.0;
        }
    }
    /// Switches to the rules and digests of a feature level. `scratch` must hold the longest reply.
    pub(in crate::session) fn use_level(&mut self, level: u64, scratch: &mut [u8]) {
        self.store.deep_replies = if Capability::DeepReplies.is_enabled_at(level) {
            self.limits.deep_replies() as u64
        } else {
            0
        };
        self.store.arena.level = level;
        let mut index = self.oldest as usize;
        while index < self.slots.len() {
            let OpenSession { slot, table, store } = self.edit_slot(index);
            slot.replies_sum = 0;
            for command in slot.info.forgotten_through.0 + 1..=slot.info.last.0 {
                let kept = &mut store.pages.starting_at_mut(table, command)[0];
                store.arena.copy(kept, scratch);
                kept.digest = store.arena.digest(kept, command, &scratch[..kept.length as usize]);
                slot.replies_sum = slot.replies_sum.wrapping_add(kept.digest);
            }
            index = slot.newer as usize;
        }
    }

    /// How many replies all sessions together may keep beyond `in_flight_max` each.
    #[inline]
    #[must_use]
    pub fn deep_replies(&self) -> u64 {
        self.store.deep_replies
    }

    pub(in crate::session) fn all_replies(&self) -> u64 {
        self.store.all_digests
    }

    /// Some of a session's consecutive replies from `first` on. Empty if that one is not kept.
    #[inline(always)]
    #[must_use]
    pub fn replies_from(&self, session: SessionId, first: u64) -> &[Kept] {
        let is_recent = self.slots[self.recent].info.id == session;
        let index = if is_recent { Some(self.recent as u32) } else { self.by_id.get(session.0) };
        let Some(index) = index else { return &[] };
        let info = &self.slots[index as usize].info;
        if first <= info.forgotten_through.0 || first > info.last.0 {
            return &[];
        }
        let page = self.store.pages.starting_at(self.table_of(index), first);
        &page[..page.len().min((info.last.0 - first + 1) as usize)]
    }

    /// Copies a reply to the start of `target`, which must hold it.
    #[inline(always)]
    pub fn copy_reply(&self, kept: &Kept, target: &mut [u8]) {
        self.store.arena.copy(kept, target);
    }
}
