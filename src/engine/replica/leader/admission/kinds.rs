//! Gives each *kind* of command a column in the table of costs. The service names the kinds.

use quorate_base::frame::keyed;
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_machine::service::{COMMAND_START_BYTES, Service};
use quorate_transport::channel::pool::Parts;

pub(super) const COLUMNS: usize = 128;
/// A kind that finds so many columns taken shares one with another kind.
const PROBES: usize = 32;
/// The factor of Fibonacci hashing, which spreads numbers that differ in any bits.
pub(super) const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CommandKind(pub(super) u64);

impl CommandKind {
    /// The bytes of a request's start that decide its kind.
    pub(crate) const BYTES: usize = LENGTH_BYTES + COMMAND_START_BYTES;

    /// The kind of a command whose start may lie in several pieces.
    pub(crate) fn of_parts(service: &impl Service, command: &Parts<'_>) -> Self {
        let mut start = [0; COMMAND_START_BYTES];
        let length = command.len().min(COMMAND_START_BYTES);
        command.truncated(length).copy_to(&mut start[..length]);
        Self(service.command_kind(&start).into())
    }

    pub(super) fn of(service: &impl Service, command: &[u8]) -> Self {
        let mut start = [0; COMMAND_START_BYTES];
        let length = command.len().min(COMMAND_START_BYTES);
        start[..length].copy_from_slice(&command[..length]);
        Self(service.command_kind(&start).into())
    }

    /// Batches are alike if their first commands are, and their sizes have the same power of two. A
    /// single command keeps its kind, also with an idempotency key. `start` begins the `length` bytes.
    pub(crate) fn of_batch(service: &impl Service, start: &[u8], length: usize) -> Self {
        let Some((first_bytes, rest)) = start.split_first_chunk() else { return Self(0) };
        let first_bytes = u32::from_le_bytes(*first_bytes) as usize;
        let first = Self::of(service, rest.get(..first_bytes).unwrap_or(rest));
        match length.saturating_sub(LENGTH_BYTES + first_bytes) {
            0 | keyed::FRAMED_BYTES => first,
            _ => Self(first.0 | u64::from(length.ilog2()) << u32::BITS),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Column(pub(super) u8);

/// The kind that has each column. A kind keeps its column for as long as the node runs.
#[derive(Debug)]
pub(super) struct Columns([Option<CommandKind>; COLUMNS]);

impl Default for Columns {
    fn default() -> Self {
        Self([None; COLUMNS])
    }
}

impl Columns {
    pub(super) fn find(&mut self, kind: CommandKind) -> Column {
        let home = (kind.0.wrapping_mul(GOLDEN) >> (64 - COLUMNS.ilog2())) as usize;
        let mut places = (home..home + PROBES).map(|place| place % COLUMNS);
        let own = places.find(|place| *self.0[*place].get_or_insert(kind) == kind);
        Column(own.unwrap_or(home) as u8)
    }
}
