//! Runs membership change requests. Each is checked against the core's progress and the rules of
//! [`crate::membership`], sent to the core, and tracked until it commits.
//!
//! A temporary obstacle, such as a lagging node or an uncommitted earlier change, is waited for. Any other
//! refuses the request at once.
//!
//! # Invariants
//!
//! * At most one request is in progress.
//! * A new list has an electable voter. Unless only sites change, a majority of its voters responds.
//! * A designated primary's permission starts when its entry commits, and ends when a revoking entry is appended.

use core::net::{IpAddr, SocketAddr};
use std::collections::VecDeque;

use crate::election::Member;
use crate::membership::tie_breakers::{Adjustment, Promotion};
use crate::membership::{Change, Held, Leader, Membership, Refusal};
use crate::sites::edit::{self, SiteEdit};
use quorate_base::frame::members::{
    DesignatedPrimary, ListedMember, MemberAddress, MemberList, MemberRole, Solo,
};
use quorate_base::limits::{LISTED_MAX, NODES_MAX};
use quorate_base::link::{ControlToCore, ListInForce, ListRequest, MemberProgress};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Commit, Nanos, NodeId, Position, Sequence};

/// Interval between checks of an open request, ns.
const AGAIN_NS: u64 = 10 * Nanos::MILLISECOND;
/// The timeout of a request that the leader starts by itself, ns.
const REJOIN_NS: u64 = Nanos::SECOND;
/// The longest round in which a member catches up for its promotion, ns.
const ROUND_NS: u64 = 500 * Nanos::MILLISECOND;

/// A membership change request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MembershipChange {
    /// Add a node as an observer.
    Add {
        /// The new member, with its name and addresses.
        member: ListedMember,
        /// Allow the id or name of a removed node.
        again: bool,
    },
    /// Make an observer a voter.
    Promote {
        /// The observer.
        node: NodeId,
        /// Its priority as a voter.
        priority: u8,
    },
    /// Make a voter an observer.
    Demote(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Change a member's priority.
    Rank {
        /// The member.
        node: NodeId,
        /// Its new priority.
        priority: u8,
    },
    /// Make one of two voters the designated primary, or revoke that.
    Solo {
        /// The voter.
        node: NodeId,
        /// Seconds without a leader before it continues alone. `None` revokes the designation.
        after_s: Option<u16>,
    },
    /// Change a member's addresses.
    Move {
        /// The member.
        node: NodeId,
        /// Its data, control and catch-up addresses.
        to: [SocketAddr; 3],
    },
    /// The leader, which is this node, logs the addresses set by `quorate readdress`.
    Readdress(NodeId),
    /// Change the sites, but no role. The node is the one that moves, or else the leader.
    Sites(NodeId),
}

/// Why a membership change is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeRefusal {
    /// The change breaks a membership rule.
    #[error(transparent)]
    List(Refusal),
    /// This node is not the leader.
    #[error("this node does not lead")]
    NotLeading,
    /// Another change is in progress.
    #[error("another membership change is in progress")]
    Busy,
    /// A removed node had this id or name.
    #[error("removed node {0} had this id or name; pass --again to reuse it")]
    UsedBefore(NodeId),
    /// Another node has this name.
    #[error("node {0} has this name")]
    NameTaken(NodeId),
    /// Another node has one of these addresses.
    #[error("node {0} has one of these addresses")]
    AddressTaken(NodeId),
    /// Too few of the resulting voters respond.
    #[error(
        "the change would lose the quorum: {live} of the new voters respond, and {needed} are needed"
    )]
    NoMajority {
        /// Voters of the new list that respond.
        live: usize,
        /// A majority of the new list's voters.
        needed: usize,
    },
    /// No voter could lead.
    #[error("no voter with a priority above 0 would be left")]
    NobodyLeads,
    /// A designated primary requires exactly two voters.
    #[error("solo needs exactly two voters, and a node whose priority is above 0")]
    NotTwo,
    /// This node is the designated primary. With other voters, or without it, the group could split in two.
    #[error("node {0} is the designated primary; run `quorate member solo {0} off` first")]
    Solo(NodeId),
    /// The change timed out.
    #[error("the change was not committed in time, but may still commit; check `quorate members`")]
    TooSlow,
    /// This node lost its leadership after it had proposed the change.
    #[error(
        "this node does not lead any more, but the change may still commit; check `quorate members`"
    )]
    Deposed,
    /// The change breaks this rule about sites.
    #[error("{0}")]
    Site(&'static str),
}

