//! The polled and blocking subscriber.

use core::fmt;
use core::task::{Context, Poll};
use std::io;
use std::time::Duration;

use super::async_subscriber::AsyncSubscriber;
use super::connection::{Connection, invalid};
use super::feed::{Batch, Feed, Received};
use super::log_source;
use crate::client::background::Background;
use crate::client::file::ClientConfig;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Generation, Nanos, NodeId, Sequence, Timestamp};
use quorate_journal::segment::reader::Found;
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::{Claim, Start};
use quorate_subscription::position::StreamPosition;

/// One message of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Message<'a> {
    /// The stream on which it was published.
    pub stream: StreamName,
    /// The number in the stream, from 1 without gaps.
    pub number: u64,
    /// The streams' generation when the message was read. It changes whenever numbers may be reused.
    pub generation: Generation,
    /// What the service published.
    pub bytes: &'a [u8],
    /// What to save, and to pass to [`Subscriber::resume`], to continue after this message.
    pub position: StreamPosition,
    /// The log entry that published the message. It orders the messages of different streams.
    /// `None` if the message was published below feature level 4.
    pub sequence: Option<Sequence>,
    /// The cluster time of that entry.
    pub time: Option<Timestamp>,
    /// For a subscriber of [`StreamName::ALL`], whether this is the last message that it gets of that
    /// entry. If not, the next one has already arrived. Always false for other subscribers.
    pub ends_entry: bool,
}

impl<'a> Message<'a> {
    #[inline]
    fn new(received: &Received, bytes: &'a [u8]) -> Self {
        let &Received { position, stream, number, ends_entry, .. } = received;
        let StreamPosition { generation, fingerprint, .. } = position;
        let stamp = if stream == StreamName::LOG {
            log_source::entry(bytes).as_ref().map(log_source::stamp)
        } else {
            fingerprint.stamp.is_known().then_some(fingerprint.stamp)
        };
        let (sequence, time) = stamp.map(|stamp| (stamp.sequence, stamp.time)).unzip();
        Self { stream, number, generation, bytes, position, sequence, time, ends_entry }
    }

    /// Decodes a message of [`StreamName::LOG`]. Returns `None` if it is too short to be one.
    ///
    /// A command that the node stores in a run has the checksum of the whole run, and neither its
    /// length nor its span leads to the next entry's position. Use sequence numbers to detect gaps.
    #[must_use]
    pub fn log_entry(&self) -> Option<Found<'a>> {
        log_source::entry(self.bytes)
    }
}

/// Reads one output stream in order, without gaps or repeats.
///
/// With [`StreamName::ALL`], it reads every stream that its credential permits, in the order of the
/// log. Its start, its positions and its errors then use [overall numbers](StreamPosition::number).
///
/// When its node fails, lacks the requested history or is not current, the subscriber continues at
/// another node. [`poll`](Self::poll) and [`recv`](Self::recv) do the work on the caller's thread.
/// When the program has called neither for 100 ms, a background thread keeps the connection up.
///
/// ```no_run
/// use quorate::client::ClientConfig;
/// use quorate::subscribe::{Start, StreamName, Subscriber};
/// use std::time::Duration;
///
/// let config = ClientConfig::load("client.toml")?;
/// let mut trades = Subscriber::new(&config, StreamName::public("trades"), Start::At(1))?;
/// while let Some(message) = trades.recv(Duration::from_secs(60))? {
///     println!("{}: {} bytes", message.number, message.bytes.len());
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Subscriber {
    feed: Background<Feed>,
    /// Messages that were taken from the feed, and how many of them were returned.
    batch: Batch,
    delivered: usize,
    starts_at_login: bool,
}

impl Subscriber {
    /// Creates a subscriber. It logs in with the credential of `config`, or else with its key.
    ///
    /// For [`Start::New`] it waits until a node has fixed the start, so that every message published
    /// afterwards arrives. If that fails, the first read returns the error. For other starts it
    /// connects at the first read.
    ///
    /// # Errors
    /// [`SubscribeError::Invalid`] if `config` has no output address, or one of its files is unusable.
    pub fn new(
        config: &ClientConfig,
        stream: StreamName,
        start: Start,
    ) -> Result<Self, SubscribeError> {
        let mut subscriber = Self::begin(config, stream, start)?;
        subscriber.wait_for_start(Duration::MAX);
        Ok(subscriber)
    }

