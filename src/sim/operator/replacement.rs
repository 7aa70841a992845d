//! After the faults, a member's host is lost for good. The operator removes the member, adds a new host
//! under the same id, and gives it the old one's vote.
//!
//! # Invariants
//!
//! * `replacement`: each of these changes commits, and the new host catches up.
//! * `replacement`: the new member joins the site of the old one.
//! * `key_rotation`: the leader's key file still says that the lost host may hold the keys.

use std::rc::Rc;

use crate::check::Violation;
use crate::faults::members::record;
use crate::faults::nemesis::AGREE_NS;
use crate::features::Feature;
use crate::host::machine::Process;
use crate::operator::keys;
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_base::frame::members::sites::SiteName;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::types::NodeId;
use quorate_control::membership::changes::MembershipChange;

#[derive(Default)]
pub(crate) struct Replacement {
    lost_host: Option<LostHost>,
}

/// The member whose host is lost, as it was listed.
#[derive(Clone, Copy)]
struct LostHost {
    member: ListedMember,
    site: Option<SiteName>,
    /// It has voted, or would have if its site had been active.
    had_vote: bool,
}

impl Plan {
    pub(super) fn replaces_a_host(&self) -> bool {
        let has_logged_list = self.uses(Feature::MemberChanges) || self.uses(Feature::Sites);
        has_logged_list && self.chance("replaced-host", 50)
    }
}

fn is_member(list: &MemberList, node: NodeId) -> bool {
    list.members().any(|member| member.node() == node)
}

fn has_vote(list: &MemberList, node: NodeId) -> bool {
    list.votes(node) || list.sites().is_some_and(|sites| sites.is_eligible(node))
}

impl Replacement {
    pub(super) fn lose_host(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        if !world.plan.replaces_a_host() {
            return Ok(true);
        }
        let Some(leader) = world.steady_leader() else {
            return world.keep_waiting(
                waited_ns > AGREE_NS,
                "liveness",
                "a member does not follow",
            );
        };
        let list = *world.process(leader).controller.members().list();
        let has_spare_voter = world.voters().count() > 2;
        let others = list.members().filter(|it| usize::from(it.node().0) != leader);
        let spares: Vec<_> = others.filter(|it| has_spare_voter || !it.is_voter()).collect();
        let draw = world.operator.random.below(spares.len().max(1) as u64);
        if let Some(&&member) = spares.get(draw as usize) {
            let site = list.sites().and_then(|sites| sites.of(member.node()));
            let had_vote = has_vote(&list, member.node());
            self.lost_host = Some(LostHost { member, site, had_vote });
            let node = usize::from(member.node().0);
            world.operator.down |= 1 << node;
            world.crash(node);
        }
        Ok(true)
    }

    pub(super) fn remove_lost_host(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        let Some(host) = self.lost_host else { return Ok(true) };
        let node = host.member.node();
        make_change(world, waited_ns, MembershipChange::Remove(node), |list| !is_member(list, node))
    }

    pub(super) fn add_new_host(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        let Some(host) = self.lost_host else { return Ok(true) };
        let id = host.member.node();
        let node = usize::from(id.0);
        let member = record(&world.plan, node).with(MemberRole::Observer, host.member.priority);
        let change = MembershipChange::Add { member, again: true };
        if !make_change(world, waited_ns, change, |list| is_member(list, id))? {
            return Ok(false);
        }
        let leader = world.leader().expect("it has made the change");
        let list = world.process(leader).controller.members().list();
        if list.sites().and_then(|sites| sites.of(id)) != host.site {
            let text = format!("node {node} was at {:?}, and is now in {list:?}", host.site);
            return Err(Violation::new("replacement", text));
        }
        keys::check_holder_is_named(world, leader, id)?;
        world.wipe(node);
        let key_file = world.machines[leader].port.borrow().key_file.as_ref().map(Rc::clone);
        world.machines[node].port.borrow_mut().key_file = key_file;
        world.operator.down &= !(1 << node);
        world.schedule(world.now.plus(1), Event::Start(node));
        Ok(true)
    }

    pub(super) fn promote_new_host(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        let Some(host) = self.lost_host else { return Ok(true) };
        let node = host.member.node();
        // The leader decides which of the nodes that never lead have a vote.
        let needs_vote = host.had_vote && !world.machines[usize::from(node.0)].always_follower;
        let change = MembershipChange::Promote { node, priority: host.member.priority };
        let is_done =
            !needs_vote || make_change(world, waited_ns, change, |it| has_vote(it, node))?;
        if is_done {
            world.coverage.hit("host-replaced", 1);
            self.lost_host = None;
        }
        Ok(is_done)
    }

    /// Whether the change from `before` to `after` is a step of the replacement.
    pub(crate) fn is_replacing(&self, before: &MemberList, after: &MemberList) -> bool {
        let Some(host) = self.lost_host else { return false };
        let node = host.member.node();
        is_member(before, node) != is_member(after, node)
    }
}

/// Asks for `change` until every member has a committed list that `is_changed`.
fn make_change(
    world: &mut World,
    waited_ns: u64,
    change: MembershipChange,
    is_changed: impl Fn(&MemberList) -> bool,
) -> Result<bool, Violation> {
    if let Some(leader) = world.leader().filter(|leader| world.is_open_leader(*leader)) {
        let Process { core, controller, .. } = &*world.process(leader);
        let is_committed = core.list().end <= core.observe().commit.0;
        if !is_changed(controller.members().list()) {
            world.ask_for_change(leader, change, None);
        } else if is_committed && world.all_lists(&is_changed) {
            return Ok(true);
        }
    }
    world.keep_waiting(waited_ns > AGREE_NS, "replacement", &format!("{change:?} is not made"))
}
