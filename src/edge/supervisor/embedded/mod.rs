//! The supervisor for modules embedded in the process. Each module has its own thread, so none can
//! block another or the ownership protocol.

mod calls;
mod module;
mod running;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};
use mio::{Events, Poll, Waker};

use self::calls::{CallChannel, PendingCall};
pub use self::module::{LocationModule, ModuleContext, OwnModules};
use self::running::{ModuleRequest, Parent, Requester, Running};
use super::guards::Guards;
use super::message::{Answer, DesiredState, ModuleSpec, SupervisorCommand, SupervisorEvent};
use super::module::StartError;
use super::schedule::Schedule;
use super::states::{ModuleStates, Publisher};
use super::{END_NS, QUEUE, SupervisorHandle, WAKER};
use crate::api::views::{ModuleStatus, to_json};
use crate::guard::GuardKey;
use quorate_base::frame::locations::RecordId;
use quorate_base::link::Wake;
use quorate_base::types::Nanos;
use quorate_handoff::{Act, Epoch, SupervisorOutput, Terms};
use quorate_io::clock::SystemClock;

/// The longest sleep: normally, and while a module is ending.
const SLEEP: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(2));
/// A module that has not stopped after `stop_ns` is reported. There are no health checks.
const TERMS: Terms = Terms { stop_ns: 10 * Nanos::SECOND, check_ns: 0 };

#[derive(Default)]
struct LocationState {
    schedule: Schedule,
    running: BTreeMap<RecordId, Running>,
    starts: BTreeMap<RecordId, u64>,
}

/// The state that all locations share.
struct SharedState {
    modules: OwnModules,
    guards: Guards,
    owner: Parent,
    calls: Sender<PendingCall>,
    waker: Arc<Waker>,
    states: ModuleStates,
}

impl LocationState {
    fn take(&mut self, now: Nanos, want: DesiredState) {
        self.schedule.take(now, want, |id, old, new| {
            let only_settings =
                ModuleSpec { settings: new.settings.clone(), ..old.clone() } == *new;
            let running = self.running.get_mut(&id).filter(|_| only_settings);
            running.is_some_and(|running| running.offer_settings(now, new.settings_text()))
        });
        self.starts
            .retain(|id, _| self.running.contains_key(id) || self.schedule.spec(id).is_some());
    }

    fn turn(&mut self, now: Nanos, common: &SharedState) {
        for (id, running) in &mut self.running {
            if running.has_declined_settings(now) {
                self.schedule.restart(now, id);
            }
        }
        let over = self.running.iter().filter(|(_, running)| running.thread.is_finished());
        for id in over.map(|(id, _)| *id).collect::<Vec<_>>() {
            let Some(mut running) = self.running.remove(&id) else { continue };
            running.end(); // threads that it has left behind can no longer make calls
            if running.thread.join().is_err() {
                let text = format!("module {id:?} panicked");
                common.owner.tell(SupervisorEvent::Told { text });
            }
            self.schedule.supervisor.ended(now, &id);
        }
        for (id, running) in &self.running {
            if running.is_up.load(Ordering::Acquire) {
                self.schedule.supervisor.ready(now, id);
            }
        }
        self.schedule.tick(now, &common.guards);
        while let Some(output) = self.schedule.supervisor.poll() {
            self.obey(now, output, common);
        }
        if let Some(counts) = self.schedule.take_counts(now, 0) {
            common.owner.tell(counts);
        }
    }

    fn obey(&mut self, now: Nanos, output: SupervisorOutput, common: &SharedState) {
        match output {
            SupervisorOutput::Token(token) => {
                self.running.values().for_each(|running| running.charge.change(token));
                self.schedule.show_token(now, &common.guards);
            }
            SupervisorOutput::Start(id) => match self.start(now, id, common) {
                Ok(()) => self.schedule.supervisor.began(now, &id, TERMS),
                Err(why) => {
                    let text = format!("cannot start module {id:?}: {why}");
                    common.owner.tell(SupervisorEvent::Told { text });
                    self.schedule.supervisor.ended(now, &id);
                }
            },
            SupervisorOutput::Stop(id) => {
                if let Some(running) = self.running.get_mut(&id) {
                    running.end();
                }
            }
            // A thread cannot be killed, so the other side keeps waiting.
            SupervisorOutput::Kill(id) => {
                let text = format!("module {id:?} has not stopped and is blocking the handoff");
                common.owner.tell(SupervisorEvent::Told { text });
            }
            SupervisorOutput::Check(_) => {}
            SupervisorOutput::Stopped => {
                let DesiredState { place, number, .. } = self.schedule.want;
                common.owner.tell(SupervisorEvent::Stopped { place, number });
            }
        }
    }

