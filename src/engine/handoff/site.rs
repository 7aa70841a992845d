//! The edge's side of location ownership, as a state machine without I/O or clock.
//!
//! The edge runs its modules when it is the assigned owner, or when the cluster is silent and the
//! profile allows it to act alone.
//!
//! # Invariants
//!
//! * An assignment, or the decision to act alone, is on disk before the edge acts on it or agrees to it.
//! * The modules stop before the edge agrees to an assignment to the cluster.
//! * The persisted epoch never decreases.
//! * An edge without persisted state never acts alone.

use super::negotiation::Hello;
use super::profile::{Assignment, Profile};
use super::token::{Claim, Epoch, Side, Token};

/// The ownership state that the edge persists.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct SiteRecord {
    /// The epoch of the newest assignment that the edge agreed to.
    pub epoch: Epoch,
    /// The owner in that assignment.
    pub owner: Option<Side>,
    /// The edge has acted alone since that assignment.
    pub alone: bool,
    /// What the edge may do while disconnected.
    pub profile: Profile,
}

impl From<Assignment> for SiteRecord {
    fn from(next: Assignment) -> Self {
        let Assignment { epoch, owner, profile } = next;
        Self { epoch, owner: Some(owner), alone: false, profile }
    }
}

/// An event for the edge's state machine.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SiteInput {
    /// The leader accepted the connection.
    Linked,
    /// The leader offers this assignment.
    Offered(Assignment),
    /// The connection was lost. The cluster does not yet count as silent.
    Broken,
    /// Nothing was heard for three seconds, and the next connection attempt failed.
    Silent,
    /// The lease ([`Profile::lease_ns`]) has expired.
    Expired {
        /// So much time has passed that the cluster may already have taken over.
        late: bool,
    },
    /// The requested record is on disk.
    Written,
    /// The modules run with this token, or have all stopped.
    Drives(Option<Token>),
    /// A guard rejected this token of the edge: the cluster has fenced it.
    Refused(Token),
}

/// An action that the edge's state machine asks for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SiteOutput {
    /// Send this hello as the first message on a new connection.
    Greet(Hello),
    /// Persist this record, then send [`SiteInput::Written`].
    Write(SiteRecord),
    /// Tell the leader that the assignment with this epoch is persisted.
    Agree(Epoch),
    /// Run the modules with this token, or stop them. Then send [`SiteInput::Drives`].
    Drive(Option<Token>),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Link {
    /// Disconnected, but the cluster does not yet count as silent.
    Unknown,
    /// Connected. `greeted` is set once the hello has been sent.
    Up { greeted: bool },
    /// The cluster is silent.
    Silent,
}

/// The edge's ownership state machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Site {
    /// Identifies this start of the edge.
    incarnation: u64,
    record: SiteRecord,
    /// The edge started without a persisted record, and has not been given an assignment since.
    forgot: bool,
    writing: Option<SiteRecord>,
    link: Link,
    offer: Option<Assignment>,
    agreed: Option<Epoch>,
    /// Whether `record` may be acted on in this run, because the leader has confirmed it or the
    /// cluster is silent. Modules run only while this is set. An expired lease or a guard's
    /// rejection clears it.
    decided: bool,
    /// Since the last agreement, the modules have run well past the lease because the edge was paused.
    overran: bool,
    /// The token that the modules were last told to use. `drives` is the one they are using.
    announced: Option<Token>,
    drives: Option<Token>,
}

impl Site {
    /// Starts an edge with its persisted `record`, if any.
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
            announced: None,
            drives: None,
        }
    }

    /// The token with which the modules are running.
    #[must_use]
    pub const fn drives(&self) -> Option<Token> {
        self.drives
    }

    /// The token with which the modules should run.
    #[must_use]
    pub const fn token(&self) -> Option<Token> {
        self.announced
    }

    /// The persisted record.
    #[must_use]
    pub const fn record(&self) -> SiteRecord {
        self.record
    }

    /// Applies an event. Call `poll` afterwards.
    pub fn handle(&mut self, input: SiteInput) {
        match input {
            SiteInput::Linked => {
                self.link = Link::Up { greeted: false };
                (self.offer, self.agreed) = (None, None);
            }
            SiteInput::Offered(next) => {
                // Accept a newer epoch, or the current assignment again. After acting alone the
                // edge needs a newer epoch, because its autonomous token outranks a granted one.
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
                // An edge that was acting alone before it restarted resumes doing so.
                self.decided |= self.record.alone && self.may_act_autonomously();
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
            SiteInput::Refused(token) => self.decided &= self.announced != Some(token),
        }
    }

    /// The next action, or `None` until another event arrives.
    pub fn poll(&mut self) -> Option<SiteOutput> {
        let token = self.wanted();
        if token != self.announced {
            self.announced = token;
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

    /// The hello for a new connection.
    fn hello(&self) -> Hello {
        let SiteRecord { epoch, owner, alone, .. } = self.record;
        let (alone, runs) =
            (alone || self.overran, self.drives.is_some() && self.announced.is_some());
        let leased = self.record.profile.lease_ns().is_some();
        Hello { epoch, owner, alone, runs, forgot: self.forgot, leased }
    }

    /// The token with which the modules should run.
    fn wanted(&self) -> Option<Token> {
        let yields = self.yields();
        let SiteRecord { epoch, owner, alone, .. } = self.record;
        if yields || !self.decided || !(alone || owner == Some(Side::Edge)) {
            return None;
        }
        let claim = if alone { Claim::Autonomous } else { Claim::Granted };
        Some(Token { epoch, claim, incarnation: self.incarnation })
    }

    /// Whether the pending offer gives the location to the cluster.
    fn yields(&self) -> bool {
        self.offer.is_some_and(|next| next.owner == Side::Master)
    }

    /// The next record to persist.
    fn due(&self) -> Option<SiteRecord> {
        match (self.offer, self.link) {
            // The modules must stop before the edge agrees to give up the location.
            (Some(_), _)
                if self.yields() && (self.drives.is_some() || self.announced.is_some()) =>
            {
                None
            }
            (Some(next), _) => Some(next.into()),
            (None, Link::Silent) if !self.record.alone && self.may_act_autonomously() => {
                Some(SiteRecord { alone: true, ..self.record })
            }
            _ => None,
        }
    }

    fn may_act_autonomously(&self) -> bool {
        !self.forgot && self.record.profile.acts_alone(self.record.owner == Some(Side::Edge))
    }
}
