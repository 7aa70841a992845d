//! The limits that log entries raise, and the room that a state has for them.
//!
//! # Invariants
//!
//! * Results depend on the limits in force, and never on the room.
//! * A state whose room is [fixed](State::fix_room) does not allocate for a higher limit. It stops
//!   at the entry instead. Any other state grows, so tools can replay a log without knowing the room.
//! * Until a limit is raised, the state hash has no trace of this module. Nor has the image, below
//!   feature level 6.

use std::io::{self, Read, Write};

use super::{Outcome, State, refusal};
use crate::service::hash::Fingerprint;
use crate::service::image::{read_words, require, write_words};
use crate::service::{Capacity, Effects, Service};
use crate::session::SessionLimits;
use quorate_base::frame::capacity::{LIMIT_NAMES, LimitId, PerLimit, SERVICE_LIMITS_MAX};
use quorate_base::frame::versions::ApplyStop;
use quorate_base::limits::{KEYS_DEFAULT, SESSION_NAMES_MAX};
use quorate_base::mutants::Mutant;

#[derive(Clone, Debug)]
pub(super) struct Limits {
    /// The limits before the first entry. Only a node knows that of the command size.
    initial: PerLimit,
    /// The highest value that an entry has given each limit, or 0.
    raised: PerLimit,
    /// The hash of `raised`, or 0 if no limit was raised.
    pub(super) hash: u64,
    command_room: u64,
    is_room_fixed: bool,
    /// By limit: the service has one of the same name.
    is_shadowed: [bool; LimitId::COUNT],
}

/// The field of the session table's limits that `id` names.
fn field(limits: &mut SessionLimits, id: LimitId) -> Option<&mut usize> {
    match id {
        LimitId::SESSIONS => Some(&mut limits.sessions_max),
        LimitId::IN_FLIGHT => Some(&mut limits.in_flight_max),
        LimitId::REPLY_BYTES => Some(&mut limits.reply_bytes_total),
        LimitId::SESSION_REPLY_BYTES => Some(&mut limits.session_reply_bytes),
        _ => None,
    }
}

/// How many limits the image of a feature level has.
fn stored_at(level: u64) -> usize {
    LimitId::all().filter(|id| id.level() <= level).count()
}

impl Limits {
    pub(super) fn new(
        mut sessions: SessionLimits,
        effects: &Effects,
        service: &impl Service,
    ) -> Self {
        let mut initial = PerLimit::default();
        for id in LimitId::all() {
            initial[id.index()] = match id.of_service() {
                Some(index) => service.capacity(index).map_or(0, |capacity| capacity.limit),
                None if id == LimitId::TIMERS => effects.timers.limit_and_room().0 as u64,
                None if id == LimitId::EVENTS => effects.outbox.limit_and_room().0 as u64,
                None if id == LimitId::NAMES => SESSION_NAMES_MAX as u64,
                None if id == LimitId::KEYS => KEYS_DEFAULT as u64,
                None => field(&mut sessions, id).map_or(0, |limit| *limit as u64),
            };
        }
        let command_room = LimitId::COMMAND_BYTES.maximum();
        let is_shadowed = LIMIT_NAMES.map(|name| {
            (0..SERVICE_LIMITS_MAX)
                .filter_map(|index| service.capacity(index))
                .any(|it| it.name == name)
        });
        Self {
            initial,
            raised: PerLimit::default(),
            hash: 0,
            command_room,
            is_room_fixed: false,
            is_shadowed,
        }
    }

