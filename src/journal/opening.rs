//! A generation is opened at the end of a log whose node does not run: by a person, or because two have agreed on it.
//!
//! Two entries: the beginning of a term in the new generation, and the member list that holds from there on. The generation is
//! promised before they are in the log: whatever a crash leaves is a node that nobody elects, on which the same can be done
//! again.

use std::io;

use zerocopy::IntoBytes;

use super::hot::HotLog;
use super::memory::{Disk, HotTier};
use super::node_state::NodeStateStore;
use super::recovery::{Boot, InOrder, RecoveryError, RecoverySettings, bring_in_order};
use super::segment_file::file_bytes;
use crate::frame::Kind;
use crate::frame::members::MemberList;
use crate::frame::payload::TermStart;
use crate::types::{Leadership, NodeId, Position, Timestamp};

/// What is opened.
#[derive(Clone, Copy, Debug)]
pub struct Opening<'a> {
    /// The new generation, and its first term.
    pub leadership: Leadership,
    /// Who opens it.
    pub leader: NodeId,
    /// Version of its service.
    pub service_version: u32,
    /// Who votes in it.
    pub list: &'a MemberList,
    /// Not before the last entry's.
    pub time: Timestamp,
}

impl Opening<'_> {
    /// Promises it, writes it into hot memory behind `log`, from where recovery takes it, and stops the node in order.
    ///
    /// # Errors
    /// As a start is refused. The generation may be promised then.
    pub fn append<D: Disk, H: HotTier>(
        &self,
        mut log: HotLog<H::Memory>,
        disk: &D,
        hot: &mut H,
        recovery: &RecoverySettings,
        store: &NodeStateStore<D::File>,
        boot: Boot,
    ) -> Result<InOrder, RecoveryError> {
        let promise = store.update(|state| state.found(self.leadership));
        promise.map_err(RecoveryError::NodeState)?;
        let opening = TermStart {
            generation: self.leadership.generation.to_u64().into(),
            base: log.tail().position.0.into(),
            service_version: self.service_version.into(),
            leader: self.leader.0.into(),
            reserved: 0.into(),
        };
        let entries =
            [(Kind::TermStart, opening.as_bytes()), (Kind::Membership, self.list.payload())];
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
