//! Creates the state machines of a node's threads, and connects them.

use std::sync::Arc;

use crossbeam_channel::Sender;

use super::CoreParts;
use super::settings::{LevelMarkers, NodeSettings};
use quorate_base::frame::capacity::LimitId;
use quorate_base::frame::controls::GroupControl;
use quorate_base::frame::lineage::{Succession, generation_begun};
use quorate_base::frame::members::MemberList;
use quorate_base::generations;
use quorate_base::link::{ControlLink, CoreWakers, EventSender, ListInForce, Shared};
use quorate_base::peer_notes::PeerNotes;
use quorate_base::types::{Applied, Commit, Nanos, Position};
use quorate_control::cluster::limits::{Limit, Limits};
use quorate_control::cluster::skips::Skips;
use quorate_control::controller::{Controller, ControllerSettings};
use quorate_control::forced_recovery::ancestry::Ancestry;
use quorate_control::forced_recovery::overwrite::Modes;
use quorate_control::membership::changes::Changes;
use quorate_control::rollback::RollbackStart;
use quorate_journal::hot::HotLog;
use quorate_journal::recovery::Recovered;
use quorate_journal::segment::allocator::SegmentAllocator;
use quorate_journal::state::node_state::NodeStateStore;
use quorate_journal::state::start_notes::StartNotes;
use quorate_journal::sync::Syncer;
use quorate_journal::{Disk, HotTier, SegmentMemory};
use quorate_machine::service::{Capacity, Service};
use quorate_machine::session::{Checkpoint, State};
use quorate_replica::apply::output::OutputTap;
use quorate_replica::clients::identities::IdentityLink;
use quorate_replica::cluster::designated_primary::agreed;
use quorate_replica::cluster::fix_sessions::FixLink;
use quorate_replica::cluster::members::in_force;
use quorate_replica::maintenance::skip_files::StoredPause;
use quorate_replica::{Core, Start};
use quorate_transport::stream::network::Network;

/// A node's storage after recovery.
pub struct RecoveredLog<D: Disk, H: HotTier> {
    pub disk: D,
    pub hot: H,
    pub store: Arc<NodeStateStore<D::File>>,
    pub recovered: Recovered<H::Memory, H::View>,
    pub markers: LevelMarkers,
    pub notes: StartNotes,
    pub peers: PeerNotes,
}

/// A node's state after the replay.
pub struct ReplayedState<S> {
    pub state: State<S>,
    pub applied: Applied,
    /// The pause, and whether the node has certainly never applied its entry.
    pub pause: Option<(StoredPause, bool)>,
}

/// What connects the core to the threads that its host creates.
pub struct Connections {
    pub shared: Shared,
    pub wakers: CoreWakers,
    /// Receives the service's events.
    pub outlet: Option<EventSender>,
    /// Receives the messages that the service publishes.
    pub output: Option<OutputTap>,
    /// Receives the replay hashes.
    pub recorder: Option<Sender<Checkpoint>>,
    pub identities: Option<IdentityLink>,
    pub fix: Option<FixLink>,
}

/// The state machines of the core, sync, segment allocator and control threads.
pub struct Parts<D: Disk, H: HotTier, N, S> {
    pub core: Core<N, H::Memory, S>,
    pub syncer: Syncer<D, H::View>,
    pub allocator: SegmentAllocator<D, H>,
    pub control: ControlStart,
}

/// The controller before its start. Its modes and addresses depend on the logged member list.
pub struct ControlStart {
    /// The newest member list in the log, or an empty one.
    pub logged: MemberList,
    pub settings: ControllerSettings,
    link: ControlLink,
    shared: Shared,
}

impl ControlStart {
    #[must_use]
    pub fn start(self, now: Nanos, modes: Modes) -> (Controller, ControlLink) {
        let settings = ControllerSettings { modes, ..self.settings };
        (Controller::new(now, settings, self.shared), self.link)
    }
}

