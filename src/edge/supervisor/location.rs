//! One location in the supervisor process: starts, checks and stops module processes as its
//! [`Schedule`] directs.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::process::ExitStatus;

use super::calls::Caller;
use super::drivers::{Capability, Driver};
use super::edits;
use super::line::ProtocolLine;
use super::message::{Answer, DesiredState, LastStart, ModuleSpec, SupervisorEvent};
use super::module::{ModuleEnvironment, Requester, Running, StartError, prepared};
use super::output_buffer::OutputBuffer;
use super::process::{SharedState, remove_token};
use super::repository::{PATCHED, checkout_path, is_complete};
use super::requests::UPDATE_NS;
use super::schedule::Schedule;
use super::states::Publisher;
use quorate_base::frame::locations::RecordId;
use quorate_base::types::Nanos;
use quorate_handoff::SupervisorOutput;
use quorate_io::process::end_group;

/// The shortest interval between two reports of a module's status line.
const STATUS_NS: u64 = Nanos::SECOND;
/// A module has ended when this many consecutive searches have found none of its processes.
const CLEAN_MAX: u8 = 2;

#[derive(Default)]
pub(super) struct LocationState {
    pub(super) schedule: Schedule,
    pub(super) modules: BTreeMap<RecordId, Module>,
    /// The running health checks by process group, each with its module and its deadline.
    checks: HashMap<u32, (RecordId, Nanos)>,
    /// The owner has yet to be told that everything has stopped.
    owes: bool,
    /// Keeps a patched checkout while this node runs the location.
    pub(super) patched: Option<File>,
    /// What the edge was last told about its modules.
    reported: Option<Vec<LastStart>>,
}

pub(super) struct Module {
    pub(super) order: ModuleSpec,
    /// The revision with which the last process was started.
    pub(super) started: Option<u64>,
    pub(super) starts: u64,
    /// When the last process started or ended.
    pub(super) since: Nanos,
    pub(super) process: Process,
    /// How the last process ended.
    pub(super) exit: String,
    /// The module's status line. If `is_news`, it is reported at `status_at`.
    pub(super) says: String,
    is_news: bool,
    status_at: Nanos,
    pub(super) said: OutputBuffer,
    /// The requesters that wait for its restart.
    pub(super) reloads: Vec<Requester>,
    /// The module is restarted unless it confirms an update by this time.
    pub(super) update_by: Option<Nanos>,
    /// Keeps the checkout from which it was started from being deleted.
    checkout: Option<File>,
    pub(super) last_start: Option<LastStart>,
    /// Its last process was started from a checkout that `reload --file` had changed.
    was_edited: bool,
}

pub(super) enum Process {
    None,
    Runs(Box<Running>, Driver),
    /// The module's own process has ended, but its children may remain. Holds the process group, and
    /// the number of consecutive searches that found none.
    Clearing(u32, u8),
}

impl Module {
    /// The module's driver. If that uses the repository, its paths lead into the checkout of `commit`,
    /// whose lock is returned too.
    pub(super) fn driver(
        &self,
        commit: &str,
        common: &SharedState,
    ) -> Result<(Driver, Option<File>), StartError> {
        let driver = Driver::find(common.options.drivers.as_deref(), &self.order.driver)?;
        // An invalid name has no checkout, and the empty path cannot be opened.
        let path = checkout_path(&common.options.folder, commit).unwrap_or_default();
        let moved = driver.clone().in_checkout(&path);
        if commit.is_empty() || moved == driver {
            return Ok((driver, None));
        }
        // A patch that nobody holds is from an earlier failover.
        let is_stale = |lock: &File| path.join(PATCHED).exists() && lock.try_lock().is_ok();
        let lock = File::open(&path)
            .ok()
            .filter(|lock| is_complete(&path) && !is_stale(lock) && lock.try_lock_shared().is_ok());
        Ok((moved, Some(lock.ok_or_else(|| StartError::NoCode(commit.into()))?)))
    }

    pub(super) fn runs_edits(&self) -> bool {
        self.was_edited && matches!(self.process, Process::Runs(..))
    }

    fn awaits_code(&self) -> bool {
        self.last_start.as_ref().is_some_and(|start| start.lacks_code)
    }

