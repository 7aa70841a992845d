//! The module supervisor: decides when to start, stop and restart the modules of one location.
//!
//! Modules start in stages, a few at a time: devices, then logic, then triggers. They stop in reverse order.
//!
//! # Invariants
//!
//! * A module starts only while there is a token that no guard has rejected.
//! * A module is not started again until its previous process has ended.
//! * `Stopped` is reported only when no module runs, because the other side then starts its own.

use std::collections::{BTreeMap, VecDeque};

use super::token::Token;
use quorate_base::frame::locations::{RecordId, STAGES};
use quorate_base::types::Nanos;

/// The most modules that can be starting at the same time.
const COMING_UP_MAX: usize = 8;
/// A module that does not report readiness counts as up after this time.
const UP_NS: u64 = Nanos::SECOND;
/// The initial and maximum restart delay. The delay doubles with each failure.
const RESTART_NS: (u64, u64) = (Nanos::SECOND, 60 * Nanos::SECOND);
/// A module that has run this long resets its restart delay.
const STEADY_NS: u64 = 60 * Nanos::SECOND;
/// A module keeps failing if it has failed this often without a steady run.
const FAILING_MIN: u32 = 3;
/// The cap on the failure count. The restart delay has reached its maximum by then.
const FAILURES_MAX: u32 = 16;
const _: () = assert!(RESTART_NS.0 << FAILURES_MAX > RESTART_NS.1);
/// A module is restarted after this many consecutive failed health checks.
const UNWELL_MAX: u8 = 3;
/// The time that modules get to exit when another node may take over.
const HURRY_NS: u64 = Nanos::SECOND;
/// The interval at which a kill is repeated while the process remains.
const KILL_AGAIN_NS: u64 = Nanos::SECOND;

/// A module that should be running.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Job {
    /// The module's id.
    pub id: RecordId,
    /// The start stage from the module's record.
    pub stage: u8,
    /// The configuration revision. The module is restarted when it changes.
    pub revision: u64,
}

/// A module's time limits. These are unrelated to Raft terms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Terms {
    /// The time that it gets to exit before it is killed.
    pub stop_ns: u64,
    /// The interval between health checks. 0 disables them.
    pub check_ns: u64,
}

/// An action that the supervisor asks its host to perform.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SupervisorOutput {
    /// The modules now use this token. Present it to the guards, and call [`Supervisor::admitted`] if none rejects it.
    Token(Token),
    /// Start this module, then call [`Supervisor::began`], or [`Supervisor::ended`] if that fails.
    Start(RecordId),
    /// Ask this module to exit. Call [`Supervisor::ended`] once all of its processes are gone.
    Stop(RecordId),
    /// Kill this module.
    Kill(RecordId),
    /// Run a health check, then call [`Supervisor::checked`].
    Check(RecordId),
    /// All modules have stopped.
    Stopped,
}

/// The state of a module, for status reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ModuleState {
    /// Running and ready.
    Up,
    /// Running, but not yet ready.
    Starts,
    /// Stopping.
    Ends,
    /// Not running. It waits for other modules, or for this many nanoseconds of restart delay.
    Waits(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// Not running.
    Rests,
    /// Running since `since`. `unwell` counts consecutive failed health checks.
    Runs { since: Nanos, revision: u64, terms: Terms, up: bool, check_at: Nanos, unwell: u8 },
    /// Stopping. It is killed at this time.
    Ends(Nanos),
}

#[derive(Clone, Copy, Debug)]
struct Module {
    /// `None` if the module is to be stopped and removed.
    job: Option<Job>,
    stage: u8,
    state: State,
    /// The earliest time at which it may start.
    from: Nanos,
    /// The number of recent failures, which sets the restart delay.
    failures: u32,
}

/// The supervisor of one location's modules.
#[derive(Clone, Debug, Default)]
pub struct Supervisor {
    token: Option<Token>,
    /// No guard has rejected `token`.
    admitted: bool,
    modules: BTreeMap<RecordId, Module>,
    /// `Stopped` has been reported.
    stopped: bool,
    out: VecDeque<SupervisorOutput>,
}

