//! The supervisor for modules embedded in the process. Each module has its own thread, so none can
//! block another or the ownership protocol.

mod calls;
mod module;
mod running;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};
use mio::{Events, Poll, Waker};

use self::calls::{CallChannel, PendingCall};
pub use self::module::{LocationModule, ModuleCharge, OwnModules};
use self::running::{ModuleRequest, Parent, Requester, Running};
use super::message::{Answer, DesiredState, ModuleSpec, SupervisorCommand, SupervisorEvent};
use super::module::StartError;
use super::{END_NS, QUEUE, SupervisorHandle, WAKER};
use crate::edge::{
    Act, Crew, CrewOutput, Epoch, GuardAnswer, GuardQuestion, Job, ModuleState, Terms, Token,
};
use crate::frame::locations::{RecordId, is_id};
use crate::io::clock::HostClock;
use crate::link::Wake;
use crate::runtime::edge::api::views::{ModuleStatus, to_json};
use crate::runtime::edge::guard::{GuardKey, ask_guard};
use crate::types::Nanos;

/// Longest sleep, and while modules are ending.
const SLEEP: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(2));
/// How often the guards are shown the token, ns, and how long one may take to answer.
const SHOW_NS: u64 = 2 * Nanos::SECOND;
const GUARD_PATIENCE: Duration = Duration::from_secs(2);
/// After so long it is told that a module does not end.
const TERMS: Terms = Terms { stop_ns: 10 * Nanos::SECOND, check_ns: 0 };

#[derive(Default)]
struct LocationState {
    want: DesiredState,
    token: Option<Token>,
    crew: Crew,
    /// Modules that are wanted; another number: it is to start again.
    orders: BTreeMap<RecordId, (ModuleSpec, u64)>,
    running: BTreeMap<RecordId, Running>,
    starts: BTreeMap<RecordId, u64>,
    /// The guards are being asked.
    asks: bool,
    show_at: Nanos,
    /// No guard refuses this token, and modules may start from then on.
    passes: Option<Token>,
    open_at: Nanos,
}

/// What all of them share.
struct SharedState {
    modules: OwnModules,
    key: Option<GuardKey>,
    owner: Parent,
    /// Which place's guards were shown which token, and what a guard has seen that refuses it.
    shown: Sender<(usize, Token, Option<Token>)>,
    calls: Sender<PendingCall>,
    waker: Arc<Waker>,
}

impl SharedState {
    fn key(&self, location: &str) -> Option<GuardKey> {
        self.key.as_ref()?.of(RecordId::new(location)?).ok()
    }
}

/// Asks these guards at once, on threads of their own, and then has that done with their answers. False: it cannot now.
fn ask_all(
    (guards, key): (Vec<SocketAddr>, GuardKey),
    question: GuardQuestion,
    then: impl FnOnce(Vec<Option<GuardAnswer>>) + Send + 'static,
) -> bool {
    let ask = move || {
        let ask = |at: &SocketAddr| ask_guard(*at, &key, question, GUARD_PATIENCE).ok();
        let answers = thread::scope(|scope| {
            let asked: Vec<_> = guards.iter().map(|at| scope.spawn(move || ask(at))).collect();
            asked.into_iter().map(|asked| asked.join().ok().flatten()).collect()
        });
        then(answers);
    };
    thread::Builder::new().name("quorate-ask".into()).spawn(ask).is_ok()
}

impl LocationState {
    fn take(&mut self, now: Nanos, want: DesiredState) {
        self.token = want.token.as_deref().and_then(|token| token.parse().ok());
        for order in &want.modules {
            let Some(id) = RecordId::new(&order.id).filter(is_id) else { continue };
            let (known, revision) = self.orders.entry(id).or_insert_with(|| (order.clone(), 0));
            if known == order {
                continue;
            }
            let only_settings =
                ModuleSpec { settings: order.settings.clone(), ..known.clone() } == *order;
            let running = self.running.get_mut(&id).filter(|_| only_settings);
            known.clone_from(order);
            if !running.is_some_and(|running| running.offer_settings(now, order.settings_text())) {
                *revision += 1;
                self.crew.anew(now, &id);
            }
        }
        self.want = want;
        let jobs = self.jobs();
        // What has ended and is not wanted any more is forgotten.
        let stays =
            |id: &RecordId| self.running.contains_key(id) || jobs.iter().any(|job| job.id == *id);
        self.orders.retain(|id, _| stays(id));
        self.starts.retain(|id, _| stays(id));
        self.open_at = now.plus(self.want.pause_ms * Nanos::MILLISECOND);
        self.crew.want(now, self.token, &jobs);
        if self.want.hurry {
            self.crew.hurry(now);
        }
    }

