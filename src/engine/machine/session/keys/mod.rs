//! The idempotency keys, each with the digest and the result of its command, from feature level 11.
//!
//! # Invariants
//!
//! * A key is removed only after its lifetime. A full table refuses new keys instead.
//! * Keys age by a clock of their own, which only the leader's records advance, each by a bounded step. So a jump
//!   of the cluster's time does not end them.
//! * A result of up to one chunk stays with its key. Larger ones share `limit` further chunks, and the oldest go first.

mod image;
mod results;
#[cfg(test)]
mod tests;

use self::results::{Stored, shared_chunks};
use super::chunk_store::ChunkStore;
use super::replies::Answer;
use crate::service::growing_index::GrowingIndex;
use crate::service::hash::Fingerprint;
use crate::service::{Rejection, Reply};
use quorate_base::frame::keyed::{FRAMED_BYTES, KeyHash, KeyItem};
use quorate_base::limits::KEYS_DEFAULT;
use quorate_base::types::{Nanos, Sequence, Timestamp};
use zerocopy::IntoBytes;

/// The end of a list of rows.
const NONE: u32 = u32::MAX;
/// A row has its time of birth in units of 2^26 ns, which is 67 ms. That wraps after nine years.
const UNIT_SHIFT: u32 = 26;
/// The most rows that one record removes.
const EXPIRIES_MAX: usize = 256;

/// A key with the identity that it belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Key {
    /// The fingerprint of the identity's name, or 0 for all anonymous clients.
    pub(super) owner: u64,
    pub(super) hash: KeyHash,
}

impl Key {
    fn index(self) -> u64 {
        Fingerprint::new(0x1DE0).word(self.owner).bytes(&self.hash).finish()
    }
}

/// A command with a key, at the entry that is being applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Keyed {
    pub(super) key: Key,
    pub(super) digest: u64,
    pub(super) deadline: Option<Timestamp>,
    /// The key stands for a session name, and not for a command.
    pub(super) is_lease: bool,
}

#[derive(Clone, Copy, Debug)]
struct Row {
    key: Key,
    digest: u64,
    sequence: Sequence,
    born: u32,
    result: Stored,
    /// The service's rejection code, if `is_rejected`.
    code: u16,
    is_rejected: bool,
    state: RowState,
    /// The next younger row, or the next vacant one.
    next: u32,
    /// The next younger row with shared chunks.
    next_large: u32,
    /// The next row with the same [`Key::index`].
    next_alike: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RowState {
    HasResult = 0,
    LacksResult = 1,
    Lease = 2,
}

// With 20 bytes of the index, a key takes 92.
const _: () = assert!(size_of::<Row>() == 72);

impl Row {
    fn new(command: &Keyed, sequence: Sequence, born: u32, answer: Answer) -> Self {
        let rejection = if let Answer::Rejected(why) = answer { Some(why.0) } else { None };
        Self {
            key: command.key,
            digest: command.digest,
            sequence,
            born,
            result: Stored::default(),
            code: rejection.unwrap_or(0),
            is_rejected: rejection.is_some(),
            state: if command.is_lease { RowState::Lease } else { RowState::HasResult },
            next: NONE,
            next_large: NONE,
            next_alike: NONE,
        }
    }

    fn hash(&self) -> u64 {
        self.words().into_iter().fold(Fingerprint::new(0x1DE1), Fingerprint::word).finish()
    }

    fn shared_chunks(&self) -> usize {
        shared_chunks(self.result.length as usize)
    }
}

/// The ends of a list, whose rows name their successors.
#[derive(Clone, Copy, Debug)]
struct Ends {
    oldest: u32,
    youngest: u32,
}

impl Ends {
    const EMPTY: Self = Self { oldest: NONE, youngest: NONE };

    fn push(&mut self, rows: &mut [Row], at: u32, next: fn(&mut Row) -> &mut u32) {
        if self.oldest == NONE {
            self.oldest = at;
        } else {
            *next(&mut rows[self.youngest as usize]) = at;
        }
        self.youngest = at;
    }
}

/// It grows on demand until [`Keys::reserve`], and then touches only the memory that it uses.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    rows: Vec<Row>,
    vacant: u32,
    by_age: Ends,
    large: Ends,
    /// By [`Key::index`]: the first row.
    places: GrowingIndex,
    /// By owner: how many rows it has.
    counts: GrowingIndex,
    store: ChunkStore,
    count: usize,
    shared_chunks: usize,
    /// The sum of the rows' hashes.
    hash: u64,
    clock_ns: u64,
    /// The cluster time at which `clock_ns` was last advanced.
    ticked_at: Timestamp,
    limit: usize,
    room: usize,
}

