//! The table of sessions.

use super::replies::{Answer, Arena, Kept, StoredReply, chunks_of};
use crate::limits::{
    REPLY_BYTES_MAX, REPLY_CHUNK_BYTES, REPLY_SPACE_BYTES_DEFAULT, SESSION_IN_FLIGHT_MAX,
    SESSION_REPLY_BYTES_DEFAULT, SESSIONS_DEFAULT, SESSIONS_MAX,
};
use crate::service::hash::Fingerprint;
use crate::service::index::Index;
use crate::types::{ClientSequence, Nanos, Sequence, SessionId, Timestamp};

/// Sessions that one call of [`Sessions::expired`] looks at.
const EXPIRY_LOOKS: usize = 64;
/// No slot.
const NONE: u32 = u32::MAX;

/// Bounds of the table. Constants of the group: a node with others would decide differently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionLimits {
    /// Sessions open at once, 1 to [`SESSIONS_MAX`].
    pub sessions_max: usize,
    /// Replies kept per session, so also commands of one client that may be unanswered at once: 1 to
    /// [`SESSION_IN_FLIGHT_MAX`].
    pub in_flight_max: usize,
    /// Bytes of replies kept for all sessions, counted in chunks of [`REPLY_CHUNK_BYTES`].
    pub reply_bytes_total: usize,
    /// Bytes of replies kept for one session, so that it does not take the room of all. Counted in the same way.
    pub session_reply_bytes: usize,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            sessions_max: SESSIONS_DEFAULT,
            in_flight_max: SESSION_IN_FLIGHT_MAX,
            reply_bytes_total: REPLY_SPACE_BYTES_DEFAULT,
            session_reply_bytes: SESSION_REPLY_BYTES_DEFAULT,
        }
    }
}

/// The session table is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the group's limit on open sessions is reached")]
pub struct SessionsFull;

/// What is to be done with a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// It is the next one: apply it.
    Apply,
    /// It was applied: answer with the stored reply.
    Stored,
    /// Commands before it are missing: refuse it.
    Gap {
        /// The one that would be next.
        expected: ClientSequence,
    },
    /// It was applied, and its reply is no longer kept.
    Forgotten,
    /// There is no such session.
    UnknownSession,
}

/// One session, for those who ask.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionInfo {
    pub id: SessionId,
    /// Drawn by the client when it opened it.
    pub nonce: u64,
    /// Silence after which it may be closed, ns.
    pub timeout: u64,
    /// The last command that was applied.
    pub last: ClientSequence,
    /// Replies through this one are no longer kept.
    pub forgotten_through: ClientSequence,
    /// Cluster time of its last entry in the log.
    pub active: Timestamp,
}

/// The table: sessions by id, and their replies. All of its memory is allocated by [`Sessions::new`].
#[derive(Clone, Debug)]
pub struct Sessions {
    limits: SessionLimits,
    slots: Box<[Slot]>,
    /// `ring` descriptors per slot; a reply's place is its client sequence modulo `ring`, a power of two.
    kept: Box<[Kept]>,
    ring: usize,
    arena: Arena,
    by_id: Index,
    by_nonce: Index,
    vacant: Vec<u32>,
    /// Slots in the order of their ids, which is that of opening.
    oldest: u32,
    newest: u32,
    /// The sum of the slots' `digest` fields.
    sum: u64,
    /// The slots whose `digest` is out of date.
    stale: Vec<u32>,
    /// The slot of the last command. The next one is usually of the same session.
    recent: usize,
    /// The wrapping sum of the digests of all replies ever recorded here: local, not replicated.
    pub(super) all_replies: u64,
    /// Where [`Sessions::expired`] goes on: local, not replicated.
    cursor: u32,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    info: SessionInfo,
    /// Chunks that its replies take.
    chunks: usize,
    /// Running sum of its replies' digests.
    replies_sum: u64,
    /// Its part of the table's sum.
    digest: u64,
    older: u32,
    newer: u32,
    /// When it was last heard, ns on the caller's clock: local, not replicated.
    heard: u64,
    /// [`Sessions::expired`] has named it: local, not replicated.
    named: bool,
    /// It is listed in [`Sessions::stale`].
    stale: bool,
}

