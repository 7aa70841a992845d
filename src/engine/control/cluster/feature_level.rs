//! Feature levels: which one each member's release supports, which ones the log uses, and when the
//! cluster switches to the newest. [`quorate_base::frame::levels`] lists the levels.
//!
//! # Invariants
//!
//! * A node leads only at [`LOWEST_LED_LEVEL`] or above, and ignores members that lack that level.
//!   With an older log, it stores that level's marker before it leads or follows.
//! * The leader switches only while every member responds, and reports the newest level.
//! * That switch waits for an operator. An older release would take the switch for one to its
//!   own level, and diverge. So finalizing has two steps. First every member stores a marker that keeps
//!   older releases out, and says so in its announcements. Only then the leader appends the switch.
//! * A member that hears such an announcement stores its own marker. So the operator's request
//!   survives any change of leader once one member has stored it, and it cannot be withdrawn.
//! * Each used level gets a marker in the data directory, which makes older releases refuse it.
//! * A marker cannot stop an older release in an empty directory. So no message is accepted from
//!   a member that reports a lower level than the log uses. It is sent only announcements, and
//!   only once it has fallen silent.
//! * A report may be from an earlier process, whose release was another. So a node is readmitted as
//!   a voter only if the process that follows this leader has reported.

use crate::datagram::Release;
use crate::election::Election;
use crate::message::{Announce, Message, VoterStatus};
use crate::output::{Output, Outputs, Record, Report};
use quorate_base::frame::levels::{LOWEST_LED_LEVEL, NEWEST_LEVEL, OUTPUT_LEVEL};
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::ControlToCore;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, NodeId};

/// The pause between a leader's requests for the switch, ns.
const SWITCH_RETRY_NS: u64 = 50 * Nanos::MILLISECOND;
/// The pause before a marker that could not be stored is tried again, ns.
const MARKER_RETRY_NS: u64 = 10 * Nanos::SECOND;
/// An excluded member that is silent for this long is sent announcements again, ns. Late reports
/// from before an upgrade can make two members exclude each other, and neither would ever speak.
const SILENT_NS: u64 = 2 * Nanos::SECOND;

#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
struct Peer {
    /// From its latest announcement.
    level: Option<u64>,
    /// It has stored the marker of a finalized upgrade to that level.
    finalizing: bool,
    excluded: bool,
    /// The process instance of that announcement.
    announced: u64,
    announced_at: Nanos,
    /// That process waits to be readmitted, and no other has been heard since.
    recovering: bool,
    /// The last process that confirmed that it follows this node.
    following: Option<u64>,
    /// A process whose confirmation overtook its announcement. It does not confirm again.
    unannounced: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Level {
    used: bool,
    marked: bool,
    mark_at: Nanos,
}

impl Level {
    /// Whether to store the marker now. If that fails, it is due again after a pause.
    fn take_marker_due(&mut self, now: Nanos) -> bool {
        let due = self.used && !self.marked && now >= self.mark_at;
        if due {
            self.mark_at = now.plus(MARKER_RETRY_NS);
        }
        due
    }
}

/// Why the upgrade cannot be finalized yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The member's release supports only this level.
    TooOld(NodeId, u64),
    /// The member does not respond, and may return with an older release.
    Absent(NodeId),
}

/// One node's knowledge of feature levels.
#[derive(Clone, Debug)]
pub struct FeatureLevels {
    own: NodeId,
    /// The level of this node's release.
    supported: u64,
    /// By node id, including this node.
    peers: [Peer; NODES_MAX],
    /// By level.
    levels: [Level; NEWEST_LEVEL as usize + 1],
    /// `used` once this node knows that an operator has finalized the upgrade to `supported`.
    finalizing: Level,
    in_force: u64,
    switch_at: Nanos,
    mutants: Mutants,
}

impl FeatureLevels {
    /// `has_marker` says whether the data directory has the marker of a level.
    pub fn new(
        own: NodeId,
        supported: u64,
        has_marker: impl Fn(u64) -> bool,
        mutants: Mutants,
    ) -> Self {
        let level = |level| {
            let marked = level > 0 && has_marker(level as u64);
            Level { used: marked, marked, mark_at: Nanos(0) }
        };
        let (peers, levels) = ([Peer::default(); NODES_MAX], core::array::from_fn(level));
        let (finalizing, switch_at) = (Level::default(), Nanos(0));
        let mut new =
            Self { own, supported, peers, levels, finalizing, in_force: 0, switch_at, mutants };
        new.record(own, supported, false);
        new
    }

    pub(crate) const fn supported(&self) -> u64 {
        self.supported
    }

    /// The level that the applied entries have switched to: 0, or at least [`OUTPUT_LEVEL`].
    #[must_use]
    pub const fn in_force(&self) -> u64 {
        self.in_force
    }

