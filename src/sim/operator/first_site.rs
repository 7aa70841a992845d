//! After the faults, the operator gives sites to a cluster that has none: an observer moves to a
//! standby site, and then back to the site of the others.
//!
//! # Invariants
//!
//! * `site_edit`: neither move changes who votes, and all other members are at the active site.

use super::site_edits::named;
use crate::check::Violation;
use crate::faults::nemesis::AGREE_NS;
use crate::features::Feature;
use crate::world::World;
use quorate_base::frame::members::sites::SiteName;
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::types::NodeId;
use quorate_control::membership::changes::MembershipChange;
use quorate_control::sites::edit::SiteEdit;

fn voters(list: &MemberList) -> Vec<NodeId> {
    list.members().filter(|member| member.is_voter()).map(ListedMember::node).collect()
}

pub(super) fn found_standby_site(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    move_observer(world, waited_ns, named("standby"))
}

pub(super) fn close_standby_site(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    move_observer(world, waited_ns, SiteName::default())
}

fn move_observer(world: &mut World, waited_ns: u64, site: SiteName) -> Result<bool, Violation> {
    if !world.plan.uses(Feature::FirstSite) || world.plan.sites {
        return Ok(true);
    }
    if let Some(leader) = world.steady_leader() {
        let controller = &world.process(leader).controller;
        let list = *controller.members().list();
        let observer = list.members().find(|it| !it.is_voter()).map(ListedMember::node);
        let Some(node) = observer else {
            return Ok(true);
        };
        let is_there = |list: &MemberList| list.sites().and_then(|it| it.of(node)) == Some(site);
        if world.all_lists(is_there) {
            world.coverage.hit("first-site", 1);
            return Ok(true);
        }
        if !is_there(&list) {
            let edit = SiteEdit::Assign(node, site);
            world.ask_for_change(leader, MembershipChange::Sites(node), Some(edit));
        }
    }
    world.keep_waiting(waited_ns > 2 * AGREE_NS, "site_edit", "an observer does not move")
}

/// Checks a list with sites that a leader is about to append after `before`, in a cluster that
/// was founded without them.
pub(crate) fn check_first_site(before: &MemberList, after: &MemberList) -> Result<(), Violation> {
    let Some(sites) = after.sites() else {
        return Ok(());
    };
    let elsewhere = after.members().filter(|it| sites.of(it.node()) != Some(sites.active()));
    let is_first = before.sites().is_none();
    if elsewhere.count() > 1 || (is_first && voters(before) != voters(after)) {
        return Err(Violation::new("site_edit", format!("{before:?} becomes {after:?}")));
    }
    Ok(())
}
