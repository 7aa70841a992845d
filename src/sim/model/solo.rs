//! Two voters that may agree that node 0 goes on without node 1. When it may (`replica::alone`, `frame::members`), and the
//! commit rule, as they ship.
//!
//! An election is one step, and so is going on alone, at any moment: that the other one is gone is only believed. What was
//! acknowledged may be heard at any later time.

use std::sync::LazyLock;

use quorate_base::frame::members::{ListedMember, MemberList, MemberRole, Solo};
use quorate_base::link::DurabilityLevel;
use quorate_base::types::{Commit, NodeId, Position};
use quorate_replica::cluster::designated_primary;
use quorate_replica::leader::quorum::{LeaderSide, Progress, commit_position, majority};

use crate::model::explore::Model;

const NODES: usize = 2;
const GENERATIONS: usize = 3;
const TERMS: usize = 3;
const ENTRIES: usize = 8;

/// What is explored, and within which bounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pair {
    pub(crate) entries: u8,
    /// Node 0 may forget how far it knew of commits, so often.
    pub(crate) restarts: u8,
    /// What ends the agreement counts from when it stands in the log. If not: from when it is known as committed.
    pub(crate) ends_at_once: bool,
    /// As long as one may go on alone nobody takes its vote.
    pub(crate) keeps_the_pact: bool,
}

/// The member lists that there are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Listed {
    /// Both vote.
    Both = 1,
    /// And node 0 may go on alone.
    May = 2,
    /// Node 1 alone votes.
    Other = 3,
    /// Node 0 went on alone.
    Parted = 4,
}

static LISTS: LazyLock<[MemberList; 5]> = LazyLock::new(|| {
    let member = |node, role| ListedMember::new(NodeId(node), role, 1, "");
    let (voter, observer) = (MemberRole::Voter, MemberRole::Observer);
    let may = member(0, voter).may_go_on_after(1);
    let of = |members: [ListedMember; 2]| MemberList::of(members).unwrap();
    [
        MemberList::default(),
        of([member(0, voter), member(1, voter)]),
        of([may, member(1, voter)]),
        of([member(0, observer), member(1, voter)]),
        of([may, member(1, observer).agreed(Solo::Parted)]),
    ]
});

type Log = crate::model::log::Log<ENTRIES>;

