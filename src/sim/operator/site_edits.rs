//! The operator renames the sites during the faults and the switches, also to names that are taken.
//! Afterwards the operator moves a standby member to a new site, and back.
//!
//! # Invariants
//!
//! * `site_edit`: no two sites have names that differ only in case, or not at all.
//! * `site_edit`: a change of names moves no member, and no vote to another site.
//! * `site_edit`: a standby member can be moved, and is eligible for a vote at its new site.

use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::features::Feature;
use crate::world::World;
use quorate_base::frame::members::MemberList;
use quorate_base::frame::members::sites::{SiteName, Sites};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::membership::changes::MembershipChange;
use quorate_control::sites::edit::SiteEdit;

/// The mean number of renames in a run.
const RENAMES: u64 = 8;
const NAMES: [&str; 5] = ["a", "b", "B", "c", "C"];
/// The site to which the member moves.
const NEW_SITE: &str = "new";

#[derive(Default)]
pub(super) struct SiteEdits {
    rename_at: Nanos,
}

pub(super) fn named(name: &str) -> SiteName {
    SiteName::new(name).expect("a valid name")
}

impl SiteEdits {
    pub(super) fn rename_site(&mut self, world: &mut World, node: usize) {
        let is_due = world.phase == Phase::Chaos && world.now >= self.rename_at;
        if !world.plan.uses(Feature::SiteEdits) || !is_due || !world.is_open_leader(node) {
            return;
        }
        let Some(sites) = world.process(node).controller.members().list().sites() else { return };
        self.rename_at = world.operator.next_turn(world.now, &world.plan, RENAMES);
        let random = &mut world.operator.random;
        let from = world.plan.site_name(sites, random.below(2) == 0);
        let to = named(NAMES[random.below(NAMES.len() as u64) as usize]);
        let change = MembershipChange::Sites(NodeId(node as u16));
        world.ask_for_change(node, change, Some(SiteEdit::Rename(from, to)));
    }
}

/// Checks the list that a leader is about to append after `before`.
pub(crate) fn check_site_edit(
    world: &mut World,
    before: &MemberList,
    after: &MemberList,
) -> Result<(), Violation> {
    let sites = before.sites().zip(after.sites());
    let Some((old, new)) = sites.filter(|_| world.plan.uses(Feature::SiteEdits)) else {
        return Ok(());
    };
    let names = |sites| [false, true].map(|is_second| world.plan.site_name(sites, is_second));
    let [first, second] = names(new);
    let places = |sites: Sites| {
        let nodes = (0..world.plan.nodes as u16).map(NodeId);
        let place = |site| names(sites).iter().position(|name| Some(*name) == site);
        let sites = nodes.map(|node| sites.of(node)).chain([Some(sites.active())]);
        sites.map(place).collect::<Vec<_>>()
    };
    let is_renamed = names(old) != names(new);
    if first.as_str().eq_ignore_ascii_case(second.as_str())
        || (is_renamed && places(old) != places(new))
    {
        return Err(Violation::new("site_edit", format!("{old:?} becomes {new:?}")));
    }
    world.coverage.hit("site-renamed", is_renamed.into());
    Ok(())
}

pub(super) fn assign_new_site(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    assign_site(world, waited_ns, Some(named(NEW_SITE)))
}

pub(super) fn assign_old_site(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    assign_site(world, waited_ns, None)
}

/// Moves the first member of the standby site to `site`, or else back.
fn assign_site(
    world: &mut World,
    waited_ns: u64,
    site: Option<SiteName>,
) -> Result<bool, Violation> {
    if !world.plan.uses(Feature::SiteEdits) {
        return Ok(true);
    }
    if let Some(leader) = world.steady_leader() {
        let controller = &world.machines[leader].process.as_ref().expect("it leads").controller;
        let Some(sites) = controller.members().list().sites() else { return Ok(true) };
        let is_second = world.plan.site_name(sites, true) != sites.active();
        let [node, last] = world.plan.ends_of_site(is_second);
        let site = site.unwrap_or(world.plan.site_name(sites, is_second));
        let is_there = |sites: Sites| sites.of(node) == Some(site) && sites.is_eligible(node);
        if node == last || world.all_lists(|list| list.sites().is_some_and(is_there)) {
            return Ok(true);
        }
        // A switch that the operator asked for during the faults can still begin.
        if controller.site_switch().checking().is_none() && !is_there(sites) {
            let edit = SiteEdit::Assign(node, site);
            world.ask_for_change(leader, MembershipChange::Sites(node), Some(edit));
        }
    }
    world.keep_waiting(waited_ns > 2 * AGREE_NS, "site_edit", "a member does not move")
}
