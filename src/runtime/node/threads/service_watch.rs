//! Shows the control thread which request the core thread is running, and which ones were slow.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};

use crossbeam_channel::{Receiver, Sender, bounded};

use quorate_base::link::QueryId;
use quorate_base::types::{Nanos, Sequence};
use quorate_io::process::lent::Lent;
use quorate_replica::apply::batch::Step;
use quorate_replica::apply::current_entry;
use quorate_replica::clients::queries::Asked;

/// A request that takes this long is reported.
pub(crate) const SLOW_NS: u64 = 100 * Nanos::MILLISECOND;
/// The most slow requests that wait for the control thread, which looks every 50 ms.
const SLOW_MAX: usize = 16;

/// A query, with enough of its bytes to find its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Query {
    pub(crate) id: QueryId,
    pub(crate) head: [u8; 8],
}

impl Query {
    pub(crate) fn of(asked: Asked<'_>) -> Self {
        let (mut head, length) = ([0; 8], asked.request.len().min(8));
        head[..length].copy_from_slice(&asked.request[..length]);
        Self { id: asked.id, head }
    }
}

/// A slow request that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Slow {
    Query(Query, u64),
    Entries(Step),
}

/// The core thread writes, without locking, and the control thread reads.
#[derive(Debug)]
pub(crate) struct ServiceWatch {
    applying: Lent<AtomicU64>,
    /// When the running query began, or 0. The fields after it are valid while it does not change.
    query_since: AtomicU64,
    query: [AtomicU64; 4],
    is_local: AtomicBool,
    slow: (Sender<Slow>, Receiver<Slow>),
}

impl Default for ServiceWatch {
    fn default() -> Self {
        Self {
            applying: Lent::default(),
            query_since: AtomicU64::new(0),
            query: Default::default(),
            is_local: AtomicBool::new(false),
            slow: bounded(SLOW_MAX),
        }
    }
}

impl ServiceWatch {
    /// Shows the entries that the calling thread applies while `work` runs.
    pub(crate) fn watch(&self, work: impl FnOnce()) {
        current_entry::with_sequence(|sequence| self.applying.lend(sequence, work));
    }

    pub(crate) fn query_begins(&self, now: Nanos, Query { id, head }: Query) {
        fence(Ordering::Release);
        let values = [id.asker, id.number, id.mark, u64::from_le_bytes(head)];
        for (word, value) in self.query.iter().zip(values) {
            word.store(value, Relaxed);
        }
        self.is_local.store(id.is_local, Relaxed);
        self.query_since.store(now.0, Ordering::Release);
    }

    pub(crate) fn query_ends(&self) {
        self.query_since.store(0, Relaxed);
    }

    pub(crate) fn was_slow(&self, slow: Slow) {
        let _ = self.slow.0.try_send(slow); // full: enough are being reported
    }

    /// The entry that is being applied.
    pub(crate) fn entry(&self) -> Option<Sequence> {
        self.applying.read(|word| word.load(Relaxed)).filter(|entry| *entry != 0).map(Sequence)
    }

    /// The running query, and when it began.
    pub(crate) fn query(&self) -> Option<(Query, Nanos)> {
        let since = self.query_since.load(SeqCst);
        let [asker, number, mark, head] = self.query.each_ref().map(|word| word.load(SeqCst));
        let id = QueryId { asker, number, mark, is_local: self.is_local.load(SeqCst) };
        (since != 0 && self.query_since.load(SeqCst) == since)
            .then_some((Query { id, head: head.to_le_bytes() }, Nanos(since)))
    }

    pub(crate) fn next_slow(&self) -> Option<Slow> {
        self.slow.1.try_recv().ok()
    }
}
