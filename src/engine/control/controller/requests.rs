//! What an operator, or the driver on its behalf, can ask of the controller. A request that is
//! accepted takes effect through later outputs.

use super::{Controller, Surplus};
use crate::cluster::feature_level::Obstacle;
use crate::cluster::limits::{Limit, LimitRefusal};
use crate::cluster::service_version::VersionRefusal;
use crate::cluster::skip::SkipRefusal;
use crate::election::{CoreStatus, NotLeading, TransferRefusal};
use crate::forced_recovery::online::{Conflict, Order, Refusal, Request, Survivor, is_only_voter};
use crate::forced_recovery::rules::{OverrideRefusal, as_survivor, next_generation};
use crate::forced_recovery::survivor::Plan;
use crate::membership::changes::{Changes, MembershipChange};
use crate::message::PreVoteReply;
use crate::output::Output;
use quorate_base::frame::controls::{GroupControl, Who};
use quorate_base::frame::members::ListedMember;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::skip::Resolution;
use quorate_base::link::{ControlToCore, Durability};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Leadership, Nanos, NodeId};

/// Why the cluster is not stopped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClusterStopRefusal {
    NotLeader,
    /// These members do not respond.
    Absent(Vec<NodeId>),
}

/// The state of a skip or resume request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resolved {
    /// The core was asked to append the record, and may drop the request.
    Proposed,
    /// A committed record skips the entry already.
    Skipped,
}

impl Controller {
    /// For membership requests, and for overriding the logged addresses.
    pub const fn members_mut(&mut self) -> &mut Changes {
        &mut self.members
    }

    pub fn transfer(&mut self, now: Nanos, to: NodeId) -> Result<(), TransferRefusal> {
        self.election.transfer(now, to)
    }

    pub fn step_down(&mut self, now: Nanos) -> Result<NodeId, TransferRefusal> {
        self.election.step_down(now)
    }

    pub fn set(&mut self, setting: GroupControl, value: u64, by: Who) -> Result<(), NotLeading> {
        self.election.set(setting, value, by)
    }

    /// As [`Controller::set`], for an operator who may not lower the durability.
    pub fn raise_durability(&mut self, to: Durability, by: Who) -> Result<(), NotLeading> {
        if !self.election.leads() {
            return Err(NotLeading);
        }
        self.outputs.push(Output::ToCore(ControlToCore::RaiseDurability { to, by }));
        Ok(())
    }

    /// A process that never leads, but would have to after this change.
    #[must_use]
    pub fn follower_needed_as_leader(&self, request: &MembershipChange) -> Option<NodeId> {
        let never_leads = |node: &NodeId| self.overwrite.never_leads(*node);
        match *request {
            MembershipChange::Solo { node, after_s: Some(_) } => Some(node).filter(never_leads),
            MembershipChange::Rank { node, priority: 0 }
            | MembershipChange::Demote(node)
            | MembershipChange::Remove(node) => {
                let mut rest = self.members.members();
                rest.retain(|member| member.is_electable() && member.node != node);
                let first = rest.first()?.node;
                rest.iter().all(|member| never_leads(&member.node)).then_some(first)
            }
            _ => None,
        }
    }

    /// The leader whose process the driver should watch.
    #[must_use]
    pub fn watched_leader(&self) -> Option<(NodeId, Leadership)> {
        self.election.watched_leader()
    }

    /// The process of `node` seems to be gone. Returns whether the election starts to probe it.
    pub fn crash_hint(&mut self, now: Nanos, node: NodeId) -> bool {
        self.watched_leader().is_some() && self.election.crash_hint(now, node)
    }

    /// On the leader: raises the service version, if every member responds and can run it.
    pub fn raise_version(&mut self, version: u32, by: Who) -> Result<(), VersionRefusal> {
        let nodes = self.members.list().members().map(ListedMember::node);
        let members = nodes.map(|node| (node, self.election.is_present(node)));
        self.version_reports.allow(self.service_version, version, members)?;
        self.outputs.push(Output::ToCore(ControlToCore::RaiseVersion { version, by }));
        Ok(())
    }

    /// On the leader: raises a limit, if every member responds and has the room.
    pub fn raise_limit(&mut self, limit: &Limit, value: u64, by: Who) -> Result<(), LimitRefusal> {
        let nodes = self.members.list().members().map(ListedMember::node);
        let nodes =
            nodes.filter(|node| *node == self.own || !self.mutants.has(Mutant::RaiseWithoutRoom));
        self.limits.allow(
            limit,
            value,
            nodes.map(|node| (node, self.election.is_present(node))),
        )?;
        self.outputs.push(Output::ToCore(ControlToCore::RaiseLimit { id: limit.id, value, by }));
        Ok(())
    }

    /// The members that keep an operator from finalizing the upgrade.
    #[must_use]
    pub fn upgrade_obstacles(&self) -> Vec<Obstacle> {
        self.levels.obstacles(self.members.list(), |node| self.election.is_present(node))
    }

    /// On the leader: finalizes the upgrade, if every member responds and runs this release.
    /// Returns whether the request is accepted.
    pub fn finalize_upgrade(&mut self) -> bool {
        let is_accepted = self.election.leads() && self.upgrade_obstacles().is_empty();
        if is_accepted {
            self.levels.finalize();
        }
        is_accepted
    }

