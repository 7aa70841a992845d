//! The polled client: `HostClient`, with its answers queued so that the caller needs no callback.

use std::collections::VecDeque;
use std::ffi::c_void;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::sync::Mutex;

use quorate::client::{ClientState, CloseCause, ConnectError, Refusal, Request};
use quorate::{HostClient, Nanos, Outcome};

use crate::boundary::{self, call, create, exclusive, free, required, Bytes};
use crate::config::Config;
use crate::status::{Failure, Result, Status};

/// Set in the ids of queries, which the Rust client numbers separately from commands.
const QUERY_BIT: u64 = 1 << 63;
/// The longest sleep between two polls.
const SLEEP_NS_MAX: u64 = 100 * Nanos::MILLISECOND;

/// A session for the lowest latency. It has no thread: quorate_client_poll does all the work.
/// The group closes a session that is not polled for 10 s.
pub struct Client(Mutex<Session>);

/// The end of one request of a quorate_client.
#[repr(C)]
pub struct Answer {
    /// The id from quorate_client_send or quorate_client_query.
    pub request: u64,
    /// The sequence number of the command's log entry; 0 if there is none.
    pub sequence: u64,
    /// The service's reply, or the payload of a rejection.
    pub reply: Bytes,
    /// QUORATE_OK, QUORATE_REJECTED, QUORATE_TOO_LONG or QUORATE_UNKNOWN.
    pub status: Status,
    /// With QUORATE_REJECTED, the service's code. Codes from 0xFF00 are the engine's.
    pub rejection: u16,
}

struct Session {
    host: HostClient,
    /// The answers of one poll, so at most as many as were in flight.
    answers: VecDeque<Queued>,
    replies: Vec<u8>,
}

struct Queued {
    request: Request,
    outcome: Outcome,
    sequence: u64,
    reply: Range<usize>,
}

impl Session {
    fn next_answer(&mut self, timeout_ns: u64) -> Result<Answer> {
        if self.answers.is_empty() {
            self.receive(timeout_ns)?;
        }
        let queued = self.answers.pop_front().ok_or(Failure::again("no answer has arrived"))?;
        let (status, rejection) = match queued.outcome {
            Outcome::Applied => (Status::QUORATE_OK, 0),
            Outcome::Rejected { code } => (Status::QUORATE_REJECTED, code),
            Outcome::TooLong => (Status::QUORATE_TOO_LONG, 0),
            Outcome::Forgotten | Outcome::Unknown => (Status::QUORATE_UNKNOWN, 0),
        };
        let (request, sequence) = (id(queued.request), queued.sequence);
        let reply = self.replies[queued.reply].into();
        Ok(Answer { request, sequence, reply, status, rejection })
    }

    /// Polls until an answer arrives, the client has reconnected, or the time is up.
    fn receive(&mut self, timeout_ns: u64) -> Result {
        let Self { host, answers, replies } = self;
        replies.clear();
        let deadline = host.now().plus(timeout_ns);
        let mut left_ns = timeout_ns;
        loop {
            let before = host.client.state();
            if let ClientState::Closed(cause) = before {
                return Err(closed(cause));
            }
            let queue = |answer: quorate::client::Answer<'_>| {
                let reply = replies.len()..replies.len() + answer.reply.len();
                replies.extend_from_slice(answer.reply);
                let (request, outcome) = (answer.request, answer.outcome);
                answers.push_back(Queued { request, outcome, sequence: answer.sequence.0, reply });
            };
            if left_ns == 0 {
                host.poll(queue);
                return Ok(());
            }
            host.turn_within(left_ns.min(SLEEP_NS_MAX), queue);
            let reconnected =
                before != ClientState::Open && host.client.state() == ClientState::Open;
            if !answers.is_empty() || reconnected {
                return Ok(());
            }
            left_ns = deadline.since(host.now());
        }
    }
}

fn id(request: Request) -> u64 {
    match request {
        Request::Command(number) => number.0,
        Request::Query(number) => number | QUERY_BIT,
    }
}