    fn jobs(&self) -> Vec<Job> {
        let job = |order: &ModuleSpec| {
            let id = RecordId::new(&order.id)?;
            Some(Job { id, stage: order.stage, revision: self.orders.get(&id)?.1 })
        };
        self.want.modules.iter().filter_map(job).collect()
    }

    /// Restarts the modules that did not apply their changed settings.
    fn restart_outdated(&mut self, now: Nanos) {
        let mut outdated = false;
        for (id, running) in &mut self.running {
            if running.has_declined_settings(now)
                && let Some((_, revision)) = self.orders.get_mut(id)
            {
                (*revision, outdated) = (*revision + 1, true);
                self.crew.anew(now, id);
            }
        }
        if outdated && self.token.is_some() {
            let jobs = self.jobs();
            self.crew.want(now, self.token, &jobs);
        }
    }

    fn stop(&mut self, now: Nanos) {
        self.token = None;
        self.crew.want(now, None, &[]);
    }

    fn turn(&mut self, now: Nanos, common: &SharedState) {
        self.restart_outdated(now);
        let over = self.running.iter().filter(|(_, running)| running.thread.is_finished());
        for id in over.map(|(id, _)| *id).collect::<Vec<_>>() {
            let Some(mut running) = self.running.remove(&id) else { continue };
            running.end(); // what it has left behind calls nobody in its name
            if running.thread.join().is_err() {
                let text = format!("module {id:?} panicked");
                common.owner.tell(SupervisorEvent::Told { text });
            }
            self.crew.ended(now, &id);
        }
        for (id, running) in &self.running {
            if running.is_up.load(Ordering::Acquire) {
                self.crew.ready(now, id);
            }
        }
        if self.token.is_some() && now >= self.show_at && !self.asks {
            self.show(now, common);
        }
        if now >= self.open_at
            && let Some(token) = self.passes.take()
        {
            self.crew.admitted(now, token);
        }
        self.crew.tick(now);
        while let Some(output) = self.crew.poll() {
            self.obey(now, output, common);
        }
    }

    fn obey(&mut self, now: Nanos, output: CrewOutput, common: &SharedState) {
        match output {
            CrewOutput::Token(token) => {
                self.running.values().for_each(|running| running.charge.change(token));
                self.show_at = now;
            }
            CrewOutput::Start(id) => match self.start(now, id, common) {
                Ok(()) => self.crew.began(now, &id, TERMS),
                Err(why) => {
                    let text = format!("cannot start module {id:?}: {why}");
                    common.owner.tell(SupervisorEvent::Told { text });
                    self.crew.ended(now, &id);
                }
            },
            CrewOutput::Stop(id) => {
                if let Some(running) = self.running.get_mut(&id) {
                    running.end();
                }
            }
            // Nobody can end a thread: the other side waits for it.
            CrewOutput::Kill(id) => {
                let text = format!("module {id:?} has not stopped and is blocking the handoff");
                common.owner.tell(SupervisorEvent::Told { text });
            }
            CrewOutput::Check(_) => {}
            CrewOutput::Stopped => {
                let DesiredState { place, number, .. } = self.want;
                common.owner.tell(SupervisorEvent::Stopped { place, number });
            }
        }
    }

    fn start(&mut self, now: Nanos, id: RecordId, common: &SharedState) -> Result<(), StartError> {
        let (order, _) = self.orders.get(&id).ok_or(StartError::Removed)?;
        let token = self.token.ok_or(StartError::NotOwner)?;
        let driver = &order.driver;
        let make = common.modules.0.get(driver);
        let make = make.ok_or_else(|| StartError::NotEmbedded(driver.clone()))?;
        let (calls, waker, ends) =
            (common.calls.clone(), Arc::clone(&common.waker), Arc::default());
        let line = CallChannel { place: self.want.place, calls, waker, ends: Arc::clone(&ends) };
        let charge = ModuleCharge::new(&self.want.location, order, token, line);
        let running = Running::start(now, Arc::clone(make), charge, ends, &common.owner);
        self.running.insert(id, running?);
        *self.starts.entry(id).or_default() += 1;
        Ok(())
    }

