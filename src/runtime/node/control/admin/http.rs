//! The control thread's side of the HTTP server: hands out its jobs, passes it the certificate and the revocations,
//! and reports its problems.

use std::sync::Arc;

use crate::node::control::security::Security;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::Wake;
use quorate_base::types::Nanos;
use quorate_journal::output::OutputReader;
use quorate_monitoring::http::bridge::{ControlEnd, Job};

/// The shortest time between two events about refusals.
const REPORT_NS: u64 = 60 * Nanos::SECOND;
/// The shortest time between two events about failed logins.
const LOGIN_REPORT_NS: u64 = Nanos::SECOND;

pub(crate) struct HttpHandler {
    end: ControlEnd,
    waker: Arc<dyn Wake>,
    pub(crate) output: OutputReader,
    /// The number of refusals at the last event.
    reported: u64,
    report_at: Nanos,
    report_login_at: Nanos,
}

impl HttpHandler {
    /// `waker` wakes the control thread.
    pub(crate) fn new(end: ControlEnd, waker: Arc<dyn Wake>, output: OutputReader) -> Self {
        end.attach(Arc::clone(&waker));
        Self { end, waker, output, reported: 0, report_at: Nanos(0), report_login_at: Nanos(0) }
    }

    /// Returns at most one job. If more wait, the control thread's next sleep ends at once.
    pub(crate) fn poll(
        &mut self,
        now: Nanos,
        security: &Security,
        events: &mut EventSink,
    ) -> Option<Job> {
        self.share(security);
        self.report(now, events);
        let job = self.end.jobs.try_recv().ok()?;
        if !self.end.jobs.is_empty() {
            self.waker.wake();
        }
        Some(job)
    }

    fn share(&self, security: &Security) {
        if let Ok(mut credentials) = self.end.state.credentials.try_lock() {
            credentials.clone_from(&security.keys.certificates.current);
        }
        if let Ok(mut logins) = self.end.state.logins.try_lock() {
            logins.clone_from(&security.operators.logins);
        }
    }

    fn report(&mut self, now: Nanos, events: &mut EventSink) {
        if let Ok((report, text)) = self.end.certificate_events.try_recv() {
            report(events, &text);
        }
        if now >= self.report_login_at
            && let Ok((address, why)) = self.end.login_failures.try_recv()
        {
            self.report_login_at = now.plus(LOGIN_REPORT_NS);
            events.login_failed(address, &why);
        }
        let refusals = self.end.state.refusals();
        let total: u64 = refusals.iter().map(|(_, count)| count).sum();
        if total == self.reported || now < self.report_at {
            return;
        }
        (self.reported, self.report_at) = (total, now.plus(REPORT_NS));
        events.http_refused(&refusals);
    }
}
