//! The whole state of a node: sessions, service, cluster time, and how far the log was applied.
//!
//! [`State::apply_frame`] is all that ever changes it. The core, the replay of a log after a crash and the tools that verify
//! logs use this one type, so "the same log gives the same state" is true by construction.

mod commands;
mod expiries;
mod fix_operations;
mod history;
mod image_version;
mod keyed;
mod limits;
mod named;
mod owned_names;
mod panics;
mod results;
mod settings;
mod timers;

use core::cell::{Ref, RefCell};
use std::io::{self, Read, Write};

use zerocopy::{FromBytes, FromZeros, IntoBytes};

pub use self::commands::{Pace, Reach};
use self::image_version::{MAGIC, VERSION_WITH_LIMITS, level_of, read_version};
pub use self::keyed::is_key_expiry_due;
use self::limits::Limits;
pub use self::panics::Panics;
use self::timers::Waiting;
use super::checkpoints::{Checkpoint, Mismatch, Verifier};
use super::keys::Keys;
use super::locations::Locations;
use super::names::Names;
use super::offenders::Offenders;
use super::replies::Answer;
use super::schema::RecordedSchema;
use super::table::{SessionLimits, Sessions, Verdict};
use crate::service::hash::Fingerprint;
use crate::service::identities::Identities;
use crate::service::image::{
    ImageError, read_limit, read_words, require, write_start, write_words,
};
use crate::service::level_scope::LevelScope;
use crate::service::output::Output;
use crate::service::schema::{
    BuildSchema, TypeRules, can_check_types, schema_of, unreadable_types,
};
use crate::service::schema::{
    KEYS_ANSWER, KEYS_QUERY, LEVEL_6_ANSWER, LEVEL_6_QUERY, LEVEL_7_ANSWER, LEVEL_7_QUERY,
    LEVEL_8_ANSWER, LEVEL_8_QUERY, LEVEL_9_ANSWER, LEVEL_9_QUERY, SERVICE_ANSWER, SERVICE_QUERY,
};
use crate::service::{
    CloseReason, Context, Effects, QueryContext, Rejection, Reply, Role, Service,
};
use quorate_base::frame::capacity::PerLimit;
use quorate_base::frame::controls::{GroupControl, InForce, Who};
use quorate_base::frame::history::HistoryFacts;
use quorate_base::frame::identities::SessionCredential;
use quorate_base::frame::levels::{Capability, OUTPUT_LEVEL, switched_level};
use quorate_base::frame::lineage::TermRecord;
use quorate_base::frame::lineage::{Stamp, UncertainTail};
use quorate_base::frame::locations::Record;
use quorate_base::frame::members::{ListImage, MemberList};
use quorate_base::frame::payload::{SessionClose, SessionOpen, TermStart};
#[cfg(feature = "typed")]
use quorate_base::frame::schema::SchemaPart;
use quorate_base::frame::skip::Skipped;
use quorate_base::frame::versions::{ApplyStop, VersionRange};
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::limits::{EVENTS_MAX, REPLY_BYTES_MAX, TIMERS_MAX};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{
    Chain, ClientSequence, Generation, Position, Sequence, SessionId, Term, Timestamp,
};

/// What stands between the start of an image and its locations: the member list, five words, and seven for each control.
const BEFORE_LOCATIONS_BYTES: usize =
    size_of::<ListImage>() + size_of::<u64>() * (5 + 7 * GroupControl::COUNT);

/// The locations in what [`State::snapshot`] wrote, whichever service the rest of it is of.
///
/// # Errors
/// As [`State::restore`].
pub fn read_locations(reader: &mut dyn Read) -> io::Result<Locations> {
    read_version(reader)?;
    locations_after_level(reader)
}

/// The recorded schema in what [`State::snapshot`] wrote, and the first parts of the next one.
/// Either may be empty. Returns `None` below feature level 4.
///
/// # Errors
/// As [`State::restore`].
pub fn read_schema(reader: &mut dyn Read) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
    if !Capability::Schemas.is_enabled_at(level_of(read_version(reader)?)) {
        return Ok(None);
    }
    locations_after_level(reader)?;
    let mut schema = RecordedSchema::new(None);
    schema.restore(reader)?;
    Ok(Some((schema.json, schema.parts)))
}

fn locations_after_level(reader: &mut dyn Read) -> io::Result<Locations> {
    let mut before = [0; BEFORE_LOCATIONS_BYTES];
    reader.read_exact(&mut before)?;
    let mut locations = Locations::default();
    locations.restore(reader)?;
    Ok(locations)
}

/// Bounds of the state before its first entry. They must be the same on every node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateLimits {
    /// Of the session table.
    pub sessions: SessionLimits,
    /// Largest reply of the service, in bytes; at most [`REPLY_BYTES_MAX`].
    pub reply_bytes_max: usize,
    /// Timers that may be pending.
    pub timers_max: usize,
    /// Events that may wait for delivery; a power of two.
    pub events_max: usize,
}

impl Default for StateLimits {
    fn default() -> Self {
        Self {
            sessions: SessionLimits::default(),
            reply_bytes_max: REPLY_BYTES_MAX,
            timers_max: TIMERS_MAX,
            events_max: EVENTS_MAX,
        }
    }
}

/// What applying one frame did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Applied {
    pub sequence: Sequence,
    /// Cluster time after it.
    pub time: Timestamp,
    /// What the leader answers, and to whom.
    pub outcome: Outcome,
}

