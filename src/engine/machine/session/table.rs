//! The table of sessions.

mod kept;
mod order;
mod prefetch;
mod room;
mod takeovers;

pub(super) use self::kept::OpenSession;
use self::kept::Store;
pub(super) use self::order::Order;
use super::replies::{Answer, StoredReply};
use crate::service::hash::Fingerprint;
use crate::service::index::Index;
use quorate_base::frame::holder::Holder;
use quorate_base::limits::{
    REPLY_SPACE_BYTES_DEFAULT, RUN_COMMANDS_MAX, SESSION_IN_FLIGHT_MAX,
    SESSION_REPLY_BYTES_DEFAULT, SESSIONS_DEFAULT, SESSIONS_MAX,
};
use quorate_base::types::{ClientSequence, Nanos, Sequence, SessionId, Timestamp};

/// Sessions that one call of [`Sessions::silent`] looks at.
const EXPIRY_LOOKS: usize = 64;
/// No slot.
const NONE: u32 = u32::MAX;

/// Bounds of the table. They are the same on every node, because a node with others would decide differently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionLimits {
    /// Sessions open at once, 1 to [`SESSIONS_MAX`].
    pub sessions_max: usize,
    /// Replies kept per session, so also commands of one client that may be unanswered at once: 1 to
    /// [`SESSION_IN_FLIGHT_MAX`]. From feature level 4, the largest value allows deeper pipelines.
    pub in_flight_max: usize,
    /// Bytes of replies kept for all sessions, counted in chunks of
    /// [`REPLY_CHUNK_BYTES`](quorate_base::limits::REPLY_CHUNK_BYTES).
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
#[error("the cluster's limit on open sessions is reached")]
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

/// The table: sessions by id, and their replies. All of its memory is allocated before it is used.
#[derive(Clone, Debug)]
pub struct Sessions {
    limits: SessionLimits,
    /// The highest limits for which there is memory.
    room: SessionLimits,
    fullest: room::FullestSearch,
    slots: Box<[Slot]>,
    /// A page table of `table_length` entries for each slot.
    tables: Box<[u32]>,
    table_length: usize,
    store: Store,
    by_id: Index,
    by_nonce: Index,
    vacant: Vec<u32>,
    /// Slots in the order of their ids, which is that of opening.
    oldest: u32,
    newest: u32,
    /// The sum of the slots' `digest` fields.
    sum: u64,
    /// The sum of the digests of the sessions' holders and orders.
    holders_sum: u64,
    /// Local, not replicated.
    last_holders: takeovers::LastHolders,
    /// The slots whose `digest` is out of date.
    stale: Vec<u32>,
    /// The slot of the last command. The next one is usually of the same session.
    recent: usize,
    /// The slots that [`Sessions::prefetch`] found last. Like `recent`, they are only guesses.
    prefetched: Box<[u32; RUN_COMMANDS_MAX]>,
    /// Where [`Sessions::silent`] goes on: local, not replicated.
    cursor: u32,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    info: SessionInfo,
    holder: Option<Holder>,
    order: Order,
    /// The digests of the commands through this one are unknown.
    digests_after: u64,
    /// No reply after this command is stored in chunks: local, not replicated.
    long_through: u64,
    /// See [`Sessions::omit_replies`]: local, not replicated.
    omitted_through: u64,
    /// Its index among the slots.
    index: u32,
    /// The page of its next reply. The page table has it too, but with many sessions that is
    /// rarely in the CPU's cache.
    next_page: u32,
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
    /// [`Sessions::silent`] has named it: local, not replicated.
    named: bool,
    /// It is listed in [`Sessions::stale`].
    stale: bool,
}

