//! The code, the fields and the text of each event that the decision code reports.
//!
//! The events of the runtime are in `src/admin/telemetry/declared.rs`.

use core::fmt;

use super::code::EventCode;
#[cfg(feature = "json")]
use super::fields::{loss_json, object};
use super::{Event, IntruderReason};
use crate::repair::RepairEvent;
use quorate_base::frame::controls::Who;
use quorate_base::text::counted;
use quorate_base::types::NodeId;

/// Each row is `PATTERN => CODE [object with more fields] { fields } "text", arguments;`.
macro_rules! describe {
    ($type:ident: $(
        $pattern:pat => $code:ident $([$base:expr])? { $($key:ident: $value:expr),* }
            $text:literal $(, $argument:expr)*;
    )*) => {
        // The three functions use different parts of a pattern.
        #[allow(unused_variables, clippy::match_same_arms)]
        impl $type {
            /// The event's stable code.
            #[must_use]
            pub const fn event_code(&self) -> EventCode {
                match self {
                    $($pattern => EventCode::$code,)*
                }
            }

            pub(crate) fn write_text(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $($pattern => write!(f, $text $(, $argument)*),)*
                }
            }

            #[cfg(feature = "json")]
            pub fn fields(&self) -> serde_json::Value {
                match self {
                    $($pattern => object(&[$($base)?], &[$((stringify!($key), &$value)),*]),)*
                }
            }
        }
    };
}