/// The list that holds, and where it ends.
fn list_of(log: &Log) -> (u8, u8) {
    log.lists().next_back().unwrap_or((0, Listed::Both as u8))
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Node {
    /// Generation and term.
    at: (usize, usize),
    log: Log,
    leads: bool,
    known: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct TermState {
    leader: Option<usize>,
    opened: u8,
    log: Log,
    commit: u8,
    acked: [u8; NODES],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct State {
    nodes: [Node; NODES],
    terms: [[TermState; TERMS]; GENERATIONS],
    generations: usize,
    restarts: u8,
    committed: Log,
    bad: bool,
}

#[derive(Clone, Debug)]
#[allow(dead_code)] // read by people, in a schedule
pub(crate) enum Step {
    Elect { node: usize, at: (usize, usize) },
    GoAlone { generation: usize },
    Propose { leader: usize, list: u8 },
    Receive { node: usize, at: (usize, usize), upto: u8 },
    Commit { leader: usize, upto: u8 },
    Forget { known: u8 },
}

/// A set of nodes: who votes by a list.
fn voters(list: u8) -> u8 {
    let votes = LISTS[list as usize].members().filter(|member| member.is_voter());
    votes.fold(0, |set, member| set | 1 << member.node().0)
}

impl Pair {
    pub(crate) const ON: Self =
        Self { entries: 7, restarts: 0, ends_at_once: true, keeps_the_pact: true };

    fn opens(state: &mut State, n: usize, at: (usize, usize), lists: &[u8]) {
        let node = &mut state.nodes[n];
        (node.at, node.leads) = (at, true);
        for list in lists {
            node.log.push(at, *list);
        }
        let (opened, log) = (node.log.length, node.log);
        state.terms[at.0][at.1] =
            TermState { leader: Some(n), opened, log, ..TermState::default() };
    }

    fn elect(self, state: &State, n: usize) -> Option<(Step, State)> {
        let (node, voters) = (&state.nodes[n], voters(list_of(&state.nodes[n].log).1));
        let at = (node.at.0, node.at.1 + 1);
        let may = voters >> n & 1 == 1 && !node.leads && node.log.length < self.entries;
        if !may || at.1 >= TERMS || state.terms[at.0][at.1].leader.is_some() {
            return None;
        }
        // Of two both are a majority, of one it is.
        let agrees = |m: usize| {
            let other = &state.nodes[m];
            other.at.0 == at.0 && other.at.1 < at.1 && other.log.last() <= node.log.last()
        };
        let granted = (0..NODES).filter(|m| voters >> m & 1 == 1 && agrees(*m)).count();
        (granted >= majority(voters.count_ones() as usize)).then(|| {
            let mut after = *state;
            for m in (0..NODES).filter(|m| voters >> m & 1 == 1) {
                (after.nodes[m].at, after.nodes[m].leads) = (at, false);
            }
            Self::opens(&mut after, n, at, &[0]);
            (Step::Elect { node: n, at }, after)
        })
    }

    fn go_alone(self, state: &State) -> Option<(Step, State)> {
        let node = &state.nodes[0];
        if state.generations == GENERATIONS || node.log.length + 2 > self.entries {
            return None;
        }
        let list = |(_, list): (u8, u8)| LISTS[list as usize];
        let committed = node.log.lists().rfind(|(end, _)| *end <= node.known);
        let coming = node.log.lists().filter(|(end, _)| *end > node.known && self.ends_at_once);
        let committed = committed.map_or(LISTS[0], list);
        let alone = designated_primary::judge(NodeId(0), committed, coming.map(list))?;
        assert_eq!(alone, LISTS[Listed::Parted as usize]);
        let mut after = *state;
        let generation = state.generations;
        after.generations += 1;
        Self::opens(&mut after, 0, (generation, 1), &[0, Listed::Parted as u8]);
        Some((Step::GoAlone { generation }, after))
    }

    /// What a leader may write next: nothing, or one change of the list at a time.
    fn proposals(self, state: &State, n: usize) -> Vec<u8> {
        let node = &state.nodes[n];
        let term_state = &state.terms[node.at.0][node.at.1];
        let (end, list) = list_of(&node.log);
        let settled = node.known >= end && node.known >= term_state.opened;
        let holds_all = term_state.acked[1 - n] >= node.known;
        let mut all = vec![0];
        let changes: &[(Listed, Listed, bool)] = &[
            (Listed::Both, Listed::May, true),
            (Listed::Both, Listed::Other, n == 1),
            (Listed::May, Listed::Both, true),
            (Listed::May, Listed::Other, n == 1 && !self.keeps_the_pact),
            (Listed::Other, Listed::Both, holds_all),
            (Listed::Parted, Listed::May, holds_all),
        ];
        let may = changes.iter().filter(|(from, _, may)| settled && *may && *from as u8 == list);
        all.extend(may.map(|(_, to, _)| *to as u8));
        all
    }

    fn commit(state: &State, n: usize) -> Option<(Step, State)> {
        let node = &state.nodes[n];
        let (term_state, voters) =
            (&state.terms[node.at.0][node.at.1], voters(list_of(&node.log).1));
        let other = 1 - n;
        let promised = Position(u64::from(term_state.acked[other]));
        let others =
            [Progress { voter: voters >> other & 1 == 1, promised, ..Progress::default() }];
        let side = LeaderSide {
            promised: Position(u64::from(node.log.length)),
            term_opened: Position(u64::from(term_state.opened)),
            followers: DurabilityLevel::Memory,
            unsynced_bytes_max: 0,
        };
        let before = Commit(Position(u64::from(node.known)));
        let commit = commit_position(side, &others, voters.count_ones() as usize, before)?;
        let mut after = *state;
        let now = node.log.upto(commit.0.0 as u8);
        after.bad |= now.common(&state.committed) < now.length.min(state.committed.length);
        if now.length > state.committed.length {
            after.committed = now;
        }
        after.nodes[n].known = now.length;
        after.terms[node.at.0][node.at.1].commit = now.length;
        Some((Step::Commit { leader: n, upto: now.length }, after))
    }

    /// Node `n` hears every leadership that is not older than its own.
    fn receives(state: &State, n: usize, out: &mut Vec<(Step, State)>) {
        let node = &state.nodes[n];
        for generation in node.at.0..state.generations {
            for term in 1..TERMS {
                let (at, term_state) = ((generation, term), &state.terms[generation][term]);
                if at < node.at || term_state.leader.is_none_or(|leader| leader == n) {
                    continue;
                }
                for upto in 1..=term_state.log.length {
                    let news =
                        term_state.acked[n] < upto || node.known < term_state.commit.min(upto);
                    if !news {
                        continue;
                    }
                    let mut after = *state;
                    let own = &mut after.nodes[n];
                    let keep = own.log.common(&term_state.log);
                    own.log = term_state.log.upto(upto.max(keep));
                    own.known = own.known.min(keep).max(term_state.commit.min(own.log.length));
                    (own.at, own.leads) = (at, false);
                    let acked = &mut after.terms[generation][term].acked[n];
                    *acked = (*acked).max(own.log.length);
                    out.push((Step::Receive { node: n, at, upto }, after));
                }
            }
        }
    }
}

impl Model for Pair {
    type State = State;
    type Step = Step;

    /// Node 0 leads, and both vote.
    fn begin(&self) -> State {
        let mut state = State {
            nodes: [Node { at: (0, 1), ..Node::default() }; NODES],
            terms: [[TermState::default(); TERMS]; GENERATIONS],
            generations: 1,
            restarts: 0,
            committed: Log::default(),
            bad: false,
        };
        Self::opens(&mut state, 0, (0, 1), &[0]);
        state
    }

    fn steps(&self, state: &State) -> Vec<(Step, State)> {
        let mut out: Vec<_> = self.go_alone(state).into_iter().collect();
        for known in 0..state.nodes[0].known {
            if state.restarts < self.restarts {
                let mut after = *state;
                (after.nodes[0].known, after.nodes[0].leads) = (known, false);
                after.restarts += 1;
                out.push((Step::Forget { known }, after));
            }
        }
        for n in 0..NODES {
            out.extend(self.elect(state, n));
            Self::receives(state, n, &mut out);
            if !state.nodes[n].leads {
                continue;
            }
            out.extend(Self::commit(state, n));
            if state.nodes[n].log.length == self.entries {
                continue;
            }
            for list in self.proposals(state, n) {
                let mut after = *state;
                let node = &mut after.nodes[n];
                node.log.push(node.at, list);
                after.terms[node.at.0][node.at.1].log = node.log;
                out.push((Step::Propose { leader: n, list }, after));
            }
        }
        out
    }

    fn broken(&self, state: &State) -> Option<&'static str> {
        state.bad.then_some("two committed histories")
    }
}
