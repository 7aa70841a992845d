//! A user's service in the deterministic simulator.

mod audit;
mod difference;
#[cfg_attr(not(feature = "io"), path = "no_fresh.rs")]
mod fresh;
mod history;
mod report;
mod run;
mod timers;

use core::cell::OnceCell;
use core::fmt;
use core::marker::PhantomData;
use core::panic::Location;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::fresh::FreshProcesses;
use self::report::Finding;
pub use self::report::{Cause, Failure, Summary};
pub use self::timers::Timers;
use super::Rng;
use crate::service::schema::unreadable_types;
use crate::service::{IdentityName, Service};
use crate::sim::workload::guest::Cluster;
use crate::typed::Machine;
use quorate_machine::testing::harness::identity_name;
use quorate_machine::testing::instance::check_successor;
use quorate_machine::testing::probe::{AnyService, Probe, downcast};
use quorate_machine::testing::step::{Entry, Step, encode};

const CLIENTS_MAX: usize = 8;
/// How often a failing log is replayed. Two `HashMap`s with two keys agree half of the time, so
/// it takes many instances to name the same entry in every attempt.
const REPLAYS: usize = 24;
/// The real time before a log is replayed, so that a clock that counts whole seconds has moved.
const CLOCK_TICK: Duration = Duration::from_secs(1);

type Build = Arc<dyn Fn() -> Probe + Send + Sync>;
type Generator = Box<dyn Fn(&mut Rng, &dyn AnyService, Option<&str>) -> Vec<u8>>;
/// Its error is appended to the report.
type Invariant = Box<dyn Fn(&Observed<'_>) -> Result<(), String>>;

/// What an invariant may look at after an entry.
struct Observed<'a> {
    service: &'a dyn AnyService,
    entry: &'a Entry,
    /// The entry as text, which all instances and invariants share.
    text: &'a OnceCell<String>,
    timers: Timers<'a>,
}

/// Runs a cluster of your service through crashes, partitions, snapshots, session expiry and
/// upgrades, on one thread and in virtual time.
///
/// Each seed is one run of three or five nodes, with a few hundred commands and batches. Every node
/// must have the same state, replies, timers, events and streams. So must further instances that
/// roll each command back first, or restart from snapshots. At the end, those instances expire the
/// remaining sessions and jump to the pending timers. The log is then applied again in
/// [fresh processes](Self::without_fresh_processes), whose wall clock shows another time.
///
/// Optimise the simulator with `opt-level = 2` and `debug-assertions = false` under
/// `[profile.test.package."*"]`.
///
/// ```no_run
/// use quorate::service::Sequencer;
/// use quorate::testing::Simulation;
///
/// let summary = Simulation::new(Sequencer::new)
///     .workload_raw(|rng, _, _| rng.next_u64().to_le_bytes().to_vec())
///     .step_invariant(|_, step| step.messages.iter().all(|message| message.bytes.len() == 8))
///     .run(0..100)?;
/// assert!(summary.messages > 0);
/// # Ok::<(), quorate::testing::Failure>(())
/// ```
#[must_use = "a simulation does nothing until `run` is called"]
pub struct Simulation<S> {
    setup: Setup,
    service: PhantomData<fn() -> S>,
}

/// A simulation without its service's type.
struct Setup {
    build: Build,
    old: Option<Build>,
    clients: Vec<Option<IdentityName>>,
    workload: Option<Generator>,
    queries: Option<Generator>,
    invariants: Vec<(&'static Location<'static>, Invariant)>,
    uses_processes: bool,
}

