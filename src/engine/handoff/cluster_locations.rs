//! The leader's view of all locations: a [`ClusterSide`] for each, with its edge connection, timers and
//! guard requests. [`ClusterLocations::poll`] returns the actions to perform.
//!
//! # Invariants
//!
//! * Assignment records are submitted one at a time. Each names its leadership and the record it replaces.
//! * The node resigns when it sees an assignment from a newer leadership, and then stops all modules.
//! * A location has at most one connection, and an older edge instance cannot displace a newer one.
//! * Neither the restore window nor an operator moves a location to an edge that reports a lack of its code.

use std::collections::{BTreeMap, VecDeque};

use super::cluster_side::{ClusterInput, ClusterOutput, ClusterRecord, ClusterRules, ClusterSide};
use super::message::{HandoffMessage, LinkId};
use super::negotiation::Verdict;
use super::profile::Profile;
use super::readiness::{RESTORE_WAIT_NS, Readiness};
use super::report::{Commit, EdgeReport};
use super::token::{Epoch, Side, Token};
use super::watch::{BEAT_NS, RETRY_NS, SILENCE_NS};
use quorate_base::frame::controls::Who;
use quorate_base::frame::locations::{
    AssignmentRecord, Body, Kept, LocationRecord, Ordered, Record, RecordId,
};
use quorate_base::types::{Leadership, Nanos, Sequence};

/// The interval at which a record is resubmitted until it appears in the log.
const LOG_AGAIN_NS: u64 = 50 * Nanos::MILLISECOND;

/// How long a replaced leader may still run modules: the time to notice, plus a second to stop them.
pub const FORMER_NS: u64 = 3 * Nanos::SECOND;

/// How long the cluster waits for its edges after a cold start: enough for two connection attempts.
const BOOT_NS: u64 = 2 * RETRY_NS;

/// An action for the host. A *place* is a location's index in the replicated table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LocationsOutput {
    /// Append this record to the log. It is repeated until [`ClusterLocations::see`] reports the result.
    Log(Box<Record>),
    /// Send this message to the edge on that connection.
    Say(LinkId, HandoffMessage),
    /// Close that connection.
    Close(LinkId),
    /// Run the modules of that place with this token, or stop them. Then call [`ClusterLocations::drives`].
    Drive(usize, Option<Token>),
    /// Ask every guard of that place to fence an edge that has been silent for this many nanoseconds.
    /// Call [`ClusterLocations::spoke`] for each guard that agrees.
    AskGuards(usize, Epoch, u64),
    /// Report which side gets that place now that its edge has connected, and why.
    Decided(usize, Verdict),
}

/// An operator's request for a location.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LocationRequest {
    /// Give the location to that side.
    Give(Side),
    /// Give it to the cluster at once although its edge is disconnected, and void the edge's token.
    Void,
    /// Acknowledge the incidents, in which both sides owned the location.
    Seen,
}

/// The live status of a location on the leader, which is not in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LiveStatus {
    /// The token with which the cluster runs the modules.
    pub token: Option<Token>,
    /// Its edge is connected.
    pub linked: bool,
    /// The cluster has just started and is waiting for the edge.
    pub loads: bool,
    /// The owner, if both sides agree on it.
    pub settled: Option<Side>,
    /// The time since this leader last heard from the edge.
    pub silent_ns: u64,
}

/// The ownership state machines of all locations.
#[derive(Debug, Default)]
pub struct ClusterLocations {
    /// The current leadership. `None` if this node is not the leader or has not yet loaded the table.
    incarnation: Option<u64>,
    places: BTreeMap<usize, Place>,
    links: BTreeMap<LinkId, usize>,
    /// The token of each place whose modules are running. It outlives a leadership.
    running: BTreeMap<usize, Token>,
    /// Places with a record for the log, which takes one at a time.
    waiting: VecDeque<usize>,
    logging: Option<PendingRecord>,
    /// The commits that this node has checked out.
    checkouts: Vec<Commit>,
    out: VecDeque<LocationsOutput>,
}

