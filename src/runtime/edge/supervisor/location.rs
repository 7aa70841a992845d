//! One location in the supervisor process: starts, checks and stops module processes as its
//! [`Crew`] state machine directs.

use std::collections::BTreeMap;
use std::process::ExitStatus;

use super::calls::Caller;
use super::drivers::{Capability, Driver};
use super::message::{Answer, DesiredState, ModuleSpec, SupervisorEvent};
use super::module::{ModuleEnvironment, ProtocolLine, Requester, Running, StartError, prepared};
use super::output_buffer::OutputBuffer;
use super::process::{SharedState, remove_token};
use super::requests::UPDATE_NS;
use crate::edge::{Crew, CrewOutput, GuardQuestion, Job, Token};
use crate::frame::locations::{RecordId, is_id};
use crate::io::process::end_group;
use crate::types::Nanos;

/// How often the guards are shown the token, ns: much more often than any location's time-out.
const SHOW_NS: u64 = 2 * Nanos::SECOND;
/// How often a module's word about itself is passed on, ns; the last one counts.
const STATUS_NS: u64 = Nanos::SECOND;
/// Modules wait for the code of the other side so long at most, ns: then they start with what is there.
const CODE_NS: u64 = 20 * Nanos::SECOND;
/// Nothing of a module is left when nothing was found so often in a row.
const CLEAN_MAX: u8 = 2;

#[derive(Default)]
pub(super) struct LocationState {
    pub(super) want: DesiredState,
    pub(super) token: Option<Token>,
    pub(super) crew: Crew,
    pub(super) modules: BTreeMap<RecordId, Module>,
    /// Programs that look whether a module is well, by the group of their processes, and until when.
    checks: BTreeMap<u32, (RecordId, Nanos)>,
    /// The guards are shown this token: so many have not answered yet, and whether one has refused it.
    round: Option<(Token, usize, bool)>,
    show_at: Nanos,
    /// No guard refuses this one, and modules may start with it from then on.
    passes: Option<Token>,
    open_at: Nanos,
    /// The repository is on its way to the location's commit; until then at most.
    code_by: Option<Nanos>,
    /// That everything has stopped is to be said.
    owes: bool,
}

pub(super) struct Module {
    pub(super) order: ModuleSpec,
    /// Another number: it is to start again.
    pub(super) revision: u64,
    /// The one of the process that was started last, how many there were, and since when there is one or none.
    pub(super) started: u64,
    pub(super) starts: u64,
    pub(super) since: Nanos,
    pub(super) process: Process,
    /// How the last one ended.
    pub(super) exit: String,
    /// What it says of itself, and when that is told next, if it is news.
    pub(super) says: String,
    is_news: bool,
    status_at: Nanos,
    pub(super) said: OutputBuffer,
    /// Who waits until it has started again.
    pub(super) reloads: Vec<Requester>,
    /// Until then it says that it goes by its new data.
    pub(super) update_by: Option<Nanos>,
}

pub(super) enum Process {
    None,
    Runs(Box<Running>, Driver),
    /// Its own process has ended, what it has started may not have. Nothing was found so often.
    Clearing(u32, u8),
}

impl Module {
    fn new(now: Nanos, order: ModuleSpec) -> Self {
        Self {
            order,
            revision: 0,
            started: 0,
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
        }
    }

    /// The log says something else of it now. True: it is to start again.
    fn change(&mut self, now: Nanos, (place, id): (usize, RecordId), order: &ModuleSpec) -> bool {
        let is_told = self.order.differs_in_data(order) && self.knows(Capability::Update);
        self.order = order.clone();
        if is_told && self.update(Requester::Place(place, id)).is_ok() {
            self.update_by = Some(now.plus(UPDATE_NS));
            return false;
        }
        self.revision += 1;
        true
    }
}

impl LocationState {
    /// This is to be so.
    pub(super) fn take(&mut self, now: Nanos, want: DesiredState, token: Option<Token>) {
        for order in &want.modules {
            let Some(id) = RecordId::new(&order.id).filter(is_id) else { continue };
            let module = self.modules.entry(id).or_insert_with(|| Module::new(now, order.clone()));
            if module.order != *order && module.change(now, (want.place, id), order) {
                self.crew.anew(now, &id);
            }
        }
        self.open_at = now.plus(want.pause_ms * Nanos::MILLISECOND);
        let hurry = want.hurry;
        self.want = want;
        let jobs = self.jobs();
        self.go_on(now, token, &jobs);
        if hurry {
            self.crew.hurry(now);
        }
    }

    /// Nothing starts before [`LocationState::has_code`].
    pub(super) fn waits_for_code(&mut self, now: Nanos) {
        self.code_by = Some(now.plus(CODE_NS));
    }