impl Module {
    const fn new(job: Job) -> Self {
        let stage = job.stage;
        Self { job: Some(job), stage, state: State::Rests, from: Nanos(0), failures: 0 }
    }

    const fn rests(&self) -> bool {
        matches!(self.state, State::Rests)
    }

    /// Whether later stages may start: the module is up, or it is failing and must not block the others.
    const fn is_settled(&self) -> bool {
        self.failures > 0 || matches!(self.state, State::Runs { up: true, .. })
    }

    /// When the module's next timer expires.
    fn deadline(&self) -> Nanos {
        match self.state {
            State::Rests => self.from,
            State::Runs { up: false, since, check_at, .. } => check_at.min(since.plus(UP_NS)),
            State::Runs { check_at, .. } => check_at,
            State::Ends(kill_at) => kill_at,
        }
    }

    /// Records a failure and delays the restart, with exponential backoff.
    fn fail(&mut self, now: Nanos) {
        let (first, most) = RESTART_NS;
        self.from = now.plus((first << self.failures).min(most));
        self.failures = (self.failures + 1).min(FAILURES_MAX);
    }
}

impl Supervisor {
    /// Sets the modules that should run and their token. A token of `None` stops all modules.
    pub fn want(&mut self, now: Nanos, token: Option<Token>, jobs: &[Job]) {
        for module in self.modules.values_mut() {
            module.job = None;
        }
        for job in jobs {
            let module = self.modules.entry(job.id).or_insert_with(|| Module::new(*job));
            if module.rests() {
                module.stage = job.stage;
            }
            module.job = Some(*job);
        }
        if self.token != token {
            // Failures from an earlier period of ownership no longer count.
            if self.token.is_none() {
                for module in self.modules.values_mut() {
                    (module.failures, module.from) = (0, now);
                }
            }
            (self.token, self.admitted) = (token, false);
            self.out.extend(token.map(SupervisorOutput::Token));
        }
        self.stopped = false;
        self.tick(now);
    }

    /// Stops all modules at once, regardless of stage, and kills them after `HURRY_NS`. Use it when
    /// another node may soon start its own without a handoff.
    pub fn hurry(&mut self, now: Nanos) {
        self.want(now, None, &[]);
        self.stop(now, |_| true);
        for module in self.modules.values_mut() {
            if let State::Ends(kill_at) = &mut module.state {
                *kill_at = now.plus(HURRY_NS).min(*kill_at);
            }
        }
    }

    /// Reports that no guard rejected this token.
    pub fn admitted(&mut self, now: Nanos, token: Token) {
        self.admitted |= self.token == Some(token);
        self.tick(now);
    }

    /// Reports that a module was started, with its time limits.
    pub fn began(&mut self, now: Nanos, id: &RecordId, new: Terms) {
        if let Some(Module { state: State::Runs { terms, check_at, .. }, .. }) =
            self.modules.get_mut(id)
        {
            *terms = new;
            *check_at = next_check(now, new);
        }
    }

    /// Reports that a module declared itself ready.
    pub fn ready(&mut self, now: Nanos, id: &RecordId) {
        if let Some(Module { state: State::Runs { up, .. }, .. }) = self.modules.get_mut(id) {
            *up = true;
        }
        self.tick(now);
    }

    /// Reports the result of a health check.
    pub fn checked(&mut self, now: Nanos, id: &RecordId, well: bool) {
        let Some(module) = self.modules.get_mut(id) else { return };
        let State::Runs { terms, unwell, .. } = &mut module.state else { return };
        *unwell = if well { 0 } else { *unwell + 1 };
        if *unwell >= UNWELL_MAX {
            let kill_at = now.plus(terms.stop_ns);
            module.fail(now);
            module.state = State::Ends(kill_at);
            self.out.push_back(SupervisorOutput::Stop(*id));
        }
    }