#[derive(Debug)]
struct PendingRecord {
    place: usize,
    record: Box<Record>,
    again: Nanos,
}

#[derive(Debug)]
struct Place {
    id: RecordId,
    /// The log entry of the current assignment record.
    assigned: Sequence,
    cluster_side: ClusterSide,
    timeout_ns: u64,
    guards: usize,
    /// The record that is waiting for the log.
    wanted: Option<ClusterRecord>,
    by: Who,
    link: Option<LinkId>,
    /// The instance of the edge that was accepted last.
    life: u64,
    /// When the edge was last heard. Initially, when this leader loaded the location.
    last_received: Nanos,
    /// The timestamp of the edge's last heartbeat on this connection, by the edge's clock.
    heartbeat_sent_at: u64,
    silent: bool,
    beat_at: Nanos,
    /// The time by which former leaders have stopped their modules.
    clear_at: Nanos,
    /// The end of the wait for the edge after a cold start.
    loaded_at: Nanos,
    asks: Option<Asks>,
    commit: Commit,
    readiness: Readiness,
    is_window_open: bool,
    /// An operator's `restore` waits for the edge's code until this time.
    restore: Option<(Nanos, Who)>,
}

/// A pending request for the guards to fence the edge.
#[derive(Clone, Copy, Debug)]
struct Asks {
    epoch: Epoch,
    /// A bit for each guard that has agreed.
    spoke: u64,
    at: Nanos,
}

impl From<&AssignmentRecord> for ClusterRecord {
    fn from(record: &AssignmentRecord) -> Self {
        let owner = match record.owner {
            1 => Some(Side::Edge),
            2 => Some(Side::Master),
            _ => None,
        };
        let [epoch, offered] = [record.epoch, record.offered].map(|epoch| Epoch(epoch.get()));
        let (alone, incidents) = (record.alone == 1, record.incidents.get());
        let profile = Profile::numbered(record.profile.get());
        Self { epoch, owner, alone, offered, incidents, profile }
    }
}

impl From<ClusterRecord> for AssignmentRecord {
    fn from(record: ClusterRecord) -> Self {
        let owner = match record.owner {
            None => 0,
            Some(Side::Edge) => 1,
            Some(Side::Master) => 2,
        };
        let (epoch, offered) = (record.epoch.0.into(), record.offered.0.into());
        let (alone, incidents) = (record.alone.into(), record.incidents.into());
        Self { epoch, offered, owner, alone, profile: record.profile.number().into(), incidents }
    }
}

impl Place {
    fn new(now: Nanos, location: &LocationRecord, kept: &Kept, term: u64, boots: bool) -> Self {
        let record = ClusterRecord::from(&kept.assigned.record);
        // Do not wait for the edge of a location that has never been assigned.
        let loads = boots && kept.assigned.order != 0;
        let mut place = Self {
            id: kept.record.head().id,
            assigned: kept.assigned.sequence,
            cluster_side: ClusterSide::new(rules(location), term, record, loads),
            timeout_ns: 0,
            guards: 0,
            wanted: None,
            by: Who::default(),
            link: None,
            life: 0,
            last_received: now,
            heartbeat_sent_at: 0,
            silent: false,
            beat_at: now,
            clear_at: now.plus(FORMER_NS),
            loaded_at: now.plus(BOOT_NS),
            asks: None,
            commit: Commit::default(),
            readiness: Readiness::default(),
            is_window_open: false,
            restore: None,
        };
        if kept.assigned.sequence == kept.sequence {
            place.cluster_side.handle(ClusterInput::Cleared); // a new location has no former owner
        }
        place.edited(location);
        place
    }

    fn edited(&mut self, location: &LocationRecord) {
        self.timeout_ns = u64::from(location.timeout.get()) * Nanos::MILLISECOND;
        self.guards = location.guards().count();
        self.commit = location.commit;
        self.cluster_side.handle(ClusterInput::Ruled(rules(location)));
        self.cluster_side.handle(ClusterInput::Pinned(location.held == 1));
    }

