//! How each change of the member list changes its site record.
//!
//! # Invariants
//!
//! * In a list with sites, every member has exactly one, and every voter is eligible.
//! * Only a member of the active site gains a vote.
//! * A member keeps its priority while its site stands by.

use crate::membership::changes::MembershipChange;
use quorate_base::frame::members::sites::{SiteName, Sites};
use quorate_base::frame::members::{ListedMember, MemberList, Solo};
use quorate_base::types::NodeId;

const UNKNOWN: &str = "there is no such site; `quorate site list` shows the sites";
const OTHER_CASE: &str =
    "the name differs from another site's only in letter case; `quorate site list` shows the sites";

/// A change of the site record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SiteEdit {
    /// Leaves the record as it is, whatever role changes with it.
    Keep,
    Activate(SiteName),
    /// Moves an observer, or a member that is being added.
    Assign(NodeId, SiteName),
    /// Adds a member for which the operator named no site. It takes the place of a removed member
    /// if there is one, and otherwise joins the active site.
    Join(NodeId),
    Rename(SiteName, SiteName),
    /// The site's members must discard the entries of earlier generations that the leader lacks.
    Rejoin(SiteName),
    /// Sets whether a member votes while its site is active.
    Eligible(NodeId, bool),
}

/// The edit that an operator's request implies.
pub(crate) fn implied(list: &MemberList, request: &MembershipChange) -> Option<SiteEdit> {
    list.sites()?;
    Some(match *request {
        MembershipChange::Add { .. } => SiteEdit::Join(request.node()),
        MembershipChange::Promote { node, .. } => SiteEdit::Eligible(node, true),
        MembershipChange::Demote(node) => SiteEdit::Eligible(node, false),
        _ => SiteEdit::Keep,
    })
}

/// Whether a promotion or demotion concerns only the vote that a member is to get later.
pub(crate) fn keeps_role(list: &MemberList, request: &MembershipChange) -> bool {
    let node = request.node();
    let sites = list.sites().filter(|sites| sites.of(node).is_some() && !list.votes(node));
    sites.is_some_and(|sites| match request {
        MembershipChange::Promote { .. } => sites.is_standby(node),
        MembershipChange::Demote(_) => sites.is_eligible(node),
        _ => false,
    })
}

/// Completes `after`, the list that `request` makes of `before`, with its site record.
pub(crate) fn apply(
    before: &MemberList,
    after: &MemberList,
    request: &MembershipChange,
    edit: SiteEdit,
) -> Result<MemberList, &'static str> {
    let sites = before.sites().unwrap_or_else(|| one_site(before));
    let sites = match edit {
        SiteEdit::Keep if matches!(request, MembershipChange::Remove(_)) => {
            sites.vacated(request.node())
        }
        SiteEdit::Activate(site) => sites.activated(site).ok_or(UNKNOWN)?,
        SiteEdit::Assign(node, _) if after.members().all(|member| member.node() != node) => {
            return Err("this node is not a member");
        }
        SiteEdit::Assign(node, _) if after.votes(node) => {
            return Err(
                "a voter cannot change its site; demote it first, or use `quorate site rename`",
            );
        }
        SiteEdit::Assign(node, site) => assign(sites, node, site, request)?,
        SiteEdit::Join(node) => {
            let mut vacant = sites.vacant();
            let site = vacant.next().unwrap_or(sites.active());
            if vacant.next().is_some() {
                return Err(
                    "members of several sites have been removed; name the new one's site with --site",
                );
            }
            assign(sites, node, site, request)?
        }
        SiteEdit::Rename(site, _) | SiteEdit::Rejoin(site) if !sites.has(site) => {
            return Err(UNKNOWN);
        }
        SiteEdit::Rename(from, to)
            if sites.names().any(|name| name != from && name.differs_in_case_from(&to)) =>
        {
            return Err(OTHER_CASE);
        }
        SiteEdit::Rename(from, to) => sites.renamed(from, to).ok_or("a site has this name")?,
        SiteEdit::Eligible(node, true) if sites.is_eligible(node) && sites.is_standby(node) => {
            return Err(
                "this node already votes whenever its site is active; nothing needs to change",
            );
        }
        SiteEdit::Eligible(node, eligible) => sites.with_eligible(node, eligible),
        SiteEdit::Keep | SiteEdit::Rejoin(_) => sites,
    };
    let list = after.with_sites(Some(sites)).map(|member| {
        let node = member.node();
        let priority = match (*request, edit) {
            (MembershipChange::Add { member: added, .. }, _) if added.node() == node => {
                added.priority
            }
            (MembershipChange::Promote { node: promoted, priority }, _) if promoted == node => {
                priority
            }
            (MembershipChange::Demote(_), SiteEdit::Keep) => {
                before.find(node).map_or(0, |old| old.priority)
            }
            (_, SiteEdit::Assign(moved, _)) if moved == node => member.priority.max(1),
            _ => member.priority,
        };
        let rejoins = sites.of(node).map(SiteEdit::Rejoin) == Some(edit);
        let discards = rejoins && !member.is_voter() && member.solo() == Solo::No;
        let solo = if discards { member.solo | ListedMember::OVERWRITTEN } else { member.solo };
        ListedMember { priority, solo, ..*member }
    });
    list.sites().map(|_| list).ok_or("with sites, at most 15 members can have DNS names")
}

fn assign(
    sites: Sites,
    node: NodeId,
    site: SiteName,
    request: &MembershipChange,
) -> Result<Sites, &'static str> {
    let mut known = sites.names().chain(sites.vacant());
    if !sites.has(site) && known.any(|name| name.differs_in_case_from(&site)) {
        return Err(OTHER_CASE);
    }
    let sites = sites.with_member(node, site, site != sites.active());
    let sites = sites.ok_or("a cluster has at most 4 sites")?;
    Ok(if matches!(request, MembershipChange::Add { .. }) { sites.filled(site) } else { sites })
}

/// The sites of a group that has none yet.
fn one_site(list: &MemberList) -> Sites {
    let site = SiteName::default();
    list.members().fold(Sites::new(site), |sites, member| {
        sites.with_member(member.node(), site, member.is_voter()).unwrap_or(sites)
    })
}

/// Completes `after`, the list of a generation that is forced on `own`: its site becomes active.
pub(crate) fn taken_over(before: &MemberList, after: &MemberList, own: NodeId) -> MemberList {
    let sites = before.sites().and_then(|sites| sites.activated(sites.of(own)?));
    let Some(sites) = sites.map(|sites| sites.with_eligible(own, true)) else { return *after };
    after.with_sites(Some(sites)).map(|member| {
        let node = member.node();
        let Some(old) = before.find(node).filter(|_| node != own) else { return *member };
        let rejoins = sites.is_eligible(node) && !sites.is_standby(node);
        let solo = if rejoins { ListedMember::REJOINS } else { 0 };
        ListedMember { priority: old.priority, solo, ..*member }
    })
}