    /// What operators call a limit of the engine.
    fn label(&self, id: LimitId) -> &'static str {
        id.alias().filter(|_| self.is_shadowed[id.index()]).unwrap_or(id.name())
    }

    fn in_force(&self, id: LimitId) -> u64 {
        self.initial[id.index()].max(self.raised[id.index()])
    }

    fn set_raised(&mut self, raised: PerLimit) {
        // The limits of later levels leave no trace until one of them is raised.
        let used = raised.iter().rposition(|value| *value != 0).map_or(0, |last| last + 1);
        let hashed = raised.into_iter().take(used.max(LimitId::COUNT_AT_LEVEL_5));
        let hash = hashed.fold(Fingerprint::new(0x11A1), Fingerprint::word).finish();
        self.hash = if raised == PerLimit::default() { 0 } else { hash | 1 };
        self.raised = raised;
    }

    /// The raised values of the service's limits, by their index in the service.
    pub(super) fn of_service(&self) -> [u64; SERVICE_LIMITS_MAX] {
        let mut values = [0; SERVICE_LIMITS_MAX];
        for (id, value) in LimitId::all().zip(self.raised) {
            if let Some(index) = id.of_service() {
                values[index] = value;
            }
        }
        values
    }

    pub(super) fn snapshot(&self, writer: &mut dyn Write, level: u64) -> io::Result<()> {
        write_words(writer, &self.raised[..stored_at(level)])
    }

    /// Reads what [`Limits::snapshot`] wrote.
    pub(super) fn read(reader: &mut dyn Read, level: u64) -> io::Result<PerLimit> {
        let mut raised = PerLimit::default();
        for id in LimitId::all().take(stored_at(level)) {
            let [value] = read_words(reader)?;
            require(value <= id.maximum(), id.name(), value)?;
            raised[id.index()] = value;
        }
        Ok(raised)
    }
}

impl<S: Service> State<S> {
    /// The highest value that an applied entry has given each limit, or 0.
    pub fn raised_limits(&self) -> &PerLimit {
        &self.limits.raised
    }

    #[cfg(test)]
    pub(in crate::session) fn limits_hash(&self) -> u64 {
        self.limits.hash
    }

    /// The limit, its room and its use. `None` if the service has no such limit.
    pub fn capacity(&self, id: LimitId) -> Option<Capacity> {
        if let Some(index) = id.of_service() {
            // A typed service knows only the initial value, and reads the limit from its context.
            let (capacity, raised) =
                (self.service.capacity(index)?, self.limits.raised[id.index()]);
            return Some(Capacity { limit: capacity.limit.max(raised), ..capacity });
        }
        if id == LimitId::TIMERS {
            let timers = &self.effects.borrow().timers;
            let (limit, room) = timers.limit_and_room();
            let capacity = Capacity::new(id.name(), limit as u64, room as u64);
            return Some(capacity.with_used(timers.count() as u64));
        }
        if id == LimitId::NAMES {
            let names = &self.names;
            let capacity =
                Capacity::new(self.limits.label(id), names.limit() as u64, names.room() as u64);
            return Some(capacity.with_used(names.rows().len() as u64));
        }
        if id == LimitId::EVENTS {
            let outbox = &self.effects.borrow().outbox;
            let (limit, room) = outbox.limit_and_room();
            let capacity = Capacity::new(self.limits.label(id), limit as u64, room as u64);
            return Some(capacity.with_used(outbox.waiting()));
        }
        if id == LimitId::KEYS {
            let [limit, room, used] = self.keys.capacity();
            return Some(Capacity::new(id.name(), limit, room).with_used(used));
        }
        let mut room = self.sessions.room();
        let room = field(&mut room, id).map_or(self.limits.command_room, |room| *room as u64);
        let used = match id {
            LimitId::SESSIONS => Some(self.sessions.count()),
            LimitId::REPLY_BYTES => Some(self.sessions.reply_bytes()),
            LimitId::SESSION_REPLY_BYTES => Some(self.sessions.most_reply_bytes()),
            _ => None,
        };
        let used = used.map(|used| used as u64);
        Some(Capacity { name: id.name(), limit: self.limits.in_force(id), room, used })
    }

    /// Allocates the room that `configured` returns for each limit's name. The state does not grow
    /// after this and `reserve_untouched`, so a core can apply entries to it.
    /// `command_bytes_max` is that limit's initial value.
    pub fn fix_room(&mut self, command_bytes_max: usize, configured: impl Fn(&str) -> Option<u64>) {
        self.limits.initial[LimitId::COMMAND_BYTES.index()] = command_bytes_max as u64;
        self.limits.command_room = command_bytes_max as u64;
        for id in LimitId::all() {
            let Some(Capacity { name, limit, room, .. }) = self.capacity(id) else { continue };
            // A key such as `capacity.names_max` is the engine's, even if the service uses that name.
            let wanted = match id.of_service() {
                None => configured(id.name()),
                Some(_) if LimitId::all().any(|it| it.alias().is_some() && it.name() == name) => {
                    None
                }
                Some(_) => configured(name),
            };
            let room = wanted.unwrap_or(0).max(room);
            self.reserve(id, room);
            if self.mutants.has(Mutant::RoomAsLimit) && room > limit {
                self.use_room_as_limit(id, room);
            }
        }
        self.limits.is_room_fixed = true;
    }

