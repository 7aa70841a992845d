//! Ends a node whose service panics, and reports the entry first.
//!
//! A panic hook publishes the event, because the process may abort as soon as the hooks return. With
//! unwinding the node ends only if the panic reaches [`PanicGuard::run`]: a service may catch its own.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe, Location, PanicHookInfo};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};

use crate::node::recovery::skip_files::DataDirectory;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::link::{CoreRole, Shared, SharedWords};
use quorate_io::process::panic_shield::{self, Panic};
use quorate_replica::apply::current_entry;
use quorate_replica::maintenance::skip_files::Unapplied;
use std::io;

/// Where the service runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Activity {
    Startup,
    Core,
    Snapshot,
}

impl Activity {
    const fn name(self) -> &'static str {
        match self {
            Self::Startup => "start-up",
            Self::Core => "core",
            Self::Snapshot => "snapshot",
        }
    }
}

thread_local! {
    static ACTIVE: RefCell<Option<(Arc<PanicGuard>, Activity)>> = const { RefCell::new(None) };
    /// The event text, if the hook has seen this thread's last panic.
    static REPORTED: Cell<Option<String>> = const { Cell::new(None) };
}

/// Shared by the threads of one node.
#[derive(Debug)]
pub(crate) struct PanicGuard {
    events: Mutex<EventSink>,
    shared: Shared,
    panicked: AtomicBool,
    pub(crate) unapplied: Unapplied<DataDirectory>,
    /// The feature level of the data directory at start, unless the operator has chosen to halt at a panic.
    skips_at_level: Option<u64>,
}

impl PanicGuard {
    /// The first call in a process installs the hook, which then calls the previous hook.
    pub(crate) fn new(
        events: &EventSink,
        shared: &Shared,
        unapplied: Unapplied<DataDirectory>,
        skips_at_level: Option<u64>,
    ) -> Arc<Self> {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let previous = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                if !panic_shield::intercept(info) {
                    on_panic(info);
                    previous(info);
                }
            }));
        });
        let (events, shared) = (Mutex::new(events.duplicate()), Arc::clone(shared));
        Arc::new(Self {
            events,
            shared,
            panicked: AtomicBool::new(false),
            unapplied,
            skips_at_level,
        })
    }

    /// Whether the node must end.
    pub(crate) fn has_panicked(&self) -> bool {
        self.panicked.load(Ordering::Acquire)
    }

    /// Runs `work` on this thread. The error describes its panic, which has been reported.
    pub(crate) fn run<T>(
        self: &Arc<Self>,
        activity: Activity,
        work: impl FnOnce() -> T,
    ) -> Result<T, String> {
        ACTIVE.set(Some((Arc::clone(self), activity)));
        let result = panic::catch_unwind(AssertUnwindSafe(work));
        ACTIVE.set(None);
        let reported = REPORTED.take();
        if activity == Activity::Core {
            clear_role(self.shared.words());
        }
        result.map_err(|payload| {
            // The program may have replaced the hook.
            let text = reported.unwrap_or_else(|| self.report(activity, &*payload, None));
            self.end_node(activity, &*payload);
            current_entry::clear();
            text
        })
    }

    /// Stores that the node has not applied `entry`. After a command, its next start pauses there.
    fn record(&self, entry: EntryId, payload: &dyn Any) -> io::Result<bool> {
        let applied_level = self.shared.words().feature_level.load(Ordering::Relaxed);
        let skips = |level: u64| Capability::AutomaticSkips.is_enabled_at(level.max(applied_level));
        if current_entry::is_command() && self.skips_at_level.is_some_and(skips) {
            self.unapplied.pause_after_panic(entry, &PanicText::of(payload), None)
        } else {
            self.unapplied.record(entry)
        }
    }

    fn end_node(&self, activity: Activity, payload: &dyn Any) {
        clear_role(self.shared.words());
        // The snapshot thread replays only what the core has applied.
        if let Some(entry) = current_entry::get().filter(|_| activity != Activity::Snapshot)
            && let Err(error) = self.record(entry, payload)
        {
            let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
            events.host_refused(format!("cannot record that entry {entry} is unapplied: {error}"));
        }
        self.panicked.store(true, Ordering::Release);
    }

    fn report(&self, activity: Activity, payload: &dyn Any, at: Option<&Location<'_>>) -> String {
        let (thread, entry, cause) =
            (activity.name(), current_entry::get(), Panic::new(payload, at));
        let during = entry.map_or_else(
            || "outside any entry".to_owned(),
            |entry| format!("while applying entry {entry}"),
        );
        let text = format!("the {thread} thread panicked {during}: {cause}");
        let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        events.service_panicked(thread, entry, &cause.message, cause.location.as_deref(), &text);
        events.flush();
        text
    }
}

fn on_panic(info: &PanicHookInfo<'_>) {
    let active = ACTIVE.try_with(|active| active.try_borrow().ok()?.clone());
    let Ok(Some((guard, activity))) = active else { return };
    if cfg!(panic = "abort") {
        guard.end_node(activity, info.payload());
    }
    REPORTED.set(Some(guard.report(activity, info.payload(), info.location())));
}

/// Shows a node without a role to everything that reads its counters.
fn clear_role(words: &SharedWords) {
    words.set_role(CoreRole::Idle, None);
    words.quorum.store(0, Ordering::Relaxed);
}