impl Sessions {
    /// An empty table. Panics when a limit is out of its range: configurations are checked before they get here.
    #[must_use]
    pub fn new(limits: SessionLimits) -> Self {
        assert!((1..=SESSIONS_MAX).contains(&limits.sessions_max), "sessions_max");
        assert!((1..=SESSION_IN_FLIGHT_MAX).contains(&limits.in_flight_max), "in_flight_max");
        assert!(limits.session_reply_bytes <= limits.reply_bytes_total, "session_reply_bytes");
        Self::with_room(limits)
    }
    /// An empty table whose limits are its room.
    fn with_room(limits: SessionLimits) -> Self {
        let table_length = limits.table_length();
        Self {
            limits,
            room: limits,
            fullest: room::FullestSearch::default(),
            slots: vec![Slot::VACANT; limits.sessions_max].into_boxed_slice(),
            tables: vec![0; limits.sessions_max * table_length].into(),
            table_length,
            store: Store::new(&limits),
            by_id: Index::new(limits.sessions_max),
            by_nonce: Index::new(limits.sessions_max),
            vacant: (0..limits.sessions_max as u32).rev().collect(),
            oldest: NONE,
            newest: NONE,
            sum: 0,
            holders_sum: 0,
            last_holders: takeovers::LastHolders::new(),
            stale: Vec::with_capacity(limits.sessions_max),
            recent: 0,
            prefetched: Box::new([0; RUN_COMMANDS_MAX]),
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
        let mut open = self.edit_slot(index);
        open.forget_through(ClientSequence(u64::MAX));
        open.store.pages.give_back(open.table, open.slot.info.last.0.wrapping_add(1));
        self.update_digests();
        self.holders_sum = self.holders_sum.wrapping_sub(self.slots[index].order_digest());
        let Slot { info, digest, older, newer, .. } = self.slots[index];
        self.sum = self.sum.wrapping_sub(digest);
        self.holders_sum = self.holders_sum.wrapping_sub(self.slots[index].holder_digest());
        self.last_holders.remember(&self.slots[index]);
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
            self.store.fits(&self.slots[slot as usize], self.table_of(slot), length)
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
        session.make_room();
        session.record(1, time, |replies| {
            replies.push(command, sequence, answer, bytes);
        });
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
    /// Notes that the client was heard at `now`, on the monotonic clock of [`Sessions::silent`]. That keeps
    /// the session from expiring on this node, and is not replicated.
    pub fn hear(&mut self, session: SessionId, now: Nanos) {
        self.hear_command(session, now);
    }
    /// As [`Sessions::hear`], and returns the session's last applied command if it is open.
    #[inline]
    pub fn hear_command(&mut self, session: SessionId, now: Nanos) -> Option<ClientSequence> {
        let slot = &mut self.slots[self.by_id.get(session.0)? as usize];
        slot.heard = slot.heard.max(now.0);
        slot.named = false;
        Some(slot.info.last)
    }
    /// The kept reply to a command.
    #[must_use]
    pub fn reply(&self, session: SessionId, command: ClientSequence) -> Option<StoredReply<'_>> {
        let kept = self.replies_from(session, command.0).first()?;
        Some(StoredReply {
            answer: Answer::from_u32(kept.answer)?,
            sequence: Sequence(kept.sequence),
            length: kept.length as usize,
            chunks: self.store.arena.bytes(kept),
        })
    }
    /// Looks at some sessions, going round, and names one that has not been [heard](Sessions::hear) for
    /// longer than its timeout, counted from `not_before` (term start plus grace) at the earliest. Each is
    /// named once until it is heard or [`Sessions::name_again`] is called. `None` says only that none of
    /// those looked at is silent.
    ///
    /// The times in the log do not count as activity, because cluster time can jump or stand still.
    pub fn silent(&mut self, now: Nanos, not_before: Nanos) -> Option<SessionId> {
        for _ in 0..EXPIRY_LOOKS.min(self.count()) {
            if self.cursor == NONE {
                self.cursor = self.oldest;
            }
            let slot = &mut self.slots[self.cursor as usize];
            self.cursor = slot.newer;
            if !slot.named && now.0.saturating_sub(slot.heard.max(not_before.0)) > slot.info.timeout
            {
                slot.named = true;
                return Some(slot.info.id);
            }
        }
        None
    }
    /// Forgets what [`Sessions::silent`] has named, and what was heard: a new leadership starts afresh.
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
    pub fn update_digests(&mut self) {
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
        self.store.clear();
        self.slots.fill(Slot::VACANT);
        self.vacant.clear();
        self.vacant.extend((0..self.room.sessions_max as u32).rev());
        (self.oldest, self.newest, self.cursor, self.sum) = (NONE, NONE, NONE, 0);
        self.holders_sum = 0;
        self.last_holders.clear();
    }
    /// Adds a session as it stands, without replies: its slot.
    pub(super) fn insert(&mut self, info: SessionInfo) -> Result<(), SessionsFull> {
        if let Some(newest) = self.slots.get(self.newest as usize) {
            assert!(newest.info.id < info.id, "sessions are opened in the order of their ids");
        }
        assert!(self.by_nonce.get(info.nonce).is_none(), "a nonce opens one session");
        if self.count() >= self.limits.sessions_max {
            return Err(SessionsFull);
        }
        let slot = self.vacant.pop().ok_or(SessionsFull)?;
        self.slots[slot as usize] = Slot { info, index: slot, older: self.newest, ..Slot::VACANT };
        match self.newest {
            NONE => self.oldest = slot,
            newest => self.slots[newest as usize].newer = slot,
        }
        self.newest = slot;
        self.by_id.set(info.id.0, slot);
        self.by_nonce.set(info.nonce, slot);
        let open = self.edit_slot(slot as usize);
        open.slot.next_page = open.store.pages.take(open.table, info.last.0 + 1);
        Ok(())
    }

    #[inline]
    fn table_of(&self, slot: u32) -> &[u32] {
        &self.tables[slot as usize * self.table_length..][..self.table_length]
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
            table: &mut self.tables[index.wrapping_mul(self.table_length)..][..self.table_length],
            store: &mut self.store,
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
        holder: None,
        order: Order::Loose,
        digests_after: 0,
        long_through: 0,
        omitted_through: 0,
        index: 0,
        next_page: NONE,
        chunks: 0,
        replies_sum: 0,
        digest: 0,
        older: NONE,
        newer: NONE,
        heard: 0,
        named: false,
        stale: false,
    };

    fn current_digest(&self) -> u64 {
        let SessionInfo { id, nonce, timeout, last, forgotten_through, active } = self.info;
        Fingerprint::new(id.0)
            .pair(nonce, timeout)
            .pair(last.0, forgotten_through.0)
            .pair(active.0, self.replies_sum)
            .finish()
    }
}
