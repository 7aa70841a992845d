//! The operator runs `recover` on a stopped node, or discards its whole log as `rejoin` can.
//! Each command first polls the other members over the simulated network.
//!
//! # Invariants
//!
//! * `forced_needlessly`: no recovery begins, not even an overwrite, while a reachable member serves.
//! * `liveness`: a leader's log is discarded only if the others get a leader without it.
//! * `accepted_loss`: the comparison that either command shows understates neither side.

use zerocopy::IntoBytes;

use super::losses::Consent;
use super::{Campaign, Checked, TURN_NS, checks};
use crate::check::Violation;
use crate::host::machine::{Alone, GROUP};
use crate::host::stopped::Inspected;
use crate::world::keyed::guard;
use quorate_base::frame::members::ListedMember;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::datagram::Datagram;
use quorate_control::forced_recovery::poll::{Poll, second_poll_after};
use quorate_control::history::meetings::Comparison;
use quorate_control::history::statement::Statement;
use quorate_control::message::{PreVoteReply, is_ours};
use quorate_transport::auth::authenticator::Authenticator;

/// How often a member is asked for a comparison.
const COMPARISONS_MAX: usize = 20;

type Answers = Vec<(NodeId, PreVoteReply)>;
/// A datagram's sender, and its bytes if they are authentic.
type Received = (NodeId, Option<Vec<u8>>);

/// A command that runs on a stopped node, and uses its control socket.
struct Command {
    node: usize,
    found: Inspected,
    guard: Authenticator,
}

impl Campaign {
    pub(super) fn recover_stopped(&mut self, node: usize) -> Checked {
        let overwrite = self.random.below(3) == 0;
        self.note(&format!("recover on the stopped node {node}, overwrite: {overwrite}"));
        let peers = self.reachable_peers(node);
        let served: Vec<_> = peers.iter().map(|peer| self.serves(*peer)).collect();
        let Some((found, said)) = self.examine(node)? else { return Ok(()) };
        if let Err(why) = found.log.may_force(&said, overwrite) {
            self.note(&format!("refused: {why}"));
            self.world.coverage.hit("stopped-recovery-refused", 1);
            return Ok(());
        }
        let has_answered = |peer: usize| said.iter().any(|(from, _)| usize::from(from.0) == peer);
        let still_serves = |(peer, before): &(&usize, _)| {
            has_answered(**peer) && self.serves(**peer).is_some_and(|now| Some(now) == *before)
        };
        if let Some((peer, _)) = peers.iter().zip(served).find(still_serves) {
            let text = format!("node {node} is recovered while node {peer} serves");
            return Err(Violation::new("forced_needlessly", text));
        }
        let (plan, above) = found.log.forcing(said.iter().map(|(_, it)| *it), overwrite);
        self.world.machines[node].above = above;
        self.world.machines[node].alone = Some(Alone::Polled(plan));
        self.consent(Consent::Recovery(node), found.state.service().entries().to_vec());
        self.losses().plans.confirm(node, overwrite);
        self.world.coverage.hit("stopped-node-recovered", 1);
        self.world.start(node)
    }

    pub(super) fn discard_stopped(&mut self, node: usize) -> Checked {
        self.note(&format!("discard on the stopped node {node}"));
        let has_served = self.serves(node).is_some();
        let Some(mut polled) = self.examine(node)? else { return Ok(()) };
        let timeout_ns = self.world.machines[node].settings(&self.world.plan, 0).leader_timeout_ns;
        if let Some(wait_ns) = second_poll_after(&polled.0.list, &polled.1, timeout_ns) {
            self.wait(wait_ns)?;
            let Some(again) = self.examine(node)? else { return Ok(()) };
            polled = again;
        }
        let (found, said) = polled;
        if !said.iter().any(|(_, pre_vote)| pre_vote.hears) {
            return Ok(());
        }
        if has_served {
            self.leader_among(self.reachable_peers(node))?;
            // Its supervisor may have started the node meanwhile.
            self.world.crash(node);
        }
        let own = found.promised.generation;
        let led = said.iter().filter(|(_, it)| it.hears).map(|(_, it)| it.recency).max();
        self.world.machines[node].abandons =
            own.counter > 0 && led.is_some_and(|log| log.last.generation != own);
        self.world.coverage.hit("stopped-log-discarded", 1);
        self.world.faults.interruptions.lend().discard_log(&mut self.world, node, None)?;
        self.world.start(node)
    }

