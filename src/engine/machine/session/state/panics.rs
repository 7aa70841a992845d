//! Takes a command back after the service has panicked on it.
//!
//! The caller catches the panic, far outside the loop over the commands, which thus costs nothing more.

use zerocopy::FromBytes;

use super::State;
use crate::service::Service;
use crate::service::level_scope::LevelScope;
use crate::session::offenders::Offenders;
use quorate_base::frame::FrameHeader;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::types::{ClientSequence, Sequence, SessionId, Timestamp};

/// Sets its flag if a panic drops it.
pub(super) struct InApply<'a>(pub(super) &'a mut bool);

impl Drop for InApply<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        *self.0 = true;
    }
}

/// What a state knows about panics of its service.
#[derive(Clone, Debug, Default)]
pub struct Panics {
    /// Whether a command that panics may be taken back. The service must be able to roll back at
    /// any point of `apply`.
    pub are_caught: bool,
    /// A panic has come out of the service's `apply` for a client's command.
    pub(super) is_in_apply: bool,
    /// The last entry that was taken back.
    taken_back: Sequence,
    pub(super) offenders: Offenders,
}

impl Panics {
    /// Whether the state can go on after the panic that the caller has caught.
    #[must_use]
    pub fn can_take_back<S>(state: &State<S>) -> bool {
        state.panics.are_caught
            && state.panics.is_in_apply
            && Capability::AutomaticSkips.is_enabled_at(state.feature_level)
    }

    /// Undoes the effects of the command that has panicked, which is in this frame. It still counts
    /// in [`State::sequence`].
    pub fn roll_back<S: Service>(state: &mut State<S>, header: &FrameHeader, payload: &[u8]) {
        let _scope =
            LevelScope::enter(Capability::ExactMapHashes.is_enabled_at(state.feature_level));
        state.panics.is_in_apply = false;
        state.service.roll_back();
        state.effects.get_mut().roll_back();
        state.output.get_mut().forget_rejections();
        state.output.get_mut().roll_back();
        // Only in a run of one session are several replies recorded at once.
        if header.is_run()
            && !header.is_mixed_run()
            && let Ok((prefix, _)) = CommandPrefix::ref_from_prefix(payload)
            && let Some(mut open) = state.sessions.edit(SessionId(prefix.session.get()))
        {
            let index = state.sequence.0 - header.first_sequence().0;
            open.finish_record(ClientSequence(prefix.client_sequence.get() + index), state.time);
        }
    }

    /// Makes the command that was rolled back the next entry again.
    pub fn take_back<S>(state: &mut State<S>) {
        state.panics.taken_back = state.sequence;
        state.sequence.0 -= 1;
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

    pub(super) fn restore(&mut self, offenders: Offenders) {
        *self = Self { are_caught: self.are_caught, offenders, ..Self::default() };
    }
}
