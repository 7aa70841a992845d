//! Waiting for a condition, with a deadline.
#![allow(dead_code)] // each test program uses a part of it

use std::time::{Duration, Instant};

// The module that includes this file chooses the usual deadline.
use super::PATIENCE;

/// How often a test looks, and for how long.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    pause: Duration,
    patience: Duration,
}

pub(crate) const fn every_ms(pause: u64) -> Pace {
    Pace { pause: Duration::from_millis(pause), patience: PATIENCE }
}

impl Pace {
    pub(crate) const fn within(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// Returns the first success, or the last failure. It suits a test that must clean up before it fails.
    pub(crate) fn retry<T, E>(self, mut probe: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let deadline = Instant::now() + self.patience;
        loop {
            let result = probe();
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            std::thread::sleep(self.pause);
        }
    }

    /// Returns the first success, or fails the test with what `probe` saw last.
    #[track_caller]
    pub(crate) fn get<T>(self, probe: impl FnMut() -> Result<T, String>) -> T {
        match self.retry(probe) {
            Ok(found) => found,
            Err(seen) => panic!("timed out: {seen}"),
        }
    }

    #[track_caller]
    pub(crate) fn until(self, what: &str, mut holds: impl FnMut() -> bool) {
        self.get(|| holds().then_some(()).ok_or_else(|| what.to_owned()));
    }
}

/// Waits for a condition that is cheap to check.
#[track_caller]
pub(crate) fn wait(what: &str, holds: impl FnMut() -> bool) {
    every_ms(5).until(what, holds);
}

/// Waits for a probe that starts a program or sends a request.
#[track_caller]
pub(crate) fn eventually<T>(what: &str, mut probe: impl FnMut() -> Result<T, String>) -> T {
    every_ms(50).get(|| probe().map_err(|seen| format!("{what}: {seen}")))
}
