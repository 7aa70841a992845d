//! Waiting for room in a shared client's queue.

use std::time::Duration;

use super::operation::{Completion, Operation, Recipient, Responder};
use super::{Client, ClientError, Pending};
use crate::client::background::nanoseconds;
use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;

/// A command that waits for room. Unless it gets some, it counts as not sent.
struct Waiting<'a, M> {
    client: &'a Client<M>,
    deadline: Nanos,
    has_room: bool,
}

impl<'a, M> Waiting<'a, M> {
    fn new(client: &'a Client<M>) -> Self {
        let deadline = SystemClock.now().plus(nanoseconds(client.timeout));
        Self { client, deadline, has_room: false }
    }

    /// What to wait for, unless there is room. Other senders may take the room first.
    fn next(&mut self) -> Option<Pending<()>> {
        self.has_room = self.client.has_room();
        (!self.has_room).then(|| {
            let left = Duration::from_nanos(self.deadline.since(SystemClock.now()));
            let room = self.client.with_timeout(left).start(Operation::Room);
            Pending::new(room, |ended| ended.map(drop))
        })
    }
}

impl<M> Drop for Waiting<'_, M> {
    fn drop(&mut self) {
        if !self.has_room {
            self.client.report_unsent();
        }
    }
}

impl<M> Client<M> {
    /// Returns the memory of the requests that wait to be sent. Beyond 64 MiB, new ones fail with
    /// [`ClientError::NotSent`].
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.link.backlog.bytes()
    }

    /// Returns the number of requests that wait to be sent. Those in flight are not counted.
    #[must_use]
    pub fn queued_requests(&self) -> usize {
        self.link.backlog.requests()
    }

    /// Returns whether `send` would return without waiting: the queue holds less than 1 MiB, or the
    /// client has stopped. [`Operation::Room`] waits for that.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.link.backlog.has_room()
    }

    /// Reports that the program has given up on a command before queuing it. With
    /// [`ClientConfig::strict_order`](crate::client::file::ClientConfig::strict_order) the client then
    /// refuses later commands. Otherwise this does nothing.
    pub fn report_unsent(&self) {
        self.link.backlog.note_unsent();
    }

    pub(super) fn block_for_room(&self) -> Result<(), ClientError> {
        let mut waiting = Waiting::new(self);
        while let Some(room) = waiting.next() {
            room.wait()?;
        }
        Ok(())
    }

    /// The command counts as not sent even if the future is dropped before its first poll.
    pub(super) fn await_room(&self) -> impl Future<Output = Result<(), ClientError>> {
        let mut waiting = Waiting::new(self);
        async move {
            while let Some(room) = waiting.next() {
                room.await?;
            }
            Ok(())
        }
    }
}

/// The result of a command that got no room. As for any command, discarding it causes a warning.
pub(super) fn unsent<T, E: Send + 'static>(error: ClientError) -> Pending<T, E> {
    let (sender, receiver) = oneshot::channel::<Completion>();
    Responder::new(&Operation::Command(Vec::new()), Recipient::Pending(sender)).end(Err(error));
    Pending::new(receiver, |ended| {
        Err(ended.err().map_or(ClientError::Unknown, ClientError::widen))
    })
}
