//! Applies the rule for the votes of always-slave nodes to what this node has heard.

use core::sync::atomic::Ordering::Relaxed;

use super::Controller;
use crate::membership::changes::MembershipChange;
use crate::membership::tie_breakers::{Heard, Promotion, Votes};
use quorate_base::frame::members::ListedMember;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Nanos, NodeId};

impl Controller {
    fn votes(&self) -> Votes<'_, impl Fn(NodeId) -> Heard> {
        let founding_level = self.shared.words().founding_level.load(Relaxed);
        let never_silent = self.mutants.has(Mutant::KeepSilentTieBreaker);
        Votes::new(self.members.list(), founding_level, move |node| {
            let silence_ns =
                if never_silent { 0 } else { self.election.silence_ns(self.now, node) };
            Heard {
                never_leads: self.overwrite.says_it_never_leads(node),
                is_present: self.election.is_present(node),
                silence_ns,
                is_gone: silence_ns >= self.reboot_ns,
            }
        })
    }

    pub(super) fn adjust_tie_breakers(&mut self, now: Nanos) {
        // The founding level is unknown until the first entry is applied.
        if self.levels.in_force() == 0 || self.is_switching_sites() {
            return;
        }
        let Some(adjustment) = self.votes().next_change() else { return };
        self.members.adjust_tie_breakers(now, adjustment);
    }

    /// A request that promotes nobody is ordinary.
    #[must_use]
    pub fn promotion(&self, request: &MembershipChange) -> Promotion {
        match *request {
            MembershipChange::Promote { node, .. } => self.votes().promotion(node),
            _ => Promotion::Ordinary,
        }
    }

    /// Whether this change would make an election depend on a process that never leads.
    #[must_use]
    pub fn follower_needed_for_quorum(&self, request: &MembershipChange) -> bool {
        self.promotion(request) == Promotion::Refused
    }

    /// The always-slave voters that would keep their votes if they were lost.
    pub fn fixed_slave_voters(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.members.list().members().map(ListedMember::node);
        nodes.filter(|node| self.votes().is_fixed(*node))
    }
}
