//! Submitting and collecting many requests per call.

use std::collections::VecDeque;
use std::ffi::{c_int, c_void};
use std::mem::MaybeUninit;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use quorate_sdk::client::shared::{yield_until, Collector, Completion, Operation};

use crate::boundary::{self, call, create, required};
use crate::notifier::Bell;
use crate::pending::Pending;
use crate::process::{free_own, interruptible, Owner};
use crate::request::{command_of, keep_order, Request, QUORATE_COMMANDS};
use crate::shared::{client_of, Shared};
use crate::status::{Failure, Result, Status};

/// With this many unreleased results, a queue takes no request.
const RESULTS_MAX: usize = 1 << 22;

/// The results of requests, of any number of clients. They are numbered from 0 as they arrive.
pub struct Queue(Arc<Results>, Owner);

/// One result in a quorate_queue.
#[repr(C)]
pub struct Queued {
    /// What was passed with the request.
    pub token: u64,
    /// As in quorate_reply_info; 0 after a failure.
    pub sequence: u64,
    /// The length of the reply in the buffer; 0 unless the status is QUORATE_OK.
    pub length: usize,
    /// As from quorate_pending_wait, but QUORATE_AGAIN means that the reply is larger than the buffer.
    /// quorate_queue_pending gives the rest.
    pub status: Status,
}

/// What quorate_queue_read has copied.
#[repr(C)]
pub struct Span {
    /// The number of the first result.
    pub first: u64,
    pub count: usize,
    /// The total length of the replies.
    pub bytes: usize,
}

#[derive(Default)]
struct Results {
    state: Mutex<State>,
    arrived: Condvar,
    length: AtomicUsize,
}

#[derive(Default)]
struct State {
    entries: VecDeque<Stored>,
    /// The number of the first entry.
    first: u64,
    has_sleepers: bool,
    bell: Option<Bell>,
}

struct Stored {
    token: u64,
    completion: Arc<Completion>,
    /// A `Pending` decides whether the program has read it.
    has_pending: bool,
}

impl Results {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn release(&self, before: u64) -> Result {
        let mut state = self.state();
        let count = usize::try_from(before.saturating_sub(state.first)).ok();
        let count = count.filter(|count| *count <= state.entries.len()).ok_or_else(|| {
            Failure::invalid(format_args!(
                "`from` is {before}, but {} results have arrived",
                state.end()
            ))
        })?;
        for entry in state.entries.drain(..count).filter(|entry| !entry.has_pending) {
            entry.completion.result();
        }
        state.first += count as u64;
        self.length.store(state.entries.len(), Relaxed);
        if count > 0 && state.entries.is_empty() {
            state.bell.iter().for_each(Bell::silence);
        }
        Ok(())
    }
}

impl State {
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn copy(&self, results: &mut [MaybeUninit<Queued>], buffer: &mut [MaybeUninit<u8>]) -> Span {
        let mut span = Span { first: self.first, count: 0, bytes: 0 };
        for (entry, result) in self.entries.iter().zip(results) {
            let (status, sequence, reply) = match entry.completion.peek() {
                Ok(large) if large.bytes.len() > buffer.len() => {
                    (Status::QUORATE_AGAIN, large.sequence.0, &[][..])
                }
                Ok(response) => (Status::QUORATE_OK, response.sequence.0, &response.bytes[..]),
                Err(error) => (error.into(), 0, &[][..]),
            };
            let Some(room) = buffer.get_mut(span.bytes..span.bytes + reply.len()) else { break };
            boundary::copy(reply, room);
            result.write(Queued { token: entry.token, sequence, length: reply.len(), status });
            (span.count, span.bytes) = (span.count + 1, span.bytes + reply.len());
        }
        span
    }
}

impl Collector for Results {
    fn collect(&self, token: u64, completion: Completion) {
        let entry = Stored { token, completion: Arc::new(completion), has_pending: false };
        let mut state = self.state();
        if state.entries.is_empty() {
            state.bell.iter().for_each(Bell::ring);
        }
        state.entries.push_back(entry);
        self.length.store(state.entries.len(), Relaxed);
        if std::mem::take(&mut state.has_sleepers) {
            drop(state);
            self.arrived.notify_all();
        }
    }
}

fn results_of(queue: Option<&Queue>) -> Result<&Arc<Results>> {
    let queue = required(queue, "queue")?;
    queue.1.check().map(|()| &queue.0)
}

fn collector(queue: Option<&Queue>) -> Result<Arc<dyn Collector>> {
    let results = results_of(queue)?;
    if results.length.load(Relaxed) >= RESULTS_MAX {
        return Err(Failure::again("the queue is full of results; read them first"));
    }
    Ok(results.clone())
}

/// Creates an empty queue.
#[no_mangle]
pub extern "C" fn quorate_queue_new(queue: Option<&mut MaybeUninit<*mut Queue>>) -> Status {
    create(queue, "queue", || Ok(Queue(Arc::default(), Owner::default())))
}

