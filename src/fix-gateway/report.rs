//! What a gateway tells its operator: events on stderr, and counters.

use core::fmt::Display;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use super::config::GatewayConfig;
use super::wall_time;
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_admin::terminal::{journal_prefix, stderr_writer};
use quorate_base::text::escape;
use quorate_base::types::Nanos;
use quorate_sdk::line_writer::{FLUSH_TIMEOUT, LineWriter};

/// Further refusals are only counted, so that strangers cannot flood the log.
const REFUSAL_EVENTS_PER_SECOND: u64 = 20;

#[derive(Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    /// Returns the new value.
    pub(super) fn increment(&self) -> u64 {
        self.0.fetch_add(1, Relaxed) + 1
    }

    pub(super) fn decrement(&self) {
        self.0.fetch_sub(1, Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The counters of one counterparty.
#[derive(Default)]
pub(super) struct Counters {
    /// Authenticated connections, including those that are starting or ending.
    pub(super) connections: Counter,
    pub(super) logged_on: Counter,
    pub(super) logons: Counter,
    pub(super) received: Counter,
    pub(super) sent: Counter,
    pub(super) garbled: Counter,
    pub(super) rejects_sent: Counter,
    pub(super) rejects_received: Counter,
    pub(super) resends: Counter,
    pub(super) losses: Counter,
    pub(super) throttled: Counter,
    pub(super) delayed: Counter,
    pub(super) floods: Counter,
}

pub(super) struct Report {
    pub(super) refused: Counter,
    pub(super) reloads: Counter,
    /// The last attempt to reload the settings has failed.
    pub(super) has_reload_failed: AtomicBool,
    pub(super) stderr: LineWriter,
    /// The second of the last refusal, and the refusals in it.
    recent: (AtomicU64, Counter),
}

impl Report {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            refused: Counter::default(),
            reloads: Counter::default(),
            has_reload_failed: false.into(),
            stderr: stderr_writer()?,
            recent: Default::default(),
        })
    }

    pub(super) fn event(&self, code: EventCode, subject: impl Display, text: impl Display) {
        let (now, text) = (jiff::Timestamp::now(), format!("{subject}: {text}"));
        let priority = code.info().map_or("", |info| journal_prefix(info.severity));
        self.stderr.push(format!("{priority}{now:.6} fix {code} {}\n", escape::text(&text)));
    }

    /// Reports the settings that look like mistakes.
    pub(super) fn doubts(&self, config: &GatewayConfig) {
        for warning in config.warnings() {
            self.event(EventCode::FIX_DOUBTFUL_SETTING, "check the gateway file", warning);
        }
    }

    pub(super) fn refusal(&self, subject: impl Display, reason: impl Display) {
        self.refused.increment();
        let ((last, count), second) = (&self.recent, wall_time().0 / Nanos::SECOND);
        if last.swap(second, Relaxed) != second {
            count.0.store(0, Relaxed);
        }
        if count.increment() <= REFUSAL_EVENTS_PER_SECOND {
            self.event(EventCode::FIX_REFUSED, subject, reason);
        }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        self.stderr.flush(Instant::now() + FLUSH_TIMEOUT);
    }
}