    /// Reserves the memory for the room of the event queue and the keys, which grow on demand until then. A node
    /// calls this after locking its memory, because that makes all earlier reserves resident.
    #[doc(hidden)]
    pub fn reserve_untouched(&mut self) {
        self.keys.reserve();
        self.effects.get_mut().outbox.reserve();
    }

    /// Planted bug: raises a limit without a log entry.
    fn use_room_as_limit(&mut self, id: LimitId, room: u64) {
        self.limits.initial[id.index()] = room;
        self.enforce(id);
    }

    /// Applies the entry that raises a limit. A value that is not higher changes nothing.
    #[cold]
    pub(super) fn raise_limit(&mut self, id: LimitId, value: u64) -> Outcome {
        let mut raised = self.limits.raised;
        if value > id.maximum() {
            return Outcome::Malformed;
        }
        if value <= raised[id.index()] {
            return Outcome::None;
        }
        if let Err(why) = self.require_room(id, value) {
            self.stopped.get_or_insert(why);
            return Outcome::None;
        }
        raised[id.index()] = value;
        self.limits.set_raised(raised);
        self.enforce(id);
        self.effects.get_mut().outbox.type_rules.raised = self.limits.of_service();
        Outcome::None
    }

    /// Puts the limits of a snapshot in force. The session table must be empty, and the service
    /// must be restored next, unless `with_service` is false.
    pub(super) fn restore_limits(
        &mut self,
        raised: PerLimit,
        with_service: bool,
    ) -> io::Result<()> {
        self.limits.set_raised(raised);
        for id in LimitId::all().filter(|id| with_service || id.of_service().is_none()) {
            if raised[id.index()] > 0 {
                self.require_room(id, raised[id.index()]).map_err(refusal)?;
            }
            self.enforce(id);
        }
        Ok(())
    }

    fn require_room(&mut self, id: LimitId, limit: u64) -> Result<(), ApplyStop> {
        if !self.limits.is_room_fixed {
            self.reserve(id, limit);
        }
        let (name, room) = self.capacity(id).map_or((id.name(), 0), |it| (it.name, it.room));
        let entry = self.sequence;
        if limit <= room { Ok(()) } else { Err(ApplyStop::Room { name, limit, room, entry }) }
    }

    fn reserve(&mut self, id: LimitId, value: u64) {
        let mut sessions = self.sessions.room();
        if let Some(index) = id.of_service() {
            self.service.reserve(index, value);
        } else if id == LimitId::TIMERS {
            self.effects.get_mut().timers.reserve(value as usize);
        } else if id == LimitId::NAMES {
            self.names.reserve(value as usize);
        } else if id == LimitId::EVENTS {
            self.effects.get_mut().outbox.raise_room(value as usize);
        } else if id == LimitId::KEYS {
            self.keys.raise_room(value as usize);
        } else if let Some(room) = field(&mut sessions, id) {
            *room = (*room).max(value as usize);
            if self.mutants.has(Mutant::GrowThroughImage) && sessions != self.sessions.room() {
                self.sessions.copy_through_image();
            }
            self.sessions.grow(sessions);
        } else {
            self.limits.command_room = self.limits.command_room.max(value);
        }
    }

    /// Passes the limit in force to the part that it bounds. The core bounds the command size.
    fn enforce(&mut self, id: LimitId) {
        let (value, mut sessions) = (self.limits.in_force(id), *self.sessions.limits());
        if let Some(index) = id.of_service() {
            if self.service.capacity(index).is_some_and(|capacity| capacity.limit != value) {
                self.service.set_limit(index, value);
            }
        } else if id == LimitId::TIMERS {
            self.effects.get_mut().timers.set_limit(value as usize);
        } else if id == LimitId::NAMES {
            self.names.set_limit(value as usize);
        } else if id == LimitId::EVENTS {
            self.effects.get_mut().outbox.set_limit(value as usize);
        } else if id == LimitId::KEYS {
            self.keys.set_limit(value as usize);
        } else if let Some(limit) = field(&mut sessions, id) {
            *limit = value as usize;
            self.sessions.set_limits(sessions);
        }
    }
}
