//! The cluster's side of location ownership, as a state machine without I/O or clock. The leader
//! builds one for each location from the replicated log.
//!
//! The cluster takes a location with the edge's agreement, after the edge has been silent for the
//! timeout, or when an operator forces it. This protocol runs on top of Raft; the edge does not vote.
//!
//! # Invariants
//!
//! * An epoch is in the log before it is offered, and ownership is in the log before modules run.
//! * The cluster's modules stop before the location is given to the edge. A former leader's modules
//!   are assumed to have stopped after `FORMER_NS`.
//! * An offered assignment takes effect in the log only after the edge has persisted it.
//! * At most one record is waiting for the log at a time.

use super::negotiation::{Hello, LeaderReport, Situation, Verdict};
use super::profile::{Assignment, Profile};
use super::token::{Claim, Epoch, Side, Token};

/// The replicated ownership state of a location.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct ClusterRecord {
    /// The epoch of the assignment in force.
    pub epoch: Epoch,
    /// The owner. `None` before the first assignment, and after the cluster has released the location.
    pub owner: Option<Side>,
    /// The cluster took the location without the edge's agreement.
    pub alone: bool,
    /// The highest epoch ever offered, so that none is used for two assignments.
    pub offered: Epoch,
    /// How often both sides owned the location at once, since an operator last acknowledged it.
    pub incidents: u32,
    /// What the edge may do while disconnected. During an open offer the edge may follow the old or the
    /// new profile, so this is the one for which the cluster waits longer.
    pub profile: Profile,
}

impl ClusterRecord {
    /// Whether the cluster owns the location, by agreement or by failover.
    const fn cluster_owns(&self) -> bool {
        self.alone || matches!(self.owner, Some(Side::Master))
    }
}

/// The ownership settings of a location.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClusterRules {
    /// Whether the cluster takes over when the edge has been silent for the timeout.
    pub failover: bool,
    /// The side that gets a location without an owner.
    pub neither: Side,
    /// The configured profile: what the edge may do while disconnected.
    pub profile: Profile,
}

/// An event for the cluster's state machine.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ClusterInput {
    /// After a cold start, the wait for the edge has ended.
    Loaded,
    /// Former leaders have had time to stop their modules.
    Cleared,
    /// The location was edited.
    Ruled(ClusterRules),
    /// The edge connected and sent this hello.
    Greeted(Hello),
    /// The edge has persisted the assignment with this epoch.
    Agreed(Epoch),
    /// The connection was lost.
    Broken,
    /// The edge has been silent for the location's timeout.
    Silent,
    /// This record is now in the log.
    Logged(ClusterRecord),
    /// The restore window, in which the edge gets its location back, opened or closed.
    Window(bool),
    /// An operator pinned the location to its owner, or unpinned it.
    Pinned(bool),
    /// An operator gives the location to that side.
    Wanted(Side),
    /// A guard rejected this token of the cluster. It has seen a higher one, of the given epoch.
    Refused(Token, Epoch),
    /// Every guard has fenced the silent edge, and now rejects tokens below this epoch.
    Spoken(Epoch),
    /// An operator forces a failover in a new epoch. Guards that see it reject the disconnected edge.
    Forced,
    /// An operator acknowledged the incidents.
    Seen,
    /// The modules run with this token, or have all stopped.
    Drives(Option<Token>),
}

/// An action that the cluster's state machine asks for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ClusterOutput {
    /// Append this record to the log, then send [`ClusterInput::Logged`].
    Log(ClusterRecord),
    /// The owner was decided after a hello. Send the facts to the edge, and report the verdict.
    Decided(LeaderReport, Verdict),
    /// Offer the edge this assignment.
    Offer(Assignment),
    /// Ask the guards to fence the edge ([`ClusterInput::Spoken`]), until they do or the edge reconnects.
    AskGuards(Epoch),
    /// Run the modules with this token, or stop them. Then send [`ClusterInput::Drives`].
    Drive(Option<Token>),
}

/// The progress of the handoff with the connected edge.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Stage {
    /// The edge's hello has arrived.
    Greeted,
    /// The next owner has been chosen.
    Decided(Side),
    /// The offered epoch is being written to the log.
    Reserving(Assignment),
    /// The edge was asked to persist the assignment.
    Offered(Assignment),
    /// The edge has persisted it.
    Agreed(Assignment),
    /// The assignment is being confirmed in the log.
    Granting(Side),
    /// Both sides have persisted the assignment.
    Settled(Side),
}

