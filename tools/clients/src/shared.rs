//! The thread-safe client: `quorate::Client`.

use std::ffi::{c_char, c_void};
use std::mem::MaybeUninit;
use std::time::Duration;

use quorate_base::types::Timestamp;
use quorate_sdk::client::shared::{ClientError, Operation};

use crate::boundary::{self, call, create, create_with_takeover, required};
use crate::config::{max_age_of, ticket_of, Config};
use crate::events::Events;
use crate::pending::Pending;
use crate::process::{free_own, interruptible, Owner};
use crate::request::{command_of, keep_order, within_limit, Request};
use crate::status::{Failure, Result, Status};
use crate::takeover::Takeover;

/// A session that threads can share. Its own thread keeps it alive, queues up to 64 MiB of
/// requests, and by default opens a new session if the cluster has expired the old one.
pub struct Shared {
    client: quorate_sdk::client::shared::Client,
    owner: Owner,
}

impl Shared {
    pub(crate) fn of(client: quorate_sdk::client::shared::Client) -> Self {
        Self { client, owner: Owner::default() }
    }

    pub(crate) fn unconnected(config: &Config) -> Result<Self> {
        // The shared client reports every failure as text. This gives unusable files their status.
        config.0.check()?;
        quorate_sdk::client::shared::Client::unconnected(config.0.clone())
            .map(Self::of)
            .map_err(Failure::system)
    }

    /// `ticket` must be NULL or a C string.
    pub(crate) unsafe fn take_over(self, ticket: *const c_char) -> Result<(Self, Takeover)> {
        // SAFETY: the caller guarantees it.
        let ticket = ticket_of(unsafe { boundary::string(ticket, "ticket") }?)?;
        self.claim(Operation::TakeOver(ticket))
    }

    /// Waits for the first request, which takes a session over or opens a named one.
    pub(crate) fn claim(self, operation: Operation) -> Result<(Self, Takeover)> {
        let pending = Pending::start(&self.client, operation);
        if let Err(ClientError::NotSent(cause)) = pending.wait(u64::MAX)?.result() {
            return Err(Failure::new(Status::QUORATE_UNAVAILABLE, cause));
        }
        Ok((self, Takeover::of(&pending, 0)?))
    }
}

pub(crate) fn client_of(shared: Option<&Shared>) -> Result<&quorate_sdk::client::shared::Client> {
    let shared = required(shared, "shared")?;
    shared.owner.check().map(|()| &shared.client)
}

pub(crate) fn with_timeout(
    shared: Option<&Shared>,
    timeout_ns: u64,
) -> Result<quorate_sdk::client::shared::Client> {
    let client = client_of(shared)?;
    Ok(match timeout_ns {
        0 => client.clone(),
        _ => client.with_timeout(Duration::from_nanos(timeout_ns)),
    })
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
        let cause = match Pending::start(&shared.client, Operation::Open).wait(u64::MAX)?.result() {
            Ok(_) => return Ok(shared),
            Err(ClientError::NotSent(cause)) => cause.clone(),
            Err(other) => other.to_string(),
        };
        // A failure of DNS or of the socket has its own status.
        config.0.polled_client()?;
        Err(Failure::new(Status::QUORATE_UNAVAILABLE, cause))
    })
}

/// Opens the session `name`, which has 1 to 64 bytes of UTF-8 and belongs to the identity of
/// `config`. It creates the session, or takes it over from a client that may still be running.
///
/// After QUORATE_OK no further command of an earlier client is applied, and `takeover` says which of
/// their commands were. A last applied number of 0 means that the session is new, or has no command
/// yet. The client has strict order and stops on expiry, so its commands have consecutive numbers.
///
/// This call waits out an outage of the cluster, until quorate_interrupt ends it. So does each
/// request whose `timeout_ns` is 0. Closing or freeing the client leaves the session open until its
/// session timeout. Only quorate_shared_end_session ends it.
///
/// QUORATE_UNAVAILABLE: the leader refused the credential, or its feature level is below 5.
#[no_mangle]
pub unsafe extern "C" fn quorate_shared_open_session(
    config: Option<&Config>,
    name: *const c_char,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
    takeover: Option<&mut MaybeUninit<*mut Takeover>>,
) -> Status {
    create_with_takeover((shared, "shared"), takeover, || {
        // SAFETY: the header requires a C string or NULL.
        let config = unsafe { Config::for_session(config, name) }?;
        Shared::unconnected(&config)?.claim(Operation::Open)
    })
}

