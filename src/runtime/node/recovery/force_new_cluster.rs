//! The last survivor of a group goes on alone: a person opens a generation in which it is the only voter.
//!
//! The node does not run meanwhile. What is written is a start, an orderly stop, and between them two entries at the end of its
//! log: the beginning of a term in the new generation, and the member list that holds from there on. Its next start finds a log
//! in which it alone votes, and leads. The generation is promised before it is in the log: whatever a crash leaves is a node
//! that nobody elects, on which the same can be done again.

use core::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use zerocopy::IntoBytes;

use crate::control::disk::DiskState;
use crate::control::message::{Envelope, Message, Opinion, is_ours};
use crate::control::rejoin::{
    OverrideRefusal, alone, as_survivor, is_needed, may_overwrite, next_generation,
};
use crate::frame::Predecessor;
use crate::frame::members::{ListedMember, MemberList};
use crate::io::clock::{Anchor, HostClock};
use crate::journal::hot::HotLog;
use crate::journal::node_state::{CleanMark, NODE_STATE_NAME};
use crate::journal::opening::Opening;
use crate::link::Recency;
use crate::replica::alone::agreed;
use crate::replica::members::in_force;
use crate::runtime::config::Settings;
use crate::runtime::environment::{ControlNetwork, Host, MemoryOf, Transport};
use crate::runtime::names::address_book::reachable;
use crate::runtime::node::control::Bell;
use crate::runtime::node::control::membership::configured;
use crate::runtime::node::open::{Opened, boot, recovery};
use crate::runtime::node::settings::{
    election_settings, group_constants, hot_settings, state_limits,
};
use crate::runtime::node::{NodeError, NodeOptions, bring_up, host, own_address};
use crate::runtime::security::key_reload::KeyDesk;
use crate::runtime::telemetry::event_sink::EventSink;
use crate::service::Service;
use crate::session::State;
use crate::types::{Commit, Generation, Leadership, NodeId, Position, Tail, Term, Timestamp};

/// How long the others are asked whether they are there.
const HEAR: Duration = Duration::from_secs(2);
/// Who has not answered is asked again after this.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// How often it is looked whether somebody has.
const LOOK: Duration = Duration::from_millis(2);

/// What there is to know before a person decides.
#[derive(Clone, Debug)]
pub struct Survey {
    /// Generation of the log.
    pub generation: Generation,
    /// Its end: all that is left of what the group decided.
    pub tail: Predecessor,
    /// How recent it is, as elections see it.
    pub recency: Recency,
    /// When its last entry was written.
    pub written: Timestamp,
    /// What of it is known as committed.
    pub commit: Commit,
    /// Everybody in the group, and what they said when they were asked.
    pub members: Vec<(ListedMember, Option<Opinion>)>,
}

/// Why a node does not go on alone. The same can be done again.
#[derive(Debug)]
#[non_exhaustive]
pub enum SurvivorError {
    /// There is no need, or another one should.
    Refused(OverrideRefusal),
    /// It cannot even be started.
    Node(Box<NodeError>),
    /// Its log is not the one that was looked at.
    Changed {
        /// Where it ends now.
        tail: Position,
    },
    /// Its log cannot be read, or cut.
    Log(Box<dyn std::error::Error + Send + Sync>),
}

impl fmt::Display for SurvivorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Node(error) => error.fmt(f),
            Self::Changed { tail } => write!(f, "the log ends at {tail} now: look again"),
            Self::Log(error) => error.fmt(f),
        }
    }
}

impl core::error::Error for SurvivorError {}

impl From<NodeError> for SurvivorError {
    fn from(error: NodeError) -> Self {
        Self::Node(Box::new(error))
    }
}