impl Stage {
    /// The next owner, once it is decided.
    const fn owner(self) -> Option<Side> {
        match self {
            Self::Greeted => None,
            Self::Decided(owner) | Self::Granting(owner) | Self::Settled(owner) => Some(owner),
            Self::Reserving(next) | Self::Offered(next) | Self::Agreed(next) => Some(next.owner),
        }
    }
}

/// The cluster's ownership state machine for one location.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct ClusterSide {
    rules: ClusterRules,
    /// The current leadership, as the incarnation of this side's tokens.
    incarnation: u64,
    record: ClusterRecord,
    logging: Option<ClusterRecord>,
    edge: Option<(Hello, Stage)>,
    loading: bool,
    /// A former leader may still be running the modules.
    former: bool,
    window_open: bool,
    pinned: bool,
    wanted: Option<Side>,
    silent: bool,
    /// A guard has rejected the cluster's token, so it has seen the edge.
    refused: bool,
    /// The highest epoch that a guard has reported. It can exceed the log's after a restore from backup.
    seen_epoch: Epoch,
    /// The epoch at which the guards should fence the edge, and whether they have been asked.
    asking: Option<(Epoch, bool)>,
    /// The guards or an operator allow a failover in this epoch.
    spoken: Option<Epoch>,
    /// Both sides owned the location when the edge connected, and the incident is not yet in the log.
    double: bool,
    seen: bool,
    announced: Option<Token>,
    drives: Option<Token>,
}

impl ClusterSide {
    /// The state machine of a new leader. `loading` means that the whole cluster has just started.
    #[must_use]
    pub fn new(
        rules: ClusterRules,
        incarnation: u64,
        record: ClusterRecord,
        loading: bool,
    ) -> Self {
        Self {
            rules,
            incarnation,
            record,
            logging: None,
            edge: None,
            loading,
            // No former leader runs the modules if the log says that the edge owns the location.
            former: record.alone || record.owner != Some(Side::Edge),
            window_open: false,
            pinned: false,
            wanted: None,
            silent: false,
            refused: false,
            seen_epoch: Epoch::default(),
            asking: None,
            spoken: None,
            double: false,
            seen: false,
            announced: None,
            drives: None,
        }
    }

    /// The token with which the modules are running.
    #[must_use]
    pub const fn drives(&self) -> Option<Token> {
        self.drives
    }

    /// Whether the cluster has just started and is still waiting for the edge.
    #[must_use]
    pub const fn loads(&self) -> bool {
        self.loading
    }

    /// Whether a former leader may still be running the modules ([`ClusterInput::Cleared`]).
    #[must_use]
    pub const fn waits_for_former(&self) -> bool {
        self.former
    }

    /// The record that is in the log.
    #[must_use]
    pub const fn record(&self) -> ClusterRecord {
        self.record
    }

    /// The owner, if the connected edge and the cluster agree on it.
    #[must_use]
    pub fn settled(&self) -> Option<Side> {
        match self.edge {
            Some((_, Stage::Settled(owner))) => Some(owner),
            _ => None,
        }
    }

    /// Applies an event. Call `poll` afterwards.
    pub fn handle(&mut self, input: ClusterInput) {
        match input {
            ClusterInput::Loaded => self.loading = false,
            ClusterInput::Cleared => self.former = false,
            ClusterInput::Ruled(rules) => self.rules = rules,
            ClusterInput::Seen => self.seen = self.record.incidents > 0,
            ClusterInput::Greeted(hello) => {
                (self.edge, self.silent) = (Some((hello, Stage::Greeted)), false);
                (self.refused, self.asking, self.spoken) = (false, None, None);
            }
            ClusterInput::Agreed(epoch) => {
                if let Some((hello, stage)) = &mut self.edge
                    && let Stage::Offered(next) = *stage
                    && next.epoch == epoch
                {
                    *stage = Stage::Agreed(next);
                    let owner = Some(next.owner);
                    *hello = Hello { epoch, owner, alone: false, forgot: false, ..*hello };
                }
            }
            ClusterInput::Broken => self.edge = None,
            ClusterInput::Silent => (self.edge, self.silent) = (None, true),
            ClusterInput::Logged(record) => {
                (self.record, self.logging) = (record, None);
                self.wanted = self.wanted.filter(|side| !self.has(*side));
            }
            ClusterInput::Window(open) => self.window_open = open,
            ClusterInput::Pinned(pinned) => self.pinned = pinned,
            ClusterInput::Wanted(side) => self.wanted = Some(side).filter(|side| !self.has(*side)),
            ClusterInput::Refused(token, seen) => {
                self.refused |= self.edge.is_none() && self.announced == Some(token);
                self.seen_epoch = self.seen_epoch.max(seen);
            }
            ClusterInput::Spoken(epoch) => {
                let asked = self.asking.take_if(|asked| *asked == (epoch, true));
                self.spoken = asked.map(|(epoch, _)| epoch);
            }
            ClusterInput::Forced if self.edge.is_none() => {
                (self.spoken, self.loading) = (Some(self.next_epoch()), false);
            }
            ClusterInput::Forced => {}
            ClusterInput::Drives(token) => self.drives = token,
        }
    }