    fn new(now: Nanos, order: ModuleSpec) -> Self {
        Self {
            order,
            started: None,
            starts: 0,
            since: now,
            process: Process::None,
            exit: String::new(),
            says: String::new(),
            is_news: false,
            status_at: now,
            said: OutputBuffer::default(),
            reloads: Vec::new(),
            update_by: None,
            checkout: None,
            last_start: None,
            was_edited: false,
        }
    }
}

impl LocationState {
    /// Replaces what should run here.
    pub(super) fn take(&mut self, now: Nanos, want: DesiredState) {
        let place = want.place;
        self.schedule.take(now, want, |id, old, new| {
            let Some(module) = self.modules.get_mut(&id) else { return false };
            module.order.clone_from(new);
            let is_sent = old.differs_in_data(new)
                && module.knows(Capability::Update)
                && module.update(Requester::Place(place, id)).is_ok();
            if is_sent {
                module.update_by = Some(now.plus(UPDATE_NS));
            }
            is_sent
        });
        for (id, spec) in self.schedule.specs() {
            let module = self.modules.entry(*id).or_insert_with(|| Module::new(now, spec.clone()));
            module.order.clone_from(spec);
        }
        self.on_new_plan();
    }

    /// Stops all modules at once, because the owner ends and another may soon start its own.
    pub(super) fn stop(&mut self, now: Nanos) {
        self.schedule.stop(now);
        self.schedule.supervisor.hurry(now);
        self.on_new_plan();
    }

    fn on_new_plan(&mut self) {
        self.owes = false;
        if self.schedule.token.is_none() {
            self.patched = None;
            self.checks.keys().for_each(|group| end_group(*group, true));
        }
    }

    /// Whether nothing runs here, and nothing should.
    pub(super) fn rests(&self) -> bool {
        let none = self.modules.values().all(|module| matches!(module.process, Process::None));
        self.schedule.token.is_none() && none && self.checks.is_empty()
    }

    /// When [`LocationState::turn`] has work.
    pub(super) fn deadline(&self) -> Nanos {
        self.checks.values().map(|(_, until)| *until).fold(self.schedule.deadline(), Nanos::min)
    }