/// What there is to tell a client after an entry was applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Nothing.
    None,
    /// A session is open. It may have been before: a repeated request finds the session of its nonce, and
    /// a takeover gives it to another client.
    SessionOpened {
        id: SessionId,
        /// The client's nonce.
        nonce: u64,
    },
    /// No session was opened: as many are open as may be.
    SessionsFull {
        /// The client's nonce.
        nonce: u64,
    },
    /// A session is closed.
    SessionClosed { id: SessionId, reason: CloseReason },
    /// A command was answered; [`Sessions::reply`] has the reply.
    Replied {
        session: SessionId,
        client_sequence: ClientSequence,
        /// What became of it.
        answer: Answer,
    },
    /// A command that was answered before: the service did not see it again. [`Sessions::reply`] has the reply.
    Repeated {
        session: SessionId,
        client_sequence: ClientSequence,
        /// What became of it then.
        answer: Answer,
    },
    /// A command was refused and nothing was consumed.
    Refused {
        session: SessionId,
        client_sequence: ClientSequence,
        /// Why: never [`Verdict::Apply`] or [`Verdict::Stored`].
        why: Verdict,
    },
    /// A timer of the service took effect.
    TimerFired,
    /// The entry's payload is too short for its kind: no node can make anything of it.
    Malformed,
}

/// The timer transactions that this copy of the state has rolled back. Not replicated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TimerFailures {
    pub total: u64,
    /// The id of the last timer that failed, and why.
    pub last: Option<(u64, Rejection)>,
}

/// Sessions, service, cluster time, and how far the log was applied.
#[derive(Clone, Debug)]
pub struct State<S> {
    sessions: Sessions,
    names: Names,
    keys: Keys,
    service: S,
    /// Borrowed by the service for the time of a call, and by nobody else.
    effects: RefCell<Effects>,
    output: RefCell<Output>,
    identities: Identities,
    /// 0, or at least [`OUTPUT_LEVEL`]. The state does not record levels 1 and 2.
    feature_level: u64,
    /// See [`State::founding_level`].
    founding_level: u64,
    sequence: Sequence,
    time: Timestamp,
    term_started: Timestamp,
    controls: [Option<InForce>; GroupControl::COUNT],
    /// The member list, and its entry.
    members: (Sequence, MemberList),
    /// It lacks the commands since the last other entry: see [`State::history`].
    history: Box<HistoryFacts>,
    locations: Locations,
    schema: RecordedSchema,
    limits: Limits,
    /// See [`can_check_types`].
    checks_types: bool,
    /// The service version in force. It is in snapshots but not in the state hash.
    version: u32,
    verifier: Verifier,
    stopped: Option<ApplyStop>,
    /// Not in snapshots or the state hash: it is known before the entries that say so are applied.
    skipped: Skipped,
    #[doc(hidden)]
    pub panics: Panics,
    /// Set by a node whose build no new cluster may run. The state then stops at such a cluster's first entry.
    #[doc(hidden)]
    pub unsafe_build: Option<&'static str>,
    timer_failures: TimerFailures,
    waiting_timer: Waiting,
    /// Room for the longest reply, for those that no session keeps.
    scratch: Box<[u8]>,
    /// The length of the last applied command's reply.
    reply_bytes: usize,
    /// The next entry of a partly applied run, and the offset of its length among the commands.
    run_next: (Sequence, usize),
    mutants: Mutants,
}

