//! Reply descriptors, in pages that sessions take as their pipelines deepen.

use super::replies::Kept;

/// Descriptors in a page. A command's page is its number divided by this.
pub(super) const PAGE_REPLIES: u64 = 32;
type Page = [Kept; PAGE_REPLIES as usize];
const PAGE_WORDS: usize = size_of::<Page>() / size_of::<u64>();

/// A pool of pages. The operating system provides a page's memory when it is first used.
#[derive(Clone, Debug)]
pub(super) struct Pages {
    words: Box<[u64]>,
    /// The last freed page is used first, because it is still in the cache.
    free: Vec<u32>,
}

/// The most pages of a session that keeps `replies`. It always has the page of its next reply.
pub(super) const fn pages_for(replies: usize) -> usize {
    replies.div_ceil(PAGE_REPLIES as usize) + 2
}

/// A command's index in its session's page table, whose length is a power of two.
#[inline(always)]
fn place(table: &[u32], command: u64) -> usize {
    (command / PAGE_REPLIES) as usize & table.len().wrapping_sub(1)
}

impl Pages {
    pub(super) fn new(count: usize) -> Self {
        assert!(
            (count as u64) < u64::from(u32::MAX) / PAGE_REPLIES,
            "descriptors have 32-bit numbers"
        );
        Self { words: vec![0; count * PAGE_WORDS].into(), free: (0..count as u32).rev().collect() }
    }

    pub(super) fn clear(&mut self) {
        self.free.clear();
        self.free.extend((0..(self.words.len() / PAGE_WORDS) as u32).rev());
    }

    /// Returns the page that `command` now has.
    #[inline]
    pub(super) fn take(&mut self, table: &mut [u32], command: u64) -> u32 {
        let page = self.free.pop().expect("the limits bound the pages");
        table[place(table, command)] = page;
        page
    }

    #[inline]
    pub(super) fn give_back(&mut self, table: &[u32], command: u64) {
        self.free.push(table[place(table, command)]);
    }

    /// The descriptors from `command` to the end of its page.
    #[inline(always)]
    pub(super) fn starting_at(&self, table: &[u32], command: u64) -> &[Kept] {
        let words = &self.words.as_chunks::<PAGE_WORDS>().0[table[place(table, command)] as usize];
        let page: &Page = zerocopy::transmute_ref!(words);
        &page[(command % PAGE_REPLIES) as usize..]
    }

    #[inline(always)]
    pub(super) fn starting_at_mut(&mut self, table: &[u32], command: u64) -> &mut [Kept] {
        self.in_page_mut(table[place(table, command)], command)
    }

    /// Reads both ends of a command's descriptor, which may span two cache lines. The result means
    /// nothing, and `page` need not exist.
    #[inline(always)]
    pub(super) fn touch(&self, page: u32, command: u64) -> u64 {
        const WORDS: usize = size_of::<Kept>() / size_of::<u64>();
        let first = (command % PAGE_REPLIES) as usize * WORDS;
        let page = self.words.as_chunks::<PAGE_WORDS>().0.get(page as usize);
        page.map_or(0, |words| words[first] ^ words[first + WORDS - 1])
    }

    /// The number of a command's descriptor among all, given its page.
    #[inline(always)]
    pub(super) fn number(page: u32, command: u64) -> u32 {
        page.wrapping_mul(PAGE_REPLIES as u32) | (command % PAGE_REPLIES) as u32
    }
    pub(super) fn numbered(&mut self, number: u32) -> &mut Kept {
        &mut self.in_page_mut(number / PAGE_REPLIES as u32, number.into())[0]
    }
    /// As [`Pages::starting_at_mut`], for a command whose page is known.
    #[inline(always)]
    pub(super) fn in_page_mut(&mut self, page: u32, command: u64) -> &mut [Kept] {
        let pages = self.words.as_chunks_mut::<PAGE_WORDS>().0;
        let page: &mut Page = zerocopy::transmute_mut!(&mut pages[page as usize]);
        &mut page[(command % PAGE_REPLIES) as usize..]
    }
}
