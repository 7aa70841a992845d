//! One subscription to the cluster, which waits out outages.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_base::frame::lineage::Fingerprint;
use quorate_base::types::{Sequence, Timestamp};
use quorate_sdk::subscription::subscriber::Subscriber;
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::Start;
use quorate_subscription::position::StreamPosition;
use tokio::time::{Instant, timeout};

use super::Cursor;
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::metrics::Counted;
use crate::problem::{Kind, Problem};

/// A batch ends with the message that reaches either limit.
const BATCH_BYTES: usize = 16 << 10;
const BATCH_MESSAGES: usize = 128;
/// How long a login may still take once a node has answered, because an outage may just have ended.
const LAST_CHANCE: Duration = Duration::from_secs(1);

pub(super) struct Received {
    pub(super) position: StreamPosition,
    pub(super) stamp: Option<(Sequence, Timestamp)>,
    pub(super) bytes: Vec<u8>,
}

pub(super) struct Subscription {
    gateway: Arc<Gateway>,
    subscriber: Subscriber,
    /// What it means if the cluster denies access.
    denial: Kind,
    batch: Vec<Received>,
    /// It follows `batch`.
    problem: Option<Problem>,
    _counted: Counted,
}

impl Subscription {
    pub(super) fn open(
        gateway: &Arc<Gateway>,
        identity: &Identity,
        cursor: &Cursor,
    ) -> Result<Self, Problem> {
        let config = &identity.config;
        let subscriber = match cursor {
            Cursor::After(position) => Subscriber::resume(config, position),
            Cursor::Number(stream, number) => {
                Subscriber::begin(config, *stream, Start::At(*number))
            }
            Cursor::Unfixed(stream, start) => {
                Subscriber::begin(config, *stream, *start).map(Subscriber::in_current_generation)
            }
        };
        // Every valid credential may read the public streams and its own.
        let denial = match (identity.name, cursor.stream().owner()) {
            (None, _) => Kind::Forbidden,
            (Some(name), Some(owner)) if name != owner => Kind::Forbidden,
            (Some(_), _) => Kind::Revoked,
        };
        Ok(Self {
            gateway: Arc::clone(gateway),
            subscriber: subscriber.map_err(|error| Kind::Unavailable.because(error))?,
            denial,
            batch: Vec::new(),
            problem: None,
            _counted: gateway.metrics.subscriptions.count(),
        })
    }

    /// Waits until a node has accepted the credential and the start. Returns the position before the
    /// first message, or `None` after the timeout if the cluster is down.
    pub(super) async fn log_in(&mut self) -> Result<Option<StreamPosition>, Problem> {
        let refusals = match self.await_login().await? {
            Ok(position) => return Ok(Some(position)),
            Err(refusals) => refusals,
        };
        // The subscriber has one error for nodes that are down and for nodes that have no room.
        let deadline = Instant::now() + self.gateway.options.timeout;
        if self.gateway.schemas.refresh(deadline).await.is_err() {
            return Ok(None);
        }
        let login = timeout(LAST_CHANCE, self.await_login()).await.ok().transpose()?;
        login.and_then(Result::ok).map(Some).ok_or_else(|| Kind::Unavailable.because(refusals))
    }

    /// The inner error is [`SubscribeError::Unavailable`]. Cancelling it loses no message.
    async fn await_login(&mut self) -> Result<Result<StreamPosition, SubscribeError>, Problem> {
        loop {
            // The subscriber also wakes this task after a login.
            poll_fn(|context| match self.subscriber.poll_ready(context) {
                Poll::Pending if self.subscriber.node().is_none() => Poll::Pending,
                _ => Poll::Ready(()),
            })
            .await;
            if let Some(position) = self.subscriber.node().and(self.subscriber.progress()) {
                return Ok(Ok(position));
            }
            let refusals = self.read();
            if let Some(first) = self.batch.first() {
                // The first message's fingerprint would claim that the caller has read it.
                let number = first.position.number - 1;
                let fingerprint = Fingerprint::default();
                return Ok(Ok(StreamPosition { number, fingerprint, ..first.position }));
            }
            self.problem.take().map_or(Ok(()), Err)?;
            if let Some(refusals) = refusals {
                return Ok(Err(refusals));
            }
            tokio::task::yield_now().await;
        }
    }

    /// Waits for at least one message. Cancelling it loses none.
    pub(super) async fn next_batch(&mut self) -> Result<Vec<Received>, Problem> {
        // A subscriber that always has messages would otherwise keep its thread.
        tokio::task::yield_now().await;
        while self.batch.is_empty() {
            self.problem.take().map_or(Ok(()), Err)?;
            poll_fn(|context| self.subscriber.poll_ready(context)).await;
            self.read();
        }
        Ok(std::mem::take(&mut self.batch))
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.subscriber.is_caught_up()
    }

    /// Takes what has arrived. Returns the error if no node has served the subscription for the timeout.
    fn read(&mut self) -> Option<SubscribeError> {
        let mut bytes = 0;
        while bytes < BATCH_BYTES && self.batch.len() < BATCH_MESSAGES {
            match self.subscriber.poll() {
                Ok(Some(message)) => {
                    bytes += message.bytes.len();
                    let stamp = message.sequence.zip(message.time);
                    let bytes = message.bytes.to_vec();
                    self.batch.push(Received { position: message.position, stamp, bytes });
                }
                Ok(None) => break,
                Err(error @ SubscribeError::Unavailable(_)) => {
                    self.gateway.warn_of_unserved_stream(&error);
                    return Some(error);
                }
                Err(error) => {
                    self.problem = Some(self.problem_of(&error));
                    break;
                }
            }
        }
        None
    }

    fn problem_of(&self, error: &SubscribeError) -> Problem {
        match error {
            SubscribeError::Cut { last, .. } => {
                Kind::Cut.because(error).with("last", last.to_string())
            }
            SubscribeError::TooOld { oldest, .. } => {
                Kind::TooOld.because(error).with("oldest", oldest.to_string())
            }
            SubscribeError::Denied(_) => self.denial.because(error),
            _ => Kind::Unavailable.because(error),
        }
    }
}