    /// Shows the guards the token. Modules start when none of them refuses it: it has seen the other side then.
    fn show(&mut self, now: Nanos, common: &SharedState) {
        let Some(token) = self.token else { return };
        self.show_at = now.plus(SHOW_NS);
        let (place, guards) = (self.want.place, self.want.guards.clone());
        let Some(key) = common.key(&self.want.location).filter(|_| !guards.is_empty()) else {
            self.passes = Some(token);
            return;
        };
        let (shown, waker) = (common.shown.clone(), Arc::clone(&common.waker));
        self.asks = ask_all((guards, key), GuardQuestion::Act(token), move |answers| {
            let seen = answers.into_iter().find_map(|answer| match answer {
                Some(GuardAnswer::Refused(refusal)) => Some(refusal.seen),
                _ => None,
            });
            // Nobody waits any more when the owner ends.
            let _ = shown.send((place, token, seen));
            let _ = waker.wake();
        });
    }

    /// The guards were shown this token.
    fn shown(&mut self, token: Token, seen: Option<Token>, owner: &Parent) {
        self.asks = false;
        if let Some(seen) = seen {
            let (place, token, seen) = (self.want.place, token.to_string(), seen.to_string());
            owner.tell(SupervisorEvent::Refused { place, token, seen });
        } else if self.token == Some(token) {
            self.passes = Some(token);
        }
    }

    /// Something is wanted of a module.
    fn request(&self, now: Nanos, id: &RecordId, mut wanted: ModuleRequest, owner: &Parent) {
        if let (Act::Update, Some((order, _))) = (wanted.act, self.orders.get(id)) {
            order.settings_text().clone_into(&mut wanted.text);
        }
        let mailbox = self.running.get(id).and_then(|running| running.to.as_ref());
        let (wanted, why) = match (wanted.act, mailbox) {
            (Act::Status, _) => return owner.end(wanted.asker, Answer::Done(self.status(now, id))),
            (Act::Exec | Act::Call | Act::Expire | Act::Update, Some(to)) => match to
                .try_send(wanted)
            {
                Ok(()) => return,
                Err(TrySendError::Full(wanted)) => (wanted, "the module's request queue is full"),
                Err(TrySendError::Disconnected(wanted)) => (wanted, "the module has stopped"),
            },
            (Act::Exec | Act::Call | Act::Expire | Act::Update, None) => {
                (wanted, "the module is not running here")
            }
            _ => (wanted, "embedded modules do not support this action"),
        };
        owner.end(wanted.asker, Answer::untaken(why));
    }

    /// As of modules that are processes.
    fn status(&self, now: Nanos, id: &RecordId) -> String {
        let state = match self.crew.state(now, id).filter(|_| self.token.is_some()) {
            Some(ModuleState::Up) => "up",
            Some(ModuleState::Starts) => "starting",
            Some(ModuleState::Ends) => "ending",
            Some(ModuleState::Waits(_)) => "waiting",
            None => "none",
        };
        let since = self.running.get(id).map_or(now, |running| running.since);
        let restarts = self.starts.get(id).map_or(0, |starts| starts.saturating_sub(1));
        to_json(&ModuleStatus {
            state: state.into(),
            restarts,
            for_ms: Some(now.since(since) / Nanos::MILLISECOND),
            ..ModuleStatus::default()
        })
        .to_string()
    }
}

/// The thread that starts and ends them.
pub(crate) struct EmbeddedSupervisor {
    common: SharedState,
    poll: Poll,
    orders: Receiver<SupervisorCommand>,
    shown: Receiver<(usize, Token, Option<Token>)>,
    ended: Arc<AtomicBool>,
    places: BTreeMap<usize, LocationState>,
    calls: Receiver<PendingCall>,
    /// Calls that the owner has, by their numbers, and until when somebody waits for each; the last such number.
    open: BTreeMap<u64, (Sender<Answer>, Nanos)>,
    called: u64,
}

