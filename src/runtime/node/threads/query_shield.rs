//! Contains the panics of queries on the core thread, and passes them to the control thread.

use std::cell::RefCell;

use crossbeam_channel::Sender;

use quorate_io::process::panic_shield::{Panic, Shield};

thread_local! {
    static SHIELD: RefCell<Option<(Shield, Sender<Panic>)>> = const { RefCell::new(None) };
}

/// Prepares the core thread for [`run`].
pub(crate) fn install(shield: Shield, panics: Sender<Panic>) {
    SHIELD.set(Some((shield, panics)));
}

/// Runs a query. Returns false if it has panicked.
pub(crate) fn run(query: &mut (dyn FnMut() + Send)) -> bool {
    SHIELD.with_borrow_mut(|installed| {
        let (shield, panics) = installed.as_mut().expect("the core thread installs it first");
        let Err(cause) = shield.run(query) else { return true };
        let _ = panics.try_send(cause); // full: an earlier panic waits to be reported
        false
    })
}
