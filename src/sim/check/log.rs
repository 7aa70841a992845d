//! Log checkers. They shadow each node's log frame by frame, and build the one committed log.
//!
//! # Invariants
//!
//! * `log_matching`: frames with the same term and end position have the same checksum chain
//!   (Raft §5.3).
//! * `committed_changed`: all nodes agree on the committed entries (Raft §5.4.3).
//! * `committed_cut`: no node truncates an entry that it knows to be committed, or that was
//!   committed in a leadership up to its fence.
//! * `committed_on_a_quorum`: a majority holds a newly committed entry at the configured durability
//!   level. Unlike in Raft, that level may be `memory`.
//! * `own_term_commit`: a leader advances the commit position only to an entry of its own term
//!   (Raft §5.4.2).
//! * `leader_completeness`: a new leader has all entries committed in older leaderships (Raft §5.4).
//! * `fence`: after a fence, a log does not grow until the node has a role or starts a log sync.
//! * `durable_lost`: a restart keeps all synced entries, unless the files were damaged and the node
//!   starts as provisional.
//! * `promise_lost`: a node that lost acknowledged entries starts as provisional.
//! * `readmitted_early`: a readmitted node has synced all that was committed when it returned.
//! * `snapshot_committed`: an installed snapshot ends at a committed entry.
//! * `cut_kept`: every truncation is reported, and its bytes are saved in quarantine.

use std::collections::BTreeMap;

use super::frames::Frames;
use super::{Checked, Violation};
use crate::faults::members::Voters;
use crate::host::machine::{GROUP, SimCore, Started};
use crate::world::plan::Plan;
use quorate_base::frame::Predecessor;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::types::{Chain, CutEpoch, Incarnation, Leadership, Nanos, Position, Term};
use quorate_journal::Disk;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_replica::{Observation, RoleState};

/// Shadow copies of all nodes' logs and of the committed log.
pub(super) struct Logs {
    plan: Plan,
    nodes: Vec<Node>,
    /// Ends of all committed frames.
    committed: Vec<Predecessor>,
    /// Each leadership that committed entries, with the length of `committed` after its last commit.
    committed_in: Vec<(Leadership, usize)>,
    /// The time at which each entry of `committed` was committed.
    committed_at: Vec<Nanos>,
    /// The longest time that a following observer lacked a committed entry, in nanoseconds.
    pub(super) observer_lag_ns: u64,
    /// The checksum chain at the end of every frame seen, and the first node that had the frame.
    chains: BTreeMap<(Term, Position), (Chain, usize)>,
    pub(super) frames: Frames,
}

struct Node {
    /// The end of each frame in the node's log, starting with the genesis position.
    ends: Vec<Predecessor>,
    /// The frames lost to a power loss or wipe: the index of the first, and their ends. Their
    /// acknowledgements may still be in flight and count for commit. That is safe because the node
    /// restarts as provisional or stateless.
    forgotten: (usize, Vec<Predecessor>),
    /// The position up to which the lost frames had been synced, if the disk was wiped or damaged.
    durable_then: Position,
    cut_epoch: CutEpoch,
    /// How many of `ends` the node knows to be committed.
    committed: usize,
    /// The durability policy at the last observation.
    durability: Durability,
    /// The synced position known to the core. `promised` is the highest that it may have acknowledged.
    durable: Position,
    promised: Position,
    /// The node's incarnation. `committed_then` is the length of the committed log when it began.
    incarnation: Incarnation,
    committed_then: usize,
    /// The newest fence sent to the core of this process. `log_sync_fence` is its value at the start of
    /// the last log sync.
    fence_sent: Leadership,
    log_sync_fence: Option<Leadership>,
    /// The core's fence at the last observation.
    fence_seen: Leadership,
    /// The fence and the tail when that fence was first observed, if the log was not allowed to grow.
    fenced_at: Option<(Leadership, Position)>,
    truncations: Truncations,
}

/// The truncations of one process instance.
#[derive(Default)]
struct Truncations {
    /// The epoch of each completed truncation.
    done: Vec<CutEpoch>,
    /// The range of each reported truncation.
    reported: Vec<(Position, Position)>,
    looked_at: usize,
    /// The fence under which the current truncation began.
    fence: Option<Leadership>,
}

/// The weaker of two durability levels, for each role.
fn weaker(one: Durability, other: Durability) -> Durability {
    let follower = one.follower.min(other.follower);
    Durability { leader: one.leader.min(other.leader), follower }
}

