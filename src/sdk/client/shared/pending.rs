//! The result of a request that is in progress, and the errors of a request.

use std::cell::RefCell;
use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, ready};
use std::time::{Duration, Instant};

use super::driver::YIELD_NS;
use super::operation::{Completion, Ended};
use crate::client::background::nanoseconds;
use crate::client::file::ClientFileError;
use crate::client::stop::StopCause;
use crate::idle::{Deadlines, Idle, IdleAction, IdleKind};
use quorate_base::types::{ClientSequence, Sequence};
use quorate_client::{Obstacle, ReadOutcome, Refusal};
use quorate_io::clock::SystemClock;
use quorate_machine::service::Rejection;

/// Why a request of a [`Client`](super::Client) failed. `E` is the service's error type.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError<E = Infallible> {
    /// The service rejected the command or query with this error. The state did not change.
    #[error("the service rejected the command: {0:?}")]
    Service(E),
    /// The request was rejected with this code and payload. The state did not change.
    #[error("{}", .0.explain(.1))]
    Rejected(Rejection, Vec<u8>),
    /// The request was not sent, for this reason. It is safe to retry.
    #[error("the request was not sent: {0}")]
    NotSent(String),
    /// The request timed out or its session was lost. A command may have been applied, or may
    /// still be. A takeover may likewise still replace the earlier client.
    #[error("no reply arrived; a command may have been applied")]
    Unknown,
    /// No node could answer a local read. This is the reason of the last one that was asked.
    #[error("{0}")]
    Unanswered(ReadOutcome),
    /// The request succeeded, but this reply does not match the expected type.
    #[error("the reply cannot be decoded; check that the cluster runs this client's service")]
    Undecodable(Vec<u8>),
    /// The client's types differ from the cluster's, as the text says. Nothing was sent.
    #[error("{0}")]
    Incompatible(String),
    /// The client file cannot be read or is invalid.
    #[error("{0}")]
    File(#[source] ClientFileError),
    /// A JSON request does not match the service's schema. Nothing was sent.
    #[error("{message}")]
    #[non_exhaustive]
    Unencodable {
        /// The wrong field, such as `Transfer.legs[2].amount`.
        path: String,
        /// The description, which includes the path.
        message: String,
    },
    /// The request was not applied, because the client has stopped.
    #[error("the client has stopped, and the request was not applied: {0}")]
    Stopped(StopCause),
    /// Another client took the session over while the request was in flight. A command may have
    /// been applied before the takeover, which the other client knows, but never after it.
    #[error(
        "another client has taken over the session; a command may have been applied before that, \
         but not after"
    )]
    Replaced,
    /// The client resumed a session, and another command was already applied under this command's
    /// number. This one was not applied, and the client has stopped.
    #[error(
        "the command was not applied, because the resumed session has applied another command \
         under its number; take the session over to continue with new numbers"
    )]
    NumberReused,
    /// The command repeats one with the same [idempotency key](super::Client::with_key), which was applied at this
    /// entry. Its reply was long, and is no longer stored.
    #[error("the command was applied earlier, at entry {}, and its reply is no longer stored", .0.0)]
    AppliedEarlier(Sequence),
}

impl ClientError {
    /// The same error, for a service whose errors are `E`.
    pub(super) fn widen<E>(self) -> ClientError<E> {
        match self {
            Self::Rejected(code, payload) => ClientError::Rejected(code, payload),
            Self::NotSent(reason) => ClientError::NotSent(reason),
            Self::Unknown => ClientError::Unknown,
            Self::Unanswered(outcome) => ClientError::Unanswered(outcome),
            Self::Undecodable(bytes) => ClientError::Undecodable(bytes),
            Self::Incompatible(change) => ClientError::Incompatible(change),
            Self::File(error) => ClientError::File(error),
            Self::Unencodable { path, message } => ClientError::Unencodable { path, message },
            Self::Stopped(cause) => ClientError::Stopped(cause),
            Self::Replaced => ClientError::Replaced,
            Self::NumberReused => ClientError::NumberReused,
            Self::AppliedEarlier(entry) => ClientError::AppliedEarlier(entry),
        }
    }
}

type Finish<T, E> = Box<dyn FnOnce(Ended) -> Result<T, ClientError<E>> + Send>;

