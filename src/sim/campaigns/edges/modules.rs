//! In half of the runs, the production [`Supervisor`] runs each location's modules, on the edge and on
//! the nodes. Modules crash, fail their health checks and ignore a request to stop. An operator adds,
//! changes and removes them.
//!
//! # Invariants
//!
//! * `module_order`: a module starts only with a token, once the earlier stages are up or have failed,
//!   and never beside its previous process.
//! * `module_order`: a host reports that all have stopped only when none runs.
//! * `modules_up`: after the faults, the owner runs the current revision of every module, and no other.

use std::collections::{BTreeMap, BTreeSet};

use super::world::{EdgeWorld, Event};
use quorate_base::frame::locations::{RecordId, STAGES};
use quorate_base::types::Nanos;
use quorate_handoff::{Job, ModuleState, Supervisor, SupervisorOutput, Terms, Token};

/// The interval between two steps of the modules and the operator, ns.
const STEP_NS: u64 = 100 * Nanos::MILLISECOND;
/// The most modules of a location.
const MODULES_MAX: u64 = 6;
/// The times that a module may get to stop, ns. The second is the default.
const STOP_NS: [u64; 3] = [Nanos::SECOND, 10 * Nanos::SECOND, 60 * Nanos::SECOND];
const NEVER: Nanos = Nanos(u64::MAX);

/// Where the modules of a location run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Host {
    pub(super) site: usize,
    /// `None` for the edge.
    pub(super) node: Option<usize>,
}

struct Process {
    revision: u64,
    /// When it reports that it is ready, unless it has done so.
    ready_at: Nanos,
    /// From when it counts as up without that, on its host's clock.
    up_at: Nanos,
    exits_at: Nanos,
    is_well: bool,
}

/// A supervisor and its processes.
#[derive(Default)]
struct Runner {
    supervisor: Supervisor,
    token: Option<Token>,
    /// The modules that the supervisor was last given.
    jobs: Vec<Job>,
    processes: BTreeMap<RecordId, Process>,
    /// The modules of which a process has ended at some time.
    ended: BTreeSet<RecordId>,
}

/// The modules of all locations.
#[derive(Default)]
pub(super) struct Supervised {
    /// By location. It is empty in runs whose modules only take a random time to start and stop.
    jobs: Vec<Vec<Job>>,
    revisions: u64,
    runners: BTreeMap<Host, Runner>,
}

impl Supervised {
    pub(super) const fn is_used(&self) -> bool {
        !self.jobs.is_empty()
    }

    /// The processes of a host end with it.
    pub(super) fn crash(&mut self, is_lost: impl Fn(Host) -> bool) {
        self.runners.retain(|host, _| !is_lost(*host));
    }

    /// Adds the module with this number, or gives it a new revision.
    fn revise(&mut self, site: usize, number: u64) {
        let id = module_id(number);
        let stage = (1 + number % STAGES.len() as u64) as u8;
        self.revisions += 1;
        self.jobs[site].retain(|job| job.id != id);
        self.jobs[site].push(Job { id, stage, revision: self.revisions });
    }
}

fn module_id(number: u64) -> RecordId {
    RecordId::new(&format!("module-{number}")).expect("a short one")
}

impl Runner {
    /// Gives the supervisor the modules. A changed one starts without a restart delay.
    fn want(&mut self, local: Nanos, jobs: &[Job]) {
        for changed in jobs.iter().filter(|job| !self.jobs.contains(job)) {
            self.supervisor.anew(local, &changed.id);
        }
        jobs.clone_into(&mut self.jobs);
        self.supervisor.want(local, self.token, jobs);
    }

    /// The revision with which a module starts, if it may start now.
    fn startable(&self, local: Nanos, id: RecordId) -> Option<u64> {
        let job = self.jobs.iter().find(|job| job.id == id)?;
        let mut earlier = self.jobs.iter().filter(|other| other.stage < job.stage);
        let is_up = |process: &Process| process.ready_at == NEVER || local >= process.up_at;
        let is_settled = |other: &Job| {
            self.ended.contains(&other.id) || self.processes.get(&other.id).is_some_and(is_up)
        };
        let may_start =
            self.token.is_some() && !self.processes.contains_key(&id) && earlier.all(is_settled);
        may_start.then_some(job.revision)
    }

    fn runs_exactly(&self, local: Nanos, jobs: &[Job]) -> bool {
        let is_up = |job: &Job| {
            self.processes.get(&job.id).is_some_and(|process| process.revision == job.revision)
                && self.supervisor.state(local, &job.id) == Some(ModuleState::Up)
        };
        self.processes.len() == jobs.len()
            && jobs.iter().all(is_up)
            && self.supervisor.failing(local) == 0
    }
}

impl EdgeWorld {
    pub(super) fn begin_modules(&mut self) {
        self.supervised.jobs.resize_with(self.sites.len(), Vec::new);
        for site in 0..self.sites.len() {
            for number in 0..=self.random.below(MODULES_MAX) {
                self.supervised.revise(site, number);
            }
        }
        self.schedule(self.now, Event::Modules);
    }

    /// The time that modules which hang add to the settling after the faults, ns.
    pub(super) fn stopping_ns(&self) -> u64 {
        if self.supervised.is_used() { (1 + STAGES.len() as u64) * self.stop_ns() } else { 0 }
    }

    fn stop_ns(&self) -> u64 {
        STOP_NS[self.plan.below("module-stop", STOP_NS.len() as u64) as usize]
    }

    fn local_time(&self, host: Host) -> Nanos {
        let clock = host.node.map_or(self.sites[host.site].clock, |node| self.nodes[node].clock);
        clock.local(self.now)
    }

