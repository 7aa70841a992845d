//! Two single-writer rings of datagrams in a memory file that a client and a node both map.
//!
//! The peer can write any byte at any time. Each side therefore keeps its own positions in private memory, checks every value
//! that it loads, and copies a datagram out before anything reads it.
#![allow(unsafe_code)]

use core::ptr::copy_nonoverlapping;
use core::sync::atomic::{AtomicU64, Ordering, fence};
use std::fs::File;
use std::io;

use memmap2::{Advice, MmapOptions, MmapRaw};
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use zerocopy::IntoBytes;

use crate::net::udp::NetworkCounters;
use crate::net::unsent::Unsent;
use quorate_base::limits::{DATAGRAM_BYTES_MAX, DATAGRAM_BYTES_MIN};
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::stream::datagram::DatagramHeader;

/// Capacity of each ring: twice a channel's window.
pub(super) const RING_BYTES: usize = 128 * 1024;
/// The page of control words that precedes the rings.
const CONTROL_BYTES: usize = 4096;
pub(super) const FILE_BYTES: usize = CONTROL_BYTES + 2 * RING_BYTES;
const LENGTH_BYTES: usize = size_of::<u32>();

/// Distance between the control words of the two sides.
const SIDE_BYTES: usize = 256;
/// Offset of the count of bytes that a side has written to its ring.
const WRITTEN: usize = 0;
/// Offset of a side's state: [`ABSENT`], [`POLLING`] or [`ASLEEP`].
const STATE: usize = 8;
/// Offset of the count of bytes that a side has read from its peer's ring.
const READ: usize = 128;

const ABSENT: u64 = 0;
const POLLING: u64 = 1;
const ASLEEP: u64 = 2;

/// The peer wrote something that no correct peer writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Corrupt;

/// One side's view of the rings.
#[derive(Debug)]
pub(crate) struct Rings {
    mapping: MmapRaw,
    /// 0 on the client, 1 on the node.
    side: usize,
    written: u64,
    read: u64,
    /// The peer's read position when it was last loaded.
    peer_read: u64,
}

impl Rings {
    /// Creates the client's side, and the file to pass to the node. The client allocates the pages, so that it is charged for
    /// them however long it keeps the file.
    pub(super) fn create() -> io::Result<(Self, File)> {
        let file = memory_file()?;
        file.set_len(FILE_BYTES as u64)?;
        Ok((Self::map(&file, 0)?, file))
    }

    /// Maps a client's file on the node. The seals guarantee that no later access faults on a missing page.
    pub(super) fn adopt(file: &File) -> io::Result<Self> {
        // Only a memory file accepts seals.
        seal(file, SealFlags::SHRINK | SealFlags::GROW)?;
        // A file of huge pages cannot have this length.
        if file.metadata()?.len() != FILE_BYTES as u64 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let rings = Self::map(file, 1)?;
        // Existing mappings stay writable, but holes can no longer be punched.
        seal(file, SealFlags::FUTURE_WRITE | SealFlags::SEAL)?;
        rings.populate()?;
        Ok(rings)
    }

    fn map(file: &File, side: usize) -> io::Result<Self> {
        let mapping = MmapOptions::new().len(FILE_BYTES).map_raw(file)?;
        let rings = Self { mapping, side, written: 0, read: 0, peer_read: 0 };
        if side == 0 {
            rings.populate()?;
        }
        Ok(rings)
    }

    fn populate(&self) -> io::Result<()> {
        match self.mapping.advise(Advice::PopulateWrite) {
            // Kernels before 5.14 fault the pages in on first use.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            result => result,
        }
    }

    /// Whether the peer has started to read, and has not left.
    pub(super) fn has_peer(&self) -> bool {
        self.peer(STATE).load(Ordering::Acquire) != ABSENT
    }

    /// Whether the peer needs a doorbell. Call it after [`Rings::send`].
    pub(crate) fn peer_sleeps(&self) -> bool {
        // Pairs with the fence in `sleep`: the peer sees the datagram, or this side sees the state.
        fence(Ordering::SeqCst);
        self.peer(STATE).load(Ordering::Relaxed) != POLLING
    }

    /// Tells the peer that this side polls, and needs no doorbell.
    pub(super) fn wake(&self) {
        if self.is_asleep() {
            self.own(STATE).store(POLLING, Ordering::Release);
        }
    }