/// Like quorate_shared_request, but the result goes to `queue` with `token`. After any status but
/// QUORATE_OK nothing was queued. QUORATE_AGAIN means that the queue holds 4,194,304 results.
#[no_mangle]
pub unsafe extern "C" fn quorate_queue_request(
    queue: Option<&Queue>,
    shared: Option<&Shared>,
    request: Option<&Request>,
    token: u64,
) -> Status {
    let status = call(|| {
        let (collector, request) = (collector(queue)?, required(request, "request")?);
        let client = request.client(shared)?;
        if request.kind == QUORATE_COMMANDS {
            // SAFETY: the header requires that the request's pointers are valid or NULL.
            for (index, command) in (0..).zip(unsafe { request.commands() }?) {
                let token = token.wrapping_add(index);
                client.submit(Operation::Command(command), Arc::clone(&collector), token);
            }
        } else {
            // SAFETY: as above.
            client.submit(unsafe { request.operation() }?, collector, token);
        }
        Ok(())
    });
    keep_order(shared, request.is_some_and(Request::has_commands), status)
}

/// The short form of quorate_queue_request for one command with the configured timeout.
#[no_mangle]
pub unsafe extern "C" fn quorate_queue_send(
    queue: Option<&Queue>,
    shared: Option<&Shared>,
    data: *const c_void,
    length: usize,
    token: u64,
) -> Status {
    let status = call(|| {
        let client = client_of(shared)?;
        // SAFETY: the header requires `length` readable bytes or NULL.
        client.submit(unsafe { command_of(data, length) }?, collector(queue)?, token);
        Ok(())
    });
    keep_order(shared, true, status)
}

/// Releases the results before number `from`, and waits up to `timeout_ns` until that one has arrived;
/// otherwise it returns QUORATE_AGAIN. Then it copies up to `count_max` unreleased results, and their
/// replies one after another into `buffer`. Pass 0 at first, and then `span->first + span->count`.
#[no_mangle]
pub unsafe extern "C" fn quorate_queue_read(
    queue: Option<&Queue>,
    from: u64,
    timeout_ns: u64,
    results: *mut Queued,
    count_max: usize,
    buffer: *mut c_void,
    capacity: usize,
    span: Option<&mut MaybeUninit<Span>>,
) -> Status {
    call(|| {
        let span = required(span, "span")?.write(Span { first: from, count: 0, bytes: 0 });
        // SAFETY: the header requires `count_max` results or NULL.
        let results = unsafe { boundary::output(results, count_max, "results") }?;
        // SAFETY: the header requires `capacity` bytes or NULL.
        let buffer = unsafe { boundary::output(buffer.cast::<u8>(), capacity, "buffer") }?;
        let queue = results_of(queue)?;
        queue.release(from)?;
        let has_arrived = || queue.state().end() > from;
        interruptible(timeout_ns, "no request has ended", |wait| {
            if !wait.is_zero() && !yield_until(wait, has_arrived) {
                drop(queue.arrived.wait_timeout_while(queue.state(), wait, |state| {
                    state.has_sleepers |= state.end() <= from;
                    state.end() <= from
                }));
            }
            Ok(has_arrived().then_some(()))
        })?;
        *span = queue.state().copy(results, buffer);
        Ok(())
    })
}

/// Creates a handle to the result with this number, for its message, rejection or large reply.
/// Returns QUORATE_AGAIN if the result has not arrived or was released.
#[no_mangle]
pub extern "C" fn quorate_queue_pending(
    queue: Option<&Queue>,
    number: u64,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    create(pending, "pending", || {
        let mut state = results_of(queue)?.state();
        let index = number.checked_sub(state.first).and_then(|index| usize::try_from(index).ok());
        let entry = index.and_then(|index| state.entries.get_mut(index));
        let entry = entry.ok_or(Failure::again("the queue does not hold this result"))?;
        entry.has_pending = true;
        let pending = Pending::default();
        pending.slot.fill(Arc::clone(&entry.completion));
        Ok(pending)
    })
}

/// Stores a file descriptor that is readable while the queue holds results. Only wait for it, with
/// poll or epoll. Do not read or close it.
#[no_mangle]
pub extern "C" fn quorate_queue_descriptor(
    queue: Option<&Queue>,
    descriptor: Option<&mut MaybeUninit<c_int>>,
) -> Status {
    call(|| {
        let descriptor = required(descriptor, "descriptor")?;
        let State { entries, bell, .. } = &mut *results_of(queue)?.state();
        let bell = match bell {
            Some(bell) => bell,
            absent if entries.is_empty() => absent.insert(Bell::new()?),
            absent => absent.insert(Bell::new().inspect(Bell::ring)?),
        };
        descriptor.write(bell.descriptor());
        Ok(())
    })
}

/// Frees the queue. Its requests continue. Remove its descriptor from the event loop first.
#[no_mangle]
pub extern "C" fn quorate_queue_free(queue: Option<Box<Queue>>) {
    free_own(queue, |queue| queue.1);
}
