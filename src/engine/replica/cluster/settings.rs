//! Replicated cluster settings (*controls*). A log entry changes a setting, and the change takes effect
//! on each node when that node applies the entry.
//!
//! The durability policy is part of the commit rule, so its changes need more care.
//!
//! # Invariants
//!
//! * While a change is pending, the leader uses the stricter of the old and the new level for each
//!   role. A stricter level thus holds once it is appended, and a weaker one only once it is applied.
//! * A follower that has not applied the change cannot weaken it. At the `disk` level the leader counts
//!   only the follower's synced position, whatever the follower acknowledges (`leader/quorum.rs`).

use core::sync::atomic::Ordering::Relaxed;

use zerocopy::IntoBytes;

use super::ClusterConfig;
use crate::core::{Core, Now, Work};
use crate::leader::Leading;
use crate::notify::Notifier;
use crate::settings::CoreSettings;
use quorate_base::frame::Kind;
use quorate_base::frame::controls::{GroupControl, Who};
use quorate_base::frame::payload::GroupSetting;
use quorate_base::link::{CoreToControl, Durability, InitialDurability, Shared};
use quorate_base::types::Position;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// The value of each setting, indexed by `GroupControl::index`.
pub(crate) type Values = [u64; GroupControl::COUNT];

/// The settings in `state`, with defaults for those that no entry has set.
#[must_use]
pub fn in_force<S: Service>(state: &State<S>, initial: InitialDurability) -> Values {
    GroupControl::ALL.map(|control| match (state.control(control), control) {
        (Some(set), _) => set.value,
        (None, GroupControl::Durability) => initial.policy.value(),
        (None, _) => control.unset(),
    })
}

impl ClusterConfig {
    /// The value that `control` will have once this leader's pending changes are applied.
    fn pending_value(&self, control: GroupControl, work: &Work) -> u64 {
        let in_force = self.controls[control.index()];
        match work {
            Work::Leader(leading) => leading.pending_settings[control.index()]
                .map_or(in_force, |(_, pending_settings)| pending_settings),
            _ => in_force,
        }
    }

    /// An entry without effect: it repeats the newest durability setting.
    pub(crate) fn pending_durability(&self, work: &Work) -> GroupSetting {
        GroupControl::Durability.entry(self.pending_value(GroupControl::Durability, work))
    }

    /// The durability policy that the leader's commit rule uses now.
    #[inline]
    pub(crate) fn counted_durability(&self, work: &Work) -> Durability {
        match work {
            Work::Leader(leading)
                if leading.pending_settings[GroupControl::Durability.index()].is_some() =>
            {
                leading.strictest
            }
            _ => self.durability,
        }
    }

    /// Whether the applied entries have changed a setting since the last report to control.
    pub(crate) fn controls_changed(
        &self,
        state: &State<impl Service>,
        settings: &CoreSettings,
    ) -> bool {
        in_force(state, settings.durability) != self.controls
    }

    /// Puts the applied settings in force, and reports each change.
    pub(crate) fn adopt_controls(
        &mut self,
        state: &State<impl Service>,
        settings: &CoreSettings,
        shared: &Shared,
        notifier: &mut Notifier,
    ) {
        let values = in_force(state, settings.durability);
        let before = core::mem::replace(&mut self.controls, values);
        for control in GroupControl::ALL {
            let before = before[control.index()];
            if let Some(now) = state.control(control)
                && now.value != before
            {
                if let (GroupControl::Durability, Some(durability)) =
                    (control, Durability::of_value(now.value))
                {
                    self.durability = durability;
                    self.share_durability(shared);
                }
                notifier.send(CoreToControl::Control { control, before, now });
            }
        }
    }

    pub(crate) fn share_durability(&self, shared: &Shared) {
        shared.words().durability.store(self.durability.value(), Relaxed);
    }
}

impl Leading {
    /// Forgets the pending changes of settings that end at or below `applied`.
    pub(crate) fn settings_applied(&mut self, applied: Position) {
        for pending in &mut self.pending_settings {
            pending.take_if(|(end, _)| *end <= applied);
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Appends a change of a setting. If that is not possible now, nothing changes, and the requester
    /// tries again.
    pub(crate) fn set_control(&mut self, control: GroupControl, value: u64, by: Who, now: Now) {
        // Append nothing during a leadership transfer: the target must have the whole log.
        let ready = self.work.may_append(now.at);
        let initial = self.settings.durability;
        if control == GroupControl::Durability
            && self.cluster.pending_value(control, &self.work) == value
            && value != initial.policy.value()
            && initial.changes_at_finalize(self.state.feature_level(), self.state.control(control))
        {
            // A repeat of the current value would not record that somebody has chosen it.
            self.set_control(control, initial.policy.value(), by, now);
        }
        if !ready || self.cluster.pending_value(control, &self.work) == value {
            return;
        }
        let before = self.cluster.counted_durability(&self.work);
        let entry = control.entry(value);
        if self.append_entry(now, Kind::GroupSetting, &[entry.as_bytes(), by.bytes()]) {
            let end = self.log.tail().position;
            if let Work::Leader(leading) = &mut self.work {
                leading.pending_settings[control.index()] = Some((end, value));
                if let (GroupControl::Durability, Some(wanted)) =
                    (control, Durability::of_value(value))
                {
                    // With several changes pending, the strictest of all holds until the last is applied.
                    leading.strictest = before.stricter(wanted);
                }
            }
        }
    }

    /// Control checks the operator's role against the applied policy. Only the core knows of a
    /// stricter one that is still pending.
    pub(crate) fn raise_durability(&mut self, to: Durability, by: Who, now: Now) {
        if to.stricter(self.cluster.counted_durability(&self.work)) == to {
            self.set_control(GroupControl::Durability, to.value(), by, now);
        }
    }
}
