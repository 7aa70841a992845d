//! The admin commands `skip` and `resume`, and the files of a pause and of skipped entries.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use crate::node::threads::panic_guard::PanicGuard;
use quorate_admin::protocol::response::Resolving;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::controls::Who;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::skip::{Resolution, Skipped};
use quorate_base::types::Position;
use quorate_control::controller::{Controller, Resolved};

#[derive(Debug)]
pub(crate) struct SkipHandler {
    guard: Arc<PanicGuard>,
    /// The snapshot thread's copy of the skipped entries.
    pub(crate) for_snapshots: Arc<Mutex<Skipped>>,
    failing: bool,
}

impl SkipHandler {
    pub(crate) fn new(guard: Arc<PanicGuard>, skipped: Skipped) -> Self {
        Self { guard, for_snapshots: Arc::new(Mutex::new(skipped)), failing: false }
    }

    /// Records and reports a pause at start. Returns whether the node has certainly never applied `entry`.
    pub(crate) fn start_paused(&self, entry: EntryId, events: &mut EventSink) -> io::Result<bool> {
        let unapplied = self.guard.unapplied.record(entry)?;
        events.apply_paused(entry, unapplied);
        Ok(unapplied)
    }

    /// Returns whether the node has never applied `entry`, and its pause is durable. `None` if the disk fails.
    pub(crate) fn pause_after_panic(
        &mut self,
        entry: EntryId,
        cause: &PanicText,
        since: Position,
        events: &mut EventSink,
    ) -> Option<bool> {
        let stored = self.guard.unapplied.pause_after_panic(entry, cause, Some(since));
        match stored {
            Ok(true) => events.apply_paused(entry, true),
            Ok(false) => events.panicked_alone(entry, None),
            Err(_) => {}
        }
        let is_paused = stored.as_ref().ok().copied();
        self.report_failure(stored.map(drop), events);
        is_paused
    }

    /// Returns whether the record is durable.
    pub(crate) fn confirm_pause(&mut self, since: Position, events: &mut EventSink) -> bool {
        let stored = self.guard.unapplied.files.confirm_pause(since);
        self.report_failure(stored, events)
    }

    /// Returns whether the record is durable. The snapshot thread learns of a skip before the core.
    pub(crate) fn resolve(
        &mut self,
        Resolution { entry, skip }: Resolution,
        is_new_skip: bool,
        ends_pause: bool,
        events: &mut EventSink,
    ) -> bool {
        let stored = self.guard.unapplied.files.resolve(entry, is_new_skip, ends_pause);
        if skip && stored.is_ok() {
            self.for_snapshots.lock().unwrap_or_else(PoisonError::into_inner).insert(entry);
        }
        self.report_failure(stored, events)
    }

    /// Reports the first of a series of failures. Returns whether `stored` is a success.
    fn report_failure(&mut self, stored: io::Result<()>, events: &mut EventSink) -> bool {
        if !core::mem::replace(&mut self.failing, stored.is_err())
            && let Err(error) = stored
        {
            events.host_refused(format!("cannot store a pause or a skipped entry: {error}"));
        }
        !self.failing
    }
}

/// The admin commands `skip ENTRY` and `resume ENTRY`.
pub(crate) fn request(controller: &mut Controller, resolution: Resolution, by: Who) -> Answer {
    match controller.resolve(resolution, by) {
        Ok(Resolved::Skipped) if !resolution.skip => {
            Err(Refusal::declined("the entry has already been skipped"))
        }
        Ok(state) => Ok(Response::Resolving(Resolving { done: state == Resolved::Skipped })),
        Err(why) => Err(Refusal::CannotSkip { why: why.to_string(), is_temporary: why.may_pass() }),
    }
}