    /// The next action, or `None` until another event arrives.
    pub fn poll(&mut self) -> Option<ClusterOutput> {
        let token = self.wanted_token();
        if token != self.announced {
            self.announced = token;
            return Some(ClusterOutput::Drive(token));
        }
        if self.logging.is_some() {
            return None;
        }
        if core::mem::take(&mut self.seen) {
            return Some(self.log(ClusterRecord { incidents: 0, ..self.record }));
        }
        let Some((hello, stage)) = self.edge else { return self.without_edge() };
        let record = self.record;
        let (next, output) = match stage {
            Stage::Greeted => {
                let situation = self.situation(hello);
                self.double = situation.is_double(record.offered);
                self.loading = false; // the awaited edge has connected
                let verdict = situation.decide();
                let announced = ClusterOutput::Decided(situation.group, verdict);
                (Stage::Decided(verdict.owner), Some(announced))
            }
            Stage::Decided(owner @ Side::Edge) if self.keeps(hello) => {
                let same = Assignment { epoch: record.epoch, owner, profile: record.profile };
                (Stage::Settled(owner), Some(ClusterOutput::Offer(same)))
            }
            // This leader and any former one must stop their modules before the release.
            Stage::Decided(Side::Edge) if self.drives.is_some() || self.former => return None,
            Stage::Decided(owner) => {
                let (next, log) = self.reserve(hello, owner);
                (Stage::Reserving(next), Some(log))
            }
            Stage::Reserving(next) => (Stage::Offered(next), Some(ClusterOutput::Offer(next))),
            Stage::Offered(_) => return None,
            Stage::Agreed(Assignment { epoch, owner, profile }) => {
                let owned = Some(owner);
                let granted =
                    ClusterRecord { epoch, owner: owned, alone: false, profile, ..record };
                (Stage::Granting(owner), Some(self.log(granted)))
            }
            Stage::Granting(owner) => (Stage::Settled(owner), None),
            // The profile was edited. It takes effect only through a new, agreed assignment.
            Stage::Settled(owner) if record.profile != self.rules.profile => {
                (Stage::Decided(owner), None)
            }
            Stage::Settled(owner) => {
                let due = self.window_open && !self.pinned && owner == Side::Master;
                let wanted = self.wanted.take().or(due.then_some(Side::Edge));
                (Stage::Decided(wanted.filter(|wanted| *wanted != owner)?), None)
            }
        };
        self.edge = Some((hello, next));
        output.or_else(|| self.poll())
    }

    /// Creates the next assignment, and the log record that reserves its epoch.
    fn reserve(&mut self, hello: Hello, owner: Side) -> (Assignment, ClusterOutput) {
        let record = self.record;
        let epoch = record.offered.max(hello.epoch).next();
        let profile = self.rules.profile;
        let gives = owner == Side::Edge && self.holds();
        let kept = if gives { self.released() } else { record };
        let double = core::mem::take(&mut self.double);
        let incidents = record.incidents.saturating_add(double.into());
        let either = record.profile.or(profile);
        let log = ClusterRecord { offered: epoch, incidents, profile: either, ..kept };
        (Assignment { epoch, owner, profile }, self.log(log))
    }

    fn log(&mut self, record: ClusterRecord) -> ClusterOutput {
        self.logging = Some(record);
        ClusterOutput::Log(record)
    }

    /// An epoch above all that were offered or reported by a guard.
    fn next_epoch(&self) -> Epoch {
        self.record.offered.max(self.seen_epoch).next()
    }

    /// The record after the cluster releases the location.
    const fn released(&self) -> ClusterRecord {
        ClusterRecord { owner: None, alone: false, ..self.record }
    }

