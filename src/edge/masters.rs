//! All locations of a group, as the node that leads it has them: a [`Master`] for each, the watch over the link to its edge, and
//! the guards that are asked. What is to be done comes out of [`Masters::poll`].

use std::collections::{BTreeMap, VecDeque};

use super::master::{Master, MasterInput, MasterOutput, MasterRecord, MasterRules};
use super::negotiation::Verdict;
use super::profile::Profile;
use super::token::{Epoch, Side, Token};
use super::watch::{BEAT_NS, RETRY_NS, SILENCE_NS};
use super::word::{LinkId, Word};
use crate::frame::controls::Who;
use crate::frame::locations::{
    AssignmentRecord, Body, Kept, LocationRecord, Ordered, Record, RecordId,
};
use crate::types::{Leadership, Nanos, Sequence};

/// What the log has not taken after so long is said again, ns.
const LOG_AGAIN_NS: u64 = 50 * Nanos::MILLISECOND;

/// How long a leader that was replaced may still drive modules, ns: by then it knows, and has given them a second to end.
pub const FORMER_NS: u64 = 3 * Nanos::SECOND;

/// How long a group that has just started waits for its edges before it drives anything of theirs, ns: each tries twice.
const BOOT_NS: u64 = 2 * RETRY_NS;

/// What is to be done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MastersOutput {
    /// Put this into the log. What came of it is seen by [`Masters::see`]; until then it is said again.
    Log(Box<Record>),
    /// Say this to the edge on that link.
    Say(LinkId, Word),
    /// Close that link.
    Close(LinkId),
    /// Let the modules of that place run with this token, or stop them; answer [`Masters::drives`].
    Drive(usize, Option<Token>),
    /// Ask every guard of that place to speak for an edge that it has not heard for so many ns; answer [`Masters::spoke`].
    AskGuards(usize, Epoch, u64),
    /// Who gets that place now that its edge is connected, and why: people are to know.
    Decided(usize, Verdict),
}

/// What an operator wants.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wish {
    /// That side is to have the location.
    Give(Side),
    /// The group is to have it at once, though nobody can ask its edge: what that does is void.
    Void,
    /// What happened while both sides were in charge has been looked into.
    Seen,
}

/// What a leader knows of a location besides what the log says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sight {
    /// With what the group drives it.
    pub token: Option<Token>,
    /// Its edge is connected.
    pub linked: bool,
    /// The group has just started, and waits for that.
    pub loads: bool,
    /// Both sides agree whose it is.
    pub settled: Option<Side>,
    /// For how long nothing has come from its edge, as far as this leader knows, ns.
    pub silent_ns: u64,
}

/// The masters of a group.
#[derive(Debug, Default)]
pub struct Masters {
    /// Which leadership this is. None: this node does not lead, or does not know yet what the log says.
    incarnation: Option<u64>,
    places: BTreeMap<usize, Place>,
    links: BTreeMap<LinkId, usize>,
    /// With what the modules of places run, whoever told them to.
    running: BTreeMap<usize, Token>,
    /// Places with something for the log, which takes one change at a time.
    waiting: VecDeque<usize>,
    logging: Option<Logging>,
    out: VecDeque<MastersOutput>,
}

#[derive(Debug)]
struct Logging {
    place: usize,
    record: Box<Record>,
    again: Nanos,
}

#[derive(Debug)]
struct Place {
    id: RecordId,
    /// The entry that says who has it.
    assigned: Sequence,
    master: Master,
    timeout_ns: u64,
    guards: usize,
    /// What is to be in the log, and who wants it.
    wanted: Option<MasterRecord>,
    by: Who,
    link: Option<LinkId>,
    /// The newest life of its edge.
    life: u64,
    /// When something came from it last; before the first time, when this leadership began.
    heard: Nanos,
    /// The last time that it said on this link, by its own clock.
    said: u64,
    silent: bool,
    beat_at: Nanos,
    /// Leaders before this one have stopped what they drove by then.
    clear_at: Nanos,
    /// A group that has just started waits for the edge until then.
    loaded_at: Nanos,
    asks: Option<Asks>,
}

/// The guards are asked.
#[derive(Clone, Copy, Debug)]
struct Asks {
    epoch: Epoch,
    /// Those that have consented, bit by bit.
    spoke: u64,
    at: Nanos,
}

