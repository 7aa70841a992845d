//! The methods behind Java's `Client` and `Gateway`.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use quorate_base::types::{NodeId, Sequence, Timestamp};
use quorate_client::ReadConsistency;
use quorate_machine::service::batch_items;
use quorate_machine::typed::Schema;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::{Operation, SharedGateway};

use crate::delivery::Delivery;
use crate::failure::{Failure, Kind};
use crate::jvm::{Array, Class, Env};
use crate::results::{Inlet, Results};
use crate::{events, takeover};

// The operations, as in `Native`.
pub(crate) const COMMAND: i32 = 0;
pub(crate) const BATCH: i32 = 1;
const QUERY: i32 = 2;
const LOCAL_QUERY: i32 = 3;
const OPEN: i32 = 4;
const TICKET: i32 = 5;
const SCHEMA: i32 = 6;
const CLOSE: i32 = 7;
const ROOM: i32 = 8;
const TAKE_OVER: i32 = 9;
const END_SESSION: i32 = 10;

struct Shared {
    client: quorate_sdk::client::shared::Client,
    inlet: Arc<Inlet>,
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_gatewayNew(
    env: Env<'_>,
    class: Class,
    config: &ClientConfig,
) -> Option<Box<SharedGateway>> {
    env.call(class, || {
        config.check()?;
        let gateway = SharedGateway::new(config);
        Ok(Some(Box::new(gateway.map_err(|error| Failure::new(Kind::Other, error))?)))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_gatewayFree(
    env: Env<'_>,
    class: Class,
    gateway: Box<SharedGateway>,
) {
    env.free(class, gateway);
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedNew(
    env: Env<'_>,
    class: Class,
    results: &Results,
    gateway: Option<&SharedGateway>,
    config: &ClientConfig,
) -> Option<Box<Shared>> {
    env.call(class, || {
        config.check()?;
        let client = match gateway {
            Some(gateway) => gateway.unconnected(config.clone()),
            None => quorate_sdk::client::shared::Client::unconnected(config.clone())
                .map_err(|error| Failure::new(Kind::Other, error))?,
        };
        let inlet = Arc::clone(&results.inlet);
        Ok(Some(Box::new(Shared { client, inlet })))
    })
}

/// A timeout of 0 selects the client's own, which is unlimited in a named session.
/// A deadline of 0 means none.
#[unsafe(no_mangle)]
unsafe extern "system" fn Java_io_quorate_Native_sharedSubmit(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
    token: u64,
    operation: i32,
    request: Array,
    length: i32,
    is_json: bool,
    timeout_ns: u64,
    deadline_ns: u64,
    within_ns: u64,
    at_least: u64,
    wait_ns: u64,
    node: i32,
) {
    env.call(class, || {
        // SAFETY: Java passes an array and its length.
        let bytes = unsafe { env.sized_bytes(request, length) };
        let operation = match operation {
            COMMAND => Operation::Command(bytes),
            BATCH => Operation::Batch(batch_items(&bytes).flatten().map(<[u8]>::to_vec).collect()),
            QUERY => Operation::Query(bytes),
            LOCAL_QUERY => {
                let at_least = Sequence(at_least);
                Operation::LocalQuery(bytes, ReadConsistency { within_ns, at_least, wait_ns })
            }
            OPEN => Operation::Open,
            TICKET => Operation::Ticket,
            SCHEMA => Operation::Query(Schema::QUERY.to_vec()),
            CLOSE => Operation::Close,
            END_SESSION => Operation::EndSession,
            ROOM => Operation::Room,
            TAKE_OVER => Operation::TakeOver(takeover::ticket(&bytes)?),
            other => return Err(Failure::argument("operation", other)),
        };
        if timeout_ns == 0 && deadline_ns == 0 && !is_json && node < 0 {
            return shared.inlet.submit(&shared.client, operation, token);
        }
        let mut client = match timeout_ns {
            0 => shared.client.clone(),
            _ => shared.client.with_timeout(Duration::from_nanos(timeout_ns)),
        };
        if deadline_ns > 0 {
            client = client.with_deadline(Timestamp(deadline_ns));
        }
        if is_json {
            client = client.with_json();
        }
        if node >= 0 {
            let id = node.try_into().map_err(|_| Failure::argument("no such node", node))?;
            client = client.reading_from(NodeId(id));
        }
        shared.inlet.submit(&client, operation, token)
    });
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedQueuedRequests(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
) -> usize {
    env.call(class, || Ok(shared.client.queued_requests()))
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedQueuedBytes(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
) -> usize {
    env.call(class, || Ok(shared.client.queued_bytes()))
}

/// A client that has stopped refuses the next command, so there is nothing to wait for.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedHasRoom(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
) -> bool {
    env.call(class, || Ok(shared.client.has_room() || shared.client.stop_cause().is_some()))
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedReportUnsent(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
) {
    env.call(class, || {
        shared.client.report_unsent();
        Ok(())
    });
}

/// Throws if the client has stopped.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedCheck(env: Env<'_>, class: Class, shared: &Shared) {
    env.call(class, || shared.client.stop_cause().map_or(Ok(()), |cause| Err(cause.into())));
}

/// Queues `token` once, when there is an event.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedWatchEvents(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
    token: u64,
) {
    env.call(class, || {
        let waker = shared.inlet.waker(token);
        if shared.client.events().poll_ready(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Ok(())
    });
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_sharedNextEvent(
    env: Env<'_>,
    class: Class,
    shared: &Shared,
    delivery: &mut Delivery,
) -> bool {
    env.call(class, || {
        Ok(events::deliver(&shared.client.events(), || shared.client.stop_cause(), delivery))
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
