//! Loads the sessions of a mixed run into the CPU's cache before their commands are applied.
//!
//! With many sessions, each command misses the cache three times in a row: in the index, in the slot
//! and in the place of its reply. In short loops that do nothing else, the misses of several
//! commands overlap. Nothing here changes the replicated state.

use core::hint::black_box;

use super::Sessions;
use quorate_base::types::SessionId;

impl Sessions {
    /// Looks up the sessions of a run, and reads the memory that their next commands will change.
    #[inline(never)]
    pub(in crate::session) fn prefetch(&mut self, sessions: impl Iterator<Item = SessionId>) {
        let mut count = 0;
        for (index, session) in self.prefetched.iter_mut().zip(sessions) {
            *index = self.by_id.get(session.0).unwrap_or(0);
            count += 1;
        }
        // This loop is separate, because a mispredicted search would discard the loads after it.
        black_box(self.prefetched[..count].iter().fold(0, |read, &index| {
            let slot = &self.slots[index as usize];
            read ^ self.store.pages.touch(slot.next_page, slot.info.last.0.wrapping_add(1))
        }));
    }

    /// Makes the next [`Sessions::edit`] first try the slot that [`Sessions::prefetch`] found for
    /// the command at this place in the run.
    #[inline(always)]
    pub(in crate::session) fn try_prefetched(&mut self, place: u8) {
        self.recent = self.prefetched[usize::from(place)] as usize;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::SessionLimits;
    use quorate_base::types::Timestamp;

    fn table(ids: &[u64]) -> Sessions {
        let mut table =
            Sessions::new(SessionLimits { sessions_max: 4, ..SessionLimits::default() });
        for &id in ids {
            table.open(SessionId(id), id, 1, Timestamp(0)).expect("there is room");
        }
        table
    }

    fn edited(table: &mut Sessions, place: u8, id: u64) -> Option<u64> {
        table.try_prefetched(place);
        table.edit(SessionId(id)).map(|open| open.slot.info.id.0)
    }

    #[test]
    fn prefetch_finds_the_slot_of_each_command() {
        let (mut table, run) = (table(&[5, 6, 7]), [7, 5, 6, 7].map(SessionId));
        let hash = table.state_hash();
        table.prefetch(run.into_iter());
        for (place, session) in (0..).zip(run) {
            table.try_prefetched(place);
            assert_eq!(table.slots[table.recent].info.id, session);
        }
        assert_eq!(table.state_hash(), hash);
    }

    #[test]
    fn wrong_guess_never_selects_another_session() {
        let mut table = table(&[5, 6, 7]);
        // An unknown session points at the first slot, which now has no page.
        table.close(SessionId(5));
        table.prefetch([5, 6, 0, 7].map(SessionId).into_iter());
        table.close(SessionId(6));
        table.open(SessionId(8), 8, 1, Timestamp(0)).expect("there is room");
        let found = [(0, 5), (1, 6), (2, 0), (3, 8), (u8::MAX, 7)]
            .map(|(place, id)| edited(&mut table, place, id));
        assert_eq!(found, [None, None, None, Some(8), Some(7)]);
    }
}
