//! The admin commands `sites`, `site` and `site-rejoin`.

use crate::node::answer::answer;
use quorate_admin::members::ChangeAccepted;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::sites::{Site, SiteList};
use quorate_base::frame::members::MemberList;
use quorate_base::frame::members::sites::{SiteName, Sites};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::{Controller, Resistance};
use quorate_control::membership::changes::MembershipChange;
use quorate_control::sites::edit::SiteEdit;

/// How long a change of the site record may take to commit.
const EDIT_NS: u64 = 30 * Nanos::SECOND;

pub(crate) fn status(now: Nanos, controller: &Controller) -> Vec<Site> {
    let (list, progress) = (controller.members().list(), controller.site_progress());
    let Some(sites) = list.sites() else { return Vec::new() };
    let describe = |site: SiteName| {
        let those = |holds: &dyn Fn(NodeId) -> bool| -> Vec<u16> {
            sites.members(site).filter(|node| holds(*node)).map(|node| node.0).collect()
        };
        let current = those(&|node| sites.is_eligible(node) && progress.is_current(now, node));
        let lag = sites.members(site).filter_map(|node| progress.lag(now, node)).min();
        answer!(Site {
            name: site.to_string(),
            state: state(list, sites, site, controller.is_switching_sites()).to_owned(),
            members: those(&|_| true),
            voters: those(&|node| list.votes(node)),
            reachable: those(&|node| progress.is_reachable(now, node)),
            other_history: those(&|node| progress.has_other_history(now, node)),
            ready: current.len() >= sites.majority(site)
                && current.iter().any(|node| !progress.is_isolated(now, NodeId(*node))),
            current,
            lag_entries: lag.map(|lag| lag.entries),
            lag_seconds: lag.map(|lag| (lag.ns / Nanos::MILLISECOND) as f64 / 1e3),
        })
    };
    sites.names().map(describe).collect()
}

fn state(list: &MemberList, sites: Sites, site: SiteName, is_switching: bool) -> &'static str {
    if site != sites.active() {
        let votes = sites.members(site).any(|node| list.votes(node));
        if votes { Site::DEACTIVATING } else { Site::STANDBY }
    } else if is_switching || list.outgoing_voters().next().is_some() {
        Site::ACTIVATING
    } else {
        Site::ACTIVE
    }
}

pub(crate) fn list(now: Nanos, controller: &Controller) -> SiteList {
    let switch = controller.site_switch();
    SiteList {
        sites: status(now, controller),
        checking: switch.checking().map(|site| site.to_string()),
        refusal: switch.refusal().map(|why| why.to_string()),
    }
}

pub(crate) fn switch(now: Nanos, site: SiteName, controller: &mut Controller) -> Answer {
    controller.switch_site(now, site).map_err(Refusal::declined)?;
    Ok(Response::CheckingSite(site.to_string()))
}

pub(crate) fn rename(
    now: Nanos,
    old: SiteName,
    new: SiteName,
    controller: &mut Controller,
) -> Answer {
    propose(now, SiteEdit::Rename(old, new), controller)
}

fn propose(now: Nanos, edit: SiteEdit, controller: &mut Controller) -> Answer {
    let changes = controller.members_mut();
    let own = changes.own();
    let number =
        changes.ask(now, MembershipChange::Sites(own), EDIT_NS).map_err(Refusal::declined)?;
    changes.set_site_edit(edit);
    Ok(Response::ChangeAccepted(ChangeAccepted::new(number, own.0)))
}

pub(crate) fn rejoin(now: Nanos, site: SiteName, controller: &mut Controller) -> Answer {
    let members = controller.members().list().sites().into_iter().flat_map(|all| all.members(site));
    let resistance =
        members.filter_map(|node| Some((controller.history().resistance(node)?, node)));
    match resistance.min_by_key(|(why, _)| *why != Resistance::Leads) {
        None => propose(now, SiteEdit::Rejoin(site), controller),
        Some((Resistance::Leads, node)) => Err(Refusal::Declined(format!(
            "node {node} of site {site} leads a separate history, and either site may have the \
             real one; compare them with `quorate status`. Stop the nodes of the one to give up, \
             and run `quorate rejoin` on each"
        ))),
        Some((Resistance::MayBeNewer, node)) => Err(Refusal::Declined(format!(
            "node {node} of site {site} has a separate history with more data or a later \
             recovery, which may be the real one; `quorate status` there compares them. To give it \
             up, run `quorate rejoin` on that node. To keep it, stop this site and run `quorate \
             recover` there"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::frame::members::ListedMember;
    use quorate_base::frame::members::MemberRole::{Observer, Voter};

    #[test]
    fn site_that_still_votes_is_not_a_standby() {
        let [old, new] = ["old", "new"].map(|name| SiteName::new(name).unwrap());
        let sites = Sites::new(new).with_member(NodeId(0), old, true).unwrap();
        let sites = sites.with_member(NodeId(1), new, true).unwrap();
        for (roles, expected) in [
            ([Voter, Observer], ["deactivating", "activating"]),
            ([Voter, Voter], ["deactivating", "activating"]),
            ([Observer, Voter], ["standby", "active"]),
        ] {
            let member = |(node, role)| ListedMember::new(NodeId(node), role, 1, &node.to_string());
            let list =
                MemberList::of((0..).zip(roles).map(member)).unwrap().with_sites(Some(sites));
            assert_eq!([old, new].map(|site| state(&list, sites, site, false)), expected);
        }
    }
}