fn closed(cause: CloseCause) -> Failure {
    let message = match cause {
        CloseCause::SessionLost => "the session has expired or was closed by the group",
        CloseCause::TooLong => "the session has ended because a command exceeded the size limit",
        CloseCause::Asked | CloseCause::GaveUp => "the session was closed",
    };
    Failure::new(Status::QUORATE_CLOSED, message)
}

fn submit(
    client: Option<&Client>,
    request: Option<&mut MaybeUninit<u64>>,
    queue: impl FnOnce(&mut HostClient) -> std::result::Result<Request, Refusal>,
) -> Result {
    let mut session = exclusive(&required(client, "client")?.0)?;
    let queued = queue(&mut session.host).map_err(|refusal| match refusal {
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

/// Finds the leader and opens a session. Blocks for at most the configured timeout.
#[no_mangle]
pub extern "C" fn quorate_client_connect(
    config: Option<&Config>,
    client: Option<&mut MaybeUninit<*mut Client>>,
) -> Status {
    create(client, "client", || {
        let config = &required(config, "config")?.0;
        let mut host = config.polled_client()?;
        let timeout_ns = config.timeout.as_nanos().try_into().unwrap_or(u64::MAX);
        host.connect(timeout_ns).map_err(|error| match host.diagnosis() {
            Some(cause) if matches!(error, ConnectError::NoLeader { .. }) => {
                Failure::new(Status::QUORATE_UNAVAILABLE, format_args!("timed out: {cause}"))
            }
            _ => error.into(),
        })?;
        // With a capacity, even an empty reply has a real address.
        let replies = Vec::with_capacity(4096);
        Ok(Client(Mutex::new(Session { host, answers: VecDeque::new(), replies })))
    })
}

/// Queues a command, and stores its id in `request` unless that is NULL. Never blocks. The next
/// quorate_client_poll or quorate_client_flush transmits it.
///
/// After QUORATE_OK the client resends the command through failovers, and the group applies it
/// once. Commands are numbered from 1, and are applied and answered in that order.
///
/// After any other status nothing was queued. QUORATE_AGAIN means that 256 requests are in flight,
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
        submit(client, request, |host| host.client.send(command).map(Request::Command))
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
        submit(client, request, |host| host.client.query(query))
    })
}

/// Returns the next answer. If none is buffered, transmits and receives for up to `timeout_ns`;
/// 0 never blocks. Each accepted request gets one answer, whose reply is valid until the next poll.
///
/// QUORATE_AGAIN: the time is up, or the client has just reconnected and accepts requests again.
/// QUORATE_CLOSED: the session has ended, and all answers have been returned.
#[no_mangle]
pub extern "C" fn quorate_client_poll(
    client: Option<&Client>,
    timeout_ns: u64,
    answer: Option<&mut MaybeUninit<Answer>>,
) -> Status {
    call(|| {
        let answer = required(answer, "answer")?;
        answer.write(exclusive(&required(client, "client")?.0)?.next_answer(timeout_ns)?);
        Ok(())
    })
}

/// Transmits the queued requests now, without receiving. Never blocks.
#[no_mangle]
pub extern "C" fn quorate_client_flush(client: Option<&Client>) -> Status {
    call(|| {
        let host = &mut exclusive(&required(client, "client")?.0)?.host;
        let now = host.now();
        host.client.flush(now);
        Ok(())
    })
}

/// Closes the session and frees the client. Waits up to 1 s for the group, and discards the
/// answers that are outstanding.
#[no_mangle]
pub extern "C" fn quorate_client_free(client: Option<Box<Client>>) {
    if let Some(client) = &client {
        call(|| exclusive(&client.0).map(|mut session| session.host.close(Nanos::SECOND)));
    }
    free(client);
}

/// Panics while it holds the client, for the tests. Release builds do not have it.
///
/// cbindgen:ignore
#[cfg(debug_assertions)]
#[no_mangle]
pub extern "C" fn quorate_test_panic(client: Option<&Client>) -> Status {
    call(|| {
        let _session = exclusive(&required(client, "client")?.0)?;
        panic!("requested by a test")
    })
}