    /// Starts the modules with `token`, or stops them. With `hurry`, the other side may not wait for that.
    pub(super) fn drive_modules(&mut self, host: Host, token: Option<Token>, hurry: bool) {
        let local = self.local_time(host);
        let runner = self.supervised.runners.entry(host).or_default();
        runner.token = token;
        runner.want(local, &self.supervised.jobs[host.site]);
        if hurry {
            runner.supervisor.hurry(local);
        }
        if token.is_some() {
            self.report_drive(host, token);
        }
        self.obey_supervisor(host);
    }

    /// Answers the last request to start or stop the modules.
    fn report_drive(&mut self, host: Host, token: Option<Token>) {
        let site = host.site;
        let event = if let Some(node) = host.node {
            Event::NodeDrives(node, site, self.nodes[node].modules[&site].order, token)
        } else {
            let edge = self.sites[site].edge.as_ref().expect("its modules end with it");
            Event::EdgeDrives(site, edge.life, edge.modules.order, token)
        };
        self.schedule(self.now, event);
    }

    pub(super) fn step_modules(&mut self) {
        for site in 0..self.sites.len() {
            if !self.calm && self.random.below(100) == 0 {
                self.edit_module(site);
            }
        }
        for host in self.supervised.runners.keys().copied().collect::<Vec<_>>() {
            if host.node.is_some() || self.sites[host.site].stands_until <= self.now {
                self.step_runner(host);
                self.obey_supervisor(host);
            }
        }
        self.schedule(self.now.plus(STEP_NS), Event::Modules);
    }

    fn edit_module(&mut self, site: usize) {
        let number = self.random.below(MODULES_MAX);
        if self.random.below(3) == 0 {
            self.supervised.jobs[site].retain(|job| job.id != module_id(number));
        } else {
            self.supervised.revise(site, number);
        }
        self.coverage.hit("module-edited", 1);
    }

    fn step_runner(&mut self, host: Host) {
        let local = self.local_time(host);
        let runner = self.supervised.runners.get_mut(&host).expect("it is listed");
        let jobs = &self.supervised.jobs[host.site];
        if runner.token.is_some() && runner.jobs != *jobs {
            runner.want(local, jobs);
        }
        for id in runner.processes.keys().copied().collect::<Vec<_>>() {
            let process = runner.processes.get_mut(&id).expect("it is listed");
            let fate = if self.calm { None } else { Some(self.random.below(1000)) };
            process.is_well = self.calm || (process.is_well && fate != Some(0));
            if self.now >= process.exits_at || fate == Some(1) {
                runner.processes.remove(&id);
                runner.ended.insert(id);
                runner.supervisor.ended(local, &id);
            } else if self.now >= process.ready_at {
                process.ready_at = NEVER;
                runner.supervisor.ready(local, &id);
            }
        }
        if self.calm {
            // The operator restarts the modules that have failed, instead of waiting for their delays.
            for job in jobs {
                runner.supervisor.anew(local, &job.id);
            }
        }
        if local >= runner.supervisor.deadline() {
            runner.supervisor.tick(local);
        }
    }

    fn obey_supervisor(&mut self, host: Host) {
        let local = self.local_time(host);
        let terms = Terms { stop_ns: self.stop_ns(), check_ns: Nanos::SECOND };
        while let Some(runner) = self.supervised.runners.get_mut(&host)
            && let Some(output) = runner.supervisor.poll()
        {
            if !matches!(output, SupervisorOutput::Check(_)) {
                self.trace.line(self.now, || format!("{host:?}: {output:?}"));
            }
            match output {
                SupervisorOutput::Token(token) => runner.supervisor.admitted(local, token),
                SupervisorOutput::Start(id) => {
                    let Some(revision) = runner.startable(local, id) else {
                        return self.broken("module_order", format!("{host:?} starts {id:?}"));
                    };
                    let ready_at = self.now.plus(self.random.below(2 * Nanos::SECOND));
                    let up_at = local.plus(Nanos::SECOND);
                    let process =
                        Process { revision, ready_at, up_at, exits_at: NEVER, is_well: true };
                    runner.processes.insert(id, process);
                    runner.supervisor.began(local, &id, terms);
                }
                SupervisorOutput::Stop(id) => {
                    let hangs = !self.calm && self.random.below(6) == 0;
                    if let Some(process) = runner.processes.get_mut(&id).filter(|_| !hangs) {
                        process.exits_at = self.now.plus(self.random.below(2 * STEP_NS));
                    }
                }
                SupervisorOutput::Kill(id) => {
                    runner.processes.entry(id).and_modify(|process| process.exits_at = self.now);
                    self.coverage.hit("module-killed", 1);
                }
                SupervisorOutput::Check(id) => {
                    let is_well = runner.processes.get(&id).is_some_and(|process| process.is_well);
                    runner.supervisor.checked(local, &id, is_well);
                }
                SupervisorOutput::Stopped if runner.processes.is_empty() => {
                    self.report_drive(host, None);
                }
                SupervisorOutput::Stopped => {
                    self.broken("module_order", format!("{host:?} has stopped, but a module runs"));
                }
            }
        }
    }

    /// Checks each host's processes at the end.
    pub(super) fn check_modules(&mut self) {
        let is_wrong = |(host, runner): &(&Host, &Runner)| {
            let jobs = runner.token.map_or(&[][..], |_| &self.supervised.jobs[host.site]);
            !runner.runs_exactly(self.local_time(**host), jobs)
        };
        if let Some((host, runner)) = self.supervised.runners.iter().find(is_wrong) {
            let text = format!("{host:?} does not run its modules: {:?}", runner.supervisor);
            self.broken("modules_up", text);
        }
    }
}