    /// As [`new`](Self::new), but never blocks. Call [`wait_for_start`](Self::wait_for_start) or
    /// [`AsyncSubscriber::started`] next.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn begin(
        config: &ClientConfig,
        stream: StreamName,
        start: Start,
    ) -> Result<Self, SubscribeError> {
        let starts_at_login = matches!(start, Start::New | Start::At(0));
        let feed = Feed::new(Connection::new(config, stream, start)?, starts_at_login);
        let feed = Background::start("quorate-subscriber", feed).map_err(invalid)?;
        Ok(Self { feed, batch: Batch::new(), delivered: 0, starts_at_login })
    }

    /// Waits up to `timeout`. Returns true once the start is fixed, or the attempt has failed with an
    /// error that the first read will return.
    pub fn wait_for_start(&mut self, timeout: Duration) -> bool {
        self.feed.lock_to_poll().wait(timeout, Feed::has_started)
    }

    /// Creates a subscriber that continues after a saved [`Message::position`]. If the cluster has
    /// lost any message up to there, reading fails with [`SubscribeError::Cut`].
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn resume(config: &ClientConfig, after: &StreamPosition) -> Result<Self, SubscribeError> {
        let subscriber = Self::begin(config, after.stream, Start::Oldest)?;
        subscriber.feed.lock().connection.follower.resume(after);
        Ok(subscriber)
    }

    /// States in which generation the messages before the start were read, for a program that has
    /// no position to [`resume`](Self::resume) from. Without either, starting after any point where
    /// numbers may have been reused fails with [`SubscribeError::Cut`].
    #[must_use]
    pub fn in_generation(self, generation: Generation) -> Self {
        self.claiming(Claim::Generation(generation))
    }

    /// Takes the start as a number of the current history, for a program that has read nothing before.
    #[must_use]
    pub fn in_current_generation(self) -> Self {
        self.claiming(Claim::Current)
    }

    fn claiming(self, claim: Claim) -> Self {
        if !self.starts_at_login {
            self.feed.lock().connection.follower.set_claim(claim);
        }
        self
    }

    /// Tries this node first, if it has an output address. The default is the first in the configuration.
    #[must_use]
    pub fn prefer(self, node: NodeId) -> Self {
        let mut feed = self.feed.lock();
        if feed.connection.follower.node() != Some(node) {
            feed.connection.disconnect();
            feed.connection.follower.prefer(node);
        }
        drop(feed);
        self
    }

    /// Converts the subscriber for use with any async runtime.
    ///
    /// # Errors
    /// None. The result type is that of earlier releases.
    pub fn into_async(self) -> io::Result<AsyncSubscriber> {
        Ok(AsyncSubscriber(self))
    }

    /// The node that currently serves the subscription.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        self.feed.lock().connection.follower.node()
    }

    /// The number of the next message and the current generation, while a node serves the
    /// subscription. They are known before the first message arrives, also for [`Start::New`].
    #[must_use]
    pub fn position(&self) -> Option<(u64, Generation)> {
        let feed = self.feed.lock();
        feed.connection.follower.node().and(self.upcoming(&feed))
    }

    /// The position after everything that has been returned. `None` while a message is waiting to be
    /// read, and before the first login.
    ///
    /// For [`StreamName::ALL`] it also passes the messages that the subscriber may not read. Save it
    /// whenever a read returns nothing, so that retention does not overtake a quiet subscriber.
    #[must_use]
    pub fn progress(&self) -> Option<StreamPosition> {
        let feed = self.feed.lock();
        let follower = &feed.connection.follower;
        let is_idle = self.delivered == self.batch.messages.len() && feed.batch.messages.is_empty();
        let has_start = follower.next_number() > 0 && follower.generation().is_some();
        (is_idle && has_start).then(|| follower.position())
    }

    /// Reports that the program has stored the messages through `number` for good. For
    /// [`StreamName::ALL`], that is an [overall number](StreamPosition::number).
    ///
    /// From the first call on, a node measures this subscriber's margin from that number, and no longer
    /// from what the library has received. Call it before the first read, and after each commit.
    pub fn commit(&mut self, number: u64) {
        self.feed.lock().connection.follower.commit(number);
    }

    /// Whether every message that existed at the first login to a current node has been returned.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        let feed = self.feed.lock();
        let last = feed.connection.follower.last_at_login();
        self.upcoming(&feed).zip(last).is_some_and(|((next, _), last)| next > last)
    }

    /// Whether the stream had no message at the first login to a current node, once that is known.
    #[cfg(feature = "main")]
    #[doc(hidden)]
    #[must_use]
    pub fn was_empty(&self) -> Option<bool> {
        self.feed.lock().connection.follower.last_at_login().map(|last| last == 0)
    }

    /// The number and generation of the next message to be returned.
    fn upcoming(&self, feed: &Feed) -> Option<(u64, Generation)> {
        let follower = &feed.connection.follower;
        match self.batch.messages.get(self.delivered).or(feed.batch.messages.first()) {
            Some(Received { position, .. }) => Some((position.number, position.generation)),
            None => Some((follower.next_number(), follower.generation()?)),
        }
    }

    /// Returns the next message if it has arrived. Never blocks.
    ///
    /// # Errors
    /// See [`SubscribeError`]. No message is skipped, and the next call tries again.
    #[inline]
    pub fn poll(&mut self) -> Result<Option<Message<'_>>, SubscribeError> {
        self.recv(Duration::ZERO)
    }

    /// Waits for the next message. Returns `None` after `timeout`.
    ///
    /// # Errors
    /// As for [`poll`](Self::poll).
    #[inline]
    pub fn recv(&mut self, timeout: Duration) -> Result<Option<Message<'_>>, SubscribeError> {
        Ok(self.refill(timeout)?.then(|| self.deliver()))
    }

    /// For an event loop: is ready when [`wait_for_start`](Self::wait_for_start) would return true.
    pub fn poll_start(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_until(context, Feed::has_started)
    }

    /// For an event loop: is ready when [`poll`](Self::poll) has a message or an error to return.
    pub fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.delivered < self.batch.messages.len() {
            return Poll::Ready(());
        }
        self.poll_until(context, Feed::has_news)
    }

    fn poll_until(&self, context: &Context<'_>, is_done: fn(&Feed) -> bool) -> Poll<()> {
        let mut feed = self.feed.lock();
        if is_done(&feed) {
            return Poll::Ready(());
        }
        (feed.is_active, feed.waker) = (true, Some(context.waker().clone()));
        drop(feed);
        self.feed.hand_over();
        Poll::Pending
    }

    /// Returns whether there is a message to deliver.
    #[inline]
    pub(super) fn refill(&mut self, timeout: Duration) -> Result<bool, SubscribeError> {
        if self.delivered == self.batch.messages.len() {
            let mut feed = self.feed.lock_to_poll();
            feed.wait(timeout, Feed::has_news);
            self.delivered = 0;
            feed.take(&mut self.batch)?;
        }
        Ok(self.delivered < self.batch.messages.len())
    }

    #[inline]
    pub(super) fn deliver(&mut self) -> Message<'_> {
        let received = &self.batch.messages[self.delivered];
        self.delivered += 1;
        Message::new(received, &self.batch.bytes[received.bytes.clone()])
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let mut feed = self.feed.lock();
        (feed.is_active, feed.waker) = (false, None);
        if feed.connection.follower.node().is_some() {
            feed.connection.follower.report_progress();
            // If this fails, the node only sees a smaller margin. The time 0 adds no heartbeat.
            let _ = feed.connection.send(Nanos(0));
        }
        feed.connection.disconnect();
    }
}

impl fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Subscriber");
        fields.field("node", &self.node()).field("next", &self.position());
        fields.finish_non_exhaustive()
    }
}
