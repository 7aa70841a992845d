//! The group's side: a state machine without clock, log or network. Whoever leads the group has one for each location, made from
//! what the log says of it.
//!
//! It stops before it gives a location away, and takes it only with the edge's word, or when the edge is silent for too long.
//! What it may do later is in the log before it does it.

use super::negotiation::{Facts, Hello, Situation, Verdict};
use super::profile::{Assignment, Profile};
use super::token::{Claim, Epoch, Side, Token};

/// What the group's log says of a location.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct MasterRecord {
    /// The assignment in force: both sides have it.
    pub epoch: Epoch,
    /// Whose it is. None: nobody's yet, or the master has let go of it.
    pub owner: Option<Side>,
    /// The master is in charge by itself: the edge was silent.
    pub alone: bool,
    /// Newest assignment ever offered: none is offered twice.
    pub offered: Epoch,
    /// How often both sides were in charge at once since a person has last looked into it.
    pub incidents: u32,
    /// What the edge may do while it cannot hear the group. While an offer is open it goes by the old one or the new one: this is
    /// the one for which the group waits longer.
    pub profile: Profile,
}

impl MasterRecord {
    /// The master was given it, or has taken it.
    const fn gives_master(&self) -> bool {
        self.alone || matches!(self.owner, Some(Side::Master))
    }
}

/// What is wanted of a location besides.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct MasterRules {
    /// The master takes over when the edge is silent for too long.
    pub failover: bool,
    /// Who gets what nobody has.
    pub neither: Side,
    /// What the edge is to be allowed while it cannot hear the group.
    pub profile: Profile,
}

/// What happens to it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum MasterInput {
    /// The group has started, and waited long enough for the edge.
    Loaded,
    /// Leaders before this one have stopped what they drove.
    Cleared,
    /// The location was edited.
    Ruled(MasterRules),
    /// The edge connected, and says this.
    Greeted(Hello),
    /// The edge has written that assignment down.
    Agreed(Epoch),
    /// The link broke.
    Broken,
    /// The edge has been silent for as long as the location's time-out.
    Silent,
    /// An entry of the log says this now.
    Logged(MasterRecord),
    /// The time in which edges get their locations back begins or ends.
    Window(bool),
    /// An operator pins the location where it is, or lets it go.
    Pinned(bool),
    /// An operator gives the location to that side.
    Wanted(Side),
    /// A guard refuses this token of the master's: it has seen the edge, which is in charge by itself, in that assignment.
    Refused(Token, Epoch),
    /// Every guard speaks for an edge that none of them has heard for the time-out: they take nothing below this assignment from
    /// now on.
    Spoken(Epoch),
    /// An operator answers for an edge that is silent: whatever it does is void from now on, where there are guards.
    Forced,
    /// An operator has looked into what happened while both sides were in charge.
    Seen,
    /// The modules run with this token, or have all stopped.
    Drives(Option<Token>),
}

/// What it wants done.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum MasterOutput {
    /// Put this into the log; answer [`MasterInput::Logged`].
    Log(MasterRecord),
    /// An edge has greeted, and this was decided by these facts: the edge is to hear them, and people the result.
    Decided(Facts, Verdict),
    /// Offer the edge this assignment.
    Offer(Assignment),
    /// Ask the guards to speak for the edge ([`MasterInput::Spoken`]), until they do or it is back.
    AskGuards(Epoch),
    /// Let the modules run with this token, or stop them; answer [`MasterInput::Drives`].
    Drive(Option<Token>),
}

/// How far it is with the edge that is connected.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Stage {
    /// It said hello.
    Greeted,
    /// It is known who is to have the location.
    Decided(Side),
    /// That this assignment is offered is on its way into the log.
    Reserving(Assignment),
    /// The edge was asked to write it down.
    Offered(Assignment),
    /// The edge has.
    Agreed(Assignment),
    /// That it is in force is on its way into the log.
    Granting(Side),
    /// Both have it.
    Settled(Side),
}