impl Logs {
    pub(super) fn new(plan: &Plan) -> Self {
        let node = || Node {
            ends: vec![Predecessor::genesis(GROUP)],
            forgotten: (0, Vec::new()),
            durable_then: Position(0),
            cut_epoch: CutEpoch(0),
            committed: 1,
            durability: plan.durability,
            durable: Position(0),
            promised: Position(0),
            incarnation: Incarnation(0),
            committed_then: 1,
            fence_sent: Leadership::default(),
            log_sync_fence: None,
            fence_seen: Leadership::default(),
            fenced_at: None,
            truncations: Truncations::default(),
        };
        Self {
            plan: plan.clone(),
            nodes: (0..plan.nodes).map(|_| node()).collect(),
            committed: vec![Predecessor::genesis(GROUP)],
            committed_in: Vec::new(),
            committed_at: vec![Nanos(0)],
            observer_lag_ns: 0,
            chains: BTreeMap::new(),
            frames: Frames::default(),
        }
    }

    /// Adopts a changed configuration.
    pub(super) fn configured(&mut self, plan: &Plan) {
        self.plan = plan.clone();
    }

    pub(super) fn knows_more(&self, node: usize, other: usize) -> bool {
        let Node { ends, committed, .. } = &self.nodes[node];
        self.nodes[other].ends.get(committed - 1) != ends.get(committed - 1)
    }

    pub(super) fn end_at(&self, node: usize, position: Position) -> Option<Predecessor> {
        self.nodes[node].ends.iter().find(|end| end.position == position).copied()
    }

    /// The number of committed entries.
    pub(super) fn committed(&self) -> u64 {
        self.committed.len() as u64 - 1
    }

    /// Records and checks what a core has truncated, appended and committed since its last step.
    pub(super) fn follow(
        &mut self,
        now: Nanos,
        node: usize,
        core: &SimCore,
        observed: &Observation,
        voters: Voters,
    ) -> Checked {
        let known = &mut self.nodes[node];
        if observed.cutting_at.is_some() {
            known.truncations.fence.get_or_insert(observed.fence);
        } else if observed.cut_epoch != known.cut_epoch {
            known.cut_epoch = observed.cut_epoch;
            let fence = known.truncations.fence.take().unwrap_or(observed.fence);
            self.check_truncation(node, core, fence)?;
        }
        self.appended(node, core, observed)?;
        self.promises(node, observed);
        self.commit(node, observed, voters)?;
        self.nodes[node].durability = observed.durability;
        self.committed_at.resize(self.committed.len(), now);
        let lacks = self.committed_at.get(self.nodes[node].committed);
        if let (Some(at), true, RoleState::Follows { matched: true }) =
            (lacks, self.plan.observers[node], observed.doing)
        {
            self.observer_lag_ns = self.observer_lag_ns.max(now.since(*at));
        }
        Ok(())
    }

    /// Checks a truncation made under `fence`. A follower of an older leadership may truncate an entry
    /// that a newer leadership has committed, provided that it does not know of the commit.
    fn check_truncation(&mut self, node: usize, core: &SimCore, fence: Leadership) -> Checked {
        let log = core.log();
        let known = &mut self.nodes[node];
        known.truncations.done.push(known.cut_epoch);
        // A lost segment can take a term start and leave the padding before it, which holds no entry.
        let lone_padding = known.ends.last_chunk().and_then(|[before, last]| {
            let lone = before.sequence == last.sequence && before.term < last.term;
            (lone && self.plan.host_faults).then_some(*last)
        });
        while let Some(&end) = known.ends.last()
            && end.position >= log.hot_base()
            && log.predecessor_at(end.position) != Some(end)
        {
            known.ends.pop();
            let index = known.ends.len();
            let committed_in = self.committed_in.iter().find(|(_, count)| index < *count);
            let bound = committed_in.is_some_and(|(of, _)| *of <= fence);
            let committed = self.committed.get(index) == Some(&end) && lone_padding != Some(end);
            if committed && (bound || index < known.committed) {
                let text = format!("node {node} cut the committed entry before {}", end.position);
                return Err(Violation::new("committed_cut", text));
            }
        }
        let end = known.ends.last().map_or(Position(0), |end| end.position);
        known.durable = known.durable.min(end);
        known.promised = known.promised.min(end);
        known.committed = known.committed.min(known.ends.len());
        Ok(())
    }

