//! Lets a channel's buffer refer to bytes that lie elsewhere, so that they need not be copied.
//!
//! A command stays in the network's receive buffer until the leader appends it to the log. A reply stays
//! in the session table, where the service wrote it, until the client acknowledges it. Such a
//! reference is a *loan*. An owner that needs its memory back *recalls* the loans, which copies their
//! bytes into the pool.
//!
//! # Invariants
//!
//! * A buffer holds the chunks for its borrowed bytes too. So a recall cannot fail, and loans change
//!   neither flow control nor the memory limits.
//! * A buffer's loans are in stream order, and do not overlap.

use core::ops::Range;

use quorate_base::types::Position;

/// No loan.
const NONE: u32 = u32::MAX;

/// The memory that an owner lends. A network has two regions, for its socket and for shared memory.
#[derive(Clone, Copy, Debug)]
pub struct Lent<'a>(pub [&'a [u8]; 2]);

impl<'a> Lent<'a> {
    /// Nothing is lent, so all bytes are copied.
    pub const NONE: Self = Self([&[], &[]]);

    #[inline(always)]
    #[must_use]
    pub const fn one(region: &'a [u8]) -> Self {
        Self([region, &[]])
    }
    #[inline(always)]
    pub(super) fn region(&self, is_second: bool) -> &'a [u8] {
        self.0[usize::from(is_second)]
    }
    /// Whether `bytes` are in the second region, and their offset. `None` if they are in neither.
    #[inline(always)]
    pub(super) fn locate(&self, bytes: &[u8]) -> Option<(bool, usize)> {
        let within = |is_second| {
            let region = self.region(is_second);
            let offset = bytes.as_ptr().addr().wrapping_sub(region.as_ptr().addr());
            let fits = bytes.len() <= region.get(offset..)?.len();
            fits.then_some((is_second, offset))
        };
        within(false).or_else(|| within(true))
    }
    /// The same bytes, borrowed from the lent memory itself, if they lie in it.
    pub(super) fn reborrow(&self, bytes: &[u8]) -> Option<&'a [u8]> {
        let (is_second, offset) = self.locate(bytes)?;
        Some(&self.region(is_second)[offset..][..bytes.len()])
    }
}

/// The bytes `from..to` of a channel's stream lie at `offset` in a lent region.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loan {
    pub(super) from: Position,
    pub(super) to: Position,
    offset: usize,
    /// The borrower, or `NONE` once the loan has ended.
    channel: u32,
    /// The buffer's next loan, or the next free element.
    pub(super) next: u32,
}

impl Loan {
    /// The bytes from position `at` to the end of the loan.
    #[inline(always)]
    pub(super) fn bytes<'a>(&self, region: &'a [u8], at: Position) -> &'a [u8] {
        let start = self.offset.wrapping_add(at.0.wrapping_sub(self.from.0) as usize);
        &region[start..][..self.to.0.wrapping_sub(at.0) as usize]
    }
}

/// The list of one buffer's loans, which are all in the same region.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Borrowed {
    pub(super) first: u32,
    last: u32,
    pub(super) is_in_second_region: bool,
}

impl Borrowed {
    pub(super) const NOTHING: Self = Self { first: NONE, last: NONE, is_in_second_region: false };
}

/// The loans of all buffers in a pool.
#[derive(Clone, Debug)]
pub(super) struct Loans {
    /// It never grows beyond its first capacity.
    all: Vec<Loan>,
    free: u32,
    open: usize,
}

impl Loans {
    pub(super) fn new(capacity: usize) -> Self {
        Self { all: Vec::with_capacity(capacity), free: NONE, open: 0 }
    }
    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.open == 0
    }
    #[inline(always)]
    pub(super) fn get(&self, id: u32) -> Option<&Loan> {
        self.all.get(id as usize)
    }
    /// Records that `bytes` belong at position `from`. Returns false if they must be copied instead.
    #[inline(always)]
    pub(super) fn borrow(
        &mut self,
        list: &mut Borrowed,
        channel: u32,
        lent: &Lent<'_>,
        from: Position,
        bytes: &[u8],
    ) -> bool {
        let Some((is_second, offset)) = lent.locate(bytes) else { return false };
        // Bytes that fill a gap would break the order of the list.
        if let Some(previous) = self.get(list.last)
            && (from < previous.to || is_second != list.is_in_second_region)
        {
            return false;
        }
        let loan = Loan { from, to: from.plus(bytes.len() as u64), offset, channel, next: NONE };
        let mut id = self.free;
        if let Some(free) = self.all.get_mut(id as usize) {
            self.free = core::mem::replace(free, loan).next;
        } else if self.all.len() < self.all.capacity() {
            id = self.all.len() as u32;
            self.all.push(loan);
        } else {
            return false;
        }
        match self.all.get_mut(list.last as usize) {
            Some(previous) => previous.next = id,
            None => list.first = id,
        }
        list.last = id;
        list.is_in_second_region = is_second;
        self.open += 1;
        true
    }
    /// Ends and returns the list's first loan, if that ends at or below `position`.
    #[inline(always)]
    pub(super) fn end_first(&mut self, list: &mut Borrowed, position: Position) -> Option<Loan> {
        let place = self.all.get_mut(list.first as usize).filter(|loan| loan.to <= position)?;
        let loan = *place;
        place.channel = NONE;
        place.next = core::mem::replace(&mut self.free, list.first);
        list.first = loan.next;
        if loan.next == NONE {
            list.last = NONE;
        }
        self.open -= 1;
        if self.open == 0 {
            // After a peak, this keeps the search for borrowers short.
            self.all.clear();
            self.free = NONE;
        }
        Some(loan)
    }
    /// The next channel with a loan that starts within `offsets`. `searched` starts at 0.
    pub(super) fn next_borrower(
        &self,
        offsets: &Range<usize>,
        searched: &mut usize,
    ) -> Option<u32> {
        let mut rest = self.all.get(*searched..)?.iter().inspect(|_| *searched += 1);
        let loan = rest.find(|loan| loan.channel != NONE && offsets.contains(&loan.offset))?;
        Some(loan.channel)
    }
}