    /// On the leader: ends the pause before an entry, by skipping it or applying it.
    pub fn resolve(&mut self, record: Resolution, by: Who) -> Result<Resolved, SkipRefusal> {
        if self.skips.has(record.entry) {
            return Ok(Resolved::Skipped);
        }
        let tail = record.skip.then(|| self.tail());
        match tail {
            Some(tail) => {
                self.skips.allow(
                    record.entry,
                    tail,
                    self.members.list(),
                    self.levels.in_force(),
                )?;
            }
            None => self.skips.allow_cancel(record.entry)?,
        }
        self.outputs.push(Output::ToCore(ControlToCore::Propose {
            record,
            tail,
            cause: PanicText::default(),
            by,
        }));
        Ok(Resolved::Proposed)
    }

    /// The members for which a cluster stop does not wait: those that cannot take its entry, and
    /// silent observers where a forced recovery or a demotion may have left dead ones.
    pub fn left_out_of_stop(&self, now: Nanos) -> Vec<NodeId> {
        let list = self.members.list();
        let is_reduced =
            self.election.promised().generation.counter > 1 || is_only_voter(list, self.own);
        let is_left_out = |member: &&ListedMember| {
            self.histories().apart(now, member.node()).is_some()
                || (is_reduced && !member.is_voter() && !self.election.is_present(member.node()))
        };
        list.members().filter(is_left_out).map(ListedMember::node).collect()
    }

    /// Stops the members at the same entry.
    pub fn stop_cluster(&mut self, now: Nanos, by: Who) -> Result<(), ClusterStopRefusal> {
        if !self.election.leads() {
            return Err(ClusterStopRefusal::NotLeader);
        }
        let absent = self.blocking_stop(now);
        if !absent.is_empty() {
            return Err(ClusterStopRefusal::Absent(absent));
        }
        self.outputs.push(Output::ToCore(ControlToCore::StopGroup(by)));
        self.not_stopped.clear();
        for node in self.left_out_of_stop(now) {
            self.stop_without(node);
        }
        self.cluster_stop.asked(now);
        self.election.ends_group(true);
        Ok(())
    }

    /// Plans a forced recovery on this node. `None` while the other members may still answer: ask
    /// again. `astray` says that an earlier recovery was interrupted here, and `random` is fresh.
    pub fn plan_recovery(
        &mut self,
        now: Nanos,
        request: Request,
        astray: bool,
        random: u64,
    ) -> Result<Option<Plan>, Refusal> {
        if self.view.quorum() {
            self.recovery.cancel_poll();
        }
        self.may_recover()?;
        let recency = CoreStatus::of(self.shared.words()).recency;
        let standing = as_survivor(self.election.standing(), recency.tail.0);
        let disk = self.election.disk();
        let survivor = Survivor {
            node: self.own,
            pre_vote: PreVoteReply {
                round: 0,
                hears: false,
                seen_leader: false,
                standing,
                recency,
                disk,
            },
            astray: astray || self.election.is_excluded(),
            always_follower: self.overwrite.modes().always_follower,
        };
        let contests = self.history().contests();
        let plan =
            self.recovery.plan(now, self.members.list(), &survivor, contests, request, random)?;
        if plan.is_some() {
            self.spares_healthy_history(request)?;
        }
        Ok(plan)
    }

    /// The poll misses a history whose leader is not on this node's list, or is just being elected.
    fn spares_healthy_history(&self, request: Request) -> Result<(), Refusal> {
        match self.history().healthy_rival() {
            Some(node) if !request.overwrite => Err(OverrideRefusal::Astray(node).into()),
            _ => Ok(()),
        }
    }

    /// Confirms the plan with this token. The node then restarts, with an [`Order::Recover`].
    pub fn confirm_recovery(&mut self, now: Nanos, token: &str, by: &str) -> Result<(), Refusal> {
        let offer = self.recovery.take_offer(now, token);
        self.may_recover()?;
        let (request, tail) = offer.ok_or(Refusal::UnknownPlan)?;
        if tail != self.tail() {
            return Err(Refusal::LogChanged);
        }
        self.spares_healthy_history(request)?;
        let mut above = self.history().highest_generation();
        if request.overwrite {
            // The others may have forced a generation without this node, and may not answer now.
            above = above.max(next_generation(self.election.promised().generation, 0));
        }
        self.order = Some(Order::Recover { by: by.to_owned(), request, tail, above });
        self.recovery.restart_soon(now);
        Ok(())
    }

    /// Discards the entries that keep this node from following, or with `all` its whole log. The
    /// node then restarts, with an [`Order::Discard`].
    pub fn discard(&mut self, now: Nanos, all: bool, by: &str) -> Result<(), Refusal> {
        self.may_restart_for_order()?;
        let Surplus::Found(conflict) = self.history().surplus() else {
            return Err(Refusal::NoConflict);
        };
        let leader = self.history().leader_to_rejoin().ok_or(Refusal::NO_LEADER)?;
        let is_widened = all && conflict == Conflict::ExtraEntries;
        let conflict = if is_widened { Conflict::UnknownPoint } else { conflict };
        self.order = Some(Order::Discard { leader, conflict, by: Some(by.to_owned()) });
        self.recovery.restart_soon(now);
        Ok(())
    }

    /// The checks that need no answer from another member.
    fn may_recover(&self) -> Result<(), Refusal> {
        if self.view.quorum() {
            return Err(Refusal::Led(self.own));
        }
        self.may_restart_for_order()
    }

    fn may_restart_for_order(&self) -> Result<(), Refusal> {
        if !self.overwrite.modes().supervised {
            Err(Refusal::Unsupervised)
        } else if self.order.is_some() {
            Err(Refusal::InProgress)
        } else {
            Ok(())
        }
    }
}
