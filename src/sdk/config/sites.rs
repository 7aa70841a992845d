//! The sites of the configured members. They hold until the log has a member list.

use super::error::Rule;
use super::settings::{MemberSettings, Values};
use quorate_base::frame::members::sites::{SiteName, Sites};
use quorate_base::limits::NODES_MAX;

impl MemberSettings {
    fn site_name(&self) -> Option<SiteName> {
        self.site.as_deref().map_or_else(|| Some(SiteName::default()), SiteName::new)
    }
}

impl Values {
    /// Whether a member votes in a new group: it is no observer, and is at the first member's site.
    #[doc(hidden)]
    #[must_use]
    pub fn starts_as_voter(&self, member: &MemberSettings) -> bool {
        !member.observer && member.site_name() == self.members[0].site_name()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn sites(&self) -> Option<Sites> {
        read(&self.members).ok().flatten()
    }

    /// Describes two site names that differ only in letter case. A node accepts them, because an
    /// existing cluster may have them.
    #[cfg(feature = "main")]
    #[doc(hidden)]
    #[must_use]
    pub fn sites_in_other_case(&self) -> Option<String> {
        let sites = self.sites()?;
        let twin =
            |one: SiteName| Some((one, sites.names().find(|it| it.differs_in_case_from(&one))?));
        let (one, other) = sites.names().find_map(twin)?;
        Some(format!(
            "the sites {one} and {other} differ only in letter case; give members.*.site one spelling"
        ))
    }

    /// Describes sites that are valid, but probably mistyped.
    #[cfg(feature = "main")]
    #[doc(hidden)]
    #[must_use]
    pub fn site_warning(&self) -> Option<String> {
        self.sites_in_other_case().or_else(|| {
            let sites = self.sites()?;
            let (active, voters) = (sites.active(), |site| sites.electorate(site).count());
            let larger = sites.names().find(|site| voters(active) == 1 && voters(*site) > 1)?;
            Some(format!(
                "a new cluster has only one voter, because the first member's site {active} is \
                 active; site {larger} would have {}. Check members.*.site",
                voters(larger)
            ))
        })
    }
}

/// The configured sites, or the key that is wrong.
pub(super) fn read(members: &[MemberSettings]) -> Result<Option<Sites>, (String, Rule)> {
    if members.iter().all(|member| member.site.is_none()) {
        return Ok(None);
    }
    let wrong = |place: usize, why| (format!("members.{place}.site"), Rule::Site { why });
    let name =
        |place: usize| members[place].site_name().ok_or_else(|| wrong(place, SiteName::RULE));
    let mut sites = Sites::new(name(0)?);
    for (place, member) in members.iter().enumerate() {
        if member.site.is_none() && members[0].site.is_some() {
            return Err(wrong(place, "the first member has a site, so every member needs one"));
        }
        let added = sites.with_member(member.id, name(place)?, !member.observer);
        sites = added.ok_or_else(|| wrong(place, "a cluster has at most 4 sites"))?;
    }
    if members.iter().filter(|member| member.host.is_some()).count() == NODES_MAX {
        return Err(wrong(0, "with sites, at most 15 members can have DNS names"));
    }
    let mut active = members.iter().filter(|member| !sites.is_standby(member.id));
    if active.all(|member| member.observer || member.priority == 0) {
        return Err(wrong(
            0,
            "this site starts as the active one, so it needs a voter that may lead",
        ));
    }
    Ok(Some(sites))
}
