//! A table of fixed size that forgets the entries that were used least recently.

/// The places in which one entry may be stored.
const WAYS: usize = 8;

/// A set-associative table. It allocates only when it is created.
#[derive(Debug)]
pub(in crate::net) struct Recent<T> {
    /// Each entry with the value of `uses` at its last use.
    places: Box<[Option<(u64, T)>]>,
    uses: u64,
}

impl<T> Recent<T> {
    /// `places` is rounded up to a power of two.
    pub(in crate::net) fn new(places: usize) -> Self {
        let places = (0..places.max(WAYS).next_power_of_two()).map(|_| None).collect();
        Self { places, uses: 0 }
    }

    fn set(&self, hash: u64) -> core::ops::Range<usize> {
        let mixed = (hash.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) as usize;
        let start = mixed.wrapping_mul(WAYS) & (self.places.len() - 1);
        start..start + WAYS
    }

    #[inline]
    pub(in crate::net) fn find(&self, hash: u64, is_it: impl Fn(&T) -> bool) -> Option<usize> {
        self.set(hash).find(|&place| self.get(place).is_some_and(&is_it))
    }

    #[inline]
    pub(in crate::net) fn get(&self, place: usize) -> Option<&T> {
        self.places.get(place)?.as_ref().map(|(_, entry)| entry)
    }

    /// Returns an entry, and counts that as a use.
    #[inline]
    pub(in crate::net) fn touch(&mut self, place: usize) -> Option<&mut T> {
        self.uses += 1;
        let (used, entry) = self.places.get_mut(place)?.as_mut()?;
        *used = self.uses;
        Some(entry)
    }

    /// Returns the place of the new entry.
    pub(in crate::net) fn insert(&mut self, hash: u64, entry: T) -> usize {
        let last_use = |&place: &usize| self.places[place].as_ref().map(|(used, _)| *used);
        let place = self.set(hash).min_by_key(last_use).expect("a set has places");
        self.uses += 1;
        self.places[place] = Some((self.uses, entry));
        place
    }

    pub(in crate::net) fn remove(&mut self, place: usize) {
        self.places[place] = None;
    }

    pub(in crate::net) fn retain(&mut self, stays: impl Fn(&T) -> bool) {
        for place in &mut self.places {
            place.take_if(|(_, entry)| !stays(entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_set_forgets_the_entry_that_was_used_longest_ago() {
        let mut table = Recent::new(WAYS);
        let places: Vec<_> = (0..WAYS).map(|entry| table.insert(1, entry)).collect();
        table.touch(places[0]);
        assert_eq!(table.insert(1, WAYS), places[1]);
        let kept: Vec<_> = (0..=WAYS).filter(|n| table.find(1, |it| it == n).is_some()).collect();
        assert_eq!(kept, [0, 2, 3, 4, 5, 6, 7, 8]);
    }
}
