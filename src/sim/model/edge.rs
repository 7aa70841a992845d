//! Who is in charge of a location: the shipped machines of both sides, over every schedule of a link, of disks and logs, of
//! modules that start and stop, and of crashes, within small bounds.

use quorate_handoff::{
    Assignment, Claim, ClusterInput, ClusterOutput, ClusterRecord, ClusterRules, ClusterSide,
    Epoch, Hello, Side, Site, SiteInput, SiteOutput, SiteRecord, Token,
};

use super::explore::Model;

/// What a strict location never has.
pub(crate) const DOUBLE: &str = "both sides act at a strict location";

/// How often each thing may happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Bounds {
    pub(crate) breaks: u8,
    pub(crate) elections: u8,
    pub(crate) restarts: u8,
    /// How many of the restarts find no stored state.
    pub(crate) losses: u8,
    /// Operators' requests for a side, and changes of the restore window.
    pub(crate) requests: u8,
    /// Guards and operators that speak for an edge that only stood still.
    pub(crate) pauses: u8,
}

/// A promise of the surroundings that is not kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    /// Modules say that they have stopped, and stop later.
    StopsLate,
    /// What an edge writes down is not on its disk when it starts again.
    DiskForgets,
    /// The time-out of a location is shorter than an edge needs to know that it is alone.
    TimeoutShort,
}

/// One location.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Location {
    pub(crate) rules: ClusterRules,
    /// Its devices have a guard.
    pub(crate) guarded: bool,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) bounds: Bounds,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Word {
    Greet(Hello),
    Agree(Epoch),
    Offer(Assignment),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Link {
    up: bool,
    /// Who has not noticed yet that it broke.
    master_believes: bool,
    site_believes: bool,
}

/// All of it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct World {
    master: ClusterSide,
    site: Site,
    term: u64,
    starts: u64,
    log: ClusterRecord,
    disk: Option<SiteRecord>,
    logging: Option<ClusterRecord>,
    writing: Option<SiteRecord>,
    /// An order to the modules that is under way: who may drive from then on, if anybody.
    #[allow(clippy::option_option)]
    master_order: Option<Option<Token>>,
    #[allow(clippy::option_option)]
    site_order: Option<Option<Token>>,
    /// Modules that claimed to have stopped: the master's, and the edge's.
    late: [Option<Token>; 2],
    /// A leader that was replaced, and has not stopped its modules yet.
    former: Option<Token>,
    link: Link,
    to_master: Vec<Word>,
    to_site: Vec<Word>,
    /// The highest token that ever acted.
    used: Option<Token>,
    /// Something has failed since both sides last agreed.
    parted: bool,
    window: bool,
    /// The guards were asked.
    asked: Option<Epoch>,
    /// Somebody has spoken for the edge since both last agreed.
    spoken: bool,
    left: Bounds,
}

/// What can happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Logged,
    Written,
    MasterDrives,
    SiteDrives,
    ToMaster,
    ToSite,
    Loaded,
    Connect,
    Break,
    MasterNotices,
    SiteNotices,
    MasterSilent,
    SiteSilent,
    /// The lease of an edge is over.
    Expired,
    /// A leader that begins knows that nobody before it drives.
    Cleared,
    /// Another node leads; whether what was on its way into the log is in it.
    Election(bool),
    FormerStops,
    LateStops,
    /// The edge starts again; whether what it was writing is on the disk.
    Restart(bool),
    Loss,
    Window(bool),
    Want(Side),
    /// A guard has seen a higher token.
    MasterRefused,
    SiteRefused,
    /// The guards have not heard the edge for long.
    GuardsSpeak,
    /// It only stood still.
    GuardsSpeakTooSoon,
}

impl World {
    fn new(location: &Location) -> Self {
        let mut world = Self {
            master: ClusterSide::new(location.rules, 1, ClusterRecord::default(), true),
            site: Site::new(1, Some(SiteRecord::default())),
            term: 1,
            starts: 1,
            log: ClusterRecord::default(),
            disk: Some(SiteRecord::default()),
            logging: None,
            writing: None,
            master_order: None,
            site_order: None,
            late: [None; 2],
            former: None,
            link: Link { up: false, master_believes: false, site_believes: false },
            to_master: Vec::new(),
            to_site: Vec::new(),
            used: None,
            parted: true,
            window: false,
            asked: None,
            spoken: false,
            left: location.bounds,
        };
        world.drain();
        world
    }

