//! The edge's side: a state machine without clock, disk or network.
//!
//! It drives its modules when it was given the location, or when the group is silent. What it may do later is written down
//! before it does it.

use super::negotiation::Hello;
use super::profile::{Assignment, Profile};
use super::token::{Claim, Epoch, Side, Token};

/// What the edge has written down.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct SiteRecord {
    /// Newest assignment that it agreed to.
    pub epoch: Epoch,
    /// Whose that is.
    pub owner: Option<Side>,
    /// It has been in charge by itself since.
    pub alone: bool,
    /// What it may do while it cannot hear the group.
    pub profile: Profile,
}

impl From<Assignment> for SiteRecord {
    fn from(next: Assignment) -> Self {
        let Assignment { epoch, owner, profile } = next;
        Self { epoch, owner: Some(owner), alone: false, profile }
    }
}

/// What happens to it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SiteInput {
    /// The group's leader let it in.
    Linked,
    /// That leader wants this assignment.
    Offered(Assignment),
    /// The link broke. For a moment that says nothing.
    Broken,
    /// Nothing was heard for three seconds, and the attempt after that failed.
    Silent,
    /// The group has not heard it for as long as it may go on so ([`Profile::lease_ns`]). `late`: it may have taken over since.
    Expired {
        /// See above.
        late: bool,
    },
    /// What was to be written down is on the disk.
    Written,
    /// The modules run with this token, or have all stopped.
    Drives(Option<Token>),
    /// A guard refuses this token of the edge's: the group has gone on without it.
    Refused(Token),
}

/// What it wants done.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SiteOutput {
    /// Say this first on the new link.
    Greet(Hello),
    /// Write this down; answer [`SiteInput::Written`].
    Write(SiteRecord),
    /// Say that this assignment is written down.
    Agree(Epoch),
    /// Let the modules run with this token, or stop them; answer [`SiteInput::Drives`].
    Drive(Option<Token>),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Link {
    /// Not up; whether the group is silent is not known yet.
    Unknown,
    /// Up; whether it was greeted.
    Up { greeted: bool },
    /// The group is silent.
    Silent,
}

/// The edge of one location.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Site {
    /// Which start of this edge it is.
    incarnation: u64,
    record: SiteRecord,
    /// There was nothing written down, though this is not the first start.
    forgot: bool,
    writing: Option<SiteRecord>,
    link: Link,
    offer: Option<Assignment>,
    agreed: Option<Epoch>,
    /// Since this start somebody has decided that it is in charge: the leader, or silence.
    decided: bool,
    /// Since it last agreed it has gone on for longer than it may, for it stood still.
    overran: bool,
    /// What the modules were told, and what they do.
    told: Option<Token>,
    drives: Option<Token>,
}

impl Site {
    /// An edge that starts. `record`: what it has written down; None: nothing is there.
    #[must_use]
    pub fn new(incarnation: u64, record: Option<SiteRecord>) -> Self {
        Self {
            incarnation,
            record: record.unwrap_or_default(),
            forgot: record.is_none(),
            writing: None,
            link: Link::Unknown,
            offer: None,
            agreed: None,
            decided: false,
            overran: false,
            told: None,
            drives: None,
        }
    }

    /// With what the modules run.
    #[must_use]
    pub const fn drives(&self) -> Option<Token> {
        self.drives
    }

    /// With what they are to run.
    #[must_use]
    pub const fn token(&self) -> Option<Token> {
        self.told
    }

    /// What is written down.
    #[must_use]
    pub const fn record(&self) -> SiteRecord {
        self.record
    }

    /// Takes note.
    pub fn handle(&mut self, input: SiteInput) {
        match input {
            SiteInput::Linked => {
                self.link = Link::Up { greeted: false };
                (self.offer, self.agreed) = (None, None);
            }
            SiteInput::Offered(next) => {
                // Again what holds, or a newer one. What it did by itself was more than the one before allows.
                let again = SiteRecord::from(next) == self.record;
                let fits = next.epoch > self.record.epoch || again;
                if fits && self.link == (Link::Up { greeted: true }) {
                    self.offer = Some(next);
                }
            }
            SiteInput::Broken => {
                if self.link != Link::Silent {
                    self.link = Link::Unknown;
                }
                (self.offer, self.agreed) = (None, None);
            }
            SiteInput::Silent => {
                self.link = Link::Silent;
                (self.offer, self.agreed) = (None, None);
                // It was in charge by itself before it started.
                self.decided |= self.record.alone && self.may_act_alone();
            }
            SiteInput::Expired { late } => {
                self.overran |= late && self.drives.is_some();
                self.decided = false;
            }
            SiteInput::Written => {
                let Some(record) = self.writing.take() else { return };
                self.record = record;
                self.decided = true;
                if record.epoch > Epoch(0) {
                    self.forgot = false;
                }
                if let Some(next) = self.offer.take_if(|next| SiteRecord::from(*next) == record) {
                    (self.agreed, self.overran) = (Some(next.epoch), false);
                }
            }
            SiteInput::Drives(token) => self.drives = token,
            SiteInput::Refused(token) => self.decided &= self.told != Some(token),
        }
    }

    /// What it wants done now; None: nothing, until something happens.
    pub fn poll(&mut self) -> Option<SiteOutput> {
        let token = self.wanted();
        if token != self.told {
            self.told = token;
            return Some(SiteOutput::Drive(token));
        }
        if self.writing.is_some() {
            return None;
        }
        if let Some(record) = self.due() {
            self.writing = Some(record);
            return Some(SiteOutput::Write(record));
        }
        if let Some(epoch) = self.agreed.take() {
            return Some(SiteOutput::Agree(epoch));
        }
        if self.link == (Link::Up { greeted: false }) {
            self.link = Link::Up { greeted: true };
            return Some(SiteOutput::Greet(self.hello()));
        }
        None
    }

    /// What it says of itself on a new link.
    fn hello(&self) -> Hello {
        let SiteRecord { epoch, owner, alone, .. } = self.record;
        let (alone, runs) = (alone || self.overran, self.drives.is_some() && self.told.is_some());
        let leased = self.record.profile.lease_ns().is_some();
        Hello { epoch, owner, alone, runs, forgot: self.forgot, leased }
    }

    /// The token with which the modules are to run.
    fn wanted(&self) -> Option<Token> {
        let yields = self.yields();
        let SiteRecord { epoch, owner, alone, .. } = self.record;
        if yields || !self.decided || !(alone || owner == Some(Side::Edge)) {
            return None;
        }
        let claim = if alone { Claim::Autonomous } else { Claim::Granted };
        Some(Token { epoch, claim, incarnation: self.incarnation })
    }

    /// The group is to have the location.
    fn yields(&self) -> bool {
        self.offer.is_some_and(|next| next.owner == Side::Master)
    }

    /// What is to be written down next.
    fn due(&self) -> Option<SiteRecord> {
        match (self.offer, self.link) {
            // It stops before it agrees.
            (Some(_), _) if self.yields() && (self.drives.is_some() || self.told.is_some()) => None,
            (Some(next), _) => Some(next.into()),
            (None, Link::Silent) if !self.record.alone && self.may_act_alone() => {
                Some(SiteRecord { alone: true, ..self.record })
            }
            _ => None,
        }
    }

    fn may_act_alone(&self) -> bool {
        !self.forgot && self.record.profile.acts_alone(self.record.owner == Some(Side::Edge))
    }
}