impl From<OverrideRefusal> for SurvivorError {
    fn from(refusal: OverrideRefusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Looks at the log of a node that does not run, and asks the others whether they are there. `service` is in its first state.
/// With `overwrite` this log is to be the group's even where another one is more recent.
///
/// # Errors
/// [`SurvivorError`]: who could go on without it, for example.
pub fn survey<S: Service>(
    settings: &Settings,
    service: S,
    overwrite: bool,
) -> Result<Survey, SurvivorError> {
    let name = service.name().to_owned();
    let held = Held::open_voter(settings, service)?;
    let recovered = &held.opened.recovered;
    let own = election_settings(settings, &recovered.state, recovered.stateless);
    let recency = Recency { last: recovered.last, tail: Tail(recovered.tail.position) };
    let astray = recovered.state.is_astray(recovered.last);
    let (hears, seen_leader, disk) = (false, false, DiskState::Good);
    let standing = as_survivor(own.standing, recovered.tail.position);
    let opinion = Opinion { round: 0, hears, seen_leader, standing, recency, disk };
    let said = hear(settings, &name, &held.list, own.promised);
    let (generation, tail, written) = (recovered.last.generation, recovered.tail, held.written);
    let (commit, list) = (recovered.known_commit, held.list);
    held.close()?;
    let said = said?;
    alone(&list, own.node)?;
    if overwrite {
        may_overwrite(&list, (own.node, standing), &said)?;
    } else {
        is_needed(&list, (own.node, opinion), &said, astray)?;
    }
    let of = |node| said.iter().find(|(from, _)| *from == node).map(|(_, said)| *said);
    let members = list.members().map(|member| (*member, of(member.node()))).collect();
    Ok(Survey { generation, tail, recency, written, commit, members })
}

/// Opens a generation in which this node votes alone, as `by` wants it who has seen the survey; returns which.
///
/// # Errors
/// [`SurvivorError`].
pub fn go_on_alone<S: Service>(
    settings: &Settings,
    service: S,
    survey: &Survey,
    by: &str,
) -> Result<Generation, SurvivorError> {
    let version = service.version();
    let held = Held::open_voter(settings, service)?;
    let recovered = &held.opened.recovered;
    if recovered.tail != survey.tail {
        let tail = recovered.tail.position;
        held.close()?;
        return Err(SurvivorError::Changed { tail });
    }
    let leadership = next_leadership(recovered.state.leadership, recovered.last, by);
    let list = alone(&held.list, settings.node.id)?;
    held.append(settings, leadership, version, &list)?;
    let generation = leadership.generation;
    let mut events = EventSink::open(&settings.node.data_dir, settings.node.id, true)
        .map_err(host("opening the file of events"))?;
    let text = format!(
        "{by} opened generation {generation} here, in which this node votes alone: it goes on behind entry {}",
        survey.tail.sequence
    );
    events.line(1180, &text);
    Ok(generation)
}

/// Opens a generation in which this node votes alone, because the other one of two has been gone and had agreed to that: what
/// stands in the log decides. Without it nothing happens, and the node is one of two as before. Returns whether it goes on alone.
///
/// # Errors
/// [`SurvivorError`].
pub fn go_on_as_agreed<S: Service>(settings: &Settings, service: S) -> Result<bool, SurvivorError> {
    let version = service.version();
    let held = Held::open_voter(settings, service)?;
    let recovered = &held.opened.recovered;
    let (node_state, last) = (&recovered.state, recovered.last);
    let able = node_state.founded && !node_state.provisional;
    let events = EventSink::open(&settings.node.data_dir, settings.node.id, true);
    let mut events = events.map_err(host("opening the file of events"))?;
    let Some(alone) = held.agreed.filter(|_| able) else {
        let text = "this node does not go on alone: by its log that may not be agreed any more";
        events.line(1186, text);
        held.close()?;
        return Ok(false);
    };
    let leadership = next_leadership(node_state.leadership, last, "solo");
    let behind = recovered.tail.sequence;
    held.append(settings, leadership, version, &alone)?;
    let generation = leadership.generation;
    let text = format!(
        "the other one of two has been gone: this node goes on alone behind entry {behind}, as agreed, in generation {generation}"
    );
    events.line(1185, &text);
    Ok(true)
}

/// The first one of a generation after all that this node has promised or written.
fn next_leadership(promised: Leadership, written: Leadership, by: &str) -> Leadership {
    let random = RandomState::new().hash_one(by) as u32;
    Leadership {
        generation: next_generation(promised.generation.max(written.generation), random),
        term: Term(promised.term.max(written.term).0 + 1),
    }
}

/// A node that was started, as far as its log, and nothing more.
pub(in crate::runtime::node) struct Held {
    pub(in crate::runtime::node) opened: Opened<Host>,
    log: HotLog<MemoryOf<Host>>,
    /// The member list that holds.
    pub(in crate::runtime::node) list: MemberList,
    /// The one with which it goes on alone, if that is agreed.
    agreed: Option<MemberList>,
    /// When the last entry was written.
    written: Timestamp,
}

impl Held {
    /// Of a node that may vote, by its configuration.
    fn open_voter<S: Service>(settings: &Settings, service: S) -> Result<Self, SurvivorError> {
        if settings.own().observer {
            return Err(OverrideRefusal::Observer(settings.node.id).into());
        }
        Self::open(settings, service)
    }

    pub(in crate::runtime::node) fn open<S: Service>(
        settings: &Settings,
        service: S,
    ) -> Result<Self, SurvivorError> {
        let own = settings.node.id;
        if !settings.node.data_dir.join(NODE_STATE_NAME).exists() {
            return Err(OverrideRefusal::Stateless(own).into()); // to look must not make a node
        }
        let options = NodeOptions { quiet: true, ..NodeOptions::default() };
        let mut opened = Opened::open(&Host, settings, &options)?;
        let mut events = EventSink::open(&settings.node.data_dir, own, true)
            .map_err(host("opening the file of events"))?;
        let mut state = State::new(service, state_limits(settings));
        let applied = bring_up(settings, &opened, &mut state, &mut events)?.at.before.position;
        let recovered = &mut opened.recovered;
        let mut log = HotLog::new(hot_settings(settings, recovered), recovered.tail);
        for (base, memory, _) in recovered.segments.drain(..) {
            assert!(log.add_segment(base, memory).is_ok(), "recovery hands segments over in order");
        }
        let agreed = agreed(&log, &state, applied, own);
        let mut list = in_force(&log, &state, applied).list;
        if list.is_empty() {
            list = configured(settings);
        }
        let newest = log.frames(applied, recovered.tail.position).last();
        let written = newest.map_or(state.time(), |(_, header, _)| header.timestamp());
        Ok(Self { opened, log, list, agreed, written })
    }

    /// An orderly stop.
    pub(in crate::runtime::node) fn close(self) -> Result<(), NodeError> {
        let recovered = &self.opened.recovered;
        let mark = CleanMark { tail: recovered.tail, commit: recovered.known_commit };
        let stopped = self.opened.store.update(|state| state.stop(mark, recovered.durable));
        stopped.map(drop).map_err(NodeError::NodeState)
    }

    /// Opens a generation behind this log, and stops the node.
    fn append(
        self,
        settings: &Settings,
        leadership: Leadership,
        service_version: u32,
        list: &MemberList,
    ) -> Result<(), NodeError> {
        let Self { opened, log, written, .. } = self;
        let Opened { disk, mut hot, store, lock: _lock, .. } = opened;
        let time = Anchor::measure(HostClock).wall.max(written);
        let leader = settings.node.id;
        let opening = Opening { leadership, leader, service_version, list, time };
        let ended = opening.append(log, &disk, &mut hot, &recovery(settings), &store, boot()?);
        let directory = settings.node.data_dir.clone();
        ended.map(drop).map_err(|error| NodeError::Recovery { directory, error })
    }
}

/// What the others say who are there. It binds nobody. Whoever is there and gives no answer, as it has other keys or speaks
/// another version, is not taken for dead.
pub(in crate::runtime::node) fn hear(
    settings: &Settings,
    service: &str,
    list: &MemberList,
    promised: Leadership,
) -> Result<Vec<(NodeId, Opinion)>, SurvivorError> {
    let settings = &own_address::resolve(settings, &NodeOptions::default())?;
    // A member that cannot be asked must not be taken for dead.
    let (list, resolved) = reachable(settings, list);
    resolved.map_err(host("asking the other members"))?;
    let bell = Bell::new().map_err(NodeError::Control)?;
    let mut network = Host.control(settings, bell.waker())?;
    let (mut keys, _) = KeyDesk::open(settings, &Arc::default())?;
    let (own, group) = (settings.node.id, settings.group.id);
    let constants = group_constants(settings, service).listed_by_log();
    let round = RandomState::new().hash_one(own.0);
    let canvass = Envelope { from: own, leadership: promised, message: Message::Canvass { round } };
    let question = canvass.encode(group, &constants);
    let others: Vec<_> = list.members().filter(|member| member.node() != own).collect();
    let (mut heard, mut there): (Vec<(NodeId, Opinion)>, Vec<NodeId>) = Default::default();
    let (begin, mut ask_at) = (Instant::now(), Instant::now());
    let mut buffer = [0; 2048];
    while heard.len() < others.len() && begin.elapsed() < HEAR {
        let silent = |member: &&&ListedMember| heard.iter().all(|(node, _)| *node != member.node());
        if Instant::now() >= ask_at {
            ask_at = Instant::now() + ASK_AGAIN;
            for member in others.iter().filter(silent) {
                let mut datagram = question.as_bytes().to_vec();
                keys.guard.append(own, &mut datagram);
                network.send(member.control.into(), &datagram);
            }
        }
        while let Some((length, from)) = network.receive(&mut buffer) {
            let is_at = |node| others.iter().any(|m| m.node() == node && from == m.control.into());
            let sender = others.iter().find(|member| from == member.control.into());
            there.extend(sender.map(|member| member.node()).filter(|node| !there.contains(node)));
            let bytes = &buffer[..length];
            let bytes = keys.guard.strip(bytes, |bytes| is_ours(bytes, group), |node| !is_at(node));
            let Some(Ok((said, _))) = bytes.map(|bytes| Envelope::decode(bytes, group)) else {
                continue;
            };
            if let Message::Opinion(opinion) = said.message
                && is_at(said.from)
                && opinion.round == round
                && heard.iter().all(|(node, _)| *node != said.from)
            {
                heard.push((said.from, opinion));
            }
        }
        std::thread::sleep(LOOK);
    }
    match there.into_iter().find(|node| heard.iter().all(|(from, _)| from != node)) {
        Some(node) => Err(OverrideRefusal::Mute(node).into()),
        None => Ok(heard),
    }
}