    /// Does what the machines want, as far as it is theirs to begin it.
    fn drain(&mut self) {
        while let Some(output) = self.master.poll() {
            match output {
                ClusterOutput::Log(record) => {
                    assert!(self.logging.replace(record).is_none(), "one at a time");
                }
                ClusterOutput::Decided(..) => {}
                ClusterOutput::Offer(next) => self.to_site.push(Word::Offer(next)),
                ClusterOutput::Drive(token) => self.master_order = Some(token),
                ClusterOutput::AskGuards(epoch) => self.asked = Some(epoch),
            }
        }
        while let Some(output) = self.site.poll() {
            match output {
                SiteOutput::Greet(hello) => self.to_master.push(Word::Greet(hello)),
                SiteOutput::Write(record) => {
                    assert!(self.writing.replace(record).is_none(), "one at a time");
                }
                SiteOutput::Agree(epoch) => self.to_master.push(Word::Agree(epoch)),
                SiteOutput::Drive(token) => self.site_order = Some(token),
            }
        }
        if !self.link.up {
            self.to_master.clear();
            self.to_site.clear();
        }
        if self.quiet() && self.master.settled().is_some() {
            (self.parted, self.spoken) = (false, false);
        }
    }

    /// Nothing is under way.
    fn quiet(&self) -> bool {
        self.logging.is_none()
            && self.writing.is_none()
            && self.master_order.is_none()
            && self.site_order.is_none()
            && self.former.is_none()
            && self.late == [None; 2]
            && self.to_master.is_empty()
            && self.to_site.is_empty()
            && self.link.up
    }

    fn break_link(&mut self) {
        self.link.up = false;
        self.parted = true;
        self.to_master.clear();
        self.to_site.clear();
    }

    fn acts(&mut self, token: Option<Token>) {
        self.used = self.used.max(token);
    }

    fn take(&mut self, step: Step, location: &Location) {
        match step {
            Step::Logged => {
                self.log = self.logging.take().expect("offered");
                self.master.handle(ClusterInput::Logged(self.log));
            }
            Step::Written => {
                let record = self.writing.take();
                if location.flaw != Some(Flaw::DiskForgets) {
                    self.disk = record;
                }
                self.site.handle(SiteInput::Written);
            }
            Step::MasterDrives => {
                let token = self.master_order.take().expect("offered");
                self.acts(token);
                if location.flaw == Some(Flaw::StopsLate) && token.is_none() {
                    self.late[0] = self.master.drives();
                }
                self.master.handle(ClusterInput::Drives(token));
            }
            Step::SiteDrives => {
                let token = self.site_order.take().expect("offered");
                self.acts(token);
                if location.flaw == Some(Flaw::StopsLate) && token.is_none() {
                    self.late[1] = self.site.drives();
                }
                self.site.handle(SiteInput::Drives(token));
            }
            Step::ToMaster => match self.to_master.remove(0) {
                Word::Greet(hello) => self.master.handle(ClusterInput::Greeted(hello)),
                Word::Agree(epoch) => self.master.handle(ClusterInput::Agreed(epoch)),
                Word::Offer(..) => unreachable!("the master's"),
            },
            Step::ToSite => {
                if let Word::Offer(next) = self.to_site.remove(0) {
                    self.site.handle(SiteInput::Offered(next));
                }
            }
            Step::Loaded => self.master.handle(ClusterInput::Loaded),
            Step::Connect => {
                self.link = Link { up: true, master_believes: true, site_believes: true };
                // Who takes a new connection knows that the one before is over.
                self.master.handle(ClusterInput::Broken);
                self.site.handle(SiteInput::Linked);
            }
            Step::Break => {
                self.left.breaks -= 1;
                self.break_link();
            }
            Step::MasterNotices => {
                self.link.master_believes = false;
                self.master.handle(ClusterInput::Broken);
            }
            Step::SiteNotices => {
                self.link.site_believes = false;
                self.site.handle(SiteInput::Broken);
            }
            Step::MasterSilent => self.master.handle(ClusterInput::Silent),
            Step::SiteSilent => self.site.handle(SiteInput::Silent),
            Step::Expired => self.site.handle(SiteInput::Expired { late: false }),
            Step::Cleared => self.master.handle(ClusterInput::Cleared),
            Step::Election(logged) => self.elect(logged, location),
            Step::FormerStops => self.former = None,
            Step::LateStops => self.late = [None; 2],
            Step::Restart(written) => {
                self.left.restarts -= 1;
                if let Some(record) = self.writing.take().filter(|_| written) {
                    self.disk = Some(record);
                }
                self.start_site();
            }
            Step::Loss => {
                (self.left.restarts, self.left.losses) =
                    (self.left.restarts - 1, self.left.losses - 1);
                (self.writing, self.disk) = (None, None);
                self.start_site();
            }
            Step::Window(open) => {
                self.left.requests -= 1;
                self.window = open;
                self.master.handle(ClusterInput::Window(open));
            }
            Step::MasterRefused => {
                let token = self.master.drives().expect("offered");
                let seen = self.used.expect("offered").epoch;
                self.master.handle(ClusterInput::Refused(token, seen));
            }
            Step::SiteRefused => {
                let token = self.site.drives().expect("offered");
                self.site.handle(SiteInput::Refused(token));
            }
            Step::GuardsSpeak | Step::GuardsSpeakTooSoon => {
                self.left.pauses -= u8::from(step == Step::GuardsSpeakTooSoon);
                self.guards_speak();
            }
            Step::Want(side) => {
                self.left.requests -= 1;
                self.master.handle(ClusterInput::Wanted(side));
            }
        }
        self.drain();
    }

