//! Forced recovery after quorum loss: a stopped node starts a new generation as its only voter.
//!
//! Two entries are appended to its log: the start of a term in the new generation, and the new
//! member list. The generation is recorded in the node state first. A crash in between leaves a
//! node that cannot be elected, and the recovery can be run again.

use std::time::{Duration, Instant};

use serde_json::json;
use zerocopy::IntoBytes;

use super::dry_run::DryRun;
use crate::control::disk::DiskState;
use crate::control::message::{Envelope, Message, Opinion};
use crate::control::rejoin::{
    OverrideRefusal, alone, as_survivor, is_needed, may_overwrite, next_generation,
};
use crate::frame::Predecessor;
use crate::frame::members::{ListedMember, MemberList};
use crate::io::clock::{Anchor, HostClock};
use crate::io::random::random_u64;
use crate::journal::hot::HotLog;
use crate::journal::node_state::{CleanMark, NODE_STATE_NAME, NodeState};
use crate::journal::opening::Opening;
use crate::link::Recency;
use crate::replica::alone::agreed;
use crate::replica::members::in_force;
use crate::runtime::config::Settings;
use crate::runtime::environment::{ControlNetwork, Environment, Host, MemoryOf, Transport};
use crate::runtime::node::control::Bell;
use crate::runtime::node::control::address_book::reachable;
use crate::runtime::node::control::key_reload::KeyHandler;
use crate::runtime::node::control::membership::configured;
use crate::runtime::node::open::{Handles, Opened, Opener, boot, recovery};
use crate::runtime::node::settings::{
    election_settings, group_constants, hot_settings, state_limits,
};
use crate::runtime::node::{NodeError, NodeOptions, bring_up, host, own_address};
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::service::Service;
use crate::session::State;
use crate::subscription::history::random_for_recovery;
use crate::types::{
    Commit, Generation, Leadership, Nanos, NodeId, Position, Tail, Term, Timestamp,
};

/// How long to wait for answers from the other members.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between requests to a member that has not answered.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Interval between checks for answers.
const POLL: Duration = Duration::from_millis(2);

/// The facts that an operator confirms before a forced recovery.
#[derive(Clone, Debug)]
pub struct Survey {
    /// Generation of the log.
    pub generation: Generation,
    /// The end of the log. Later entries of the group are lost.
    pub tail: Predecessor,
    /// The last leadership and position, by which elections compare logs.
    pub recency: Recency,
    /// When its last entry was written.
    pub written: Timestamp,
    /// The commit position that this node knows.
    pub commit: Commit,
    /// Each member, with its answer if it gave one.
    pub members: Vec<(ListedMember, Option<Opinion>)>,
}

/// Why a forced recovery or a discard failed. It is safe to try again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SurvivorError {
    /// The operation is unnecessary or unsafe on this node.
    #[error("{0}")]
    Refused(#[source] OverrideRefusal),
    /// The node's data directory or sockets cannot be opened.
    #[error("{0}")]
    Node(#[source] Box<NodeError>),
    /// The log has changed since it was inspected.
    #[error(
        "the log has changed since it was inspected, and now ends at position {tail}; run the command again"
    )]
    Changed {
        /// Where it ends now.
        tail: Position,
    },
    /// The log cannot be read or truncated.
    #[error("{0}")]
    Log(#[source] Box<dyn std::error::Error + Send + Sync>),
}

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

