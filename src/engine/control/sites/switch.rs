//! The leader's part in a site switch.
//!
//! A request first probes the target, then logs it as the active site. All further steps follow
//! from the member list alone, so any leader continues them:
//!
//! 1. Promote the eligible members of the active site that are current.
//! 2. Transfer leadership to one of them.
//! 3. Demote the voters of other sites.
//!
//! Each step is a single-server change or a leadership transfer, and is safe by their rules. Step 1
//! also gives the vote to a member that missed the switch, and completes a take-over.
//!
//! # Invariants
//!
//! * A request that is refused has changed nothing.
//! * Steps 2 and 3 wait until a majority of the active site is current and votes.
//! * During a switch, a member counts only once it has told this leader that it has synced the
//!   switch's first entry. Reports alone would hide a broken link or a hung disk for a while.

use core::cmp::Reverse;

use super::edit::SiteEdit;
use super::progress::Progress;
use crate::membership::changes::MembershipChange;
use quorate_base::frame::members::sites::{SiteName, Sites};
use quorate_base::frame::members::{MemberList, Solo};
use quorate_base::limits::NODES_MAX;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, NodeId, Sequence};

/// How long a request waits for its target to be ready.
const CHECK_NS: u64 = 3 * Nanos::SECOND;
/// The pause after a step that has not changed the member list.
const RETRY_NS: u64 = 250 * Nanos::MILLISECOND;
/// A switch without progress for this long is reported.
const STALL_NS: u64 = 10 * Nanos::SECOND;
/// A new leader needs this many round trips to reach its quorum, within one leader timeout.
const ROUND_TRIPS: u64 = 3;

/// Why a switch does not begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SwitchRefusal {
    #[error("this node does not lead")]
    NotLeading,
    #[error("there is no site {0}; `quorate site list` shows the sites")]
    Unknown(SiteName),
    #[error("another change of the members or the leader is in progress")]
    Busy,
    #[error("node {0} is the designated primary; run `quorate member solo {0} off` first")]
    Solo(NodeId),
    #[error("site {site} lacks a majority: {answering} of its voters answer, and {needed} must")]
    NoMajority { site: SiteName, answering: usize, needed: usize },
    #[error(
        "node {1} of site {0} has not joined this generation. If this site has the real \
         history, run `quorate rejoin --site {0}`"
    )]
    OtherHistory(SiteName, NodeId),
    #[error("the disk of node {0} is full or stalled; free space there, or repair the disk")]
    CannotWrite(NodeId),
    #[error("site {site} lags: node {node} is {entries} entries behind, or does not get the log")]
    Lags { site: SiteName, node: NodeId, entries: u64 },
    #[error(
        "no current member of site {0} may lead; check their priorities, and the links between them"
    )]
    NobodyLeads(SiteName),
    #[error(
        "a round trip to site {0} takes {1} ms; set timing.leader_timeout_ms to more than \
         {ROUND_TRIPS} times that"
    )]
    TooFar(SiteName, u64),
}

/// What the controller must do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Change(MembershipChange, SiteEdit),
    Transfer(NodeId),
    ReportStall(SiteName),
}

/// The leader's state.
#[derive(Clone, Copy)]
pub(crate) struct Situation<'a> {
    pub(crate) now: Nanos,
    pub(crate) list: &'a MemberList,
    /// The entry that holds the list; `None` if the list is the configured one.
    pub(crate) logged: Option<Sequence>,
    pub(crate) progress: &'a Progress,
    /// No member change or leadership transfer is in progress.
    pub(crate) is_idle: bool,
    pub(crate) never_leads: &'a dyn Fn(NodeId) -> bool,
    /// Whether a follower has reported to this leader that the switch's first entry is on its disk.
    pub(crate) has_synced: &'a dyn Fn(NodeId) -> bool,
}

impl Situation<'_> {
    fn is_current(&self, node: NodeId) -> bool {
        self.progress.is_current(self.now, node)
    }

    fn priority(&self, node: NodeId) -> u8 {
        self.list.find(node).map_or(0, |member| member.priority)
    }

    fn may_lead(&self, node: NodeId) -> bool {
        self.priority(node) > 0
            && !(self.never_leads)(node)
            && !self.progress.is_isolated(self.now, node)
    }
}