impl<S: Service + 'static> Simulation<S> {
    /// Simulates the service that `constructor` creates in its initial state. If the service runs
    /// several versions, odd seeds start at an older one and upgrade.
    pub fn new(constructor: impl Fn() -> S + Send + Sync + 'static) -> Self {
        let setup = Setup {
            build: Arc::new(move || Probe::new(Box::new(constructor()))),
            old: None,
            clients: Vec::new(),
            workload: None,
            queries: None,
            invariants: Vec::new(),
            uses_processes: true,
        };
        Self { setup, service: PhantomData }.clients(&[Some("alice"), Some("bob"), None])
    }

    /// Sets the identity of each client; `None` is anonymous. The default is `alice`, `bob` and one
    /// anonymous client. Panics unless there are 1 to 8, with valid names.
    #[track_caller]
    pub fn clients(mut self, identities: &[Option<&str>]) -> Self {
        let count = identities.len();
        assert!(
            (1..=CLIENTS_MAX).contains(&count),
            "expected 1 to {CLIENTS_MAX} clients, not {count}"
        );
        self.setup.clients = identities.iter().map(|name| name.map(identity_name)).collect();
        self
    }

    /// Starts every run with an old build. The nodes change to the new build one at a time, and then
    /// raise the version. Workloads and invariants see the new build throughout.
    pub fn upgrade_from<O: Service + 'static>(
        mut self,
        old: impl Fn() -> O + Send + Sync + 'static,
    ) -> Self {
        self.setup.old = Some(Arc::new(move || Probe::new(Box::new(old()))));
        self
    }

    /// Like [`workload_with`](Self::workload_with), for encoded commands.
    pub fn workload_raw(
        mut self,
        command: impl Fn(&mut Rng, &S, Option<&str>) -> Vec<u8> + 'static,
    ) -> Self {
        self.setup.workload =
            Some(Box::new(move |rng, state, name| command(rng, downcast(state), name)));
        self
    }

    /// Like [`queries`](Self::queries), for encoded queries.
    pub fn queries_raw(mut self, query: impl Fn(&mut Rng) -> Vec<u8> + 'static) -> Self {
        self.setup.queries = Some(Box::new(move |rng, _, _| query(rng)));
        self
    }

    /// Adds a condition that must hold after every entry. It may also panic, as `assert_eq!` does.
    #[track_caller]
    pub fn invariant(self, holds: impl Fn(&S) -> bool + 'static) -> Self {
        self.with_invariant(move |it| {
            holds(downcast(it.service)).then_some(()).ok_or_else(String::new)
        })
    }

    /// Adds an invariant that also sees the entry, with its result and messages. It is called for
    /// several instances, so it should keep no state of its own.
    #[track_caller]
    pub fn step_invariant(self, holds: impl Fn(&S, &Step<S>) -> bool + 'static) -> Self {
        self.with_invariant(move |it| {
            let text = it.text.get_or_init(|| it.entry.text(it.service.text_form()));
            let step = Step::with_text(text.clone(), it.entry.clone());
            holds(downcast(it.service), &step).then_some(()).ok_or_else(String::new)
        })
    }

    /// Adds an invariant that also sees the pending timers. Use it to require a timer for all work
    /// that waits for one: `timers.scheduled(SWEEP).is_some() || state.orders.is_empty()`.
    #[track_caller]
    pub fn timer_invariant(self, holds: impl Fn(&S, &Timers<'_>) -> bool + 'static) -> Self {
        self.with_invariant(move |it| {
            let holds = holds(downcast(it.service), &it.timers);
            holds.then_some(()).ok_or_else(|| format!("; {}", it.timers))
        })
    }

    #[track_caller]
    fn with_invariant(
        mut self,
        check: impl Fn(&Observed<'_>) -> Result<(), String> + 'static,
    ) -> Self {
        self.setup.invariants.push((Location::caller(), Box::new(check)));
        self
    }

    /// Runs everything in this process, which misses most uses of a `static` or of the wall clock.
    ///
    /// By default, [`run`](Self::run) forks the process before the first seed. Copies of that
    /// process apply each log again, with a restart in between. They have no other threads, and
    /// the files that were open are replaced by `/dev/null`. Opt out if your service needs either.
    pub fn without_fresh_processes(mut self) -> Self {
        self.setup.uses_processes = false;
        self
    }

    /// Runs the seeds in order. It takes at least a second, to notice a service that reads a clock.
    /// Panics if there are no seeds.
    ///
    /// # Errors
    /// The first failed check. A workload of which no command takes effect fails too.
    pub fn run(&self, seeds: impl IntoIterator<Item = u64>) -> Result<Summary, Failure> {
        self.setup.run(&mut seeds.into_iter())
    }
}

impl<M: Machine> Simulation<M> {
    /// Sets the function that draws each command, of at most 8,000 encoded bytes. Use few distinct
    /// keys, so that commands interact, and include commands that are rejected.
    pub fn workload(self, command: impl Fn(&mut Rng) -> M::Command + 'static) -> Self {
        self.workload_with(move |rng, _, _| command(rng))
    }

    /// Like [`workload`](Self::workload), and also passes a recent state and the sender's identity.
    pub fn workload_with(
        self,
        command: impl Fn(&mut Rng, &M, Option<&str>) -> M::Command + 'static,
    ) -> Self {
        self.workload_raw(move |rng, state, name| encode(&command(rng, state, name)))
    }

    /// Sets the function that draws a query after each entry. The query must not panic, and rollbacks
    /// and restarts must not change its answer.
    pub fn queries(self, query: impl Fn(&mut Rng) -> M::Query + 'static) -> Self {
        self.queries_raw(move |rng| encode(&query(rng)))
    }
}

impl<S> fmt::Debug for Simulation<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").field("clients", &self.setup.clients).finish_non_exhaustive()
    }
}

