//! The result of a request that is in progress, and the errors of a request.

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::driver::Response;
use crate::client::Outcome;
use crate::runtime::client::file::ClientFileError;
use crate::service::Rejection;

/// Why a request of a [`Client`](super::Client) failed. `E` is the service's error type.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError<E = Infallible> {
    /// The service rejected the command with this error. The state did not change.
    #[error("the service rejected the command: {0:?}")]
    Service(E),
    /// The request was rejected with this code and payload. The state did not change.
    #[error("{0}")]
    Rejected(Rejection, Vec<u8>),
    /// The request was not sent, for this reason. It is safe to retry.
    #[error("the request was not sent: {0}")]
    NotSent(String),
    /// The request timed out or its session was lost. A command may have been applied, or may
    /// still be.
    #[error("no reply arrived; a command may have been applied")]
    Unknown,
    /// The request succeeded, but this reply does not match the expected type.
    #[error("the reply cannot be decoded; check that the group runs this client's service")]
    Undecodable(Vec<u8>),
    /// The client file cannot be read or is invalid.
    #[error("{0}")]
    File(#[source] ClientFileError),
}

type Finish<T, E> = Box<dyn FnOnce(Option<Response>) -> Result<T, ClientError<E>> + Send>;

/// A request in progress. `.await` it, or block with [`Pending::wait`]. Either ends by the client's
/// timeout. Dropping it does not cancel the request.
#[must_use = "the request proceeds, but its result is lost"]
pub struct Pending<T, E = Infallible> {
    response: oneshot::AsyncReceiver<Response>,
    finish: Option<Finish<T, E>>,
}

impl<T, E: Send + 'static> Pending<T, E> {
    pub(super) fn new(
        response: oneshot::Receiver<Response>,
        decode: impl FnOnce(Outcome, Vec<u8>) -> Result<T, ClientError<E>> + Send + 'static,
    ) -> Self {
        let finish = |response| match response {
            Some(Response::Answered(outcome, bytes)) => decode(outcome, bytes),
            Some(Response::NotSent(reason)) => Err(ClientError::NotSent(reason)),
            None => Err(ClientError::Unknown),
        };
        Self { response: response.into_future(), finish: Some(Box::new(finish)) }
    }

    pub(super) fn failed(error: ClientError<E>) -> Self {
        Self {
            response: oneshot::channel().1.into_future(),
            finish: Some(Box::new(|_| Err(error))),
        }
    }
}

impl<T, E> Pending<T, E> {
    /// Blocks until the result is known.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn wait(self) -> Result<T, ClientError<E>> {
        struct Unpark(std::thread::Thread);

        impl std::task::Wake for Unpark {
            fn wake(self: std::sync::Arc<Self>) {
                self.0.unpark();
            }
        }

        // Polling also works after an executor has polled this future.
        let waker = std::sync::Arc::new(Unpark(std::thread::current())).into();
        let mut pending = std::pin::pin!(self);
        loop {
            match pending.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(result) => return result,
                Poll::Pending => std::thread::park(),
            }
        }
    }
}

impl<T, E> Future for Pending<T, E> {
    type Output = Result<T, ClientError<E>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(Pin::new(&mut self.response).poll(context));
        Poll::Ready(self.finish.take().expect("polled after completion")(response.ok()))
    }
}

impl<T, E> fmt::Debug for Pending<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}