impl From<&AssignmentRecord> for MasterRecord {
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

impl From<MasterRecord> for AssignmentRecord {
    fn from(record: MasterRecord) -> Self {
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
        let record = MasterRecord::from(&kept.assigned.record);
        // No edge is waited for of a location that no leader has ever given to anybody.
        let loads = boots && kept.assigned.order != 0;
        let mut place = Self {
            id: kept.record.head().id,
            assigned: kept.assigned.sequence,
            master: Master::new(rules(location), term, record, loads),
            timeout_ns: 0,
            guards: 0,
            wanted: None,
            by: Who::default(),
            link: None,
            life: 0,
            heard: now,
            said: 0,
            silent: false,
            beat_at: now,
            clear_at: now.plus(FORMER_NS),
            loaded_at: now.plus(BOOT_NS),
            asks: None,
        };
        if kept.assigned.sequence == kept.sequence {
            place.master.handle(MasterInput::Cleared); // it is new: nobody has ever had it
        }
        place.edited(location);
        place
    }

    fn edited(&mut self, location: &LocationRecord) {
        self.timeout_ns = u64::from(location.timeout.get()) * Nanos::MILLISECOND;
        self.guards = location.guards().count();
        self.master.handle(MasterInput::Ruled(rules(location)));
        self.master.handle(MasterInput::Pinned(location.held == 1));
    }

    /// How long the edge must be silent before the group takes over, ns.
    fn silence_ns(&self) -> u64 {
        self.timeout_ns.max(self.master.record().profile.silence_ns())
    }

    /// When the modules are driven by nobody who led before, if that is still to come.
    fn clear_at(&self) -> Nanos {
        if self.master.waits_for_former() { self.clear_at } else { Nanos(u64::MAX) }
    }

    fn loaded_at(&self) -> Nanos {
        if self.master.loads() { self.loaded_at } else { Nanos(u64::MAX) }
    }

    /// What comes next by itself.
    fn deadline(&self) -> Nanos {
        let asks = self.asks.map_or(Nanos(u64::MAX), |asks| asks.at);
        let edge = match self.link {
            Some(_) => self.beat_at.min(self.heard.plus(SILENCE_NS)).min(self.clear_at()),
            None if self.silent => Nanos(u64::MAX),
            None => self.heard.plus(self.silence_ns()),
        };
        edge.min(asks).min(self.loaded_at())
    }
}

fn rules(location: &LocationRecord) -> MasterRules {
    let neither = if location.neither == 1 { Side::Master } else { Side::Edge };
    let profile = Profile::of(location.profile, location.timeout.get());
    MasterRules { failover: location.failover == 1, neither, profile }
}

impl Masters {
    /// This node leads, and everything that the log said before is known here: [`Masters::see_all`] is told all of it next.
    pub fn lead(&mut self, leadership: Leadership) {
        self.resign();
        let Leadership { generation, term } = leadership;
        self.incarnation = Some(u64::from(generation.counter) << 32 | u64::from(term.0));
    }

    /// This node leads no more: it stops what it drives, and closes every link.
    pub fn resign(&mut self) {
        self.incarnation = None;
        (self.logging, self.waiting) = (None, VecDeque::new());
        self.out.clear();
        while let Some((place, _)) = self.places.first_key_value() {
            self.leave(*place);
        }
    }

    /// Whether it decides anything.
    #[must_use]
    pub const fn leads(&self) -> bool {
        self.incarnation.is_some()
    }

    /// The whole table, when this node begins to lead. `boots`: the group has just started, so an edge that connects soon gets
    /// its location, whoever had it.
    pub fn see_all<'a>(
        &mut self,
        now: Nanos,
        table: impl Iterator<Item = (usize, &'a Kept)>,
        boots: bool,
    ) {
        table.for_each(|(number, kept)| self.take(now, number, kept, boots));
    }

