//! Detects diverged replicas. Nodes exchange state hashes at fixed entry intervals, and compare them here.

use quorate_base::types::{Generation, NodeId, Sequence};

/// The number of checkpoints kept. A node that lags further is compared at a later checkpoint.
const CHECKPOINTS_MAX: usize = 64;

/// The received state hashes, by checkpoint.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct StateHashes {
    own: NodeId,
    /// The nodes whose hashes count towards a majority.
    voters: Vec<NodeId>,
    checkpoints: Vec<Checkpoint>,
    generation: Generation,
    /// The last entry at which this node had the majority's hash.
    agreed: Sequence,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Checkpoint {
    sequence: Sequence,
    hashes: Vec<(NodeId, u64)>,
    settled: bool,
}

/// What the comparison of one checkpoint says about this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// No mismatch, or no result yet.
    Open,
    /// A majority has another hash: this node has diverged.
    Minority {
        /// This node's hash.
        own: u64,
        /// The majority's hash.
        majority: u64,
    },
    /// No hash can reach a majority, whatever the remaining voters report.
    NoMajority,
}

impl StateHashes {
    /// Starts with no hashes. An observer is compared with the majority of `voters`, but does not count towards it.
    #[must_use]
    pub fn new(own: NodeId, voters: impl IntoIterator<Item = NodeId>) -> Self {
        let voters = voters.into_iter().collect();
        let checkpoints = Vec::with_capacity(CHECKPOINTS_MAX);
        Self { own, voters, checkpoints, generation: Generation::default(), agreed: Sequence(0) }
    }

    /// Forgets the hashes of another generation, whose entries may have been replaced.
    pub(crate) fn enter(&mut self, generation: Generation) {
        if core::mem::replace(&mut self.generation, generation) != generation {
            self.checkpoints.clear();
        }
    }

    /// The last entry at which this node had the majority's hash; 0 if none is known.
    #[must_use]
    pub fn agreed(&self) -> Sequence {
        self.agreed
    }

    /// A later entry at which a voter has another hash than this node, and that voter.
    #[must_use]
    pub fn dispute(&self) -> Option<(Sequence, NodeId)> {
        let mut open = self.checkpoints.iter().rev().take_while(|checkpoint| !checkpoint.settled);
        open.find_map(|Checkpoint { sequence, hashes, .. }| {
            let (_, own) = hashes.iter().find(|(node, _)| *node == self.own)?;
            let other =
                hashes.iter().find(|(node, hash)| hash != own && self.voters.contains(node));
            Some((*sequence, other?.0))
        })
    }

    /// This node's hash after `sequence`, if it is still kept.
    pub(crate) fn own_at(&self, sequence: Sequence) -> Option<u64> {
        let checkpoint = self.checkpoints.iter().find(|kept| kept.sequence == sequence)?;
        checkpoint.hashes.iter().find(|(node, _)| *node == self.own).map(|(_, hash)| *hash)
    }

    /// Records a hash, which may be this node's own. Returns a mismatch at most once per checkpoint.
    pub fn hear(&mut self, node: NodeId, sequence: Sequence, hash: u64) -> Comparison {
        let index = match self.checkpoints.binary_search_by_key(&sequence, |c| c.sequence) {
            Ok(index) => index,
            Err(mut index) => {
                if self.checkpoints.len() == CHECKPOINTS_MAX {
                    if index == 0 {
                        return Comparison::Open; // older than every kept checkpoint
                    }
                    self.checkpoints.remove(0);
                    index -= 1;
                }
                let fresh = Checkpoint { sequence, hashes: Vec::new(), settled: false };
                self.checkpoints.insert(index, fresh);
                index
            }
        };
        let checkpoint = &mut self.checkpoints[index];
        match checkpoint.hashes.iter_mut().find(|(from, _)| *from == node) {
            // A state can also change without an entry, for example in a query.
            Some(known) => checkpoint.settled &= core::mem::replace(&mut known.1, hash) == hash,
            None => checkpoint.hashes.push((node, hash)),
        }
        self.compare(index)
    }