impl ChangeRefusal {
    /// Whether the refusal is temporary.
    const fn passes(self) -> bool {
        matches!(
            self,
            Self::List(
                Refusal::NotOpened
                    | Refusal::Unsettled { .. }
                    | Refusal::Provisional(_)
                    | Refusal::Behind { .. }
            )
        )
    }
}

/// The status of a change request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeProgress {
    /// In progress, with the obstacle that it waits for, if known.
    Open(Option<ChangeRefusal>),
    /// The change is committed.
    Done,
    /// The request was refused or timed out.
    Refused(ChangeRefusal),
}

/// An action that the caller must carry out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant)] // changes are rare
pub enum ChangeOutput {
    /// Send a request to the core.
    ToCore(ControlToCore),
    /// Ask the core to append this member list.
    List(ListRequest),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PendingChange {
    request: MembershipChange,
    until: Nanos,
    again_at: Nanos,
    /// The list that the core was asked to append.
    proposed: Option<MemberList>,
    /// The leader started this request itself, to promote a returning node or to log addresses.
    automatic: bool,
    site_edit: Option<SiteEdit>,
    /// The node gets these marks from `tie_breakers`, and keeps its priority if it is demoted.
    marks: Option<u8>,
    /// The commit position when this round of catching up began, and when the round ends.
    round: (Option<Commit>, Nanos),
}

impl PendingChange {
    const fn new(now: Nanos, request: MembershipChange, patience_ns: u64, automatic: bool) -> Self {
        let (until, round) = (now.plus(patience_ns), (None, now));
        Self {
            request,
            until,
            again_at: now,
            proposed: None,
            automatic,
            site_edit: None,
            marks: None,
            round,
        }
    }
}

/// The state machine for membership changes.
#[derive(Clone, Debug)]
pub struct Changes {
    own: NodeId,
    /// The member list to use while the log has none.
    configured: MemberList,
    now: ListInForce,
    /// This node's designation as primary has committed, and no later list revokes it.
    granted: bool,
    asked: Option<PendingChange>,
    /// DNS name of the node that the open request adds or moves.
    host: Option<String>,
    /// Addresses that override the logged ones until the log has them too.
    readdressed: Option<MemberList>,
    /// A leader that has spoken from its configured address, while this node's log has an older one.
    moved_leader: Option<NodeId>,
    /// The overriding addresses may be logged now.
    logs_addresses: bool,
    /// The last marked observer whose promotion was tried, and when to try the next.
    rejoining: (Option<NodeId>, Nanos),
    /// The list for which the vote of a tie-breaker was last changed, and when to try that again.
    adjusting: (Sequence, Nanos),
    number: u64,
    status: ChangeProgress,
    outputs: VecDeque<ChangeOutput>,
    /// Planted bugs, which test the checkers.
    mutants: Mutants,
}

fn control_address(list: &MemberList, node: NodeId) -> Option<SocketAddr> {
    list.find(node).map(|member| member.control.into())
}

impl Changes {
    /// Starts with the configured member list and the newest one in the log, which may be empty.
    #[must_use]
    pub fn new(own: NodeId, configured: MemberList, now: ListInForce) -> Self {
        Self {
            own,
            configured,
            now,
            granted: false,
            asked: None,
            host: None,
            readdressed: None,
            moved_leader: None,
            logs_addresses: false,
            rejoining: (None, Nanos(0)),
            adjusting: (Sequence(0), Nanos(0)),
            number: 0,
            status: ChangeProgress::Done,
            outputs: VecDeque::new(),
            mutants: Mutants::NONE,
        }
    }

    /// Continues the request numbers from a random one. A caller that polls another leader, or
    /// this node after a restart, then cannot mistake another request's result for its own.
    pub(crate) const fn number_from(&mut self, random: u64) {
        // JavaScript reads these numbers, and is exact up to 2^53.
        self.number = random % (1 << 48);
    }

    /// Replaces the planted bugs.
    pub fn plant(&mut self, mutants: Mutants) {
        self.mutants = mutants;
    }

    fn lists(&self) -> Membership {
        Membership::holding(self.now.end, members(self.list()), self.mutants)
    }