    fn is_ready(&self) -> bool {
        self.link.is_some() && self.readiness.is_ready(&self.commit)
    }

    /// Passes the restore window and a waiting `restore` on, unless they would stop working modules for
    /// an edge that cannot start its own.
    fn allow_restore(&mut self, now: Nanos) {
        let is_allowed = self.is_ready() || !self.cluster_side.holds();
        self.cluster_side.handle(ClusterInput::Window(self.is_window_open && is_allowed));
        if let Some((until, by)) = self.restore.take_if(|_| is_allowed)
            && now < until
        {
            self.by = by;
            self.cluster_side.handle(ClusterInput::Wanted(Side::Edge));
        }
    }

    /// Whether the cluster should take over, because the edge's modules cannot start.
    fn is_stalled(&self, now: Nanos) -> bool {
        self.cluster_side.settled() == Some(Side::Edge)
            && self.cluster_side.may_fail_over()
            && !self.is_ready()
            && self.readiness.is_stalled(now, self.timeout_ns)
    }

    /// How long the edge must be silent before the cluster takes over.
    fn silence_ns(&self) -> u64 {
        self.timeout_ns.max(self.cluster_side.record().profile.silence_ns())
    }

    /// When former leaders will have stopped their modules, if this leader still waits for that.
    fn clear_at(&self) -> Nanos {
        if self.cluster_side.waits_for_former() { self.clear_at } else { Nanos(u64::MAX) }
    }

    fn loaded_at(&self) -> Nanos {
        if self.cluster_side.loads() { self.loaded_at } else { Nanos(u64::MAX) }
    }

    /// When the next timer expires.
    fn deadline(&self) -> Nanos {
        let asks = self.asks.map_or(Nanos(u64::MAX), |asks| asks.at);
        let edge = match self.link {
            Some(_) => self.beat_at.min(self.last_received.plus(SILENCE_NS)).min(self.clear_at()),
            None if self.silent => Nanos(u64::MAX),
            None => self.last_received.plus(self.silence_ns()),
        };
        edge.min(asks).min(self.loaded_at())
    }
}

fn rules(location: &LocationRecord) -> ClusterRules {
    let neither = if location.neither == 1 { Side::Master } else { Side::Edge };
    let profile = Profile::of(location.profile, location.timeout.get());
    ClusterRules { failover: location.failover == 1, neither, profile }
}

impl ClusterLocations {
    /// Starts a leadership, once the earlier log has been applied. Call [`ClusterLocations::see_all`] next.
    pub fn lead(&mut self, leadership: Leadership) {
        self.resign();
        let Leadership { generation, term } = leadership;
        self.incarnation = Some(u64::from(generation.counter) << 32 | u64::from(term.0));
    }

    /// Ends the leadership: stops all modules and closes every connection.
    pub fn resign(&mut self) {
        self.incarnation = None;
        (self.logging, self.waiting) = (None, VecDeque::new());
        self.out.clear();
        while let Some((place, _)) = self.places.first_key_value() {
            self.leave(*place);
        }
    }

    /// Whether this node is the leader and has loaded the locations.
    #[must_use]
    pub const fn leads(&self) -> bool {
        self.incarnation.is_some()
    }

    /// Loads the whole table at the start of a leadership. `boots` means that the cluster has just
    /// started, so it waits for each edge and prefers it as the owner.
    pub fn see_all<'a>(
        &mut self,
        now: Nanos,
        table: impl Iterator<Item = (usize, &'a Kept)>,
        boots: bool,
    ) {
        table.for_each(|(number, kept)| self.take(now, number, kept, boots));
    }

    /// Handles a change at place `number` of the replicated table.
    pub fn see(&mut self, now: Nanos, number: usize, kept: &Kept) {
        self.take(now, number, kept, false);
    }

