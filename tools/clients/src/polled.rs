//! The polled client: `PolledClient`.

use std::ffi::{c_char, c_void};
use std::mem::MaybeUninit;
use std::sync::{Mutex, MutexGuard};

use quorate_client::Outcome;
use quorate_client::{CloseCause, Refusal, Request};
use quorate_machine::service::Rejection;
use quorate_sdk::client::polled::PolledClient;
use quorate_sdk::client::session::ConnectError;
use quorate_sdk::client::stop::StopCause;

use crate::boundary::{self, call, create, create_with_takeover, exclusive, required, Bytes};
use crate::config::{max_age_of, ticket_of, Config};
use crate::events::Events;
use crate::process::{free_own, interruptible, Owner};
use crate::status::{Failure, Result, Status};
use crate::takeover::Takeover;

/// Set in the ids of queries, which the Rust client numbers separately from commands.
const QUERY_BIT: u64 = 1 << 63;
/// The size of the longest ticket, with its NUL.
pub const QUORATE_TICKET_BYTES: usize = 72;
const NO_ANSWER: &str = "no answer has arrived";

/// A session for the lowest latency: quorate_client_poll does the work on the caller's thread. When
/// it has not been called for 20 ms, the library's thread takes over, and stores the answers.
pub struct Client(Mutex<PolledClient>, Owner);

/// The secret with which another client can resume a session.
#[repr(C)]
pub struct Ticket {
    /// The string for quorate_config_set_ticket.
    pub text: [c_char; QUORATE_TICKET_BYTES],
}

/// The end of one request of a quorate_client.
#[repr(C)]
pub struct Answer {
    /// The id from quorate_client_send or quorate_client_query.
    pub request: u64,
    /// The sequence number of the command's log entry; 0 if there is none.
    pub sequence: u64,
    /// The service's reply, or the payload of a rejection.
    pub reply: Bytes,
    /// QUORATE_OK, QUORATE_REJECTED, QUORATE_TOO_LONG, QUORATE_UNKNOWN, QUORATE_REPLACED or
    /// QUORATE_NUMBER_REUSED.
    pub status: Status,
    /// With QUORATE_REJECTED, the service's code. Codes from 0xFF00 are the engine's.
    pub rejection: u16,
}

impl From<quorate_client::Answer<'_>> for Answer {
    fn from(answer: quorate_client::Answer<'_>) -> Self {
        let (status, rejection) = match answer.outcome {
            Outcome::Applied => (Status::QUORATE_OK, 0),
            // A service's rejection with one of these codes would have a log entry.
            Outcome::Rejected { code }
                if answer.sequence.0 == 0
                    && matches!(
                        Rejection(code),
                        Rejection::COMMAND_MISMATCH | Rejection::AFTER_MISMATCH
                    ) =>
            {
                (Status::QUORATE_NUMBER_REUSED, code)
            }
            Outcome::Rejected { code } => (Status::QUORATE_REJECTED, code),
            Outcome::TooLong => (Status::QUORATE_TOO_LONG, 0),
            Outcome::Forgotten | Outcome::Unknown => (Status::QUORATE_UNKNOWN, 0),
        };
        let (request, sequence) = (id(answer.request), answer.sequence.0);
        Self { request, sequence, reply: answer.reply.into(), status, rejection }
    }
}

fn session(client: Option<&Client>) -> Result<MutexGuard<'_, PolledClient>> {
    let client = required(client, "client")?;
    client.1.check()?;
    exclusive(&client.0)
}

fn id(request: Request) -> u64 {
    match request {
        Request::Command(number) => number.0,
        Request::Query(number) => number | QUERY_BIT,
    }
}

fn closed(client: &PolledClient, cause: CloseCause) -> Failure {
    if let Some(cause @ (StopCause::Replaced | StopCause::NumberReused | StopCause::CommandsLost)) =
        client.stop_cause()
    {
        return Failure::new(Status::QUORATE_CLOSED, cause);
    }
    let message = match cause {
        CloseCause::SessionLost => "the session has expired or was closed by the cluster",
        CloseCause::TooLong => "the session has ended because a command exceeded the size limit",
        CloseCause::Asked | CloseCause::GaveUp => "the session was closed",
    };
    Failure::new(Status::QUORATE_CLOSED, message)
}

fn submit(
    client: Option<&Client>,
    request: Option<&mut MaybeUninit<u64>>,
    queue: impl FnOnce(&mut PolledClient) -> std::result::Result<Request, Refusal>,
) -> Result {
    let queued = queue(&mut *session(client)?).map_err(|refusal| match refusal {
        Refusal::BackPressured => Failure::again("too many requests are in flight"),
        Refusal::NotConnected | Refusal::NoQuorum | Refusal::NoSpace => {
            Failure::new(Status::QUORATE_AGAIN, refusal)
        }
        Refusal::TooLong { .. } => Failure::new(Status::QUORATE_TOO_LONG, refusal),
        Refusal::Closed => Failure::new(Status::QUORATE_CLOSED, refusal),
    })?;
    if let Some(request) = request {
        request.write(id(queued));
    }
    Ok(())
}

