//! A service's initial state as an in-memory snapshot, used to reset the snapshot worker's instance.
//!
//! Cloning the service for each snapshot would also work. But a service allocates all its memory at
//! the start, and neither copying nor freeing that can be split into short steps.

use std::io::{self, Read, Write};

use quorate_base::frame::capacity::LimitId;
use quorate_machine::service::Service;

/// Bytes copied between two calls of `pace`: one page, because touching a new page takes microseconds.
const PIECE_BYTES: usize = 4 * 1024;

/// See [`super::Snapshotter::step`].
pub(super) type Pace<'a> = &'a mut dyn FnMut(usize) -> io::Result<()>;

pub(super) struct FirstState {
    image: Vec<u8>,
    hash: u64,
    /// The index and the initial value of each of the service's limits.
    limits: Vec<(usize, u64)>,
}

impl FirstState {
    pub(super) fn of(service: &impl Service, pace: Pace<'_>) -> io::Result<Self> {
        let mut image = InPieces { bytes: Vec::new(), left: PIECE_BYTES, pace };
        service.snapshot(&mut image)?;
        image.bytes.shrink_to_fit();
        let indexes = LimitId::all().filter_map(LimitId::of_service);
        let limits = indexes.filter_map(|index| Some((index, service.capacity(index)?.limit)));
        Ok(Self { image: image.bytes, hash: service.state_hash(), limits: limits.collect() })
    }

    pub(super) fn restore(&self, service: &mut impl Service, pace: Pace<'_>) -> io::Result<()> {
        for &(index, limit) in &self.limits {
            service.set_limit(index, limit);
        }
        service.restore(&mut InPieces { bytes: &self.image[..], left: PIECE_BYTES, pace })?;
        if service.state_hash() == self.hash {
            return Ok(());
        }
        let name = service.name();
        Err(io::Error::other(format!(
            "`restore` of the service {name} must replace the whole state, but kept part of the old one"
        )))
    }
}

/// Reads or writes memory in pieces. That involves no disk, so `pace` is called with 0 bytes.
struct InPieces<'a, B> {
    bytes: B,
    /// Bytes left in the current piece.
    left: usize,
    pace: Pace<'a>,
}

impl<B> InPieces<'_, B> {
    fn allow(&mut self, wanted: usize) -> io::Result<usize> {
        if self.left == 0 {
            // Wrap the error: callers would retry one of kind `Interrupted` forever.
            (self.pace)(0).map_err(io::Error::other)?;
            self.left = PIECE_BYTES;
        }
        let allowed = wanted.min(self.left);
        self.left -= allowed;
        Ok(allowed)
    }
}

impl Read for InPieces<'_, &[u8]> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let allowed = self.allow(bytes.len())?;
        self.bytes.read(&mut bytes[..allowed])
    }
}

impl Write for InPieces<'_, Vec<u8>> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let allowed = self.allow(bytes.len())?;
        self.bytes.write(&bytes[..allowed])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