/// Takes over the session of another client, which may still be running. Any ticket of the session
/// will do, however old. Blocks for at most the configured timeout.
///
/// After QUORATE_OK no further command of the other client is applied, and `takeover` says which
/// of its commands were. Nothing is resent. The new client has strict order and stops on expiry,
/// so its commands have consecutive numbers. Freeing it leaves the session open.
///
/// QUORATE_EXPIRED: the session no longer exists. QUORATE_UNAVAILABLE: the takeover was refused or not
/// sent. QUORATE_UNKNOWN: it was sent, and may still replace the other client. Repeat the call.
#[no_mangle]
pub unsafe extern "C" fn quorate_shared_take_over(
    config: Option<&Config>,
    ticket: *const c_char,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
    takeover: Option<&mut MaybeUninit<*mut Takeover>>,
) -> Status {
    create_with_takeover((shared, "shared"), takeover, || {
        let shared = Shared::unconnected(required(config, "config")?)?;
        // SAFETY: the header requires a C string or NULL.
        unsafe { shared.take_over(ticket) }
    })
}

/// Creates another handle to the same client, whose commands have this age limit instead of that of
/// quorate_config_set_max_age. With 0 they have no deadline. Never blocks.
#[no_mangle]
pub extern "C" fn quorate_shared_with_max_age(
    shared: Option<&Shared>,
    max_age_ns: u64,
    view: Option<&mut MaybeUninit<*mut Shared>>,
) -> Status {
    create(view, "view", || Ok(Shared::of(client_of(shared)?.with_max_age(max_age_of(max_age_ns)))))
}

/// Like quorate_shared_with_max_age, for one fixed deadline in nanoseconds since 1970. Use it for a
/// command that has already waited, for example in quorate_shared_wait_room.
#[no_mangle]
pub extern "C" fn quorate_shared_with_deadline(
    shared: Option<&Shared>,
    deadline_ns: u64,
    view: Option<&mut MaybeUninit<*mut Shared>>,
) -> Status {
    create(view, "view", || {
        Ok(Shared::of(client_of(shared)?.with_deadline(Timestamp(deadline_ns))))
    })
}

/// Queues a command. Never blocks. Commands are applied exactly once, in the order of the calls,
/// through failovers. The request ends after `timeout_ns` at the latest; 0 selects the configured
/// timeout, or no timeout in a named session.
#[no_mangle]
pub unsafe extern "C" fn quorate_shared_send(
    shared: Option<&Shared>,
    data: *const c_void,
    length: usize,
    timeout_ns: u64,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    let status = create(pending, "pending", || {
        let client = with_timeout(shared, timeout_ns)?;
        // SAFETY: the header requires `length` readable bytes or NULL.
        Ok(Pending::start(&client, unsafe { command_of(data, length) }?))
    });
    keep_order(shared, true, status)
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
        Ok(Pending::start(&with_timeout(shared, timeout_ns)?, Operation::Query(query)))
    })
}