    /// The next output, if any.
    pub fn poll(&mut self) -> Option<ChangeOutput> {
        self.outputs.pop_front()
    }

    /// When to tick again.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.asked.map_or(Nanos(u64::MAX), |asked| asked.again_at)
    }

    /// Adopts the member list that the core reports after an append or a truncation.
    pub fn adopt(&mut self, now: &ListInForce) {
        self.now = *now;
        self.granted &= self.list().lets_go_on(self.own);
        self.moved_leader = self.moved_leader.filter(|node| self.is_configured_elsewhere(*node));
    }

    /// Records that the log at start-up designates this node as primary.
    pub fn grant(&mut self) {
        self.granted = true;
    }

    /// This node's id.
    #[must_use]
    pub const fn own(&self) -> NodeId {
        self.own
    }

    /// The member list in effect.
    #[must_use]
    pub fn list(&self) -> &MemberList {
        if self.now.list.is_empty() { &self.configured } else { &self.now.list }
    }

    pub(crate) const fn configured(&self) -> &MemberList {
        &self.configured
    }

    /// The entry that holds the list; 0 if the log has none.
    #[must_use]
    pub const fn sequence(&self) -> Sequence {
        self.now.sequence
    }

    /// Whether the list comes from the log rather than the configuration.
    #[must_use]
    pub fn is_logged(&self) -> bool {
        !self.now.list.is_empty()
    }

    /// The designation of a primary, if any. This node's own counts from its commit until a list without it
    /// is appended.
    pub fn pact(&mut self, commit: Commit) -> Option<DesignatedPrimary> {
        self.granted |= self.now.end <= commit.0 && self.list().lets_go_on(self.own);
        self.list().pact().filter(|primary| primary.alone != self.own || self.granted)
    }

    /// The current and the intended number of voters, if the current ones are no majority of the intended.
    /// That is so after a forced recovery, until the other nodes are promoted again.
    pub(crate) fn few_voters_of(&self, intended: &MemberList) -> Option<(usize, usize)> {
        let stays = |node| self.list().members().any(|member| member.node() == node);
        let voters = |list| members(list).iter().filter(|it| it.voter && stays(it.node)).count();
        let of_site = self.list().sites().map(|sites| sites.electorate(sites.active()).count());
        let now = voters(self.list());
        let configured = of_site.unwrap_or_else(|| voters(intended));
        (now <= configured / 2).then_some((now, configured))
    }

    /// The number and status of the operator's last request.
    #[must_use]
    pub fn fate(&self) -> (u64, ChangeProgress) {
        (self.number, self.status)
    }

