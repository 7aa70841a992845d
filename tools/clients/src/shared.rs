//! The thread-safe client: `quorate::Client`.

use std::ffi::c_void;
use std::mem::MaybeUninit;
use std::time::Duration;

use quorate::client::ClientError;

use crate::boundary::{self, create, free, required};
use crate::config::Config;
use crate::pending::{block_on, Pending};
use crate::status::{Failure, Result, Status};

/// A session that threads can share. Its own thread keeps it alive, queues up to 64 MiB of
/// requests, and opens a new session if the group has closed the old one.
pub struct Shared(quorate::Client);

fn with_timeout(shared: Option<&Shared>, timeout_ns: u64) -> Result<quorate::Client> {
    let client = &required(shared, "shared")?.0;
    Ok(match timeout_ns {
        0 => client.clone(),
        _ => client.with_timeout(Duration::from_nanos(timeout_ns)),
    })
}

/// Finds the leader and opens a session. Blocks for at most the configured timeout. If the leader
/// refuses the credential, the status is QUORATE_UNAVAILABLE and the message says so.
#[no_mangle]
pub extern "C" fn quorate_shared_connect(
    config: Option<&Config>,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
) -> Status {
    create(shared, "shared", || {
        let config = required(config, "config")?.0.clone();
        // The shared client reports every failure as text. This gives unusable files their status.
        config.polled_client()?;
        block_on(quorate::Client::connect_with(config)).map(Shared).map_err(|error| match error {
            ClientError::NotSent(cause) => Failure::new(Status::QUORATE_UNAVAILABLE, cause),
            other => Failure::new(Status::QUORATE_UNAVAILABLE, other),
        })
    })
}

/// Queues a command. Never blocks. Commands are applied exactly once, in the order of the calls,
/// through failovers. The request ends after `timeout_ns` at the latest; 0 selects the configured
/// timeout.
#[no_mangle]
pub unsafe extern "C" fn quorate_shared_send(
    shared: Option<&Shared>,
    data: *const c_void,
    length: usize,
    timeout_ns: u64,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    create(pending, "pending", || {
        // SAFETY: the header requires `length` readable bytes or NULL.
        let command = within_limit(unsafe { boundary::bytes(data, length) }?)?;
        Ok(Pending::new(with_timeout(shared, timeout_ns)?.execute(command)))
    })
}

/// Like quorate_shared_send, for a linearizable read. It is not ordered with commands in flight.
#[no_mangle]
pub unsafe extern "C" fn quorate_shared_query(
    shared: Option<&Shared>,
    data: *const c_void,
    length: usize,
    timeout_ns: u64,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    create(pending, "pending", || {
        // SAFETY: the header requires `length` readable bytes or NULL.
        let query = within_limit(unsafe { boundary::bytes(data, length) }?)?;
        Ok(Pending::new(with_timeout(shared, timeout_ns)?.query(query)))
    })
}

/// Refuses what no group accepts, before it is copied.
fn within_limit(request: &[u8]) -> Result<&[u8]> {
    let (bytes, bytes_max) = (request.len(), quorate::limits::COMMAND_BYTES_MAX);
    if bytes > bytes_max {
        let refusal = quorate::client::Refusal::TooLong { bytes, bytes_max };
        return Err(Failure::new(Status::QUORATE_TOO_LONG, refusal));
    }
    Ok(request)
}

/// Closes the session after the requests that are already queued. Never blocks: wait for
/// `pending`, whose reply is empty. A later request opens a new session.
#[no_mangle]
pub extern "C" fn quorate_shared_close(
    shared: Option<&Shared>,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    create(pending, "pending", || {
        // The earlier requests have their own timeouts, which may exceed the configured one.
        let closed = with_timeout(shared, u64::MAX)?.close();
        Ok(Pending::new(async { closed.await.map(|()| Vec::new()) }))
    })
}

/// Frees the client. Never blocks: its thread finishes the queued requests, closes the session and
/// exits. Before the process exits, use quorate_shared_close to wait for that.
#[no_mangle]
pub extern "C" fn quorate_shared_free(shared: Option<Box<Shared>>) {
    free(shared);
}
