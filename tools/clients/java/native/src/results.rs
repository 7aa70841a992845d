//! The queue behind Java's `Completer`. A client's thread never calls the JVM: it queues the results,
//! and a Java thread takes them.

use std::cell::RefCell;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};
use std::time::Duration;

use quorate::client::{Collector, Completion, Operation};

use crate::delivery::Delivery;
use crate::failure::Result;
use crate::jvm::{Array, Class, Env};
use crate::takeover;

/// A token, and its result if it belongs to a request.
type Entry = (u64, Option<Completion>);

/// Java bounds the queue, by limiting its incomplete futures.
pub(crate) struct Results {
    pub(crate) inlet: Arc<Inlet>,
    outlet: Mutex<Outlet>,
}

struct Outlet {
    queue: Receiver<Entry>,
    /// It stays until Java says that it has the result, because Java's heap may be full.
    first: Option<Entry>,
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
        client: &quorate::Client,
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
        let outlet = Mutex::new(Outlet { queue, first: None });
        Ok(Some(Box::new(Results { inlet: Arc::new(Inlet(sender)), outlet })))
    })
}

/// Discards the result of `taken_token`, and returns the token of the next result, or 0. That result
/// stays unread, so that the library's exit handler reports it if the JVM halts during this wait.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_resultsAwait(
    env: Env<'_>,
    class: Class,
    results: &Results,
    taken_token: u64,
    wait_ns: u64,
) -> u64 {
    env.call(class, || {
        let mut outlet = results.outlet();
        if outlet.first.as_ref().is_none_or(|(token, _)| *token == taken_token) {
            outlet.first = None;
            outlet.first = outlet.queue.recv_timeout(Duration::from_nanos(wait_ns)).ok();
        }
        Ok(outlet.first.as_ref().map_or(0, |(token, _)| *token))
    })
}

/// Returns or throws the result whose token `resultsAwait` has returned.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_resultsTake(
    env: Env<'_>,
    class: Class,
    results: &Results,
    delivery: &mut Delivery,
) -> Array {
    env.call(class, || {
        let outlet = results.outlet();
        let completion = outlet.first.as_ref().and_then(|(_, completion)| completion.as_ref());
        let response = completion.expect("Java has awaited a result").result().as_ref()?;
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