    fn appended(&mut self, node: usize, core: &SimCore, observed: &Observation) -> Checked {
        let known = &mut self.nodes[node];
        let mut end = *known.ends.last().expect("genesis stays");
        if end.position == observed.tail.position {
            return Ok(());
        }
        // Data requested before a fence must not be appended after it. One step may append (a
        // durability change, for example) and then fence; the fence reply then includes that entry.
        let fenced_before = observed.fence == known.fence_seen;
        let pulls = known.log_sync_fence.is_some_and(|at| at >= observed.fence);
        if observed.doing == RoleState::Idle && fenced_before && !pulls {
            let text = format!("the log of node {node} grows after the fence {}", observed.fence);
            return Err(Violation::new("fence", text));
        }
        for (_, header, payload) in core.log().frames(end.position, observed.tail.position) {
            end = end.after(&header);
            known.ends.push(end);
            let (chain, first) =
                *self.chains.entry((end.term, end.position)).or_insert((end.chain, node));
            if chain != end.chain {
                let text = format!(
                    "nodes {first} and {node} differ at {} in term {}",
                    end.position, end.term
                );
                return Err(Violation::new("log_matching", text));
            }
            self.frames.joined(node, end.position, &header, payload)?;
        }
        if end == observed.tail {
            return Ok(());
        }
        let text = format!("node {node} ends at {:?}, walked to {end:?}", observed.tail);
        Err(Violation::new("log_matching", text))
    }

    fn promises(&mut self, node: usize, observed: &Observation) {
        let known = &mut self.nodes[node];
        if observed.fence != known.fence_seen {
            let pulls = known.log_sync_fence.is_some_and(|at| at >= observed.fence);
            let rests = observed.doing == RoleState::Idle && !pulls;
            known.fenced_at = rests.then_some((observed.fence, observed.tail.position));
        }
        known.fence_seen = observed.fence;
        let floor =
            |position: Position| observed.cutting_at.map_or(position, |at| position.min(at));
        known.durable = floor(known.durable.max(observed.durable.0));
        let follows = matches!(observed.doing, RoleState::Follows { matched: true });
        if follows
            && observed.may_ack_memory
            && !observed.provisional
            && observed.durability.follower == DurabilityLevel::Memory
        {
            known.promised = known.promised.max(observed.tail.position);
        }
        known.promised = floor(known.promised.max(known.durable));
    }

    fn commit(&mut self, node: usize, observed: &Observation, voters: Voters) -> Checked {
        let commit = observed.commit.0.min(observed.tail.position);
        let from = self.committed.len();
        let known = &self.nodes[node];
        let mut index = known.committed;
        while let Some(&end) = known.ends.get(index)
            && end.position <= commit
        {
            match self.committed.get(index) {
                None => self.committed.push(end),
                Some(committed) if *committed == end => {}
                Some(committed) => {
                    let text = format!(
                        "node {node} took {end:?} as committed where {committed:?} was committed"
                    );
                    return Err(Violation::new("committed_changed", text));
                }
            }
            index += 1;
        }
        self.nodes[node].committed = index;
        if self.committed.len() == from {
            return Ok(());
        }
        match self.committed_in.last_mut() {
            Some((last, count)) if *last == observed.fence => *count = self.committed.len(),
            _ => self.committed_in.push((observed.fence, self.committed.len())),
        }
        self.newly_committed(node, observed, voters)
    }

    /// Checks the commit rule. `node` is the first to report this commit, so it counted the quorum.
    fn newly_committed(&self, node: usize, observed: &Observation, voters: Voters) -> Checked {
        let index = self.committed.len() - 1;
        let end = self.committed[index];
        // An entry that changes the durability may be committed and applied in one step.
        let weakest = weaker(self.nodes[node].durability, observed.durability);
        let holds = |other: &usize| self.holds(*other, node, index, weakest);
        let held = (0..self.nodes.len()).filter(|&n| voters.has(n)).filter(holds).count();
        if held < voters.majority() {
            let text = format!("node {node} committed {end:?}, which {held} voters hold");
            return Err(Violation::new("committed_on_a_quorum", text));
        }
        if matches!(observed.doing, RoleState::Leads { .. }) && end.term != observed.fence.term {
            let text = format!("node {node} committed {end:?} in {}", observed.fence);
            return Err(Violation::new("own_term_commit", text));
        }
        Ok(())
    }

    /// Whether `other` holds the committed entry `index` at the durability level of its role.
    fn holds(&self, other: usize, leader: usize, index: usize, durability: Durability) -> bool {
        let level = if other == leader { durability.leader } else { durability.follower };
        let (known, end) = (&self.nodes[other], self.committed[index]);
        let there = known.ends.get(index) == Some(&end);
        let (left, forgotten) = &known.forgotten;
        let forgot = index.checked_sub(*left).and_then(|index| forgotten.get(index));
        if forgot == Some(&end)
            && (level == DurabilityLevel::Memory || end.position <= known.durable_then)
        {
            return true;
        }
        there && (level == DurabilityLevel::Memory || known.durable >= end.position)
    }

