//! The results of a simulation.

use core::fmt;
use core::panic::AssertUnwindSafe;
use std::io::Write as _;

use crate::types::Sequence;

/// What the runs covered, in total. Assert on it to show that a workload reaches what it should.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Summary {
    /// Runs.
    pub seeds: u64,
    /// Commands and batches that took effect.
    pub applied: u64,
    /// Commands and batches that were rolled back.
    pub rejected: u64,
    /// Timers that took effect.
    pub timers: u64,
    /// Published messages.
    pub messages: u64,
    /// Sessions that a leader closed because the client was silent.
    pub expired_sessions: u64,
    /// Process crashes, power losses and wiped disks.
    pub crashes: u64,
    /// Partitions, isolated nodes and one-way links.
    pub partitions: u64,
    /// Snapshots that nodes took.
    pub snapshots: u64,
    /// Snapshots that nodes installed from a peer.
    pub snapshot_transfers: u64,
    /// Runs in which the cluster raised the service version.
    pub upgrades: u64,
    /// Replays of a run's log in fresh processes that agreed with the run.
    pub fresh_replays: u64,
    /// The checks that could not be made, each with the reason. They are also printed.
    pub skipped: Vec<String>,
}

impl Summary {
    pub(super) fn skip(&mut self, what: String) {
        // Not `eprintln!`, which the test harness hides when a test passes.
        let _ = writeln!(std::io::stderr(), "warning: the simulation skips {what}");
        self.skipped.push(what);
    }
}

/// The kind of mistake that a [`Failure`] points to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Cause {
    /// Two instances gave different results for the same log, in one process or in a fresh one.
    Nondeterminism,
    /// An instance changed when it was restored from a snapshot.
    Snapshot,
    /// A type can be written, but not read.
    Encoding,
    /// A rollback left a change behind.
    Rollback,
    /// The old and the new build disagree under the old version.
    Upgrade,
    /// A node differs from an instance that has only applied the log.
    Divergence,
    /// An invariant returned false or panicked.
    Invariant,
    /// The service panicked.
    Panic,
    /// A timer exceeded an engine limit, or timers never stop.
    Timer,
    /// A session or upgrade hook exceeded an engine limit, and did not check `Cx::failure`.
    Hook,
    /// The workload is missing, panicked, or produced no usable command.
    Workload,
    /// One of the simulator's checks of the cluster failed.
    Cluster,
}

impl Cause {
    const fn advice(self) -> &'static str {
        match self {
            Self::Nondeterminism => {
                "the service reads a wall clock, iterates over a HashMap or HashSet, or uses \
                 randomness or a global variable. Use the context's time and ordered collections"
            }
            Self::Snapshot => {
                "a field is left out of the snapshot, as by #[serde(skip)], or `restore` does not \
                 replace or rebuild it"
            }
            Self::Hook => {
                "a hook cannot be rolled back. Check `Cx::failure`, or defer the call to a timer"
            }
            Self::Encoding => "a type uses a serde attribute that postcard does not support",
            Self::Rollback => {
                "an incomplete rollback. `roll_back` must undo every change since `begin`, also \
                 of a successful command, because its batch can fail"
            }
            Self::Upgrade => {
                "the new build changes a rule or a stored type under the old version. Make the \
                 change depend on the version"
            }
            Self::Divergence => {
                "`role_changed` changes the state, a snapshot omits a field, or the \
                 service is not deterministic"
            }
            Self::Invariant => "the service's handling of this entry breaks the invariant",
            Self::Panic => "the service panics on input that it should reject",
            Self::Timer => "a timer does too much in one transaction, or repeats without a delay",
            Self::Workload => "the workload or the clients' identities do not suit the service",
            Self::Cluster => "the service overloads the simulated cluster, or Quorate has a bug",
        }
    }
}

/// The first failed check. `Debug` prints the same report as `Display`, so `unwrap` is readable.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// `run([seed])` repeats the failure, with the same builds of the service and of Quorate.
    pub seed: u64,
    /// The entry at which it showed; 0 before the first entry.
    pub entry: Sequence,
    /// The likely kind of mistake.
    pub cause: Cause,
    /// What the check found.
    pub detail: String,
    /// One line for each entry up to the failing one. The report shows the last few.
    pub history: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 6;
        let Self { seed, entry, cause, detail, history } = self;
        writeln!(f, "seed {seed}, entry {entry}: {detail}")?;
        for line in &history[history.len().saturating_sub(SHOWN)..] {
            writeln!(f, "    {line}")?;
        }
        write!(f, "likely cause: {}\nrepeat it with .run([{seed}])", cause.advice())
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Failure {}

/// A failed check: its cause and detail.
pub(super) type Finding = (Cause, String);

/// Runs the user's code, and returns the message of its panic as the error.
pub(super) fn guarded<T>(what: impl fmt::Display, call: impl FnOnce() -> T) -> Result<T, String> {
    std::panic::catch_unwind(AssertUnwindSafe(call)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        format!("{what} panics: {}", text.unwrap_or("no message"))
    })
}
