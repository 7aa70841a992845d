//! Stores replies as lists of equal chunks, so that their memory cannot fragment.

use quorate_base::limits::REPLY_CHUNK_BYTES;

/// No chunk.
const NONE: u32 = u32::MAX;

/// It fills one cache line.
#[derive(Clone, Debug)]
#[repr(align(64))]
struct Chunk([u8; REPLY_CHUNK_BYTES]);

#[derive(Debug)]
pub(super) struct ChunkStore {
    /// One chunk after the other. Both vectors are allocated in full, but a chunk is initialised only
    /// at its first use: each snapshot creates two stores, and clearing them would be wasted work.
    memory: Vec<Chunk>,
    links: Vec<u32>,
    /// Released chunks, the last released first: still in the cache.
    released: u32,
}

/// A derived copy would lose the spare capacity, which is the store's room.
impl Clone for ChunkStore {
    fn clone(&self) -> Self {
        let mut copy = Self { released: self.released, ..Self::new(self.capacity()) };
        copy.memory.extend_from_slice(&self.memory);
        copy.links.extend_from_slice(&self.links);
        copy
    }
}

impl ChunkStore {
    pub(super) fn new(count: usize) -> Self {
        Self { memory: Vec::with_capacity(count), links: Vec::with_capacity(count), released: NONE }
    }
    pub(super) fn capacity(&self) -> usize {
        self.links.capacity()
    }
    pub(super) fn reserve(&mut self, count: usize) {
        self.memory.reserve_exact(count.saturating_sub(self.memory.len()));
        self.links.reserve_exact(count.saturating_sub(self.links.len()));
    }
    pub(super) fn clear(&mut self) {
        self.memory.clear();
        self.links.clear();
        self.released = NONE;
    }
    /// Stores `bytes`, which are not empty. Returns their first and their last chunk.
    pub(super) fn put(&mut self, bytes: &[u8]) -> (u32, u32) {
        let first = self.take();
        let mut last = first;
        for (index, piece) in bytes.chunks(REPLY_CHUNK_BYTES).enumerate() {
            if index > 0 {
                let next = self.take();
                self.links[last as usize] = next;
                last = next;
            }
            let chunk = &mut self.memory[last as usize].0;
            // A whole chunk is copied without a call.
            match piece.first_chunk() {
                Some(whole) => *chunk = *whole,
                None => chunk[..piece.len()].copy_from_slice(piece),
            }
        }
        (first, last)
    }
    /// The bytes of a chunk, and the number of the next one.
    #[inline(always)]
    pub(super) fn get(&self, chunk: u32) -> (&[u8; REPLY_CHUNK_BYTES], u32) {
        (&self.memory[chunk as usize].0, self.links[chunk as usize])
    }
    #[inline(always)]
    pub(super) fn release(&mut self, first: u32, last: u32) {
        self.links[last as usize] = core::mem::replace(&mut self.released, first);
    }

    /// Does not allocate, because replies are charged against a limit within the capacity.
    #[inline(always)]
    fn take(&mut self) -> u32 {
        if let Some(&next) = self.links.get(self.released as usize) {
            return core::mem::replace(&mut self.released, next);
        }
        self.memory.push(Chunk([0; REPLY_CHUNK_BYTES]));
        self.links.push(NONE);
        self.links.len() as u32 - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_used_chunks_are_initialised_and_the_memory_never_moves() {
        let mut store = ChunkStore::new(8);
        let start = (store.memory.as_ptr(), store.links.as_ptr());
        store.put(&[1; 100]);
        assert_eq!(store.memory.len(), 2);
        store.clear();
        assert_eq!(store.put(&[2; 512]), (0, 7));
        assert_eq!((store.memory.as_ptr(), store.links.as_ptr()), start);
    }
}
