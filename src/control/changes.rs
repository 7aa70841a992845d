//! Changes of the member list that an operator asks for: weighed with what the core knows, decided by the rules of
//! [`super::membership`], handed to the core, and followed until they are committed.
//!
//! One at a time. What will pass by itself (a node that still catches up, a change before that is not committed) is waited
//! for; what will not is refused at once, by name.

use core::net::SocketAddr;
use std::collections::VecDeque;

use super::election::Member;
use super::membership::{Change, Held, Leader, Membership, Refusal};
use crate::frame::members::{ListedMember, MemberAddress, MemberList, MemberRole, Pact, Solo};
use crate::limits::{LISTED_MAX, NODES_MAX};
use crate::link::{ControlToCore, ListInForce, ListOrder, Weighed};
use crate::mutants::Mutants;
use crate::types::{Commit, Nanos, NodeId, Sequence};

/// What is not done yet is tried again after this, ns.
const AGAIN_NS: u64 = 10 * Nanos::MILLISECOND;
/// Whether who was gone can vote again is asked so long at a time, ns.
const REJOIN_NS: u64 = Nanos::SECOND;

/// What an operator may want.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wish {
    /// A node joins, as an observer.
    Add {
        /// It, with its name and addresses.
        member: ListedMember,
        /// Its number or name was another one's, and that is known.
        again: bool,
    },
    /// An observer votes from now on.
    Promote {
        /// Which.
        node: NodeId,
        /// Its priority then.
        priority: u8,
    },
    /// A voter observes from now on.
    Demote(NodeId),
    /// A node leaves.
    Remove(NodeId),
    /// A node has another priority.
    Rank {
        /// Which.
        node: NodeId,
        /// The new one.
        priority: u8,
    },
    /// One of two voters may go on without the other, or may not any more.
    Solo {
        /// Which.
        node: NodeId,
        /// When the other one has been gone for so many seconds. None: it may not.
        after_s: Option<u16>,
    },
    /// A node is found elsewhere.
    Move {
        /// Which.
        node: NodeId,
        /// Where it takes datagrams, where its control thread is, and where others take from its files.
        to: [SocketAddr; 3],
    },
    /// The leader, which is this node, logs the addresses set by `quorate readdress`.
    Readdress(NodeId),
}

/// Why a membership change is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WishRefusal {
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
        /// Voters that answer.
        live: usize,
        /// Needed.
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
}

impl WishRefusal {
    /// Whether it may pass by itself.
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

/// How a wish fares.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// Not decided yet; what it waits for, if that is known.
    Open(Option<WishRefusal>),
    /// It is done, and committed.
    Done,
    /// It is not done.
    Refused(WishRefusal),
}

