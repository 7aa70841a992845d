//! Decisions about generations that running nodes force: an operator's recovery on a survivor, and
//! the start-up overwrite of Delta Control.

use zerocopy::FromBytes;

use crate::forced_recovery::rules::{OverrideRefusal, alone, is_needed};
use crate::message::{ControlDatagram, Message, PreVoteReply};
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::types::{Generation, NodeId, Position};

#[cfg(test)]
mod tests;

/// What the operator asks of a running survivor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request {
    /// How many voters must answer, including this node. Above 1, all that answer vote again.
    pub required: usize,
    /// Continue even if another member has, or may have, a newer log.
    pub overwrite: bool,
}

/// Work on the log of the stopped node, before its next start. A crash cancels an order that has
/// not begun.
#[derive(Clone, Debug)]
pub enum Order {
    /// An operator has confirmed a plan for the log that ends at `tail`. The new generation must be
    /// higher than `above`.
    Recover { by: String, request: Request, tail: Position, above: Generation },
    /// The start-up overwrite, whose use is already recorded.
    Overwrite { above: Generation },
    /// The generation led by `leader` overwrites this node's log. `by` is the operator, if the
    /// request was made on this node.
    Discard { leader: NodeId, conflict: Conflict, by: Option<String> },
}

/// The node on which the recovery runs.
#[derive(Clone, Copy, Debug)]
pub struct Survivor {
    pub node: NodeId,
    pub pre_vote: PreVoteReply,
    /// It takes part in no election: it waits for an operator, or an earlier recovery was interrupted.
    pub astray: bool,
    pub always_follower: bool,
}

/// Why a running node is not recovered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    #[error("node {0} is in contact with a leader, so the cluster has a quorum")]
    Led(NodeId),
    #[error("a quorum answers and can elect a leader; wait for the election")]
    Quorum,
    #[error("node {0} has the log of a later generation; run the command there")]
    LaterGeneration(NodeId),
    #[error("this node runs with DELTACONTROL_ALWAYS_SLAVE=YES; restart it without that first")]
    AlwaysFollower,
    #[error(
        "the required number of nodes is {required}, but only {answering} of the voters answer"
    )]
    TooFew { required: usize, answering: usize },
    #[error("this program does not restart its node; stop it, then run `recover`")]
    Unsupervised,
    #[error("a recovery is in progress")]
    InProgress,
    #[error("this plan is unknown, used or expired; request a new plan")]
    UnknownPlan,
    #[error("the log has changed since this plan; request a new plan")]
    LogChanged,
    #[error("this node's log does not conflict with a leader's, so nothing is discarded")]
    NoConflict,
    #[error(transparent)]
    Other(#[from] OverrideRefusal),
}

impl Refusal {
    pub(crate) const NO_LEADER: Self = Self::Other(OverrideRefusal::Leaderless);
}

/// The member list of the generation that `survivor` may open. `said` has the other members' answers.
pub fn recovery_list(
    list: &MemberList,
    survivor: &Survivor,
    said: &[(NodeId, PreVoteReply)],
    request: Request,
) -> Result<MemberList, Refusal> {
    let Survivor { node, pre_vote, astray, .. } = *survivor;
    let answers = |member: NodeId| said.iter().any(|(from, _)| *from == member);
    if pre_vote.hears {
        return Err(Refusal::Led(node));
    }
    match is_needed(list, (node, pre_vote), said, astray) {
        Err(OverrideRefusal::Led(by)) => return Err(Refusal::Led(by)),
        Err(OverrideRefusal::Electable | OverrideRefusal::Alone(_)) => {
            // Such a member no longer votes by this node's member list.
            let generation = |pre_vote: &PreVoteReply| pre_vote.recency.last.generation.counter;
            let later = said.iter().find(|(_, theirs)| generation(theirs) > generation(&pre_vote));
            return Err(later.map_or(Refusal::Quorum, |(from, _)| Refusal::LaterGeneration(*from)));
        }
        Err(OverrideRefusal::Agreed(primary)) if answers(primary) => return Err(Refusal::Quorum),
        Err(OverrideRefusal::Agreed(_) | OverrideRefusal::Behind { .. }) if request.overwrite => {}
        other => other?,
    }
    if survivor.always_follower {
        return Err(Refusal::AlwaysFollower);
    }
    let only_voter = alone(list, node)?;
    if request.required <= 1 {
        return Ok(only_voter);
    }
    let rejoins = |member: &&ListedMember| member.is_voter() && answers(member.node());
    let answering = 1 + list.members().filter(rejoins).count();
    if answering < request.required {
        return Err(Refusal::TooFew { required: request.required, answering });
    }
    Ok(only_voter.map(|member| match list.find(member.node()).filter(rejoins) {
        Some(before) => rejoining(member, before.priority),
        None => *member,
    }))
}