    /// The guards' word is durable: nothing below that epoch.
    fn guards_speak(&mut self) {
        let epoch = self.asked.take().expect("offered");
        self.spoken = true;
        let floor = Token { epoch, claim: Claim::Granted, incarnation: 0 };
        self.used = self.used.max(Some(floor));
        self.master.handle(ClusterInput::Spoken(epoch));
    }

    /// The group has another leader; `logged`: what the one before was writing down is in the log.
    fn elect(&mut self, logged: bool, location: &Location) {
        self.left.elections -= 1;
        if let Some(record) = self.logging.take().filter(|_| logged) {
            self.log = record;
        }
        self.former = self.former.max(self.master.drives());
        self.master_order = None;
        self.term += 1;
        self.master = ClusterSide::new(location.rules, self.term, self.log, false);
        self.master.handle(ClusterInput::Window(self.window));
        self.break_link();
        self.link.master_believes = false;
    }

    fn start_site(&mut self) {
        self.starts += 1;
        self.site_order = None;
        self.site = Site::new(self.starts, self.disk);
        self.break_link();
        self.link.site_believes = false;
    }

    /// Guards have seen a higher token than this.
    fn refused(&self, location: &Location, token: Option<Token>) -> bool {
        location.guarded && token.is_some() && token < self.used
    }

    /// What goes on by itself.
    fn under_way(&self, location: &Location) -> Vec<Step> {
        let steps = [
            (self.logging.is_some(), Step::Logged),
            (self.writing.is_some(), Step::Written),
            (self.master_order.is_some(), Step::MasterDrives),
            (self.site_order.is_some(), Step::SiteDrives),
            (!self.to_master.is_empty(), Step::ToMaster),
            (!self.to_site.is_empty(), Step::ToSite),
            (self.former.is_some(), Step::FormerStops),
            (self.late != [None; 2], Step::LateStops),
            (!self.link.up && self.link.site_believes, Step::SiteNotices),
            (!self.link.up && self.link.master_believes, Step::MasterNotices),
            (!self.link.up && !self.link.site_believes, Step::Connect),
            (self.master.loads(), Step::Loaded),
            (self.master.waits_for_former() && self.former.is_none(), Step::Cleared),
            (self.refused(location, self.master.drives()), Step::MasterRefused),
            (self.refused(location, self.site.drives()), Step::SiteRefused),
        ];
        steps.into_iter().filter_map(|(can, step)| can.then_some(step)).collect()
    }