    /// The member list for the election. A removed node lists itself as an observer.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.lists().seen_by(self.own)
    }

    /// Starts a request that times out after `patience_ns`. Returns its number.
    ///
    /// # Errors
    /// [`ChangeRefusal::Busy`].
    pub fn ask(
        &mut self,
        now: Nanos,
        request: MembershipChange,
        patience_ns: u64,
    ) -> Result<u64, ChangeRefusal> {
        if self.asked.is_some_and(|asked| !asked.automatic || asked.proposed.is_some()) {
            return Err(ChangeRefusal::Busy);
        }
        self.asked = Some(PendingChange::new(now, request, patience_ns, false));
        self.host = None;
        self.number += 1;
        self.status = ChangeProgress::Open(None);
        Ok(self.number)
    }

    /// Sets the DNS name of the node that the request just accepted by `ask` adds or moves.
    pub fn set_host(&mut self, host: Option<String>) {
        self.host = host;
    }

    /// Sets what the request that was just accepted does to the sites.
    pub const fn set_site_edit(&mut self, edit: SiteEdit) {
        if let Some(asked) = &mut self.asked {
            asked.site_edit = Some(edit);
        }
    }

    pub(crate) fn site_edit(&self) -> Option<SiteEdit> {
        self.asked.as_ref()?.site_edit
    }

    /// Sets which kind of promotion the request that was just accepted is.
    pub fn set_promotion(&mut self, promotion: Promotion) {
        if let Some(asked) = &mut self.asked {
            asked.marks = (promotion == Promotion::TieBreaker).then_some(ListedMember::TIE_BREAKER);
        }
    }

    fn marks(&self) -> Option<u8> {
        self.asked.as_ref()?.marks
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.asked.is_none()
    }

    /// The end of the entry that holds the list.
    pub(crate) const fn list_end(&self) -> Position {
        self.now.end
    }

    pub(crate) fn is_committed(&self, commit: Commit) -> bool {
        self.now.end <= commit.0
    }

    /// Overrides the logged addresses with those of `list`, or ends the override.
    pub fn set_readdressed(&mut self, list: Option<&MemberList>) {
        (self.readdressed, self.logs_addresses) = (list.copied(), false);
    }

    /// Makes this node log the overriding addresses whenever it leads.
    pub const fn log_addresses(&mut self) {
        self.logs_addresses = true;
    }

    /// Whether the override has served its purpose: the member list is committed and has the new
    /// addresses. A follower needs only its own and the leader's; where the list differs for
    /// another member, the leader has changed it since or is about to.
    #[must_use]
    pub fn is_readdressed(&self, commit: Commit, leader: Option<NodeId>) -> bool {
        let (list, addressed) = (self.list(), self.addressed());
        let agrees = |node| {
            list.find(node) == addressed.find(node) && list.host(node) == addressed.host(node)
        };
        let follows =
            leader.is_some_and(|node| node != self.own && agrees(node) && agrees(self.own));
        self.now.end <= commit.0 && (follows || addressed == *list)
    }

    /// The member list with the addresses that are in use.
    #[must_use]
    pub fn addressed(&self) -> MemberList {
        let list = self.list();
        let moved = self.moved_leader.and_then(|node| self.configured.find(node));
        let moved = moved.and_then(|member| MemberList::of([*member]));
        let moved = moved.map(|moved| moved.with_hosts(|node| self.configured.host(node)));
        self.readdressed.or(moved).map_or(*list, |other| list.with_addresses_of(&other))
    }

    /// Notes that `node` speaks from `from`, which is not the address in use. `is_new_leader` says that
    /// it leads while this node hears no leader, and `resolve` looks up a DNS name of the configuration.
    /// Returns whether [`Changes::addressed`] has changed.
    ///
    /// A node with a new disk gets old member lists first, from a snapshot or from the start of the log.
    /// If the leader has moved since, only its configured address leads to the newer lists.
    pub(crate) fn see_member_at(
        &mut self,
        node: NodeId,
        from: SocketAddr,
        is_new_leader: bool,
        resolve: impl FnOnce(&str) -> Option<IpAddr>,
    ) -> bool {
        let was_moved = self.moved_leader == Some(node);
        if !(was_moved || is_new_leader) || !self.is_configured_elsewhere(node) {
            return false;
        }
        let Some(mut configured) = control_address(&self.configured, node) else { return false };
        if let Some(ip) = self.configured.host(node).and_then(resolve) {
            configured.set_ip(ip);
        }
        let is_moved = configured == from;
        if is_moved != was_moved {
            self.moved_leader = is_moved.then_some(node);
        }
        is_moved != was_moved
    }

    /// Whether the configuration and the log differ in the address or the DNS name of `node`.
    fn is_configured_elsewhere(&self, node: NodeId) -> bool {
        let logged = self.list();
        control_address(logged, node) != control_address(&self.configured, node)
            || logged.host(node) != self.configured.host(node)
    }

    /// Advances time. `leads` says whether this node is the leader.
    pub fn tick(&mut self, now: Nanos, leads: bool) {
        self.rejoin_two(now, leads);
        let may_readdress = leads && self.asked.is_none() && self.logs_addresses;
        if may_readdress && self.addressed() != *self.list() {
            self.request_automatically(now, MembershipChange::Readdress(self.own));
        }
        // With sites, `sites::switch` promotes them.
        if leads && self.asked.is_none() && self.list().sites().is_none() {
            self.rejoin_marked(now);
        }
        let Some(asked) = &mut self.asked else { return };
        if !leads {
            let why = if asked.proposed.is_some() {
                ChangeRefusal::Deposed
            } else {
                ChangeRefusal::NotLeading
            };
            return self.end(ChangeProgress::Refused(why));
        }
        if now >= asked.until {
            let why = match self.status {
                ChangeProgress::Open(Some(why)) => why,
                _ => ChangeRefusal::TooSlow,
            };
            return self.end(ChangeProgress::Refused(why));
        }
        if now >= asked.round.1 {
            asked.round = (None, now.plus(ROUND_NS));
        }
        if now >= asked.again_at {
            asked.again_at = now.plus(AGAIN_NS);
            let (node, to_vote) =
                (asked.request.node(), matches!(asked.request, MembershipChange::Promote { .. }));
            self.outputs.push_back(ChangeOutput::ToCore(ControlToCore::Weigh { node, to_vote }));
        }
    }

    /// Decides the open request from the progress that the core reports. `live` says whether a node responds.
    pub fn weighed(&mut self, known: &MemberProgress, live: impl Fn(NodeId) -> bool) {
        let Some(asked) = &mut self.asked else { return };
        if asked.request.node() != known.node {
            return;
        }
        if asked.proposed == Some(self.now.list) {
            if known.commit.0 >= self.now.end || self.mutants.has(Mutant::ReportChangeUncommitted) {
                self.end(ChangeProgress::Done);
            }
            return;
        }
        let request = asked.request;
        // Under load, a distant member always trails the commit position. It has caught up once it
        // completes a short round (Raft thesis §4.2.1).
        let goal = *asked.round.0.get_or_insert(known.commit);
        let keeps_up = known.promised >= goal.0 && self.list().sites().is_some();
        let promised = if keeps_up { known.commit.0 } else { known.promised };
        match self.decide(&request, &MemberProgress { promised, ..*known }, live) {
            Ok(list) => {
                if self.mutants.asserts() {
                    self.assert_safe_change(&list, known);
                }
                if let Some(asked) = &mut self.asked {
                    asked.proposed = Some(list);
                }
                let order = ListRequest { after: self.now.sequence, list, gives_up: None };
                self.outputs.push_back(ChangeOutput::List(order));
            }
            Err(why) if why.passes() => self.record_status(ChangeProgress::Open(Some(why))),
            Err(why) => self.end(ChangeProgress::Refused(why)),
        }
    }

    /// Checks the rules of single-server changes (Raft thesis §4.1) for the next list, `after`.
    fn assert_safe_change(&self, after: &MemberList, known: &MemberProgress) {
        assert!(known.commit.0 >= known.term_opened, "the leader has committed in its term");
        assert!(known.commit.0 >= self.now.end, "the previous change is committed");
        for node in self.list().members().chain(after.members()).map(ListedMember::node) {
            let keeps_role = self.list().votes(node) == after.votes(node);
            assert!(keeps_role || node == known.node, "a change adds or removes one voter at most");
        }
    }

    fn end(&mut self, status: ChangeProgress) {
        self.record_status(status);
        self.asked = None;
    }

    /// Records the status, unless the leader started the request itself.
    fn record_status(&mut self, status: ChangeProgress) {
        if self.asked.is_some_and(|asked| !asked.automatic) {
            self.status = status;
        }
    }

    /// After the designated primary has continued alone, promotes the other node as soon as it has caught up.
    fn rejoin_two(&mut self, now: Nanos, leads: bool) {
        let primary = self
            .list()
            .pact()
            .filter(|primary| primary.parted && primary.alone == self.own && leads);
        let Some(primary) = primary.filter(|_| self.asked.is_none()) else { return };
        let priority = self.list().find(primary.other).map_or(1, |other| other.priority);
        self.request_automatically(
            now,
            MembershipChange::Promote { node: primary.other, priority },
        );
    }

    /// Promotes the observers that a forced generation has marked, in turn, so that a dead one
    /// does not block the others.
    fn rejoin_marked(&mut self, now: Nanos) {
        let (last, at) = self.rejoining;
        let marked = self.list().members().filter(|member| member.rejoins());
        let next = marked.min_by_key(|member| (Some(member.node()) <= last, member.node()));
        if let Some(member) = next.copied().filter(|_| now >= at) {
            let (node, priority) = (member.node(), member.priority);
            self.rejoining = (Some(node), now.plus(REJOIN_NS));
            self.request_automatically(now, MembershipChange::Promote { node, priority });
        }
    }

    /// Starts a change from `tie_breakers`. One that fails leaves time for the other automatic ones.
    pub(crate) fn adjust_tie_breakers(&mut self, now: Nanos, adjustment: Adjustment) {
        let (list, again_at) = self.adjusting;
        if self.asked.is_none() && (list != self.sequence() || now >= again_at) {
            self.adjusting = (self.sequence(), now.plus(2 * REJOIN_NS));
            self.asked = Some(PendingChange {
                marks: Some(adjustment.marks),
                ..PendingChange::new(now, adjustment.change, REJOIN_NS, true)
            });
        }
    }

    pub(crate) fn request_automatically(&mut self, now: Nanos, request: MembershipChange) {
        self.asked = Some(PendingChange::new(now, request, REJOIN_NS, true));
    }

    fn decide(
        &self,
        request: &MembershipChange,
        known: &MemberProgress,
        live: impl Fn(NodeId) -> bool,
    ) -> Result<MemberList, ChangeRefusal> {
        self.is_free(request)?;
        let leader =
            Leader { node: self.own, term_opened: known.term_opened, commit: known.commit };
        let held = Held { provisional: known.provisional, promised: known.promised };
        let only_marks = self.marks().is_some()
            && matches!(request, MembershipChange::Promote { node, .. }
                if self.list().votes(*node));
        let keeps_role = only_marks || edit::keeps_role(self.list(), request);
        let change = if keeps_role { Change::Readdress } else { request.change() };
        let after = self.lists().changed(leader, change, held);
        let after = after.map_err(ChangeRefusal::List)?;
        let voters = || after.iter().filter(|member| member.voter);
        if !voters().any(Member::is_electable) {
            return Err(ChangeRefusal::NobodyLeads);
        }
        let live = voters().filter(|member| member.node == self.own || live(member.node)).count();
        let needed = voters().count() / 2 + 1;
        // This lets an operator reverse a switch to members that acknowledge, but whose disks hang.
        let keeps_voters = matches!(request, MembershipChange::Sites(_));
        if live < needed && !keeps_voters {
            return Err(ChangeRefusal::NoMajority { live, needed });
        }
        let mut list = self.written(request, &after);
        let site_edit = self.asked.and_then(|asked| asked.site_edit);
        if let Some(site_edit) = site_edit.or_else(|| edit::implied(self.list(), request)) {
            list =
                edit::apply(self.list(), &list, request, site_edit).map_err(ChangeRefusal::Site)?;
        }
        self.keeps_designated_primary(request, &list)?;
        Ok(list)
    }

    /// Keeps a designation valid: the primary stays one of exactly two voters, and electable.
    fn keeps_designated_primary(
        &self,
        request: &MembershipChange,
        after: &MemberList,
    ) -> Result<(), ChangeRefusal> {
        let may = |member: &&ListedMember| member.solo() == Solo::May;
        if let MembershipChange::Solo { node, after_s } = request {
            let able =
                after.pact().is_some_and(|primary| !primary.parted && primary.alone == *node);
            let leads = after.find(*node).is_some_and(|member| member.priority > 0);
            return if after_s.is_none() || (able && leads) {
                Ok(())
            } else {
                Err(ChangeRefusal::NotTwo)
            };
        }
        let Some(alone) = self.list().members().find(may).map(ListedMember::node) else {
            return Ok(());
        };
        let leads = after.find(alone).is_some_and(|member| member.priority > 0);
        if after.lets_go_on(alone) && leads { Ok(()) } else { Err(ChangeRefusal::Solo(alone)) }
    }

    /// Checks that no other node uses the id, name or addresses.
    fn is_free(&self, request: &MembershipChange) -> Result<(), ChangeRefusal> {
        let others = || self.list().members().filter(|member| member.node() != request.node());
        let (data, control, catch_up) = match request {
            MembershipChange::Add { member, again } => {
                let used = |left: &&ListedMember| {
                    let same = left.node() == member.node() || left.name() == member.name();
                    left.role() == Some(MemberRole::Removed) && same
                };
                if let Some(left) = self.list().all().find(used).filter(|_| !again) {
                    return Err(ChangeRefusal::UsedBefore(left.node()));
                }
                if let Some(other) = others().find(|other| other.name() == member.name()) {
                    return Err(ChangeRefusal::NameTaken(other.node()));
                }
                (member.data, member.control, member.catch_up)
            }
            MembershipChange::Move { to: [data, control, catch_up], .. } => {
                ((*data).into(), (*control).into(), (*catch_up).into())
            }
            _ => return Ok(()),
        };
        let taken = |other: &&ListedMember| {
            let same_host = self.list().host(other.node()) == self.host.as_deref();
            let same = |a: MemberAddress, b: MemberAddress| {
                a == b && (same_host || !SocketAddr::from(a).ip().is_unspecified())
            };
            let udp = [other.data, other.control];
            udp.iter().any(|at| same(*at, data) || same(*at, control))
                || same(other.catch_up, catch_up)
        };
        others().find(taken).map_or(Ok(()), |other| Err(ChangeRefusal::AddressTaken(other.node())))
    }

    /// The list to append: the members `after`, then as many of the most recently removed nodes as fit.
    fn written(&self, request: &MembershipChange, after: &[Member]) -> MemberList {
        let mut all: Vec<ListedMember> = Vec::new();
        for member in after {
            let known = self.list().find(member.node).copied();
            let record = match request {
                MembershipChange::Add { member: added, .. } if added.node() == member.node => {
                    *added
                }
                _ => known.expect("who is not added was on the list"),
            };
            let role = if member.voter { MemberRole::Voter } else { MemberRole::Observer };
            all.push(match request {
                MembershipChange::Move { node, to: [data, control, catch_up] }
                    if *node == member.node =>
                {
                    record.with(role, member.priority).at(*data, *control, *catch_up)
                }
                MembershipChange::Solo { node, after_s } => {
                    let record = record.with(role, member.priority);
                    match after_s.filter(|_| *node == member.node) {
                        Some(seconds) => record.may_go_on_after(seconds),
                        None if record.solo & (ListedMember::SPARE | ListedMember::TIE_BREAKER)
                            != 0 =>
                        {
                            record
                        }
                        None => record.agreed(Solo::No),
                    }
                }
                MembershipChange::Promote { node, .. } if *node == member.node => {
                    let record = record.with(role, member.priority).agreed(Solo::No);
                    ListedMember { solo: self.marks().unwrap_or(0), ..record }
                }
                MembershipChange::Demote(node) if *node == member.node => match self.marks() {
                    Some(solo) => ListedMember { solo, ..record.with(role, record.priority) },
                    None => record.with(role, member.priority),
                },
                _ => record.with(role, member.priority),
            });
        }
        let stays = |left: &&ListedMember| after.iter().all(|member| member.node != left.node());
        let mut left: Vec<_> = self.list().all().filter(stays).copied().collect();
        // A node that is removed by this change sorts last, as the most recent.
        left.sort_by_key(|left| left.role() != Some(MemberRole::Removed));
        let first = left.len().saturating_sub(LISTED_MAX - NODES_MAX);
        all.extend(left[first..].iter().map(|left| left.with(MemberRole::Removed, 0)));
        let list = MemberList::of(all).expect("members and those who have left fit");
        let relocated =
            matches!(request, MembershipChange::Add { .. } | MembershipChange::Move { .. })
                .then(|| request.node());
        let list = list.with_hosts(|node| {
            if relocated == Some(node) { self.host.as_deref() } else { self.list().host(node) }
        });
        match (request, &self.readdressed) {
            (MembershipChange::Readdress(_), Some(other)) => list.with_addresses_of(other),
            _ => list,
        }
    }
}