impl Setup {
    fn run(&self, seeds: &mut dyn Iterator<Item = u64>) -> Result<Summary, Failure> {
        let (mut summary, mut first) = (Summary::default(), None);
        let limits = Cluster::limits(&run::guest(self, 0));
        let mut fresh = FreshProcesses::start(self, limits, &mut summary);
        for seed in seeds {
            let began = Instant::now();
            let (history, result) = run::run(self, seed, &mut summary);
            let duration = began.elapsed();
            // Nondeterminism can fail any check, at any later entry or seed. Rule it out first.
            let result = match result {
                Ok(()) => fresh.check(self, &history, duration, &mut summary),
                Err(failure) => {
                    fresh.explain(self, &history, duration, &mut summary).and(Err(failure))
                }
            };
            if let Err(failure) = result {
                std::thread::sleep(CLOCK_TICK);
                let mut histories = first.iter().map(|(first, _)| first).chain([&history]);
                histories.try_for_each(|history| history.check_determinism(self, REPLAYS))?;
                return Err(failure);
            }
            first.get_or_insert((history, Instant::now()));
        }
        let (history, ended) = first.expect("a simulation needs at least one seed");
        std::thread::sleep(CLOCK_TICK.saturating_sub(ended.elapsed()));
        history.check_determinism(self, 1)?;
        if summary.applied == 0 {
            let detail = format!("no command took effect; {} were rejected", summary.rejected);
            return Err(history.failure(self, history.last(), (Cause::Workload, detail)));
        }
        Ok(summary)
    }

    /// The build with which the nodes of a seed start, unless it is the new one.
    fn old_build(&self, seed: u64) -> Option<Build> {
        let (oldest, newest) = (self.build)().versions().into_inner();
        if self.old.is_some() || oldest >= newest || seed.is_multiple_of(2) {
            return self.old.clone();
        }
        let build = Arc::clone(&self.build);
        Some(Arc::new(move || {
            let mut probe = build();
            probe.newest = oldest + (seed / 2) as u32 % (newest - oldest);
            probe
        }))
    }

    fn check_builds(&self) -> Result<(), Finding> {
        let new = (self.build)();
        if let Some(types) = unreadable_types(&new) {
            return Err((Cause::Encoding, types));
        }
        let Some(old) = self.old.as_ref().map(|old| old()) else { return Ok(()) };
        check_successor(&old, &new, old.newest).map_err(|why| (Cause::Upgrade, why))
    }
}
