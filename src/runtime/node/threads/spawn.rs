//! Starts a node's threads on their CPUs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Sender, bounded};

use super::output::{OutputSyncThread, WriterThread};
use super::panic_guard::Activity;
use super::placement::CorePlacement;
use super::query_shield;
use super::{CoreThread, SegmentAllocatorThread, SyncThread};
use crate::erased::AnyDisk;
use crate::node::catch_up::transport::CatchUpTransport;
use crate::node::control::{ControlThread, Ended, Sources};
use crate::node::maintenance::snapshots::SnapshotThread;
use crate::node::start::application::{RunAllocator, RunCore};
use crate::node::start::wiring::Edges;
use crate::node::{NodeError, host};
use crate::subscription::server::Server;
use quorate_io::disk::files::FileDisk;
use quorate_io::memory::reserve::reserve;
use quorate_io::process::background;
use quorate_io::process::cpu::{self, Refused};
use quorate_io::process::panic_shield::Shield;
use quorate_machine::service::ServiceKind;
use quorate_sdk::config::{Scheduling, Settings};

/// The core thread's `SCHED_FIFO` priority: above ordinary threads, and below the kernel's own.
const FIFO_PRIORITY: u8 = 10;

/// The state of all threads, before they start.
pub(crate) struct Threads {
    pub(crate) core: RunCore,
    pub(crate) allocator: RunAllocator,
    pub(crate) core_thread: CoreThread,
    pub(crate) sync_thread: SyncThread,
    pub(crate) keeper_thread: SegmentAllocatorThread,
    pub(crate) snapshot_thread: SnapshotThread,
    pub(crate) output: (WriterThread<AnyDisk>, OutputSyncThread<AnyDisk>),
    pub(crate) carrier: Option<CatchUpTransport<AnyDisk>>,
    pub(crate) server: Option<Server>,
    pub(crate) edges: Edges,
    /// Boxed, because an unoptimised build copies this struct several times on the stack of the
    /// thread that opens an engine, which may have only 2 MiB.
    pub(crate) control_thread: Box<ControlThread>,
    pub(crate) sources: Sources,
    pub(crate) core_number: Arc<AtomicU32>,
    /// The lock of the data directory.
    pub(crate) lock: FileDisk,
}

/// The control thread, which decides when the node ends, and the other threads.
pub(crate) type Running = (JoinHandle<Ended>, Vec<JoinHandle<()>>);

impl Threads {
    /// Starts the threads on their configured CPUs. Whatever the host refuses is reported in one
    /// warning.
    pub(crate) fn spawn(
        self,
        settings: &Settings,
        core: CorePlacement,
    ) -> Result<Running, NodeError> {
        self.start(settings, core).map_err(host("starting a thread"))
    }

    fn start(self, settings: &Settings, core: CorePlacement) -> std::io::Result<Running> {
        let Self {
            core: mut run_core,
            allocator: run_allocator,
            mut core_thread,
            sync_thread,
            keeper_thread,
            snapshot_thread,
            output: (output_writer, output_keeper),
            carrier,
            server,
            edges,
            mut control_thread,
            sources,
            core_number,
            lock,
        } = self;
        let placement = &settings.threads;
        if placement.lock_memory
            && let Err(refused) = cpu::lock_memory()
        {
            control_thread.events.host_refused(refused.to_string());
        }
        let (refusals, refused) = bounded::<Refused>(8);
        let named = |name: &'static str| Named { name, lock: lock.clone() };
        let mut others = Vec::new();
        let (core_cpu, fifo) = (placement.core_cpu, placement.scheduling == Scheduling::Fifo);
        let (told, guard) = (refusals.clone(), Arc::clone(&control_thread.guard));
        let panics = control_thread.monitor.service.query_panics();
        // The queries of the built-in services do not panic, and need no worker.
        let is_built_in = control_thread.monitor.identity.service.parse::<ServiceKind>().is_ok();
        // Nor do those services allocate.
        if !is_built_in {
            let (reserve, supplier) = reserve();
            core_thread.observer.reserve = Some(reserve);
            others.push(named("memory").spawn(move || supplier.run())?);
        }
        others.push(named("core").spawn(move || {
            core_number.store(cpu::this_thread().0.cast_unsigned(), Ordering::Release);
            core.leave_background();
            pin(core_cpu, &told);
            if fifo && let Err(refusal) = cpu::schedule_fifo(FIFO_PRIORITY) {
                let _ = told.try_send(refusal); // each thread has a slot
            }
            drop(told);
            let _ = guard.run(Activity::Core, || {
                let shield = if is_built_in { Ok(Shield::default()) } else { Shield::new() };
                let shield = shield.expect("cannot start the thread for queries");
                let watch = Arc::clone(&core_thread.observer.watch);
                query_shield::install(shield, panics, Arc::clone(&watch));
                watch.watch(|| run_core(&mut core_thread));
            });
        })?);
        let (sync_cpu, told) = (placement.sync_cpu, refusals.clone());
        let failures = control_thread.storage.sync_failures.0.clone();
        others.push(named("sync").spawn(move || {
            pin(sync_cpu, &told);
            drop(told);
            sync_thread.run(&failures);
        })?);
        let polls = super::polling::polls(placement);
        others.push(named("output").spawn(move || output_writer.run(polls))?);
        others.push(named("outsync").spawn(move || output_keeper.run())?);
        others.push(named("keeper").spawn(move || run_allocator(keeper_thread))?);
        let (told, guard) = (refusals.clone(), Arc::clone(&control_thread.guard));
        others.push(named("snapshot").spawn(move || {
            if let Err(refusal) = background::stand_back(background::Work::Paced) {
                let _ = told.try_send(refusal); // each thread has a slot
            }
            drop(told);
            let _ = guard.run(Activity::Snapshot, || snapshot_thread.run());
        })?);
        if let Some(carrier) = carrier {
            others.push(named("lane").spawn(move || carrier.run())?);
        }
        if let Some(server) = server {
            others.push(named("serve").spawn(move || server.run(polls))?);
        }
        if let Some(listener) = edges.listener {
            others.push(named("edges").spawn(move || listener.run())?);
        }
        if let Some(log) = edges.log {
            others.push(named("edge-log").spawn(move || log.run())?);
        }
        if let Some(supervisor) = edges.supervisor {
            others.push(named("modules").spawn(supervisor)?);
        }
        control_thread.monitor.probes.hold_lock(Some(lock.clone()));
        control_thread.monitor.probes.vitals.run(Arc::clone(&control_thread.shared), settings.disk);
        let (control_cpu, told) = (placement.control_cpu, refusals);
        let control = named("control").spawn(move || {
            pin(control_cpu, &told);
            drop(told);
            control_thread.run(sources, &refused)
        })?;
        Ok((control, others))
    }
}

/// A thread that keeps the data directory locked until it has closed its files and sockets. The next
/// holder of the lock can therefore also open the node's ports.
struct Named {
    name: &'static str,
    lock: FileDisk,
}

impl Named {
    fn spawn<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<JoinHandle<T>> {
        let Self { name, lock } = self;
        thread::Builder::new().name(format!("quorate-{name}")).spawn(move || {
            let result = work();
            drop(lock);
            result
        })
    }
}

fn pin(cpu: Option<usize>, refusals: &Sender<Refused>) {
    if let Some(Err(refusal)) = cpu.map(cpu::pin_thread) {
        let _ = refusals.try_send(refusal); // each thread has a slot
    }
}
