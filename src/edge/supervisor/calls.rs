//! Calls between module processes, addressed by system, name and index.

use std::collections::HashMap;

use super::location::{LocationState, Process};
use super::message::{Answer, CallRequest, SupervisorEvent};
use super::module::{Requester, Running};
use super::process::Supervisor;
use super::requests::ModuleRequest;
use quorate_base::types::Nanos;
use quorate_handoff::{CALLS_MAX, ModuleCall};

/// The extra time for a call to another host, whose owner enforces the timeout itself.
pub(super) const GRACE_NS: u64 = 2 * Nanos::SECOND;

/// A module that waits for an answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// Its location and process. A restarted module must not get the answer.
    pub(super) place: usize,
    pub(super) group: u32,
    /// Its own number for the call.
    pub(super) number: u64,
}

/// The calls in progress, each with its deadline.
#[derive(Debug, Default)]
pub(super) struct OpenCalls {
    last: u64,
    open: HashMap<u64, (Caller, Nanos)>,
}

impl OpenCalls {
    /// The numbers follow the clock, because the answer to a call of an earlier supervisor process may still come.
    fn next_number(&mut self, now: Nanos) -> u64 {
        self.last = (self.last + 1).max(now.0 / Nanos::MICROSECOND);
        self.last
    }
}

impl Supervisor {
    /// Starts the new calls, and ends those that have timed out.
    pub(super) fn take_calls(&mut self, now: Nanos) {
        for (caller, call) in std::mem::take(&mut self.common.calls) {
            let number = self.calls.next_number(now);
            let call = call.and_then(|call| call.read());
            let within = call.as_ref().map_or(0, |call| u64::from(call.within_ms));
            let (answer, grace_ns) = match &call {
                Err(why) => (Some(Answer::Untaken(why.clone())), 0),
                Ok(_) if self.calls.open.len() >= CALLS_MAX => {
                    (Some(Answer::untaken("too many calls in progress; retry later")), 0)
                }
                Ok(call) => self.call(now, number, caller.place, call),
            };
            let until = now.plus(within * Nanos::MILLISECOND + grace_ns);
            self.calls.open.insert(number, (caller, until));
            self.common.answers.extend(answer.map(|answer| (Requester::Call(number), answer)));
        }
        let late = self.calls.open.iter().filter(|(_, (_, until))| now >= *until);
        let late = late.map(|(number, _)| (Requester::Call(*number), Answer::Unknown));
        self.common.answers.extend(late);
    }

    /// Passes a call to its module if that runs here, or else to the owner. Returns the answer if it is
    /// known at once, and the time to add to the call's timeout.
    fn call(
        &mut self,
        now: Nanos,
        number: u64,
        from: usize,
        call: &ModuleCall,
    ) -> (Option<Answer>, u64) {
        let mut places = self.places.values_mut();
        let found = places.find_map(|place| Some((place.schedule.route(call, from)?, place)));
        let Some(((target, act), place)) = found else {
            self.common.tell(&SupervisorEvent::Call { number, call: CallRequest::new(call) });
            return (None, GRACE_NS);
        };
        let (asker, target, method) =
            (Requester::Call(number), target.as_str(), call.method.as_str());
        let wanted = ModuleRequest { asker, act, target, method, text: &call.text };
        (place.request(now, &wanted, &self.common), 0)
    }

    /// Sends the answer to the calling module, if it still runs.
    pub(super) fn end_call(&mut self, number: u64, answer: Answer) {
        if let Some((caller, _)) = self.calls.open.remove(&number)
            && let Some(place) = self.places.get_mut(&caller.place)
            && let Some(running) = place.running(caller.group)
        {
            running.answer(caller.number, answer.whole());
        }
    }
}

impl LocationState {
    fn running(&mut self, group: u32) -> Option<&mut Running> {
        self.modules.values_mut().find_map(|module| match &mut module.process {
            Process::Runs(running, _) if running.pid == group => Some(&mut **running),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_process_repeats_no_number_of_a_call() {
        let mut numbers = Vec::new();
        for second in [5, 6] {
            let mut calls = OpenCalls::default();
            numbers
                .extend((0..CALLS_MAX).map(|_| calls.next_number(Nanos(second * Nanos::SECOND))));
        }
        assert!(numbers.is_sorted_by(|earlier, later| earlier < later));
    }
}