    /// The next action while no edge is connected.
    fn without_edge(&mut self) -> Option<ClusterOutput> {
        let record = self.record;
        if let Some(epoch) = self.spoken.take() {
            (self.refused, self.asking) = (false, None);
            let (owner, offered) = (Some(Side::Master), record.offered.max(epoch));
            return Some(self.log(ClusterRecord { epoch, owner, alone: true, offered, ..record }));
        }
        if self.refused && self.holds() {
            // A guard has seen the edge acting while the cluster was too. Release, and count an incident.
            let incidents = record.incidents.saturating_add(1);
            return Some(self.log(ClusterRecord { incidents, ..self.released() }));
        }
        let wanted = self.wanted == Some(Side::Master);
        let due = self.silent && (wanted || self.may_fail_over());
        if self.loading || self.holds() || !due {
            return None;
        }
        match &mut self.asking {
            Some((epoch, asked)) if !*asked => {
                *asked = true;
                Some(ClusterOutput::AskGuards(*epoch))
            }
            Some(_) => None,
            None if self.refused => {
                let offered = self.next_epoch();
                self.asking = Some((offered, false));
                Some(self.log(ClusterRecord { offered, ..record }))
            }
            None => Some(self.log(ClusterRecord { alone: true, ..record })),
        }
    }

    /// Whether the cluster may take the location without an operator.
    pub(super) const fn may_fail_over(&self) -> bool {
        self.rules.failover && !self.pinned
    }

    /// The inputs of the ownership decision.
    const fn situation(&self, edge: Hello) -> Situation {
        let group = LeaderReport {
            epoch: self.record.epoch,
            master_holds: self.holds(),
            master_loads: self.loading,
            window_open: self.window_open,
            pinned: self.pinned,
            neither: self.rules.neither,
        };
        Situation { edge, group }
    }

    /// Whether the current assignment can stay: the edge has owned the location throughout, with the
    /// configured profile, and neither side has acted alone.
    fn keeps(&self, hello: Hello) -> bool {
        let ClusterRecord { epoch, owner, alone, offered, profile, .. } = self.record;
        let same = (epoch, owner) == (hello.epoch, hello.owner) && owner == Some(Side::Edge);
        // A later offer may have changed the profile in the log.
        let as_wanted = offered == epoch && profile == self.rules.profile;
        same && as_wanted && !alone && !hello.alone && !hello.forgot
    }

    /// Whether the cluster owns the location, by agreement or by failover.
    pub(super) const fn holds(&self) -> bool {
        self.record.cluster_owns()
    }

    /// Whether `side` owns the location and is not about to lose it. An operator's request for that side
    /// is then complete, and must not take effect again later.
    fn has(&self, side: Side) -> bool {
        let next = self.edge.and_then(|(_, stage)| stage.owner());
        let has = match side {
            Side::Master => self.holds(),
            Side::Edge => !self.holds() && self.record.owner == Some(Side::Edge),
        };
        has && next.is_none_or(|owner| owner == side)
    }

    /// The token with which the modules should run.
    fn wanted_token(&self) -> Option<Token> {
        let owner = self.edge.and_then(|(_, stage)| stage.owner());
        // A pending record may release the location, even if the edge has disconnected since.
        let lets_go = self.logging.is_some_and(|next| !next.cluster_owns());
        if self.loading || !self.holds() || lets_go || owner == Some(Side::Edge) {
            return None;
        }
        let granted = !self.record.alone && self.settled() == Some(Side::Master);
        let claim = if granted { Claim::Granted } else { Claim::Failover };
        Some(Token { epoch: self.record.epoch, claim, incarnation: self.incarnation })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operator's completed takeover is not repeated after the location has returned to the edge.
    #[test]
    fn a_take_over_that_has_happened_is_not_done_again_later() {
        let rules =
            ClusterRules { failover: true, neither: Side::Edge, profile: Profile::default() };
        let acts = ClusterRecord { alone: true, ..ClusterRecord::default() };
        let mut cluster_side = ClusterSide::new(rules, 1, acts, false);
        cluster_side.handle(ClusterInput::Cleared);
        cluster_side.handle(ClusterInput::Wanted(Side::Master));
        let runs = Hello {
            epoch: Epoch(0),
            owner: None,
            alone: true,
            runs: true,
            forgot: false,
            leased: false,
        };
        cluster_side.handle(ClusterInput::Greeted(runs));
        for _ in 0..20 {
            match cluster_side.poll() {
                Some(ClusterOutput::Log(record)) => {
                    cluster_side.handle(ClusterInput::Logged(record));
                }
                Some(ClusterOutput::Offer(next)) => {
                    assert_eq!(next.owner, Side::Edge, "it is not taken back");
                    cluster_side.handle(ClusterInput::Agreed(next.epoch));
                }
                Some(ClusterOutput::Drive(token)) => {
                    cluster_side.handle(ClusterInput::Drives(token));
                }
                Some(ClusterOutput::Decided(..) | ClusterOutput::AskGuards(_)) | None => {}
            }
        }
        assert_eq!(cluster_side.settled(), Some(Side::Edge));
    }
}
