//! Catches the panic of a command, so that the state can go back to before that entry.

use core::any::Any;
use std::panic::resume_unwind;

use super::State;
use crate::session::offenders::Offenders;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::types::{Sequence, Timestamp};

/// What a state knows about panics of its service.
#[derive(Clone, Debug, Default)]
pub struct Panics {
    /// Set by a caller that [takes back](Self::take_back) such a command. The service must be able
    /// to roll back at any point of `apply`.
    pub are_caught: bool,
    /// The panic that the caller has not taken back yet.
    fresh: Option<PanicText>,
    /// The last entry that was taken back.
    taken_back: Sequence,
    pub(super) offenders: Offenders,
}

impl Panics {
    /// Whether the last command that the state was given has panicked. It has no result and no
    /// effect, but still counts in [`State::sequence`].
    #[inline(always)]
    #[must_use]
    pub const fn has_fresh(&self) -> bool {
        self.fresh.is_some()
    }

    /// Makes the command that has panicked the next entry again. Returns the panic's message.
    pub fn take_back<S>(state: &mut State<S>) -> Option<PanicText> {
        let cause = state.panics.fresh.take()?;
        state.panics.taken_back = state.sequence;
        state.sequence.0 -= 1;
        Some(cause)
    }

    /// Whether `entry` was begun before. The state before it then has its time already, and thus a
    /// hash that no replay gives.
    #[must_use]
    pub fn has_begun(&self, entry: Sequence) -> bool {
        self.taken_back == entry
    }

    /// Whether the leader should open no anonymous session at `time`.
    #[must_use]
    pub fn delay_anonymous_sessions(&self, time: Timestamp) -> bool {
        self.offenders.delay_anonymous_sessions(time)
    }

    /// Keeps the panic for the caller, or lets it go on unwinding.
    #[cold]
    #[inline(never)]
    pub(super) fn catch(&mut self, payload: Box<dyn Any + Send>, feature_level: u64) {
        if !(self.are_caught && Capability::AutomaticSkips.is_enabled_at(feature_level)) {
            resume_unwind(payload);
        }
        self.fresh = Some(PanicText::of(&*payload));
    }

    pub(super) fn restore(&mut self, offenders: Offenders) {
        *self = Self { are_caught: self.are_caught, offenders, ..Self::default() };
    }
}
