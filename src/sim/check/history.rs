//! Checks client replies against the order in which commands were applied.
//!
//! A command's reply is its index (its *place*) in the applied order. The history is therefore
//! linearizable if and only if the indexes match that order, and no request that began after
//! another had ended has an earlier index.
//!
//! # Invariants
//!
//! * `applied_order`, `state_hash`: all nodes apply the same commands in the same order and reach the
//!   same state (Raft §5.4.3).
//! * `applied_twice`, `linearizable`: commands apply once, and replies are linearizable (Raft §8).
//! * `answered_too_early`: a reply describes only commands that have been applied.
//! * `wrong_answer`: a client's commands are answered once and in order, and a refused one has no effect.
//! * `expired`: a command that was reported as expired is never applied, in any term.
//! * `acknowledged_lost`: at the end, every member has applied every acknowledged command.
//! * `hash_interval`: a node hashes its state at every multiple of the interval, also inside a run.
//! * `cluster_time`: cluster time never decreases within a process instance.

use core::sync::atomic::Ordering::Relaxed;
use std::collections::{BTreeMap, BTreeSet};

use super::{Checked, Violation};
use crate::host::machine::HASH_INTERVAL;
use crate::workload::client::{ClientResult, Ended};
use crate::workload::ledger::Ledger;
use quorate_base::link::Shared;
use quorate_base::types::{Nanos, NodeId, Sequence, Timestamp};

/// By sequence: a node's own state hash, and the hashes that its peers reported.
type Hashes = BTreeMap<u64, (Option<u64>, BTreeMap<NodeId, u64>)>;

/// The history of all clients.
pub(super) struct History {
    /// The nodes whose hashes count towards a majority.
    voters: Vec<NodeId>,
    /// Commands in applied order. `known` holds the same commands as a set.
    order: Vec<u64>,
    known: BTreeSet<u64>,
    /// The commands that were reported as expired.
    expired: BTreeSet<u64>,
    /// By node: how many commands of `order` its current process instance has applied.
    applied: Vec<usize>,
    hashes: BTreeMap<u64, (u64, usize)>,
    hashed: Vec<u64>,
    /// For each reply: its time, and the highest command count that any client knew by then.
    reported: Vec<(Nanos, u64)>,
    acknowledged: BTreeMap<u64, u64>,
    /// By node: the last observed cluster time.
    times: Vec<Timestamp>,
    /// By node: the hashes seen since its service was made to diverge, if it was.
    diverged: Vec<Option<Hashes>>,
}

impl History {
    pub(super) fn new(nodes: usize, voters: Vec<NodeId>) -> Self {
        Self {
            voters,
            order: Vec::new(),
            known: BTreeSet::new(),
            expired: BTreeSet::new(),
            applied: vec![0; nodes],
            hashes: BTreeMap::new(),
            hashed: vec![0; nodes],
            reported: Vec::new(),
            acknowledged: BTreeMap::new(),
            times: vec![Timestamp(0); nodes],
            diverged: vec![None; nodes],
        }
    }

    /// Replaces the set of voters.
    pub(super) fn configured(&mut self, voters: Vec<NodeId>) {
        self.voters = voters;
    }

    /// The number of applied commands.
    pub(super) fn commands(&self) -> u64 {
        self.order.len() as u64
    }

    /// The command at this index of the applied order.
    pub(super) fn at(&self, place: u64) -> Option<u64> {
        self.order.get(place as usize).copied()
    }

    /// The highest command count that any client had learned before `time`.
    pub(super) fn known_before(&self, time: Nanos) -> u64 {
        let before = self.reported.partition_point(|(at, _)| *at < time);
        before.checked_sub(1).map_or(0, |index| self.reported[index].1)
    }

    pub(super) fn restarted(&mut self, node: usize) {
        self.applied[node] = 0;
        self.hashed[node] = 0;
        self.times[node] = Timestamp(0);
        self.diverged[node] = None;
    }

    /// Cluster time never goes back.
    pub(super) fn time(&mut self, node: usize, time: Timestamp) -> Checked {
        let before = core::mem::replace(&mut self.times[node], time);
        if time >= before {
            return Ok(());
        }
        let text = format!("on node {node} it went from {} back to {}", before.0, time.0);
        Err(Violation::new("cluster_time", text))
    }

    pub(super) fn diverged(&mut self, node: usize) {
        self.diverged[node] = Some(BTreeMap::new());
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.diverged.iter().any(Option::is_some)
    }

    pub(super) fn is_contradicted(&self) -> bool {
        let majority = self.voters.len() / 2 + 1;
        let contradicted = |(own, others): &(Option<u64>, BTreeMap<NodeId, u64>)| {
            let others = others.iter().filter(|(node, _)| self.voters.contains(node));
            own.is_some() && others.filter(|(_, hash)| Some(**hash) != *own).count() >= majority
        };
        self.diverged.iter().flatten().any(|hashes| hashes.values().any(contradicted))
    }

    pub(super) fn hash_received(&mut self, node: usize, from: NodeId, after: Sequence, hash: u64) {
        if let Some(hashes) = &mut self.diverged[node] {
            hashes.entry(after.0).or_default().1.insert(from, hash);
        }
    }