    fn start(&mut self, now: Nanos, id: RecordId, common: &SharedState) -> Result<(), StartError> {
        let order = self.schedule.spec(&id).ok_or(StartError::Removed)?;
        let token = self.schedule.token.ok_or(StartError::NotOwner)?;
        let driver = &order.driver;
        let make = common.modules.0.get(driver);
        let make = make.ok_or_else(|| StartError::NotEmbedded(driver.clone()))?;
        let (calls, waker, ends) =
            (common.calls.clone(), Arc::clone(&common.waker), Arc::default());
        let line =
            CallChannel { place: self.schedule.want.place, calls, waker, ends: Arc::clone(&ends) };
        let location = &self.schedule.want.location;
        let state = common.states.register(Publisher::new(location, order));
        let charge = ModuleContext::new(location, order, token, line, Arc::downgrade(&state));
        let running = Running::start(now, Arc::clone(make), charge, state, ends, &common.owner);
        self.running.insert(id, running?);
        *self.starts.entry(id).or_default() += 1;
        Ok(())
    }

    /// Answers a request for a module, or queues it for the module.
    fn request(&self, now: Nanos, id: &RecordId, mut wanted: ModuleRequest, owner: &Parent) {
        if let (Act::Update, Some(order)) = (wanted.act, self.schedule.spec(id)) {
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

    /// A module's status as JSON.
    fn status(&self, now: Nanos, id: &RecordId) -> String {
        let state = self.schedule.state(now, id).unwrap_or("none");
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

/// The thread that starts and stops the embedded modules.
pub(crate) struct EmbeddedSupervisor {
    common: SharedState,
    poll: Poll,
    orders: Receiver<SupervisorCommand>,
    ended: Arc<AtomicBool>,
    places: BTreeMap<usize, LocationState>,
    calls: Receiver<PendingCall>,
    /// The calls that were passed to the owner, each with its deadline. `called` is the last number.
    open: HashMap<u64, (Sender<Answer>, Nanos)>,
    called: u64,
}

impl EmbeddedSupervisor {
    /// `owner` is woken for each event, and sets `ended` when it shuts down.
    pub(crate) fn open(
        modules: OwnModules,
        guard_key: Option<&Path>,
        owner: Arc<dyn Wake>,
        ended: Arc<AtomicBool>,
    ) -> io::Result<(Self, SupervisorHandle)> {
        let key = guard_key.map(GuardKey::read).transpose().map_err(io::Error::other)?;
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let (to_supervisor, orders) = bounded(QUEUE);
        let (news, from_supervisor) = bounded(QUEUE);
        let (to_calls, calls) = bounded(QUEUE);
        let owner = Parent::new(news, owner);
        let guards = Guards::new(key, Arc::clone(&waker));
        let states = ModuleStates::default();
        let common = SharedState {
            modules,
            guards,
            owner,
            calls: to_calls,
            waker: Arc::clone(&waker),
            states: states.clone(),
        };
        let (places, open) = (BTreeMap::new(), HashMap::new());
        let supervisor = Self { common, poll, orders, ended, places, calls, open, called: 0 };
        Ok((
            supervisor,
            SupervisorHandle { news: from_supervisor, states, orders: to_supervisor, waker },
        ))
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
            // After a failed poll, the loop does its work anyway.
            let _ = self.poll.poll(&mut polled, Some(if ending { SLEEP.1 } else { SLEEP.0 }));
            let now = SystemClock.now();
            if self.ended.load(Ordering::Acquire) && end_by.is_none() {
                end_by = Some(now.plus(END_NS));
                self.places.values_mut().for_each(|place| place.schedule.stop(now));
            }
            while let Ok(order) = self.orders.try_recv() {
                if end_by.is_none() {
                    self.obey(now, order);
                }
            }
            while let Some(reply) = self.common.guards.next_reply() {
                if let Some(event) = reply.event() {
                    self.common.owner.tell(event);
                }
                if let Some(place) = self.places.get_mut(&reply.place) {
                    place.schedule.on_reply(&reply);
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
                self.common.guards.speak(place, &location, &guards, Epoch(epoch), silence_ns);
            }
            SupervisorCommand::Cancel { number } => self.common.owner.cancels(number),
            SupervisorCommand::Called { number, end } => {
                if let Some((answer, _)) = self.open.remove(&number) {
                    self.common.owner.end(Requester::Module(answer), end);
                }
            }
            SupervisorCommand::Prepare(_) | SupervisorCommand::End => {}
        }
    }
}
