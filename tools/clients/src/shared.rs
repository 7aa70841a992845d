//! The thread-safe client: `quorate::Client`.

use std::ffi::c_void;
use std::mem::MaybeUninit;
use std::time::Duration;

use quorate::client::{ClientError, Operation};

use crate::boundary::{self, call, create, required};
use crate::config::Config;
use crate::pending::Pending;
use crate::process::{free_own, Owner};
use crate::request::{within_limit, Request};
use crate::status::{Failure, Result, Status};

/// A session that threads can share. Its own thread keeps it alive, queues up to 64 MiB of
/// requests, and opens a new session if the group has closed the old one.
pub struct Shared {
    client: quorate::Client,
    owner: Owner,
}

impl Shared {
    pub(crate) fn of(client: quorate::Client) -> Self {
        Self { client, owner: Owner::default() }
    }

    fn unconnected(config: &Config) -> Result<Self> {
        // The shared client reports every failure as text. This gives unusable files their status.
        config.0.check()?;
        quorate::Client::unconnected(config.0.clone()).map(Self::of).map_err(Failure::system)
    }
}

pub(crate) fn client_of(shared: Option<&Shared>) -> Result<&quorate::Client> {
    let shared = required(shared, "shared")?;
    shared.owner.check().map(|()| &shared.client)
}

pub(crate) fn with_timeout(shared: Option<&Shared>, timeout_ns: u64) -> Result<quorate::Client> {
    let client = client_of(shared)?;
    Ok(match timeout_ns {
        0 => client.clone(),
        _ => client.with_timeout(Duration::from_nanos(timeout_ns)),
    })
}

fn start(client: &quorate::Client, operation: Operation) -> Pending {
    let pending = Pending::default();
    client.submit(operation, pending.slot.clone(), 0);
    pending
}

/// Creates a client whose first request, such as QUORATE_OPEN, opens the session. Never blocks.
#[no_mangle]
pub extern "C" fn quorate_shared_new(
    config: Option<&Config>,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
) -> Status {
    create(shared, "shared", || Shared::unconnected(required(config, "config")?))
}

/// Finds the leader and opens a session. Blocks for at most the configured timeout. If the leader
/// refuses the credential, the status is QUORATE_UNAVAILABLE and the message says so.
#[no_mangle]
pub extern "C" fn quorate_shared_connect(
    config: Option<&Config>,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
) -> Status {
    create(shared, "shared", || {
        let config = required(config, "config")?;
        let shared = Shared::unconnected(config)?;
        let cause = match start(&shared.client, Operation::Open).wait(u64::MAX)?.result() {
            Ok(_) => return Ok(shared),
            Err(ClientError::NotSent(cause)) => cause.clone(),
            Err(other) => other.to_string(),
        };
        // A failure of DNS or of the socket has its own status.
        config.0.polled_client()?;
        Err(Failure::new(Status::QUORATE_UNAVAILABLE, cause))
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
        Ok(start(&with_timeout(shared, timeout_ns)?, Operation::Command(command)))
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
        Ok(start(&with_timeout(shared, timeout_ns)?, Operation::Query(query)))
    })
}

/// Like quorate_shared_send, for any request but QUORATE_COMMANDS.
#[no_mangle]
pub unsafe extern "C" fn quorate_shared_request(
    shared: Option<&Shared>,
    request: Option<&Request>,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    create(pending, "pending", || {
        let request = required(request, "request")?;
        // SAFETY: the header requires that the request's pointers are valid or NULL.
        let operation = unsafe { request.operation() }?;
        Ok(start(&request.client(shared)?, operation))
    })
}

/// Stores the memory of the requests that wait to be sent. Each counts 256 bytes more than its length.
#[no_mangle]
pub extern "C" fn quorate_shared_queued_bytes(
    shared: Option<&Shared>,
    bytes: Option<&mut MaybeUninit<usize>>,
) -> Status {
    call(|| {
        required(bytes, "bytes")?.write(client_of(shared)?.queued_bytes());
        Ok(())
    })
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
        Ok(start(&with_timeout(shared, u64::MAX)?, Operation::Close))
    })
}

/// Frees the client. Never blocks: its thread finishes the queued requests, and closes the session
/// unless a ticket was taken.
#[no_mangle]
pub extern "C" fn quorate_shared_free(shared: Option<Box<Shared>>) {
    free_own(shared, |shared| shared.owner);
}
