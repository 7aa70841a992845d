//! Runs a user's code so that its panic ends only that call, even with `panic = "abort"`.
//!
//! Such a process aborts when the panic hook returns. There the code runs on a worker thread while
//! the caller waits. After a panic the hook starts a new worker, and parks the old one for ever.

#![allow(unsafe_code)] // each block with its proof

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe, Location, PanicHookInfo};
use std::sync::Once;
use std::time::Duration;
use std::{fmt, io, thread};

use crossbeam_channel::{Receiver, Sender, bounded};
use quorate_base::frame::panic_text::message_of;

use super::fork_server::ForkServer;

/// The longest panic message that is kept, in characters.
const MESSAGE_CHARS_MAX: usize = 1000;
/// The most workers that one shield leaves parked. The next panic aborts the process.
const PARKED_MAX: usize = 1000;
/// How long a copy of the process may take to run a probe.
const PROBE_TIME: Duration = Duration::from_secs(5);

type Work<'a> = &'a mut (dyn FnMut() + Send);

/// The message and source location of a panic.
#[derive(Debug)]
pub struct Panic {
    pub message: String,
    pub location: Option<String>,
}

impl Panic {
    pub fn new(payload: &dyn Any, at: Option<&Location<'_>>) -> Self {
        let message = message_of(payload).chars().take(MESSAGE_CHARS_MAX).collect();
        Self { message, location: at.map(ToString::to_string) }
    }
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.location.as_ref().map_or(Ok(()), |at| write!(f, " (at {at})"))
    }
}

thread_local! {
    static CATCHING: Cell<bool> = const { Cell::new(false) };
    static IS_PROBE: Cell<bool> = const { Cell::new(false) };
    static CAUGHT: Cell<Option<Panic>> = const { Cell::new(None) };
    static WORKER: RefCell<Option<Worker>> = const { RefCell::new(None) };
}

/// Contains panics. The default relies on unwinding.
#[derive(Default)]
pub struct Shield(Option<WorkerLink>);

struct WorkerLink {
    jobs: Sender<Work<'static>>,
    results: Receiver<Result<(), Panic>>,
}

impl Shield {
    /// Creates a shield for this build's panic strategy. A worker inherits this thread's CPUs.
    pub fn new() -> io::Result<Self> {
        if cfg!(panic = "abort") { Self::with_worker() } else { Ok(Self::default()) }
    }

    fn with_worker() -> io::Result<Self> {
        let ((jobs, inbox), (outbox, results)) = (bounded(1), bounded(1));
        Worker { inbox, outbox, parked: 0 }.spawn()?;
        Ok(Self(Some(WorkerLink { jobs, results })))
    }

    /// Whether the work runs on another thread than the caller's.
    #[must_use]
    pub const fn has_worker(&self) -> bool {
        self.0.is_some()
    }

    /// Runs `work`, and returns when it has finished or panicked.
    pub fn run(&mut self, work: Work<'_>) -> Result<(), Panic> {
        let Some(WorkerLink { jobs, results }) = &self.0 else { return catch(work) };
        // SAFETY: only the lifetime changes. `&mut self` allows one job at a time, and this call
        // waits for its result. By then the worker has left `work`, or will never resume it.
        let work = unsafe { core::mem::transmute::<Work<'_>, Work<'static>>(work) };
        let result = jobs.send(work).ok().and_then(|()| results.recv().ok());
        result.expect("a worker runs until its shield is dropped")
    }
}

/// Whether `probe`, which is expected to panic and has no effects, returns. False if it cannot be run.
///
/// A parked worker would hold the lock of the panic hook, and so block every later `set_hook`.
/// With `panic = "abort"`, the probe therefore runs in a copy of the process.
#[must_use]
pub fn returns(probe: &(dyn Fn() + Sync)) -> bool {
    install_hook();
    if cfg!(panic = "abort") { returns_in_a_copy(probe) } else { catch(&mut || probe()).is_ok() }
}

fn returns_in_a_copy(probe: &(dyn Fn() + Sync)) -> bool {
    let server = ForkServer::start(&|_, _| {
        IS_PROBE.set(true);
        probe();
        Vec::new()
    });
    server.and_then(|server| server.call(&[], PROBE_TIME)).is_ok()
}

fn catch(work: Work<'_>) -> Result<(), Panic> {
    CATCHING.set(cfg!(panic = "unwind"));
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    CATCHING.set(false);
    // The program may have replaced the hook.
    result.map_err(|payload| CAUGHT.take().unwrap_or_else(|| Panic::new(&*payload, None)))
}

#[derive(Clone)]
struct Worker {
    inbox: Receiver<Work<'static>>,
    outbox: Sender<Result<(), Panic>>,
    parked: usize,
}

impl Worker {
    fn spawn(self) -> io::Result<()> {
        let serve = move || {
            WORKER.set(Some(self.clone()));
            for work in &self.inbox {
                let _ = self.outbox.send(catch(work));
            }
        };
        thread::Builder::new().name("quorate-shield".to_owned()).spawn(serve).map(drop)
    }
}

/// Puts [`intercept`] before the process's panic hook. Further calls do nothing.
pub fn install_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !intercept(info) {
                previous(info);
            }
        }));
    });
}

/// The panic hook must call this first. Returns whether a shield will catch the panic.
pub fn intercept(info: &PanicHookInfo<'_>) -> bool {
    if IS_PROBE.get() {
        // SAFETY: takes only a number. It ends a copy of the process, which an abort would dump.
        unsafe { libc::_exit(1) }
    }
    let describe = || Panic::new(info.payload(), info.location());
    if let Ok(Some(worker)) = WORKER.try_with(RefCell::take)
        && worker.parked < PARKED_MAX
        && (Worker { parked: worker.parked + 1, ..worker.clone() }).spawn().is_ok()
    {
        let _ = worker.outbox.send(Err(describe()));
        loop {
            thread::park();
        }
    }
    if CATCHING.get() {
        CAUGHT.set(Some(describe()));
    }
    CATCHING.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_in_a_copy_leaves_the_panic_hook_unlocked() {
        install_hook();
        assert!(returns_in_a_copy(&|| {}));
        assert!(!returns_in_a_copy(&|| panic!("as expected")));
        panic::set_hook(panic::take_hook());
    }

    #[test]
    fn worker_contains_panics_in_a_process_that_aborts_after_its_hook() {
        if std::env::var_os("SHIELD_TEST_CHILD").is_none() {
            let mut child = std::process::Command::new(std::env::current_exe().unwrap());
            child.arg("worker_contains_panics_in_a_process").env("SHIELD_TEST_CHILD", "1");
            assert_eq!(child.output().unwrap().status.code(), Some(42));
            return;
        }
        panic::set_hook(Box::new(|info| {
            intercept(info);
            std::process::exit(1);
        }));
        let (mut shield, mut calls) = (Shield::with_worker().unwrap(), 0);
        for round in 0..3 {
            let caught = shield.run(&mut || panic!("round {round}")).unwrap_err();
            assert!(caught.to_string().starts_with(&format!("round {round} (at ")));
            shield.run(&mut || calls += 14).unwrap();
        }
        std::process::exit(calls);
    }
}