impl Stage {
    /// Who is to have the location, once that is decided.
    const fn owner(self) -> Option<Side> {
        match self {
            Self::Greeted => None,
            Self::Decided(owner) | Self::Granting(owner) | Self::Settled(owner) => Some(owner),
            Self::Reserving(next) | Self::Offered(next) | Self::Agreed(next) => Some(next.owner),
        }
    }
}

/// The master of one location.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // each is a fact of its own
pub struct Master {
    rules: MasterRules,
    /// The term in which this node leads.
    incarnation: u64,
    record: MasterRecord,
    logging: Option<MasterRecord>,
    edge: Option<(Hello, Stage)>,
    loading: bool,
    /// A leader before this one may still drive the modules.
    former: bool,
    window_open: bool,
    pinned: bool,
    wanted: Option<Side>,
    silent: bool,
    /// Guards have seen the edge.
    refused: bool,
    /// The newest assignment that they have seen: the log may be older, if it was restored.
    seen_epoch: Epoch,
    /// They are to speak for it, for this assignment; whether they were asked.
    asking: Option<(Epoch, bool)>,
    /// Somebody speaks for it, for this one.
    spoken: Option<Epoch>,
    /// Both sides were in charge when the edge connected, and the log does not say so yet.
    double: bool,
    seen: bool,
    told: Option<Token>,
    drives: Option<Token>,
}

impl Master {
    /// A leader that begins. `loading`: the whole group has just started.
    #[must_use]
    pub fn new(rules: MasterRules, incarnation: u64, record: MasterRecord, loading: bool) -> Self {
        Self {
            rules,
            incarnation,
            record,
            logging: None,
            edge: None,
            loading,
            // Nobody drives it on the group's side where the log says that the edge has it.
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
            told: None,
            drives: None,
        }
    }

    /// With what the modules run.
    #[must_use]
    pub const fn drives(&self) -> Option<Token> {
        self.drives
    }

    /// The group has just started.
    #[must_use]
    pub const fn loads(&self) -> bool {
        self.loading
    }

    /// A leader before this one may still drive the modules ([`MasterInput::Cleared`]).
    #[must_use]
    pub const fn waits_for_former(&self) -> bool {
        self.former
    }

    /// What the log says.
    #[must_use]
    pub const fn record(&self) -> MasterRecord {
        self.record
    }

    /// Both sides agree whose it is.
    #[must_use]
    pub fn settled(&self) -> Option<Side> {
        match self.edge {
            Some((_, Stage::Settled(owner))) => Some(owner),
            _ => None,
        }
    }

    /// Takes note.
    pub fn handle(&mut self, input: MasterInput) {
        match input {
            MasterInput::Loaded => self.loading = false,
            MasterInput::Cleared => self.former = false,
            MasterInput::Ruled(rules) => self.rules = rules,
            MasterInput::Seen => self.seen = self.record.incidents > 0,
            MasterInput::Greeted(hello) => {
                (self.edge, self.silent) = (Some((hello, Stage::Greeted)), false);
                (self.refused, self.asking, self.spoken) = (false, None, None);
            }
            MasterInput::Agreed(epoch) => {
                if let Some((hello, stage)) = &mut self.edge
                    && let Stage::Offered(next) = *stage
                    && next.epoch == epoch
                {
                    *stage = Stage::Agreed(next);
                    let owner = Some(next.owner);
                    *hello = Hello { epoch, owner, alone: false, forgot: false, ..*hello };
                }
            }
            MasterInput::Broken => self.edge = None,
            MasterInput::Silent => (self.edge, self.silent) = (None, true),
            MasterInput::Logged(record) => {
                (self.record, self.logging) = (record, None);
                self.wanted = self.wanted.filter(|side| !self.has(*side));
            }
            MasterInput::Window(open) => self.window_open = open,
            MasterInput::Pinned(pinned) => self.pinned = pinned,
            MasterInput::Wanted(side) => self.wanted = Some(side).filter(|side| !self.has(*side)),
            MasterInput::Refused(token, seen) => {
                self.refused |= self.edge.is_none() && self.told == Some(token);
                self.seen_epoch = self.seen_epoch.max(seen);
            }
            MasterInput::Spoken(epoch) => {
                let asked = self.asking.take_if(|asked| *asked == (epoch, true));
                self.spoken = asked.map(|(epoch, _)| epoch);
            }
            MasterInput::Forced if self.edge.is_none() => {
                (self.spoken, self.loading) = (Some(self.next_epoch()), false);
            }
            MasterInput::Forced => {}
            MasterInput::Drives(token) => self.drives = token,
        }
    }

