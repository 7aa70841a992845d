//! The thread and task queue of one embedded module.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Receiver, Sender, bounded};

use super::module::{LocationModule, Make, ModuleContext};
use crate::supervisor::message::{Answer, SupervisorEvent};
use crate::supervisor::requests::UPDATE_NS;
use crate::supervisor::states::StateCell;
use quorate_base::link::Wake;
use quorate_base::types::Nanos;
use quorate_handoff::CANCELLED;
use quorate_handoff::{Act, CALLS_MAX};

/// Sends events and results to the supervisor's parent, from any thread.
#[derive(Clone)]
pub(super) struct Parent {
    news: Sender<SupervisorEvent>,
    waker: Arc<dyn Wake>,
    /// The parent's tasks that are neither started nor cancelled.
    waiting: Arc<Mutex<HashSet<u64>>>,
}

/// The receiver of a task's result.
pub(super) enum Requester {
    /// The parent, with its number for the task.
    Owner(u64),
    /// Another module.
    Module(Sender<Answer>),
}

impl Parent {
    pub(super) fn new(news: Sender<SupervisorEvent>, waker: Arc<dyn Wake>) -> Self {
        Self { news, waker, waiting: Arc::default() }
    }

    pub(super) fn tell(&self, news: SupervisorEvent) {
        // This fails only if the parent has ended.
        let _ = self.news.send(news);
        self.waker.wake();
    }

    fn waiting(&self) -> MutexGuard<'_, HashSet<u64>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a task from the parent.
    pub(super) fn asks(&self, number: u64) -> Requester {
        self.waiting().insert(number);
        Requester::Owner(number)
    }

    /// Claims a task, unless it was cancelled. Only the thread that claims a task may answer it.
    fn take(&self, asker: &Requester) -> bool {
        match asker {
            Requester::Owner(number) => self.waiting().remove(number),
            Requester::Module(_) => true,
        }
    }

    /// Ends a task that no module has begun.
    pub(super) fn end(&self, asker: Requester, end: Answer) {
        if self.take(&asker) {
            self.answer(asker, end);
        }
    }

    /// Cancels a task, unless a module has started it.
    pub(super) fn cancels(&self, number: u64) {
        self.end(Requester::Owner(number), Answer::untaken(CANCELLED));
    }

    fn answer(&self, asker: Requester, end: Answer) {
        match asker {
            Requester::Owner(number) => {
                self.tell(SupervisorEvent::Answered { number, end: end.fitted() });
            }
            Requester::Module(to) => drop(to.try_send(end.fitted())), // it may have timed out
        }
    }
}

/// A task in a module's queue.
pub(super) struct ModuleRequest {
    pub(super) asker: Requester,
    pub(super) act: Act,
    pub(super) method: String,
    pub(super) text: String,
}

/// A module's task queue. Dropping it, also in a panic, answers all remaining tasks.
struct Mailbox {
    wanted: Receiver<ModuleRequest>,
    doing: Option<Requester>,
    owner: Parent,
}

impl Mailbox {
    fn serve(&mut self, module: &mut dyn LocationModule, ends: &AtomicBool) {
        while let Ok(ModuleRequest { asker, act, method, text }) = self.wanted.recv() {
            if ends.load(Ordering::Acquire) {
                return self.owner.end(asker, Answer::untaken("the module has stopped"));
            }
            if !self.owner.take(&asker) {
                continue;
            }
            self.doing = Some(asker);
            let end = match act {
                Act::Expire => {
                    module.expire();
                    Answer::Done(String::new())
                }
                Act::Update => {
                    if module.apply_settings(&serde_json::from_str(&text).unwrap_or_default()) {
                        Answer::Done(String::new())
                    } else {
                        Answer::Failed("the module did not apply its settings".into())
                    }
                }
                Act::Call if !module.takes_foreign_calls() => {
                    Answer::untaken("the module does not accept calls from other locations")
                }
                _ => Answer::of(module.run(&method, &text)),
            };
            self.done(end);
        }
    }

    fn done(&mut self, end: Answer) {
        if let Some(asker) = self.doing.take() {
            self.owner.answer(asker, end);
        }
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.done(Answer::Unknown);
        for ModuleRequest { asker, .. } in self.wanted.try_iter() {
            self.owner.end(asker, Answer::untaken("the module has stopped"));
        }
    }
}