fn wait_until_open(client: &mut PolledClient) -> Result {
    interruptible(u64::MAX, NO_ANSWER, |wait| match client.wait_until_open(wait) {
        Ok(is_open) => Ok(is_open.then_some(())),
        Err(error) => Err(match client.diagnosis() {
            Some(cause) if matches!(error, ConnectError::NoLeader { .. }) => {
                Failure::new(Status::QUORATE_UNAVAILABLE, format_args!("timed out: {cause}"))
            }
            _ => error.into(),
        }),
    })
}

/// Finds the leader and opens a session. Blocks for at most the configured timeout.
#[no_mangle]
pub extern "C" fn quorate_client_connect(
    config: Option<&Config>,
    client: Option<&mut MaybeUninit<*mut Client>>,
) -> Status {
    create(client, "client", || {
        let mut client = PolledClient::new(&required(config, "config")?.0)?;
        wait_until_open(&mut client)?;
        Ok(Client(Mutex::new(client), Owner::default()))
    })
}

/// Like quorate_shared_take_over, for a polled client. The id of its first command follows the number
/// of the last applied one. quorate_client_free closes the session.
#[no_mangle]
pub unsafe extern "C" fn quorate_client_take_over(
    config: Option<&Config>,
    ticket: *const c_char,
    client: Option<&mut MaybeUninit<*mut Client>>,
    takeover: Option<&mut MaybeUninit<*mut Takeover>>,
) -> Status {
    create_with_takeover((client, "client"), takeover, || {
        // SAFETY: the header requires a C string or NULL.
        let ticket = ticket_of(unsafe { boundary::string(ticket, "ticket") }?)?;
        claim(PolledClient::take_over(&required(config, "config")?.0, ticket)?)
    })
}

/// Like quorate_shared_open_session, for a polled client. The id of its first command follows the
/// number of the last applied one. Only quorate_client_end_session ends the session.
#[no_mangle]
pub unsafe extern "C" fn quorate_client_open_session(
    config: Option<&Config>,
    name: *const c_char,
    client: Option<&mut MaybeUninit<*mut Client>>,
    takeover: Option<&mut MaybeUninit<*mut Takeover>>,
) -> Status {
    create_with_takeover((client, "client"), takeover, || {
        // SAFETY: the header requires a C string or NULL.
        claim(PolledClient::new(&unsafe { Config::for_session(config, name) }?.0)?)
    })
}

fn claim(mut client: PolledClient) -> Result<(Client, Takeover)> {
    if let Err(failure) = wait_until_open(&mut client) {
        let failure = client.stop_cause().map_or(failure, Failure::from);
        // The session must stay open for another attempt.
        client.detach();
        return Err(failure);
    }
    let takeover = client.takeover().expect("the session is open");
    Ok((Client(Mutex::new(client), Owner::default()), Takeover(takeover)))
}

/// Replaces the value of quorate_config_set_max_age for the client's later commands.
#[no_mangle]
pub extern "C" fn quorate_client_set_max_age(client: Option<&Client>, max_age_ns: u64) -> Status {
    call(|| session(client).map(|mut client| client.set_max_age(max_age_of(max_age_ns))))
}

/// Queues a command, and stores its id in `request` unless that is NULL. Never blocks. The next
/// quorate_client_poll or quorate_client_flush transmits it. In a busy client, a poll that does not
/// wait may gather more commands first: see quorate_config_set_gather.
///
/// After QUORATE_OK the client resends the command through failovers, and the group applies it
/// once. Commands are numbered from 1 in each session, and are applied and answered in that order.
///
/// After any other status nothing was queued. QUORATE_AGAIN means that too many requests are in flight,
/// the send buffer is full, or the group has no leader or no space: poll, then send again.
#[no_mangle]
pub unsafe extern "C" fn quorate_client_send(
    client: Option<&Client>,
    data: *const c_void,
    length: usize,
    request: Option<&mut MaybeUninit<u64>>,
) -> Status {
    call(|| {
        // SAFETY: the header requires `length` readable bytes or NULL.
        let command = unsafe { boundary::bytes(data, length) }?;
        submit(client, request, |client| client.send(command))
    })
}

/// Like quorate_client_send, for `count` commands that are applied atomically. They follow each other
/// in `data`. Split the reply with quorate_batch_next.
#[no_mangle]
pub unsafe extern "C" fn quorate_client_send_batch(
    client: Option<&Client>,
    data: *const c_void,
    length: usize,
    lengths: *const usize,
    count: usize,
    request: Option<&mut MaybeUninit<u64>>,
) -> Status {
    call(|| {
        // SAFETY: the header requires `length` readable bytes or NULL.
        let data = unsafe { boundary::bytes(data, length) }?;
        // SAFETY: the header requires `count` lengths or NULL.
        let commands = unsafe { boundary::split(data, lengths, count) }?;
        submit(client, request, |client| client.send_batch(&commands))
    })
}