    /// What it wants done now; None: nothing, until something happens.
    pub fn poll(&mut self) -> Option<MasterOutput> {
        let token = self.wanted_token();
        if token != self.told {
            self.told = token;
            return Some(MasterOutput::Drive(token));
        }
        if self.logging.is_some() {
            return None;
        }
        if core::mem::take(&mut self.seen) {
            return Some(self.log(MasterRecord { incidents: 0, ..self.record }));
        }
        let Some((hello, stage)) = self.edge else { return self.without_edge() };
        let record = self.record;
        let (next, output) = match stage {
            Stage::Greeted => {
                let situation = self.situation(hello);
                self.double = situation.is_double(record.offered);
                self.loading = false; // whom it has waited for is there
                let verdict = situation.decide();
                let told = MasterOutput::Decided(situation.group, verdict);
                (Stage::Decided(verdict.owner), Some(told))
            }
            Stage::Decided(owner @ Side::Edge) if self.keeps(hello) => {
                let same = Assignment { epoch: record.epoch, owner, profile: record.profile };
                (Stage::Settled(owner), Some(MasterOutput::Offer(same)))
            }
            // It stops before it lets go, and so has whoever led before it.
            Stage::Decided(Side::Edge) if self.drives.is_some() || self.former => return None,
            Stage::Decided(owner) => {
                let (next, log) = self.reserve(hello, owner);
                (Stage::Reserving(next), Some(log))
            }
            Stage::Reserving(next) => (Stage::Offered(next), Some(MasterOutput::Offer(next))),
            Stage::Offered(_) => return None,
            Stage::Agreed(Assignment { epoch, owner, profile }) => {
                let owned = Some(owner);
                let granted = MasterRecord { epoch, owner: owned, alone: false, profile, ..record };
                (Stage::Granting(owner), Some(self.log(granted)))
            }
            Stage::Granting(owner) => (Stage::Settled(owner), None),
            // The location was edited: what holds on both sides is what both have agreed to.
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

    /// The next assignment, and that it is offered.
    fn reserve(&mut self, hello: Hello, owner: Side) -> (Assignment, MasterOutput) {
        let record = self.record;
        let epoch = record.offered.max(hello.epoch).next();
        let profile = self.rules.profile;
        let gives = owner == Side::Edge && self.holds();
        let kept = if gives { self.released() } else { record };
        let double = core::mem::take(&mut self.double);
        let incidents = record.incidents.saturating_add(double.into());
        let either = record.profile.or(profile);
        let log = MasterRecord { offered: epoch, incidents, profile: either, ..kept };
        (Assignment { epoch, owner, profile }, self.log(log))
    }

    fn log(&mut self, record: MasterRecord) -> MasterOutput {
        self.logging = Some(record);
        MasterOutput::Log(record)
    }

    /// An assignment that nobody has seen yet.
    fn next_epoch(&self) -> Epoch {
        self.record.offered.max(self.seen_epoch).next()
    }

    /// The master has let go.
    const fn released(&self) -> MasterRecord {
        MasterRecord { owner: None, alone: false, ..self.record }
    }

    /// What is to be done while no edge is connected.
    fn without_edge(&mut self) -> Option<MasterOutput> {
        let record = self.record;
        if let Some(epoch) = self.spoken.take() {
            (self.refused, self.asking) = (false, None);
            let (owner, offered) = (Some(Side::Master), record.offered.max(epoch));
            return Some(self.log(MasterRecord { epoch, owner, alone: true, offered, ..record }));
        }
        if self.refused && self.holds() {
            // The edge is there, and in charge, like the group until now.
            let incidents = record.incidents.saturating_add(1);
            return Some(self.log(MasterRecord { incidents, ..self.released() }));
        }
        let wanted = self.wanted == Some(Side::Master);
        let due = self.silent && (wanted || self.rules.failover && !self.pinned);
        if self.loading || self.holds() || !due {
            return None;
        }
        match &mut self.asking {
            Some((epoch, asked)) if !*asked => {
                *asked = true;
                Some(MasterOutput::AskGuards(*epoch))
            }
            Some(_) => None,
            None if self.refused => {
                let offered = self.next_epoch();
                self.asking = Some((offered, false));
                Some(self.log(MasterRecord { offered, ..record }))
            }
            None => Some(self.log(MasterRecord { alone: true, ..record })),
        }
    }

    /// What is known of this location, for the decision.
    const fn situation(&self, edge: Hello) -> Situation {
        let group = Facts {
            epoch: self.record.epoch,
            master_holds: self.holds(),
            master_loads: self.loading,
            window_open: self.window_open,
            pinned: self.pinned,
            neither: self.rules.neither,
        };
        Situation { edge, group }
    }

    /// The edge was in charge all the time, as the location wants it, and nobody has acted by itself: nothing new is needed.
    fn keeps(&self, hello: Hello) -> bool {
        let MasterRecord { epoch, owner, alone, offered, profile, .. } = self.record;
        let same = (epoch, owner) == (hello.epoch, hello.owner) && owner == Some(Side::Edge);
        // What was offered since may have changed what the log says of the profile.
        let as_wanted = offered == epoch && profile == self.rules.profile;
        same && as_wanted && !alone && !hello.alone && !hello.forgot
    }

    /// The master was given it, or has taken it.
    const fn holds(&self) -> bool {
        self.record.gives_master()
    }

    /// That side has the location, and is not about to lose it: a wish for that is fulfilled, and must not come back later.
    fn has(&self, side: Side) -> bool {
        let next = self.edge.and_then(|(_, stage)| stage.owner());
        let has = match side {
            Side::Master => self.holds(),
            Side::Edge => !self.holds() && self.record.owner == Some(Side::Edge),
        };
        has && next.is_none_or(|owner| owner == side)
    }

    /// The token with which the modules are to run.
    fn wanted_token(&self) -> Option<Token> {
        let owner = self.edge.and_then(|(_, stage)| stage.owner());
        // What is on its way into the log may let go of it, and the edge may have broken off since.
        let lets_go = self.logging.is_some_and(|next| !next.gives_master());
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

    /// What an operator wanted is done once: it does not come back when the location has been given away since.
    #[test]
    fn a_take_over_that_has_happened_is_not_done_again_later() {
        let rules =
            MasterRules { failover: true, neither: Side::Edge, profile: Profile::default() };
        let acts = MasterRecord { alone: true, ..MasterRecord::default() };
        let mut master = Master::new(rules, 1, acts, false);
        master.handle(MasterInput::Cleared);
        master.handle(MasterInput::Wanted(Side::Master));
        let runs = Hello {
            epoch: Epoch(0),
            owner: None,
            alone: true,
            runs: true,
            forgot: false,
            leased: false,
        };
        master.handle(MasterInput::Greeted(runs));
        for _ in 0..20 {
            match master.poll() {
                Some(MasterOutput::Log(record)) => master.handle(MasterInput::Logged(record)),
                Some(MasterOutput::Offer(next)) => {
                    assert_eq!(next.owner, Side::Edge, "it is not taken back");
                    master.handle(MasterInput::Agreed(next.epoch));
                }
                Some(MasterOutput::Drive(token)) => master.handle(MasterInput::Drives(token)),
                Some(MasterOutput::Decided(..) | MasterOutput::AskGuards(_)) | None => {}
            }
        }
        assert_eq!(master.settled(), Some(Side::Edge));
    }
}
