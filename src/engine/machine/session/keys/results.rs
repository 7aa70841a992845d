//! The stored results of keyed commands.

use crate::session::chunk_store::ChunkStore;
use quorate_base::limits::REPLY_CHUNK_BYTES;

/// Where a result is. Up to eight bytes are in `place` itself, which otherwise has their first and last chunk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stored {
    place: [u8; 8],
    pub(super) length: u32,
}

/// The chunks that a result of this length takes beyond the one that every key may have.
pub(super) fn shared_chunks(length: usize) -> usize {
    length.div_ceil(REPLY_CHUNK_BYTES).saturating_sub(1)
}

impl Stored {
    pub(super) fn new(store: &mut ChunkStore, bytes: &[u8]) -> Self {
        let mut place = [0; 8];
        if let Some(inline) = place.get_mut(..bytes.len()) {
            inline.copy_from_slice(bytes);
        } else {
            let (first, last) = store.put(bytes);
            place = (u64::from(first) | u64::from(last) << 32).to_le_bytes();
        }
        Self { place, length: bytes.len() as u32 }
    }

    fn chunks(self) -> Option<(u32, u32)> {
        let word = u64::from_le_bytes(self.place);
        (self.length as usize > self.place.len()).then_some((word as u32, (word >> 32) as u32))
    }

    /// Passes the bytes to `write`, piece by piece.
    pub(super) fn copy<E>(
        self,
        store: &ChunkStore,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let length = self.length as usize;
        let Some((mut chunk, _)) = self.chunks() else { return write(&self.place[..length]) };
        for done in (0..length).step_by(REPLY_CHUNK_BYTES) {
            let (bytes, next) = store.get(chunk);
            write(&bytes[..REPLY_CHUNK_BYTES.min(length - done)])?;
            chunk = next;
        }
        Ok(())
    }

    pub(super) fn release(self, store: &mut ChunkStore) {
        if let Some((first, last)) = self.chunks() {
            store.release(first, last);
        }
    }
}
