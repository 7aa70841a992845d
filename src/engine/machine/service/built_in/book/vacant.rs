//! The vacant slots of a slab. A higher limit adds slots in constant time.

#[derive(Clone, Debug)]
pub(super) struct Vacant {
    /// These are used first, the last one first, because it is still in the cache.
    freed: Vec<u32>,
    /// The slots from here to `limit` have never been used.
    unused: u32,
    limit: u32,
}

impl Vacant {
    pub(super) fn new(limit: usize) -> Self {
        Self { freed: Vec::with_capacity(limit), unused: 0, limit: limit as u32 }
    }

    /// Allocates room for a limit of `slots`.
    pub(super) fn reserve(&mut self, slots: usize) {
        self.freed.reserve_exact(slots - self.freed.len());
    }

    /// After a lower limit, the slab must be cleared.
    pub(super) fn set_limit(&mut self, limit: usize) {
        self.limit = limit as u32;
    }

    /// Makes every slot vacant.
    pub(super) fn clear(&mut self) {
        self.freed.clear();
        self.unused = 0;
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.freed.is_empty() && self.unused == self.limit
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<u32> {
        self.freed.pop().or_else(|| {
            let slot = (self.unused < self.limit).then_some(self.unused)?;
            self.unused += 1;
            Some(slot)
        })
    }

    #[inline]
    pub(super) fn push(&mut self, slot: u32) {
        self.freed.push(slot);
    }

    /// No slot from this one on has been used.
    pub(super) fn ever_used(&self) -> usize {
        self.unused as usize
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.freed.len() + (self.limit - self.unused) as usize
    }
}
