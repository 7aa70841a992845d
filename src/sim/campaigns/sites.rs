//! Two sites with a slow link between them. During the faults, the operator moves the votes back
//! and forth, without waiting for a switch to end.
//!
//! # Invariants
//!
//! * `site_switch`: a voter is demoted only while a majority of the active site votes, and only a
//!   member of the active site is promoted.
//! * `liveness`: after the faults, exactly the members of the active site vote, without an operator.
//!   That holds after a crash or a power loss at each kind of step.

use core::cmp::Ordering;

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::faults::{Fault, Strike};
use crate::features::Feature;
use crate::operator::{first_site, site_edits};
use crate::world::plan::Plan;
use crate::world::wire::Endpoint;
use crate::world::{Event, World};
use quorate_base::frame::members::MemberList;
use quorate_base::frame::members::sites::{SiteName, Sites};
use quorate_base::types::{Nanos, NodeId};

/// The delay in each direction between the sites.
const LINK_NS: u64 = 10 * Nanos::MILLISECOND;

/// The states that a campaign with sites must reach.
#[doc(hidden)]
pub const SITE_STATES: &[&str] = &[
    "site-switched",
    "site-switch-reversed",
    "site-step-crash",
    "site-activation-power-loss",
    "site-promotion-power-loss",
    "site-demotion-power-loss",
];

pub(super) fn name(is_second: bool) -> SiteName {
    SiteName::new(if is_second { "b" } else { "a" }).expect("a valid name")
}

impl Plan {
    /// The same plan with the second half of the nodes at a standby site.
    #[doc(hidden)]
    #[must_use]
    pub fn with_sites(self) -> Self {
        self.and(Feature::Sites)
    }

    pub(crate) fn set_up_sites(&mut self) {
        if self.nodes < 2 {
            return;
        }
        let second = self.nodes.div_ceil(2);
        self.observers = (0..self.nodes).map(|node| node >= second).collect();
        for first in [0, second] {
            self.priorities[first] = self.priorities[first].max(1);
        }
        self.sites = true;
        self.site_link_ns = LINK_NS;
        self.site_period_ns = self.pick("site-period", &[400, 1000]) * Nanos::MILLISECOND;
        self.chaos_ns = self.chaos_ns.min(10 * Nanos::SECOND);
        self.allow_member_changes();
    }

    pub(crate) fn configured_sites(&self) -> Option<Sites> {
        let first = self.sites.then(|| Sites::new(name(false)))?;
        (0..self.nodes).try_fold(first, |sites, node| {
            sites.with_member(NodeId(node as u16), name(self.observers[node]), true)
        })
    }

    /// The first and the last node of one of the two configured sites.
    pub(crate) fn ends_of_site(&self, is_second: bool) -> [NodeId; 2] {
        let mut nodes = (0..self.nodes).filter(|node| self.observers[*node] == is_second);
        let first = nodes.next().expect("each site has a node");
        [first, nodes.next_back().unwrap_or(first)].map(|node| NodeId(node as u16))
    }

    /// The present name of a configured site. The operator never moves its last node.
    pub(crate) fn site_name(&self, sites: Sites, is_second: bool) -> SiteName {
        let [_, last] = self.ends_of_site(is_second);
        sites.of(last).unwrap_or(name(is_second))
    }

    /// The extra delay of a path. Clients are near both sites.
    pub(crate) fn site_link_ns(&self, from: Endpoint, to: Endpoint) -> u64 {
        let (Endpoint::Node(from), Endpoint::Node(to)) = (from, to) else { return 0 };
        let crosses = self.sites && self.observers[from] != self.observers[to];
        if crosses { self.site_link_ns / self.pace } else { 0 }
    }
}

