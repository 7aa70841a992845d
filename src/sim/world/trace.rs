//! The trace of a run: always a hash, to compare two runs of a seed, and text on request.

use std::cell::Cell;
use std::collections::VecDeque;

use quorate_base::types::Nanos;
use quorate_machine::service::hash::Fingerprint;

/// The most lines that are kept. Older ones are dropped.
const LINES_MAX: usize = 100_000;

/// The trace of a run.
#[derive(Debug)]
pub(crate) struct Trace {
    hash: u64,
    lines: Option<VecDeque<String>>,
}

impl Trace {
    /// An empty trace, which records lines only if `text` is set.
    pub(crate) fn new(text: bool) -> Self {
        Self { hash: 0, lines: text.then(VecDeque::new) }
    }

    /// Mixes an event into the hash.
    pub(crate) fn event(&mut self, now: Nanos, what: [u64; 3]) {
        let [first, second, third] = what;
        let hash = Fingerprint::new(self.hash).word(now.0);
        self.hash = hash.word(first).word(second).word(third).finish();
    }

    /// Appends a line of text, if text is recorded.
    pub(crate) fn line(&mut self, now: Nanos, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            if lines.len() == LINES_MAX {
                lines.pop_front();
            }
            let (seconds, micros) = (now.0 / Nanos::SECOND, now.0 % Nanos::SECOND / 1000);
            lines.push_back(format!("{seconds:>3}.{micros:06}  {}", text()));
        }
    }

    /// The hash of everything so far.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// The last 60 lines.
    #[cfg(test)]
    pub(crate) fn text(&self) -> String {
        let lines = self.lines.iter().flatten();
        let passed = lines.clone().count().saturating_sub(60);
        lines.skip(passed).map(|line| line.clone() + "\n").collect()
    }

    /// All retained lines.
    pub(crate) fn into_lines(mut self) -> Vec<String> {
        self.lines.take().unwrap_or_default().into()
    }
}

thread_local! {
    static ABANDONED: Cell<Option<VecDeque<String>>> = const { Cell::new(None) };
}

impl Drop for Trace {
    fn drop(&mut self) {
        ABANDONED.set(self.lines.take());
    }
}

/// The lines of this thread's last run, if a failed assertion has left it without an outcome.
#[cfg(feature = "command")]
pub(crate) fn take_abandoned_lines() -> Vec<String> {
    ABANDONED.take().unwrap_or_default().into()
}
