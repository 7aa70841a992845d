//! The active site is lost after the cluster has converged, and the operator runs `site take-over` on a
//! standby node. The forced-recovery phase (`campaigns/survivors.rs`) then brings the lost site back.
//!
//! # Invariants
//!
//! * `site_take_over`: a standby node offers a plan, or names the member that does.
//! * `lost_in_silence`: the new history has every command that any node of the standby site had applied.

use super::Chore;
use crate::campaigns::survivors::Lost;
use crate::check::Violation;
use crate::faults::interruptions::Interrupt;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::host::machine::Part;
use crate::world::paths::Traffic;
use crate::world::{Event, World};
use quorate_base::frame::members::ListedMember;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::changes::MembershipChange;
use quorate_control::forced_recovery::online::{Refusal, Request};
use quorate_control::forced_recovery::rules::OverrideRefusal;
use quorate_control::sites::edit::SiteEdit;

const CHORES: &[Chore] = &[World::lose_active_site, World::confirm_take_over];
/// How long the clients write before the loss, while the chosen node may lag.
const LAG_NS: u64 = 200 * Nanos::MILLISECOND;

#[derive(Default)]
pub(super) struct TakeOver {
    /// The node on which the operator runs the command.
    node: usize,
    /// Bit mask of the nodes of the active site.
    lost: u32,
    /// When that node crashes during the command, if it does.
    crash_at: Option<Nanos>,
    /// The operator runs `site rejoin`, and not `rejoin` on each returning node.
    rejoins_site: bool,
}

impl World {
    pub(crate) fn begin_take_over(&mut self) -> Result<(), Violation> {
        self.paths.heal();
        let lost = self.voters().all;
        let standby: Vec<_> = (0..self.plan.nodes).filter(|node| lost >> node & 1 == 0).collect();
        let random = &mut self.operator.random;
        let node = standby[random.below(standby.len() as u64) as usize];
        let crash_at = self.now.plus(LAG_NS + random.below(3 * Nanos::SECOND));
        let crash_at = (random.below(3) == 0).then_some(crash_at);
        let rejoins_site = random.below(2) == 0;
        // The chosen node lags, so that it must copy a log. Or the whole site does, and commands are lost.
        let lagging = [&[][..], &[node], &[node], &standby][random.below(4) as usize].to_vec();
        for to in lagging {
            (0..self.plan.nodes).for_each(|from| self.paths.cut(from, to, Traffic::Data, true));
        }
        self.operator.take_over = TakeOver { node, lost, crash_at, rejoins_site };
        self.synchronise_clocks();
        self.allow_commands(20);
        self.begin_chores(CHORES)
    }

    #[allow(clippy::unnecessary_wraps)] // it is a chore
    fn lose_active_site(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        if waited_ns < LAG_NS {
            return Ok(false);
        }
        let TakeOver { node, lost, .. } = self.operator.take_over;
        // A switch that the operator asked for during the faults can still begin.
        if self.voters().all != lost || !self.sites_are_settled() {
            self.phase = Phase::Over;
            return Ok(false);
        }
        self.trace.line(self.now, || format!("the site of the nodes {lost:b} is lost"));
        let mut state = Lost::new(node, &self.plan, self.now);
        state.down = lost;
        self.lost = Some(state);
        (0..self.plan.nodes).filter(|it| lost >> it & 1 == 1).for_each(|it| self.crash(it));
        self.paths.heal();
        Ok(true)
    }

    fn confirm_take_over(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        let node = self.operator.take_over.node;
        if self.operator.take_over.crash_at.take_if(|at| self.now >= *at).is_some() {
            self.crash(node);
            self.schedule(self.now.plus(LAG_NS), Event::Start(node));
        }
        self.wake_soon(node, Part::Control);
        let local = self.machines[node].clock.local(self.now);
        let random = self.operator.random.next_u64();
        let Some(process) = &mut self.machines[node].process else { return Ok(false) };
        let request = Request { required: 1, overwrite: false };
        let answer = process.controller.plan_take_over(local, request, false, random);
        match &answer {
            Ok(Some(plan))
                if process.controller.confirm_recovery(local, &plan.token, "").is_ok() =>
            {
                self.go_on_with_site(node);
                return Ok(true);
            }
            Err(Refusal::Other(OverrideRefusal::Behind { node, .. })) => {
                self.coverage.hit("take-over-redirected", 1);
                self.operator.take_over.node = usize::from(node.0);
                self.operator.take_over.crash_at = None;
            }
            _ => {}
        }
        let what = format!("node {node} answers {answer:?}");
        self.keep_waiting(waited_ns > 2 * AGREE_NS, "site_take_over", &what)
    }

    fn go_on_with_site(&mut self, node: usize) {
        self.coverage.hit("site-taken-over", 1);
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let applied = processes.map(|it| it.core.state().service().entries());
        let longest = applied.max_by_key(|entries| entries.len()).unwrap_or_default().to_vec();
        self.faults.interruptions.when = Interrupt::AtRandom;
        self.lost.as_mut().expect("the site is lost").survivor = node;
        // The standby nodes know no more than the log that the take-over has copied.
        let site = self.operator.take_over.lost;
        self.go_on_with(node, self.know_more_than(node) & site);
        let lost = self.lost.as_mut().expect("the site is lost");
        lost.down = site;
        lost.before = longest;
        if self.operator.random.below(3) == 0 {
            self.wipe(site.trailing_zeros() as usize);
        }
    }

    /// Runs `site rejoin` for the returning nodes that have kept a divergent log. Returns false if
    /// the operator must deal with each of them instead.
    pub(crate) fn rejoin_site(&mut self) -> bool {
        if !self.operator.take_over.rejoins_site {
            return false;
        }
        let Some(leader) = self.leader() else { return true };
        let local = self.machines[leader].clock.local(self.now);
        let controller = &mut self.machines[leader].process.as_mut().expect("it leads").controller;
        let lost = self.lost.as_mut().expect("the site was lost");
        let Some(node) = lost.keep.iter().position(Option::is_some) else { return true };
        let members = *controller.members().list();
        let id = NodeId(node as u16);
        if members.find(id).is_some_and(|it| it.solo & ListedMember::OVERWRITTEN != 0) {
            self.coverage.hit("site-rejoined", 1);
            lost.keep[node] = None;
            lost.forgets(node);
            return true;
        }
        let sites = members.sites().expect("the cluster has sites");
        let site = sites.of(id).expect("every member has a site");
        if sites.members(site).any(|member| controller.history().resistance(member).is_some()) {
            return false;
        }
        // From now on, nodes discard entries by themselves.
        self.overwritten.get_or_insert_default();
        let change = MembershipChange::Sites(NodeId(leader as u16));
        // Refused while another change is in progress.
        if controller.members_mut().ask(local, change, Nanos::SECOND).is_ok() {
            controller.members_mut().set_site_edit(SiteEdit::Rejoin(site));
            self.wake_soon(leader, Part::Control);
        }
        true
    }
}
