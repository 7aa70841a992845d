//! The queue behind Java's `Completer`. A client's thread never calls the JVM: it queues the results,
//! and a Java thread takes them in batches.
//!
//! A batch is a series of records, with little-endian numbers:
//!
//! ```text
//! token u64 | sequence u64 | length i64 | reply
//! ```
//!
//! Only a plain reply that fits is copied into its record. Any other result has the length -1 and ends
//! the batch, and Java fetches it with `resultsTake`.

use std::cell::RefCell;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};
use std::time::Duration;

use quorate_sdk::client::shared::{Collector, Completion, Operation, yield_until};

use crate::delivery::{Delivery, Overflow};
use crate::failure::Result;
use crate::jvm::{Array, Class, Env};
use crate::takeover;

const RECORD_HEADER_BYTES: usize = 24;

/// A token, and its result if it belongs to a request.
type Entry = (u64, Option<Completion>);

/// Java bounds the queue, by limiting its incomplete futures.
pub(crate) struct Results {
    pub(crate) inlet: Arc<Inlet>,
    outlet: Mutex<Outlet>,
}

struct Outlet {
    queue: Receiver<Entry>,
    batch: Vec<u8>,
    /// The result that the batch has left out. It stays until the next batch, because Java's heap may
    /// be full. A failure is unread until Java takes it, so that the library's exit handler reports it
    /// if the JVM halts first.
    left_out: Option<Completion>,
}

impl Outlet {
    /// Makes a batch of at most `capacity` bytes from the results that have arrived, after a wait for
    /// the first.
    fn fill(&mut self, capacity: usize, wait: Duration) {
        self.batch.clear();
        self.left_out = None;
        let mut next = None;
        // A sleep would cost the client's thread a system call, and end after a single result.
        yield_until(wait, || {
            next = self.queue.try_recv().ok();
            next.is_some()
        });
        next = next.or_else(|| self.queue.recv_timeout(wait).ok());
        while let Some((token, completion)) = next {
            // There is always room for the header of one more record.
            let room = capacity.saturating_sub(self.batch.len() + 2 * RECORD_HEADER_BYTES);
            let response = completion.as_ref().and_then(|it| it.peek().as_ref().ok());
            let plain = response
                .filter(|it| it.lag.is_none() && it.takeover.is_none() && it.bytes.len() < room);
            let (sequence, length) =
                plain.map_or((0, -1), |it| (it.sequence.0, it.bytes.len().cast_signed()));
            self.batch.extend_from_slice(&token.to_le_bytes());
            self.batch.extend_from_slice(&sequence.to_le_bytes());
            self.batch.extend_from_slice(&length.to_le_bytes());
            let Some(response) = plain else {
                self.left_out = completion;
                return;
            };
            self.batch.extend_from_slice(&response.bytes);
            next = self.queue.try_recv().ok();
        }
    }
}

pub(crate) struct Inlet(Sender<Entry>);

/// What has happened to the request that this thread is submitting.
enum Submission {
    None,
    Running(u64),
    Refused(Completion),
}

thread_local! {
    static SUBMISSION: RefCell<Submission> = const { RefCell::new(Submission::None) };
}

impl Inlet {
    /// Returns a waker that queues `token` without a result.
    pub(crate) fn waker(self: &Arc<Self>, token: u64) -> Waker {
        struct Signal(Arc<Inlet>, u64);

        impl Wake for Signal {
            fn wake(self: Arc<Self>) {
                self.0.signal(self.1);
            }
        }

        Arc::new(Signal(Arc::clone(self), token)).into()
    }

    fn signal(&self, token: u64) {
        // Java frees the receiver only after it has taken every result.
        let _ = self.0.send((token, None));
    }

    /// Submits a request. If the client refuses it at once, as when its queue is full, the failure
    /// is returned instead of queued, so that a send loop learns of it before its next command.
    pub(crate) fn submit(
        self: &Arc<Self>,
        client: &quorate_sdk::client::shared::Client,
        operation: Operation,
        token: u64,
    ) -> Result {
        SUBMISSION.set(Submission::Running(token));
        client.submit(operation, self.clone(), token);
        if let Submission::Refused(completion) = SUBMISSION.replace(Submission::None) {
            completion.result().as_ref()?;
        }
        Ok(())
    }
}

impl Collector for Inlet {
    fn collect(&self, token: u64, completion: Completion) {
        let is_own = |it: &Submission| matches!(it, Submission::Running(own) if *own == token);
        if completion.peek().is_err() && SUBMISSION.with_borrow(is_own) {
            SUBMISSION.set(Submission::Refused(completion));
        } else {
            let _ = self.0.send((token, Some(completion)));
        }
    }
}

impl Results {
    fn outlet(&self) -> MutexGuard<'_, Outlet> {
        self.outlet.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_resultsNew(
    env: Env<'_>,
    class: Class,
) -> Option<Box<Results>> {
    env.call(class, || {
        let (sender, queue) = channel();
        let outlet = Mutex::new(Outlet { queue, batch: Vec::new(), left_out: None });
        Ok(Some(Box::new(Results { inlet: Arc::new(Inlet(sender)), outlet })))
    })
}

/// Discards the previous batch, and delivers the next one. Returns its length, which is 0 if nothing
/// has arrived in time.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_resultsAwait(
    env: Env<'_>,
    class: Class,
    results: &Results,
    delivery: &mut Delivery,
    wait_ns: u64,
) -> isize {
    env.call(class, || {
        let mut outlet = results.outlet();
        outlet.fill(delivery.capacity(), Duration::from_nanos(wait_ns));
        Ok(delivery.put(&outlet.batch, &mut Overflow::default()))
    })
}

/// Returns or throws the result that the last batch has left out.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_resultsTake(
    env: Env<'_>,
    class: Class,
    results: &Results,
    delivery: &mut Delivery,
) -> Array {
    env.call(class, || {
        let outlet = results.outlet();
        let completion = outlet.left_out.as_ref().expect("the batch has left a result out");
        let response = completion.result().as_ref()?;
        let lag = response.lag.as_deref();
        let node = lag.and_then(|lag| lag.node).map_or(u64::MAX, |node| node.0.into());
        let staleness_ns = lag.and_then(|lag| lag.lag_ns).unwrap_or(u64::MAX);
        delivery.fields = [response.sequence.0, node, staleness_ns, 0];
        Ok(match &response.takeover {
            Some(found) => env.array(takeover::encode(found)),
            None => env.array(&response.bytes),
        })
    })
}

/// Ends a wait of `resultsAwait`.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_resultsWake(_: Env<'_>, _: Class, results: &Results) {
    results.inlet.signal(0);
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_resultsFree(
    env: Env<'_>,
    class: Class,
    results: Box<Results>,
) {
    env.free(class, results);
}
