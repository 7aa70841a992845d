//! A subscriber for async programs.

use core::future::poll_fn;

use super::subscriber::{Message, Subscriber};
use quorate_subscription::client::SubscribeError;
use quorate_subscription::position::StreamPosition;

/// A [`Subscriber`] for any async runtime. Created by [`Subscriber::into_async`].
#[derive(Debug)]
pub struct AsyncSubscriber(pub(super) Subscriber);

impl AsyncSubscriber {
    /// The async form of [`Subscriber::wait_for_start`].
    pub async fn started(&mut self) {
        poll_fn(|context| self.0.poll_start(context)).await;
    }

    /// As [`Subscriber::progress`].
    #[must_use]
    pub fn progress(&self) -> Option<StreamPosition> {
        self.0.progress()
    }

    /// Waits for the next message. Dropping the future loses no message, so it is safe in a
    /// `select!` or under a timeout.
    ///
    /// # Errors
    /// As for [`Subscriber::poll`].
    pub async fn recv(&mut self) -> Result<Message<'_>, SubscribeError> {
        while !self.0.refill(core::time::Duration::ZERO)? {
            poll_fn(|context| self.0.poll_ready(context)).await;
        }
        Ok(self.0.deliver())
    }
}