    /// The highest level that the log uses, even if the entry is not applied yet after a start.
    #[must_use]
    pub fn in_use(&self) -> u64 {
        self.levels.iter().rposition(|level| level.used).unwrap_or(0) as u64
    }

    /// Whether this node has data of a cluster. Until then it knows only the configured members.
    #[must_use]
    pub fn has_joined(&self) -> bool {
        self.in_use() > 0
    }

    /// The level that a node last reported.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<u64> {
        self.peers.get(usize::from(node.0))?.level
    }

    /// Notes that the log uses `level` and those below it, and reports that once.
    fn mark_used(&mut self, level: u64, outputs: &mut Outputs) {
        if level >= OUTPUT_LEVEL && !self.levels[level as usize].used {
            self.levels[OUTPUT_LEVEL as usize..=level as usize]
                .iter_mut()
                .for_each(|included| included.used = true);
            outputs.report(Report::LevelRaised(level));
        }
    }

    /// Call it before a node with applied entries leads or follows. The term may raise their level,
    /// and an older release would misread that entry.
    pub(crate) fn enter_term(&mut self, now: Nanos, outputs: &mut Outputs) {
        if self.in_use() < LOWEST_LED_LEVEL {
            self.mark_used(LOWEST_LED_LEVEL, outputs);
            self.store_markers(now, outputs);
        }
    }

    pub(crate) fn record(&mut self, node: NodeId, level: u64, finalizing: bool) {
        if let Some(peer) = self.peers.get_mut(usize::from(node.0)) {
            (peer.level, peer.finalizing) = (Some(level), finalizing);
        }
    }

    /// Whether this node knows that an operator has finalized the upgrade. The switch may not be in
    /// the log yet.
    #[must_use]
    pub const fn is_finalizing(&self) -> bool {
        self.finalizing.used
    }

    /// Whether `node` has reported that it can no longer go back to an older release.
    #[must_use]
    pub fn has_finalizing_marker(&self, node: NodeId) -> bool {
        self.peers.get(usize::from(node.0)).is_some_and(|peer| peer.finalizing)
    }

    /// The data directory has the marker of a finalized upgrade.
    pub fn finalizing_marker_stored(&mut self) {
        (self.finalizing.used, self.finalizing.marked) = (true, true);
        self.record(self.own, self.supported, true);
    }

    /// The members that keep an operator from finalizing the upgrade.
    pub(crate) fn obstacles(
        &self,
        members: &MemberList,
        responds: impl Fn(NodeId) -> bool,
    ) -> Vec<Obstacle> {
        let obstacle = |node| match self.of(node).filter(|_| responds(node)) {
            None => Some(Obstacle::Absent(node)),
            Some(level) => (level < self.supported).then_some(Obstacle::TooOld(node, level)),
        };
        members.members().map(ListedMember::node).filter_map(obstacle).collect()
    }

    /// Begins to finalize the upgrade. The next tick stores this node's marker.
    pub(crate) const fn finalize(&mut self) {
        self.finalizing.used = true;
    }

    /// Joins the finalizing that a member of this node's generation announces.
    pub(crate) fn follow_finalizing(&mut self, release: Release) {
        if release.finalizing && release.feature_level == self.supported {
            self.finalize();
        }
    }

    /// Records which process of `node` sent a message.
    pub(crate) fn record_instance(&mut self, now: Nanos, node: NodeId, message: &Message) {
        let Some(peer) = self.peers.get_mut(usize::from(node.0)) else { return };
        match *message {
            Message::Announce(Announce { standing, instance, .. }) => {
                (peer.announced, peer.recovering) = (instance, standing != VoterStatus::Clean);
                peer.announced_at = now;
                let early = peer.unannounced.take_if(|early| *early == instance);
                peer.following = early.or(peer.following);
                peer.following.take_if(|following| *following == instance && !peer.recovering);
            }
            Message::Following { instance } if instance == peer.announced => {
                peer.following = Some(instance);
            }
            // Either message may be a late one. The next periodic announcement decides.
            Message::Following { instance } => {
                (peer.recovering, peer.unannounced) = (false, Some(instance));
            }
            _ => {}
        }
    }

    /// Returns whether a message of `node` may be used. Reports each exclusion once.
    pub(crate) fn admit(&mut self, node: NodeId, outputs: &mut Outputs) -> bool {
        let needed = self.in_use().max(LOWEST_LED_LEVEL);
        let in_use = if self.mutants.has(Mutant::AdmitOldRelease) { 0 } else { needed };
        let Some(peer) = self.peers.get_mut(usize::from(node.0)) else { return true };
        let too_low = peer.level.filter(|level| *level < in_use);
        if !core::mem::replace(&mut peer.excluded, too_low.is_some())
            && let Some(level) = too_low
        {
            outputs.report(Report::PeerExcluded { node, level, in_use });
        }
        !peer.excluded
    }

    /// Whether `message` must not be sent to `node`. A readmission is repeated until it succeeds.
    pub(crate) fn withholds(&self, now: Nanos, node: NodeId, message: &Message) -> bool {
        let Some(peer) = self.peers.get(usize::from(node.0)) else { return false };
        let has_reported = peer.recovering && peer.following == Some(peer.announced);
        let needs_report = matches!(message, Message::Readmit { .. }) && self.has_joined();
        let is_probe =
            matches!(message, Message::Announce(_)) && now.since(peer.announced_at) >= SILENT_NS;
        (peer.excluded && !is_probe) || (needs_report && !has_reported)
    }

    pub(crate) fn set_in_force(&mut self, level: u64, outputs: &mut Outputs) {
        self.in_force = level;
        self.mark_used(level, outputs);
    }

    pub(crate) fn store_markers(&mut self, now: Nanos, outputs: &mut Outputs) {
        for (number, level) in (0..).zip(&mut self.levels) {
            if level.take_marker_due(now) {
                outputs.push(Output::Store(Record::FeatureLevel(number)));
            }
        }
        if self.finalizing.take_marker_due(now) {
            outputs.push(Output::Store(Record::Finalizing));
        }
    }

    pub(crate) const fn marker_stored(&mut self, level: u64) {
        self.levels[level as usize].marked = true;
    }

    /// The level at which a new log begins.
    ///
    /// A member that has not started does not delay a new cluster's level, because the messages of
    /// the first commands would be lost. If it starts with an older release, it is excluded.
    pub(crate) fn bootstrap_level(&self, members: &MemberList) -> u64 {
        let reported = members.members().filter_map(|member| self.of(member.node()));
        reported.filter(|level| *level >= LOWEST_LED_LEVEL).fold(self.supported, u64::min)
    }

    /// On the leader: asks the core to append the switch, if it is due.
    pub(crate) fn switch(
        &mut self,
        now: Nanos,
        election: &Election,
        members: &MemberList,
        outputs: &mut Outputs,
    ) {
        if self.in_force < self.supported && election.leads() && now >= self.switch_at {
            self.switch_at = now.plus(SWITCH_RETRY_NS);
            if self.mutants.has(Mutant::FinalizeUnasked) {
                self.finalize();
            }
            if self.may_switch(members, |node| election.is_present(node)) {
                let level = self.supported;
                if self.mutants.asserts() {
                    for node in members.members().map(ListedMember::node) {
                        assert!(self.of(node) >= Some(level), "every member supports the level");
                        assert!(
                            self.has_finalizing_marker(node),
                            "every member keeps older releases out"
                        );
                    }
                }
                outputs.push(Output::ToCore(ControlToCore::RaiseLevel(level)));
            }
        }
    }

    /// Whether every member can switch to this release's level, and can no longer go back.
    ///
    /// The report of a member that is down does not count: it may return with an older release.
    fn may_switch(&self, members: &MemberList, responds: impl Fn(NodeId) -> bool) -> bool {
        let unmarked = self.mutants.has(Mutant::FinalizeUnmarked) && self.finalizing.marked;
        members.members().map(ListedMember::node).all(|node| {
            responds(node)
                && self.of(node) >= Some(self.supported)
                && (self.has_finalizing_marker(node) || unmarked)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::disk::DiskState;
    use quorate_base::frame::members::MemberRole;
    use quorate_base::types::{Incarnation, Position};

    fn levels() -> FeatureLevels {
        FeatureLevels::new(NodeId(0), NEWEST_LEVEL, |_| false, Mutants::NONE)
    }

    #[test]
    fn new_cluster_begins_at_the_highest_level_that_its_admitted_members_share() {
        let (mut levels, other) = (levels(), NodeId(1));
        let member = |node| ListedMember::new(NodeId(node), MemberRole::Voter, 1, "");
        let members = MemberList::of([0, 1].map(member)).unwrap();
        assert_eq!(levels.bootstrap_level(&members), 11);
        for (reported, level) in [(0, 11), (8, 11), (9, 9), (10, 10), (11, 11), (12, 11)] {
            levels.record(other, reported, false);
            assert_eq!(levels.bootstrap_level(&members), level, "beside level {reported}");
        }
    }

    #[test]
    fn older_log_gets_the_markers_of_level_9_before_its_first_term() {
        for stored in 0..=NEWEST_LEVEL {
            let mut levels =
                FeatureLevels::new(NodeId(0), NEWEST_LEVEL, |it| it <= stored, Mutants::NONE);
            let mut outputs = Outputs::default();
            levels.store_markers(Nanos(0), &mut outputs);
            assert!(outputs.pop().is_none(), "a start alone changes nothing");
            levels.enter_term(Nanos(0), &mut outputs);
            let markers = core::iter::from_fn(|| outputs.pop()).filter_map(|output| match output {
                Output::Store(Record::FeatureLevel(level)) => Some(level),
                _ => None,
            });
            assert!(markers.eq((stored + 1).max(3)..=9), "from level {stored}");
            assert_eq!(levels.in_use(), stored.max(9));
        }
    }

    #[test]
    fn newest_level_waits_until_every_member_has_stored_the_finalizing_marker() {
        let (mut levels, other, mut outputs) = (levels(), NodeId(1), Outputs::default());
        let member = |node| ListedMember::new(NodeId(node), MemberRole::Voter, 1, "");
        let members = MemberList::of([0, 1].map(member)).unwrap();
        assert_eq!(levels.obstacles(&members, |_| true), [Obstacle::Absent(other)]);
        levels.record(other, 7, true);
        assert_eq!(levels.obstacles(&members, |_| true), [Obstacle::TooOld(other, 7)]);
        let earlier = Release { feature_level: 7, service_versions: None, finalizing: true };
        levels.follow_finalizing(earlier);
        assert!(!levels.is_finalizing(), "that is the marker of an earlier upgrade");
        levels.record(other, 11, false);
        assert_eq!(levels.obstacles(&members, |node| node != other), [Obstacle::Absent(other)]);
        assert_eq!(levels.obstacles(&members, |_| true), []);

        levels.record(other, 11, true);
        let release = Release { feature_level: 11, service_versions: None, finalizing: true };
        levels.follow_finalizing(release);
        levels.store_markers(Nanos(0), &mut outputs);
        assert!(matches!(outputs.pop(), Some(Output::Store(Record::Finalizing))));
        assert!(!levels.may_switch(&members, |_| true), "its own marker is not durable");
        levels.finalizing_marker_stored();
        assert!(levels.may_switch(&members, |_| true));
        assert!(!levels.may_switch(&members, |node| node != other));
        levels.record(other, 9, true);
        assert!(!levels.may_switch(&members, |_| true), "that marker is of an earlier upgrade");
        levels.record(other, 11, false);
        assert!(!levels.may_switch(&members, |_| true), "the other member was emptied");
    }

    #[test]
    fn only_a_process_that_has_reported_its_level_is_readmitted() {
        let (mut levels, node) = (levels(), NodeId(1));
        levels.set_in_force(NEWEST_LEVEL, &mut Outputs::default());
        let readmit = Message::Readmit { incarnation: Incarnation(1), needed: Position(0) };
        let announce = |standing, instance| {
            Message::Announce(Announce {
                standing,
                instance,
                holds: Position(0),
                disk: DiskState::Good,
            })
        };
        for (message, is_withheld) in [
            (announce(VoterStatus::Clean, 1), true),
            (Message::Following { instance: 1 }, true),
            (announce(VoterStatus::Provisional, 3), true),
            (Message::Following { instance: 3 }, false),
            (Message::Following { instance: 5 }, true),
            (announce(VoterStatus::Provisional, 3), false),
            (Message::Following { instance: 7 }, true),
            (announce(VoterStatus::Provisional, 7), false),
        ] {
            levels.record_instance(Nanos(0), node, &message);
            assert_eq!(
                levels.withholds(Nanos(0), node, &readmit),
                is_withheld,
                "after {message:?}"
            );
        }
    }

    #[test]
    fn a_member_below_the_level_in_use_is_excluded_until_it_is_upgraded() {
        for in_use in LOWEST_LED_LEVEL..=NEWEST_LEVEL {
            let (mut levels, node, mut outputs) = (levels(), NodeId(2), Outputs::default());
            levels.record(node, in_use - 1, false);
            if in_use > LOWEST_LED_LEVEL {
                assert!(levels.admit(node, &mut outputs), "the level is not in use yet");
                levels.set_in_force(in_use, &mut Outputs::default());
            }
            assert!(!levels.admit(node, &mut outputs) && !levels.admit(node, &mut outputs));
            assert!(outputs.pop().is_some() && outputs.pop().is_none(), "reported once");
            assert!(
                levels.withholds(Nanos(0), node, &Message::Stand)
                    && !levels.withholds(Nanos(0), NodeId(1), &Message::Stand)
            );
            let (standing, holds, disk) = (VoterStatus::Clean, Position(0), DiskState::Good);
            let announce = Message::Announce(Announce { standing, instance: 1, holds, disk });
            let withheld =
                [SILENT_NS - 1, SILENT_NS].map(|at| levels.withholds(Nanos(at), node, &announce));
            assert_eq!(withheld, [true, false], "a silent member is probed");
            levels.record(node, in_use, false);
            assert!(
                levels.admit(node, &mut outputs)
                    && !levels.withholds(Nanos(0), node, &Message::Stand)
            );
        }
    }
}
