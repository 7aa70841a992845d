//! The members' sites in the member list (feature level 4): one record after the host records.
//!
//! The record says who should vote: the *eligible* members of the active site. The members' roles
//! say who does. They differ while a switch is in progress.

// Only the runtime and the simulator change sites.

use core::fmt;

use zerocopy::little_endian::U16;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned, transmute};

use super::{ListedMember, MemberList};
use crate::limits::{NODES_MAX, SITE_NAME_BYTES_MAX, SITES_MAX};
use crate::types::NodeId;

const KIND_SITES: u8 = 2;
const VACANCY_BITS: usize = 4;
const VACANCIES_MAX: u16 = (1 << VACANCY_BITS) - 1;
const _: () = assert!(NODES_MAX <= u16::BITS as usize);
const _: () = assert!(SITES_MAX * VACANCY_BITS <= u16::BITS as usize);

/// The name of a site: ASCII, padded with zeros.
#[derive(Clone, Copy, PartialEq, Eq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(transparent)]
pub struct SiteName([u8; SITE_NAME_BYTES_MAX]);

impl SiteName {
    pub const RULE: &str = "a site's name has 1 to 32 letters, digits, `-`, `_` or `.`";

    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let mut name = Self::new_zeroed();
        name.0.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
        (!text.is_empty() && text.bytes().all(is_plain)).then_some(name)
    }

    /// Whether the names differ, but only in letter case.
    #[must_use]
    pub fn differs_in_case_from(&self, other: &Self) -> bool {
        self != other && self.0.eq_ignore_ascii_case(&other.0)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        core::str::from_utf8(&self.0).unwrap_or_default().trim_end_matches('\0')
    }
}

/// The site of members that were given none.
impl Default for SiteName {
    fn default() -> Self {
        Self::new("default").expect("a valid name")
    }
}

impl fmt::Display for SiteName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for SiteName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// The site record. Sets of members have one bit for each node id.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct Sites {
    /// The members that vote while their site is active.
    eligible: U16,
    /// Always 0, which distinguishes the record from a member's.
    role: u8,
    kind: u8,
    /// The index of the active site.
    active: u8,
    reserved: u8,
    /// Four bits for each site: its members that were removed and have not been replaced.
    vacancies: U16,
    members: [U16; SITES_MAX],
    names: [SiteName; SITES_MAX],
}

fn bit(node: NodeId) -> u16 {
    1_u16.checked_shl(node.0.into()).unwrap_or(0)
}

impl Sites {
    /// One site, without members.
    #[must_use]
    pub fn new(active: SiteName) -> Self {
        let mut sites = Self { kind: KIND_SITES, ..Self::new_zeroed() };
        sites.names[0] = active;
        sites
    }

    pub(super) fn read(record: &ListedMember) -> Option<Self> {
        let sites: Self = transmute!(*record);
        (sites.role == 0 && sites.kind == KIND_SITES && usize::from(sites.active) < SITES_MAX)
            .then_some(sites)
    }

    fn is_used(&self, index: usize) -> bool {
        self.members[index].get() != 0 || index == usize::from(self.active)
    }

    fn index(&self, site: SiteName) -> Option<usize> {
        (0..SITES_MAX).find(|index| self.is_used(*index) && self.names[*index] == site)
    }

    pub fn names(self) -> impl Iterator<Item = SiteName> {
        (0..SITES_MAX).filter_map(move |index| self.is_used(index).then_some(self.names[index]))
    }

    #[must_use]
    pub fn has(&self, site: SiteName) -> bool {
        self.index(site).is_some()
    }

    /// The site that has the votes, or is to get them.
    #[must_use]
    pub fn active(&self) -> SiteName {
        self.names[usize::from(self.active)]
    }

    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<SiteName> {
        let index = self.members.iter().position(|members| members.get() & bit(node) != 0)?;
        Some(self.names[index])
    }

    #[must_use]
    pub fn is_standby(&self, node: NodeId) -> bool {
        self.of(node) != Some(self.active())
    }

    #[must_use]
    pub fn is_eligible(&self, node: NodeId) -> bool {
        self.eligible.get() & bit(node) != 0
    }

    pub fn members(self, site: SiteName) -> impl Iterator<Item = NodeId> {
        (0..NODES_MAX as u16).map(NodeId).filter(move |node| self.of(*node) == Some(site))
    }

