//! Runs the program's `complete_logon`, so that its panic does not end the gateway.
//!
//! With `panic = "abort"`, each panic parks a thread permanently, with the locks that it holds.
//! The number of panics therefore has a limit, and each call has a deadline.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, bounded};

use quorate_io::process::panic_shield::{self, Panic, Shield};
use quorate_machine::fix::additions::LogonHook;
use quorate_machine::fix::{Logon, LogonError};

const PANICS_MAX: u32 = 100;
/// The attempt has long failed by then.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The gateway's other connections survive a wait of this length.
const TIMEOUT_AFTER_PANIC: Duration = Duration::from_secs(1);

pub(super) type CompleteLogon = fn(&mut Logon) -> Result<(), LogonError>;
type Ending = Result<Result<(), LogonError>, Panic>;

/// Returns the hook for one counterparty. All share `has_panicked`, because they may share a lock.
pub(super) fn shielded(complete: CompleteLogon, has_panicked: &Arc<AtomicBool>) -> LogonHook {
    panic_shield::install_hook();
    let caller = Mutex::new(Caller { has_panicked: Arc::clone(has_panicked), ..Caller::default() });
    Arc::new(move |logon: &mut Logon| {
        let ending = if cfg!(panic = "abort") {
            caller.lock().unwrap_or_else(PoisonError::into_inner).call(complete, logon)?
        } else {
            run(complete, logon)
        };
        ending.unwrap_or_else(|panic| Err(format!("it has panicked: {panic}").into()))
    })
}

fn run(complete: CompleteLogon, logon: &mut Logon) -> Ending {
    let mut result = Ok(());
    match Shield::new() {
        Ok(mut shield) => shield.run(&mut || result = complete(logon))?,
        Err(error) => result = Err(error.into()),
    }
    Ok(result)
}

#[derive(Default)]
struct Caller {
    panics: u32,
    has_panicked: Arc<AtomicBool>,
    /// A call that has missed its deadline.
    overdue: Option<Receiver<(Logon, Ending)>>,
}

impl Caller {
    fn count(&mut self, ending: &Ending) {
        self.panics += u32::from(ending.is_err());
        self.has_panicked.fetch_or(ending.is_err(), Relaxed);
    }

    fn call(&mut self, complete: CompleteLogon, logon: &mut Logon) -> Result<Ending, LogonError> {
        if let Some(overdue) = &self.overdue {
            let stuck = "an earlier call has not returned; restart the gateway";
            let (_, ending) = overdue.try_recv().or(Err(stuck))?;
            self.count(&ending);
            self.overdue = None;
        }
        if self.panics >= PANICS_MAX {
            let remedy = "correct the counterparty's settings, or restart the gateway";
            return Err(format!("it has panicked {PANICS_MAX} times; {remedy}").into());
        }
        let (sender, receiver) = bounded(1);
        let mut owned = core::mem::replace(logon, Logon::new([], None));
        thread::Builder::new().name("fix-logon".to_owned()).spawn(move || {
            let ending = run(complete, &mut owned);
            let _ = sender.send((owned, ending));
        })?;
        let timeout = if self.has_panicked.load(Relaxed) { TIMEOUT_AFTER_PANIC } else { TIMEOUT };
        let Ok((completed, ending)) = receiver.recv_timeout(timeout) else {
            self.overdue = Some(receiver);
            return Err(format!("it has not returned within {timeout:?}").into());
        };
        *logon = completed;
        self.count(&ending);
        Ok(ending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(caller: &mut Caller, complete: CompleteLogon) -> String {
        caller.call(complete, &mut Logon::new([], None)).unwrap_err().to_string()
    }

    #[test]
    fn panic_is_an_error_with_its_message() {
        let hook = shielded(|_| panic!("no key"), &Arc::default());
        let error = hook(&mut Logon::new([], None)).unwrap_err();
        assert!(error.to_string().contains("panicked: no key (at "), "{error}");
    }

    #[test]
    fn call_on_a_thread_returns_its_fields_and_stops_at_the_limit_of_panics() {
        let mut caller = Caller::default();
        let mut logon = Logon::new([], None);
        let ending = caller.call(|it| panic!("{:?}", it.set(96, "signed").time()), &mut logon);
        assert!(ending.unwrap().is_err());
        assert_eq!(logon.get(96), Some("signed"));
        caller.panics += PANICS_MAX - 1;
        assert!(error_of(&mut caller, |_| Ok(())).contains("100 times"));
    }

    #[test]
    fn lock_that_a_panic_has_kept_holds_up_the_gateway_only_once() {
        static LOCK: Mutex<()> = Mutex::new(());
        let _kept = LOCK.lock().unwrap();
        let mut caller = Caller::default();
        caller.count(&Err(Panic::new(&"no key", None)));
        let complete: CompleteLogon = |_| {
            drop(LOCK.lock());
            Ok(())
        };
        assert!(error_of(&mut caller, complete).contains("within 1s"));
        assert!(error_of(&mut caller, complete).contains("an earlier call"));
    }
}