describe! { Event:
    Self::Joined { node } => MEMBER_REACHABLE { peer: node } "node {node} is reachable";
    Self::Left { node } => MEMBER_UNREACHABLE { peer: node } "node {node} stopped responding";
    Self::Intruder { node, why: why @ IntruderReason::Constant(difference) } => PEER_REJECTED
        { peer: node, key: difference.constant.key() } "node {node} {why}; ignoring its messages";
    Self::Intruder { node, why } => PEER_REJECTED { peer: node, error: why.to_string() }
        "node {node} {why}; ignoring its messages";
    Self::Founded { generation } => GROUP_BOOTSTRAPPED { generation: generation }
        "cluster bootstrapped, generation {generation}";
    Self::RoleChange { leadership, leads, tail } => ROLE_CHANGED {
        role: role(*leads), generation: leadership.generation, term: leadership.term.0, tail: tail.0
    } "this node is {} in leadership {leadership}; its log ends at {tail}", role(*leads);
    Self::InsufficientNodes => QUORUM_LOST {}
        "this leader lost its quorum; refusing commands (NO_QUORUM)";
    Self::QuorumRegained => QUORUM_REACHED {} "this leader has a quorum";
    Self::MayNotLead { stateless } => NODE_RECOVERING { stateless: stateless }
        "this node {}; if there is no leader, start all voters to elect one",
        if *stateless { "has no stored state, but other nodes do, or its own was set aside" }
        else { "may have lost acknowledged entries" };
    Self::AwaitsBootstrap => NODE_RECOVERING { stateless: true }
        "no voter has any data. Check that the data disks are mounted. Only for a new cluster, run `quorate bootstrap`";
    Self::VoterKeptData { node } => NODE_RECOVERING { stateless: true, peer: node }
        "node {node} has kept its data, and this node is empty or restored, so no leader can be \
         elected. That node may have the only copy of the data; `quorate status` names the next command";
    Self::Readmitted => NODE_READMITTED {} "this node was readmitted as a voter";
    Self::Updated { control, before, now } => SETTING_CHANGED {
        setting: control.name(), value: control.text(now.value), before: control.text(*before),
        entry: now.sequence, by: now.by.to_string()
    } "{} changed from {} to {} at entry {}{}", control.name(),
        control.text(*before), control.text(now.value), now.sequence, set_by(&now.by);

    Self::TransferRequested { to } => TRANSFER_STARTED { peer: to }
        "transferring leadership to node {to}";
    Self::Transferred { to } => TRANSFER_COMPLETED { peer: to } "transferred leadership to node {to}";
    Self::TransferFailed { to, why } => TRANSFER_FAILED { peer: to, error: why.to_string() }
        "cannot transfer leadership to node {to}: {why}";
    Self::GaveUpLead { to } => LEADER_DISK_STALLED { peer: to }
        "stepping down because the disk is stalled; asking node {to} to lead";

    Self::Discarded { from, to, entries } => LOG_TRUNCATED { from: from, to: to, entries: entries }
        "truncated {} from {from} to {to} in conflict with the leader's log; saved in quarantine/",
        counted(*entries, "entry");
    Self::PossiblyCommitted { bytes } => TAIL_DISCARDED { promised_bytes: bytes }
        "{bytes} of the truncated bytes had been acknowledged and may have been committed";
    Self::Lost { loss, file } => TRUNCATION_REPORT [loss_json(loss)] { file: file }
        "truncated {loss}; saved in {file}";
    Self::Replaced { loss } => TRUNCATION_REPORT [loss_json(loss)] { file: "quarantine/" }
        "the snapshot replaces entries that this node did not know to be committed: {loss}; saved \
         in quarantine/";
    Self::Diverged { position } => LOG_DIVERGED { position: position }
        "this node's log contradicts the leader's at committed position {position}; not following. \
         Keep both logs and report this";
    Self::GenerationLeft { from, to } => GENERATION_JOINED { generation: to, before: from }
        "leaving generation {from} for generation {to}, which supersedes it; this node \
         is an observer until it is promoted";
    Self::KeepsLog { position, sequence, bound } => GENERATION_CONFLICT
        { position: position, entry: sequence, to: bound }
        "the cluster continued without this node's entries after {sequence}, at position {position}. \
         This node may have reported them as committed up to {bound}, so it does not follow. If \
         the cluster's history is the real one, run `quorate rejoin` here. If it came from a \
         mistake, stop it and run `quorate recover --overwrite` here";
    Self::StateHashMismatch { sequence, own, majority } => STATE_HASH_MISMATCH {
        entry: sequence, state_hash: format!("{own:016x}"), majority_hash: format!("{majority:016x}")
    } "the state hash after entry {sequence} is {own:016x}, but the majority has {majority:016x}; \
       halting. Check that the service is deterministic. `quorate rejoin` copies the majority's state";
    Self::NoMajorityState { sequence } => NO_MAJORITY_STATE { entry: sequence }
        "no majority agrees on the state hash after entry {sequence}; all nodes halt. Check that \
         the service is deterministic";

    Self::CatchUpNeeded { needed, lowest } => CATCH_UP_NEEDED { needed: needed, lowest: lowest }
        "this node needs the log from {needed}, but the leader's memory starts at {lowest}; \
         switching to TCP catch-up";
    Self::LeaderSync { from, tail } => LOG_SYNC_STARTED { peer: from, goal: tail.0 }
        "node {from} has the newest log but cannot become leader; copying its log up to {tail} \
         before the election";
    Self::CatchUpStarted { from, position, goal } => CATCH_UP_STARTED
        { peer: from, position: position, goal: goal }
        "catching up from node {from}: positions {position} to {goal}";
    Self::CaughtUp { from, position, bytes, passed_ms } => CATCH_UP_COMPLETED
        { peer: from, position: position, bytes: bytes, took_ms: passed_ms }
        "{bytes} bytes copied from node {from} in {passed_ms} ms; caught up to {position}";
    Self::CatchUpFailed { from, why } => CATCH_UP_FAILED { peer: from, error: why.to_string() }
        "cannot catch up from node {from}: {why}";
    Self::SnapshotFetched { from, position } => SNAPSHOT_FETCH_STARTED
        { peer: from, position: position }
        "the entries that this node needs are purged, or its state had diverged; fetching the \
         snapshot at {position} from node {from}";
    Self::Foreign { version, group } => FOREIGN_DATAGRAMS {
        version: version.map(|(found, _)| found), group: group.map(|group| format!("{group:016x}"))
    } "ignoring {}", match (version, group) {
        (Some((found, own)), _) => {
            format!("datagrams of protocol version {found}; this node uses version {own}")
        }
        (None, Some(group)) => format!("datagrams of another cluster ({group:016x})"),
        (None, None) => "foreign datagrams".to_owned(),
    };
    Self::BadFrame { position } => BAD_FRAME { position: position }
        "the frame at {position} failed its checksum; requesting it again";

    Self::DiskFailed => DISK_FAILED {}
        "a disk write or sync failed; this node stops acknowledging entries";
    Self::SpaceLow { position } => SEGMENT_ALLOCATION_FAILED { position: position }
        "cannot allocate the log segment after {position} in time; rejecting commands. The disk is \
         slower than the load, or node.data_dir or node.hot_dir is full";
    Self::SpaceBack => SEGMENT_ALLOCATION_RESUMED {}
        "a log segment is available again; accepting commands";
    Self::DiskLow { free_bytes } => DISK_LOW { free_bytes: free_bytes }
        "disk space is low ({}); this node leads only if no node with more space can",
        free(*free_bytes);
    Self::DiskFull { free_bytes } => DISK_FULL { free_bytes: free_bytes }
        "no disk space for another segment ({}); commands are refused (NO_SPACE) once the \
         allocated segments are full", free(*free_bytes);
    Self::DiskRoom { free_bytes } => DISK_SPACE_RECOVERED { free_bytes: free_bytes }
        "the disk has enough space again ({})", free(*free_bytes);
    Self::DiskStalled { passed_ms } => DISK_STALLED { stalled_ms: passed_ms }
        "the disk is stalled: a write has waited for {passed_ms} ms";
    Self::DiskMoves { passed_ms } => DISK_RESUMED { stalled_ms: passed_ms }
        "the disk resumed after a stall of {passed_ms} ms";
}