/// The time between two records that only advance the clock.
fn tick_ns(lifetime_ns: u64) -> u64 {
    (lifetime_ns / 16).clamp(100 * Nanos::MILLISECOND, 60 * Nanos::SECOND)
}

impl Keys {
    pub(super) fn new() -> Self {
        Self {
            rows: Vec::new(),
            vacant: NONE,
            by_age: Ends::EMPTY,
            large: Ends::EMPTY,
            places: GrowingIndex::new(),
            counts: GrowingIndex::new(),
            store: ChunkStore::new(0),
            count: 0,
            shared_chunks: 0,
            hash: 0,
            clock_ns: 0,
            ticked_at: Timestamp(0),
            limit: KEYS_DEFAULT,
            room: KEYS_DEFAULT,
        }
    }

    pub(super) fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    pub(super) fn raise_room(&mut self, room: usize) {
        self.room = self.room.max(room);
    }

    /// Reserves the memory for the room. No other method allocates after that.
    pub(super) fn reserve(&mut self) {
        self.rows.reserve_exact(self.room - self.rows.len());
        self.places.reserve(self.room);
        self.counts.reserve(self.room);
        self.store.reserve(2 * self.room);
    }

    /// The limit, the room and the use.
    pub(super) fn capacity(&self) -> [u64; 3] {
        [self.limit, self.room, self.count].map(|it| it as u64)
    }

    pub(super) fn add_to_hash(&self, hash: Fingerprint) -> Fingerprint {
        if self.count == 0 { hash } else { hash.word(self.hash).word(self.clock_ns) }
    }

    fn find(&self, key: Key) -> Option<&Row> {
        let row = |at: u32| self.rows.get(at as usize);
        let first = self.places.get(key.index()).and_then(row);
        core::iter::successors(first, |it| row(it.next_alike)).find(|it| it.key == key)
    }

    /// The last tenth of the table is for the identities that have less than a hundredth of it.
    fn has_room_for(&self, owner: u64) -> bool {
        let own = self.counts.get(owner).unwrap_or(0) as usize;
        self.count < self.limit - self.limit / 10
            || self.count < self.limit && own < self.limit.div_ceil(100)
    }

    /// Answers a command that the service must not see: a repeat, or one that is late or has no room.
    /// `reply` may take `spare_bytes`.
    pub(super) fn answer(
        &self,
        command: &Keyed,
        time: Timestamp,
        reply: &mut Reply<'_>,
        spare_bytes: usize,
    ) -> Option<Result<(), Rejection>> {
        if let Some(row) = self.find(command.key) {
            let is_same = row.digest == command.digest;
            return Some(if is_same {
                self.repeat(row, reply, spare_bytes)
            } else {
                Err(Rejection::KEY_REUSED)
            });
        }
        if let Some(deadline) = command.deadline.filter(|deadline| *deadline < time) {
            // Without room for the times, the code stands alone.
            let _ = reply.write([deadline.0, time.0].map(u64::to_le_bytes).as_flattened());
            return Some(Err(reply.reject(Rejection::EXPIRED)));
        }
        (!self.has_room_for(command.key.owner)).then_some(Err(Rejection::KEYS_FULL))
    }

    fn repeat(
        &self,
        row: &Row,
        reply: &mut Reply<'_>,
        spare_bytes: usize,
    ) -> Result<(), Rejection> {
        if row.state == RowState::LacksResult && !row.is_rejected {
            let _ = reply.write(&row.sequence.0.to_le_bytes());
            return Err(reply.reject(Rejection::APPLIED_EARLIER));
        }
        let length = row.result.length as usize;
        if length > spare_bytes {
            return Err(Rejection::REPLY_SPACE);
        }
        row.result.copy(&self.store, |piece| reply.write(piece))?;
        if row.is_rejected {
            return Err(reply.reject(Rejection(row.code)));
        }
        // Without room for the first entry's number, the client reports that of this one.
        let item = KeyItem::new(row.key.hash, row.sequence.0);
        if length + FRAMED_BYTES > spare_bytes
            || reply.nested(|inner| inner.write(item.as_bytes())).is_err()
        {
            reply.truncate(length);
        }
        Ok(())
    }

    /// Keeps the result of a command for which [`Keys::answer`] has returned `None`.
    pub(super) fn insert(
        &mut self,
        command: &Keyed,
        sequence: Sequence,
        time: Timestamp,
        answer: Answer,
        result: &[u8],
    ) {
        if self.count == 0 {
            self.ticked_at = time;
        }
        self.push(Row::new(command, sequence, self.now(), answer), result);
    }

