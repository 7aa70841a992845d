//! Runs the core thread's queries: contains their panics, times them, and passes both to the control thread.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use crossbeam_channel::Sender;

use super::service_watch::{Query, SLOW_NS, ServiceWatch, Slow};
use quorate_io::clock::SystemClock;
use quorate_io::process::cpu::thread_time_ns;
use quorate_io::process::panic_shield::{Panic, Shield};
use quorate_replica::clients::queries::{Asked, Ran};

type Installed = (Shield, Sender<Panic>, Arc<ServiceWatch>);

thread_local! {
    static SHIELD: RefCell<Option<Installed>> = const { RefCell::new(None) };
    static TIMES: Cell<QueryTimes> =
        const { Cell::new(QueryTimes { slowest_ns: 0, worker_ns: 0 }) };
}

/// What queries have cost the core thread.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QueryTimes {
    /// The duration of the slowest one.
    pub(crate) slowest_ns: u64,
    /// The CPU time of the shield's worker, for which the core has waited.
    pub(crate) worker_ns: u64,
}

/// The times since the last call.
#[inline]
pub(crate) fn take_times() -> QueryTimes {
    TIMES.take()
}

/// Prepares the core thread for [`run`].
pub(crate) fn install(shield: Shield, panics: Sender<Panic>, watch: Arc<ServiceWatch>) {
    SHIELD.set(Some((shield, panics, watch)));
}

pub(crate) fn run(asked: Asked<'_>, work: &mut (dyn FnMut() + Send)) -> Ran {
    SHIELD.with_borrow_mut(|installed| {
        let (shield, panics, watch) =
            installed.as_mut().expect("the core thread installs it first");
        let (query, began) = (Query::of(asked), SystemClock.now());
        watch.query_begins(began, query);
        let mut times = TIMES.get();
        let result = if shield.has_worker() {
            shield.run(&mut || {
                let before_ns = thread_time_ns();
                work();
                times.worker_ns += thread_time_ns().saturating_sub(before_ns);
            })
        } else {
            shield.run(work)
        };
        watch.query_ends();
        let ran = Ran { has_panicked: result.is_err(), ns: SystemClock.now().since(began) };
        TIMES.set(QueryTimes { slowest_ns: times.slowest_ns.max(ran.ns), ..times });
        if ran.ns >= SLOW_NS {
            watch.was_slow(Slow::Query(query, ran.ns));
        }
        if let Err(cause) = result {
            let _ = panics.try_send(cause); // full: an earlier panic waits to be reported
        }
        ran
    })
}
