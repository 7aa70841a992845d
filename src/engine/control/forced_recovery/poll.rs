//! The poll of the other members by a stopped node, before a forced recovery or a discard.
//!
//! # Invariants
//!
//! * A member that shows any sign of life never counts as absent.
//! * A member of another history that has a leader, or is about to elect one, counts as led.

use super::rules::OverrideRefusal;
use crate::history::statement::Statement;
use crate::message::{Envelope, Message, PreVoteReply, VoterStatus};
use crate::monitor::disk::DiskState;
use quorate_base::frame::members::MemberList;
use quorate_base::link::Recency;
use quorate_base::types::{Generation, GroupId, Leadership, Nanos, NodeId};

/// How long the poll waits for the members' answers, ns.
const TIMEOUT_NS: u64 = 2 * Nanos::SECOND;
/// The interval between the questions to a member that has not answered, ns.
const ASK_AGAIN_NS: u64 = 100 * Nanos::MILLISECOND;

/// Its clock begins at 0.
#[derive(Debug)]
pub struct Poll {
    others: Vec<NodeId>,
    promised: Leadership,
    round: u64,
    ask_at: Nanos,
    opinions: Vec<(NodeId, PreVoteReply)>,
    /// The members from whose address any datagram came.
    alive: Vec<NodeId>,
    /// The members whose last statement shows another history that has or is about to elect a leader.
    healthy: Vec<NodeId>,
}

impl Poll {
    /// `round` must be random, so that no answer to an earlier poll counts.
    #[must_use]
    pub const fn new(others: Vec<NodeId>, promised: Leadership, round: u64) -> Self {
        Self {
            others,
            promised,
            round,
            ask_at: Nanos(0),
            opinions: Vec::new(),
            alive: Vec::new(),
            healthy: Vec::new(),
        }
    }

    #[must_use]
    pub const fn question(&self, own: NodeId) -> Envelope {
        let message = Message::Canvass { round: self.round };
        Envelope { from: own, leadership: self.promised, message }
    }

    /// The members to which the question must be sent now.
    pub fn due(&mut self, now: Nanos) -> Vec<NodeId> {
        if now < self.ask_at {
            return Vec::new();
        }
        self.ask_at = now.plus(ASK_AGAIN_NS);
        self.others.iter().copied().filter(|node| !self.has_answered(*node)).collect()
    }

    #[must_use]
    pub fn is_open(&self, now: Nanos) -> bool {
        now.0 < TIMEOUT_NS && (self.opinions.len() < self.others.len() || self.needs_statement())
    }

    /// `sender` is the member from whose address a datagram came, if any. `bytes` is `None` if the
    /// datagram has failed its authentication.
    pub fn receive(&mut self, group: GroupId, sender: Option<NodeId>, bytes: Option<&[u8]>) {
        let is_new = sender.filter(|node| !self.alive.contains(node));
        self.alive.extend(is_new);
        let Some(bytes) = bytes else { return };
        let is_listed = |node| sender == Some(node);
        if let Some((node, statement)) = Statement::decode(bytes, group)
            && is_listed(node)
            // For a second after this node has stopped, its own history still counts on its vote.
            && statement.log.generation != self.promised.generation
        {
            self.healthy.retain(|it| *it != node);
            self.healthy.extend(statement.is_healthy().then_some(node));
        }
        let Ok((said, _)) = Envelope::decode(bytes, group) else { return };
        let pre_vote = match said.message {
            _ if self.has_answered(said.from) => return,
            Message::Opinion(it) if is_listed(said.from) && it.round == self.round => it,
            // A leader that was added or moved after this node's last member list.
            Message::Lead { .. } if !is_listed(said.from) => PreVoteReply {
                round: self.round,
                hears: true,
                seen_leader: true,
                standing: VoterStatus::Clean,
                recency: Recency::default(),
                disk: DiskState::Good,
            },
            _ => return,
        };
        self.opinions.push((said.from, pre_vote));
    }

    /// The answers. Unless one has a leader, the caller must still make sure that the other members
    /// are down.
    ///
    /// # Errors
    /// A member is alive, but has given no valid answer.
    pub fn finish(mut self) -> Result<Vec<(NodeId, PreVoteReply)>, OverrideRefusal> {
        for (node, pre_vote) in &mut self.opinions {
            pre_vote.hears |= self.healthy.contains(node);
        }
        // A leader forbids a recovery and allows a discard, whatever the other members do.
        let is_led = self.opinions.iter().any(|(_, pre_vote)| pre_vote.hears);
        match self.alive.iter().find(|node| !is_led && !self.has_answered(**node)) {
            Some(node) => Err(OverrideRefusal::Mute(*node)),
            None => Ok(self.opinions),
        }
    }