/// One open session with its replies, borrowed from the table so that a command looks it up once.
#[derive(Debug)]
pub(super) struct OpenSession<'a> {
    slot: &'a mut Slot,
    ring: &'a mut [Kept],
    arena: &'a mut Arena,
    all_replies: &'a mut u64,
    limits: &'a SessionLimits,
}

impl OpenSession<'_> {
    /// Whether `command` is the session's next one.
    #[inline(always)]
    pub(super) fn expects(&self, command: ClientSequence) -> bool {
        command.0 == self.slot.info.last.0.saturating_add(1)
    }
    /// Drops the replies through `command`, as far as there are any.
    #[inline(always)]
    pub(super) fn forget_through(&mut self, command: ClientSequence) {
        let Self { slot, ring, arena, .. } = self;
        while slot.info.forgotten_through < command.min(slot.info.last) {
            slot.info.forgotten_through.0 += 1;
            let kept = &ring[place(ring, slot.info.forgotten_through)];
            arena.release(kept);
            slot.chunks = slot.chunks.wrapping_sub(kept.chunks());
            slot.replies_sum = slot.replies_sum.wrapping_sub(kept.digest);
        }
    }
    /// Whether a reply of `length` bytes to the next command can be kept.
    #[inline(always)]
    pub(super) fn fits(&self, length: usize) -> bool {
        fits(self.slot, self.ring, self.arena, self.limits, length)
    }
    /// Keeps the reply to the next command. It [fits](Self::fits).
    #[inline(always)]
    pub(super) fn record(
        &mut self,
        command: ClientSequence,
        answer: Answer,
        (sequence, time): (Sequence, Timestamp),
        bytes: &[u8],
    ) {
        if let Some(oldest) = self.slot.displaced(self.limits) {
            self.forget_through(oldest);
        }
        let kept = self.arena.keep(command.0, sequence.0, answer, bytes);
        self.ring[place(self.ring, command)] = kept;
        *self.all_replies = self.all_replies.wrapping_add(kept.digest);
        let slot = &mut *self.slot;
        (slot.info.last, slot.info.active) = (command, time);
        slot.chunks = slot.chunks.wrapping_add(kept.chunks());
        slot.replies_sum = slot.replies_sum.wrapping_add(kept.digest);
    }
}

/// Where a session's ring, whose length is a power of two, keeps the reply to `command`.
#[inline(always)]
fn place(ring: &[Kept], command: ClientSequence) -> usize {
    command.0 as usize & ring.len().wrapping_sub(1)
}

#[inline(always)]
fn fits(slot: &Slot, ring: &[Kept], arena: &Arena, limits: &SessionLimits, length: usize) -> bool {
    let dropped = slot.displaced(limits).map_or(0, |oldest| ring[place(ring, oldest)].chunks());
    let more = chunks_of(length);
    length <= REPLY_BYTES_MAX
        && more <= arena.free().wrapping_add(dropped)
        && slot.chunks.wrapping_sub(dropped).wrapping_add(more)
            <= limits.session_reply_bytes / REPLY_CHUNK_BYTES
}