    pub(super) const fn has_code(&mut self) {
        self.code_by = None;
    }

    /// From when on modules may start.
    fn opens_at(&self) -> Nanos {
        self.code_by.map_or(self.open_at, |by| by.max(self.open_at))
    }

    /// What is to run here.
    pub(super) fn jobs(&self) -> Vec<Job> {
        let job = |order: &ModuleSpec| {
            let id = RecordId::new(&order.id)?;
            let revision = self.modules.get(&id)?.revision;
            Some(Job { id, stage: order.stage, revision })
        };
        self.want.modules.iter().filter_map(job).collect()
    }

    fn go_on(&mut self, now: Nanos, token: Option<Token>, jobs: &[Job]) {
        (self.token, self.owes) = (token, false);
        if token.is_none() {
            self.checks.keys().for_each(|group| end_group(*group, true));
        }
        self.crew.want(now, token, jobs);
    }

    /// The owner ends, and another one may start modules here soon.
    pub(super) fn stop(&mut self, now: Nanos) {
        self.go_on(now, None, &[]);
        self.crew.hurry(now);
    }

    /// Nothing runs here, and nothing is to.
    pub(super) fn rests(&self) -> bool {
        let none = self.modules.values().all(|module| matches!(module.process, Process::None));
        self.token.is_none() && none && self.checks.is_empty()
    }

    /// When something is due.
    pub(super) fn deadline(&self) -> Nanos {
        let checks = self.checks.values().map(|(_, until)| *until).min();
        let open = if self.passes.is_some() { self.opens_at() } else { Nanos(u64::MAX) };
        let show = if self.token.is_some() { self.show_at.min(open) } else { Nanos(u64::MAX) };
        self.crew.deadline().min(show).min(checks.unwrap_or(show))
    }

    /// Groups of processes that this one has started, and that have not ended.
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

    /// Something of a module may be left.
    pub(super) fn is_clearing(&self) -> bool {
        self.modules.values().any(|module| matches!(module.process, Process::Clearing(..)))
    }