/// Sometimes crashes a node, or cuts the power of one or of all, while `leader` takes a step.
/// `power_loss` is the state that the latter reaches, if the step belongs to a switch.
fn interrupt_step(world: &mut World, leader: usize, power_loss: Option<&'static str>) {
    let random = &mut world.nemesis.random;
    if world.phase != Phase::Chaos || random.below(4) > 0 {
        return;
    }
    let fault = [Fault::Crash, Fault::PowerLoss, Fault::Blackout][random.below(3) as usize];
    let other = random.below(world.plan.nodes as u64) as usize;
    let node = if random.below(2) == 0 { leader } else { other };
    let lasts_ns = random.below(Nanos::SECOND / world.plan.pace);
    let strike = Strike { fault, aimed: false, node, other, sides: random.next_u64(), lasts_ns };
    let at = world.now.plus(random.below(3 * LINK_NS));
    let state = if fault == Fault::Crash { Some("site-step-crash") } else { power_loss };
    if let Some(state) = state.filter(|_| world.plan.has(fault) && world.may_strike(&strike)) {
        world.schedule(at, Event::Strike(strike));
        world.coverage.hit(state, 1);
    }
}

impl World {
    /// Asks a leader for the site that the operator wants at this time.
    pub(crate) fn switch_sites(&mut self, node: usize, local: Nanos) {
        if !self.plan.sites || self.phase != Phase::Chaos {
            return;
        }
        let period = self.now.0 * self.plan.pace / self.plan.site_period_ns;
        let controller = &mut self.machines[node].process.as_mut().expect("it runs").controller;
        let Some(sites) = controller.members().list().sites() else { return };
        let wanted = self.plan.site_name(sites, !period.is_multiple_of(2));
        if sites.active() != wanted {
            // Only a leader accepts.
            let _ = controller.switch_site(local, wanted);
        }
    }

    /// Checks the list that `leader` is about to append, and sometimes interrupts that step.
    pub(crate) fn see_site_step(
        &mut self,
        leader: usize,
        after: &MemberList,
    ) -> Result<(), Violation> {
        let Some(sites) = after.sites() else { return Ok(()) };
        let before = *self.process(leader).controller.members().list();
        if self.operator.replacement.lend().is_replacing(&before, after) {
            return Ok(());
        }
        if !self.plan.sites {
            return first_site::check_first_site(&before, after);
        }
        site_edits::check_site_edit(self, &before, after)?;
        let is_second_active = |sites: Sites| self.plan.site_name(sites, true) == sites.active();
        let is_active = |node: &usize| self.plan.observers[*node] == is_second_active(sites);
        let votes = |list: &MemberList, node: usize| list.votes(NodeId(node as u16));
        let members = || after.members().map(|member| usize::from(member.node().0));
        // A host that has replaced a lost one gets no vote until the operator promotes it.
        let is_meant_to_vote =
            |node: &usize| sites.electorate(sites.active()).any(|it| usize::from(it.0) == *node);
        let active = || members().filter(is_active).filter(is_meant_to_vote);
        let has_majority =
            2 * active().filter(|node| votes(after, *node)).count() > active().count();
        let is_wrong = |node: &usize| match (votes(&before, *node), votes(after, *node)) {
            (false, true) => !is_active(node),
            (true, false) => is_active(node) || !has_majority,
            _ => false,
        };
        if let Some(node) = (0..self.plan.nodes).find(is_wrong) {
            let text = format!("node {leader} changes the vote of node {node}: {after:?}");
            return Err(Violation::new("site_switch", text));
        }
        let turns =
            before.sites().is_some_and(|old| is_second_active(old) != is_second_active(sites));
        let reverses = turns && before.outgoing_voters().next().is_some();
        self.coverage.hit("site-switch-reversed", u64::from(reverses));
        let size = |list: &MemberList| list.members().filter(|it| it.is_voter()).count();
        let power_loss = match size(after).cmp(&size(&before)) {
            Ordering::Equal => turns.then_some("site-activation-power-loss"),
            Ordering::Greater => Some("site-promotion-power-loss"),
            Ordering::Less => Some("site-demotion-power-loss"),
        };
        interrupt_step(self, leader, power_loss);
        Ok(())
    }

    /// Whether, on every running node, the voters are the members of the active site.
    pub(crate) fn sites_are_settled(&self) -> bool {
        self.machines.iter().filter_map(|machine| machine.process.as_ref()).all(|process| {
            let list = process.controller.members().list();
            // A cluster that was founded without sites has observers at its active site.
            list.sites().filter(|_| self.plan.sites).is_none_or(|sites| {
                list.members().all(|member| member.is_voter() != sites.is_standby(member.node()))
            })
        })
    }
}
