//! A log that is small enough to be explored: generation, term, and which member list an entry is, if it is one.

/// At most `N` entries.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Log<const N: usize> {
    entries: [u16; N],
    pub(crate) length: u8,
}

impl<const N: usize> Default for Log<N> {
    fn default() -> Self {
        Self { entries: [0; N], length: 0 }
    }
}

impl<const N: usize> Log<N> {
    pub(crate) fn common(&self, other: &Self) -> u8 {
        let length = self.length.min(other.length) as usize;
        (0..length).take_while(|&at| self.entries[at] == other.entries[at]).count() as u8
    }

    pub(crate) fn upto(mut self, length: u8) -> Self {
        self.length = self.length.min(length);
        self.entries[self.length as usize..].fill(0);
        self
    }

    /// `list`: 0 if it is none.
    pub(crate) fn push(&mut self, (generation, term): (usize, usize), list: u8) {
        let entry = (generation << 8 | term << 4) as u16 | u16::from(list);
        self.entries[self.length as usize] = entry;
        self.length += 1;
    }

    /// Where lists end, and which.
    pub(crate) fn lists(&self) -> impl DoubleEndedIterator<Item = (u8, u8)> + '_ {
        let entries = self.entries[..self.length as usize].iter().enumerate();
        entries.map(|(at, entry)| (at as u8 + 1, (entry & 15) as u8)).filter(|(_, list)| *list != 0)
    }

    /// Generation and term of the last entry, and where it ends.
    pub(crate) fn last(&self) -> (u16, u8) {
        let last = self.length.checked_sub(1).map_or(0, |at| self.entries[at as usize] >> 4);
        (last, self.length)
    }
}
