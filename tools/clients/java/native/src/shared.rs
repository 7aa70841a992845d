//! The methods behind Java's `Client`. The client's thread never calls the JVM: it queues the results,
//! and a Java thread takes them.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate::client::{ClientConfig, Collector, Completion, Demand, Operation};
use quorate::service::batch_items;
use quorate::typed::Schema;
use quorate::types::{NodeId, Sequence};

use crate::delivery::Delivery;
use crate::failure::{Failure, Kind};
use crate::jvm::{Array, Class, Env};

// The operations, as in `Native`.
pub(crate) const COMMAND: i32 = 0;
pub(crate) const BATCH: i32 = 1;
const QUERY: i32 = 2;
const LOCAL_QUERY: i32 = 3;
const OPEN: i32 = 4;
const TICKET: i32 = 5;
const SCHEMA: i32 = 6;
const CLOSE: i32 = 7;

struct Shared {
    client: quorate::Client,
    collector: Arc<dyn Collector>,
    results: Mutex<Results>,
}

/// Java bounds the queue, by limiting its incomplete futures.
struct Results {
    queue: Receiver<(u64, Completion)>,
    first: Option<(u64, Completion)>,
}

struct Forward(Sender<(u64, Completion)>);

impl Collector for Forward {
    fn collect(&self, token: u64, completion: Completion) {
        // Java frees the receiver only after it has taken every result.
        let _ = self.0.send((token, completion));
    }
}

impl Shared {
    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedNew(
    env: Env<'_>,
    class: Class,
    config: &ClientConfig,
) -> Option<Box<Shared>> {
    env.call(class, || {
        config.check()?;
        let client = quorate::Client::unconnected(config.clone());
        let client = client.map_err(|error| Failure::new(Kind::Other, error))?;
        let (sender, queue) = channel();
        let results = Mutex::new(Results { queue, first: None });
        Ok(Some(Box::new(Shared { client, collector: Arc::new(Forward(sender)), results })))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedSubmit(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
    token: u64,
    operation: i32,
    request: Array,
    is_json: bool,
    timeout_ns: u64,
    within_ns: u64,
    at_least: u64,
    wait_ns: u64,
    node: i32,
) {
    env.call(class, || {
        let bytes = env.bytes(request);
        let operation = match operation {
            COMMAND => Operation::Command(bytes),
            BATCH => Operation::Batch(batch_items(&bytes).flatten().map(<[u8]>::to_vec).collect()),
            QUERY => Operation::Query(bytes),
            LOCAL_QUERY => {
                let at_least = Sequence(at_least);
                Operation::LocalQuery(bytes, Demand { within_ns, at_least, wait_ns })
            }
            OPEN => Operation::Open,
            TICKET => Operation::Ticket,
            SCHEMA => Operation::Query(Schema::QUERY.to_vec()),
            CLOSE => Operation::Close,
            other => return Err(Failure::argument("operation", other)),
        };
        let mut client = shared.client.with_timeout(Duration::from_nanos(timeout_ns));
        if is_json {
            client = client.with_json();
        }
        if node >= 0 {
            let id = node.try_into().map_err(|_| Failure::argument("no such node", node))?;
            client = client.reading_from(NodeId(id));
        }
        client.submit(operation, Arc::clone(&shared.collector), token);
        Ok(())
    });
}

/// Returns the token of the next result, or 0. The result stays unread, so that the library's exit
/// handler reports it if the JVM halts during this wait.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedAwait(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
    wait_ns: u64,
) -> u64 {
    env.call(class, || {
        let mut results = shared.results();
        results.first = results.queue.recv_timeout(Duration::from_nanos(wait_ns)).ok();
        Ok(results.first.as_ref().map_or(0, |(token, _)| *token))
    })
}

/// Returns or throws the result whose token `sharedAwait` has returned.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedTake(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
    delivery: &mut Delivery,
) -> Array {
    env.call(class, || {
        let (_, completion) = shared.results().first.take().expect("Java has awaited a result");
        let response = completion.result().as_ref()?;
        let lag = response.lag.as_deref();
        let node = lag.and_then(|lag| lag.node).map_or(u64::MAX, |node| node.0.into());
        let staleness_ns = lag.and_then(|lag| lag.lag_ns).unwrap_or(u64::MAX);
        delivery.fields = [response.sequence.0, node, staleness_ns, 0];
        Ok(env.array(&response.bytes))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedFree(
    env: Env<'_>,
    class: Class,
    shared: Box<Shared>,
) {
    env.free(class, shared);
}