    /// Checks that a new leader has everything committed in older leaderships. A leader that is
    /// elected late may lack entries of a newer leadership, but no quorum follows it any more.
    pub(super) fn leader_is_complete(&self, node: usize, leadership: Leadership) -> Checked {
        let older = self.committed_in.iter().filter(|(of, _)| *of < leadership);
        let Some(index) = older.map(|(_, count)| count - 1).max() else { return Ok(()) };
        if self.nodes[node].ends.get(index) == Some(&self.committed[index]) {
            return Ok(());
        }
        let text = format!(
            "node {node} leads {leadership} without the committed entry before {}",
            self.committed[index].position
        );
        Err(Violation::new("leader_completeness", text))
    }

    pub(super) fn fence_sent(&mut self, node: usize, to: Leadership) {
        let known = &mut self.nodes[node];
        known.fence_sent = known.fence_sent.max(to);
    }

    /// Checks that the core appended nothing after its fence reply within the same step.
    pub(super) fn ended_at_fence(
        &mut self,
        node: usize,
        at: Leadership,
        tail: Position,
    ) -> Checked {
        let seen = self.nodes[node].fenced_at.take_if(|(fence, _)| *fence == at);
        match seen {
            Some((_, end)) if end != tail => {
                let text =
                    format!("node {node} ended at {tail} at the fence {at}, and then at {end}");
                Err(Violation::new("fence", text))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the log has not grown past a fence reply, unless the node has since taken a role
    /// or started a log sync.
    pub(super) fn fenced(
        &self,
        node: usize,
        (to, tail): (Leadership, Position),
        now: &Observation,
    ) -> Checked {
        let pulls = self.nodes[node].log_sync_fence.is_some_and(|at| at >= to);
        let stands = now.fence == to && now.doing == RoleState::Idle && !pulls;
        if stands && now.tail.position > tail {
            let end = now.tail.position;
            let text = format!("node {node} answered the fence {to} with {tail}, and has {end}");
            return Err(Violation::new("fence", text));
        }
        Ok(())
    }

    pub(super) fn take_over(&mut self, node: usize) {
        let known = &mut self.nodes[node];
        known.log_sync_fence = Some(known.fence_sent);
    }

    pub(super) fn truncation_reported(&mut self, node: usize, from: Position, to: Position) {
        self.nodes[node].truncations.reported.push((from, to));
    }

    /// Checks that every truncation was reported and has its own quarantine file of the right size.
    pub(super) fn truncations_are_saved(&mut self, node: usize, disk: &MemoryDisk) -> Checked {
        let truncations = &mut self.nodes[node].truncations;
        while let Some(epoch) = truncations.done.get(truncations.looked_at) {
            let Some((from, to)) = truncations.reported.get(truncations.looked_at) else {
                let text = format!("node {node} cut its log, number {}, and told nobody", epoch.0);
                return Err(Violation::new("cut_kept", text));
            };
            truncations.looked_at += 1;
            let stem = format!("quarantine/{:08x}-{:016x}-{:016x}", epoch.0, from.0, to.0);
            // The name has a numeric suffix if an interrupted attempt left a file.
            let names = disk.list().unwrap_or_default().into_iter();
            let name = names.filter(|name| name.starts_with(&stem)).max_by_key(String::len);
            let kept =
                name.and_then(|name| disk.bytes(&name)).map_or(0, |bytes| bytes.len() as u64);
            if kept != SEGMENT_HEADER_BYTES as u64 + to.since(*from) {
                let text = format!("node {node} cut {from} to {to}, and kept {kept} bytes of it");
                return Err(Violation::new("cut_kept", text));
            }
        }
        Ok(())
    }

    /// Checks that a readmitted node has synced everything that was committed when it returned.
    pub(super) fn readmitted(&self, node: usize) -> Checked {
        let known = &self.nodes[node];
        let end = self.committed[known.committed_then - 1];
        let there = known.ends.get(known.committed_then - 1) == Some(&end);
        if there && known.durable >= end.position {
            return Ok(());
        }
        let text = format!("node {node} without the committed entry before {}", end.position);
        Err(Violation::new("readmitted_early", text))
    }

    /// Resets the shadow log of a node whose disk was replaced.
    pub(super) fn wiped(&mut self, node: usize) {
        let known = &mut self.nodes[node];
        let had = known.ends.split_off(1);
        // After a second wipe with an empty log, acknowledgements from before the first one may
        // still be in flight.
        let (forgotten, durable_then) = if had.is_empty() {
            (core::mem::take(&mut known.forgotten), known.durable_then)
        } else {
            ((1, had), known.durable)
        };
        *known = Node {
            ends: core::mem::take(&mut known.ends),
            forgotten,
            durable_then,
            cut_epoch: CutEpoch(0),
            committed: 1,
            durability: known.durability,
            durable: Position(0),
            promised: Position(0),
            incarnation: Incarnation(0),
            committed_then: 1,
            fence_sent: Leadership::default(),
            log_sync_fence: None,
            fence_seen: Leadership::default(),
            fenced_at: None,
            truncations: Truncations::default(),
        };
    }

    /// Checks that a snapshot from a peer ends at a committed entry, at or after the node's own commit.
    fn installed(&mut self, node: usize, position: Position) -> Checked {
        let Some(index) = self.committed.iter().position(|end| end.position == position) else {
            let text =
                format!("node {node} took a snapshot at {position}, where nothing was committed");
            return Err(Violation::new("snapshot_committed", text));
        };
        let known = &mut self.nodes[node];
        if index < known.committed {
            let text =
                format!("node {node} took a snapshot at {position} and gave up committed entries");
            return Err(Violation::new("committed_cut", text));
        }
        known.ends = self.committed[..=index].to_vec();
        known.durable = known.durable.min(position);
        known.promised = known.promised.min(position);
        Ok(())
    }

    /// Checks a recovered log. It must be a prefix of the previous log and contain all synced and
    /// acknowledged entries, unless the node knows that it may have lost some.
    pub(super) fn started(&mut self, node: usize, started: &Started) -> Checked {
        if let Some(position) = started.installed {
            self.installed(node, position)?;
        }
        let known = &mut self.nodes[node];
        if let Some(opened) = &started.opened {
            // The node stopped cleanly before it wrote the new generation's entries.
            if known.ends.last() != Some(&opened.behind) {
                let text = format!("node {node} stopped at {:?}, {opened:?}", known.ends.last());
                return Err(Violation::new("durable_lost", text));
            }
            known.ends.extend(&opened.ends);
        }
        let tail = started.tail;
        let Some(last) = known.ends.iter().rposition(|end| *end == tail) else {
            let text = format!("node {node} came back with {tail:?}, which it never had");
            return Err(Violation::new("durable_lost", text));
        };
        // Damage to entries that no seal covers looks like a torn write, and the node starts as
        // provisional. A truncated or lost segment may leave no torn bytes to remove.
        let noticed = started.torn || started.rolled_back || self.plan.host_faults;
        let admits_loss = started.rotted && noticed && started.provisional;
        if started.rolled_back && !started.rotted && !started.stateless {
            let text = format!("node {node} reports a lost segment, but no file was damaged");
            return Err(Violation::new("durable_lost", text));
        }
        if tail.position < known.durable && !admits_loss {
            let text =
                format!("node {node}: {} was durable, came back with {tail:?}", known.durable);
            return Err(Violation::new("durable_lost", text));
        }
        if tail.position < known.promised && !started.provisional {
            let text = format!(
                "node {node} had promised {}, came back with {tail:?} and does not say so",
                known.promised
            );
            return Err(Violation::new("promise_lost", text));
        }
        // A node that was already provisional keeps its incarnation and its readmission target.
        if started.provisional
            && core::mem::replace(&mut known.incarnation, started.incarnation)
                != started.incarnation
        {
            known.committed_then = self.committed.len();
        }
        let forgotten = known.ends.split_off(last + 1);
        // A stateless node with an empty log keeps the record of its earlier wipe.
        if !started.stateless || !forgotten.is_empty() {
            known.forgotten = (last + 1, if started.provisional { forgotten } else { Vec::new() });
            known.durable_then = if admits_loss { known.durable } else { Position(0) };
        }
        known.committed = known.committed.min(known.ends.len());
        known.durable = tail.position;
        known.promised = tail.position;
        (known.fence_sent, known.log_sync_fence) = (started.fence, None);
        (known.fence_seen, known.fenced_at) = (started.fence, None);
        known.truncations = Truncations::default();
        // Recovery does not advance the cut epoch; the core continues from the node state.
        known.cut_epoch = started.cut_epoch;
        Ok(())
    }
}