    /// Does what is due.
    pub(super) fn turn(&mut self, now: Nanos, common: &mut SharedState) {
        let place = self.want.place;
        for (id, module) in &mut self.modules {
            if let Process::Runs(running, _) = &mut module.process {
                let group = running.pid;
                for word in running.hear(&mut module.said, &mut common.answers) {
                    match word {
                        ProtocolLine::Ready => self.crew.ready(now, id),
                        ProtocolLine::Status(text) => (module.says, module.is_news) = (text, true),
                        ProtocolLine::Ended(..) => {} // it is among the answers
                        ProtocolLine::Call(number, call) => {
                            common.calls.push((Caller { place, group, number }, call));
                        }
                    }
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
        if self.token.is_some() && now >= self.show_at {
            self.show(now, common);
        }
        if now >= self.opens_at()
            && let Some(token) = self.passes.take()
        {
            self.crew.admitted(now, token);
        }
        self.crew.tick(now);
        self.look_at_reloads(now, common);
        while let Some(output) = self.crew.poll() {
            self.obey(now, output, common);
        }
        if self.owes && self.checks.is_empty() {
            self.owes = false;
            remove_token(&common.options.folder, &self.want.location);
            let DesiredState { place, number, .. } = self.want;
            common.tell(&SupervisorEvent::Stopped { place, number });
        }
    }

    fn obey(&mut self, now: Nanos, output: CrewOutput, common: &mut SharedState) {
        match output {
            CrewOutput::Token(token) => {
                if let Err(error) = common.write_token(&self.want.location, token) {
                    let text = format!("{}: {error}", common.options.folder.display());
                    common.tell(&SupervisorEvent::Told { text });
                }
                self.show(now, common);
            }
            CrewOutput::Start(id) => match self.start(now, &id, common) {
                Ok(driver) => self.crew.began(now, &id, driver.terms()),
                Err(why) => {
                    let text = format!("cannot start module {id:?}: {why}");
                    common.tell(&SupervisorEvent::Told { text });
                    if let Some(module) = self.modules.get_mut(&id) {
                        module.answer_reloads(&Answer::Failed(why.to_string()), common);
                        (module.exit, module.since) = (why.to_string(), now);
                    }
                    self.crew.ended(now, &id);
                }
            },
            CrewOutput::Stop(id) => self.end(&id, false),
            CrewOutput::Kill(id) => self.end(&id, true),
            CrewOutput::Check(id) => {
                if self.check(now, &id, common).is_err() {
                    self.crew.checked(now, &id, false);
                }
            }
            CrewOutput::Stopped => self.owes = true,
        }
    }

    /// Shows the guards the token. Modules start when none of them refuses it: it has seen the other side then.
    fn show(&mut self, now: Nanos, common: &mut SharedState) {
        let Some(token) = self.token else { return };
        self.show_at = now.plus(SHOW_NS);
        let question = GuardQuestion::Act(token);
        let DesiredState { place, location, guards, .. } = &self.want;
        let ask = |guard| common.ask(*place, location, guard, question);
        let asked = guards.iter().enumerate().map(ask).filter(|asked| *asked).count();
        self.round = Some((token, asked, false));
        if asked == 0 {
            self.passes = Some(token);
        }
    }

    /// A guard was shown a token, and has answered or not.
    pub(super) fn answered(&mut self, token: Token, is_refused: bool) {
        let Some((shown, left, refused)) = &mut self.round else { return };
        if *shown != token || *left == 0 {
            return;
        }
        *left -= 1;
        *refused |= is_refused;
        if *left == 0 && !*refused {
            self.passes = Some(token);
        }
    }

    fn start(
        &mut self,
        now: Nanos,
        id: &RecordId,
        common: &mut SharedState,
    ) -> Result<Driver, StartError> {
        let module = self.modules.get_mut(id).ok_or(StartError::Removed)?;
        let driver = Driver::find(common.options.drivers.as_deref(), &module.order.driver)?;
        let running = around(&self.want, self.token, common, |around| {
            Running::start(&driver, &module.order, around)
        })??;
        let group = running.pid;
        common.tell(&SupervisorEvent::Began { group });
        common.tell(&SupervisorEvent::Told {
            text: format!("module {id:?} started as process {group}"),
        });
        module.process = Process::Runs(Box::new(running), driver.clone());
        (module.started, module.starts, module.since) = (module.revision, module.starts + 1, now);
        Ok(driver)
    }

    fn check(&mut self, now: Nanos, id: &RecordId, common: &SharedState) -> Result<(), StartError> {
        let module = self.modules.get(id).ok_or(StartError::Removed)?;
        let Process::Runs(_, driver) = &module.process else { return Ok(()) };
        if self.checks.values().any(|(checked, _)| checked == id) {
            return Ok(()); // it has its time
        }
        let started = around(&self.want, self.token, common, |around| {
            let mut command = prepared(&driver.check, driver, &module.order, around);
            command.stdout(std::process::Stdio::null()).spawn()
        })?;
        let group = started?.id();
        self.checks.insert(group, (*id, now.plus(driver.terms().check_ns)));
        Ok(())
    }

    fn end(&self, id: &RecordId, kills: bool) {
        // Of one whose own process has ended the rest is being killed, and its number may be another one's.
        if let Some(Module { process: Process::Runs(running, _), .. }) = self.modules.get(id) {
            end_group(running.pid, kills);
        }
    }

    /// A process that this one has started has ended.
    pub(super) fn process_ended(
        &mut self,
        now: Nanos,
        group: u32,
        status: ExitStatus,
        common: &mut SharedState,
    ) {
        if let Some((id, _)) = self.checks.remove(&group) {
            self.crew.checked(now, &id, status.success());
            return;
        }
        for (id, module) in &mut self.modules {
            if let Process::Runs(running, _) = &mut module.process
                && running.pid == group
            {
                // What it has said of itself is over.
                running.hear(&mut module.said, &mut common.answers);
                common.answers.extend(running.unanswered().map(|asker| (asker, Answer::Unknown)));
                module.process = Process::Clearing(group, 0);
                (module.exit, module.since) = (status.to_string(), now);
                if module.started == module.revision {
                    let answer = Answer::Failed(format!("the module exited ({status})"));
                    module.answer_reloads(&answer, common);
                }
                common.tell(&SupervisorEvent::Told {
                    text: format!("module {id:?} exited ({status})"),
                });
            }
        }
    }

    /// Somebody has looked what is left of groups. False: something is.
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
                    gone.push(*id);
                }
            }
        }
        for id in gone {
            self.crew.ended(now, &id);
            if !self.want.modules.iter().any(|order| order.id == id.as_str()) {
                self.modules.remove(&id);
            }
        }
        clean
    }

    /// All of them are being killed: this one has ended.
    pub(super) fn forget(&mut self, group: u32) {
        self.checks.remove(&group);
        for module in self.modules.values_mut() {
            if matches!(&module.process, Process::Runs(running, _) if running.pid == group) {
                module.process = Process::None;
            }
        }
    }
}

/// Has something started that runs at this location.
fn around<T>(
    want: &DesiredState,
    token: Option<Token>,
    common: &SharedState,
    start: impl FnOnce(&ModuleEnvironment<'_>) -> T,
) -> Result<T, StartError> {
    let token = token.ok_or(StartError::NotOwner)?;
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