/// What it wants done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant)] // a few in a node's life
pub enum ChangeOutput {
    /// To the core.
    ToCore(ControlToCore),
    /// To the core: this list.
    List(ListOrder),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Asked {
    wish: Wish,
    until: Nanos,
    again_at: Nanos,
    /// What the list will be.
    ordered: Option<MemberList>,
    /// Nobody asked: who was gone gets its vote back.
    by_itself: bool,
}

/// The machine.
#[derive(Clone, Debug)]
pub struct Changes {
    own: NodeId,
    /// What holds where the log has no list.
    configured: MemberList,
    now: ListInForce,
    /// This node may go on alone: that was committed, and nothing since says otherwise.
    granted: bool,
    asked: Option<Asked>,
    /// DNS name of the node that the open request adds or moves.
    host: Option<String>,
    /// Addresses that override the logged ones until the log has them too.
    readdressed: Option<MemberList>,
    /// They may be logged now.
    logs_addresses: bool,
    /// The last marked observer whose promotion was tried, and when to try the next.
    rejoining: (Option<NodeId>, Nanos),
    number: u64,
    fate: Fate,
    outputs: VecDeque<ChangeOutput>,
    /// Rules taken out, to prove that this is noticed.
    mutants: Mutants,
}

impl Changes {
    /// Of a node that was configured with one list, and has another one in its log, if that has one.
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
            logs_addresses: false,
            rejoining: (None, Nanos(0)),
            number: 0,
            fate: Fate::Done,
            outputs: VecDeque::new(),
            mutants: Mutants::NONE,
        }
    }

    /// Takes rules out.
    #[cfg(any(test, feature = "sim"))]
    pub fn plant(&mut self, mutants: Mutants) {
        self.mutants = mutants;
    }

    fn lists(&self) -> Membership {
        Membership::holding(self.now.end, members(self.list()), self.mutants)
    }

    /// The next thing to do, if there is one.
    pub fn poll(&mut self) -> Option<ChangeOutput> {
        self.outputs.pop_front()
    }

    /// When to tick again.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.asked.map_or(Nanos(u64::MAX), |asked| asked.again_at)
    }

    /// The core says that another list holds.
    pub fn adopt(&mut self, now: &ListInForce) {
        self.now = *now;
        self.granted &= self.list().lets_go_on(self.own);
    }

    /// This node may go on alone by what its log held when it started.
    pub fn grant(&mut self) {
        self.granted = true;
    }

    /// This node.
    #[must_use]
    pub const fn own(&self) -> NodeId {
        self.own
    }

    /// The list that holds.
    #[must_use]
    pub fn list(&self) -> &MemberList {
        if self.now.list.is_empty() { &self.configured } else { &self.now.list }
    }

    /// The entry that has it; 0: none has.
    #[must_use]
    pub const fn sequence(&self) -> Sequence {
        self.now.sequence
    }

    /// Whether it is the log's. If not, it is the configuration's.
    #[must_use]
    pub fn is_logged(&self) -> bool {
        !self.now.list.is_empty()
    }

    /// What two voters have agreed on. That this node may go on alone counts from when it is committed, and until a list stands
    /// in the log that does not say so.
    pub fn pact(&mut self, commit: Commit) -> Option<Pact> {
        self.granted |= self.now.end <= commit.0 && self.list().lets_go_on(self.own);
        self.list().pact().filter(|pact| pact.alone != self.own || self.granted)
    }

    /// How many vote, and how many would by the configuration, where they are no majority of those: as long as the others have
    /// not their vote back after a person let few go on.
    #[must_use]
    pub fn few_voters(&self) -> Option<(usize, usize)> {
        let voters = |list| members(list).iter().filter(|member| member.voter).count();
        let (now, configured) = (voters(self.list()), voters(&self.configured));
        (now <= configured / 2).then_some((now, configured))
    }

    /// Number and fate of the last wish.
    #[must_use]
    pub fn fate(&self) -> (u64, Fate) {
        (self.number, self.fate)
    }

    /// As elections know it. A node that is on it no more is an observer to itself.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.lists().seen_by(self.own)
    }

    /// Takes a wish, to be fulfilled within `patience_ns`; returns its number.
    ///
    /// # Errors
    /// [`WishRefusal::Busy`].
    pub fn ask(&mut self, now: Nanos, wish: Wish, patience_ns: u64) -> Result<u64, WishRefusal> {
        if self.asked.is_some_and(|asked| !asked.by_itself || asked.ordered.is_some()) {
            return Err(WishRefusal::Busy);
        }
        let until = now.plus(patience_ns);
        let by_itself = false;
        self.asked = Some(Asked { wish, until, again_at: now, ordered: None, by_itself });
        self.host = None;
        self.number += 1;
        self.fate = Fate::Open(None);
        Ok(self.number)
    }

    /// Sets the DNS name of the node that the request just accepted by `ask` adds or moves.
    #[cfg(feature = "io")]
    pub(crate) fn set_host(&mut self, host: Option<String>) {
        self.host = host;
    }

    /// Overrides the logged addresses with those of `list`, or ends the override.
    #[cfg(feature = "io")]
    pub(crate) fn set_readdressed(&mut self, list: Option<&MemberList>) {
        (self.readdressed, self.logs_addresses) = (list.copied(), false);
    }

    /// Makes this node log the overriding addresses whenever it leads, unless they would be the
    /// log's first DNS names and not all members support those.
    #[cfg(feature = "io")]
    pub(crate) fn log_addresses(&mut self, names_supported: bool) {
        let has_names = |list: &MemberList| list.hosts().next().is_some();
        self.logs_addresses =
            names_supported || has_names(self.list()) || !has_names(&self.addressed());
    }

    /// Whether the override has served its purpose: the member list is committed and has the new
    /// addresses. A follower needs only its own and the leader's; where the list differs for
    /// another member, the leader has changed it since or is about to.
    #[cfg(feature = "io")]
    pub(crate) fn is_readdressed(&self, commit: Commit, leader: Option<NodeId>) -> bool {
        let (list, addressed) = (self.list(), self.addressed());
        let agrees = |node| {
            list.find(node) == addressed.find(node) && list.host(node) == addressed.host(node)
        };
        let follows =
            leader.is_some_and(|node| node != self.own && agrees(node) && agrees(self.own));
        self.now.end <= commit.0 && (follows || addressed == *list)
    }

    /// The member list with the addresses that are in use.
    pub(crate) fn addressed(&self) -> MemberList {
        let list = self.list();
        self.readdressed.as_ref().map_or(*list, |other| list.with_addresses_of(other))
    }

    /// Time passed; whether this node leads.
    pub fn tick(&mut self, now: Nanos, leads: bool) {
        self.rejoin_two(now, leads);
        let may_readdress = leads && self.asked.is_none() && self.logs_addresses;
        if may_readdress && self.addressed() != *self.list() {
            self.ask_by_itself(now, Wish::Readdress(self.own));
        }
        if leads && self.asked.is_none() {
            self.rejoin_marked(now);
        }
        let Some(asked) = &mut self.asked else { return };
        if !leads {
            return self.end(Fate::Refused(WishRefusal::NotLeading));
        }
        if now >= asked.until {
            let why = match self.fate {
                Fate::Open(Some(why)) => why,
                _ => WishRefusal::TooSlow,
            };
            return self.end(Fate::Refused(why));
        }
        if now >= asked.again_at {
            asked.again_at = now.plus(AGAIN_NS);
            let (node, to_vote) = (asked.wish.node(), matches!(asked.wish, Wish::Promote { .. }));
            self.outputs.push_back(ChangeOutput::ToCore(ControlToCore::Weigh { node, to_vote }));
        }
    }

    /// The core has said what may be known; `live` says who answers.
    pub fn weighed(&mut self, known: &Weighed, live: impl Fn(NodeId) -> bool) {
        let Some(asked) = &mut self.asked else { return };
        if asked.wish.node() != known.node {
            return;
        }
        if asked.ordered == Some(self.now.list) {
            if known.commit.0 >= self.now.end {
                self.end(Fate::Done);
            }
            return;
        }
        let wish = asked.wish;
        match self.decide(&wish, known, live) {
            Ok(list) => {
                if let Some(asked) = &mut self.asked {
                    asked.ordered = Some(list);
                }
                let order = ListOrder { after: self.now.sequence, list };
                self.outputs.push_back(ChangeOutput::List(order));
            }
            Err(why) if why.passes() => self.tell(Fate::Open(Some(why))),
            Err(why) => self.end(Fate::Refused(why)),
        }
    }

    fn end(&mut self, fate: Fate) {
        self.tell(fate);
        self.asked = None;
    }

    /// What nobody asked for nobody is told.
    fn tell(&mut self, fate: Fate) {
        if self.asked.is_some_and(|asked| !asked.by_itself) {
            self.fate = fate;
        }
    }

    /// Of two one went on alone, as agreed: the other one votes again as soon as it holds everything.
    fn rejoin_two(&mut self, now: Nanos, leads: bool) {
        let pact = self.list().pact().filter(|pact| pact.parted && pact.alone == self.own && leads);
        let Some(pact) = pact.filter(|_| self.asked.is_none()) else { return };
        let priority = self.list().find(pact.other).map_or(1, |other| other.priority);
        self.ask_by_itself(now, Wish::Promote { node: pact.other, priority });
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
            self.ask_by_itself(now, Wish::Promote { node, priority });
        }
    }

    fn ask_by_itself(&mut self, now: Nanos, wish: Wish) {
        let until = now.plus(REJOIN_NS);
        self.asked = Some(Asked { wish, until, again_at: now, ordered: None, by_itself: true });
    }

    fn decide(
        &self,
        wish: &Wish,
        known: &Weighed,
        live: impl Fn(NodeId) -> bool,
    ) -> Result<MemberList, WishRefusal> {
        self.is_free(wish)?;
        let leader =
            Leader { node: self.own, term_opened: known.term_opened, commit: known.commit };
        let held = Held { provisional: known.provisional, promised: known.promised };
        let after = self.lists().changed(leader, wish.change(), held);
        let after = after.map_err(WishRefusal::List)?;
        let voters = || after.iter().filter(|member| member.voter);
        if !voters().any(Member::is_electable) {
            return Err(WishRefusal::NobodyLeads);
        }
        let live = voters().filter(|member| member.node == self.own || live(member.node)).count();
        let needed = voters().count() / 2 + 1;
        if live < needed {
            return Err(WishRefusal::NoMajority { live, needed });
        }
        let list = self.written(wish, &after);
        self.keeps_the_pact(wish, &list)?;
        Ok(list)
    }

    /// As long as one of two may go on alone nothing is decided without it.
    fn keeps_the_pact(&self, wish: &Wish, after: &MemberList) -> Result<(), WishRefusal> {
        let may = |member: &&ListedMember| member.solo() == Solo::May;
        if let Wish::Solo { node, after_s } = wish {
            let able = after.pact().is_some_and(|pact| !pact.parted && pact.alone == *node);
            let leads = after.find(*node).is_some_and(|member| member.priority > 0);
            return if after_s.is_none() || (able && leads) {
                Ok(())
            } else {
                Err(WishRefusal::NotTwo)
            };
        }
        let Some(alone) = self.list().members().find(may).map(ListedMember::node) else {
            return Ok(());
        };
        let leads = after.find(alone).is_some_and(|member| member.priority > 0);
        if after.lets_go_on(alone) && leads { Ok(()) } else { Err(WishRefusal::Solo(alone)) }
    }

    /// Numbers, names and addresses belong to one node each.
    fn is_free(&self, wish: &Wish) -> Result<(), WishRefusal> {
        let others = || self.list().members().filter(|member| member.node() != wish.node());
        let (data, control, catch_up) = match wish {
            Wish::Add { member, again } => {
                let used = |left: &&ListedMember| {
                    let same = left.node() == member.node() || left.name() == member.name();
                    left.role() == Some(MemberRole::Removed) && same
                };
                if let Some(left) = self.list().all().find(used).filter(|_| !again) {
                    return Err(WishRefusal::UsedBefore(left.node()));
                }
                if let Some(other) = others().find(|other| other.name() == member.name()) {
                    return Err(WishRefusal::NameTaken(other.node()));
                }
                (member.data, member.control, member.catch_up)
            }
            Wish::Move { to: [data, control, catch_up], .. } => {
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
        others().find(taken).map_or(Ok(()), |other| Err(WishRefusal::AddressTaken(other.node())))
    }

    /// The list of `after`, with those who have left behind them, as many as fit, the last first to stay.
    fn written(&self, wish: &Wish, after: &[Member]) -> MemberList {
        let mut all: Vec<ListedMember> = Vec::new();
        for member in after {
            let known = self.list().find(member.node).copied();
            let record = match wish {
                Wish::Add { member: added, .. } if added.node() == member.node => *added,
                _ => known.expect("who is not added was on the list"),
            };
            let role = if member.voter { MemberRole::Voter } else { MemberRole::Observer };
            all.push(match wish {
                Wish::Move { node, to: [data, control, catch_up] } if *node == member.node => {
                    record.with(role, member.priority).at(*data, *control, *catch_up)
                }
                Wish::Solo { node, after_s } => {
                    let record = record.with(role, member.priority);
                    match after_s.filter(|_| *node == member.node) {
                        Some(seconds) => record.may_go_on_after(seconds),
                        None => record.agreed(Solo::No),
                    }
                }
                Wish::Promote { node, .. } if *node == member.node => {
                    record.with(role, member.priority).agreed(Solo::No)
                }
                _ => record.with(role, member.priority),
            });
        }
        let stays = |left: &&ListedMember| after.iter().all(|member| member.node != left.node());
        let mut left: Vec<_> = self.list().all().filter(stays).copied().collect();
        // Who leaves now stood among the members: it is the last to have left.
        left.sort_by_key(|left| left.role() != Some(MemberRole::Removed));
        let first = left.len().saturating_sub(LISTED_MAX - NODES_MAX);
        all.extend(left[first..].iter().map(|left| left.with(MemberRole::Removed, 0)));
        let list = MemberList::of(all).expect("members and those who have left fit");
        let relocated = matches!(wish, Wish::Add { .. } | Wish::Move { .. }).then(|| wish.node());
        let list = list.with_hosts(|node| {
            if relocated == Some(node) { self.host.as_deref() } else { self.list().host(node) }
        });
        match (wish, &self.readdressed) {
            (Wish::Readdress(_), Some(other)) => list.with_addresses_of(other),
            _ => list,
        }
    }
}

impl Wish {
    /// Which node it is about.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        match self {
            Self::Add { member, .. } => member.node(),
            Self::Promote { node, .. }
            | Self::Rank { node, .. }
            | Self::Move { node, .. }
            | Self::Solo { node, .. }
            | Self::Readdress(node)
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
            Self::Readdress(_) => Change::Readdress,
        }
    }
}

/// As elections know them.
pub(super) fn members(list: &MemberList) -> Vec<Member> {
    let member = |member: &ListedMember| Member {
        node: member.node(),
        voter: member.role() == Some(MemberRole::Voter),
        priority: member.priority,
    };
    list.members().map(member).collect()
}

#[cfg(test)]
mod tests;