    /// What is at a place of the group's table now.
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
            // Another node leads.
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
                let record = MasterRecord::from(&assigned.record);
                let before = place.master.record();
                if (before.owner, before.alone) != (record.owner, record.alone) {
                    place.by = Who::default(); // that is done
                }
                place.master.handle(MasterInput::Logged(record));
                self.logging = None;
            }
            // It is new, or another one.
            _ => {
                self.leave(number);
                let mut place = Place::new(now, location, kept, term, boots);
                place.master.handle(MasterInput::Drives(self.running.get(&number).copied()));
                self.places.insert(number, place);
            }
        }
        if let Some(place) = self.places.get_mut(&number) {
            place.edited(location);
        }
        self.go_on(now, number);
    }

    /// An edge has proven to be the one of that location, in this life: a later one is higher. False: this node has no such
    /// location, or does not lead.
    pub fn connected(&mut self, now: Nanos, id: &RecordId, link: LinkId, life: u64) -> bool {
        let found = self.places.iter_mut().find(|(_, place)| place.id == *id);
        let Some((number, place)) = found else { return false };
        let number = *number;
        if life < place.life && place.link.is_some() {
            self.replace(link);
            return true;
        }
        let before = (place.link.replace(link), core::mem::replace(&mut place.life, life));
        (place.heard, place.beat_at, place.said) = (now, now, 0);
        self.links.insert(link, number);
        if let (Some(old), old_life) = before {
            self.links.remove(&old);
            if old_life < life {
                self.replace(old);
            } else {
                self.out.push_back(MastersOutput::Close(old));
            }
        }
        self.tell(now, number, MasterInput::Broken);
        true
    }

    /// That edge is another one's predecessor, or its copy.
    fn replace(&mut self, link: LinkId) {
        self.out.push_back(MastersOutput::Say(link, Word::Replaced));
        self.out.push_back(MastersOutput::Close(link));
    }

    /// An edge says something.
    pub fn hear(&mut self, now: Nanos, link: LinkId, word: Word) {
        let Some(number) = self.links.get(&link).copied() else { return };
        if let Some(place) = self.places.get_mut(&number) {
            place.heard = now;
        }
        match word {
            Word::Beat(said) => {
                if let Some(place) = self.places.get_mut(&number) {
                    place.said = said;
                }
            }
            Word::Greet(hello) => {
                if let Some(place) = self.places.get_mut(&number) {
                    (place.silent, place.asks) = (false, None);
                }
                self.tell(now, number, MasterInput::Greeted(hello));
            }
            Word::Agree(epoch) => self.tell(now, number, MasterInput::Agreed(epoch)),
            Word::Facts(_) | Word::Offer(_) | Word::Replaced => {
                self.out.push_back(MastersOutput::Close(link));
                self.broken(now, link);
            }
        }
    }

    /// That link is no more.
    pub fn broken(&mut self, now: Nanos, link: LinkId) {
        if let Some(number) = self.links.remove(&link) {
            if let Some(place) = self.places.get_mut(&number) {
                place.link = None;
            }
            self.tell(now, number, MasterInput::Broken);
        }
    }

    /// The modules of a place run with this token, or have all stopped.
    pub fn drives(&mut self, now: Nanos, number: usize, token: Option<Token>) {
        match token {
            Some(token) => self.running.insert(number, token),
            None => self.running.remove(&number),
        };
        self.tell(now, number, MasterInput::Drives(token));
    }

    /// A guard refuses this token of the group's: it has seen a higher one.
    pub fn refused(&mut self, now: Nanos, number: usize, token: Token, seen: Token) {
        self.tell(now, number, MasterInput::Refused(token, seen.epoch));
    }

    /// The guard with this number consents: it takes nothing below that assignment from now on.
    pub fn spoke(&mut self, now: Nanos, number: usize, guard: usize, epoch: Epoch) {
        let Some(place) = self.places.get_mut(&number) else { return };
        let all = place.guards;
        let Some(asks) = place.asks.as_mut().filter(|asks| asks.epoch == epoch) else { return };
        if guard < all {
            asks.spoke |= 1 << guard;
        }
        if asks.spoke.count_ones() as usize == all {
            place.asks = None;
            self.tell(now, number, MasterInput::Spoken(epoch));
        }
    }

    /// The time in which the edge gets its location back begins or ends.
    pub fn window(&mut self, now: Nanos, number: usize, open: bool) {
        self.tell(now, number, MasterInput::Window(open));
    }

    /// An operator wants something of a location.
    ///
    /// # Errors
    /// Why that cannot be.
    pub fn want(
        &mut self,
        now: Nanos,
        id: &RecordId,
        wish: Wish,
        by: Who,
    ) -> Result<(), &'static str> {
        if !self.leads() {
            return Err("this node does not lead, or has not yet loaded the locations");
        }
        let found = self.places.iter_mut().find(|(_, place)| place.id == *id);
        let (number, place) = found.ok_or("no such location")?;
        let number = *number;
        let input = match (wish, place.link) {
            (Wish::Give(Side::Edge), None) => return Err("its edge is not connected"),
            (Wish::Void, Some(_)) => {
                return Err("its edge is connected; use `take-over` without --void");
            }
            (Wish::Give(side), _) => MasterInput::Wanted(side),
            (Wish::Void, None) => MasterInput::Forced,
            (Wish::Seen, _) => MasterInput::Seen,
        };
        place.by = by;
        self.tell(now, number, input);
        Ok(())
    }

    /// What this leader knows of a location.
    #[must_use]
    pub fn sight(&self, now: Nanos, id: &RecordId) -> Option<Sight> {
        let place = self.places.values().find(|place| place.id == *id)?;
        Some(Sight {
            token: place.master.drives(),
            linked: place.link.is_some(),
            loads: place.master.loads(),
            settled: place.master.settled(),
            silent_ns: now.since(place.heard),
        })
    }

    /// Which leadership this is, while it decides anything.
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

    /// When [`Masters::tick`] has something to do.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let logging = self.logging.as_ref().map_or(Nanos(u64::MAX), |logging| logging.again);
        self.places.values().map(Place::deadline).fold(logging, Nanos::min)
    }

    /// Time passes.
    pub fn tick(&mut self, now: Nanos) {
        if self.deadline() > now {
            return;
        }
        if let Some(logging) = self.logging.as_mut().filter(|logging| now >= logging.again) {
            logging.again = now.plus(LOG_AGAIN_NS);
            self.out.push_back(MastersOutput::Log(logging.record.clone()));
        }
        let due = self.places.iter().filter(|(_, place)| place.deadline() <= now);
        let due: Vec<usize> = due.map(|(number, _)| *number).collect();
        for number in due {
            self.look(now, number);
        }
    }

    fn look(&mut self, now: Nanos, number: usize) {
        if self.places.get(&number).is_some_and(|place| now >= place.clear_at()) {
            self.tell(now, number, MasterInput::Cleared);
        }
        if self.places.get(&number).is_some_and(|place| now >= place.loaded_at()) {
            self.tell(now, number, MasterInput::Loaded);
        }
        let Some(place) = self.places.get_mut(&number) else { return };
        if let Some(asks) = place.asks.as_mut().filter(|asks| now >= asks.at) {
            asks.at = now.plus(RETRY_NS);
            let ask = MastersOutput::AskGuards(number, asks.epoch, place.timeout_ns);
            self.out.push_back(ask);
        }
        let quiet = now.since(place.heard);
        match place.link {
            Some(link) if quiet >= SILENCE_NS => {
                self.out.push_back(MastersOutput::Close(link));
                self.broken(now, link);
            }
            Some(link) if now >= place.beat_at => {
                place.beat_at = now.plus(BEAT_NS);
                self.out.push_back(MastersOutput::Say(link, Word::Beat(place.said)));
            }
            None if !place.silent && quiet >= place.silence_ns() => {
                place.silent = true;
                self.tell(now, number, MasterInput::Silent);
            }
            _ => {}
        }
    }

    /// What is to be done now; None: nothing, until something happens.
    pub fn poll(&mut self) -> Option<MastersOutput> {
        self.out.pop_front()
    }

    fn tell(&mut self, now: Nanos, number: usize, input: MasterInput) {
        if let Some(place) = self.places.get_mut(&number) {
            place.master.handle(input);
            self.go_on(now, number);
        }
    }

    /// Takes what the master of a place wants.
    fn go_on(&mut self, now: Nanos, number: usize) {
        let Some(place) = self.places.get_mut(&number) else { return };
        while let Some(output) = place.master.poll() {
            match output {
                MasterOutput::Log(record) => {
                    place.wanted = Some(record);
                    self.waiting.push_back(number);
                }
                MasterOutput::Decided(facts, verdict) => {
                    let say = place.link.map(|link| MastersOutput::Say(link, Word::Facts(facts)));
                    self.out.extend(say);
                    self.out.push_back(MastersOutput::Decided(number, verdict));
                }
                MasterOutput::Offer(next) => {
                    let say = place.link.map(|link| MastersOutput::Say(link, Word::Offer(next)));
                    self.out.extend(say);
                }
                MasterOutput::Drive(token) => {
                    self.out.push_back(MastersOutput::Drive(number, token));
                }
                MasterOutput::AskGuards(epoch) => {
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
            self.out.push_back(MastersOutput::Log(record.clone()));
            self.logging = Some(Logging { place: number, record, again: now.plus(LOG_AGAIN_NS) });
        }
    }

    /// That place is not this node's to decide about any more.
    fn leave(&mut self, number: usize) {
        let Some(place) = self.places.remove(&number) else { return };
        if let Some(link) = place.link {
            self.links.remove(&link);
            self.out.push_back(MastersOutput::Close(link));
        }
        // Nor does anybody begin to drive it now that was to.
        self.out.retain(|output| !matches!(output, MastersOutput::Drive(of, _) if *of == number));
        self.out.push_back(MastersOutput::Drive(number, None));
        self.logging.take_if(|logging| logging.place == number);
    }
}
