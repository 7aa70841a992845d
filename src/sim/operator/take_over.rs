//! The active site is lost after the cluster has converged, and the operator runs `recover` on a
//! standby node. The forced-recovery phase (`campaigns/survivors.rs`) then brings the lost site back.
//!
//! # Invariants
//!
//! * `site_take_over`: a standby node offers a plan, or names the member that does.
//! * `lost_in_silence`: the new history has every command that any node of the standby site had applied.

use super::{Chore, chore};
use crate::campaigns::survivors::Lost;
use crate::check::Violation;
use crate::faults::interruptions::Interrupt;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::host::machine::Part;
use crate::world::actor::Actor;
use crate::world::paths::Traffic;
use crate::world::{Event, World};
use quorate_base::frame::members::ListedMember;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::forced_recovery::online::{Refusal, Request};
use quorate_control::forced_recovery::rules::OverrideRefusal;
use quorate_control::membership::changes::MembershipChange;
use quorate_control::sites::edit::SiteEdit;

const CHORES: &[Chore] = &[chore!(take_over.lose_active_site), chore!(take_over.confirm_take_over)];
/// How long the clients write before the loss, while the chosen node may lag.
const LAG_NS: u64 = 200 * Nanos::MILLISECOND;

#[derive(Default)]
pub(crate) struct TakeOver {
    /// The node on which the operator runs the command.
    node: usize,
    /// Bit mask of the nodes of the active site.
    lost: u32,
    /// When that node crashes during the command, if it does.
    crash_at: Option<Nanos>,
    /// The operator runs `rejoin --site`, and not `rejoin` on each returning node.
    rejoins_site: bool,
}

impl TakeOver {
    #[allow(clippy::unnecessary_wraps)] // it is a chore
    fn lose_active_site(&mut self, world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
        if waited_ns < LAG_NS {
            return Ok(false);
        }
        let Self { node, lost, .. } = *self;
        // A switch that the operator asked for during the faults can still begin.
        if world.voters().all != lost || !world.sites_are_settled() {
            world.phase = Phase::Over;
            return Ok(false);
        }
        world.trace.line(world.now, || format!("the site of the nodes {lost:b} is lost"));
        world.lost = Some(Actor::new(Lost::of_site(node, lost, &world.plan, world.now)));
        (0..world.plan.nodes).filter(|it| lost >> it & 1 == 1).for_each(|it| world.crash(it));
        world.paths.heal();
        Ok(true)
    }

    fn confirm_take_over(&mut self, world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
        let node = self.node;
        if self.crash_at.take_if(|at| world.now >= *at).is_some() {
            world.crash(node);
            world.schedule(world.now.plus(LAG_NS), Event::Start(node));
        }
        world.wake_soon(node, Part::Control);
        let local = world.machines[node].clock.local(world.now);
        let random = world.operator.random.next_u64();
        let Some(process) = &mut world.machines[node].process else { return Ok(false) };
        let request = Request { required: 1, overwrite: false };
        let answer = process.controller.plan_take_over(local, request, false, random);
        match &answer {
            Ok(Some(plan))
                if process.controller.confirm_recovery(local, &plan.token, "").is_ok() =>
            {
                self.go_on_with_site(world, node);
                return Ok(true);
            }
            Err(Refusal::Other(OverrideRefusal::Behind { node, .. })) => {
                world.coverage.hit("take-over-redirected", 1);
                self.node = usize::from(node.0);
                self.crash_at = None;
            }
            _ => {}
        }
        let what = format!("node {node} answers {answer:?}");
        world.keep_waiting(waited_ns > 2 * AGREE_NS, "site_take_over", &what)
    }

    fn go_on_with_site(&mut self, world: &mut World, node: usize) {
        world.coverage.hit("site-taken-over", 1);
        let processes = world.machines.iter().filter_map(|machine| machine.process.as_ref());
        let applied = processes.map(|it| it.core.state().service().entries());
        let longest = applied.max_by_key(|entries| entries.len()).unwrap_or_default().to_vec();
        world.faults.interruptions.lend().set(Interrupt::AtRandom);

        let site = self.lost;
        Lost::of(world).go_on_without_site(world, node, site, longest);
        if world.operator.random.below(3) == 0 {
            world.wipe(site.trailing_zeros() as usize);
        }
    }

    /// Runs `rejoin --site` for the returning nodes that have kept a divergent log. Returns false if
    /// the operator must deal with each of them instead.
    pub(crate) fn rejoin_site(&mut self, world: &mut World, lost: &mut Lost) -> bool {
        if !self.rejoins_site {
            return false;
        }
        let Some(leader) = world.leader() else { return true };
        let local = world.machines[leader].clock.local(world.now);
        let controller = &mut world.machines[leader].process.as_mut().expect("it leads").controller;

        let Some(node) = lost.first_keeper() else { return true };
        let members = *controller.members().list();
        let id = NodeId(node as u16);
        if members.find(id).is_some_and(|it| it.solo & ListedMember::OVERWRITTEN != 0) {
            world.coverage.hit("site-rejoined", 1);
            lost.rejoins(node);
            return true;
        }
        let sites = members.sites().expect("the cluster has sites");
        let site = sites.of(id).expect("every member has a site");
        if sites.members(site).any(|member| controller.history().resistance(member).is_some()) {
            return false;
        }
        // From now on, nodes discard entries by themselves.
        world.overwritten.get_or_insert_default();
        let change = MembershipChange::Sites(NodeId(leader as u16));
        // Refused while another change is in progress.
        if controller.members_mut().ask(local, change, Nanos::SECOND).is_ok() {
            controller.members_mut().set_site_edit(SiteEdit::Rejoin(site));
            world.wake_soon(leader, Part::Control);
        }
        true
    }
}

pub(crate) fn begin_take_over(world: &mut World) -> Result<(), Violation> {
    world.paths.heal();
    let lost = world.voters().all;
    let standby: Vec<_> = (0..world.plan.nodes).filter(|node| lost >> node & 1 == 0).collect();
    let random = &mut world.operator.random;
    let node = standby[random.below(standby.len() as u64) as usize];
    let crash_at = world.now.plus(LAG_NS + random.below(3 * Nanos::SECOND));
    let crash_at = (random.below(3) == 0).then_some(crash_at);
    let rejoins_site = random.below(2) == 0;
    // The chosen node lags, so that it must copy a log. Or the whole site does, and commands are lost.
    let lagging = [&[][..], &[node], &[node], &standby][random.below(4) as usize].to_vec();
    for to in lagging {
        (0..world.plan.nodes).for_each(|from| world.paths.cut(from, to, Traffic::Data, true));
    }
    *world.operator.take_over.lend() = TakeOver { node, lost, crash_at, rejoins_site };
    world.synchronise_clocks();
    world.allow_commands(20);
    world.begin_chores(CHORES)
}