#[derive(Debug)]
struct Request {
    site: SiteName,
    since: Nanos,
    /// By node id: the shortest round trip of a probe that was sent for this request.
    round_trips_ns: [Option<u64>; NODES_MAX],
    is_proposed: bool,
}

#[derive(Debug)]
pub struct Switch {
    own: NodeId,
    leader_timeout_ns: u64,
    request: Option<Request>,
    /// Why the last request failed.
    refusal: Option<SwitchRefusal>,
    /// The list at the last tick of this leadership.
    seen: Option<Sequence>,
    /// By node id: when a step was last tried with it, since the list changed.
    tried_at: [Option<Nanos>; NODES_MAX],
    step_at: Nanos,
    stall_at: Option<Nanos>,
    /// The planted bug: a leader acts only once it has had a request.
    waits_for_request: bool,
    mutants: Mutants,
}

impl Switch {
    pub(crate) const fn new(own: NodeId, leader_timeout_ns: u64, mutants: Mutants) -> Self {
        Self {
            own,
            leader_timeout_ns,
            request: None,
            refusal: None,
            seen: None,
            tried_at: [None; NODES_MAX],
            step_at: Nanos(0),
            stall_at: None,
            waits_for_request: mutants.has(Mutant::ForgetSiteSwitch),
            mutants,
        }
    }

    /// The target of a request that is neither logged nor refused yet.
    pub fn checking(&self) -> Option<SiteName> {
        self.request.as_ref().map(|request| request.site)
    }

    pub const fn refusal(&self) -> Option<SwitchRefusal> {
        self.refusal
    }

    /// Starts a request. It may reverse an unfinished switch.
    pub(crate) fn request(
        &mut self,
        now: Nanos,
        list: &MemberList,
        site: SiteName,
    ) -> Result<(), SwitchRefusal> {
        if !list.sites().is_some_and(|sites| sites.has(site)) {
            return Err(SwitchRefusal::Unknown(site));
        }
        if let Some(other) = self.checking() {
            return if other == site { Ok(()) } else { Err(SwitchRefusal::Busy) };
        }
        let round_trips_ns = [None; NODES_MAX];
        self.request = Some(Request { site, since: now, round_trips_ns, is_proposed: false });
        (self.refusal, self.waits_for_request) = (None, false);
        self.on_echo(now, self.own, now);
        Ok(())
    }

    /// A member has answered the probe that was sent at `sent`.
    pub(crate) fn on_echo(&mut self, now: Nanos, from: NodeId, sent: Nanos) {
        if let Some(request) = &mut self.request
            && (request.since..=now).contains(&sent)
            && let Some(shortest) = request.round_trips_ns.get_mut(usize::from(from.0))
        {
            *shortest = Some(shortest.unwrap_or(u64::MAX).min(now.since(sent)));
        }
    }

    /// This node does not lead.
    pub(crate) const fn resign(&mut self) {
        (self.request, self.refusal, self.seen) = (None, None, None);
        self.waits_for_request = self.mutants.has(Mutant::ForgetSiteSwitch);
    }

    pub(crate) fn tick(&mut self, at: &Situation<'_>) -> Option<Step> {
        let (now, sites) = (at.now, at.list.sites()?);
        if core::mem::replace(&mut self.seen, at.logged) != at.logged {
            self.tried_at = [None; NODES_MAX];
            self.step_at = now;
            self.stall_at = at.list.outgoing_voters().next().map(|_| now.plus(STALL_NS));
        }
        if self.stall_at.take_if(|due| now >= *due).is_some() {
            return Some(Step::ReportStall(sites.active()));
        }
        self.request.take_if(|request| request.site == sites.active());
        let may_step = at.is_idle && now >= self.step_at;
        let step = match at.logged {
            _ if self.request.is_some() => self.decide_request(at, sites, may_step)?,
            _ if !may_step => return None,
            None => Step::Change(MembershipChange::Sites(self.own), SiteEdit::Keep),
            Some(_) => self.next_step(at, sites)?,
        };
        self.step_at = now.plus(RETRY_NS);
        Some(step)
    }