    /// The time-out of a location is longer than an edge needs to notice that the link is gone, and to write that down.
    fn site_noticed(&self) -> bool {
        let granted =
            |token: Option<Token>| token.is_some_and(|token| token.claim == Claim::Granted);
        let idle = !self.link.site_believes && self.writing.is_none() && self.site_order.is_none();
        idle && !granted(self.site.drives()) && !granted(self.site.token())
    }

    fn faults(&self, location: &Location) -> Vec<Step> {
        let noticed = self.site_noticed() || location.flaw == Some(Flaw::TimeoutShort);
        let Bounds { breaks, elections, restarts, losses, requests, pauses } = self.left;
        let apart = !self.link.up;
        let may_request = requests > 0;
        let steps = [
            (self.link.up && breaks > 0, Step::Break),
            (apart && !self.link.master_believes && noticed, Step::MasterSilent),
            (apart && !self.link.site_believes, Step::SiteSilent),
            (apart && self.leased() && self.site.token().is_some(), Step::Expired),
            (elections > 0, Step::Election(false)),
            (elections > 0 && self.logging.is_some(), Step::Election(true)),
            (restarts > 0, Step::Restart(false)),
            (restarts > 0 && self.writing.is_some(), Step::Restart(true)),
            (restarts > 0 && losses > 0, Step::Loss),
            (self.asked.is_some() && self.site.drives().is_none(), Step::GuardsSpeak),
            (self.asked.is_some() && pauses > 0, Step::GuardsSpeakTooSoon),
            (may_request, Step::Window(!self.window)),
            (may_request, Step::Want(Side::Edge)),
            (may_request, Step::Want(Side::Master)),
        ];
        steps.into_iter().filter_map(|(can, step)| can.then_some(step)).collect()
    }

    /// The edge has agreed to stop before the group takes over.
    fn leased(&self) -> bool {
        self.site.record().profile.lease_ns().is_some()
    }

    /// A guard has told the master that the edge acts, and it goes on all the same.
    fn ignores_refusal(&self, location: &Location) -> bool {
        let told = self.logging.is_none() && self.master_order.is_none();
        told && self.refused(location, self.master.drives()) && {
            let mut world = self.clone();
            world.take(Step::MasterRefused, location);
            world.logging.is_none()
                && world.master_order.is_none()
                && world.master.settled().is_none()
        }
    }

    /// Whether, without further faults, both sides agree, one is active, and its actions are accepted.
    fn heals(&self, location: &Location) -> bool {
        let mut world = self.clone();
        for _ in 0..100 {
            let Some(step) = world.under_way(location).first().copied() else { break };
            world.take(step, location);
        }
        let owner = world.master.settled();
        let [master, site] = [world.master.drives(), world.site.drives()];
        let right = match owner {
            Some(Side::Edge) => master.is_none() && site.is_some() && site == world.used,
            Some(Side::Master) => site.is_none() && master.is_some() && master == world.used,
            None => false,
        };
        right && world.quiet()
    }
}

impl Model for Location {
    type State = World;
    type Step = Step;
    fn begin(&self) -> World {
        World::new(self)
    }
    fn steps(&self, state: &World) -> Vec<(Step, World)> {
        let steps = state.under_way(self).into_iter().chain(state.faults(self));
        let after = |step| {
            let mut world = state.clone();
            world.take(step, self);
            (step, world)
        };
        steps.map(after).collect()
    }
    fn broken(&self, state: &World) -> Option<&'static str> {
        let master = state.master.drives().or(state.late[0]);
        let site = state.site.drives().or(state.late[1]);
        if site.is_some() && (site == master || site == state.former) {
            return Some("two with one token");
        }
        if site.is_some() && master.max(state.former) > site && !state.spoken {
            return Some("an edge that is in charge is refused");
        }
        if site.is_some() && master.is_some() && !state.parted {
            return Some("two in charge, and nothing had failed");
        }
        // An edge that has just agreed to it may still act by what it went by before.
        let agreed = state.site.record().epoch == state.log.epoch;
        let strict = state.leased() && agreed && !state.spoken;
        if site.is_some() && master.or(state.former).is_some() && strict {
            return Some(DOUBLE);
        }
        if !state.link.up && !state.link.master_believes && state.ignores_refusal(self) {
            return Some("a master that is refused goes on");
        }
        (!state.heals(self)).then_some("they do not come to agree")
    }
}
