//! Reads a subscriber's messages ahead, on the program's thread or in the background.

use core::ops::Range;
use core::task::Waker;
use std::time::Duration;

use super::connection::Connection;
use crate::client::background::{Next, Task, nanoseconds};
use quorate_base::frame::output::StreamName;
use quorate_io::clock::SystemClock;
use quorate_subscription::client::{Follower, SubscribeError};
use quorate_subscription::entry::{self, Published};
use quorate_subscription::position::StreamPosition;

/// A batch ends after the message or entry that reaches either limit.
const BATCH_BYTES: usize = 256 * 1024;
const BATCH_MESSAGES: usize = 1024;

pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    pub(super) messages: Vec<Received>,
}

pub(super) struct Received {
    pub(super) position: StreamPosition,
    pub(super) stream: StreamName,
    pub(super) number: u64,
    pub(super) ends_entry: bool,
    pub(super) bytes: Range<usize>,
}

impl Batch {
    pub(super) fn new() -> Self {
        // With a capacity, even an empty message has a real address, which C callers need.
        Self { bytes: Vec::with_capacity(4096), messages: Vec::new() }
    }

    /// Adds the message that the follower has found, or all messages of its entry.
    #[inline]
    fn add(&mut self, follower: &Follower) {
        let (position, (number, bytes)) = (follower.position(), follower.message());
        let mut push = |Published { overall, stream, number, bytes, ends_entry }: Published<'_>| {
            let (start, position) =
                (self.bytes.len(), StreamPosition { number: overall, ..position });
            self.bytes.extend_from_slice(bytes);
            let bytes = start..self.bytes.len();
            self.messages.push(Received { position, stream, number, ends_entry, bytes });
        };
        if follower.reads_all() {
            entry::messages(bytes).for_each(push);
        } else {
            let stream = position.stream;
            push(Published { overall: number, stream, number, bytes, ends_entry: false });
        }
    }
}

pub(super) struct Feed {
    pub(super) connection: Connection,
    pub(super) batch: Batch,
    /// Follows the batch.
    error: Option<SubscribeError>,
    /// Whether the thread may connect. It may not before the first read, or after a refusal.
    pub(super) is_active: bool,
    /// The start depends on the first login, which has neither succeeded nor been reported as failed.
    is_starting: bool,
    /// Woken when there is news, and after a login.
    pub(super) waker: Option<Waker>,
    /// The position and the length of the batch when the thread began to reconnect.
    checkpoint: Option<(StreamPosition, usize)>,
}

impl Feed {
    pub(super) fn new(connection: Connection, is_starting: bool) -> Self {
        Self {
            connection,
            batch: Batch::new(),
            error: None,
            is_active: is_starting,
            is_starting,
            waker: None,
            checkpoint: None,
        }
    }

    pub(super) fn has_news(&self) -> bool {
        !self.batch.messages.is_empty() || self.error.is_some()
    }

    /// Whether the start is fixed, or the attempt has failed.
    pub(super) fn has_started(&self) -> bool {
        !self.is_starting || self.error.is_some()
    }

    /// Reads until `is_done` or for `timeout`, and returns `is_done`.
    pub(super) fn wait(&mut self, timeout: Duration, is_done: fn(&Self) -> bool) -> bool {
        let mut end = None;
        while !is_done(self) {
            self.is_active = true;
            self.read();
            if is_done(self) {
                break;
            } else if timeout.is_zero() {
                return false;
            }
            let now = SystemClock.now();
            let left_ns = end.get_or_insert(now.plus(nanoseconds(timeout))).since(now);
            if left_ns == 0 {
                return false;
            }
            self.connection.wait(self.connection.patience(now).min(Duration::from_nanos(left_ns)));
        }
        true
    }

    /// Exchanges the messages for the delivered `batch`. Without any, returns the error.
    pub(super) fn take(&mut self, batch: &mut Batch) -> Result<(), SubscribeError> {
        self.checkpoint = None;
        batch.bytes.clear();
        batch.messages.clear();
        core::mem::swap(batch, &mut self.batch);
        let Some(error) = self.error.take_if(|_| batch.messages.is_empty()) else { return Ok(()) };
        self.is_starting = false;
        self.is_active = matches!(error, SubscribeError::Unavailable(_));
        Err(error)
    }

    /// Reads until that adds messages, or the socket is empty. Never blocks.
    fn read(&mut self) {
        match self.fill() {
            Err(error) => self.error = Some(error),
            // An outage that ended before the program looked has lost nothing.
            Ok(()) if self.connection.follower.node().is_some() => self.error = None,
            Ok(()) => {}
        }
        self.is_starting &= self.connection.follower.next_number() == 0;
    }

    /// Reads while the program is away. Messages of a connection that began and ended meanwhile are
    /// fetched again, so that a history which the cluster has lost since costs the program no `Cut`.
    fn read_unattended(&mut self) {
        let follower = &self.connection.follower;
        let can_resume = follower.next_number() > 0 && follower.generation().is_some();
        if follower.node().is_none() && can_resume {
            self.checkpoint.get_or_insert((follower.position(), self.batch.messages.len()));
        }
        self.connection.wait(Duration::ZERO);
        self.read();
        if let Some((position, length)) = self.checkpoint
            && let Some(first) = self.batch.messages.get(length)
            && self.connection.follower.node().is_none()
            && self.error.is_none()
        {
            self.batch.bytes.truncate(first.bytes.start);
            self.batch.messages.truncate(length);
            self.connection.disconnect();
            self.connection.follower.resume(&position);
        }
    }

    fn fill(&mut self) -> Result<(), SubscribeError> {
        let (Self { connection, batch, .. }, now) = (self, SystemClock.now());
        // The next read reports a broken connection, after the buffered messages.
        if connection.follower.node().is_some() {
            let _ = connection.send(now);
        }
        let before = batch.messages.len();
        while batch.bytes.len() < BATCH_BYTES && batch.messages.len() < BATCH_MESSAGES {
            if connection.advance()? {
                batch.add(&connection.follower);
            } else if batch.messages.len() > before || !connection.turn(now)? {
                break;
            }
        }
        Ok(())
    }
}

impl Task for Feed {
    const ABSENCE: Duration = Duration::from_millis(100);

    fn run(&mut self) -> Next {
        let state = |feed: &Self| {
            let follower = &feed.connection.follower;
            (feed.is_starting, follower.node(), follower.is_caught_up())
        };
        let before = state(self);
        // A failed start must reach the program before any message does.
        let is_outage = matches!(self.error, Some(SubscribeError::Unavailable(_)));
        if self.is_active && (self.error.is_none() || is_outage && !self.is_starting) {
            self.read_unattended();
        }
        if before != state(self) || self.has_news() || !self.is_active {
            return self.waker.take().map_or(Next::Sleep(Self::ABSENCE), Next::Wake);
        }
        if self.waker.is_none() && self.connection.follower.node().is_some() {
            return Next::Sleep(Self::ABSENCE);
        }
        let patience = self.connection.patience(SystemClock.now());
        Next::Watch(self.connection.descriptor(), patience.min(Self::ABSENCE))
    }
}