    /// Asks the peer for doorbells. Returns false if a datagram is already waiting, for which none may come.
    pub(super) fn sleep(&self) -> bool {
        self.own(STATE).store(ASLEEP, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        !self.has_input()
    }

    pub(super) fn is_asleep(&self) -> bool {
        self.own(STATE).load(Ordering::Relaxed) != POLLING
    }

    pub(super) fn has_input(&self) -> bool {
        self.peer(WRITTEN).load(Ordering::Acquire) != self.read
    }

    /// Writes as much of `unsent` as fits. Returns whether that was all.
    pub(crate) fn send(
        &mut self,
        guard: &mut Authenticator,
        template: &DatagramHeader,
        unsent: &mut Unsent<'_>,
        counters: &mut NetworkCounters,
    ) -> bool {
        let mut head = [0; DATAGRAM_BYTES_MIN];
        let Some(head) = head.get_mut(..unsent.head_bytes()) else { return false };
        let overhead = head.len() + guard.tag_bytes();
        // A follower may forward a datagram by UDP, and cannot split one that has a seal.
        let each = if unsent.mac.is_some() { unsent.each } else { DATAGRAM_BYTES_MAX - overhead };
        loop {
            let length = overhead + each.min(unsent.bytes.len());
            if !self.has_room(length) {
                return false;
            }
            let (header, body) = unsent.take(guard, template, each, head);
            let tag = guard.tag_pieces(&header, head, body.clone());
            let tag = &tag.as_bytes()[..guard.tag_bytes()];
            self.publish(length, core::iter::once(&*head).chain(body).chain([tag]));
            counters.sent(1, length);
            if unsent.bytes.is_empty() {
                return true;
            }
        }
    }

    /// Writes a datagram, unless the ring is full.
    #[cfg(test)]
    pub(super) fn write(&mut self, datagram: &[u8]) -> bool {
        let fits = self.has_room(datagram.len());
        if fits {
            self.publish(datagram.len(), core::iter::once(datagram));
        }
        fits
    }

    fn has_room(&mut self, length: usize) -> bool {
        let end = self.written + (LENGTH_BYTES + length) as u64;
        let fits = |peer_read: u64| end.wrapping_sub(peer_read) <= RING_BYTES as u64;
        if !fits(self.peer_read) {
            self.peer_read = self.peer(READ).load(Ordering::Acquire);
        }
        fits(self.peer_read)
    }

    /// Writes a datagram of `length` bytes, for which there is room.
    fn publish<'a>(&mut self, length: usize, parts: impl Iterator<Item = &'a [u8]>) {
        self.copy_in(&(length as u32).to_le_bytes());
        parts.for_each(|part| self.copy_in(part));
        self.own(WRITTEN).store(self.written, Ordering::Release);
    }

    /// Copies the next datagram to the start of `buffer`, which holds at least [`DATAGRAM_BYTES_MAX`], and returns its length.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> Result<Option<usize>, Corrupt> {
        let waiting = self.peer(WRITTEN).load(Ordering::Acquire).wrapping_sub(self.read) as usize;
        if waiting == 0 {
            return Ok(None);
        }
        let mut length = [0; LENGTH_BYTES];
        self.copy_out(&mut length);
        let length = u32::from_le_bytes(length) as usize;
        if waiting > RING_BYTES || length > DATAGRAM_BYTES_MAX || LENGTH_BYTES + length > waiting {
            return Err(Corrupt);
        }
        self.copy_out(&mut buffer[..length]);
        self.own(READ).store(self.read, Ordering::Release);
        Ok(Some(length))
    }

    #[inline]
    fn copy_in(&mut self, bytes: &[u8]) {
        let start = self.written as usize % RING_BYTES;
        let (first, wrapped) = bytes.split_at(bytes.len().min(RING_BYTES - start));
        for (offset, part) in [(start, first), (0, wrapped)] {
            if !part.is_empty() {
                let to = self.ring(self.side, offset, part.len());
                // SAFETY: `ring` has checked the range. No reference into the rings exists, so `part` does not overlap it.
                unsafe { copy_nonoverlapping(part.as_ptr(), to, part.len()) };
            }
        }
        self.written += bytes.len() as u64;
    }

    #[inline]
    fn copy_out(&mut self, bytes: &mut [u8]) {
        let (start, length) = (self.read as usize % RING_BYTES, bytes.len());
        let (first, wrapped) = bytes.split_at_mut(length.min(RING_BYTES - start));
        for (offset, part) in [(start, first), (0, wrapped)] {
            if !part.is_empty() {
                let from = self.ring(1 - self.side, offset, part.len());
                // SAFETY: as in `copy_in`. A peer that writes meanwhile changes only which bytes arrive, and all are valid.
                unsafe { copy_nonoverlapping(from, part.as_mut_ptr(), part.len()) };
            }
        }
        self.read += length as u64;
        // Later checks must see the copy, and never a second load from the ring.
        core::sync::atomic::compiler_fence(Ordering::SeqCst);
    }

    /// The address of `length` bytes at `offset` in the ring that `side` writes.
    fn ring(&self, side: usize, offset: usize, length: usize) -> *mut u8 {
        assert!(offset + length <= RING_BYTES, "the range lies inside the ring");
        self.mapping.as_mut_ptr().wrapping_add(CONTROL_BYTES + side * RING_BYTES + offset)
    }

    fn own(&self, offset: usize) -> &AtomicU64 {
        self.word(self.side * SIDE_BYTES + offset)
    }

    fn peer(&self, offset: usize) -> &AtomicU64 {
        self.word((1 - self.side) * SIDE_BYTES + offset)
    }

    #[allow(clippy::cast_ptr_alignment)] // the mapping starts at a page, and the offsets are multiples of 8
    fn word(&self, offset: usize) -> &AtomicU64 {
        // SAFETY: the offset is one of the constants above, so the word is aligned and lies in the control page, which is
        // mapped as long as `self` lives. This process accesses it only atomically.
        unsafe { AtomicU64::from_ptr(self.mapping.as_mut_ptr().wrapping_add(offset).cast()) }
    }
}