/// Like quorate_shared_send, for any request but QUORATE_COMMANDS.
#[no_mangle]
pub unsafe extern "C" fn quorate_shared_request(
    shared: Option<&Shared>,
    request: Option<&Request>,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    let status = create(pending, "pending", || {
        let request = required(request, "request")?;
        let client = request.client(shared)?;
        // SAFETY: the header requires that the request's pointers are valid or NULL.
        Ok(Pending::start(&client, unsafe { request.operation() }?))
    });
    keep_order(shared, request.is_some_and(Request::has_commands), status)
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

/// Stores how many requests wait to be sent. Requests in flight do not count.
#[no_mangle]
pub extern "C" fn quorate_shared_queued_requests(
    shared: Option<&Shared>,
    requests: Option<&mut MaybeUninit<usize>>,
) -> Status {
    call(|| {
        required(requests, "requests")?.write(client_of(shared)?.queued_requests());
        Ok(())
    })
}

/// Waits up to `timeout_ns` until the send queue has room, or the client has stopped; 0 never blocks.
/// Returns QUORATE_AGAIN if the time is up. A loop that calls it before each command is slowed to the
/// pace of the cluster, so that its commands neither overflow the queue nor time out in it.
#[no_mangle]
pub extern "C" fn quorate_shared_wait_room(shared: Option<&Shared>, timeout_ns: u64) -> Status {
    call(|| {
        let client = client_of(shared)?;
        let has_room = || client.has_room() || client.stop_cause().is_some();
        interruptible(timeout_ns, "the send queue has no room", |wait| {
            if !wait.is_zero() {
                // Whether it succeeded or timed out, another thread may have changed the queue since.
                drop(client.with_timeout(wait).request(Operation::Room).wait());
            }
            Ok(has_room().then_some(()))
        })
    })
}

/// Reports that the program has dropped a command before sending it, for example after QUORATE_AGAIN.
/// A client with strict order then stops. For any other client it does nothing.
#[no_mangle]
pub extern "C" fn quorate_shared_report_unsent(shared: Option<&Shared>) -> Status {
    call(|| client_of(shared).map(quorate_sdk::client::shared::Client::report_unsent))
}

/// Returns QUORATE_OK while the client sends commands. Otherwise it has stopped for good, and the status
/// is the cause: QUORATE_REPLACED, QUORATE_NUMBER_REUSED, QUORATE_EXPIRED, QUORATE_CLOSED or
/// QUORATE_STOPPED.
#[no_mangle]
pub extern "C" fn quorate_shared_stopped(shared: Option<&Shared>) -> Status {
    call(|| client_of(shared)?.stop_cause().map_or(Ok(()), |cause| Err(cause.into())))
}

/// Creates a handle to the client's session events.
#[no_mangle]
pub extern "C" fn quorate_shared_events(
    shared: Option<&Shared>,
    events: Option<&mut MaybeUninit<*mut Events>>,
) -> Status {
    create(events, "events", || Ok(Events::of(client_of(shared)?.events())))
}

/// Closes the session after the requests that are already queued. Never blocks: wait for
/// `pending`, whose reply is empty. A later request opens a new session.
///
/// A named session stays open. Its unanswered requests get the configured timeout to end, and later
/// ones end with QUORATE_CLOSED.
#[no_mangle]
pub extern "C" fn quorate_shared_close(
    shared: Option<&Shared>,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    create(pending, "pending", || {
        // The earlier requests have their own timeouts, which may exceed the configured one.
        Ok(Pending::start(&with_timeout(shared, u64::MAX)?, Operation::Close))
    })
}

/// Like quorate_shared_close, but also ends a named session. Its name then opens a new session.
#[no_mangle]
pub extern "C" fn quorate_shared_end_session(
    shared: Option<&Shared>,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    create(pending, "pending", || {
        Ok(Pending::start(&with_timeout(shared, u64::MAX)?, Operation::EndSession))
    })
}

/// Frees the handle. Never blocks. After the client's last handle, its thread finishes the queued
/// requests, and closes the session unless it is named or a ticket was taken.
#[no_mangle]
pub extern "C" fn quorate_shared_free(shared: Option<Box<Shared>>) {
    free_own(shared, |shared| shared.owner);
}