    /// Whether a member of another history may be about to elect a leader. Only its statement can
    /// tell, because that history has its own member list.
    fn needs_statement(&self) -> bool {
        self.promised.generation.counter > 0
            && self.healthy.is_empty()
            && self.opinions.iter().all(|(_, it)| !it.hears)
            && self.opinions.iter().any(|(_, it)| {
                let is_other = it.recency.last.generation != self.promised.generation;
                is_other && it.standing != VoterStatus::Stateless
            })
    }

    fn has_answered(&self, node: NodeId) -> bool {
        self.opinions.iter().any(|(from, _)| *from == node)
    }
}

/// Of the members that have a leader, or else are about to elect one, that with the newest log.
#[must_use]
pub fn witness(list: &MemberList, said: &[(NodeId, PreVoteReply)]) -> Option<(NodeId, Recency)> {
    said.iter()
        .filter(|(_, it)| it.hears || are_quorum(list, said, it.recency.last.generation))
        .max_by_key(|(_, it)| (it.hears, it.recency))
        .map(|(node, it)| (*node, it.recency))
}

/// How long to wait for a second poll before the stopped node gives up its log, ns. The witness's leader
/// may have needed that node, or have been that node. It takes one timeout to step down, and its followers
/// another to notice.
#[must_use]
pub fn second_poll_after(
    list: &MemberList,
    said: &[(NodeId, PreVoteReply)],
    leader_timeout_ns: u64,
) -> Option<u64> {
    let (_, log) = witness(list, said)?;
    (!are_quorum(list, said, log.last.generation)).then_some(leader_timeout_ns * 9 / 4)
}

/// Whether the members with a log of `generation` can elect a leader.
fn are_quorum(list: &MemberList, said: &[(NodeId, PreVoteReply)], generation: Generation) -> bool {
    let votes = |(node, answer): &&(NodeId, PreVoteReply)| {
        list.votes(*node)
            && answer.standing == VoterStatus::Clean
            && answer.recency.last.generation == generation
    };
    2 * said.iter().filter(votes).count() > list.members().filter(|it| it.is_voter()).count()
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;
    use quorate_base::frame::members::{ListedMember, MemberRole};

    /// Whether a member without a leader counts as led, if it states that `counter` can elect one.
    fn counts_as_led(counter: u32) -> bool {
        let group = GroupId(7);
        let member = NodeId(1);
        let generation = |counter| Generation { counter, random: 1 };
        let promised = Leadership { generation: generation(2), ..Leadership::default() };
        let mut poll = Poll::new(vec![member], promised, 0);
        let mut statement = Statement { counts: true, ..Statement::default() };
        statement.log.generation = generation(counter);
        poll.receive(group, Some(member), Some(statement.encode(group, member).as_bytes()));
        let answer = PreVoteReply {
            round: 0,
            hears: false,
            seen_leader: true,
            standing: VoterStatus::Clean,
            recency: Recency::default(),
            disk: DiskState::Good,
        };
        poll.opinions.push((member, answer));
        poll.finish().unwrap()[0].1.hears
    }

    #[test]
    fn own_history_is_not_taken_for_led_on_the_strength_of_the_stopped_nodes_vote() {
        assert_eq!([1, 2, 3].map(counts_as_led), [true, false, true]);
    }

    #[test]
    fn waiting_node_of_a_higher_generation_is_no_witness() {
        let member = |node| ListedMember::new(NodeId(node), MemberRole::Voter, 1, "");
        let list = MemberList::of((0..5).map(member)).unwrap();
        let answer = |counter, hears| {
            let mut recency = Recency::default();
            recency.last.generation.counter = counter;
            PreVoteReply {
                round: 0,
                hears,
                seen_leader: true,
                standing: VoterStatus::Clean,
                recency,
                disk: DiskState::Good,
            }
        };
        for hears in [true, false] {
            let mut answers: Vec<_> = (0..3).map(|node| (NodeId(node), answer(1, hears))).collect();
            answers.push((NodeId(4), answer(2, false)));
            assert_eq!(witness(&list, &answers).unwrap().1.last.generation.counter, 1);
        }
    }
}