/// The member list of a start-up overwrite on `own`. Every other member must give up conflicting
/// entries, and the former voters vote again afterwards. If an earlier recovery has left `own` as
/// the only voter, the former voters are those of `intended`.
pub fn overwrite_list(
    list: &MemberList,
    intended: &MemberList,
    own: NodeId,
) -> Result<MemberList, OverrideRefusal> {
    let former = if is_only_voter(list, own) { intended } else { list };
    Ok(alone(list, own)?.map(|member| {
        if member.role() != Some(MemberRole::Observer) {
            return *member;
        }
        let voter = former.find(member.node()).filter(|before| before.is_voter());
        let member = voter.map_or(*member, |before| rejoining(member, before.priority));
        ListedMember { solo: member.solo | ListedMember::OVERWRITTEN, ..member }
    }))
}

#[must_use]
pub fn is_only_voter(list: &MemberList, own: NodeId) -> bool {
    list.members().all(|member| member.is_voter() == (member.node() == own))
}

fn rejoining(observer: &ListedMember, priority: u8) -> ListedMember {
    ListedMember { priority, solo: ListedMember::REJOINS, ..*observer }
}

/// Flags of announcements, pre-vote responses and leader announcements. Older releases ignore them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub(crate) struct Notice {
    /// The sender never leads, whatever its priority.
    pub(crate) never_leads: bool,
    /// The sender's generation overwrites the receiver's log.
    pub(crate) overwrites: bool,
    /// The sender's log has diverged from its leader's. Only announcements carry this.
    pub(crate) diverged: bool,
    /// The sender's history has taken no command since it started. Only announcements carry this.
    pub(crate) idle: bool,
    /// An operator has asked the sender for a new cluster. Only pre-vote responses carry this.
    pub(crate) founds: bool,
}

impl Notice {
    // Votes and vote requests use these two bits for other purposes.
    const OVERWRITES: u16 = 16;
    const NEVER_LEADS: u16 = 32;
    // A leader's announcement uses this bit for another purpose.
    const DIVERGED: u16 = 256;
    // So does a pre-vote response with this one.
    const IDLE: u16 = 8;
    // A pre-vote response has no use for `DIVERGED`.
    const FOUNDS: u16 = 256;

    const fn fits(message: &Message) -> bool {
        matches!(message, Message::Announce(_) | Message::Opinion(_) | Message::Lead { .. })
    }

    /// Adds the flags to the encoding of `message`, if that kind of message has them.
    pub(crate) fn write(self, message: &Message, datagram: &mut ControlDatagram) {
        if Self::fits(message) {
            let announces = matches!(message, Message::Announce(_));
            let flags = (u16::from(self.diverged && announces) * Self::DIVERGED)
                | (u16::from(self.founds && matches!(message, Message::Opinion(_))) * Self::FOUNDS)
                | (u16::from(self.idle && announces) * Self::IDLE)
                | (u16::from(self.overwrites) * Self::OVERWRITES)
                | (u16::from(self.never_leads) * Self::NEVER_LEADS);
            datagram.flags.set(datagram.flags.get() | flags);
        }
    }