    fn now(&self) -> u32 {
        (self.clock_ns >> UNIT_SHIFT) as u32
    }

    fn push(&mut self, mut row: Row, result: &[u8]) {
        let chunks = shared_chunks(result.len());
        if chunks > self.limit {
            row.state = RowState::LacksResult;
        } else {
            while self.shared_chunks + chunks > self.limit {
                self.drop_oldest_large_result();
            }
            row.result = Stored::new(&mut self.store, result);
        }
        let index = row.key.index();
        row.next_alike = self.places.get(index).unwrap_or(NONE);
        let mut at = self.vacant;
        if let Some(vacant) = self.rows.get_mut(at as usize) {
            self.vacant = core::mem::replace(vacant, row).next;
        } else {
            at = self.rows.len() as u32;
            self.rows.push(row);
        }
        self.places.set(index, at);
        self.by_age.push(&mut self.rows, at, |row| &mut row.next);
        if row.shared_chunks() > 0 {
            self.large.push(&mut self.rows, at, |row| &mut row.next_large);
            self.shared_chunks += row.shared_chunks();
        }
        self.counts.set(row.key.owner, self.counts.get(row.key.owner).unwrap_or(0) + 1);
        self.count += 1;
        self.hash = self.hash.wrapping_add(row.hash());
    }

    fn drop_oldest_large_result(&mut self) {
        let row = &mut self.rows[self.large.oldest as usize];
        self.hash = self.hash.wrapping_sub(row.hash());
        self.large.oldest = row.next_large;
        self.shared_chunks -= row.shared_chunks();
        core::mem::take(&mut row.result).release(&mut self.store);
        row.state = RowState::LacksResult;
        self.hash = self.hash.wrapping_add(row.hash());
    }

    fn remove_oldest(&mut self) -> Row {
        let at = self.by_age.oldest;
        if self.large.oldest == at {
            self.drop_oldest_large_result();
        }
        let row = self.rows[at as usize];
        row.result.release(&mut self.store);
        self.unlink(row.key.index(), at);
        self.by_age.oldest = row.next;
        self.rows[at as usize].next = core::mem::replace(&mut self.vacant, at);
        match self.counts.get(row.key.owner) {
            Some(own @ 2..) => self.counts.set(row.key.owner, own - 1),
            _ => _ = self.counts.remove(row.key.owner),
        }
        self.count -= 1;
        self.hash = self.hash.wrapping_sub(row.hash());
        row
    }

    /// Takes the oldest row out of the rows with its index, of which it is the last.
    fn unlink(&mut self, index: u64, at: u32) {
        let mut before = self.places.get(index).unwrap_or(at);
        if before == at {
            self.places.remove(index);
            return;
        }
        while self.rows[before as usize].next_alike != at {
            before = self.rows[before as usize].next_alike;
        }
        self.rows[before as usize].next_alike = NONE;
    }

    /// The margin covers the step in which the key was born, one jump of the time, and the rounding.
    fn has_expired_key(&self, lifetime_ns: u64) -> bool {
        self.rows.get(self.by_age.oldest as usize).is_some_and(|oldest| {
            let age_ns = u64::from(self.now().wrapping_sub(oldest.born)) << UNIT_SHIFT;
            age_ns > lifetime_ns.saturating_add(5 * tick_ns(lifetime_ns))
        })
    }

    /// Whether the leader should append the record for [`Keys::tick`].
    pub(super) fn is_tick_due(&self, time: Timestamp, lifetime_ns: u64) -> bool {
        let is_late = time.0.saturating_sub(self.ticked_at.0) >= tick_ns(lifetime_ns);
        self.count > 0 && (is_late || self.has_expired_key(lifetime_ns))
    }

    /// Advances the clock, and removes some expired keys. A lease is renewed if `renews` returns true.
    pub(super) fn tick(
        &mut self,
        time: Timestamp,
        lifetime_ns: u64,
        mut renews: impl FnMut(KeyHash) -> bool,
    ) {
        let step_ns = time.0.saturating_sub(self.ticked_at.0).min(2 * tick_ns(lifetime_ns));
        self.clock_ns = self.clock_ns.wrapping_add(step_ns);
        self.ticked_at = time;
        for _ in 0..EXPIRIES_MAX {
            if !self.has_expired_key(lifetime_ns) {
                return;
            }
            let row = self.remove_oldest();
            if row.state == RowState::Lease && renews(row.key.hash) {
                self.push(Row { born: self.now(), next: NONE, ..row }, &[]);
            }
        }
    }
}
