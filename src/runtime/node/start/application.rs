//! The only part of a node that is compiled in each program: the core, for the program's service,
//! network and segment memory, and the segment allocator that supplies that memory.

use crate::erased::{AnyDisk, AnyHotTier, AnyNetwork, AnyService, AnyView, downcast};
use crate::node::threads::query_shield;
use crate::node::threads::{CoreThread, SegmentAllocatorThread};
use crossbeam_channel::Receiver;
use quorate_assembly::parts::{Connections, ControlStart, Parts, RecoveredLog, ReplayedState};
use quorate_assembly::settings::NodeSettings;
use quorate_io::clock::SystemClock;
use quorate_journal::SegmentMemory;
use quorate_journal::recovery::Recovered;
use quorate_journal::sync::Syncer;
use quorate_machine::service::Service;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::{Environment, LiveNetwork, MemoryOf};
use std::borrow::Cow;

/// A program's service, and the code that builds a core for it.
#[derive(Clone)]
pub struct Application {
    /// In its initial state.
    pub service: AnyService,
    pub(crate) assemble: Assemble,
}

impl Application {
    /// The node must be started in an environment of type `E`.
    pub fn new<E: Environment, S: Service + Clone + 'static>(service: S) -> Self {
        Self { service: AnyService::new(service), assemble: assemble::<E::Network, MemoryOf<E>, S> }
    }
}

pub(crate) type Assemble = fn(&Settings, &NodeSettings, Inputs) -> Assembled;

/// The arguments of [`Parts::new`], with their types erased.
pub(crate) struct Inputs {
    pub(crate) log: RecoveredLog<AnyDisk, AnyHotTier>,
    pub(crate) replayed: ReplayedState<AnyService>,
    pub(crate) network: Box<dyn AnyNetwork>,
    pub(crate) connections: Connections,
}

/// Owns the core, and runs it until the node ends.
pub(crate) type RunCore = Box<dyn FnMut(&mut CoreThread) + Send>;
/// Runs the segment allocator until the node ends.
pub(crate) type RunAllocator = Box<dyn FnOnce(SegmentAllocatorThread) + Send>;

/// [`Parts`], with their types erased.
pub(crate) struct Assembled {
    pub(crate) core: RunCore,
    pub(crate) syncer: Syncer<AnyDisk, AnyView>,
    pub(crate) allocator: RunAllocator,
    pub(crate) control: ControlStart,
    /// The schema for readers and its changes. `None` if the node serves no subscribers.
    pub(crate) schemas: Option<Receiver<Cow<'static, [u8]>>>,
}

fn assemble<N: LiveNetwork, M: SegmentMemory + 'static, S: Service + 'static>(
    settings: &Settings,
    node: &NodeSettings,
    inputs: Inputs,
) -> Assembled {
    let Inputs { log, replayed, network, connections } = inputs;
    let ReplayedState { state, applied, pause } = replayed;
    let mut state = state.map_service(AnyService::downcast::<S>);
    // Only a typed service can roll back from any point.
    state.panics.are_caught =
        settings.node.skip_panics && state.service().faults_in_use().is_some();
    let replayed = ReplayedState { state, applied, pause };
    let Parts { mut core, syncer, allocator, control } =
        Parts::new(node, with_memory::<M>(log), replayed, downcast::<N>(network), connections);
    core.set_pack_runs(settings.node.pack_runs);
    quorate_replica::clients::key_expiry::set_key_lifetime(
        &mut core,
        settings.node.key_lifetime_ns,
    );
    core.set_query_runner(query_shield::run);
    core.keep_stages(settings.node.stages_every, || SystemClock.now());
    core.time_batches(|| SystemClock.now(), settings.threads.own_cycles);
    let subscription = settings.subscription();
    let has_subscribers = subscription.listen.is_some() || subscription.mold.is_some();
    Assembled {
        schemas: has_subscribers.then(|| core.watch_schema()),
        core: Box::new(move |thread: &mut CoreThread| thread.run(&mut core)),
        syncer,
        allocator: Box::new(move |thread: SegmentAllocatorThread| thread.run(allocator)),
        control,
    }
}

fn with_memory<M: SegmentMemory + 'static>(
    log: RecoveredLog<AnyDisk, AnyHotTier>,
) -> RecoveredLog<AnyDisk, AnyHotTier<M>> {
    let RecoveredLog { disk, hot, store, recovered: erased, markers, notes, peers } = log;
    let segments = erased.segments.into_iter();
    let segments = segments.map(|(base, memory, view)| (base, memory.downcast(), view)).collect();
    let Recovered {
        tail, last, terms, known_commit, durable, sync, state, stateless, report, ..
    } = erased;
    let recovered = Recovered {
        tail,
        last,
        terms,
        known_commit,
        durable,
        segments,
        sync,
        state,
        stateless,
        report,
    };
    RecoveredLog { disk, hot: hot.with_memory(), store, recovered, markers, notes, peers }
}