impl Drop for Rings {
    fn drop(&mut self) {
        self.own(STATE).store(ABSENT, Ordering::Release);
    }
}

pub(super) fn memory_file() -> io::Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    Ok(memfd_create(c"quorate-rings", flags)?.into())
}

fn seal(file: &File, seals: SealFlags) -> io::Result<()> {
    Ok(fcntl_add_seals(file, seals)?)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use quorate_base::prng::Prng;

    fn pair() -> (Rings, Rings, File) {
        let (client, file) = Rings::create().unwrap();
        (client, Rings::adopt(&file).unwrap(), file)
    }

    #[test]
    fn datagrams_arrive_whole_and_in_order_across_wraps_and_a_full_ring() {
        let (mut client, mut node, _) = pair();
        let datagram = |n: usize| vec![n as u8; n * 997 % (DATAGRAM_BYTES_MAX + 1)];
        let (mut sent, mut received, mut buffer) = (0, 0, vec![0; DATAGRAM_BYTES_MAX]);
        for _ in 0..20 {
            while client.write(&datagram(sent)) {
                sent += 1;
            }
            while let Some(length) = node.read(&mut buffer).unwrap() {
                assert_eq!(buffer[..length], datagram(received));
                received += 1;
            }
            assert_eq!(received, sent);
        }
        assert!(client.written > 15 * RING_BYTES as u64);
    }

    #[test]
    fn impossible_positions_and_lengths_are_corruption() {
        let (too_long, ring) = (DATAGRAM_BYTES_MAX as u32 + 1, RING_BYTES as u64);
        for (written, length) in [(3, 0), (ring + 1, 8), (u64::MAX, 8), (20, 17), (ring, too_long)]
        {
            let (mut client, mut node, _) = pair();
            client.copy_in(&u32::to_le_bytes(length));
            client.own(WRITTEN).store(written, Ordering::Release);
            assert_eq!(
                node.read(&mut vec![0; DATAGRAM_BYTES_MAX]),
                Err(Corrupt),
                "{written} {length}"
            );
        }
    }

    #[test]
    fn any_read_position_of_the_peer_keeps_writes_inside_the_ring() {
        let (client, mut node, _) = pair();
        let (mut prng, mut accepted) = (Prng::new(1), 0);
        for round in 0..2_000 {
            let near = node.written.wrapping_add(prng.below(20_000)).wrapping_sub(10_000);
            let position = if round % 2 == 0 { prng.next_u64() } else { near };
            client.own(READ).store(position, Ordering::Release);
            accepted += u32::from(node.write(&[0xff; 5_000]));
        }
        assert!(accepted > 100 && !node.has_input() && !node.has_peer());
    }

    #[test]
    fn an_adopted_file_can_no_longer_lose_pages() {
        let (client, _node, mut file) = pair();
        assert!(file.set_len(0).is_err() && file.write(b"x").is_err());
        // SAFETY: no reference into the mapping exists, so nothing would observe the zeros.
        let punched = unsafe { client.mapping.unchecked_advise(memmap2::UncheckedAdvice::Remove) };
        assert!(punched.is_err());
    }

    #[test]
    fn only_a_sealable_memory_file_of_the_right_length_is_adopted() {
        let ordinary = tempfile::tempfile().unwrap();
        ordinary.set_len(FILE_BYTES as u64).unwrap();
        let (_, unsealable) = Rings::create().unwrap();
        seal(&unsealable, SealFlags::SEAL).unwrap();
        for file in [ordinary, unsealable, memory_file().unwrap()] {
            assert!(Rings::adopt(&file).is_err());
        }
    }
}
