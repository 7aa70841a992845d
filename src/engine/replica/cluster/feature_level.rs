//! The leader's part in raising the cluster feature level, and when it may pack runs.

use core::sync::atomic::Ordering::Relaxed;

use zerocopy::{FromBytes, IntoBytes};

use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::output::{LevelRecord, SETTING_FEATURE_LEVEL};
use quorate_base::types::Leadership;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

#[derive(Debug, Default)]
pub(crate) struct Levels {
    /// The level to record in the first entry of an empty log.
    pub(crate) founding: u64,
    /// The leadership and level of the last switch that this node appended.
    appended: Option<(Leadership, u64)>,
}

/// Whether the payload of a cluster setting is a switch of the feature level.
pub(crate) fn raises_level(payload: &[u8]) -> bool {
    LevelRecord::ref_from_prefix(payload)
        .is_ok_and(|(record, _)| record.setting.key.get() == SETTING_FEATURE_LEVEL)
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Whether this node, as leader, packs commands into runs.
    ///
    /// Readers and edges from before level 4 cannot read runs. So a cluster that began below that
    /// level waits until its upgrade is finalized, unless its log has a run already.
    #[inline]
    pub(crate) fn packs(&self) -> bool {
        let has_stored_run = || {
            Capability::Runs.is_enabled_at(self.state.feature_level())
                && self.shared.words().run_found.load(Relaxed) != 0
        };
        self.clients.pack_runs && (self.state.allows_runs() || has_stored_run())
    }

    /// Appends the entry that raises the level. Without room or a quorum nothing happens, and control
    /// asks again.
    pub(crate) fn raise_level(&mut self, level: u64, now: Now) {
        let ready = match &self.work {
            Work::Leader(leading) => leading.opened && !leading.pauses() && leading.accepts(now.at),
            _ => false,
        };
        let needed = level > self.state.feature_level()
            && self.cluster.levels.appended != Some((self.fence, level));
        let record = LevelRecord::new(level, self.fence.generation);
        if ready && needed && self.append_entry(now, Kind::GroupSetting, &[record.as_bytes()]) {
            self.cluster.levels.appended = Some((self.fence, level));
        }
    }
}