    /// Compares what a node has applied with what others have.
    pub(super) fn applied(&mut self, node: usize, ledger: &Ledger) -> Checked {
        let entries = ledger.entries();
        while let Some(&number) = entries.get(self.applied[node]) {
            let place = self.applied[node];
            match self.order.get(place) {
                None => {
                    self.order.push(number);
                    if !self.known.insert(number) {
                        let text = format!("command {number:x} took effect twice, on node {node}");
                        return Err(Violation::new("applied_twice", text));
                    }
                    self.check_expiry(number)?;
                }
                Some(first) if *first == number => {}
                Some(first) => {
                    let text = format!("place {place}: {first:x}, and {number:x} on node {node}");
                    return Err(Violation::new("applied_order", text));
                }
            }
            self.applied[node] += 1;
        }
        Ok(())
    }

    fn check_expiry(&self, number: u64) -> Checked {
        if self.expired.contains(&number) && self.known.contains(&number) {
            let text = format!("command {number:x} was reported as expired, and took effect");
            return Err(Violation::new("expired", text));
        }
        Ok(())
    }

    /// Compares the state hash that a node's core publishes with those of the other nodes.
    pub(super) fn hash(&mut self, node: usize, shared: &Shared) -> Checked {
        let words = shared.words();
        let (sequence, hash) = (words.hash_sequence.load(Relaxed), words.state_hash.load(Relaxed));
        let applied = words.applied_sequence.load(Relaxed);
        if sequence > 0 && applied >= sequence + HASH_INTERVAL {
            let text =
                format!("node {node} has applied entry {applied}, and last hashed {sequence}");
            return Err(Violation::new("hash_interval", text));
        }
        if sequence == self.hashed[node] {
            return Ok(());
        }
        self.hashed[node] = sequence;
        if let Some(hashes) = &mut self.diverged[node] {
            hashes.entry(sequence).or_default().0 = Some(hash);
            return Ok(());
        }
        let (known, first) = *self.hashes.entry(sequence).or_insert((hash, node));
        if known == hash {
            return Ok(());
        }
        let text = format!("after entry {sequence}: nodes {first} and {node} differ");
        Err(Violation::new("state_hash", text))
    }

    pub(super) fn ended(&mut self, now: Nanos, ended: &Ended) -> Checked {
        let reached = match ended.reported {
            ClientResult::Placed { number, place } => {
                if self.order.get(place as usize) != Some(&number) {
                    let text = format!("command {number:x} was told place {place}");
                    return Err(Violation::new("answered_too_early", text));
                }
                if let Some(before) = self.acknowledged.insert(number, place) {
                    let text = format!("command {number:x} was answered twice: {before}, {place}");
                    return Err(Violation::new("wrong_answer", text));
                }
                place + 1
            }
            ClientResult::Counted { count } => {
                if count > self.commands() {
                    let text = format!("told {count} of {} commands", self.commands());
                    return Err(Violation::new("answered_too_early", text));
                }
                count
            }
            ClientResult::Refused { number } | ClientResult::NoRoom { number, .. } => {
                if self.known.contains(&number) {
                    let text = format!("command {number:x} was refused, and took effect");
                    return Err(Violation::new("wrong_answer", text));
                }
                return Ok(());
            }
            ClientResult::Expired { number } => {
                self.expired.insert(number);
                return self.check_expiry(number);
            }
            ClientResult::OutOfOrder { number } => {
                let text = format!("command {number:x} was answered before an earlier one");
                return Err(Violation::new("wrong_answer", text));
            }
            ClientResult::Unknown => return Ok(()),
            ClientResult::Wrong(outcome) => {
                return Err(Violation::new("wrong_answer", format!("{outcome:?}")));
            }
        };
        let known = self.known_before(ended.sent_at);
        // A command is ordered after all commands known when it was sent; a query counts at least those.
        let least = match ended.reported {
            ClientResult::Placed { .. } => known + 1,
            _ => known,
        };
        if reached < least {
            let text =
                format!("{:?} sent at {}, when {known} were known", ended.reported, ended.sent_at);
            return Err(Violation::new("linearizable", text));
        }
        self.client_learned(now, reached);
        Ok(())
    }

    /// Records that a client has learned that `reached` commands were applied.
    pub(super) fn client_learned(&mut self, now: Nanos, reached: u64) {
        let highest = self.reported.last().map_or(0, |(_, reached)| *reached);
        self.reported.push((now, highest.max(reached)));
    }

    /// Checks that every member has applied every acknowledged command at its reported index.
    pub(super) fn finish(&self, belongs: impl Fn(usize) -> bool) -> Checked {
        let applied = || self.applied.iter().enumerate().filter(|(node, _)| belongs(*node));
        let whole = applied().map(|(_, applied)| *applied as u64).min().unwrap_or(0);
        for (number, place) in &self.acknowledged {
            if self.order.get(*place as usize) != Some(number) || whole <= *place {
                let text = format!("command {number:x}, acknowledged with place {place}");
                return Err(Violation::new("acknowledged_lost", text));
            }
        }
        Ok(())
    }
}