/// Inspects a stopped node's log and polls the other members. `service` must be in its initial
/// state. With `overwrite`, this log is accepted even if another member has a more recent one. No
/// file is changed.
///
/// # Errors
/// [`SurvivorError::Refused`] if, for example, the group still has a quorum.
pub fn survey<S: Service>(
    settings: &Settings,
    service: S,
    overwrite: bool,
) -> Result<Survey, SurvivorError> {
    let name = service.name().to_owned();
    require_voter(settings)?;
    let stopped = StoppedNode::inspect(settings, service)?;
    let recovered = &stopped.opened.recovered;
    let own = election_settings(settings, &recovered.state, recovered.stateless);
    let astray = recovered.state.is_astray(recovered.last);
    let opinion = stopped.opinion(settings);
    let Opinion { standing, recency, .. } = opinion;
    let said = ask_peers(&Host, settings, &name, &stopped.list, own.promised)?;
    let (generation, tail, written) = (recovered.last.generation, recovered.tail, stopped.written);
    let (commit, list) = (recovered.known_commit, stopped.list);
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

/// Starts a generation with this node as the only voter, and returns it. `by` names the operator.
///
/// # Errors
/// [`SurvivorError`].
pub fn go_on_alone<S: Service>(
    settings: &Settings,
    service: S,
    survey: &Survey,
    by: &str,
) -> Result<Generation, SurvivorError> {
    require_voter(settings)?;
    let stopped = StoppedNode::open(&Host, settings, service, &Handles::new(), false)?;
    let recovered = &stopped.opened.recovered;
    if recovered.tail != survey.tail {
        let tail = recovered.tail.position;
        stopped.close()?;
        return Err(SurvivorError::Changed { tail });
    }
    let list = alone(&stopped.list, settings.node.id)?;
    let mut events = EventSink::open(&settings.node.data_dir, settings.node.id, true)
        .map_err(host("cannot open events.jsonl"))?;
    Ok(stopped.force(settings, &list, by, &mut events)?)
}

/// Starts a generation with this node as the only voter, if its log shows it as the designated
/// primary of two. Returns whether it did.
///
/// # Errors
/// [`SurvivorError`].
pub fn go_on_as_agreed<S: Service>(settings: &Settings, service: S) -> Result<bool, SurvivorError> {
    take_over(&Host, settings, service, &Handles::new())
}

/// [`go_on_as_agreed`] in any environment.
pub(in crate::runtime::node) fn take_over<E: Environment, S: Service>(
    environment: &E,
    settings: &Settings,
    service: S,
    handles: &Handles,
) -> Result<bool, SurvivorError> {
    require_voter(settings)?;
    let stopped = StoppedNode::open(environment, settings, service, handles, false)?;
    let recovered = &stopped.opened.recovered;
    let (node_state, last) = (&recovered.state, recovered.last);
    let able = node_state.founded && !node_state.provisional;
    let events = stopped.opened.outputs.open(settings);
    let mut events = events.map_err(host("cannot open events.jsonl"))?;
    let Some(alone) = stopped.agreed.filter(|_| able) else {
        let text = "this node does not continue alone: its log no longer shows it as the designated primary, or it is provisional";
        events.emit(EventCode::SOLO_REFUSED, text, json!({}));
        stopped.close()?;
        return Ok(false);
    };
    let leadership = next_leadership(settings.node.id, node_state, last);
    let behind = recovered.tail.sequence;
    stopped.append(settings, leadership, &alone)?;
    let generation = leadership.generation;
    let text = format!(
        "the other voter is unreachable: this node, the designated primary, continues alone after entry {behind} in generation {generation}"
    );
    let fields = json!({ "generation": generation.to_string(), "entry": behind.0 });
    events.emit(EventCode::SOLO_STARTED, text, fields);
    Ok(true)
}

/// The first leadership of a generation that is newer than any this node has seen.
fn next_leadership(own: NodeId, state: &NodeState, written: Leadership) -> Leadership {
    let (promised, drawn) = (state.leadership, random_u64() as u32);
    // A node without its state may have opened a generation with the same counter before.
    let random = if state.founded { random_for_recovery(own, drawn) } else { drawn };
    Leadership {
        generation: next_generation(promised.generation.max(written.generation), random),
        term: Term(promised.term.max(written.term).0 + 1),
    }
}

/// A node whose log is recovered and whose threads do not run.
pub(in crate::runtime::node) struct StoppedNode<E: Environment> {
    pub(in crate::runtime::node) opened: Opened<E>,
    log: HotLog<MemoryOf<E>>,
    /// The member list that holds.
    pub(in crate::runtime::node) list: MemberList,
    /// The one with which it goes on alone, if that is agreed.
    agreed: Option<MemberList>,
    /// When the last entry was written.
    written: Timestamp,
    /// For the first entry of a new term.
    service_version: u32,
}

fn require_voter(settings: &Settings) -> Result<(), OverrideRefusal> {
    if settings.own().observer { Err(OverrideRefusal::Observer(settings.node.id)) } else { Ok(()) }
}

impl StoppedNode<(Host, DryRun)> {
    /// Recovers and replays the log as a start would, but keeps every change in memory.
    pub(in crate::runtime::node) fn inspect<S: Service>(
        settings: &Settings,
        service: S,
    ) -> Result<Self, SurvivorError> {
        Self::open(&(Host, DryRun), settings, service, &Handles::new(), true)
    }
}

impl<E: Environment> StoppedNode<E> {
    pub(in crate::runtime::node) fn open<S: Service>(
        environment: &E,
        settings: &Settings,
        service: S,
        handles: &Handles,
        dry_run: bool,
    ) -> Result<Self, SurvivorError> {
        let own = settings.node.id;
        // Looking must not create a node. Counters show that one has just run, on any storage.
        if handles.shared.is_none() && !settings.node.data_dir.join(NODE_STATE_NAME).exists() {
            return Err(OverrideRefusal::Stateless(own).into());
        }
        let options = &NodeOptions { quiet: true, ..NodeOptions::default() };
        let by = Opener { service: service.name(), options, handles, dry_run };
        let mut opened = Opened::open(environment, settings, by)?;
        let mut events = opened.outputs.open(settings).map_err(host("opening events.jsonl"))?;
        let mut state = State::new(service, state_limits(settings));
        let applied =
            bring_up(settings, &opened, &mut state, &mut events, None)?.replayed.at.before.position;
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
        let service_version = state.version_for_term(recovered.tail.sequence.0 == 0);
        Ok(Self { opened, log, list, agreed, written, service_version })
    }

    /// What this node would answer to a pre-vote.
    pub(super) fn opinion(&self, settings: &Settings) -> Opinion {
        let recovered = &self.opened.recovered;
        let own = election_settings(settings, &recovered.state, recovered.stateless);
        let recency = Recency { last: recovered.last, tail: Tail(recovered.tail.position) };
        let standing = as_survivor(own.standing, recovered.tail.position);
        let (hears, seen_leader, disk) = (false, false, DiskState::Good);
        Opinion { round: 0, hears, seen_leader, standing, recency, disk }
    }

    /// Opens a generation with `list`, in which this node is the only voter, and reports it.
    pub(super) fn force(
        self,
        settings: &Settings,
        list: &MemberList,
        by: &str,
        events: &mut EventSink,
    ) -> Result<Generation, NodeError> {
        let recovered = &self.opened.recovered;
        let leadership = next_leadership(settings.node.id, &recovered.state, recovered.last);
        let (generation, entry) = (leadership.generation, recovered.tail.sequence);
        self.append(settings, leadership, list)?;
        let text = format!(
            "{by} forced a new cluster: this node is the only voter of generation {generation}, which continues after entry {entry}"
        );
        let fields = json!({ "by": by, "generation": generation.to_string(), "entry": entry.0 });
        events.emit(EventCode::NEW_CLUSTER_FORCED, text, fields);
        Ok(generation)
    }

    /// An orderly stop.
    pub(in crate::runtime::node) fn close(self) -> Result<(), NodeError> {
        let recovered = &self.opened.recovered;
        let mark = CleanMark { tail: recovered.tail, commit: recovered.known_commit };
        let marked = self.opened.store.update(|state| state.stop(mark, recovered.durable));
        marked.map(drop).map_err(NodeError::NodeState)
    }

    /// Opens a generation behind this log, and stops the node.
    fn append(
        self,
        settings: &Settings,
        leadership: Leadership,
        list: &MemberList,
    ) -> Result<(), NodeError> {
        let Self { opened, log, written, service_version, .. } = self;
        let Opened { disk, mut hot, store, lock: _lock, .. } = opened;
        let time = Anchor::measure(HostClock).wall.max(written);
        let leader = settings.node.id;
        let opening = Opening { leadership, leader, service_version, list, time };
        let ended = opening.append(log, &disk, &mut hot, &recovery(settings), &store, boot()?);
        let directory = settings.node.data_dir.clone();
        ended.map(drop).map_err(|error| NodeError::Recovery { directory, error })
    }
}

/// Polls the other members with a pre-vote. A member that sends only invalid answers, because its
/// keys or version differ, is an error: it must not be taken for dead.
pub(in crate::runtime::node) fn ask_peers(
    transport: &impl Transport,
    settings: &Settings,
    service: &str,
    list: &MemberList,
    promised: Leadership,
) -> Result<Vec<(NodeId, Opinion)>, SurvivorError> {
    let settings = &own_address::resolve(settings, &NodeOptions::default())?;
    // A member that cannot be asked must not be taken for dead.
    let (list, resolved) = reachable(settings, list);
    resolved.map_err(host("cannot poll the other members"))?;
    let bell = Bell::new().map_err(NodeError::Control)?;
    let mut network = transport.control(settings, bell.waker())?;
    let mut keys = KeyHandler::for_probe(settings)?;
    let (own, group) = (settings.node.id, settings.group.id);
    let constants = group_constants(settings, service).listed_by_log();
    let round = random_u64();
    let canvass = Envelope { from: own, leadership: promised, message: Message::Canvass { round } };
    let question = canvass.encode(group, &constants);
    let others: Vec<_> = list.members().filter(|member| member.node() != own).collect();
    let (mut heard, mut there): (Vec<(NodeId, Opinion)>, Vec<NodeId>) = Default::default();
    let (begin, mut ask_at) = (Instant::now(), Instant::now());
    let mut buffer = [0; 2048];
    while heard.len() < others.len() && begin.elapsed() < ASK_TIMEOUT {
        let silent = |member: &&&ListedMember| heard.iter().all(|(node, _)| *node != member.node());
        if Instant::now() >= ask_at {
            ask_at = Instant::now() + ASK_AGAIN;
            for member in others.iter().filter(silent) {
                let mut datagram = question.as_bytes().to_vec();
                keys.protect(own, &mut datagram);
                network.send(member.control.into(), &datagram);
            }
        }
        while let Some((length, from)) = network.receive(&mut buffer) {
            let is_at = |node| others.iter().any(|m| m.node() == node && from == m.control.into());
            let sender = others.iter().find(|member| from == member.control.into());
            there.extend(sender.map(|member| member.node()).filter(|node| !there.contains(node)));
            let now = Nanos(begin.elapsed().as_nanos() as u64);
            let bytes = keys.admit(now, &mut buffer[..length], |node| !is_at(node), is_at);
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
        std::thread::sleep(POLL);
    }
    match there.into_iter().find(|node| heard.iter().all(|(from, _)| from != node)) {
        Some(node) => Err(OverrideRefusal::Mute(node).into()),
        None => Ok(heard),
    }
}
