//! Reports the faults of a service that do not halt its node.

use std::mem::replace;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

use crossbeam_channel::{Receiver, Sender, bounded};

use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::SharedWords;
use quorate_base::types::Nanos;
use quorate_control::election::Election;
use quorate_control::monitor::lasting::Lasting;
use quorate_io::process::panic_shield::Panic;
use quorate_machine::service::Rejection;

pub(crate) struct ServiceMonitor {
    panics: (Sender<Panic>, Receiver<Panic>),
    next_panic_at: Nanos,
    timer_failures: u64,
    failing_timer: Lasting,
    hook_failures: u64,
    next_hook_at: Nanos,
    results_rejected: u64,
    next_result_at: Nanos,
    acknowledged: u64,
    stalled_consumer: Lasting,
    backlog: Lasting,
    held_calls: Lasting,
    waiting_timers: Lasting,
    dispute: Lasting,
    overload: Lasting,
}

impl ServiceMonitor {
    pub(crate) fn new() -> Self {
        Self {
            panics: bounded(1),
            next_panic_at: Nanos(0),
            timer_failures: 0,
            failing_timer: Lasting::new(Nanos::SECOND, 10 * Nanos::SECOND),
            hook_failures: 0,
            next_hook_at: Nanos(0),
            results_rejected: 0,
            next_result_at: Nanos(0),
            acknowledged: 0,
            stalled_consumer: Lasting::new(5 * Nanos::SECOND, 0),
            backlog: Lasting::new(5 * Nanos::SECOND, Nanos::SECOND),
            waiting_timers: Lasting::new(Nanos::SECOND, Nanos::SECOND / 2),
            held_calls: Lasting::new(Nanos::SECOND, 0),
            dispute: Lasting::new(2 * Nanos::SECOND, Nanos::SECOND),
            overload: Lasting::new(5 * Nanos::SECOND, Nanos::SECOND / 4),
        }
    }

    /// Where the core sends the panics of queries.
    pub(crate) fn query_panics(&self) -> Sender<Panic> {
        self.panics.0.clone()
    }

    pub(crate) fn report_faults(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        election: &Election,
        events: &mut EventSink,
    ) {
        self.check_queries(now, events);
        self.check_timers(now, words, events);
        self.check_hooks(now, words, events);
        self.check_results(now, words, events);
        self.check_consumer(now, words, election.leads(), events);
        self.check_hashes(now, election, events);
        if self.overload.observe(now, words.overloaded.load(Relaxed) != 0) {
            events.overloaded(words.sessions.load(Relaxed));
        }
    }

    fn check_queries(&mut self, now: Nanos, events: &mut EventSink) {
        if now >= self.next_panic_at
            && let Ok(cause) = self.panics.1.try_recv()
        {
            self.next_panic_at = now.plus(Nanos::SECOND);
            events.query_panicked(&cause.message, cause.location.as_deref(), &cause);
        }
    }

    fn check_timers(&mut self, now: Nanos, words: &SharedWords, events: &mut EventSink) {
        let failures = words.timer_failures.load(Acquire);
        if self.failing_timer.observe(now, replace(&mut self.timer_failures, failures) != failures)
        {
            let id = words.failed_timer.load(Relaxed);
            let why = Rejection(words.failed_timer_code.load(Relaxed) as u16);
            events.timer_failing(id, failures, why);
        }
    }

    fn check_hooks(&mut self, now: Nanos, words: &SharedWords, events: &mut EventSink) {
        let failures = words.hook_failures.load(Acquire);
        if now >= self.next_hook_at && replace(&mut self.hook_failures, failures) != failures {
            self.next_hook_at = now.plus(Nanos::SECOND);
            let why = Rejection(words.failed_hook_code.load(Relaxed) as u16);
            events.hook_failed(failures, why);
        }
    }

    fn check_results(&mut self, now: Nanos, words: &SharedWords, events: &mut EventSink) {
        let rejected = words.results_rejected.load(Acquire);
        if now >= self.next_result_at && replace(&mut self.results_rejected, rejected) != rejected {
            self.next_result_at = now.plus(Nanos::SECOND);
            let why = Rejection(words.rejected_result_code.load(Relaxed) as u16);
            events.call_result_rejected(words.rejected_result.load(Relaxed), rejected, why);
        }
    }

    fn check_consumer(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        leads: bool,
        events: &mut EventSink,
    ) {
        let acknowledged = words.events_acknowledged.load(Relaxed);
        let waiting = words.events_waiting.load(Relaxed);
        let is_unchanged = replace(&mut self.acknowledged, acknowledged) == acknowledged;
        let held = words.calls_held.load(Relaxed);
        if self.held_calls.observe(now, leads && held > 0) {
            events.calls_held(held);
        }
        let waited_ms = words.timers_waiting_ms.load(Relaxed);
        if self.waiting_timers.observe(now, waited_ms > 0) {
            events.timers_waiting(waited_ms, waiting);
        }
        if self.backlog.observe(now, words.events_backlogged.load(Relaxed) != 0) {
            events.event_backlog(waiting);
        }
        if self.stalled_consumer.observe(now, leads && waiting > 0 && held == 0 && is_unchanged) {
            events.consumer_stalled(acknowledged + 1, waiting);
        }
    }

    fn check_hashes(&mut self, now: Nanos, election: &Election, events: &mut EventSink) {
        let dispute = election.state_hashes().dispute();
        if self.dispute.observe(now, dispute.is_some())
            && let Some((entry, peer)) = dispute
        {
            events.state_disputed(entry, peer);
        }
    }
}