describe! { RepairEvent:
    Self::Repaired { base, bytes, nodes, kept_at } => SEGMENT_REPAIRED
        { segment: base, bytes: bytes, peers: nodes.as_slice(), file: kept_at }
        "the segment at {base} is repaired{}; {}", sources(*bytes, nodes), match kept_at {
            Some(name) => format!("the damaged file is kept in {name}"),
            None => "its file was missing".to_owned(),
        };
    Self::NotRepaired { base, why, again_ms } => REPAIR_FAILED
        { segment: base, error: why.to_string(), retry_ms: again_ms }
        "cannot repair the segment at {base}: {why}; retrying in {again_ms} ms";
    Self::Waits { base } => REPAIR_DEFERRED { segment: base }
        "the segment at {base} is still being written; it will be repaired once the damaged range \
         is synced and committed";
    Self::Covered { base, by, node, segments } => SEGMENT_SUPERSEDED
        { segment: base, snapshot: by, peer: node, segments: segments }
        "no peer retains the damaged segment at {base}; the snapshot at {by} from {} supersedes \
         it, and {segments} segments were moved to quarantine/",
        node.map_or("this node".to_owned(), |node| format!("node {node}"));
    Self::Unfit { base, node } => REPAIR_DATA_MISMATCH { segment: base, peer: node }
        "the data that node {node} sent for the segment at {base} does not match this log; the log \
         of node {node} may be damaged too";
}

const fn role(leads: bool) -> &'static str {
    if leads { "leader" } else { "follower" }
}

fn set_by(who: &Who) -> String {
    if who.bytes().is_empty() { String::new() } else { format!(", set by {who}") }
}

fn free(bytes: Option<u64>) -> String {
    bytes.map_or("free space unknown".to_owned(), |bytes| format!("{bytes} bytes free"))
}

fn sources(bytes: u64, nodes: &[NodeId]) -> String {
    let nodes = nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ");
    if nodes.is_empty() { nodes } else { format!(" with {bytes} bytes from {nodes}") }
}
