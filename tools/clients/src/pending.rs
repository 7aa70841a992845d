//! Waiting for the shared client's futures without an async runtime.

use std::future::Future;
use std::mem::MaybeUninit;
use std::pin::{pin, Pin};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use quorate::client::ClientError;

use crate::boundary::{call, exclusive, free, required, Bytes};
use crate::notifier::{Notifier, Tokens};
use crate::status::{Failure, Status};

type Ended = Result<Vec<u8>, ClientError>;

/// A request of a quorate_shared, and later its result.
pub struct Pending {
    progress: Mutex<Progress>,
    signal: Arc<Signal>,
}

/// The reply to a request of a quorate_shared.
#[repr(C)]
#[derive(Default)]
pub struct Reply {
    /// The service's reply, or the payload of a rejection.
    pub bytes: Bytes,
    /// With QUORATE_REJECTED, the service's code. Codes from 0xFF00 are the engine's.
    pub rejection: u16,
}

enum Progress {
    Running(Pin<Box<dyn Future<Output = Ended> + Send>>),
    Ended(Ended),
}

/// A waker for a future that wakes once, when it is ready.
#[derive(Default)]
struct Signal {
    state: Mutex<SignalState>,
    raised: Condvar,
}

#[derive(Default)]
struct SignalState {
    is_raised: bool,
    listener: Option<(Arc<Tokens>, u64)>,
}

impl Signal {
    fn state(&self) -> MutexGuard<'_, SignalState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait(&self, timeout: Duration) {
        drop(self.raised.wait_timeout_while(self.state(), timeout, |state| !state.is_raised));
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let mut state = self.state();
        state.is_raised = true;
        // Under the lock, so that no token is queued after `quorate_pending_free` has returned.
        if let Some((tokens, token)) = state.listener.take() {
            tokens.push(token);
        }
        drop(state);
        self.raised.notify_all();
    }
}

/// Blocks until a request of the shared client ends, which its timeout guarantees.
///
/// `Pending::wait` would allocate a Rust handle for the caller's thread, which leak checkers report.
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    let signal = Arc::<Signal>::default();
    let waker = Waker::from(Arc::clone(&signal));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => signal.wait(Duration::MAX),
        }
    }
}

impl Pending {
    pub(crate) fn new(future: impl Future<Output = Ended> + Send + 'static) -> Self {
        let (mut progress, signal) = (Progress::Running(Box::pin(future)), Arc::default());
        // The first poll registers the waker.
        progress.advance(&signal);
        Self { progress: Mutex::new(progress), signal }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.signal.state().listener = None;
    }
}

impl Progress {
    fn advance(&mut self, signal: &Arc<Signal>) {
        let Self::Running(future) = self else { return };
        let waker = Waker::from(Arc::clone(signal));
        if let Poll::Ready(ended) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            *self = Self::Ended(ended);
            waker.wake();
        }
    }
}

/// Waits up to `timeout_ns` for the request to end; 0 never blocks. Later calls give the same
/// result. The reply is valid until `pending` is freed.
///
/// QUORATE_AGAIN: the request is still running. Otherwise it has ended with QUORATE_OK,
/// QUORATE_REJECTED, QUORATE_NOT_SENT or QUORATE_UNKNOWN.
#[no_mangle]
pub extern "C" fn quorate_pending_wait(
    pending: Option<&Pending>,
    timeout_ns: u64,
    reply: Option<&mut MaybeUninit<Reply>>,
) -> Status {
    call(|| {
        let reply = required(reply, "reply")?.write(Reply::default());
        let pending = required(pending, "pending")?;
        let mut progress = exclusive(&pending.progress)?;
        pending.signal.wait(Duration::from_nanos(timeout_ns));
        progress.advance(&pending.signal);
        let Progress::Ended(ended) = &*progress else {
            return Err(Failure::again("the request is still running"));
        };
        if let Ok(bytes) | Err(ClientError::Rejected(_, bytes)) = ended {
            if !bytes.is_empty() {
                reply.bytes = bytes.as_slice().into();
            }
        }
        let Err(error) = ended else { return Ok(()) };
        let status = match error {
            ClientError::Rejected(rejection, _) => {
                reply.rejection = rejection.0;
                Status::QUORATE_REJECTED
            }
            ClientError::NotSent(_) => Status::QUORATE_NOT_SENT,
            _ => Status::QUORATE_UNKNOWN,
        };
        Err(Failure::new(status, error))
    })
}

/// Queues `token` in `notifier` when the request ends, or at once if it has ended. A second call
/// replaces the first, if the request is still running.
#[no_mangle]
pub extern "C" fn quorate_pending_notify(
    pending: Option<&Pending>,
    notifier: Option<&Notifier>,
    token: u64,
) -> Status {
    call(|| {
        let tokens = &required(notifier, "notifier")?.0;
        let mut state = required(pending, "pending")?.signal.state();
        if state.is_raised {
            tokens.push(token);
        } else {
            state.listener = Some((Arc::clone(tokens), token));
        }
        Ok(())
    })
}

/// Frees the result. It does not cancel a request that is still running, but does cancel its
/// notification unless the token is already queued.
#[no_mangle]
pub extern "C" fn quorate_pending_free(pending: Option<Box<Pending>>) {
    free(pending);
}