    fn decide_request(&mut self, at: &Situation<'_>, sites: Sites, may_step: bool) -> Option<Step> {
        let request = self.request.as_mut()?;
        let verdict = request.check(at, sites, self.leader_timeout_ns);
        request.is_proposed &= !at.is_idle;
        if at.now.since(request.since) >= CHECK_NS && !request.is_proposed {
            let is_blocked = at.progress.cannot_write(at.now, self.own);
            let own =
                if is_blocked { SwitchRefusal::CannotWrite(self.own) } else { SwitchRefusal::Busy };
            self.refusal = Some(verdict.err().unwrap_or(own));
            self.request = None;
            return None;
        }
        (may_step && verdict.is_ok()).then(|| {
            request.is_proposed = true;
            Step::Change(MembershipChange::Sites(self.own), SiteEdit::Activate(request.site))
        })
    }

    /// The possible step that was tried longest ago, so that one stuck member blocks nothing.
    fn next_step(&mut self, at: &Situation<'_>, sites: Sites) -> Option<Step> {
        let mut outgoing: Vec<_> = at.list.outgoing_voters().collect();
        let is_proven = |node| outgoing.is_empty() || node == self.own || (at.has_synced)(node);
        let current = sites
            .electorate(sites.active())
            .filter(|node| at.is_current(*node) && is_proven(*node));
        let (mut voters, observers): (Vec<_>, Vec<_>) =
            current.partition(|node| at.list.votes(*node));
        let majority = sites.majority(sites.active());
        // More voters at a site that cannot take over would only endanger the quorum.
        if !outgoing.is_empty() && voters.len() + observers.len() < majority {
            return None;
        }
        let change =
            |request: MembershipChange| (request.node(), Step::Change(request, SiteEdit::Keep));
        let promote =
            |node| change(MembershipChange::Promote { node, priority: at.priority(node) });
        let mut steps: Vec<_> = observers.into_iter().map(promote).collect();
        let is_hasty = self.mutants.has(Mutant::DemoteSiteEarly);
        if (voters.len() >= majority && !self.waits_for_request) || is_hasty {
            if sites.is_standby(self.own) {
                voters.retain(|node| at.may_lead(*node));
                voters.sort_by_key(|node| Reverse(at.priority(*node)));
                steps.extend(voters.into_iter().map(|node| (node, Step::Transfer(node))));
            } else {
                // Dead voters go first, or the live ones could fall short of a majority.
                outgoing.sort_by_key(|node| at.progress.is_reachable(at.now, *node));
                steps.extend(
                    outgoing.into_iter().map(|node| change(MembershipChange::Demote(node))),
                );
            }
        }
        if is_hasty {
            steps.reverse();
        }
        let tried = |node: NodeId| self.tried_at.get(usize::from(node.0)).copied();
        let (node, step) = steps.into_iter().min_by_key(|(node, _)| tried(*node))?;
        *self.tried_at.get_mut(usize::from(node.0))? = Some(at.now);
        Some(step)
    }
}

impl Request {
    fn check(
        &self,
        at: &Situation<'_>,
        sites: Sites,
        timeout_ns: u64,
    ) -> Result<(), SwitchRefusal> {
        if let Some(primary) = at.list.members().find(|member| member.solo() == Solo::May) {
            return Err(SwitchRefusal::Solo(primary.node()));
        }
        let (site, needed) = (self.site, sites.majority(self.site));
        let round_trip_ns = |node: &NodeId| self.round_trips_ns[usize::from(node.0)];
        let answered = sites.electorate(site).filter(|node| round_trip_ns(node).is_some());
        let (current, behind): (Vec<_>, Vec<_>) = answered.partition(|node| at.is_current(*node));
        let answering = current.len() + behind.len();
        if answering < needed {
            return Err(SwitchRefusal::NoMajority { site, answering, needed });
        }
        if let Some(&node) = behind.first().filter(|_| current.len() < needed) {
            if at.progress.has_other_history(at.now, node) {
                return Err(SwitchRefusal::OtherHistory(site, node));
            }
            if let Some(&node) = behind.iter().find(|node| at.progress.cannot_write(at.now, **node))
            {
                return Err(SwitchRefusal::CannotWrite(node));
            }
            let entries = at.progress.lag(at.now, node).map_or(0, |lag| lag.entries);
            return Err(SwitchRefusal::Lags { site, node, entries });
        }
        match current.iter().filter(|node| at.may_lead(**node)).filter_map(round_trip_ns).min() {
            None => Err(SwitchRefusal::NobodyLeads(site)),
            Some(ns) if ns * ROUND_TRIPS > timeout_ns => {
                Err(SwitchRefusal::TooFar(site, ns.div_ceil(Nanos::MILLISECOND)))
            }
            Some(_) => Ok(()),
        }
    }
}