/// Like quorate_client_send, for a linearizable read. It is not ordered with commands in flight,
/// and its id differs from every command's.
#[no_mangle]
pub unsafe extern "C" fn quorate_client_query(
    client: Option<&Client>,
    data: *const c_void,
    length: usize,
    request: Option<&mut MaybeUninit<u64>>,
) -> Status {
    call(|| {
        // SAFETY: the header requires `length` readable bytes or NULL.
        let query = unsafe { boundary::bytes(data, length) }?;
        submit(client, request, |client| client.query(query))
    })
}

/// Returns the next answer. If none is buffered, transmits and receives for up to `timeout_ns`;
/// 0 never blocks. Each accepted request gets one answer, whose reply is valid until the next poll.
///
/// QUORATE_AGAIN: the time is up, or the client has just reconnected and accepts requests again.
/// QUORATE_CLOSED: the session has ended, and all answers have been returned.
/// quorate_client_stopped then has the cause.
#[no_mangle]
pub extern "C" fn quorate_client_poll(
    client: Option<&Client>,
    timeout_ns: u64,
    answer: Option<&mut MaybeUninit<Answer>>,
) -> Status {
    call(|| {
        let answer = required(answer, "answer")?;
        let mut client = session(client)?;
        answer.write(interruptible(timeout_ns, NO_ANSWER, |wait| {
            let polled = client.poll(wait).map(|next| next.map(Answer::from));
            let mut next = polled.map_err(|cause| closed(&client, cause))?;
            if let Some(Answer { status: status @ Status::QUORATE_UNKNOWN, .. }) = &mut next {
                if client.stop_cause() == Some(StopCause::Replaced) {
                    *status = Status::QUORATE_REPLACED;
                }
            }
            if next.is_none() && timeout_ns > 0 && client.has_reconnected() {
                return Err(Failure::again(NO_ANSWER));
            }
            Ok(next)
        })?);
        Ok(())
    })
}

/// Transmits the queued requests now, without receiving. Never blocks.
#[no_mangle]
pub extern "C" fn quorate_client_flush(client: Option<&Client>) -> Status {
    call(|| {
        session(client)?.flush();
        Ok(())
    })
}

/// Stores the session's ticket, or returns QUORATE_CLOSED if the session has ended.
#[no_mangle]
pub extern "C" fn quorate_client_ticket(
    client: Option<&Client>,
    ticket: Option<&mut MaybeUninit<Ticket>>,
) -> Status {
    call(|| {
        let client = session(client)?;
        let current = client.ticket().ok_or_else(|| closed(&client, CloseCause::SessionLost))?;
        required(ticket, "ticket")?
            .write(Ticket { text: boundary::text_array(&current.to_string()) });
        Ok(())
    })
}

/// As quorate_shared_stopped. A polled client always stops when its session expires.
#[no_mangle]
pub extern "C" fn quorate_client_stopped(client: Option<&Client>) -> Status {
    call(|| session(client)?.stop_cause().map_or(Ok(()), |cause| Err(cause.into())))
}

/// Creates a handle to the client's session events, which any thread may read.
#[no_mangle]
pub extern "C" fn quorate_client_events(
    client: Option<&Client>,
    events: Option<&mut MaybeUninit<*mut Events>>,
) -> Status {
    create(events, "events", || Ok(Events::of(session(client)?.events())))
}

/// Ends the client but not its session, which its ticket can then resume. Unanswered requests end
/// with QUORATE_UNKNOWN. The client must still be freed.
#[no_mangle]
pub extern "C" fn quorate_client_detach(client: Option<&Client>) -> Status {
    call(|| session(client).map(|mut client| client.detach()))
}

/// Ends the session, also a named one. The client must still be freed.
#[no_mangle]
pub extern "C" fn quorate_client_end_session(client: Option<&Client>) -> Status {
    call(|| session(client)?.end_session().map_err(|error| Failure::from(&error)))
}

/// Closes the session and frees the client. Waits up to 1 s for the group, and discards the
/// answers that are outstanding. Commands that stay unanswered cause a warning on stderr.
/// A named session stays open.
#[no_mangle]
pub extern "C" fn quorate_client_free(client: Option<Box<Client>>) {
    free_own(client, |client| client.1);
}

/// Panics while it holds the client, for the tests. Release builds do not have it.
///
/// cbindgen:ignore
#[cfg(debug_assertions)]
#[no_mangle]
pub extern "C" fn quorate_test_panic(client: Option<&Client>) -> Status {
    call(|| {
        let _session = session(client)?;
        panic!("requested by a test")
    })
}