    fn take(&mut self, now: Nanos, number: usize, kept: &Kept, boots: bool) {
        let Some(term) = self.incarnation else { return };
        let id = kept.record.head().id;
        let Some(Body::Location(location)) = kept.record.body() else {
            self.leave(number);
            return;
        };
        let assigned = &kept.assigned;
        if assigned.order > term {
            // A newer leader wrote this assignment.
            self.resign();
            return;
        }
        let is_own = self.logging.as_ref().is_some_and(|logging| {
            let after = logging.record.head().after.get();
            logging.place == number && assigned.order == term && assigned.sequence.0 > after
        });
        match self.places.get_mut(&number) {
            Some(place) if place.id == id && place.assigned == assigned.sequence => {}
            Some(place) if place.id == id && is_own => {
                place.assigned = assigned.sequence;
                let record = ClusterRecord::from(&assigned.record);
                let before = place.cluster_side.record();
                if (before.owner, before.alone) != (record.owner, record.alone) {
                    place.by = Who::default(); // the operator's request is complete
                }
                place.cluster_side.handle(ClusterInput::Logged(record));
                self.logging = None;
            }
            // The location is new, or this leader did not request its assignment.
            _ => {
                self.leave(number);
                let mut place = Place::new(now, location, kept, term, boots);
                place.cluster_side.handle(ClusterInput::Drives(self.running.get(&number).copied()));
                self.places.insert(number, place);
            }
        }
        if let Some(place) = self.places.get_mut(&number) {
            place.edited(location);
        }
        self.go_on(now, number);
    }

    /// Handles an authenticated connection from edge instance `life`; later instances are higher.
    /// Returns false if the location is unknown or this node is not the leader.
    pub fn connected(&mut self, now: Nanos, id: &RecordId, link: LinkId, life: u64) -> bool {
        let found = self.places.iter_mut().find(|(_, place)| place.id == *id);
        let Some((number, place)) = found else { return false };
        let number = *number;
        if life < place.life && place.link.is_some() {
            self.replace(link);
            return true;
        }
        let before = (place.link.replace(link), core::mem::replace(&mut place.life, life));
        (place.last_received, place.beat_at, place.heartbeat_sent_at) = (now, now, 0);
        place.readiness.disconnected();
        self.links.insert(link, number);
        if let (Some(old), old_life) = before {
            self.links.remove(&old);
            if old_life < life {
                self.replace(old);
            } else {
                self.out.push_back(LocationsOutput::Close(old));
            }
        }
        self.handle_input(now, number, ClusterInput::Broken);
        true
    }

    /// Tells an edge that a newer instance has replaced it, and closes its connection.
    fn replace(&mut self, link: LinkId) {
        self.out.push_back(LocationsOutput::Say(link, HandoffMessage::Replaced));
        self.out.push_back(LocationsOutput::Close(link));
    }

    /// Handles a message from an edge.
    pub fn hear(&mut self, now: Nanos, link: LinkId, word: HandoffMessage) {
        let Some(number) = self.links.get(&link).copied() else { return };
        if let Some(place) = self.places.get_mut(&number) {
            place.last_received = now;
        }
        match word {
            HandoffMessage::Beat(heartbeat_sent_at) => {
                if let Some(place) = self.places.get_mut(&number) {
                    place.heartbeat_sent_at = heartbeat_sent_at;
                }
            }
            HandoffMessage::Greet(hello) => {
                if let Some(place) = self.places.get_mut(&number) {
                    (place.silent, place.asks) = (false, None);
                }
                self.handle_input(now, number, ClusterInput::Greeted(hello));
            }
            HandoffMessage::Agree(epoch) => {
                self.handle_input(now, number, ClusterInput::Agreed(epoch));
            }
            HandoffMessage::Facts(_) | HandoffMessage::Offer(_) | HandoffMessage::Replaced => {
                self.out.push_back(LocationsOutput::Close(link));
                self.broken(now, link);
            }
        }
    }

    /// The edge on this connection has been invited to report, so it is not ready until it has.
    pub fn expect_reports(&mut self, link: LinkId) {
        if let Some(place) = self.links.get(&link).and_then(|number| self.places.get_mut(number)) {
            place.readiness.is_invited = true;
        }
    }

