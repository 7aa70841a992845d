//! Asks the guards of locations without blocking the supervisor. Each question has its own thread.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};
use mio::Waker;

use super::message::SupervisorEvent;
use crate::guard::{GuardKey, ask_guard};
use quorate_base::frame::locations::RecordId;
use quorate_handoff::{Epoch, GuardAnswer, GuardQuestion};

/// How long a guard may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// With this many questions open, those that are repeated anyway are skipped.
const ASKED_MAX: usize = 256;

/// The end of one question.
pub(super) struct GuardReply {
    pub(super) place: usize,
    pub(super) guard: usize,
    pub(super) question: GuardQuestion,
    /// `None` if the guard did not answer.
    pub(super) answer: Option<GuardAnswer>,
}

impl GuardReply {
    /// What the supervisor's owner must learn from it.
    pub(super) fn event(&self) -> Option<SupervisorEvent> {
        let Self { place, guard, .. } = *self;
        match (self.question, self.answer?) {
            (GuardQuestion::Act(token), GuardAnswer::Refused(refusal)) => {
                let (token, seen) = (token.to_string(), refusal.seen.to_string());
                Some(SupervisorEvent::Refused { place, token, seen })
            }
            (GuardQuestion::Speak(epoch, _), GuardAnswer::Passes) => {
                Some(SupervisorEvent::Spoke { place, guard, epoch: epoch.0 })
            }
            _ => None,
        }
    }
}

pub(super) struct Guards {
    key: Option<GuardKey>,
    sender: Sender<GuardReply>,
    replies: Receiver<GuardReply>,
    waker: Arc<Waker>,
    /// The number of open questions.
    asked: Cell<usize>,
}

impl Guards {
    /// `waker` is woken for each reply.
    pub(super) fn new(key: Option<GuardKey>, waker: Arc<Waker>) -> Self {
        let (sender, replies) = unbounded();
        Self { key, sender, replies, waker, asked: Cell::new(0) }
    }

    /// The key of a location's guards. Without one, they cannot be asked.
    pub(super) fn key(&self, location: &str) -> Option<GuardKey> {
        self.key.as_ref()?.of(RecordId::new(location)?).ok()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.asked.get() >= ASKED_MAX
    }

    /// Asks each of a location's guards, and returns how many replies will follow.
    pub(super) fn ask(
        &self,
        place: usize,
        location: &str,
        addresses: &[SocketAddr],
        question: GuardQuestion,
    ) -> usize {
        let mut count = 0;
        for (guard, &address) in addresses.iter().enumerate() {
            let Some(key) = self.key(location) else { break };
            let (sender, waker) = (self.sender.clone(), Arc::clone(&self.waker));
            let thread = std::thread::Builder::new().name("quorate-ask".into()).spawn(move || {
                let answer = ask_guard(address, &key, question, PATIENCE).ok();
                // Both fail only once the supervisor has ended.
                let _ = sender.send(GuardReply { place, guard, question, answer });
                let _ = waker.wake();
            });
            count += usize::from(thread.is_ok());
        }
        self.asked.set(self.asked.get() + count);
        count
    }

    /// Asks the guards to fence a silent edge. The owner repeats a skipped request.
    pub(super) fn speak(
        &self,
        place: usize,
        location: &str,
        addresses: &[SocketAddr],
        epoch: Epoch,
        silence_ns: u64,
    ) {
        if !self.is_busy() {
            self.ask(place, location, addresses, GuardQuestion::Speak(epoch, silence_ns));
        }
    }

    pub(super) fn next_reply(&self) -> Option<GuardReply> {
        self.replies.try_recv().ok().inspect(|_| self.asked.set(self.asked.get() - 1))
    }
}
