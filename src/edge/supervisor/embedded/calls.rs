//! Calls between embedded modules, addressed by system, name and index.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use mio::Waker;

use super::EmbeddedSupervisor;
use super::running::{ModuleRequest, Requester};
use crate::supervisor::calls::GRACE_NS;
use crate::supervisor::message::{Answer, CallRequest, SupervisorEvent};
use quorate_base::types::Nanos;
use quorate_handoff::{CALLS_MAX, ModuleCall};

/// How often a module that waits for an answer checks whether it must stop.
const LOOK: Duration = Duration::from_millis(20);
const TOO_MANY: &str = "too many calls in progress; retry later";

/// A call from a module of the location `place`.
pub(super) struct PendingCall {
    place: usize,
    call: ModuleCall,
    answer: Sender<Answer>,
}

/// Carries a module's calls to the supervisor's thread.
#[derive(Clone, Debug)]
pub(super) struct CallChannel {
    pub(super) place: usize,
    pub(super) calls: Sender<PendingCall>,
    pub(super) waker: Arc<Waker>,
    /// Set when the module must stop.
    pub(super) ends: Arc<AtomicBool>,
}

fn patience_ns(call: &ModuleCall) -> u64 {
    u64::from(call.within_ms) * Nanos::MILLISECOND
}

impl CallChannel {
    pub(super) fn call(&self, call: ModuleCall) -> Answer {
        if self.ends.load(Ordering::Acquire) {
            return Answer::untaken("the calling module is stopping");
        }
        let until = Instant::now() + Duration::from_nanos(patience_ns(&call) + GRACE_NS);
        let (answer, answered) = bounded(1);
        if self.calls.try_send(PendingCall { place: self.place, call, answer }).is_err() {
            return Answer::untaken(TOO_MANY);
        }
        let _ = self.waker.wake(); // the supervisor also polls
        while Instant::now() < until && !self.ends.load(Ordering::Acquire) {
            match answered.recv_timeout(LOOK) {
                Err(RecvTimeoutError::Timeout) => {}
                end => return end.unwrap_or(Answer::Unknown),
            }
        }
        Answer::Unknown
    }
}

impl EmbeddedSupervisor {
    /// Passes each new call to its module if that runs here, or else to the owner.
    pub(super) fn take_calls(&mut self, now: Nanos) {
        self.open.retain(|_, (_, until)| now < *until);
        while let Ok(PendingCall { place: from, call, answer }) = self.calls.try_recv() {
            let owner = &self.common.owner;
            let mut places = self.places.values();
            let found = places.find_map(|place| Some((place, place.schedule.route(&call, from)?)));
            if let Some((place, (target, act))) = found {
                let (asker, method) = (Requester::Module(answer), call.method.to_string());
                place.request(
                    now,
                    &target,
                    ModuleRequest { asker, act, method, text: call.text },
                    owner,
                );
            } else if self.open.len() >= CALLS_MAX {
                owner.end(Requester::Module(answer), Answer::untaken(TOO_MANY));
            } else {
                self.called += 1;
                self.open.insert(self.called, (answer, now.plus(patience_ns(&call) + GRACE_NS)));
                owner.tell(SupervisorEvent::Call {
                    number: self.called,
                    call: CallRequest::new(&call),
                });
            }
        }
    }
}
