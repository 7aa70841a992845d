//! Decides when a busy client holds its commands back, so that more of them travel together.
//!
//! A transmission of new requests starts a pause. Commands that are queued during the pause wait for
//! its end, for an answer or for a full run, whichever comes first. The pause counts from the
//! transmission and not from the command, so a client that sends less often never waits, however long
//! its round trip is.

use quorate_base::limits::RUN_COMMANDS_MAX;
use quorate_base::types::Nanos;
use quorate_transport::channel::packed::{PACKED_BYTES_MAX, REQUEST_BYTES_MAX};

/// The longest time for which a client that gathers commands holds one back, in nanoseconds.
pub const GATHER_NS: u64 = 50 * Nanos::MICROSECOND;

/// The pause of one channel.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gather {
    pub(super) is_enabled: bool,
    /// When the pause ends. It is `None` after an answer, and so whenever nothing is unanswered.
    until: Option<Nanos>,
}

impl Gather {
    pub(super) fn set_enabled(&mut self, is_enabled: bool) {
        *self = Self { is_enabled, until: None };
    }

    /// Starts a pause. One that is running is never extended, so that [`GATHER_NS`] is a bound.
    #[inline(always)]
    pub(super) fn on_transmission(&mut self, now: Nanos) {
        if self.until.is_none_or(|until| until <= now) {
            self.until = Some(now.plus(GATHER_NS));
        }
    }

    /// Ends the pause.
    #[inline(always)]
    pub(super) fn release(&mut self) {
        self.until = None;
    }

    /// The end of the last pause, unless it was released. The time may have passed.
    #[inline(always)]
    pub(super) fn until(self) -> Option<Nanos> {
        self.until
    }
}

/// The commands that are held back.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gathered {
    pub(super) commands: usize,
    pub(super) bytes: usize,
}

impl Gathered {
    /// Whether there are any, and a run of them is sure to have room for one more.
    pub(super) fn can_grow(self) -> bool {
        (1..RUN_COMMANDS_MAX).contains(&self.commands)
            && self.bytes + PACKED_BYTES_MAX < REQUEST_BYTES_MAX
    }
}