    /// Handles an edge's report.
    pub fn hear_report(&mut self, now: Nanos, link: LinkId, report: EdgeReport) {
        if let Some(&number) = self.links.get(&link)
            && let Some(place) = self.places.get_mut(&number)
        {
            place.readiness.hear(now, report);
            self.go_on(now, number);
        }
    }

    /// Sets the commits from which this node could start modules.
    pub fn checked_out(&mut self, commits: Vec<Commit>) {
        self.checkouts = commits;
    }

    /// The connection to the edge of a place.
    #[must_use]
    pub fn link(&self, number: usize) -> Option<LinkId> {
        self.places.get(&number)?.link
    }

    /// The last report on that connection.
    #[must_use]
    pub fn report(&self, number: usize) -> Option<&EdgeReport> {
        self.places.get(&number)?.readiness.report.as_ref()
    }

    /// Whether the edge of a place is connected, and has the recorded commit, needs none or cannot report.
    #[must_use]
    pub fn is_ready(&self, number: usize) -> bool {
        self.places.get(&number).is_some_and(Place::is_ready)
    }

    /// Handles the loss of a connection.
    pub fn broken(&mut self, now: Nanos, link: LinkId) {
        if let Some(number) = self.links.remove(&link) {
            if let Some(place) = self.places.get_mut(&number) {
                place.link = None;
                place.readiness.disconnected();
            }
            self.handle_input(now, number, ClusterInput::Broken);
        }
    }

    /// The modules of a place run with this token, or have all stopped.
    pub fn drives(&mut self, now: Nanos, number: usize, token: Option<Token>) {
        match token {
            Some(token) => self.running.insert(number, token),
            None => self.running.remove(&number),
        };
        self.handle_input(now, number, ClusterInput::Drives(token));
    }

    /// Reports that a guard rejected the cluster's `token` because it has seen a higher one.
    pub fn refused(&mut self, now: Nanos, number: usize, token: Token, seen: Token) {
        self.handle_input(now, number, ClusterInput::Refused(token, seen.epoch));
    }

    /// Reports that the guard with index `guard` now rejects tokens below `epoch`.
    pub fn spoke(&mut self, now: Nanos, number: usize, guard: usize, epoch: Epoch) {
        let Some(place) = self.places.get_mut(&number) else { return };
        let all = place.guards;
        let Some(asks) = place.asks.as_mut().filter(|asks| asks.epoch == epoch) else { return };
        if guard < all {
            asks.spoke |= 1 << guard;
        }
        if asks.spoke.count_ones() as usize == all {
            place.asks = None;
            self.handle_input(now, number, ClusterInput::Spoken(epoch));
        }
    }

    /// Reports that the restore window of a place opened or closed.
    pub fn window(&mut self, now: Nanos, number: usize, open: bool) {
        if let Some(place) = self.places.get_mut(&number) {
            place.is_window_open = open;
            self.go_on(now, number);
        }
    }

