//! Waiting for room in a shared client's queue.
//!
//! Under strict order, each call of `send` gets its position in the queue when it is made, even if it
//! must then wait. A later call that queues a command first queues the commands of all waiting calls.
//! The order therefore never depends on when another thread or task runs.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::line::Job;
use super::operation::{Completion, Operation, Recipient, Responder};
use super::{Client, ClientError, Pending};
use crate::client::background::nanoseconds;
use crate::client::deadline::Expires;
use quorate_base::frame::keyed::KeyHash;
use quorate_base::types::{ClientSequence, Nanos, Timestamp};
use quorate_io::clock::SystemClock;

/// A command that is not queued yet, with the options of the handle that it was given to.
struct Unqueued {
    operation: Operation,
    is_json: bool,
    number: Option<ClientSequence>,
    key: Option<KeyHash>,
    timeout: Duration,
    expires: Option<Timestamp>,
    result: oneshot::Sender<Completion>,
}

impl Unqueued {
    /// The command's timeout starts here.
    fn into_job(self) -> Job {
        let Self { operation, is_json, number, key, timeout, expires, result } = self;
        let responder = Responder::new(&operation, Recipient::Pending(result));
        let deadline = SystemClock.now().plus(nanoseconds(timeout));
        Job { operation, is_json, number, key, deadline, expires, responder }
    }
}

/// The commands that wait for room under strict order. Each belongs to a call that has not ended.
#[derive(Default)]
pub(super) struct Places {
    /// The key of the next place, and the commands by their keys.
    commands: Mutex<(u64, BTreeMap<u64, Unqueued>)>,
    /// It is cleared only after the last command has been queued, or has stopped the client.
    are_taken: AtomicBool,
}

impl Places {
    fn edit<T>(&self, change: impl FnOnce(&mut u64, &mut BTreeMap<u64, Unqueued>) -> T) -> T {
        let mut guard = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        let (next, commands) = &mut *guard;
        let result = change(next, commands);
        self.are_taken.store(!commands.is_empty(), Release);
        result
    }
}

/// Who has the command of a waiting sender.
enum Held {
    BySender(Unqueued),
    InPlace(u64),
}

/// A call that waits for room. If it is dropped before its command is queued, that is not sent.
struct Sending<'a, M> {
    client: &'a Client<M>,
    deadline: Nanos,
    held: Option<Held>,
}

impl<'a, M> Sending<'a, M> {
    fn new(client: &'a Client<M>, command: Vec<u8>) -> (Self, oneshot::Receiver<Completion>) {
        let (result, receiver) = oneshot::channel();
        let &Client { is_json, number, key, timeout, .. } = client;
        let expires = client.expires.map(Expires::deadline);
        let command = Unqueued {
            operation: Operation::Command(command),
            is_json,
            number,
            key,
            timeout,
            expires,
            result,
        };
        let backlog = &client.link.backlog;
        let held = if backlog.is_strict.load(Relaxed) {
            backlog.places.edit(|next, commands| {
                *next += 1;
                commands.insert(*next, command);
                Held::InPlace(*next)
            })
        } else {
            Held::BySender(command)
        };
        let deadline = SystemClock.now().plus(nanoseconds(timeout));
        (Self { client, deadline, held: Some(held) }, receiver)
    }

    /// Queues the command if there is room, or returns what to wait for. Other senders may take the
    /// room first.
    fn advance(&mut self) -> Option<Pending<()>> {
        let client = self.client;
        self.held = match self.held.take()? {
            Held::BySender(command) if client.has_room() => {
                client.link.submit(command.into_job());
                None
            }
            held @ Held::BySender(_) => Some(held),
            Held::InPlace(key) => client.link.backlog.places.edit(|_, commands| {
                while commands.contains_key(&key)
                    && client.has_room()
                    && let Some((_, oldest)) = commands.pop_first()
                {
                    client.link.submit(oldest.into_job());
                }
                commands.contains_key(&key).then_some(Held::InPlace(key))
            }),
        };
        self.held.is_some().then(|| {
            let left = Duration::from_nanos(self.deadline.since(SystemClock.now()));
            let room = client.with_timeout(left).start(Operation::Room);
            Pending::new(room, |ended| ended.map(drop))
        })
    }

    /// Takes the command back, unless it has been queued.
    fn withdraw(&mut self) -> Option<Unqueued> {
        match self.held.take()? {
            Held::BySender(command) => Some(command),
            Held::InPlace(key) => {
                self.client.link.backlog.places.edit(|_, commands| {
                    commands.remove(&key).inspect(|_| self.client.report_unsent())
                })
            }
        }
    }

    /// Ends the wait. As for any command, discarding the failure causes a warning.
    fn fail(&mut self, error: ClientError) {
        if let Some(command) = self.withdraw() {
            command.into_job().responder.end(Err(error));
        }
    }
}

impl<M> Drop for Sending<'_, M> {
    fn drop(&mut self) {
        self.withdraw();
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

    /// Returns whether `send` would return without waiting. [`Operation::Room`] waits for that.
    ///
    /// There is room while less than 1 MiB is queued, and the unanswered commands are no more than
    /// the cluster has lately answered in a quarter of the configured timeout. A client that has
    /// stopped always has room.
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

    /// Queues the commands that wait for room, if `later` must not pass them.
    pub(super) fn queue_waiting_commands(&self, later: &Operation) {
        let places = &self.link.backlog.places;
        if places.are_taken.load(Acquire)
            && (later.is_command() || matches!(later, Operation::Close))
        {
            places.edit(|_, commands| {
                for command in std::mem::take(commands).into_values() {
                    self.link.submit(command.into_job());
                }
            });
        }
    }

    /// Blocks until the command is queued or has failed.
    pub(super) fn start_with_room(&self, command: Vec<u8>) -> oneshot::Receiver<Completion> {
        let (mut sending, result) = Sending::new(self, command);
        while let Some(room) = sending.advance() {
            if let Err(error) = room.wait() {
                sending.fail(error);
            }
        }
        result
    }

    /// The command has its place, and can count as not sent, before the future's first poll.
    pub(super) fn start_with_room_async(
        &self,
        command: Vec<u8>,
    ) -> impl Future<Output = oneshot::Receiver<Completion>> {
        let (mut sending, result) = Sending::new(self, command);
        async move {
            while let Some(room) = sending.advance() {
                if let Err(error) = room.await {
                    sending.fail(error);
                }
            }
            result
        }
    }
}