    fn compare(&mut self, index: usize) -> Comparison {
        let majority = self.voters.len() / 2 + 1;
        let checkpoint = &mut self.checkpoints[index];
        if checkpoint.settled {
            return Comparison::Open;
        }
        let counted = || checkpoint.hashes.iter().filter(|(node, _)| self.voters.contains(node));
        let votes = |hash: u64| counted().filter(|(_, h)| *h == hash).count();
        let winner = counted().map(|(_, h)| *h).find(|&h| votes(h) >= majority);
        let silent = self.voters.len().saturating_sub(counted().count());
        let most = counted().map(|(_, hash)| votes(*hash)).max().unwrap_or(0);
        let own = checkpoint.hashes.iter().find(|(node, _)| *node == self.own).map(|(_, h)| *h);
        match (winner, own) {
            (Some(majority), Some(own)) => {
                checkpoint.settled = true;
                if own == majority {
                    self.agreed = self.agreed.max(checkpoint.sequence);
                    Comparison::Open
                } else {
                    Comparison::Minority { own, majority }
                }
            }
            (None, Some(_)) if most + silent < majority => {
                checkpoint.settled = true;
                Comparison::NoMajority
            }
            _ => Comparison::Open,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_three(own: u16) -> StateHashes {
        StateHashes::new(NodeId(own), (0..3).map(NodeId))
    }

    #[test]
    fn observers_make_no_majority_and_are_judged_by_that_of_the_voters() {
        let mut voter = of_three(0);
        let mut observer = of_three(3);
        for hashes in [&mut voter, &mut observer] {
            for (node, hash) in [(0, 7), (3, 8), (4, 8)] {
                assert_eq!(hashes.hear(NodeId(node), Sequence(1), hash), Comparison::Open);
            }
        }
        assert_eq!(voter.hear(NodeId(1), Sequence(1), 7), Comparison::Open);
        let verdict = observer.hear(NodeId(1), Sequence(1), 7);
        assert_eq!(verdict, Comparison::Minority { own: 8, majority: 7 });
        // Observers neither hide a disagreement among the voters nor trigger it early.
        let mut voter = of_three(0);
        for (node, hash) in [(0, 1), (3, 9), (4, 9), (1, 2)] {
            assert_eq!(voter.hear(NodeId(node), Sequence(2), hash), Comparison::Open);
        }
        assert_eq!(voter.hear(NodeId(2), Sequence(2), 3), Comparison::NoMajority);
    }

    #[test]
    fn the_minority_stops_and_the_majority_goes_on() {
        let mut odd = of_three(2);
        let mut even = of_three(0);
        for hashes in [&mut odd, &mut even] {
            assert_eq!(hashes.hear(NodeId(2), Sequence(100), 7), Comparison::Open);
            assert_eq!(hashes.hear(NodeId(0), Sequence(100), 8), Comparison::Open);
        }
        let verdict = odd.hear(NodeId(1), Sequence(100), 8);
        assert_eq!(verdict, Comparison::Minority { own: 7, majority: 8 });
        assert_eq!(even.hear(NodeId(1), Sequence(100), 8), Comparison::Open);
    }

    #[test]
    fn with_no_majority_all_stop() {
        let mut hashes = of_three(0);
        hashes.hear(NodeId(0), Sequence(1), 1);
        hashes.hear(NodeId(1), Sequence(1), 2);
        assert_eq!(hashes.hear(NodeId(2), Sequence(1), 3), Comparison::NoMajority);
    }

    #[test]
    fn a_node_that_gets_there_late_is_still_compared() {
        let mut hashes = of_three(2);
        hashes.hear(NodeId(0), Sequence(1), 1);
        hashes.hear(NodeId(1), Sequence(1), 1);
        let late = hashes.hear(NodeId(2), Sequence(1), 2);
        assert_eq!(late, Comparison::Minority { own: 2, majority: 1 });
    }

    #[test]
    fn memory_is_bounded() {
        let mut hashes = of_three(0);
        for sequence in 0..1000 {
            hashes.hear(NodeId(1), Sequence(sequence), 1);
        }
        assert_eq!(hashes.checkpoints.len(), CHECKPOINTS_MAX);
        assert_eq!(hashes.hear(NodeId(1), Sequence(3), 1), Comparison::Open);
    }

    #[test]
    fn disagreement_is_a_dispute_only_while_absent_voters_can_decide_it() {
        let mut hashes = StateHashes::new(NodeId(0), (0..5).map(NodeId));
        for node in 0..3 {
            hashes.hear(NodeId(node), Sequence(1), 7);
            assert_eq!(hashes.hear(NodeId(node), Sequence(2), node.into()), Comparison::Open);
        }
        assert_eq!(hashes.dispute(), Some((Sequence(2), NodeId(1))));
        assert_eq!(hashes.hear(NodeId(3), Sequence(2), 3), Comparison::NoMajority);
        assert_eq!((hashes.agreed(), hashes.dispute()), (Sequence(1), None));
    }

    #[test]
    fn hashes_of_an_earlier_generation_are_not_compared() {
        let mut hashes = of_three(2);
        hashes.hear(NodeId(0), Sequence(1), 1);
        hashes.hear(NodeId(1), Sequence(1), 1);
        hashes.enter(Generation::from_u64(9));
        assert_eq!(hashes.hear(NodeId(2), Sequence(1), 2), Comparison::Open);
    }
}