/// A module whose thread has been started.
pub(super) struct Running {
    pub(super) thread: JoinHandle<()>,
    /// The task queue. `None` once the module has been told to stop.
    pub(super) to: Option<Sender<ModuleRequest>>,
    ends: Arc<AtomicBool>,
    pub(super) charge: ModuleContext,
    /// Ends with this run, even if a thread of the module keeps its context.
    _state: Arc<StateCell>,
    /// Set when the factory has created the module.
    pub(super) is_up: Arc<AtomicBool>,
    pub(super) since: Nanos,
    /// The answer to the latest change of settings, and its deadline.
    update: Option<(Receiver<Answer>, Nanos)>,
}

impl Running {
    /// Starts the module's thread. `ends` is set when the module must stop.
    pub(super) fn start(
        now: Nanos,
        make: Arc<Make>,
        charge: ModuleContext,
        state: Arc<StateCell>,
        ends: Arc<AtomicBool>,
        owner: &Parent,
    ) -> io::Result<Self> {
        let (to, wanted) = bounded(CALLS_MAX);
        let is_up = Arc::new(AtomicBool::new(false));
        let (own, ready, its) = (charge.clone(), Arc::clone(&is_up), Arc::clone(&ends));
        let mut mailbox = Mailbox { wanted, doing: None, owner: owner.clone() };
        let thread =
            thread::Builder::new().name(format!("module-{}", charge.id)).spawn(move || {
                let id = own.id.clone();
                match make(own) {
                    Ok(mut module) => {
                        ready.store(true, Ordering::Release);
                        mailbox.serve(&mut *module, &its);
                    }
                    Err(why) => {
                        let text = format!("cannot start module {id:?}: {why}");
                        mailbox.owner.tell(SupervisorEvent::Told { text });
                    }
                }
            })?;
        Ok(Self {
            thread,
            to: Some(to),
            ends,
            charge,
            _state: state,
            is_up,
            since: now,
            update: None,
        })
    }

    /// Offers the module changed settings. Returns false if it cannot receive them.
    pub(super) fn offer_settings(&mut self, now: Nanos, settings: &str) -> bool {
        let (reply, answer) = bounded(1);
        let (asker, text) = (Requester::Module(reply), settings.to_owned());
        let request = ModuleRequest { asker, act: Act::Update, method: String::new(), text };
        let sent = self.to.as_ref().is_some_and(|to| to.try_send(request).is_ok());
        self.update = sent.then(|| (answer, now.plus(UPDATE_NS)));
        sent
    }

    /// Returns true once if the module has declined the offered settings or not answered in time.
    pub(super) fn has_declined_settings(&mut self, now: Nanos) -> bool {
        let Some((answer, deadline)) = &self.update else { return false };
        let declined = match answer.try_recv() {
            Ok(answer) => !matches!(answer, Answer::Done(_)),
            Err(_) if now < *deadline => return false,
            Err(_) => true,
        };
        self.update = None;
        declined
    }

    pub(super) fn end(&mut self) {
        self.ends.store(true, Ordering::Release);
        self.to = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_io::wake::parking;

    struct Counter(Vec<String>);

    impl LocationModule for Counter {
        fn run(&mut self, _: &str, text: &str) -> Result<String, String> {
            self.0.push(text.to_owned());
            Ok(String::new())
        }
    }

    #[test]
    fn a_task_that_is_cancelled_while_it_waits_is_not_done_and_ends_once() {
        let ((news, reported), (to, wanted)) = (bounded(8), bounded(8));
        let owner = Parent::new(news, Arc::new(parking().expect("a descriptor").1));
        for number in [1, 2] {
            let (asker, method, text) = (owner.asks(number), String::new(), number.to_string());
            assert!(to.send(ModuleRequest { asker, act: Act::Exec, method, text }).is_ok());
        }
        drop(to);
        owner.cancels(1);
        let mut module = Counter(Vec::new());
        Mailbox { wanted, doing: None, owner: owner.clone() }.serve(&mut module, &false.into());
        owner.cancels(2);
        assert_eq!(module.0, ["2"]);
        let ends = [(1, Answer::untaken(CANCELLED)), (2, Answer::Done(String::new()))];
        assert!(
            reported
                .try_iter()
                .eq(ends.map(|(number, end)| SupervisorEvent::Answered { number, end }))
        );
    }
}