    /// The process groups of the running modules and health checks.
    pub(super) fn groups(&self) -> impl Iterator<Item = u32> + '_ {
        let modules = self.modules.values().filter_map(|module| match &module.process {
            Process::Runs(running, _) => Some(running.pid),
            Process::None | Process::Clearing(..) => None,
        });
        modules.chain(self.checks.keys().copied())
    }

    pub(super) fn has(&self, group: u32) -> bool {
        self.groups().any(|own| own == group)
    }

    /// Whether children of an ended module may remain.
    pub(super) fn is_clearing(&self) -> bool {
        self.modules.values().any(|module| matches!(module.process, Process::Clearing(..)))
    }

    /// Reads the modules' output, runs the timers, and carries out the schedule's actions.
    pub(super) fn turn(&mut self, now: Nanos, common: &mut SharedState) {
        let place = self.schedule.want.place;
        for (id, module) in &mut self.modules {
            if let Process::Runs(running, _) = &mut module.process {
                let group = running.pid;
                for word in running.hear(&mut module.said, &mut common.answers) {
                    match word {
                        ProtocolLine::Ready => self.schedule.supervisor.ready(now, id),
                        ProtocolLine::Status(text) => (module.says, module.is_news) = (text, true),
                        ProtocolLine::Ended(..) | ProtocolLine::State(_) => {} // `hear` keeps these
                        ProtocolLine::Call(number, call) => {
                            common.calls.push((Caller { place, group, number }, call));
                        }
                    }
                }
                if let Some(text) = running.new_state.take_if(|_| !common.is_congested()) {
                    let publisher = Publisher::new(&self.schedule.want.location, &module.order);
                    common.tell(&SupervisorEvent::State { group, publisher, text });
                }
            }
            if module.is_news && now >= module.status_at {
                (module.is_news, module.status_at) = (false, now.plus(STATUS_NS));
                common.tell(&SupervisorEvent::Told {
                    text: format!("module {id:?}: {}", module.says),
                });
            }
        }
        for (group, (_, until)) in &self.checks {
            if now >= *until {
                end_group(*group, true);
            }
        }
        self.start_with_new_code(now, common);
        self.schedule.tick(now, &common.guards);
        self.look_at_reloads(now, common);
        while let Some(output) = self.schedule.supervisor.poll() {
            self.obey(now, output, common);
        }
        self.report_starts(common);
        let edited = self.modules.values().filter(|module| module.runs_edits()).count();
        if let Some(counts) = self.schedule.take_counts(now, edited) {
            common.tell(&counts);
        }
        if self.owes && self.checks.is_empty() {
            self.owes = false;
            remove_token(&common.options.folder, &self.schedule.want.location);
            let DesiredState { place, number, .. } = self.schedule.want;
            common.tell(&SupervisorEvent::Stopped { place, number });
        }
    }

    /// Forgets the code of the modules that have ended, and tells an edge of any change.
    fn report_starts(&mut self, common: &mut SharedState) {
        for (id, module) in &mut self.modules {
            if matches!(module.process, Process::Runs(..)) {
                continue;
            }
            if self.schedule.token.is_none() || self.schedule.spec(id).is_none() {
                module.last_start = None;
            } else if let Some(start) = &mut module.last_start {
                start.running = None;
            }
        }
        let starts = self.modules.values().filter_map(|module| module.last_start.as_ref());
        if !self.schedule.want.is_on_node
            && self.reported.as_ref().is_none_or(|reported| starts.clone().ne(reported))
        {
            let modules: Vec<_> = starts.cloned().collect();
            self.reported = Some(modules.clone());
            common.tell(&SupervisorEvent::Starts { modules });
        }
    }

    /// Ends the restart delay of the modules whose checkout has appeared.
    fn start_with_new_code(&mut self, now: Nanos, common: &SharedState) {
        let is_there = || {
            checkout_path(&common.options.folder, &self.schedule.want.commit)
                .is_ok_and(|path| is_complete(&path) && !path.join(PATCHED).exists())
        };
        if self.modules.values().any(Module::awaits_code) && is_there() {
            for (id, module) in &mut self.modules {
                if module.last_start.take_if(|start| start.lacks_code).is_some() {
                    self.schedule.restart(now, id);
                }
            }
        }
    }

    fn obey(&mut self, now: Nanos, output: SupervisorOutput, common: &mut SharedState) {
        match output {
            SupervisorOutput::Token(token) => {
                if let Err(error) = common.write_token(&self.schedule.want.location, token) {
                    let text = format!("{}: {error}", common.options.folder.display());
                    common.tell(&SupervisorEvent::Told { text });
                }
                self.schedule.show_token(now, &common.guards);
            }
            SupervisorOutput::Start(id) => match self.start(now, &id, common) {
                Ok(driver) => self.schedule.supervisor.began(now, &id, driver.terms()),
                Err(why) => {
                    let text = format!("cannot start module {id:?}: {why}");
                    common.tell(&SupervisorEvent::Told { text });
                    if let Some(module) = self.modules.get_mut(&id) {
                        module.answer_reloads(&Answer::Failed(why.to_string()), common);
                        (module.exit, module.since) = (why.to_string(), now);
                    }
                    self.schedule.supervisor.ended(now, &id);
                }
            },
            SupervisorOutput::Stop(id) => self.end(&id, false),
            SupervisorOutput::Kill(id) => self.end(&id, true),
            SupervisorOutput::Check(id) => {
                if self.check(now, &id, common).is_err() {
                    self.schedule.supervisor.checked(now, &id, false);
                }
            }
            SupervisorOutput::Stopped => self.owes = true,
        }
    }

    fn start(
        &mut self,
        now: Nanos,
        id: &RecordId,
        common: &mut SharedState,
    ) -> Result<Driver, StartError> {
        let module = self.modules.get_mut(id).ok_or(StartError::Removed)?;
        let found = module.driver(&self.schedule.want.commit, common);
        module.last_start = Some(LastStart {
            id: id.to_string(),
            command: self.schedule.want.number,
            running: matches!(found, Ok((_, Some(_)))).then(|| self.schedule.want.commit.clone()),
            lacks_code: matches!(found, Err(StartError::NoCode(_))),
        });
        let (driver, checkout) = found?;
        let path = checkout_path(&common.options.folder, &self.schedule.want.commit);
        module.was_edited = checkout.is_some() && path.is_ok_and(|path| edits::exist(&path));
        module.checkout = checkout;
        let running = around(&self.schedule, common, |around| {
            Running::start(&driver, &module.order, around)
        })??;
        let group = running.pid;
        common.tell(&SupervisorEvent::Began { group });
        common.tell(&SupervisorEvent::Told {
            text: format!("module {id:?} started as process {group}"),
        });
        module.process = Process::Runs(Box::new(running), driver.clone());
        module.started = self.schedule.revision(id);
        (module.starts, module.since) = (module.starts + 1, now);
        Ok(driver)
    }

    fn check(&mut self, now: Nanos, id: &RecordId, common: &SharedState) -> Result<(), StartError> {
        let module = self.modules.get(id).ok_or(StartError::Removed)?;
        let Process::Runs(_, driver) = &module.process else { return Ok(()) };
        if self.checks.values().any(|(checked, _)| checked == id) {
            return Ok(()); // the previous check is still running
        }
        let started = around(&self.schedule, common, |around| {
            let mut command = prepared(&driver.check, driver, &module.order, around);
            command.stdout(std::process::Stdio::null()).spawn()
        })?;
        let group = started?.id();
        self.checks.insert(group, (*id, now.plus(driver.terms().check_ns)));
        Ok(())
    }

    fn end(&self, id: &RecordId, kills: bool) {
        // The children of an ended module are already being killed, and its process id may be reused.
        if let Some(Module { process: Process::Runs(running, _), .. }) = self.modules.get(id) {
            end_group(running.pid, kills);
        }
    }

    /// Handles the exit of a module or a health check.
    pub(super) fn process_ended(
        &mut self,
        now: Nanos,
        group: u32,
        status: ExitStatus,
        common: &mut SharedState,
    ) {
        if let Some((id, _)) = self.checks.remove(&group) {
            self.schedule.supervisor.checked(now, &id, status.success());
            return;
        }
        for (id, module) in &mut self.modules {
            if let Process::Runs(running, _) = &mut module.process
                && running.pid == group
            {
                // Read its last output. Its status lines no longer matter.
                running.hear(&mut module.said, &mut common.answers);
                common.answers.extend(running.unanswered().map(|asker| (asker, Answer::Unknown)));
                module.process = Process::Clearing(group, 0);
                (module.exit, module.since) = (status.to_string(), now);
                if module.started == self.schedule.revision(id) {
                    let answer = Answer::Failed(format!("the module exited ({status})"));
                    module.answer_reloads(&answer, common);
                }
                common.tell(&SupervisorEvent::Told {
                    text: format!("module {id:?} exited ({status})"),
                });
            }
        }
    }

    /// Counts one search for the children of ended modules. Returns false if some remain.
    pub(super) fn cleared(
        &mut self,
        now: Nanos,
        is_clean: &impl Fn(u32) -> bool,
        common: &mut SharedState,
    ) -> bool {
        let mut gone = Vec::new();
        let mut clean = true;
        for (id, module) in &mut self.modules {
            if let Process::Clearing(group, times) = &mut module.process {
                *times = if is_clean(*group) { *times + 1 } else { 0 };
                clean &= *times > 0;
                if *times == CLEAN_MAX {
                    common.tell(&SupervisorEvent::Gone { group: *group });
                    module.process = Process::None;
                    module.checkout = None;
                    gone.push(*id);
                }
            }
        }
        for id in gone {
            self.schedule.supervisor.ended(now, &id);
            if self.schedule.spec(&id).is_none() {
                self.modules.remove(&id);
            }
        }
        clean
    }

    /// Forgets a process that has exited while the supervisor kills everything.
    pub(super) fn forget(&mut self, group: u32) {
        self.checks.remove(&group);
        for module in self.modules.values_mut() {
            if matches!(&module.process, Process::Runs(running, _) if running.pid == group) {
                module.process = Process::None;
            }
        }
    }
}

/// Calls `start` with the environment of a process at this location.
fn around<T>(
    schedule: &Schedule,
    common: &SharedState,
    start: impl FnOnce(&ModuleEnvironment<'_>) -> T,
) -> Result<T, StartError> {
    let (want, token) = (&schedule.want, schedule.token.ok_or(StartError::NotOwner)?);
    let folder = &common.options.folder;
    let token_file = folder.join(format!("{}.token", want.location));
    let guards: Vec<_> = want.guards.iter().map(ToString::to_string).collect();
    let guard_key = common.write_key(&want.location);
    Ok(start(&ModuleEnvironment {
        location: &want.location,
        token,
        token_file: &token_file,
        guards: &guards.join(","),
        guard_key: guard_key.as_deref(),
        folder,
    }))
}