impl Sessions {
    /// An empty table. Panics when a limit is out of its range: configurations are checked before they get here.
    #[must_use]
    pub fn new(limits: SessionLimits) -> Self {
        assert!((1..=SESSIONS_MAX).contains(&limits.sessions_max), "sessions_max");
        assert!((1..=SESSION_IN_FLIGHT_MAX).contains(&limits.in_flight_max), "in_flight_max");
        assert!(limits.session_reply_bytes <= limits.reply_bytes_total, "session_reply_bytes");
        let ring = limits.in_flight_max.next_power_of_two();
        Self {
            limits,
            slots: vec![Slot::VACANT; limits.sessions_max].into_boxed_slice(),
            kept: vec![Kept::EMPTY; limits.sessions_max * ring].into_boxed_slice(),
            ring,
            arena: Arena::new(limits.reply_bytes_total),
            by_id: Index::new(limits.sessions_max),
            by_nonce: Index::new(limits.sessions_max),
            vacant: (0..limits.sessions_max as u32).rev().collect(),
            oldest: NONE,
            newest: NONE,
            sum: 0,
            stale: Vec::with_capacity(limits.sessions_max),
            recent: 0,
            all_replies: 0,
            cursor: NONE,
        }
    }
    #[must_use]
    pub fn limits(&self) -> &SessionLimits {
        &self.limits
    }
    /// Sessions that are open.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_id.count()
    }
    #[must_use]
    #[inline]
    pub fn info(&self, session: SessionId) -> Option<SessionInfo> {
        self.by_id.get(session.0).map(|slot| self.slots[slot as usize].info)
    }
    /// All sessions, by id.
    pub fn iter(&self) -> impl Iterator<Item = SessionInfo> + '_ {
        core::iter::successors(self.slots.get(self.oldest as usize), |slot| {
            self.slots.get(slot.newer as usize)
        })
        .map(|slot| slot.info)
    }
    /// The session that was opened with this nonce.
    #[must_use]
    pub fn find_nonce(&self, nonce: u64) -> Option<SessionId> {
        self.by_nonce.get(nonce).map(|slot| self.slots[slot as usize].info.id)
    }
    /// Opens a session. Ids rise, and neither id nor nonce is in use: asserted, the log's order and
    /// [`Sessions::find_nonce`] give both.
    ///
    /// # Errors
    /// [`SessionsFull`].
    pub fn open(
        &mut self,
        id: SessionId,
        nonce: u64,
        timeout: u64,
        time: Timestamp,
    ) -> Result<(), SessionsFull> {
        let info = SessionInfo {
            id,
            nonce,
            timeout,
            last: ClientSequence(0),
            forgotten_through: ClientSequence(0),
            active: time,
        };
        self.insert(info)
    }
    /// Closes a session and drops its replies; `false` when there is none of this id.
    pub fn close(&mut self, session: SessionId) -> bool {
        let Some(slot) = self.by_id.remove(session.0) else { return false };
        let index = slot as usize;
        self.edit_slot(index).forget_through(ClientSequence(u64::MAX));
        self.update_digests();
        let Slot { info, digest, older, newer, .. } = self.slots[index];
        self.sum = self.sum.wrapping_sub(digest);
        self.by_nonce.remove(info.nonce);
        match older {
            NONE => self.oldest = newer,
            older => self.slots[older as usize].newer = newer,
        }
        match newer {
            NONE => self.newest = older,
            newer => self.slots[newer as usize].older = older,
        }
        if self.cursor == slot {
            self.cursor = newer;
        }
        self.slots[index] = Slot::VACANT;
        self.vacant.push(slot);
        true
    }
    /// What is to be done with this command.
    #[must_use]
    pub fn judge(&self, session: SessionId, command: ClientSequence) -> Verdict {
        let Some(info) = self.info(session) else { return Verdict::UnknownSession };
        let expected = ClientSequence(info.last.0.saturating_add(1));
        if command == expected {
            Verdict::Apply
        } else if command > expected {
            Verdict::Gap { expected }
        } else if command > info.forgotten_through {
            Verdict::Stored
        } else {
            Verdict::Forgotten
        }
    }
    /// Borrows an open session, to change it.
    #[inline(always)]
    pub(super) fn edit(&mut self, session: SessionId) -> Option<OpenSession<'_>> {
        // Vacant slots have id 0.
        if self.slots[self.recent].info.id != session || session.0 == 0 {
            self.recent = self.by_id.get(session.0)? as usize;
        }
        Some(self.edit_slot(self.recent))
    }
    /// Whether a reply of `length` bytes to the session's next command can be kept.
    #[must_use]
    pub fn fits(&self, session: SessionId, length: usize) -> bool {
        self.by_id.get(session.0).is_some_and(|slot| {
            fits(&self.slots[slot as usize], self.ring_of(slot), &self.arena, &self.limits, length)
        })
    }
    /// Records that the session's next command, `command`, was answered, and keeps the reply. Panics unless
    /// [`Sessions::judge`] says [`Verdict::Apply`] and [`Sessions::fits`] says yes (an empty reply always fits).
    pub fn record(
        &mut self,
        session: SessionId,
        command: ClientSequence,
        answer: Answer,
        sequence: Sequence,
        time: Timestamp,
        bytes: &[u8],
    ) {
        let mut session = self.edit(session).expect("only open sessions record");
        assert!(session.expects(command), "commands are recorded in their order");
        session.record(command, answer, (sequence, time), bytes);
    }
    /// The client has every reply through `command`: they are dropped. What is not answered yet stays.
    pub fn received_through(&mut self, session: SessionId, command: ClientSequence) {
        if let Some(mut session) = self.edit(session) {
            session.forget_through(command);
        }
    }
    /// The log has an entry of this session: it is alive, on every node.
    pub fn active(&mut self, session: SessionId, time: Timestamp) {
        if let Some(session) = self.edit(session) {
            session.slot.info.active = time;
        }
    }
    /// The client was heard at `time`, besides the log: keeps the session from expiring *here*. Local, not replicated.
    pub fn touch(&mut self, session: SessionId, time: Timestamp) {
        self.hear(session, Nanos(time.0));
    }
    /// As [`Sessions::touch`], on the monotonic clock of [`Sessions::silent`].
    pub(crate) fn hear(&mut self, session: SessionId, now: Nanos) {
        if let Some(slot) = self.by_id.get(session.0) {
            let slot = &mut self.slots[slot as usize];
            slot.heard = slot.heard.max(now.0);
            slot.named = false;
        }
    }
    /// The kept reply to a command.
    #[must_use]
    pub fn reply(&self, session: SessionId, command: ClientSequence) -> Option<StoredReply<'_>> {
        if self.judge(session, command) != Verdict::Stored {
            return None;
        }
        let ring = self.ring_of(self.by_id.get(session.0)?);
        let kept = &ring[place(ring, command)];
        Some(StoredReply {
            answer: Answer::from_u32(kept.answer)?,
            sequence: Sequence(kept.sequence),
            length: kept.length as usize,
            chunks: self.arena.bytes(kept),
        })
    }
    /// Looks at some sessions, going round, and names one that has been silent for longer than its timeout: neither in the
    /// log, nor [touched](Sessions::touch), nor before `not_before` (term start plus grace). Each is named once until it is
    /// touched or [`Sessions::name_again`] is called. `None` says only that none of those looked at is.
    pub fn expired(&mut self, time: Timestamp, not_before: Timestamp) -> Option<SessionId> {
        self.next_expired(time.0, |slot| slot.info.active.0.max(slot.heard).max(not_before.0))
    }
    /// As [`Sessions::expired`], on the monotonic clock. Only [`Sessions::hear`] counts as activity,
    /// because the times in the log are cluster time, which can jump or stand still.
    pub(crate) fn silent(&mut self, now: Nanos, not_before: Nanos) -> Option<SessionId> {
        self.next_expired(now.0, |slot| slot.heard.max(not_before.0))
    }
    fn next_expired(&mut self, now: u64, heard: impl Fn(&Slot) -> u64) -> Option<SessionId> {
        for _ in 0..EXPIRY_LOOKS.min(self.count()) {
            if self.cursor == NONE {
                self.cursor = self.oldest;
            }
            let slot = &mut self.slots[self.cursor as usize];
            self.cursor = slot.newer;
            if !slot.named && now.saturating_sub(heard(slot)) > slot.info.timeout {
                slot.named = true;
                return Some(slot.info.id);
            }
        }
        None
    }
    /// Forgets what [`Sessions::expired`] has named, and what was heard: a new leadership starts afresh.
    pub fn name_again(&mut self) {
        let mut at = self.oldest;
        while at != NONE {
            let slot = &mut self.slots[at as usize];
            (slot.named, slot.heard) = (false, 0);
            at = slot.newer;
        }
    }
    /// Fingerprint of the replicated part: sessions, their last commands, their kept replies.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let stale = self.stale.iter().map(|&index| &self.slots[index as usize]);
        let sum = stale.fold(self.sum, |sum, slot| {
            sum.wrapping_sub(slot.digest).wrapping_add(slot.current_digest())
        });
        Fingerprint::new(0x5E55).word(self.count() as u64).word(sum).finish()
    }
    /// Makes the next [`Sessions::state_hash`] cost only the sessions that change from now on.
    pub(crate) fn update_digests(&mut self) {
        for index in self.stale.drain(..) {
            let slot = &mut self.slots[index as usize];
            let digest = slot.current_digest();
            self.sum = self.sum.wrapping_sub(slot.digest).wrapping_add(digest);
            (slot.digest, slot.stale) = (digest, false);
        }
    }

    /// Closes all sessions.
    pub(super) fn clear(&mut self) {
        self.by_id.clear();
        self.stale.clear();
        self.by_nonce.clear();
        self.arena.clear();
        self.slots.fill(Slot::VACANT);
        self.vacant.clear();
        self.vacant.extend((0..self.limits.sessions_max as u32).rev());
        (self.oldest, self.newest, self.cursor, self.sum) = (NONE, NONE, NONE, 0);
    }
    /// Adds a session as it stands, without replies: its slot.
    pub(super) fn insert(&mut self, info: SessionInfo) -> Result<(), SessionsFull> {
        if let Some(newest) = self.slots.get(self.newest as usize) {
            assert!(newest.info.id < info.id, "sessions are opened in the order of their ids");
        }
        assert!(self.by_nonce.get(info.nonce).is_none(), "a nonce opens one session");
        let slot = self.vacant.pop().ok_or(SessionsFull)?;
        self.slots[slot as usize] = Slot { info, older: self.newest, ..Slot::VACANT };
        match self.newest {
            NONE => self.oldest = slot,
            newest => self.slots[newest as usize].newer = slot,
        }
        self.newest = slot;
        self.by_id.set(info.id.0, slot);
        self.by_nonce.set(info.nonce, slot);
        self.edit_slot(slot as usize);
        Ok(())
    }

    fn ring_of(&self, slot: u32) -> &[Kept] {
        &self.kept[slot as usize * self.ring..][..self.ring]
    }
    /// Borrows a slot, and marks its digest as out of date.
    #[inline(always)]
    fn edit_slot(&mut self, index: usize) -> OpenSession<'_> {
        let slot = &mut self.slots[index];
        if !slot.stale {
            slot.stale = true;
            self.stale.push(index as u32);
        }
        OpenSession {
            slot,
            ring: &mut self.kept[index.wrapping_mul(self.ring)..][..self.ring],
            arena: &mut self.arena,
            all_replies: &mut self.all_replies,
            limits: &self.limits,
        }
    }
}

impl Slot {
    const VACANT: Self = Self {
        info: SessionInfo {
            id: SessionId(0),
            nonce: 0,
            timeout: 0,
            last: ClientSequence(0),
            forgotten_through: ClientSequence(0),
            active: Timestamp(0),
        },
        chunks: 0,
        replies_sum: 0,
        digest: 0,
        older: NONE,
        newer: NONE,
        heard: 0,
        named: false,
        stale: false,
    };

    /// The command whose reply must make room for the next one, if the ring is full.
    #[inline(always)]
    fn displaced(&self, limits: &SessionLimits) -> Option<ClientSequence> {
        let SessionInfo { last, forgotten_through, .. } = self.info;
        let full = last.0.wrapping_sub(forgotten_through.0) >= limits.in_flight_max as u64;
        full.then(|| ClientSequence(forgotten_through.0 + 1))
    }

    fn current_digest(&self) -> u64 {
        let SessionInfo { id, nonce, timeout, last, forgotten_through, active } = self.info;
        Fingerprint::new(id.0)
            .pair(nonce, timeout)
            .pair(last.0, forgotten_through.0)
            .pair(active.0, self.replies_sum)
            .finish()
    }
}
