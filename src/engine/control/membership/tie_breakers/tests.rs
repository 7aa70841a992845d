//! The rule together with the member changes that carry it out. Node 0 leads.

use super::*;
use crate::membership::changes::{ChangeOutput, Changes};
use quorate_base::frame::levels::LEVEL_8;
use quorate_base::frame::members::MemberRole;
use quorate_base::link::{ListInForce, MemberProgress};
use quorate_base::types::{Commit, Position};

const MAIN: Heard =
    Heard { never_leads: Some(false), is_present: true, silence_ns: 0, is_gone: false };
const SLAVE: Heard = Heard { never_leads: Some(true), ..MAIN };
const REBOOTING: Heard = Heard { is_present: false, silence_ns: SILENCE_NS, ..SLAVE };
const LOST: Heard = Heard { is_gone: true, ..REBOOTING };
const NEW: u64 = LEVEL_8;
const UPGRADED: u64 = 0;

struct Cluster {
    changes: Changes,
    founding_level: u64,
    heard: Vec<Heard>,
}

impl Cluster {
    fn new(founding_level: u64, heard: &[Heard]) -> Self {
        let voter = |node| ListedMember::new(NodeId(node as u16), MemberRole::Voter, 1, "");
        let list = MemberList::of((0..heard.len()).map(voter)).unwrap();
        let changes = Changes::new(NodeId(0), list, ListInForce::default());
        let mut cluster = Self { changes, founding_level, heard: Vec::new() };
        cluster.voters_with(heard);
        cluster
    }

    fn votes(&self) -> Votes<'_, impl Fn(NodeId) -> Heard> {
        let heard = |node: NodeId| self.heard[usize::from(node.0)];
        Votes::new(self.changes.list(), self.founding_level, heard)
    }

    fn commit(&mut self, node: NodeId) {
        let end = Position(64);
        let commit = Commit(end);
        let known =
            MemberProgress { node, term_opened: end, commit, provisional: false, promised: end };
        self.changes.weighed(&known, |node| self.heard[usize::from(node.0)].is_present);
        let Some(ChangeOutput::List(request)) = self.changes.poll() else { panic!("refused") };
        self.changes.adopt(&ListInForce {
            sequence: request.after.next(),
            end,
            list: request.list,
        });
        self.changes.weighed(&known, |_| true);
    }

    fn voters_with(&mut self, heard: &[Heard]) -> Vec<u16> {
        self.heard = heard.to_vec();
        for _ in 0..12 {
            let Some(adjustment) = self.votes().next_change() else {
                return self.votes().voters().map(|it| it.node().0).collect();
            };
            self.changes.adjust_tie_breakers(Nanos(0), adjustment);
            self.commit(adjustment.change.node());
        }
        panic!("the voters keep changing");
    }

    fn demote(&mut self, node: NodeId) {
        self.changes.ask(Nanos(0), MembershipChange::Demote(node), 1).unwrap();
        self.commit(node);
    }

    fn promote(&mut self, node: NodeId, expected: Promotion) {
        assert_eq!(self.votes().promotion(node), expected);
        self.changes.ask(Nanos(0), MembershipChange::Promote { node, priority: 1 }, 1).unwrap();
        self.changes.set_promotion(expected);
        self.commit(node);
    }
}

#[test]
fn voters_settle_after_any_change_of_modes() {
    let modes = |set: u32| [0, 1, 2, 4, 8, 16].map(|bit| if set & bit == 0 { MAIN } else { SLAVE });
    for (before, after) in (0..32).flat_map(|before| (0..32).map(move |after| (before, after))) {
        let slaves = u32::count_ones(after) as usize;
        let main = 6 - slaves;
        for (began, most) in [(NEW, 1 - main % 2), (UPGRADED, main - 1)] {
            let mut cluster = Cluster::new(began, &modes(before));
            let voters = cluster.voters_with(&modes(after));
            assert_eq!(cluster.votes().main_voters(), main);
            assert_eq!(voters.len(), main + slaves.min(most), "{before:b} to {after:b}");
        }
    }
}

#[test]
fn silent_tie_breaker_is_replaced_by_one_that_answers() {
    let mut cluster = Cluster::new(NEW, &[MAIN, MAIN, SLAVE, SLAVE]);
    let restarting = Heard { silence_ns: SILENCE_NS - 1, ..REBOOTING };
    assert_eq!(cluster.voters_with(&[MAIN, MAIN, restarting, SLAVE]), [0, 1, 2]);
    assert_eq!(cluster.voters_with(&[MAIN, MAIN, REBOOTING, REBOOTING]), [0, 1, 2]);
    assert_eq!(cluster.voters_with(&[MAIN, MAIN, REBOOTING, SLAVE]), [0, 1, 3]);
    assert_eq!(cluster.voters_with(&[MAIN, MAIN, SLAVE, SLAVE]), [0, 1, 3]);
    assert_eq!(cluster.votes().promotion(NodeId(2)), Promotion::Refused);
    assert_eq!(cluster.voters_with(&[MAIN, MAIN, LOST, LOST]), [0, 1]);
    assert_eq!(cluster.voters_with(&[MAIN, MAIN, SLAVE, LOST]), [0, 1, 2]);
}

#[test]
fn leader_that_never_heard_a_voter_demotes_it_only_if_it_is_marked() {
    for (last_mode, voters) in [(SLAVE, 2), (MAIN, 3)] {
        let mut cluster = Cluster::new(NEW, &[MAIN, MAIN, SLAVE]);
        cluster.voters_with(&[MAIN, MAIN, last_mode]);
        let unheard = Heard { never_leads: None, ..LOST };
        assert_eq!(cluster.voters_with(&[MAIN, MAIN, unheard]).len(), voters);
    }
}

#[test]
fn tie_breaker_that_an_operator_demotes_stays_an_observer() {
    let mut cluster = Cluster::new(NEW, &[MAIN, MAIN, SLAVE]);
    cluster.demote(NodeId(2));
    assert_eq!(cluster.voters_with(&[MAIN, MAIN, SLAVE]), [0, 1]);
}

#[test]
fn upgraded_cluster_keeps_its_voters_until_an_operator_promotes_a_tie_breaker() {
    let mut cluster = Cluster::new(UPGRADED, &[MAIN, MAIN, SLAVE]);
    assert_eq!(cluster.voters_with(&[MAIN, MAIN, LOST]), [0, 1, 2]);
    assert!(cluster.votes().is_fixed(NodeId(2)));
    cluster.demote(NodeId(2));
    cluster.promote(NodeId(2), Promotion::TieBreaker);
    assert!(!cluster.votes().is_fixed(NodeId(2)));
    for _ in 0..2 {
        assert_eq!(cluster.voters_with(&[MAIN, MAIN, LOST]), [0, 1]);
        assert_eq!(cluster.voters_with(&[MAIN, MAIN, SLAVE]), [0, 1, 2]);
    }
}

#[test]
fn operator_of_an_upgraded_cluster_can_give_all_votes_back() {
    let all = [MAIN, MAIN, MAIN, MAIN, SLAVE, SLAVE];
    let mut cluster = Cluster::new(UPGRADED, &all);
    cluster.demote(NodeId(4));
    cluster.demote(NodeId(5));
    cluster.promote(NodeId(4), Promotion::TieBreaker);
    cluster.promote(NodeId(5), Promotion::Ordinary);
    assert_eq!(cluster.voters_with(&all).len(), 6);
}