impl MembershipChange {
    /// The node that the request concerns.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        match self {
            Self::Add { member, .. } => member.node(),
            Self::Promote { node, .. }
            | Self::Rank { node, .. }
            | Self::Move { node, .. }
            | Self::Solo { node, .. }
            | Self::Readdress(node)
            | Self::Sites(node)
            | Self::Demote(node)
            | Self::Remove(node) => *node,
        }
    }

    const fn change(&self) -> Change {
        match *self {
            Self::Add { ref member, .. } => Change::Add(member.node()),
            Self::Promote { node, priority } => Change::Promote(node, priority),
            Self::Demote(node) => Change::Demote(node),
            Self::Remove(node) => Change::Remove(node),
            Self::Rank { node, priority } => Change::Rank(node, priority),
            Self::Move { node, .. } => Change::Move(node),
            Self::Solo { node, .. } => Change::Solo(node),
            Self::Readdress(_) | Self::Sites(_) => Change::Readdress,
        }
    }
}

/// Converts a logged member list for the election.
pub(crate) fn members(list: &MemberList) -> Vec<Member> {
    let member = |member: &ListedMember| Member {
        node: member.node(),
        voter: member.role() == Some(MemberRole::Voter),
        priority: member.priority,
    };
    list.members().map(member).collect()
}

#[cfg(test)]
mod tests;