/// A request in progress. `.await` it, or block with [`Pending::wait`]. Either ends by the client's
/// timeout. Dropping it does not cancel the request. To keep the result through a `select!` or a
/// timeout, await `&mut pending`.
#[must_use = "the request proceeds, but its result is lost"]
pub struct Pending<T, E = Infallible> {
    response: oneshot::AsyncReceiver<Completion>,
    finish: Option<Finish<T, E>>,
    number: Option<ClientSequence>,
    obstacle: Option<Obstacle>,
    refusal: Option<Refusal>,
}

impl<T, E: Send + 'static> Pending<T, E> {
    pub(super) fn new(
        response: oneshot::Receiver<Completion>,
        finish: impl FnOnce(Ended) -> Result<T, ClientError<E>> + Send + 'static,
    ) -> Self {
        Self {
            response: response.into_future(),
            finish: Some(Box::new(finish)),
            number: None,
            obstacle: None,
            refusal: None,
        }
    }

    pub(super) fn failed(error: ClientError<E>) -> Self {
        Self {
            response: oneshot::channel().1.into_future(),
            finish: Some(Box::new(|_| Err(error))),
            number: None,
            obstacle: None,
            refusal: None,
        }
    }
}

impl<T, E> Pending<T, E> {
    /// Returns the command's number in its session, once [`wait_for`](Self::wait_for) or awaiting
    /// `&mut pending` has returned the result. It is `None` if the command was not sent.
    #[must_use]
    pub fn number(&self) -> Option<ClientSequence> {
        self.number
    }

    /// Returns why the nodes refused the session that this request needed, once
    /// [`wait_for`](Self::wait_for) or awaiting `&mut pending` has returned its error.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    /// Returns [`Refusal::TooLong`] if the request was not sent because it exceeds the cluster's size
    /// limit. It is known once
    /// [`wait_for`](Self::wait_for) or awaiting `&mut pending` has returned the error.
    #[must_use]
    pub fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    /// Blocks until the result is known.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn wait(mut self) -> Result<T, ClientError<E>> {
        self.wait_for(Duration::MAX).unwrap_or(Err(ClientError::Unknown))
    }

    /// Blocks for at most `timeout`. After `None` the request continues, and can be awaited again.
    ///
    /// # Panics
    /// If the result has already been returned.
    pub fn wait_for(&mut self, timeout: Duration) -> Option<Result<T, ClientError<E>>> {
        struct Unpark(std::thread::Thread);

        impl Wake for Unpark {
            fn wake(self: Arc<Self>) {
                self.0.unpark();
            }
        }

        // Polling also works after an executor has polled this future.
        let (waker, began) = (Arc::new(Unpark(std::thread::current())).into(), Instant::now());
        let mut result = None;
        let mut has_ended = || {
            if let Poll::Ready(ended) = Pin::new(&mut *self).poll(&mut Context::from_waker(&waker))
            {
                result = Some(ended);
            }
            result.is_some()
        };
        if !yield_until(timeout, &mut has_ended) {
            while !has_ended() {
                std::thread::park_timeout(timeout.checked_sub(began.elapsed())?);
            }
        }
        result
    }
}

/// Yields the CPU briefly until `is_done`, and returns whether it is. A wait that begins this way
/// usually avoids a sleep. A thread that waits rarely, or beside one that keeps the CPU, does not yield.
#[doc(hidden)]
pub fn yield_until(timeout: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    thread_local! {
        static IDLE: RefCell<Idle> = RefCell::new(Idle::new(IdleKind::Adaptive));
    }
    if is_done() {
        return true;
    }
    let action =
        |work, now| IDLE.with_borrow_mut(|idle| idle.idle(work, Deadlines::default(), now));
    let mut now = SystemClock.now();
    let end = now.plus(YIELD_NS.min(nanoseconds(timeout)));
    action(1, now);
    while now < end && action(0, now) == IdleAction::Yield {
        std::thread::yield_now();
        let left = std::mem::replace(&mut now, SystemClock.now());
        IDLE.with_borrow_mut(|idle| idle.yielded(left, now));
        if is_done() {
            return true;
        }
    }
    false
}

impl<T, E> Future for Pending<T, E> {
    type Output = Result<T, ClientError<E>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(Pin::new(&mut self.response).poll(context));
        self.number = response.as_ref().ok().and_then(Completion::number);
        self.obstacle = response.as_ref().ok().and_then(Completion::obstacle);
        self.refusal = response.as_ref().ok().and_then(Completion::refusal);
        let ended = response.map_or(Err(ClientError::Unknown), Completion::into_result);
        Poll::Ready(self.finish.take().expect("polled after completion")(ended))
    }
}

impl<T, E> fmt::Debug for Pending<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}