impl<D: Disk + Clone, H: HotTier, N: Network, S: Service> Parts<D, H, N, S> {
    pub fn new(
        settings: &NodeSettings,
        log: RecoveredLog<D, H>,
        mut replayed: ReplayedState<S>,
        network: N,
        connections: Connections,
    ) -> Self {
        let RecoveredLog { disk, hot, store, mut recovered, markers, notes, peers } = log;
        let Connections { shared, wakers, outlet, output, recorder, identities, fix } = connections;
        let (mut log, views) = settings.hot_log(&mut recovered);
        log.plant(settings.mutants);
        let mut controller = controller_settings(settings, &recovered, &mut replayed, &markers);
        let ReplayedState { state, applied, .. } = replayed;
        controller.members.plant(settings.mutants);
        if agreed(&log, &state, applied.0, settings.node).is_some() {
            controller.members.grant();
        }
        let logged = in_force(&log, &state, applied.0).list;
        controller.wants_snapshot = notes.wants_snapshot;
        controller.rollback.notes = peers;
        controller.ancestry = ancestry(&log, &state, applied.0);

        let start = Start {
            fence: recovered.state.leadership,
            // A snapshot holds only committed entries, even if no sync marker covers them yet.
            commit: recovered.known_commit.max(Commit(applied.0)),
            applied,
            durable: recovered.durable,
            unsure_to: recovered.state.unsure_to,
            cut_epoch: recovered.sync.epoch,
            tail: recovered.tail,
        };
        let mut core_settings = settings.core(recovered.identity());
        if let Some(sessions) = controller.limits.get(LimitId::SESSIONS) {
            core_settings.lanes_max = sessions.room as usize;
        }
        let CoreParts { mut core, control: link, sync, allocator, shared, .. } =
            CoreParts::connect(core_settings, network, log, state, shared, wakers, start)
                .with_session_quotas(settings.session_quotas.clone());
        core.pause_before(controller.skips.pause());
        core.resume_from(notes);
        core.set_outlet(outlet);
        core.link_fix_sessions(fix);
        core.share_usage(Arc::clone(&controller.limits.usage));
        if let Some(output) = output {
            core.set_output(output);
        }
        if let Some(recorder) = recorder {
            core.set_recorder(recorder);
        }
        if let Some(identities) = identities {
            core.link_identities(identities);
        }

        let tail_base = recovered.tail.position.segment_base(settings.segment_bytes);
        let lowest = views.first().map_or(tail_base, |(base, _)| *base);
        let next = views.last().map_or(tail_base, |(base, _)| base.plus(settings.segment_bytes));
        let (words, syncer) = (|| Arc::clone(&shared), settings.syncer());
        let mut syncer =
            Syncer::new(disk.clone(), store, sync, words(), syncer, recovered.sync, views);
        // Recovery zero-fills the files that it rewrites. The last run may only have reserved another.
        if !recovered.report.rewritten.contains(&tail_base) {
            syncer.note_reserved(tail_base);
        }
        let mut allocator = SegmentAllocator::new(
            disk,
            hot,
            allocator,
            words(),
            settings.allocator(),
            lowest,
            next,
        );
        allocator.mutants = settings.mutants;
        let control = ControlStart { logged, settings: controller, link, shared };
        Self { core, syncer, allocator, control }
    }
}

/// The changes of generation in the applied entries, and in the log after `applied`.
fn ancestry<M: SegmentMemory, S: Service>(
    log: &HotLog<M>,
    state: &State<S>,
    applied: Position,
) -> Ancestry {
    let unapplied = log.frames(applied, log.tail().position);
    let unapplied = unapplied.filter_map(|(_, header, payload)| generation_begun(&header, payload));
    let output = state.output();
    let terms = output.lineage().terms().iter().map(|term| term.generation);
    Succession::between(terms.chain(unapplied)).collect()
}

fn controller_settings<M, V, S: Service>(
    settings: &NodeSettings,
    recovered: &Recovered<M, V>,
    replayed: &mut ReplayedState<S>,
    markers: &LevelMarkers,
) -> ControllerSettings {
    let state = &mut replayed.state;
    let mut election = settings.election(&recovered.state, recovered.stateless);
    if recovered.last.generation.counter > 0 {
        election.generation_random =
            generations::restored(settings.started_at, election.generation_random);
    }

    for control in GroupControl::ALL {
        if let Some(set) = state.control(control) {
            election.take(control, set.value);
        }
    }
    let mut skips = Skips::new(settings.node, state.skipped_mut().clone(), settings.mutants);
    if let Some((StoredPause { entry, since, cause }, unapplied)) = replayed.pause {
        skips.pause_before(entry, unapplied, since, recovered.tail.position, cause);
    }
    let limits = LimitId::all().filter_map(|id| {
        let Capacity { name, limit: in_force, room, used, .. } = state.capacity(id)?;
        Some(Limit { id, name, in_force, room, is_measured: used.is_some() })
    });
    let mut constants = settings.constants(state.service().name());
    if state.control(GroupControl::Durability).is_some_and(|set| set.is_chosen()) {
        constants = constants.durability_by_log();
    }
    let rollback = RollbackStart {
        instance: election.instance,
        incarnation: recovered.state.incarnation,
        notes: PeerNotes::default(),
        tail: recovered.tail.position,
    };
    ControllerSettings {
        limits: Limits::new(settings.node, election.instance, limits.collect()),
        election,
        heartbeat_ns: settings.heartbeat_ns,
        members: Changes::new(settings.node, settings.list, ListInForce::default()),
        primary_second_ns: settings.primary_second_ns,
        reboot_ns: settings.reboot_ns,
        primary_doublings: settings.primary_doublings,
        constants,
        levels: settings.levels(markers),
        service_versions: state.service().versions().into(),
        service_version: state.service_version(),
        skips,
        wants_snapshot: false,
        modes: Modes::default(),
        ancestry: Ancestry::default(),
        disk: settings.disk,
        durability: settings.durability,
        rollback,
    }
}
