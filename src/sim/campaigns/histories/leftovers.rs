//! Stories in which a node with another history starts beside a cluster that serves. Each lets the
//! sides meet, and returns the state that it has reached.

use super::{Campaign, Checked, MEETING_NS, MS};
use crate::check::Violation;
use crate::host::machine::Part;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::membership::changes::MembershipChange;

type Reached = Result<&'static str, Violation>;

impl Campaign {
    /// The standby site takes over while the active one serves. It is emptied except for one host,
    /// which then has no quorum.
    pub(super) fn forget_drill_node(&mut self, standby: &[usize]) -> Reached {
        self.apart = !self.apart;
        self.confine_clients();
        // A neighbour with a longer log would need a `rejoin` before it could vote.
        let best = standby.iter().copied().rev().max_by_key(|node| self.log_end(*node));
        let best = best.expect("a site has nodes");
        self.force(best)?;
        self.world.start(best)?;
        self.require("a rehearsed site", |it| {
            let votes = |process: &crate::host::machine::Process| {
                let list = process.controller.members().list();
                standby.iter().all(|node| list.votes(NodeId(*node as u16)))
            };
            standby.iter().all(|node| it.world.machines[*node].process.as_ref().is_some_and(votes))
        })?;
        self.wait(200 * MS)?;
        self.crash(standby);
        let forgotten = standby[self.random.below(standby.len() as u64) as usize];
        let emptied: Vec<_> = standby.iter().copied().filter(|node| *node != forgotten).collect();
        for node in &emptied {
            self.world.wipe(*node);
        }
        self.wait(100 * MS)?;
        self.world.paths.heal();
        self.start(&emptied)?;
        self.start_beside(forgotten)?;
        Ok("forgotten-drill-node")
    }

    /// All other nodes are emptied, and bootstrap again. A forced node has a quorum of its own.
    pub(super) fn keep_stale_node(&mut self, stale: usize) -> Reached {
        let is_forced = self.random.below(2) == 0;
        if is_forced {
            self.force(stale)?;
        }
        self.world.crash(stale);
        self.apart = 1 << stale;
        self.world.paths.heal();
        self.world.clients.iter_mut().for_each(|client| client.budget = 0);
        let fresh = self.rebuild(&self.side(false), None)?;
        self.watch.choose(fresh);
        for client in 0..self.world.plan.clients {
            self.attach_client(client, false);
            self.world.clients[client].budget = u32::MAX.into();
        }
        // The stale log may be the longer or the shorter one.
        self.pause(Nanos::SECOND)?;
        self.start_beside(stale)?;
        Ok(if is_forced { "stale-forced-node" } else { "stale-observer" })
    }

    /// The node is down when the cluster removes it, so its own list still has it.
    pub(super) fn force_removed_node(&mut self, removed: usize) -> Reached {
        self.world.crash(removed);
        self.apart = 1 << removed;
        self.world.paths.heal();
        self.confine_clients();
        self.remove(removed, &self.side(false))?;
        self.force(removed)?;
        self.start_beside(removed)?;
        self.world.crash(removed);
        Ok("removed-node-forced")
    }

    /// Removes a member, until all of `rest` know that.
    fn remove(&mut self, removed: usize, rest: &[usize]) -> Checked {
        let knows = |it: &Self, node: &usize| {
            let process = it.world.machines[*node].process.as_ref();
            let list = process.map(|process| process.controller.members().list());
            list.is_some_and(|list| list.members().all(|it| usize::from(it.node().0) != removed))
        };
        self.leader_among(rest.iter().copied())?;
        for _ in 0..100 {
            if let Some(leader) = self.world.leader().filter(|leader| !knows(self, leader)) {
                let local = self.world.machines[leader].clock.local(self.world.now);
                let change = MembershipChange::Remove(NodeId(removed as u16));
                // A leader refuses during another change.
                let members = self.world.process(leader).controller.members_mut();
                let _ = members.ask(local, change, Nanos::SECOND);
                self.world.wake_soon(leader, Part::Control);
                self.wait(50 * MS)?;
            }
        }
        self.require("the removal", |it| rest.iter().all(|node| knows(it, node)))
    }

    /// The node takes commands alone while the others are down. They then serve without it.
    pub(super) fn go_on_alone_and_stop(&mut self, master: usize) -> Reached {
        self.apart = 1 << master;
        self.crash(&self.side(false));
        self.wait(100 * MS)?;
        self.force(master)?;
        self.world.start(master)?;
        self.attach_client(1, true);
        self.wait(500 * MS)?;
        self.world.crash(master);
        self.wait(100 * MS)?;
        self.partition();
        (0..self.world.plan.clients).for_each(|client| self.attach_client(client, false));
        self.start(&self.side(false))?;
        Ok("late-master-waits")
    }

    pub(super) fn boot_replaced_hosts(&mut self, old: &[usize], new: &[usize]) -> Reached {
        self.crash(old);
        self.take_over(new[0])?;
        for node in old {
            self.remove(*node, &new[..1])?;
        }
        self.crash(new);
        self.wait(100 * MS)?;
        self.world.paths.heal();
        self.attach_client(1, true);
        self.start(old)?;
        self.leader_among(old.iter().copied())?;
        self.pause(Nanos::SECOND)?;
        self.start(new)?;
        self.leader_among(new.iter().copied())?;
        self.wait(MEETING_NS)?;
        self.watch.have_met(self.world.now);
        self.crash(new);
        self.crash(old);
        self.start(old)?;
        self.wait(MEETING_NS)?;
        self.crash(old);
        self.attach_client(1, false);
        self.start(new)?;
        Ok("replaced-hosts-stop")
    }

    /// No record decides, and both sides have clients. Neither may stop, and both must raise the alarm.
    pub(super) fn split_brain(&mut self, old: &[usize], new: &[usize]) -> Reached {
        self.crash(old);
        self.take_over(old[0])?;
        self.attach_client(1, true);
        let answered = self.world.clients[1].answered;
        self.require("a reply", |it| it.world.clients[1].answered > answered + 2)?;
        self.take_over(new[0])?;
        self.serve_clients()?;
        self.watch.guard(&self.world, new);
        self.world.paths.heal();
        self.confine_clients();
        self.require("an alarm on both sides", |it| {
            let is_alarmed = |node: &usize| {
                let process = it.world.machines[*node].process.as_ref();
                process.is_some_and(|process| process.controller.histories().rival().is_some())
            };
            old.iter().any(is_alarmed) && new.iter().any(is_alarmed)
        })?;
        self.partition();
        Ok("split-brain-reported")
    }

    /// Starts a node of another history, restarts it once, and requires that it says why it waits.
    fn start_beside(&mut self, node: usize) -> Checked {
        self.apart = 1 << node;
        self.leader_among(self.side(false))?;
        self.serve_clients()?;
        self.watch.guard(&self.world, &self.side(false));
        self.confine_clients();
        for _ in 0..2 {
            self.world.crash(node);
            self.pause(200 * MS)?;
            self.world.start(node)?;
            self.wait(MEETING_NS)?;
        }
        self.watch.have_met(self.world.now);
        let is_refused = |it: &Self| it.waits(node) || it.is_whole(it.watch.winner());
        self.require("a reason", is_refused)?;
        self.wait(300 * MS)
    }
}