    /// Reports that all processes of a module are gone, or that it could not be started.
    pub fn ended(&mut self, now: Nanos, id: &RecordId) {
        let Some(module) = self.modules.get_mut(id) else { return };
        if let State::Runs { since, .. } = module.state {
            if now.since(since) >= STEADY_NS {
                module.failures = 0;
            }
            module.fail(now);
        }
        module.state = State::Rests;
        if let Some(job) = module.job {
            module.stage = job.stage;
        }
        self.tick(now);
    }

    /// Clears a module's restart delay, after the cause of its failure has changed.
    pub fn anew(&mut self, now: Nanos, id: &RecordId) {
        if let Some(module) = self.modules.get_mut(id) {
            (module.failures, module.from) = (0, now);
        }
    }

    /// The state of a module, or `None` if it is unknown.
    #[must_use]
    pub fn state(&self, now: Nanos, id: &RecordId) -> Option<ModuleState> {
        let module = self.modules.get(id)?;
        Some(match module.state {
            State::Runs { up: true, .. } => ModuleState::Up,
            State::Runs { .. } => ModuleState::Starts,
            State::Ends(_) => ModuleState::Ends,
            State::Rests => ModuleState::Waits(module.from.since(now)),
        })
    }

    /// The number of modules that should run, but keep failing.
    #[must_use]
    pub fn failing(&self, now: Nanos) -> usize {
        let is_failing = |module: &&Module| {
            let is_steady =
                matches!(module.state, State::Runs { since, .. } if now.since(since) >= STEADY_NS);
            self.token.is_some()
                && module.job.is_some()
                && module.failures >= FAILING_MIN
                && !is_steady
        };
        self.modules.values().filter(is_failing).count()
    }

    /// When [`Supervisor::tick`] has something to do.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let waits = |module: &&Module| !module.rests() || (self.token.is_some() && self.admitted);
        let due = self.modules.values().filter(waits).map(Module::deadline);
        due.min().unwrap_or(Nanos(u64::MAX))
    }

    /// Handles expired timers, and starts or stops the modules that are due.
    pub fn tick(&mut self, now: Nanos) {
        self.modules.retain(|_, module| module.job.is_some() || !module.rests());
        for (id, module) in &mut self.modules {
            match &mut module.state {
                State::Runs { since, terms, up, check_at, .. } => {
                    *up |= now.since(*since) >= UP_NS;
                    if now >= *check_at {
                        *check_at = next_check(now, *terms);
                        self.out.push_back(SupervisorOutput::Check(*id));
                    }
                }
                State::Ends(kill_at) if now >= *kill_at => {
                    *kill_at = now.plus(KILL_AGAIN_NS);
                    self.out.push_back(SupervisorOutput::Kill(*id));
                }
                State::Rests | State::Ends(_) => {}
            }
        }
        if self.token.is_some() {
            self.stop(now, |module| match (module.state, module.job) {
                (State::Runs { revision, .. }, Some(job)) => revision != job.revision,
                _ => true,
            });
            self.start(now);
        } else {
            let last = self.modules.values().filter(|module| !module.rests());
            let last = last.map(|module| module.stage).max();
            self.stop(now, |module| Some(module.stage) == last);
            if last.is_none() && !self.stopped {
                self.stopped = true;
                self.out.push_back(SupervisorOutput::Stopped);
            }
        }
    }

    /// The next action for the host, if any.
    pub fn poll(&mut self) -> Option<SupervisorOutput> {
        self.out.pop_front()
    }

    /// Stops the running modules that match `is_due`.
    fn stop(&mut self, now: Nanos, is_due: impl Fn(&Module) -> bool) {
        for (id, module) in &mut self.modules {
            if let State::Runs { terms, .. } = module.state
                && is_due(module)
            {
                module.state = State::Ends(now.plus(terms.stop_ns));
                self.out.push_back(SupervisorOutput::Stop(*id));
            }
        }
    }

    /// Starts what is due, stage by stage.
    fn start(&mut self, now: Nanos) {
        if !self.admitted {
            return;
        }
        let comes = |module: &&Module| matches!(module.state, State::Runs { up: false, .. });
        let mut room = COMING_UP_MAX.saturating_sub(self.modules.values().filter(comes).count());
        for stage in 1..=STAGES.len() as u8 {
            for (id, module) in self.modules.iter_mut().filter(|(_, of)| of.stage == stage) {
                if let (State::Rests, Some(job)) = (module.state, module.job)
                    && now >= module.from
                    && room > 0
                {
                    room -= 1;
                    let terms = Terms { stop_ns: 0, check_ns: 0 };
                    let (revision, check_at) = (job.revision, next_check(now, terms));
                    module.state =
                        State::Runs { since: now, revision, terms, up: false, check_at, unwell: 0 };
                    self.out.push_back(SupervisorOutput::Start(*id));
                }
            }
            let mut those = self.modules.values().filter(|module| module.stage == stage);
            if !those.all(Module::is_settled) {
                return;
            }
        }
    }
}