impl EmbeddedSupervisor {
    /// `ended`: the owner ends; `owner` is woken when there is news.
    pub(crate) fn open(
        modules: OwnModules,
        guard_key: Option<&Path>,
        (owner, ended): (Arc<dyn Wake>, Arc<AtomicBool>),
    ) -> io::Result<(Self, SupervisorHandle)> {
        let key = guard_key.map(GuardKey::read).transpose().map_err(io::Error::other)?;
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let (to_crew, orders) = bounded(QUEUE);
        let (news, from_crew) = bounded(QUEUE);
        let (to_shown, shown) = bounded(QUEUE);
        let (to_calls, calls) = bounded(QUEUE);
        let owner = Parent::new(news, owner);
        let common = SharedState {
            modules,
            key,
            owner,
            shown: to_shown,
            calls: to_calls,
            waker: Arc::clone(&waker),
        };
        let (places, open) = (BTreeMap::new(), BTreeMap::new());
        let crew = Self { common, poll, orders, shown, ended, places, calls, open, called: 0 };
        Ok((crew, SupervisorHandle { news: from_crew, orders: to_crew, waker }))
    }

    /// Runs until the owner ends and no module runs any more.
    pub(crate) fn run(mut self) {
        let mut polled = Events::with_capacity(8);
        let mut end_by = None;
        loop {
            let ending = self
                .places
                .values()
                .any(|place| place.running.values().any(|running| running.to.is_none()));
            // What the poll could not do it is asked again after a while.
            let _ = self.poll.poll(&mut polled, Some(if ending { SLEEP.1 } else { SLEEP.0 }));
            let now = HostClock.now();
            if self.ended.load(Ordering::Acquire) && end_by.is_none() {
                end_by = Some(now.plus(END_NS));
                self.places.values_mut().for_each(|place| place.stop(now));
            }
            while let Ok(order) = self.orders.try_recv() {
                if end_by.is_none() {
                    self.obey(now, order);
                }
            }
            while let Ok((place, token, seen)) = self.shown.try_recv() {
                if let Some(place) = self.places.get_mut(&place) {
                    place.shown(token, seen, &self.common.owner);
                }
            }
            for place in self.places.values_mut() {
                place.turn(now, &self.common);
            }
            self.take_calls(now);
            let rests = self.places.values().all(|place| place.running.is_empty());
            if end_by.is_some_and(|by| rests || now >= by) {
                return;
            }
        }
    }

    fn obey(&mut self, now: Nanos, order: SupervisorCommand) {
        match order {
            SupervisorCommand::Want(want) => {
                self.places.entry(want.place).or_default().take(now, want);
            }
            SupervisorCommand::Task { place, number, act, target, method, text } => {
                let owner = &self.common.owner;
                let (asker, id) = (owner.asks(number), RecordId::new(&target).unwrap_or_default());
                match (self.places.get(&place), Act::of(act)) {
                    (Some(place), Some(act)) => {
                        place.request(now, &id, ModuleRequest { asker, act, method, text }, owner);
                    }
                    _ => owner.end(
                        asker,
                        Answer::untaken("no modules of this location are running here"),
                    ),
                }
            }
            SupervisorCommand::Speak { place, location, epoch, silence_ns, guards } => {
                let Some(key) = self.common.key(&location) else { return };
                let owner = self.common.owner.clone();
                let question = GuardQuestion::Speak(Epoch(epoch), silence_ns);
                // What is not asked now is wanted again.
                let _ = ask_all((guards, key), question, move |answers| {
                    for (guard, answer) in answers.into_iter().enumerate() {
                        if answer == Some(GuardAnswer::Passes) {
                            owner.tell(SupervisorEvent::Spoke { place, guard, epoch });
                        }
                    }
                });
            }
            SupervisorCommand::Cancel { number } => self.common.owner.cancels(number),
            SupervisorCommand::Called { number, end } => {
                if let Some((answer, _)) = self.open.remove(&number) {
                    self.common.owner.end(Requester::Module(answer), end);
                }
            }
            SupervisorCommand::End => {}
        }
    }
}