    /// The members that vote while `site` is active.
    pub fn electorate(self, site: SiteName) -> impl Iterator<Item = NodeId> {
        self.members(site).filter(move |node| self.is_eligible(*node))
    }

    #[must_use]
    pub fn majority(self, site: SiteName) -> usize {
        self.electorate(site).count() / 2 + 1
    }

    #[must_use]
    pub fn with_eligible(mut self, node: NodeId, eligible: bool) -> Self {
        let others = self.eligible.get() & !bit(node);
        self.eligible.set(if eligible { others | bit(node) } else { others });
        self
    }

    pub(crate) fn without(mut self, node: NodeId) -> Self {
        self.members = self.members.map(|members| U16::new(members.get() & !bit(node)));
        self.with_eligible(node, false)
    }

    fn vacancies_at(&self, index: usize) -> u16 {
        (self.vacancies.get() >> (index * VACANCY_BITS)) & VACANCIES_MAX
    }

    fn set_vacancies(&mut self, index: usize, count: u16) {
        let shift = index * VACANCY_BITS;
        let others = self.vacancies.get() & !(VACANCIES_MAX << shift);
        self.vacancies.set(others | (count.min(VACANCIES_MAX) << shift));
    }

    /// The sites that have lost a member and have not got a new one since.
    pub fn vacant(self) -> impl Iterator<Item = SiteName> {
        let indices = (0..SITES_MAX).filter(move |index| self.vacancies_at(*index) > 0);
        indices.map(move |index| self.names[index])
    }

    /// Removes `node`, and records that its site awaits a replacement.
    #[must_use]
    pub fn vacated(mut self, node: NodeId) -> Self {
        if let Some(index) = self.of(node).and_then(|site| self.index(site)) {
            self.set_vacancies(index, self.vacancies_at(index) + 1);
        }
        self.without(node)
    }

    /// Records that `site` has got a new member.
    #[must_use]
    pub fn filled(mut self, site: SiteName) -> Self {
        if let Some(index) = self.index(site) {
            self.set_vacancies(index, self.vacancies_at(index).saturating_sub(1));
        }
        self
    }

    /// Moves `node` to `site`. `None` if that would be one site too many.
    #[must_use]
    pub fn with_member(self, node: NodeId, site: SiteName, eligible: bool) -> Option<Self> {
        let mut sites = self.without(node);
        // A site without members keeps its place for a replacement, unless the place is needed.
        let free = (0..SITES_MAX).filter(|at| !sites.is_used(*at));
        let free = free.min_by_key(|at| (sites.names[*at] != site, sites.vacancies_at(*at)));
        let index = sites.index(site).or(free)?;
        if sites.names[index] != site {
            sites.names[index] = site;
            sites.set_vacancies(index, 0);
        }
        sites.members[index] = U16::new(sites.members[index].get() | bit(node));
        Some(sites.with_eligible(node, eligible))
    }

    /// `None` if there is no such site.
    #[must_use]
    pub fn activated(self, site: SiteName) -> Option<Self> {
        Some(Self { active: self.index(site)? as u8, ..self })
    }

    /// `None` if `from` is unknown or `to` is taken.
    #[must_use]
    pub fn renamed(mut self, from: SiteName, to: SiteName) -> Option<Self> {
        let index = self.index(from).filter(|_| !self.has(to))?;
        self.names[index] = to;
        Some(self)
    }
}

impl MemberList {
    fn site_slot(&self) -> usize {
        self.all().count() + self.hosts().count()
    }

    #[must_use]
    pub fn sites(&self) -> Option<Sites> {
        Sites::read(self.members.get(self.site_slot())?)
    }

    /// The same list with these sites. It has no room for them if 16 members have DNS names.
    #[must_use]
    pub fn with_sites(&self, sites: Option<Sites>) -> Self {
        let mut list = *self;
        if let (Some(slot), Some(sites)) = (list.members.get_mut(self.site_slot()), sites) {
            *slot = transmute!(sites);
        }
        list
    }

    pub fn votes(&self, node: NodeId) -> bool {
        self.find(node).is_some_and(ListedMember::is_voter)
    }

    /// The voters outside the active site. A switch is in progress while there are any.
    pub fn outgoing_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let sites = self.sites();
        let voters = self.members().filter(|member| member.is_voter()).map(ListedMember::node);
        voters.filter(move |node| sites.is_some_and(|sites| sites.is_standby(*node)))
    }
}