    /// The flags in `bytes`, which encode `message`.
    pub(crate) fn read(message: &Message, bytes: &[u8]) -> Option<Self> {
        let flags = ControlDatagram::ref_from_bytes(bytes).ok()?.flags.get();
        Self::fits(message).then_some(Self {
            never_leads: flags & Self::NEVER_LEADS != 0,
            founds: flags & Self::FOUNDS != 0 && matches!(message, Message::Opinion(_)),
            overwrites: flags & Self::OVERWRITES != 0,
            idle: flags & Self::IDLE != 0 && matches!(message, Message::Announce(_)),
            diverged: flags & Self::DIVERGED != 0 && matches!(message, Message::Announce(_)),
        })
    }
}

/// Why a node does not follow its leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Conflict {
    /// The leader lacks entries that this node may have reported as committed.
    ExtraEntries,
    /// No divergence point is known. If retention has deleted it, the node may be merely far behind.
    UnknownPoint,
    /// The node cannot enter the leader's generation, so it must give up its term and vote too.
    OtherHistory,
}

/// A member's message, and this node's situation when it arrives.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub(crate) struct Encounter {
    /// The generation that this node has entered.
    pub(crate) own: Generation,
    /// The generation of its last entry.
    pub(crate) log: Generation,
    pub(crate) conflict: Option<Conflict>,
    /// It may use the start-up overwrite.
    pub(crate) armed: bool,
    /// Its generation has no other voter, or has long had no leader.
    pub(crate) isolated: bool,
    /// It is about to enter another generation.
    pub(crate) is_leaving: bool,
    /// The sender's generation.
    pub(crate) theirs: Generation,
    /// The message is a leader's announcement, or its sender contests this node's history.
    pub(crate) calls: bool,
    /// This node has accepted the sender as its leader.
    pub(crate) from_leader: bool,
    /// See [`Notice::overwrites`].
    pub(crate) overwrites: bool,
    /// See [`Notice::diverged`].
    pub(crate) diverged: bool,
}

/// What a node does about an [`Encounter`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reaction {
    /// Discard the conflicting entries.
    Discard(Conflict),
    /// Open a generation that overwrites the others.
    Overwrite,
}

impl Encounter {
    /// Whether another node's overwrite applies to this node, which cancels its own. Of two
    /// overwrites, the later one wins.
    pub(crate) fn is_overwritten(&self) -> bool {
        self.overwrites && (self.theirs == self.own || self.theirs.outranks(self.own))
    }

    pub(crate) fn reaction(&self) -> Option<Reaction> {
        let from_leader = self.from_leader && self.theirs == self.own;
        if self.is_overwritten() {
            // An overwrite is no licence to discard entries of its own generation.
            let conflict = self.conflict.filter(|_| from_leader && self.log < self.theirs);
            return conflict.map(Reaction::Discard);
        }
        if self.own.is_abandoned() && self.overwrites && self.calls {
            return Some(Reaction::Discard(Conflict::OtherHistory));
        }
        let keeps_log = from_leader && self.conflict == Some(Conflict::ExtraEntries);
        let never_joins = self.calls && self.theirs != self.own && !self.is_leaving;
        // The older generation may have given way before its leader was heard.
        let is_refused = self.diverged && self.theirs == self.own && self.log == self.own;
        let refuses = keeps_log || (self.isolated && (never_joins || is_refused));
        (self.armed && refuses).then_some(Reaction::Overwrite)
    }
}

/// What a process does with the start-up overwrite when it starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Startup {
    Off,
    /// Remove the record of the last use.
    Reset,
    Armed,
    Ignored(&'static str),
}

/// `used`: the data directory records a use. `follower`: the node may not lead.
#[must_use]
pub const fn startup(requested: bool, used: bool, follower: bool) -> Startup {
    match (requested, used) {
        (false, false) => Startup::Off,
        (false, true) => Startup::Reset,
        (true, _) if follower => {
            Startup::Ignored("this node is an observer or has DELTACONTROL_ALWAYS_SLAVE=YES")
        }
        (true, true) => Startup::Ignored(
            "it has been used on this node. Remove it; one start without it allows another use",
        ),
        (true, false) => Startup::Armed,
    }
}
