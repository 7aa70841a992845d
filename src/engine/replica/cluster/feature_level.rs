//! The leader's part in raising the cluster feature level.

use zerocopy::IntoBytes;

use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::controls::{GroupControl, Who};
use quorate_base::frame::levels::{Capability, LOWEST_LED_LEVEL};
use quorate_base::frame::output::LevelRecord;
use quorate_base::types::Leadership;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

/// The name under which the log records a default that changes with the level.
const FINALIZE: &[u8] = b"upgrade finalize";

#[derive(Debug, Default)]
pub(crate) struct Levels {
    /// The level to record in the first entry of an empty log.
    pub(crate) founding: u64,
    /// The leadership and level of the last switch that this node appended.
    appended: Option<(Leadership, u64)>,
}

impl Levels {
    /// The level to record in the first entry of a term, or 0 for no change. `applied` may be below
    /// the level of the whole log, but an entry never lowers that.
    pub(crate) fn of_term(&self, is_log_empty: bool, applied: u64) -> u16 {
        if is_log_empty {
            self.founding.max(LOWEST_LED_LEVEL) as u16
        } else if applied < LOWEST_LED_LEVEL {
            LOWEST_LED_LEVEL as u16
        } else {
            0
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Appends the entry that raises the level. Without room or a quorum nothing happens, and control
    /// asks again.
    pub(crate) fn raise_level(&mut self, level: u64, now: Now) {
        let ready = self.work.may_append(now.at);
        let needed = level > self.state.feature_level()
            && self.cluster.levels.appended != Some((self.fence, level));
        let initial = self.settings.durability;
        let logged = self.state.control(GroupControl::Durability);
        if ready
            && needed
            && Capability::DiskByDefault.is_enabled_at(level)
            && initial.changes_at_finalize(self.state.feature_level(), logged)
        {
            // The switch waits until this entry is applied, so that no crash leaves the switch without it.
            let Work::Leader(leading) = &self.work else { return };
            let is_pending = leading.pending_settings[GroupControl::Durability.index()].is_some();
            if !is_pending {
                self.set_control(
                    GroupControl::Durability,
                    initial.policy.value(),
                    Who::new(FINALIZE),
                    now,
                );
            }
            return;
        }
        let record = LevelRecord::new(level, self.fence.generation);
        if ready && needed && self.append_entry(now, Kind::GroupSetting, &[record.as_bytes()]) {
            self.cluster.levels.appended = Some((self.fence, level));
        }
    }
}
