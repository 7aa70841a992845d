//! Forced recovery after quorum loss: a stopped node starts a new generation as its only voter.
//!
//! Two entries are appended to its log: the start of a term in the new generation, and the new
//! member list. After a crash, the next start finds both and leads, or undoes the recovery.

use super::comparison::compare_all;
use super::dry_run::DryRun;
use super::poll::ask_peers;
use crate::erased::{AnyEnvironment, AnyMemory};
use crate::node::control::cluster::feature_level::{level_markers, store_markers_for_raise};
use crate::node::control::cluster::membership::configured;
use crate::node::start::bring_up;
use crate::node::start::open::{Handles, Opened, Opener, boot, recovery};
use crate::node::start::settings::{node_settings, state_limits};
use crate::node::{NodeError, NodeOptions, host};
use quorate_admin::forks;
use quorate_admin::status::Fork;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_assembly::stopped::StoppedLog;
use quorate_base::frame::Predecessor;
use quorate_base::frame::history::{HistoryFacts, Plan, Scope, Seen, Summary};
use quorate_base::frame::levels::{Capability, LOWEST_LED_LEVEL};
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::generations::{self, Wait};
use quorate_base::link::Recency;
use quorate_base::types::{Commit, Generation, Leadership, NodeId, Position, Timestamp};
use quorate_control::forced_recovery::former_voters;
use quorate_control::forced_recovery::online::overwrite_list;
use quorate_control::forced_recovery::rules::{OverrideRefusal, alone, next_generation};
use quorate_control::message::PreVoteReply;
use quorate_io::clock::{Anchor, SystemClock, wall_time};
use quorate_io::random::random_u64;
use quorate_journal::hot::HotLog;
use quorate_journal::recovery::new_generation::Opening;
use quorate_journal::state::history_notes::read_wait;
use quorate_journal::state::node_state::{CleanMark, NODE_STATE_NAME};
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_replica::cluster::designated_primary::agreed;
use quorate_replica::cluster::history::facts;
use quorate_replica::cluster::members::in_force;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::Host;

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
    pub members: Vec<(ListedMember, Option<PreVoteReply>)>,
}

/// Why a forced recovery or a discard failed. It is safe to try again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForcedRecoveryError {
    /// The operation is unnecessary or unsafe on this node.
    #[error("{0}")]
    Refused(#[source] OverrideRefusal),
    /// The node's data directory or sockets cannot be opened.
    #[error("{0}")]
    Node(#[source] Box<NodeError>),
    /// A member's DNS name has no address, so the member cannot be polled.
    #[error(
        "cannot tell whether node {node} runs: cannot resolve {host}: {why}. Repair DNS or, if \
         that node is certainly down, pass --assume-down {node}"
    )]
    Unresolved {
        /// The member.
        node: NodeId,
        /// Its DNS name.
        host: String,
        /// The resolver's message.
        why: String,
    },
    /// This host cannot send to a member, so the member cannot be polled.
    #[error(
        "cannot tell whether node {node} runs: this host cannot send to it: {why}. Repair this \
         host's network or, if that node is certainly down, pass --assume-down {node}"
    )]
    NoRoute {
        /// The member.
        node: NodeId,
        /// The kernel's error.
        why: std::io::Error,
    },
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

impl From<NodeError> for ForcedRecoveryError {
    fn from(error: NodeError) -> Self {
        Self::Node(Box::new(error))
    }
}