    fn reachable_peers(&self, node: usize) -> Vec<usize> {
        let mut peers = self.side(self.apart >> node & 1 == 1);
        peers.retain(|peer| *peer != node);
        peers
    }

    /// Stops a node, reads its log and asks the others. `None` if the command fails.
    fn examine(&mut self, node: usize) -> Result<Option<(Inspected, Answers)>, Violation> {
        self.world.crash(node);
        let machine = &mut self.world.machines[node];
        let found = machine.inspect(&self.world.plan);
        let found = found.map_err(|error| Violation::recovery(format!("node {node}: {error}")))?;
        let Some(found) = found else { return Ok(None) };
        // The peers would take the numbers of an earlier process for replays.
        machine.life += 1;
        machine.has_command = true;
        let mut command = Command { node, found, guard: guard(&self.world.plan, machine.life) };
        let said = self.poll(&mut command)?;
        for (peer, answer) in said.iter().flatten() {
            if answer.recency.last.generation != command.found.log.pre_vote.recency.last.generation
            {
                self.compare(&mut command, *peer)?;
            }
        }
        self.world.machines[node].end_command();
        Ok(said.map(|said| (command.found, said)))
    }

    fn poll(&mut self, command: &mut Command) -> Result<Option<Answers>, Violation> {
        let own = NodeId(command.node as u16);
        let members = command.found.list.members().map(ListedMember::node);
        let others = members.filter(|node| *node != own).collect();
        let mut poll = Poll::new(others, command.found.promised, self.random.next_u64());
        let question = poll.question(own).encode(GROUP, &command.found.constants);
        let begin = self.world.now;
        let elapsed = |campaign: &Self| Nanos(campaign.world.now.since(begin));
        while poll.is_open(elapsed(self)) {
            for to in poll.due(elapsed(self)) {
                self.send(command, to, question.as_bytes());
            }
            for (sender, bytes) in self.receive(command)? {
                poll.receive(GROUP, Some(sender), bytes.as_deref());
            }
        }
        let Ok(said) = poll.finish() else { return Ok(None) };
        // The command finds the catch-up port of a silent member open.
        let is_listening = |peer: &usize| {
            !self.world.machines[*peer].is_down()
                && said.iter().all(|(from, _)| usize::from(from.0) != *peer)
        };
        let is_certain = said.iter().any(|(_, it)| it.hears)
            || !self.reachable_peers(command.node).iter().any(is_listening);
        Ok(is_certain.then_some(said))
    }

    fn compare(&mut self, command: &mut Command, peer: NodeId) -> Checked {
        let Some(own) = command.found.facts.summary() else { return Ok(()) };
        let question = Statement::of_stopped_node(&own).encode(GROUP, NodeId(command.node as u16));
        for _ in 0..COMPARISONS_MAX {
            self.send(command, peer, question.as_bytes());
            let received = self.receive(command)?;
            let Inspected { facts, state, last_entry, .. } = &command.found;
            let mut answers = received.iter().filter(|(sender, _)| *sender == peer);
            let shown = answers.find_map(|(_, bytes)| {
                let (_, answer) = Statement::decode(bytes.as_ref()?, GROUP)?;
                Comparison::of_answer(facts, *last_entry, state.founding_level(), peer, &answer)
            });
            if let Some(shown) = shown {
                let is_checked =
                    checks::check_comparison(&self.world, command.node, state, &shown)?;
                self.world.coverage.hit("stopped-loss-shown", is_checked.into());
                break;
            }
        }
        Ok(())
    }

    fn send(&mut self, command: &mut Command, to: NodeId, question: &[u8]) {
        let mut bytes = question.to_vec();
        command.guard.append(NodeId(command.node as u16), &mut bytes);
        self.world.transmit_control(command.node, to.0.into(), &bytes.into());
    }

    /// Waits for a moment, and returns what has arrived.
    fn receive(&mut self, command: &mut Command) -> Result<Vec<Received>, Violation> {
        self.wait(TURN_NS)?;
        let datagrams = core::mem::take(&mut self.world.machines[command.node].control_datagrams);
        let read = |received: std::rc::Rc<[u8]>| {
            // A simulated datagram has no source address.
            let sender = Datagram::decode(&received, GROUP).ok().map(|it| it.sender());
            let bytes = command.guard.strip(&received, |it| is_ours(it, GROUP), |_| false);
            let sender = sender.or_else(|| Some(Datagram::decode(bytes?, GROUP).ok()?.sender()))?;
            Some((sender, bytes.map(<[u8]>::to_vec)))
        };
        Ok(datagrams.into_iter().filter_map(read).collect())
    }
}
