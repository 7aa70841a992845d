//! Warns at exit of the failed commands whose futures the program has never looked at.
//!
//! The count is kept here because a Java shutdown hook would keep its class loader alive.

use std::ffi::c_int;
use std::io::Write;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};

use crate::jvm::{Array, Class, Env};

struct Unseen {
    /// It is briefly negative if one thread reports a failure as seen before another has counted it.
    count: i64,
    last_cause: String,
}

unsafe extern "C" {
    fn atexit(handler: extern "C" fn()) -> c_int;
}

fn unseen() -> MutexGuard<'static, Unseen> {
    static UNSEEN: Mutex<Unseen> = Mutex::new(Unseen { count: 0, last_cause: String::new() });
    UNSEEN.lock().unwrap_or_else(PoisonError::into_inner)
}

extern "C" fn warn() {
    let Unseen { count, last_cause } = &*unseen();
    if *count > 0 {
        let _ = writeln!(
            std::io::stderr(),
            "quorate: warning: the futures of {count} command(s) have failed, and the program has \
             not read them; the last failure: {last_cause}"
        );
    }
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_failedUnseen(env: Env<'_>, _: Class, cause: Array) {
    static REGISTER: Once = Once::new();
    REGISTER.call_once(|| {
        // SAFETY: the handler does not unwind, and the library is never unloaded.
        unsafe { atexit(warn) };
    });
    // A halting JVM stops this thread inside a JNI call, so the lock is taken afterwards.
    let last_cause = env.text(cause).unwrap_or_default();
    let mut unseen = unseen();
    *unseen = Unseen { count: unseen.count + 1, last_cause };
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_failureSeen(_: Env<'_>, _: Class) {
    unseen().count -= 1;
}