impl From<OverrideRefusal> for ForcedRecoveryError {
    fn from(refusal: OverrideRefusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Inspects a stopped node's log and polls the other members. `service` must be in its initial
/// state. With `overwrite`, this log is accepted even if another member has a more recent one. No
/// file is changed. The operator states that the members in `down` are not running.
///
/// The second result describes each other history that would lose commands.
///
/// # Errors
/// [`ForcedRecoveryError::Refused`] if, for example, the group still has a quorum.
pub fn survey_with_forks<S: Service>(
    settings: &Settings,
    service: S,
    overwrite: bool,
    down: &[u16],
) -> Result<(Survey, Vec<String>), ForcedRecoveryError> {
    let name = service.name().to_owned();
    let stopped = StoppedNode::inspect(settings, service)?;
    let recovered = &stopped.opened.recovered;
    let promised = recovered.state.leadership;
    let recency = stopped.rules.pre_vote.recency;
    let said = ask_peers(&Host, settings, &name, &stopped.list, promised, down)?;
    let (generation, tail, written) = (recovered.last.generation, recovered.tail, stopped.written);
    let (commit, list) = (recovered.known_commit, stopped.list);
    stopped.rules.may_force(&said, overwrite)?;
    let of = |node| said.iter().find(|(from, _)| *from == node).map(|(_, said)| *said);
    let members = list.members().map(|member| (*member, of(member.node()))).collect();
    let has_met_another = stopped.awaited.is_some()
        || (recovered.state.left && promised.generation != generation)
        || said.iter().any(|(_, it)| it.recency.last.generation > generation);
    let compared: Vec<_> = compare_all(settings, &stopped, &said)?.iter().map(Fork::from).collect();
    let forks = forks::lost(&compared, has_met_another);
    Ok((Survey { generation, tail, recency, written, commit, members }, forks))
}

/// Starts a generation with this node as the only voter, and returns it. `by` names the operator.
/// With `overwrite`, the generation also supersedes one that the other members have forced without
/// this node.
pub fn force_stopped<S: Service>(
    settings: &Settings,
    service: S,
    survey: &Survey,
    by: &str,
    overwrite: bool,
) -> Result<Generation, ForcedRecoveryError> {
    let stopped = StoppedNode::open(&Host, settings, service, &Handles::new(), false)?;
    let recovered = &stopped.opened.recovered;
    if recovered.tail != survey.tail {
        let tail = recovered.tail.position;
        stopped.close()?;
        return Err(ForcedRecoveryError::Changed { tail });
    }
    let list = alone(&stopped.list, settings.node.id)?;
    let mut events = EventSink::open(&settings.node.data_dir, settings.node.id, true)
        .map_err(host("cannot open events.jsonl"))?;
    let answers = survey.members.iter().filter_map(|(_, answer)| *answer);
    let (plan, above) = stopped.rules.forcing(answers, overwrite);
    Ok(stopped.force(settings, &list, &plan, by, above, &mut events)?)
}

/// Starts a generation on a log that has just been restored. It overwrites the other members, ranks
/// above `highest`, and gives up what all the `seen` logs hold now.
///
/// # Errors
/// [`ForcedRecoveryError`].
#[doc(hidden)]
pub fn force_restored_over<S: Service>(
    settings: &Settings,
    service: S,
    highest: Generation,
    seen: &Seen,
    by: &str,
) -> Result<Generation, ForcedRecoveryError> {
    let own = settings.node.id;
    let stopped = StoppedNode::open_or_create(&Host, settings, service, &Handles::new(), false)?;
    let list = overwrite_list(&stopped.list, &stopped.intended(settings), own)?;
    let mut events = EventSink::open(&settings.node.data_dir, own, true)
        .map_err(host("cannot open events.jsonl"))?;
    // The others may have forced a generation without this node, and may not answer now.
    let above = next_generation(highest.max(stopped.rules.highest_generation()), 0);
    let plan = Plan { scope: Scope::Recovery, seen: *seen };
    Ok(stopped.force(settings, &list, &plan, by, above, &mut events)?)
}

/// Starts a generation with this node as the only voter, if its log shows it as the designated
/// primary of two. Returns whether it did.
pub(crate) fn take_over<S: Service>(
    environment: &dyn AnyEnvironment,
    settings: &Settings,
    service: S,
    handles: &Handles,
) -> Result<bool, ForcedRecoveryError> {
    let stopped = StoppedNode::open(environment, settings, service, handles, false)?;
    let recovered = &stopped.opened.recovered;
    let able = recovered.state.founded && !recovered.state.provisional;
    let events = stopped.opened.outputs.open(settings);
    let mut events = events.map_err(host("cannot open events.jsonl"))?;
    let Some(alone) = stopped.agreed.filter(|_| able) else {
        events.solo_refused();
        stopped.close()?;
        return Ok(false);
    };
    let rank = generations::automatic(settings.node.id, random_u64() as u32);
    let leadership = stopped.rules.next_leadership(Generation::default(), rank);
    let behind = recovered.tail.sequence;
    stopped.append(settings, leadership, &alone, None)?;
    events.solo_started(leadership.generation, behind);
    Ok(true)
}

/// A node whose log is recovered and whose threads do not run.
pub(crate) struct StoppedNode {
    pub(crate) opened: Opened,
    log: HotLog<AnyMemory>,
    /// The member list in force.
    pub(crate) list: MemberList,
    pub(super) rules: StoppedLog,
    /// The member list with which the node may continue alone, if it is the designated primary.
    agreed: Option<MemberList>,
    /// When the last entry was written.
    written: Timestamp,
    /// For the first entry of a new term.
    service_version: u32,
    /// The feature level in use.
    level: u64,
    /// Why the node waits for an operator.
    pub(super) awaited: Option<Wait>,
    pub(super) history: HistoryFacts,
    /// The feature level of the log's first entry, or 0 if that is not recorded.
    pub(super) founding_level: u64,
}

impl StoppedNode {
    /// Recovers and replays the log as a start would, but keeps every change in memory.
    pub(crate) fn inspect<S: Service>(
        settings: &Settings,
        service: S,
    ) -> Result<Self, ForcedRecoveryError> {
        Self::open(&(Host, DryRun), settings, service, &Handles::new(), true)
    }

    pub(crate) fn open<S: Service>(
        environment: &dyn AnyEnvironment,
        settings: &Settings,
        service: S,
        handles: &Handles,
        dry_run: bool,
    ) -> Result<Self, ForcedRecoveryError> {
        // An inspection must not create a node. If counters exist, one has just run, on any
        // storage.
        if handles.shared.is_none() && !settings.node.data_dir.join(NODE_STATE_NAME).exists() {
            return Err(OverrideRefusal::Stateless(settings.node.id).into());
        }
        Self::open_or_create(environment, settings, service, handles, dry_run)
    }

    fn open_or_create<S: Service>(
        environment: &dyn AnyEnvironment,
        settings: &Settings,
        service: S,
        handles: &Handles,
        dry_run: bool,
    ) -> Result<Self, ForcedRecoveryError> {
        let own = settings.node.id;
        let options = &NodeOptions { quiet: true, ..NodeOptions::default() };
        let by = Opener { service: service.name(), options, handles, dry_run };
        let mut opened = Opened::open(environment, settings, by)?;
        let mut events = opened.outputs.open(settings).map_err(host("opening events.jsonl"))?;
        let mut state = State::new(service, state_limits(settings));
        let applied = bring_up(settings, &opened, &mut state, &mut events, None)?
            .replay
            .replayed
            .at
            .before
            .position;
        let recovered = &mut opened.recovered;
        let node = node_settings(settings);
        let (log, _) = node.hot_log(recovered);
        let agreed = agreed(&log, &state, applied, own);
        let mut list = in_force(&log, &state, applied).list;
        if list.is_empty() {
            list = node.list;
        }
        let newest = log.frames(applied, recovered.tail.position).last();
        let written = newest.map_or(state.time(), |(_, header, _)| header.timestamp());
        let service_version = state.version_for_term(recovered.tail.sequence.0 == 0);
        let level = node.levels(&level_markers(settings)).in_use().max(state.feature_level());
        let wait = read_wait(&opened.disk, opened.recovered.state.leadership);
        let awaited = wait.map_err(host("reading why the node waits"))?;
        let history = facts(&log, &state, applied);
        let founding_level = state.founding_level();
        let rules = StoppedLog::new(&opened.recovered, &list, awaited);
        Ok(Self {
            opened,
            log,
            list,
            rules,
            agreed,
            written,
            service_version,
            level,
            awaited,
            history,
            founding_level,
        })
    }

    /// The member list with the voters from before any forced recovery.
    pub(super) fn intended(&self, settings: &Settings) -> MemberList {
        if Capability::FormerVoters.is_enabled_at(self.level) {
            former_voters::restored(&self.list)
        } else {
            configured(settings)
        }
    }

    /// Opens a generation that is higher than `above`, and reports it. This node is the only voter
    /// of `list`. What the node itself has stored is added to `plan`.
    pub(super) fn force(
        self,
        settings: &Settings,
        list: &MemberList,
        plan: &Plan,
        by: &str,
        above: Generation,
        events: &mut EventSink,
    ) -> Result<Generation, NodeError> {
        let recovered = &self.opened.recovered;
        let rank = generations::chosen(settings.node.id, wall_time(), random_u64() as u32);
        let leadership = self.rules.next_leadership(above, rank);
        let (generation, entry) = (leadership.generation, recovered.tail.sequence);
        let list = former_voters::mark(&self.list, list);
        let own = self.history.summary().unwrap_or_else(|| {
            let mut own = Summary::default();
            own.last.time = self.written;
            own
        });
        let plan = self.rules.completed(plan, &own);
        self.append(settings, leadership, &list, Some(&plan))?;
        events.new_cluster_forced(by, generation, entry);
        Ok(generation)
    }

    /// Records a clean shutdown.
    pub(crate) fn close(self) -> Result<(), NodeError> {
        let recovered = &self.opened.recovered;
        let mark = CleanMark { tail: recovered.tail, commit: recovered.known_commit };
        let marked = self.opened.store.update(|state| state.stop(mark, recovered.durable));
        marked.map(drop).map_err(NodeError::NodeState)
    }

    /// Appends the first entries of a new generation to the log, and closes the node.
    fn append(
        self,
        settings: &Settings,
        leadership: Leadership,
        list: &MemberList,
        plan: Option<&Plan>,
    ) -> Result<(), NodeError> {
        let known_commit = self.agreed.is_none().then_some(self.opened.recovered.known_commit);
        // A log without history facts gets them here, and not with its next term. It would otherwise
        // lack the plan, and the other nodes could not tell that their later entries were given up.
        let feature_level = if self.history.summary().is_none() {
            store_markers_for_raise(&settings.node.data_dir)
                .map_err(host("writing to node.data_dir"))?;
            LOWEST_LED_LEVEL as u16
        } else {
            0
        };
        let Self { opened, log, written, service_version, .. } = self;
        let Opened { disk, mut hot, store, lock: _lock, .. } = opened;
        let time = Anchor::measure(SystemClock).wall.max(written);
        let leader = settings.node.id;
        let opening = Opening { leadership, leader, service_version, feature_level, list, time };
        let log = (log, known_commit);
        let ended =
            opening.append(plan, log, &disk, &mut hot, &recovery(settings), &store, boot()?);
        let directory = settings.node.data_dir.clone();
        ended.map(drop).map_err(|error| NodeError::Recovery { directory, error })
    }
}