    /// Handles an operator's request for a location.
    ///
    /// # Errors
    /// The reason why the request cannot be carried out.
    pub fn want(
        &mut self,
        now: Nanos,
        id: &RecordId,
        request: LocationRequest,
        by: Who,
    ) -> Result<(), &'static str> {
        if !self.leads() {
            return Err("this node does not lead, or has not yet loaded the locations");
        }
        let found = self.places.iter_mut().find(|(_, place)| place.id == *id);
        let (number, place) = found.ok_or("no such location")?;
        let number = *number;
        let input = match (request, place.link) {
            (LocationRequest::Give(Side::Edge), None) => return Err("its edge is not connected"),
            (LocationRequest::Void, Some(_)) => {
                return Err("its edge is connected; use `take-over` without --void");
            }
            (LocationRequest::Give(Side::Edge), Some(_)) => {
                place.restore = Some((now.plus(RESTORE_WAIT_NS), by));
                self.go_on(now, number);
                return Ok(());
            }
            (LocationRequest::Give(Side::Master), _) => ClusterInput::Wanted(Side::Master),
            (LocationRequest::Void, None) => ClusterInput::Forced,
            (LocationRequest::Seen, _) => ClusterInput::Seen,
        };
        place.restore.take_if(|_| request != LocationRequest::Seen);
        place.by = by;
        self.handle_input(now, number, input);
        Ok(())
    }

    /// The live status of a location.
    #[must_use]
    pub fn sight(&self, now: Nanos, id: &RecordId) -> Option<LiveStatus> {
        let place = self.places.values().find(|place| place.id == *id)?;
        Some(LiveStatus {
            token: place.cluster_side.drives(),
            linked: place.link.is_some(),
            loads: place.cluster_side.loads(),
            settled: place.cluster_side.settled(),
            silent_ns: now.since(place.last_received),
        })
    }

    /// The current leadership, while this node leads.
    #[must_use]
    pub const fn incarnation(&self) -> Option<u64> {
        self.incarnation
    }

    /// Edges that are connected, with their locations.
    pub fn linked(&self) -> impl Iterator<Item = (LinkId, RecordId)> + '_ {
        self.places.values().filter_map(|place| Some((place.link?, place.id)))
    }

    /// Locations whose modules run here, each with its token.
    pub fn driven(&self) -> impl Iterator<Item = (RecordId, Token)> + '_ {
        self.running.iter().filter_map(|(place, token)| Some((self.places.get(place)?.id, *token)))
    }

    /// When [`ClusterLocations::tick`] has something to do.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let logging = self.logging.as_ref().map_or(Nanos(u64::MAX), |logging| logging.again);
        self.places.values().map(Place::deadline).fold(logging, Nanos::min)
    }

    /// Handles expired timers.
    pub fn tick(&mut self, now: Nanos) {
        if self.deadline() > now {
            return;
        }
        if let Some(logging) = self.logging.as_mut().filter(|logging| now >= logging.again) {
            logging.again = now.plus(LOG_AGAIN_NS);
            self.out.push_back(LocationsOutput::Log(logging.record.clone()));
        }
        let due = self.places.iter().filter(|(_, place)| place.deadline() <= now);
        let due: Vec<usize> = due.map(|(number, _)| *number).collect();
        for number in due {
            self.look(now, number);
        }
    }

    fn look(&mut self, now: Nanos, number: usize) {
        // Each heartbeat leads here, so this needs no timer.
        if let Some(place) = self.places.get_mut(&number)
            && place.is_stalled(now)
            && self.checkouts.contains(&place.commit)
        {
            place.by = Who::new(b"the leader (edge lacks code)");
            self.handle_input(now, number, ClusterInput::Wanted(Side::Master));
        }
        if self.places.get(&number).is_some_and(|place| now >= place.clear_at()) {
            self.handle_input(now, number, ClusterInput::Cleared);
        }
        if self.places.get(&number).is_some_and(|place| now >= place.loaded_at()) {
            self.handle_input(now, number, ClusterInput::Loaded);
        }
        let Some(place) = self.places.get_mut(&number) else { return };
        if let Some(asks) = place.asks.as_mut().filter(|asks| now >= asks.at) {
            asks.at = now.plus(RETRY_NS);
            let ask = LocationsOutput::AskGuards(number, asks.epoch, place.timeout_ns);
            self.out.push_back(ask);
        }
        let quiet = now.since(place.last_received);
        match place.link {
            Some(link) if quiet >= SILENCE_NS => {
                self.out.push_back(LocationsOutput::Close(link));
                self.broken(now, link);
            }
            Some(link) if now >= place.beat_at => {
                place.beat_at = now.plus(BEAT_NS);
                self.out.push_back(LocationsOutput::Say(
                    link,
                    HandoffMessage::Beat(place.heartbeat_sent_at),
                ));
            }
            None if !place.silent && quiet >= place.silence_ns() => {
                place.silent = true;
                self.handle_input(now, number, ClusterInput::Silent);
            }
            _ => {}
        }
    }

    /// The next action for the host, if any.
    pub fn poll(&mut self) -> Option<LocationsOutput> {
        self.out.pop_front()
    }

    fn handle_input(&mut self, now: Nanos, number: usize, input: ClusterInput) {
        if let Some(place) = self.places.get_mut(&number) {
            place.cluster_side.handle(input);
            self.go_on(now, number);
        }
    }

    /// Drains the outputs of a place's state machine.
    fn go_on(&mut self, now: Nanos, number: usize) {
        let Some(place) = self.places.get_mut(&number) else { return };
        place.allow_restore(now);
        while let Some(output) = place.cluster_side.poll() {
            match output {
                ClusterOutput::Log(record) => {
                    place.wanted = Some(record);
                    self.waiting.push_back(number);
                }
                ClusterOutput::Decided(facts, verdict) => {
                    let say = place
                        .link
                        .map(|link| LocationsOutput::Say(link, HandoffMessage::Facts(facts)));
                    self.out.extend(say);
                    self.out.push_back(LocationsOutput::Decided(number, verdict));
                }
                ClusterOutput::Offer(next) => {
                    let say = place
                        .link
                        .map(|link| LocationsOutput::Say(link, HandoffMessage::Offer(next)));
                    self.out.extend(say);
                }
                ClusterOutput::Drive(token) => {
                    self.out.push_back(LocationsOutput::Drive(number, token));
                }
                ClusterOutput::AskGuards(epoch) => {
                    place.asks = (place.guards > 0).then_some(Asks { epoch, spoke: 0, at: now });
                }
            }
        }
        self.log_next(now);
    }

    fn log_next(&mut self, now: Nanos) {
        while self.logging.is_none()
            && let Some(number) = self.waiting.pop_front()
        {
            let Some(place) = self.places.get_mut(&number) else { continue };
            let Some(wanted) = place.wanted.take() else { continue };
            let order = self.incarnation.unwrap_or_default();
            let ordered = Ordered { after: place.assigned, order, by: place.by };
            let body = AssignmentRecord::from(wanted);
            let record = Record::new(place.id, ordered, &Body::Assignment(&body));
            let record = record.expect("a master never offers less than what is in force");
            let record = Box::new(record);
            self.out.push_back(LocationsOutput::Log(record.clone()));
            self.logging =
                Some(PendingRecord { place: number, record, again: now.plus(LOG_AGAIN_NS) });
        }
    }

    /// Drops a place: closes its connection and stops its modules.
    fn leave(&mut self, number: usize) {
        let Some(place) = self.places.remove(&number) else { return };
        if let Some(link) = place.link {
            self.links.remove(&link);
            self.out.push_back(LocationsOutput::Close(link));
        }
        // Also cancel any queued order to start its modules.
        self.out.retain(|output| !matches!(output, LocationsOutput::Drive(of, _) if *of == number));
        self.out.push_back(LocationsOutput::Drive(number, None));
        self.logging.take_if(|logging| logging.place == number);
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;
    use crate::{Checkout, CheckoutState};

    #[test]
    fn restore_waits_for_the_recorded_commit_but_not_beyond_its_deadline() {
        for (reported, at, proceeds) in
            [("new", 1, true), ("old", 1, false), ("new", RESTORE_WAIT_NS, false)]
        {
            let location = LocationRecord {
                commit: Commit::new("new").unwrap(),
                ..LocationRecord::new_zeroed()
            };
            let mut kept = Kept::nothing();
            kept.assigned.record.alone = 1;
            let mut place = Place::new(Nanos(0), &location, &kept, 1, false);
            place.link = Some(LinkId(1));
            place.readiness.is_invited = true;
            place.restore = Some((Nanos(RESTORE_WAIT_NS), Who::default()));
            let before = place.cluster_side.clone();
            place.allow_restore(Nanos(0));
            let commit = Commit::new(reported).unwrap();
            let checkout = Checkout { commit, state: CheckoutState::Present, error: String::new() };
            place.readiness.hear(Nanos(at), EdgeReport { checkout, ..EdgeReport::default() });
            place.allow_restore(Nanos(at));
            assert_eq!(place.cluster_side != before, proceeds, "{reported} at {at}");
        }
    }
}
