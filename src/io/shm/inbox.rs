//! The private copy of the datagrams that one poll took from the rings.

use core::net::SocketAddr;
use core::ops::Range;

use zerocopy::FromBytes;

use super::rings::{Corrupt, RING_BYTES, Rings};
use quorate_base::limits::DATAGRAM_BYTES_MAX;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::stream::datagram::{DatagramHeader, FLAG_LANE};

/// The most datagrams in one batch.
const DATAGRAMS_MAX: usize = 256;

/// A batch of authenticated datagrams, without their MACs.
#[derive(Debug)]
pub(crate) struct Inbox {
    bytes: Box<[u8]>,
    used: usize,
    datagrams: Vec<(SocketAddr, Range<usize>)>,
    /// Totals since the start.
    pub(crate) datagrams_received: u64,
    pub(crate) bytes_received: u64,
    pub(crate) corrupt_rings: u64,
}

impl Inbox {
    /// It has room for the content of `rings` full rings.
    pub(super) fn new(rings: usize) -> Self {
        Self {
            bytes: vec![0; rings * RING_BYTES].into_boxed_slice(),
            used: 0,
            datagrams: Vec::with_capacity(DATAGRAMS_MAX),
            datagrams_received: 0,
            bytes_received: 0,
            corrupt_rings: 0,
        }
    }

    /// Starts a batch. With `keeps`, it follows the bytes of the earlier ones.
    pub(super) fn begin(&mut self, keeps: bool) {
        self.datagrams.clear();
        if !keeps {
            self.used = 0;
        }
    }
    #[inline]
    pub(crate) fn memory(&self) -> &[u8] {
        &self.bytes
    }
    pub(crate) fn has_room(&self) -> bool {
        self.used + DATAGRAM_BYTES_MAX <= self.bytes.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.datagrams.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.used
    }

    pub(crate) fn is_full(&self) -> bool {
        self.datagrams.len() == DATAGRAMS_MAX || !self.has_room()
    }

    pub(crate) fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let (from, range) = &self.datagrams[index];
        (*from, &self.bytes[range.clone()])
    }

    /// Takes datagrams from `rings` while there is room. Only authentic channel datagrams belong in a ring.
    pub(super) fn fill(
        &mut self,
        rings: &mut Rings,
        from: SocketAddr,
        guard: &mut Authenticator,
    ) -> Result<(), Corrupt> {
        self.try_fill(rings, from, guard).inspect_err(|_| self.corrupt_rings += 1)
    }

    fn try_fill(
        &mut self,
        rings: &mut Rings,
        from: SocketAddr,
        guard: &mut Authenticator,
    ) -> Result<(), Corrupt> {
        while !self.is_full() {
            let buffer = &mut self.bytes[self.used..];
            let Some(length) = rings.read(buffer)? else { break };
            let datagram = &buffer[..length];
            let header = DatagramHeader::ref_from_prefix(datagram);
            if !header.is_ok_and(|(header, _)| header.flags & FLAG_LANE != 0) {
                return Err(Corrupt);
            }
            let admitted = guard.admit(datagram, |_| true).ok_or(Corrupt)?;
            self.datagrams.push((from, self.used..self.used + admitted));
            self.used += admitted;
            self.datagrams_received += 1;
            self.bytes_received += length as u64;
        }
        Ok(())
    }
}
