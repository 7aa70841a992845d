//! A subscriber for async programs. A thread drives the socket and hands over batches of messages.

use core::fmt;
use core::ops::Range;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use super::subscriber::{Message, Subscriber};
use crate::subscription::client::SubscribeError;
use crate::types::Generation;

/// A batch ends after the message that reaches either limit.
const BATCH_BYTES: usize = 256 * 1024;
const BATCH_MESSAGES: usize = 4096;
/// How soon the thread notices that its subscriber was dropped.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    messages: Vec<(u64, Generation, Range<usize>)>,
    /// Follows the messages.
    error: Option<SubscribeError>,
}

/// A [`Subscriber`] for any async runtime. Created by [`Subscriber::into_async`].
pub struct AsyncSubscriber {
    /// Holds at most one request, the one that `awaited` belongs to.
    requests: Sender<oneshot::Sender<Batch>>,
    awaited: Option<oneshot::AsyncReceiver<Batch>>,
    batch: Batch,
    delivered: usize,
}

impl AsyncSubscriber {
    pub(super) fn start(subscriber: Subscriber) -> io::Result<Self> {
        let (requests, received) = channel();
        let thread = std::thread::Builder::new().name("quorate-subscriber".into());
        thread.spawn(move || drive(subscriber, &received))?;
        Ok(Self { requests, awaited: None, batch: Batch::default(), delivered: 0 })
    }

    /// Waits for the next message. Dropping the future loses no message, so it is safe in a
    /// `select!` or under a timeout.
    ///
    /// # Errors
    /// As for [`Subscriber::poll`].
    pub async fn recv(&mut self) -> Result<Message<'_>, SubscribeError> {
        while self.delivered == self.batch.messages.len() {
            if let Some(error) = self.batch.error.take() {
                return Err(error);
            }
            let awaited = self.awaited.get_or_insert_with(|| {
                let (reply, batch) = oneshot::channel();
                // If the thread has ended, `reply` is dropped and the wait fails.
                let _ = self.requests.send(reply);
                batch.into_future()
            });
            let batch = awaited.await;
            self.awaited = None;
            let ended = |_| SubscribeError::Invalid("the subscriber's thread has ended".into());
            (self.batch, self.delivered) = (batch.map_err(ended)?, 0);
        }
        let (number, generation, range) = self.batch.messages[self.delivered].clone();
        self.delivered += 1;
        Ok(Message { number, generation, bytes: &self.batch.bytes[range] })
    }
}

impl fmt::Debug for AsyncSubscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AsyncSubscriber").finish_non_exhaustive()
    }
}

impl Batch {
    /// Adds the messages that arrive within `wait` or follow at once, as far as there is room.
    fn fill(&mut self, subscriber: &mut Subscriber, mut wait: Duration) {
        while self.error.is_none()
            && self.bytes.len() < BATCH_BYTES
            && self.messages.len() < BATCH_MESSAGES
        {
            match subscriber.recv(core::mem::take(&mut wait)) {
                Ok(Some(Message { number, generation, bytes })) => {
                    let start = self.bytes.len();
                    self.bytes.extend_from_slice(bytes);
                    self.messages.push((number, generation, start..self.bytes.len()));
                }
                Ok(None) => return,
                Err(error) => self.error = Some(error),
            }
        }
    }
}

fn drive(mut subscriber: Subscriber, requests: &Receiver<oneshot::Sender<Batch>>) {
    let mut batch = Batch::default();
    loop {
        // Reading ahead also keeps the heartbeats going while the program is busy.
        batch.fill(&mut subscriber, Duration::ZERO);
        let reply = match requests.recv_timeout(WAKE_INTERVAL) {
            Ok(reply) => reply,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        while batch.messages.is_empty() && batch.error.is_none() && !reply.is_closed() {
            batch.fill(&mut subscriber, WAKE_INTERVAL);
        }
        if reply.send(core::mem::take(&mut batch)).is_err() {
            return;
        }
    }
}