impl<S: Service> State<S> {
    /// The state before the first entry. Panics when a limit is out of its range: configurations are checked before.
    #[must_use]
    pub fn new(mut service: S, limits: StateLimits) -> Self {
        assert!(limits.reply_bytes_max <= REPLY_BYTES_MAX, "reply_bytes_max");
        let version = service.version();
        service.set_version(version);
        let effects = Effects::new(limits.timers_max, limits.events_max);
        let mut state = Self {
            sessions: Sessions::new(limits.sessions),
            names: Names::new(),
            keys: Keys::new(),
            schema: RecordedSchema::new(schema_of(&service)),
            limits: Limits::new(limits.sessions, &effects, &service),
            checks_types: can_check_types(&service),
            service,
            effects: RefCell::new(effects),
            output: RefCell::default(),
            identities: Identities::default(),
            feature_level: 0,
            founding_level: 0,
            sequence: Sequence(0),
            time: Timestamp(0),
            term_started: Timestamp(0),
            controls: [None; GroupControl::COUNT],
            members: Default::default(),
            history: Box::default(),
            locations: Locations::default(),
            version,
            verifier: Verifier::default(),
            stopped: None,
            skipped: Skipped::default(),
            panics: Panics::default(),
            unsafe_build: None,
            timer_failures: TimerFailures::default(),
            waiting_timer: Waiting::NONE,
            scratch: vec![0; limits.reply_bytes_max].into_boxed_slice(),
            reply_bytes: 0,
            run_next: Default::default(),
            mutants: Mutants::NONE,
        };
        state.sessions.add_reply_ring(limits.reply_bytes_max);
        state.update_type_rules();
        state
    }
    /// The same state, with the service in another form.
    pub fn map_service<T>(self, convert: impl FnOnce(S) -> T) -> State<T> {
        State {
            sessions: self.sessions,
            names: self.names,
            keys: self.keys,
            service: convert(self.service),
            effects: self.effects,
            output: self.output,
            identities: self.identities,
            feature_level: self.feature_level,
            founding_level: self.founding_level,
            sequence: self.sequence,
            time: self.time,
            term_started: self.term_started,
            controls: self.controls,
            members: self.members,
            history: self.history,
            locations: self.locations,
            schema: self.schema,
            limits: self.limits,
            checks_types: self.checks_types,
            version: self.version,
            verifier: self.verifier,
            stopped: self.stopped,
            skipped: self.skipped,
            panics: self.panics,
            unsafe_build: self.unsafe_build,
            timer_failures: self.timer_failures,
            waiting_timer: self.waiting_timer,
            scratch: self.scratch,
            reply_bytes: self.reply_bytes,
            run_next: self.run_next,
            mutants: self.mutants,
        }
    }
    #[must_use]
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }
    /// The sessions, for what is local about them: [`Sessions::hear`], [`Sessions::silent`], [`Sessions::name_again`].
    pub fn sessions_mut(&mut self) -> &mut Sessions {
        &mut self.sessions
    }
    #[must_use]
    pub fn service(&self) -> &S {
        &self.service
    }
    /// The service alone.
    #[must_use]
    pub fn into_service(self) -> S {
        self.service
    }
    /// The service, for tests that make it behave otherwise, and for calls that change nothing.
    #[cfg(any(test, feature = "typed"))]
    pub fn service_mut(&mut self) -> &mut S {
        &mut self.service
    }
    /// Continues with another instance or build that holds the same state. Returns the replaced one.
    #[cfg(feature = "typed")]
    pub(crate) fn replace_service(&mut self, service: S) -> S {
        self.schema.set_build(schema_of(&service));
        self.checks_types = can_check_types(&service);
        self.update_type_rules();
        core::mem::replace(&mut self.service, service)
    }
    /// The schema that this node records if it leads. A build whose version is not yet in force
    /// replaces no schema, because it may still be withdrawn.
    pub fn schema_to_record(&self) -> Option<&'static [u8]> {
        let is_due = self.schema.is_empty() || self.version == self.service.version();
        self.schema.build().filter(|_| is_due).map(BuildSchema::json)
    }

    /// Has the effect of the entries with which a leader records its schema, but uses no entry.
    #[cfg(feature = "typed")]
    #[doc(hidden)]
    pub fn record_schema_in_place(&mut self) {
        let (json, mut offset) = (self.schema_to_record().unwrap_or_default(), 0);
        while let Some(part) = SchemaPart::of(json, offset) {
            self.stopped = self.stopped.or(self.schema.apply(part, self.sequence));
            offset += part.bytes.len();
        }
        self.update_type_rules();
    }
    /// Timers and events of the service.
    pub fn effects(&self) -> Ref<'_, Effects> {
        self.effects.borrow()
    }
    pub fn timer_failures(&self) -> TimerFailures {
        self.timer_failures
    }
    /// Sets the limits on timers and events that belong to the feature level.
    fn select_limits_of_effects(&mut self) {
        let effects = self.effects.get_mut();
        effects
            .timers
            .use_raised_limits(Capability::LargeTimerLimits.is_enabled_at(self.feature_level));
        effects.outbox.use_level(self.feature_level);
    }
    /// See `Outbox::take_burst`.
    pub fn take_event_burst(&mut self) -> u64 {
        self.effects.get_mut().outbox.take_burst()
    }
    /// The output streams' counters, and the messages of the last entry applied.
    pub fn output(&self) -> Ref<'_, Output> {
        self.output.borrow()
    }
    /// Whether the last entry applied has published a message.
    #[inline]
    pub fn has_published(&mut self) -> bool {
        self.output.get_mut().entry_bytes() > 0
    }
    /// Whether any entry of the last call that applied entries has published a message.
    #[inline]
    pub fn has_collected(&mut self) -> bool {
        self.output.get_mut().exceeds(0)
    }
    /// The level that the applied entries have switched to: 0, or at least [`OUTPUT_LEVEL`].
    #[must_use]
    pub fn feature_level(&self) -> u64 {
        self.feature_level
    }
    /// The feature level of the first entry, or 0 if that was below level 8. It tells a new
    /// cluster from an upgraded one, which keeps the behaviour that its operators know.
    #[doc(hidden)]
    #[inline]
    pub fn founding_level(&self) -> u64 {
        self.founding_level
    }
    /// Call it whenever the feature level or the recorded schema has changed.
    fn update_type_rules(&mut self) {
        let has_level = Capability::TypeChecks.is_enabled_at(self.feature_level);
        self.effects.get_mut().outbox.type_rules = TypeRules {
            are_relaxed: !(has_level && self.checks_types),
            limits: self.schema.bind(has_level),
            raised: self.limits.of_service(),
        };
    }
    /// Call it after a hook or a rejected timer, which may have published an unchecked message.
    fn stop_if_undecided(&mut self) {
        self.stopped = self.stopped.or_else(|| self.schema.undecided(self.sequence));
    }
    /// Client credentials, grants and authenticated sessions.
    pub fn identities(&self) -> &Identities {
        &self.identities
    }
    /// The last entry applied.
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }
    /// The last entry applied, and its cluster time.
    #[inline]
    pub fn stamp(&self) -> Stamp {
        Stamp { sequence: self.sequence, time: self.time }
    }
    /// Cluster time.
    #[must_use]
    pub fn time(&self) -> Timestamp {
        self.time
    }
    /// Cluster time at which the current leadership began.
    #[must_use]
    pub fn term_started(&self) -> Timestamp {
        self.term_started
    }
    /// What the newest entry that changed it says of a control. None: there was none yet.
    #[must_use]
    pub fn control(&self, control: GroupControl) -> Option<InForce> {
        self.controls[control.index()]
    }
    /// The newest member list among the entries, and which entry that is; 0: there was none yet.
    #[must_use]
    pub fn members(&self) -> &(Sequence, MemberList) {
        &self.members
    }
    /// Locations, systems and modules.
    #[must_use]
    pub fn locations(&self) -> &Locations {
        &self.locations
    }
    pub fn schema(&self) -> &RecordedSchema {
        &self.schema
    }
    /// The service version in force. Before the first entry it is the build's newest.
    #[must_use]
    pub fn service_version(&self) -> u32 {
        self.version
    }
    /// The version for a new term's first entry: the build's newest in an empty log, otherwise the one in force, or 0 (no
    /// change) while that is unknown.
    pub fn version_for_term(&self, log_is_empty: bool) -> u32 {
        if log_is_empty || self.sequence.0 > 0 { self.version } else { 0 }
    }
    /// Why no further entry may be applied. Check it after [`State::apply_frame`].
    #[must_use]
    pub fn stopped(&self) -> Option<ApplyStop> {
        self.stopped
    }
    /// Sets the recorded results that [`State::verify`] compares with.
    pub fn expect(&mut self, checkpoints: &[Checkpoint]) {
        self.verifier.expect(checkpoints);
    }
    /// The next position at which [`State::verify`] must be called.
    pub fn next_checkpoint(&self) -> Position {
        self.verifier.next()
    }
    /// The last applied frame ends at `end` and has the checksum `chain`. Stops the state if a recorded result differs.
    #[inline]
    pub fn verify(&mut self, end: Position, chain: Chain) {
        if let Some(recorded) = self.verifier.advance(end, chain) {
            self.compare(&recorded);
        }
    }
    #[cold]
    fn compare(&mut self, recorded: &Checkpoint) {
        let (hash, replies) = (self.state_hash(), self.sessions.all_replies());
        if let Err(Mismatch { first, replies_only }) =
            self.verifier.compare(recorded, hash, replies)
        {
            let (last, version) = (self.sequence, self.version);
            let mismatch = ApplyStop::Mismatch { first, last, version, replies_only };
            let symptom = "; because of this or a changed rule, the replay gives other results";
            self.stopped
                .get_or_insert_with(|| self.schema.blame(last, symptom).unwrap_or(mismatch));
        }
    }
    /// The results as of the last [`State::verify`], unless the state has stopped.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        let replies = self.sessions.all_replies();
        let checkpoint = self.verifier.checkpoint(self.sequence, self.state_hash(), replies);
        checkpoint
            .filter(|_| self.stopped.is_none() && !self.panics.has_begun(self.sequence.next()))
    }
    /// Whether this build can run `version`, which is in force at `entry`.
    pub fn check_version(&self, version: u32, entry: Sequence) -> Result<(), ApplyStop> {
        let build = VersionRange::from(self.service.versions());
        if build.contains(version) {
            Ok(())
        } else {
            Err(ApplyStop::Version { version, entry, build })
        }
    }
    /// The entries that the service must not see. A skip record follows the entry that it names, so
    /// whoever replays a log fills this in first.
    pub fn skipped_mut(&mut self) -> &mut Skipped {
        &mut self.skipped
    }
    /// Tells the service what this node is now.
    pub fn role_changed(&mut self, role: Role) {
        self.service.role_changed(role);
    }
    /// Answers an anonymous query.
    ///
    /// # Errors
    /// The service's rejection.
    pub fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        self.query_as(SessionId(0), request, reply)
    }
    /// Answers a query of `session`; 0 stands for a caller without a session.
    pub fn query_as(
        &self,
        session: SessionId,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        if request == SERVICE_QUERY {
            return reply
                .write(SERVICE_ANSWER)
                .and_then(|()| reply.write(self.service().name().as_bytes()));
        }
        if request == KEYS_QUERY {
            return if keyed::has_keys(self) { reply.write(KEYS_ANSWER) } else { Ok(()) };
        }
        for (query, answer) in [
            (LEVEL_6_QUERY, LEVEL_6_ANSWER),
            (LEVEL_7_QUERY, LEVEL_7_ANSWER),
            (LEVEL_8_QUERY, LEVEL_8_ANSWER),
            (LEVEL_9_QUERY, LEVEL_9_ANSWER),
        ] {
            if let Some(command) = request.strip_prefix(query) {
                let admits = self.schema.admits(self.version, command);
                return if admits { reply.write(answer) } else { Ok(()) };
            }
        }
        if let Some(answered) = self.schema.answer(request, self.version, reply) {
            return answered;
        }
        let context = QueryContext {
            identity: self.identities.of_session(session).map(|known| known.0),
            version: self.version,
            sequence: self.sequence,
            time: self.time,
            output: Some(&self.output),
        };
        self.service.query_with(&context, request, reply).inspect_err(|why| reply.add_details(*why))
    }
    /// Applies one committed entry: `kind` and `payload` are those of `header`. Entries come in order, each once, as
    /// [`check_frame`](quorate_base::frame::check_frame) lets them pass; asserted. A [run](quorate_base::frame::run) is applied
    /// whole, and the result is its last command's.
    #[inline]
    pub fn apply_frame(&mut self, kind: Kind, header: &FrameHeader, payload: &[u8]) -> Applied {
        if header.is_run() {
            return self.apply_whole_run(header, payload);
        }
        let mut outcome = Outcome::None;
        if let Some((session, client_sequence, answer)) =
            self.apply_entry(kind, header, payload, &mut outcome)
        {
            outcome = Outcome::Replied { session, client_sequence, answer };
        }
        Applied { sequence: self.sequence, time: self.time, outcome }
    }
    /// As [`State::apply_frame`], but not for a run. Returns the fields of [`Outcome::Replied`], or stores any other
    /// outcome in `other`. Kept apart, they stay in registers: reading an `Outcome` back just after
    /// it was written in pieces stalls the CPU.
    #[inline(always)]
    pub fn apply_entry(
        &mut self,
        kind: Kind,
        header: &FrameHeader,
        payload: &[u8],
        other: &mut Outcome,
    ) -> Option<(SessionId, ClientSequence, Answer)> {
        let before = self.time;
        let skip = self.start_entry(kind, header);
        if matches!(kind, Kind::Command | Kind::CommandBatch) {
            if kind == Kind::CommandBatch && !self.panics.has_begun(self.sequence) {
                self.count_batch(header.term(), before, payload);
            }
            return self.command(kind, payload, skip, other);
        }
        *other = self.apply_engine_entry(kind, (header.term(), before), payload, skip);
        None
    }
    /// Advances the sequence and the time to an entry. Returns whether it is skipped.
    #[inline(always)]
    fn start_entry(&mut self, kind: Kind, header: &FrameHeader) -> bool {
        // A leader, whose channels refer to replies, has done this already.
        self.sessions.make_reply_room(|_, _| {});
        self.output.get_mut().start_entry();
        if kind != Kind::Padding {
            let sequence = header.sequence();
            assert!(sequence == self.sequence.next(), "entries are applied in order, each once");
            self.sequence = sequence;
            let before =
                if self.mutants.has(Mutant::ClockGoesBack) { Timestamp(0) } else { self.time };
            self.time = before.max(header.timestamp());
        }
        self.skipped.covers(header)
    }
    /// The reply of the last applied entry, if its outcome was [`Outcome::Replied`].
    #[inline(always)]
    pub fn last_reply(&self) -> &[u8] {
        self.sessions.last_reply(self.reply_bytes)
    }
    #[inline(never)]
    fn apply_engine_entry(
        &mut self,
        kind: Kind,
        (term, time_before): (Term, Timestamp),
        payload: &[u8],
        skip: bool,
    ) -> Outcome {
        let entry = self.stamp();
        self.history.apply(kind, term, entry, time_before, payload);
        let _scope =
            LevelScope::enter(Capability::ExactMapHashes.is_enabled_at(self.feature_level));
        match kind {
            Kind::SessionOpen => self.open(payload, skip),
            Kind::SessionClose => self.close(payload, skip),
            Kind::Command | Kind::CommandBatch => unreachable!("clients send these"),
            Kind::TermStart => {
                self.term_started = self.time;
                if let Ok((start, rest)) = TermStart::ref_from_prefix(payload) {
                    self.start_term(term, start, rest);
                    if !skip && self.stopped.is_none() {
                        self.call_fix_sessions(|it, context| it.start_term(context));
                    }
                }
                Outcome::None
            }
            Kind::Timer => self.fire(payload, skip),
            Kind::EventCursor => self.finish_events(payload, skip),
            Kind::Membership => {
                self.members = (self.sequence, MemberList::read(payload));
                Outcome::None
            }
            Kind::Padding | Kind::SnapshotMark => Outcome::None,
            Kind::Location => match Record::read(payload) {
                Ok(record) => {
                    self.locations.apply(&record, self.sequence, self.time);
                    Outcome::None
                }
                Err(_) => Outcome::Malformed,
            },
            Kind::GroupSetting => settings::apply(self, payload, skip),
        }
    }
    /// Fingerprint of all of it: equal on all nodes at one sequence.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let mut hash = Fingerprint::new(0x57A7)
            .word(self.sequence.0)
            .word(self.time.0)
            .word(self.term_started.0)
            .word(self.controls_hash())
            .word(self.locations.state_hash())
            .word(self.sessions.state_hash())
            .word(self.effects.borrow().timers.state_hash())
            .word(self.effects.borrow().outbox.state_hash())
            .word(self.service.state_hash());
        if self.feature_level >= OUTPUT_LEVEL {
            hash =
                hash.word(self.output.borrow().state_hash()).word(self.identities().state_hash());
        }
        if Capability::HashedLevel.is_enabled_at(self.feature_level) {
            hash = hash.word(self.feature_level | self.founding_level << 32);
        }
        if self.sessions.holders_hash() != 0 {
            hash = hash.word(self.sessions.holders_hash());
        }
        hash = self.panics.offenders.add_to_hash(self.names.add_to_hash(hash));
        hash = self.keys.add_to_hash(hash);
        if self.limits.hash != 0 {
            hash = hash.word(self.limits.hash);
        }
        self.schema.add_to_hash(self.waiting_timer.add_to_hash(hash)).finish()
    }
    /// Writes all of it: `"QSTA" | version u32 | member list | reply_bytes_max u64 | sequence u64 | time u64 | term started u64 |
    /// service version u64 | controls | locations | schema (from version 8) | raised limits (from version 10) |
    /// founding level (from version 13) | sessions |
    /// holders and command digests (from version 9) | orders (from version 11) | timers | events |
    /// waiting timer and names (from version 12) |
    /// output and identities (from version 7) | history facts (from version 13) |
    /// offenders and idempotency keys (from version 16) |
    /// service | state hash u64`. Of each control, in the order of their keys:
    /// `value u64 (plus one; 0: not set yet) | sequence u64 | time u64 | who 32 bytes`.
    ///
    /// # Errors
    /// The writer's.
    pub fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        let version = image_version::of_level(self.feature_level, self.limits.hash != 0);
        write_start(writer, MAGIC, version)?;
        writer.write_all(ListImage::new(self.members).as_bytes())?;
        write_words(
            writer,
            &[
                self.scratch.len() as u64,
                self.sequence.0,
                self.time.0,
                self.term_started.0,
                u64::from(self.version),
            ],
        )?;
        for control in self.controls {
            let InForce { by, sequence, time, .. } = control.unwrap_or_default();
            write_words(writer, &[value_word(control), sequence.0, time.0])?;
            write_words(writer, &by.words())?;
        }
        self.locations.snapshot(writer)?;
        if Capability::Schemas.is_enabled_at(self.feature_level) {
            self.schema.snapshot(writer)?;
        }
        if version >= VERSION_WITH_LIMITS {
            self.limits.snapshot(writer, self.feature_level)?;
        }
        if Capability::FoundingLevel.is_enabled_at(self.feature_level) {
            write_words(writer, &[self.founding_level])?;
        }
        self.sessions.snapshot(writer)?;
        if Capability::SessionTakeover.is_enabled_at(self.feature_level) {
            self.sessions.snapshot_takeovers(writer)?;
        }
        if Capability::StrictOrder.is_enabled_at(self.feature_level) {
            self.sessions.snapshot_orders(writer)?;
        }
        self.effects.borrow().snapshot(writer)?;
        if Capability::OrderedTimers.is_enabled_at(self.feature_level) {
            self.waiting_timer.snapshot(writer)?;
        }
        if Capability::KeptNames.is_enabled_at(self.feature_level) {
            self.names.snapshot(writer)?;
        }
        if self.feature_level >= OUTPUT_LEVEL {
            self.output.borrow().snapshot(writer)?;
            if Capability::MessageOrigins.is_enabled_at(self.feature_level) {
                self.output.borrow().snapshot_lineage(writer)?;
            }
            self.identities().snapshot(writer)?;
        }
        history::write(&self.history(), self.feature_level, writer)?;
        if Capability::AutomaticSkips.is_enabled_at(self.feature_level) {
            self.panics.offenders.snapshot(writer)?;
        }
        if keyed::has_keys(self) {
            self.keys.snapshot(writer)?;
        }
        self.service.snapshot(writer)?;
        write_words(writer, &[self.state_hash()])
    }
    /// Replaces all of it by what [`State::snapshot`] wrote. After an error the state is not to be used, but for another
    /// restore.
    ///
    /// # Errors
    /// The reader's, or `InvalidData` with an [`ImageError`].
    pub fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.restore_engine(reader, true)?;
        let restored = self.service.restore(reader);
        restored.map_err(|error| {
            self.schema.blame(self.sequence, ", and the snapshot needs it").map_or(error, refusal)
        })?;
        let [found] = read_words(reader)?;
        let computed = self.state_hash();
        if found == computed { Ok(()) } else { Err(ImageError::Hash { found, computed }.into()) }
    }

    /// The streams' generation and last message numbers in an image, which may be of any service.
    pub fn streams_in(mut self, reader: &mut dyn Read) -> io::Result<(Generation, Vec<u64>)> {
        self.restore_engine(reader, false)?;
        Ok((self.output().generation(), self.output().streams().map(|(_, last)| last).collect()))
    }

    /// The recent terms in an image, which may be of any service.
    #[doc(hidden)]
    pub fn terms_in(mut self, reader: &mut dyn Read) -> io::Result<Vec<TermRecord>> {
        self.restore_engine(reader, false)?;
        Ok(self.output().lineage().terms().to_vec())
    }

    /// The authenticated sessions in an image, which may be of any service.
    #[doc(hidden)]
    pub fn identities_in(mut self, reader: &mut dyn Read) -> io::Result<Vec<(u64, String)>> {
        self.restore_engine(reader, false)?;
        let name = |session| Some(self.identities.of_session(session)?.0.to_string());
        Ok(self.sessions.iter().filter_map(|info| Some((info.id.0, name(info.id)?))).collect())
    }

    /// Reads an image up to the service's part. `checks_build` refuses what this build cannot run.
    fn restore_engine(&mut self, reader: &mut dyn Read, checks_build: bool) -> io::Result<()> {
        let image_version = read_version(reader)?;
        self.feature_level = level_of(image_version);
        let mut image = ListImage::new_zeroed();
        reader.read_exact(image.as_mut_bytes())?;
        self.members = image.read().ok_or(ImageError::Field { name: "member list", found: 0 })?;
        read_limit(reader, "reply_bytes_max", self.scratch.len() as u64)?;
        let [sequence, time, term_started, version] = read_words(reader)?;
        let impossible = ImageError::Field { name: "service version", found: version };
        let version = u32::try_from(version).map_err(|_| impossible)?;
        if checks_build {
            self.check_version(version, Sequence(sequence)).map_err(refusal)?;
        }
        (self.version, self.stopped) = (version, None);
        self.service.set_version(version);
        require(term_started <= time, "term start", term_started)?;
        (self.sequence, self.time) = (Sequence(sequence), Timestamp(time));
        self.term_started = Timestamp(term_started);
        for control in &mut self.controls {
            let [value, sequence, time] = read_words(reader)?;
            let by = Who::of_words(read_words(reader)?);
            let blank = [sequence, time].into_iter().chain(by.words()).find(|word| *word != 0);
            require(
                value != 0 || blank.is_none(),
                "entry number of an unset cluster setting",
                sequence,
            )?;
            let (sequence, time) = (Sequence(sequence), Timestamp(time));
            *control = value.checked_sub(1).map(|value| InForce { value, by, sequence, time });
        }
        self.locations.restore(reader)?;
        self.schema = RecordedSchema::new(self.schema.build());
        if Capability::Schemas.is_enabled_at(self.feature_level) {
            self.schema.restore(reader)?;
        }
        if let Some(why) = self.schema.conflict(self.sequence).filter(|_| checks_build) {
            return Err(refusal(why));
        }
        self.run_next = Default::default();
        self.sessions.clear();
        let has_limits = image_version >= VERSION_WITH_LIMITS;
        let raised = if has_limits {
            Limits::read(reader, self.feature_level)?
        } else {
            PerLimit::default()
        };
        self.restore_limits(raised, checks_build)?;
        [self.founding_level] = if Capability::FoundingLevel.is_enabled_at(self.feature_level) {
            read_words(reader)?
        } else {
            [0]
        };
        require(self.founding_level <= self.feature_level, "founding level", self.founding_level)?;
        self.sessions.use_level(self.feature_level, &mut self.scratch);
        self.sessions.restore(reader)?;
        if Capability::SessionTakeover.is_enabled_at(self.feature_level) {
            self.sessions.restore_takeovers(reader)?;
        }
        if Capability::StrictOrder.is_enabled_at(self.feature_level) {
            self.sessions.restore_orders(reader)?;
        }
        self.verifier.restored(self.sequence, self.sessions.all_replies());
        self.select_limits_of_effects();
        self.effects.get_mut().restore(reader)?;
        self.waiting_timer = if Capability::OrderedTimers.is_enabled_at(self.feature_level) {
            Waiting::read(reader)?
        } else {
            Waiting::NONE
        };
        self.names.clear();
        if Capability::KeptNames.is_enabled_at(self.feature_level) {
            self.names.restore(reader, self.has_owned_names())?;
        }
        self.output.get_mut().reset();
        if self.feature_level >= OUTPUT_LEVEL {
            self.output.get_mut().restore(reader)?;
            if Capability::MessageOrigins.is_enabled_at(self.feature_level) {
                self.output.get_mut().restore_lineage(reader)?;
            }
            self.identities = Identities::read(reader)?;
            self.identities
                .registry()
                .credentials()
                .iter()
                .for_each(|it| self.names.note_valid(it));
        } else {
            self.identities = Identities::default();
        }
        *self.history = history::read(self.feature_level, reader)?;
        let has_offenders = Capability::AutomaticSkips.is_enabled_at(self.feature_level);
        self.panics.restore(if has_offenders {
            Offenders::read(reader)?
        } else {
            Offenders::default()
        });
        self.keys.clear();
        if keyed::has_keys(self) {
            self.keys.restore(reader)?;
        }
        self.update_type_rules();
        Ok(())
    }

    fn controls_hash(&self) -> u64 {
        let hash = |hash: Fingerprint, control: &Option<InForce>| {
            let InForce { by, sequence, time, .. } = control.unwrap_or_default();
            let hash = hash.word(value_word(*control)).word(sequence.0).word(time.0);
            by.words().into_iter().fold(hash, Fingerprint::word)
        };
        self.controls.iter().fold(Fingerprint::new(0xC0), hash).finish()
    }

    /// The first entry of a log says with which version the group was founded. Later terms can only raise it, as leaders of
    /// release 0.1.0 do after a new build.
    #[cold]
    fn start_term(&mut self, term: Term, start: &TermStart, rest: &[u8]) {
        let (version, generation) =
            (start.service_version.get(), Generation::from_u64(start.generation.get()));
        let (entry, uncertain) = (self.stamp(), UncertainTail::read_from_bytes(rest).ok());
        self.output.get_mut().enter_term(term, entry, start, uncertain);
        self.react_to_loss(start, uncertain.is_some());
        self.raise_level(start.reserved.get().into(), generation);
        self.schema.start_term();
        if self.sequence.0 == 1
            && Capability::Schemas.is_enabled_at(self.feature_level)
            && let Some(types) = unreadable_types(&self.service)
        {
            self.stopped = Some(ApplyStop::UnreadableTypes(types.leak()));
        }
        if Capability::SafeBuilds.is_enabled_at(self.founding_level) {
            self.stopped = self.stopped.or(self.unsafe_build.map(ApplyStop::UnsafeBuild));
        }
        if self.sequence.0 > 1 {
            self.raise_version(version);
        } else if version != 0 || self.service.versions().contains(&0) {
            self.enter_version(version);
        }
    }
    #[cold]
    fn raise_level(&mut self, level: u64, generation: Generation) {
        let before = self.feature_level;
        let after = before.max(switched_level(level));
        let enables = |capability: Capability| capability.is_enabled_between(before, after);
        self.feature_level = after;
        if self.sequence == Sequence(1)
            && Capability::FoundingLevel.is_enabled_at(self.feature_level)
        {
            self.founding_level = self.feature_level;
        }
        self.select_limits_of_effects();
        if enables(Capability::OutputStreams) {
            self.output.get_mut().start(self.sequence, generation);
        }
        if enables(Capability::MessageOrigins) {
            let entry = self.stamp();
            self.output.get_mut().start_lineage(entry);
        }
        if [Capability::DeepReplies, Capability::WordDigests, Capability::FastDigests]
            .into_iter()
            .any(enables)
        {
            self.sessions.use_level(self.feature_level, &mut self.scratch);
        }
        if enables(Capability::ResendCheck) {
            self.sessions.start_digests();
        }
        if enables(Capability::KeptNames) {
            self.note_earlier_names();
        }
        if self.has_owned_names() && self.names.expiry().is_none() {
            self.start_owned_names(before);
        }
        self.update_event_origin();
        self.update_type_rules();
        if enables(Capability::StandardAnswers) {
            let began_with_evidence = self.founding_level == Capability::DialledEvidence.level();
            self.call_fix_sessions(|it, context| {
                it.start_standard_answers(context, began_with_evidence);
            });
        }
        if enables(Capability::OrderRegister) {
            self.call_fix_sessions(|it, context| it.start_registers(context));
        }
    }
    #[cold]
    fn raise_version(&mut self, version: u32) {
        let from = self.version;
        if version > from && self.enter_version(version) {
            let context = self.context(SessionId(0), ClientSequence(0));
            self.effects.get_mut().begin();
            self.service.upgrade(&context.with(&self.effects).publishing(&self.output), from);
            self.effects.get_mut().keep();
            self.stop_if_undecided();
        }
    }
    /// Returns whether this build can run the version. If not, the state stops and the service is not told.
    fn enter_version(&mut self, version: u32) -> bool {
        if let Err(why) = self.check_version(version, self.sequence) {
            self.stopped.get_or_insert(why);
            return false;
        }
        self.version = version;
        self.service.set_version(version);
        true
    }
    #[inline]
    fn context<'a>(&self, session: SessionId, number: ClientSequence) -> Context<'a> {
        let newest = self.mutants.has(Mutant::NewestRules);
        let version = if newest { self.service.version() } else { self.version };
        Context::alone(self.sequence, self.time, session, number).with_version(version)
    }

    fn open(&mut self, payload: &[u8], skip: bool) -> Outcome {
        let Ok((open, name)) = SessionOpen::ref_from_prefix(payload) else {
            return Outcome::Malformed;
        };
        let (nonce, timeout) = (open.nonce.get(), open.timeout.get());
        if let Some(id) = self.sessions.find_nonce(nonce) {
            self.sessions.active(id, self.time);
            return Outcome::SessionOpened { id, nonce };
        }
        let id = SessionId(self.sequence.0);
        let identities = &self.identities;
        let credential =
            SessionCredential::read(name).filter(|_| self.feature_level >= OUTPUT_LEVEL);
        // Revoked since the leader checked it. The client's next hello gets the exact reason.
        let revoked =
            credential.is_some_and(|(name, id)| identities.registry().current(name, id).is_none());
        // Likewise, a row may have moved to this nonce.
        let is_foreign = self.name_refusal(nonce, credential, false).is_some();
        if revoked || is_foreign || self.open_session(id, nonce, timeout).is_err() {
            return Outcome::SessionsFull { nonce };
        }
        if let Some((name, credential)) = credential {
            self.identities.open(id, name, credential);
        }
        self.note_use_of_name(nonce);
        let context = self.context(id, ClientSequence(0));
        if !skip {
            let context = context.with(&self.effects).publishing(&self.output);
            self.service.session_opened(&context.identifying(&self.identities));
            self.stop_if_undecided();
        }
        Outcome::SessionOpened { id, nonce }
    }
    fn close(&mut self, payload: &[u8], skip: bool) -> Outcome {
        let Ok((close, _)) = SessionClose::ref_from_prefix(payload) else {
            return Outcome::Malformed;
        };
        let Some(reason) = CloseReason::from_u8(close.reason) else { return Outcome::Malformed };
        let id = SessionId(close.session.get());
        let Some(info) = self.sessions.info(id) else { return Outcome::None };
        self.close_name(info, reason);
        self.sessions.close(id);
        let context = self.context(id, info.last);
        if !skip {
            let context = context.with(&self.effects).publishing(&self.output);
            self.service.session_closed(&context.identifying(&self.identities), reason);
            self.stop_if_undecided();
        }
        self.identities.close(id);
        Outcome::SessionClosed { id, reason }
    }
    /// Takes a rule out, to prove that this is noticed.
    pub fn plant(&mut self, mutants: Mutants) {
        self.mutants = mutants;
    }
}

fn refusal(why: ApplyStop) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// A control's value in an image and in the fingerprint.
fn value_word(control: Option<InForce>) -> u64 {
    control.map_or(0, |control| control.value.saturating_add(1))
}