fn next_check(now: Nanos, terms: Terms) -> Nanos {
    if terms.check_ns == 0 { Nanos(u64::MAX) } else { now.plus(terms.check_ns) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::random::Random;
    use crate::{Claim, Epoch};

    const SECOND: u64 = Nanos::SECOND;
    const TERMS: Terms = Terms { stop_ns: 5 * SECOND, check_ns: 0 };

    fn token(epoch: u64) -> Token {
        Token { epoch: Epoch(epoch), claim: Claim::Granted, incarnation: 1 }
    }

    fn id(name: &str) -> RecordId {
        RecordId::new(name).expect("short")
    }

    fn job(name: &str, stage: u8) -> Job {
        Job { id: id(name), stage, revision: 1 }
    }

    fn all(supervisor: &mut Supervisor) -> Vec<SupervisorOutput> {
        std::iter::from_fn(|| supervisor.poll()).collect()
    }

    /// A supervisor with an accepted token whose modules are all up.
    fn running(jobs: &[Job]) -> Supervisor {
        let mut supervisor = Supervisor::default();
        supervisor.want(Nanos(0), Some(token(1)), jobs);
        supervisor.admitted(Nanos(0), token(1));
        for second in 0..10 {
            supervisor.tick(Nanos(second * SECOND));
            for output in all(&mut supervisor) {
                if let SupervisorOutput::Start(id) = output {
                    supervisor.began(Nanos(second * SECOND), &id, TERMS);
                }
            }
        }
        supervisor
    }

    #[test]
    fn devices_start_before_the_logic_behind_them_and_stop_after_it() {
        let jobs = [job("trigger", 3), job("logic", 2), job("screen", 1), job("lamp", 1)];
        let mut supervisor = Supervisor::default();
        supervisor.want(Nanos(0), Some(token(1)), &jobs);
        assert_eq!(
            all(&mut supervisor),
            [SupervisorOutput::Token(token(1))],
            "no guard was asked yet"
        );
        supervisor.admitted(Nanos(0), token(1));
        assert_eq!(all(&mut supervisor), [id("lamp"), id("screen")].map(SupervisorOutput::Start));
        supervisor.ready(Nanos(5), &id("lamp"));
        assert_eq!(all(&mut supervisor), []);
        supervisor.tick(Nanos(UP_NS));
        assert_eq!(
            all(&mut supervisor),
            [SupervisorOutput::Start(id("logic"))],
            "the screen said nothing"
        );
        supervisor.ready(Nanos(UP_NS), &id("logic"));
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Start(id("trigger"))]);

        let mut supervisor = running(&jobs);
        let at = Nanos(20 * SECOND);
        supervisor.want(at, None, &[]);
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Stop(id("trigger"))]);
        supervisor.ended(at, &id("trigger"));
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Stop(id("logic"))]);
        supervisor.tick(at.plus(5 * SECOND));
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Kill(id("logic"))], "it had its time");
        supervisor.ended(at, &id("logic"));
        assert_eq!(all(&mut supervisor), [id("lamp"), id("screen")].map(SupervisorOutput::Stop));
        supervisor.ended(at, &id("lamp"));
        assert_eq!(all(&mut supervisor), [], "one still runs");
        supervisor.ended(at, &id("screen"));
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Stopped]);
        supervisor.want(at, None, &[]);
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Stopped], "asked again, said again");
    }

    #[test]
    fn hurry_stops_all_stages_at_once_and_kills_after_a_second() {
        let mut supervisor = running(&[job("logic", 2), job("lamp", 1)]);
        let at = Nanos(20 * SECOND);
        supervisor.hurry(at);
        assert_eq!(all(&mut supervisor), [id("logic"), id("lamp")].map(SupervisorOutput::Stop));
        supervisor.tick(at.plus(HURRY_NS));
        assert_eq!(all(&mut supervisor), [id("lamp"), id("logic")].map(SupervisorOutput::Kill));
        supervisor.ended(at, &id("lamp"));
        supervisor.ended(at, &id("logic"));
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Stopped]);
    }

    #[test]
    fn new_token_restarts_nothing_and_a_changed_module_restarts_alone() {
        let (lamp, screen) = (job("lamp", 1), job("screen", 1));
        let mut supervisor = running(&[lamp, screen]);
        let at = Nanos(20 * SECOND);
        supervisor.want(at, Some(token(2)), &[lamp, screen]);
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Token(token(2))]);
        supervisor.admitted(at, token(1));
        supervisor.want(at, Some(token(2)), &[lamp, Job { revision: 2, ..screen }, job("fan", 1)]);
        assert_eq!(
            all(&mut supervisor),
            [SupervisorOutput::Stop(screen.id)],
            "nothing starts unadmitted"
        );
        supervisor.admitted(at, token(2));
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Start(id("fan"))]);
        supervisor.ended(at, &screen.id);
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Start(screen.id)]);
        supervisor.want(at, Some(token(2)), &[lamp]);
        let mut gone = all(&mut supervisor);
        gone.sort_by_key(|output| format!("{output:?}"));
        assert_eq!(gone, [SupervisorOutput::Stop(id("fan")), SupervisorOutput::Stop(screen.id)]);
    }

    #[test]
    fn failing_module_backs_off_and_does_not_block_later_stages() {
        let mut supervisor = Supervisor::default();
        supervisor.want(Nanos(0), Some(token(1)), &[job("bad", 1), job("logic", 2)]);
        supervisor.admitted(Nanos(0), token(1));
        let (mut now, mut starts) = (Nanos(0), vec![]);
        while starts.len() < 9 {
            for output in all(&mut supervisor) {
                match output {
                    SupervisorOutput::Start(started) if started == id("bad") => {
                        starts.push(now.0 / SECOND);
                        supervisor.ended(now, &started);
                    }
                    SupervisorOutput::Start(_) => assert_eq!(starts.len(), 1, "it had its try"),
                    _ => {}
                }
            }
            now = now.plus(SECOND / 4);
            supervisor.tick(now);
        }
        let apart: Vec<_> = starts.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(apart, [1, 2, 4, 8, 16, 32, 60, 60]);
        let bad = id("bad");
        assert_eq!(supervisor.state(now, &bad), Some(ModuleState::Waits(60 * SECOND - SECOND / 4)));
        supervisor.anew(now, &bad);
        supervisor.tick(now);
        assert_eq!(
            all(&mut supervisor),
            [SupervisorOutput::Start(bad)],
            "somebody has put it right"
        );
        assert_eq!(supervisor.state(now, &bad), Some(ModuleState::Starts));
    }

    #[test]
    fn module_keeps_failing_from_its_third_exit_until_it_has_run_steadily() {
        let mut supervisor = running(&[job("lamp", 1), job("screen", 1)]);
        let mut now = Nanos(10 * SECOND);
        for failing in [0, 0, 1] {
            supervisor.ended(now, &id("lamp"));
            now = now.plus(5 * SECOND);
            supervisor.tick(now);
            assert_eq!(supervisor.failing(now), failing);
        }
        assert_eq!(supervisor.failing(now.plus(STEADY_NS)), 0);
        supervisor.hurry(now);
        assert_eq!(supervisor.failing(now), 0);
    }

    #[test]
    fn three_failed_health_checks_stop_a_module() {
        let mut supervisor = Supervisor::default();
        let lamp = id("lamp");
        supervisor.want(Nanos(0), Some(token(1)), &[job("lamp", 1)]);
        supervisor.admitted(Nanos(0), token(1));
        supervisor.began(Nanos(0), &lamp, Terms { check_ns: 10 * SECOND, ..TERMS });
        all(&mut supervisor);
        for (check, well) in [false, true, false, false, false].into_iter().enumerate() {
            let at = Nanos((check as u64 + 1) * 10 * SECOND);
            assert_eq!(supervisor.deadline(), if check == 0 { Nanos(UP_NS) } else { at });
            supervisor.tick(Nanos(UP_NS));
            supervisor.tick(at);
            assert_eq!(all(&mut supervisor), [SupervisorOutput::Check(lamp)]);
            supervisor.checked(at, &lamp, well);
        }
        assert_eq!(all(&mut supervisor), [SupervisorOutput::Stop(lamp)]);
    }

    /// Under random events, no module starts twice or without a token, and `Stopped` is reported only
    /// when none runs. Once the events end, all modules run.
    #[test]
    fn nothing_runs_twice_and_nothing_runs_when_it_is_said_to_have_stopped() {
        let jobs: Vec<_> = (0..20).map(|n| job(&format!("m{n}"), 1 + n % 3)).collect::<Vec<_>>();
        for seed in 1..400 {
            let (mut random, mut supervisor) = (Random(seed), Supervisor::default());
            let (mut runs, mut wanted, mut now) = (BTreeSet::new(), None, Nanos(0));
            for step in 0..600 {
                let calm = step > 300;
                if step == 301 {
                    wanted = Some(token(1000));
                    supervisor.want(now, wanted, &jobs);
                    supervisor.admitted(now, token(1000));
                }
                match random.below(8) {
                    0 if !calm => {
                        wanted = (random.below(2) == 0).then(|| token(step));
                        let some = random.below(20) as usize;
                        supervisor.want(
                            now,
                            wanted,
                            if wanted.is_some() { &jobs[some..] } else { &[] },
                        );
                    }
                    1 | 2 => wanted.into_iter().for_each(|token| supervisor.admitted(now, token)),
                    3 | 4 if !calm && !runs.is_empty() => {
                        let at = random.below(runs.len() as u64) as usize;
                        let ends = *runs.iter().nth(at).expect("there are so many");
                        runs.remove(&ends);
                        supervisor.ended(now, &ends);
                    }
                    _ => {
                        now = now.plus(random.below(2 * SECOND));
                        supervisor.tick(now);
                    }
                }
                while let Some(output) = supervisor.poll() {
                    match output {
                        SupervisorOutput::Start(id) => {
                            assert!(runs.insert(id) && wanted.is_some(), "seed {seed}: {id}");
                            supervisor.began(now, &id, TERMS);
                        }
                        SupervisorOutput::Kill(id) => {
                            runs.remove(&id);
                            supervisor.ended(now, &id);
                        }
                        SupervisorOutput::Stopped => {
                            assert!(runs.is_empty(), "seed {seed}: {runs:?}");
                        }
                        _ => {}
                    }
                }
            }
            assert_eq!(runs.len(), jobs.len(), "seed {seed}");
        }
    }
}
