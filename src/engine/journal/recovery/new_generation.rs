//! Opens a new generation at the end of a stopped node's log, for a forced recovery by an operator
//! or for a designated primary that continues alone. Raft has no equivalent.
//!
//! 1. The node state reserves the new term in the old generation, with a vote for no member.
//! 2. Two entries are appended: a term start in the new generation, and its member list.
//! 3. Recovery makes them durable, and then enters the generation in the node state.
//!
//! # Invariants
//!
//! * The generation exists exactly if the log has both entries. After a crash, the next start
//!   finishes step 3 if it does, and otherwise removes what step 2 has written. The node is then a
//!   member of its old generation, as after a lost election.

use std::io;

use zerocopy::IntoBytes;

use super::{Boot, InOrder, RecoveryError, RecoverySettings, bring_in_order};
use crate::hot::HotLog;
use crate::segment::file::file_bytes;
use crate::segment::files::LogFiles;
use crate::state::node_state::NodeStateStore;
use crate::storage::{Disk, HotTier};
use quorate_base::frame::Kind;
use quorate_base::frame::history::Plan;
use quorate_base::frame::lineage::UncertainTail;
use quorate_base::frame::members::MemberList;
use quorate_base::frame::payload::TermStart;
use quorate_base::types::{Commit, Leadership, NodeId, Position, Timestamp};

/// The parameters of the new generation.
#[derive(Clone, Copy, Debug)]
pub struct Opening<'a> {
    /// The new generation, and its first term. Both must be higher than the node's.
    pub leadership: Leadership,
    /// The node that opens the generation.
    pub leader: NodeId,
    /// Version of its service.
    pub service_version: u32,
    /// The level to which the first entry raises an older log, or 0.
    pub feature_level: u16,
    /// The new generation's members.
    pub list: &'a MemberList,
    /// The timestamp of the two entries. It must not be earlier than the last entry's.
    pub time: Timestamp,
}

impl Opening<'_> {
    /// Appends the two entries to `log` in the hot tier, runs recovery to make them durable and to
    /// enter the generation, and records a clean shutdown.
    ///
    /// `plan` is what an operator gives up. After `known_commit`, the other members may have committed
    /// other entries than the log has. It is `None` if they cannot commit without this node.
    ///
    /// # Errors
    /// The errors of a normal start. The next start then finishes or undoes the operation.
    #[allow(clippy::too_many_arguments)]
    pub fn append<D: Disk, H: HotTier>(
        &self,
        plan: Option<&Plan>,
        (mut log, known_commit): (HotLog<H::Memory>, Option<Commit>),
        disk: &D,
        hot: &mut H,
        recovery: &RecoverySettings,
        store: &NodeStateStore<D::File>,
        boot: Boot,
    ) -> Result<InOrder, RecoveryError> {
        let reserved = store.update(|state| state.begin_opening(self.leadership.term));
        reserved.map_err(RecoveryError::NodeState)?;
        let opening = TermStart {
            generation: self.leadership.generation.to_u64().into(),
            base: log.tail().position.0.into(),
            service_version: self.service_version.into(),
            leader: self.leader.0.into(),
            reserved: self.feature_level.into(),
        };
        let uncertain = known_commit.map(|commit| {
            let files = LogFiles::new(disk, recovery.segment_bytes);
            let last = files.predecessor_at(recovery.group, commit.0).ok().flatten();
            let (sequence, end) = last.map(|it| (it.sequence, it.position)).unwrap_or_default();
            UncertainTail::after(sequence, end, log.tail())
        });
        let opening = [opening.as_bytes(), uncertain.as_slice().as_bytes()].concat();
        let list = [self.list.payload(), plan.map(Plan::record).as_slice().as_flattened()].concat();
        let entries = [(Kind::TermStart, &opening[..]), (Kind::Membership, &list[..])];
        for (kind, payload) in entries {
            if !log.room_for(payload.len()) {
                let base = log.end_of_room();
                let made = make_segment(hot, base, log.segment_bytes());
                let memory = made.map_err(|error| {
                    let action = "creating a hot segment".to_owned();
                    RecoveryError::Io { action, error }
                })?;
                assert!(log.add_segment(base, memory).is_ok(), "it is the next one");
            }
            let appended = log.append(kind, self.leadership.term, self.time, &[payload]);
            appended.expect("a segment has room for a list");
        }
        drop(log);
        bring_in_order(disk, hot, recovery, store, boot)
    }
}

fn make_segment<H: HotTier>(hot: &mut H, base: Position, bytes: u64) -> io::Result<H::Memory> {
    hot.create(base)?;
    hot.populate(base, 0, file_bytes(bytes))?;
    hot.open(base).map(|(memory, _)| memory)
}
