//! Delivers a stream to one caller, from a subscription of its own or from a shared one.
//!
//! Each caller first logs in by itself, so the cluster checks its credential and its position.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Bytes;
use quorate_subscription::position::StreamPosition;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{sleep, timeout};

use super::Cursor;
use super::event::{Event, Renderer};
use super::shared::Reader;
use super::subscription::Subscription;
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::problem::{Kind, Problem};

/// Part of a response's body, or the problem that ends it.
pub(super) type Chunk = Result<Bytes, Problem>;

pub(super) struct Follower<'a> {
    pub(super) gateway: &'a Arc<Gateway>,
    pub(super) identity: &'a Identity,
    pub(super) output: &'a mpsc::Sender<Chunk>,
    /// After everything that was put into `output`.
    pub(super) cursor: Cursor,
    pub(super) has_started: bool,
}

impl Follower<'_> {
    pub(super) async fn run(mut self) -> Result<Infallible, Problem> {
        loop {
            let mut reader = self.reach_ring().await?;
            // A private ring is filled under its readers' own credential, so a revocation closes it.
            let is_private = self.cursor.stream().is_private();
            let _counted = (!is_private).then(|| self.identity.shared_readers.count());
            while let Some(events) = reader.next_events().await {
                if is_private {
                    self.check_credential()?;
                }
                self.send(&events).await;
            }
        }
    }

    /// A private stream is shared only among the callers of its owner.
    fn may_share(&self) -> bool {
        let stream = self.cursor.stream();
        !stream.is_private() || stream.owner().is_some_and(|it| Some(it) == self.identity.name)
    }

    fn join(&self, position: &StreamPosition) -> Option<Reader> {
        self.may_share().then(|| self.gateway.shared_streams.join(position))?
    }

    /// For a stream that it may not share, it returns only with a problem.
    async fn reach_ring(&mut self) -> Result<Reader, Problem> {
        let limit = match self.identity.subscriptions.try_take() {
            Ok(quota) => return self.read_alone(quota).await,
            Err(limit) => limit,
        };
        // Callers that are far behind must not keep out those that only need a login.
        let position = self.log_in_briefly().await?;
        let reader = self.join(&position);
        self.start(position).await;
        if let Some(reader) = reader {
            return Ok(reader);
        }
        // When many callers reconnect at once, each needs a subscription for only a few messages.
        match timeout(self.gateway.options.timeout, self.identity.subscriptions.take()).await {
            Ok(quota) => self.read_alone(quota).await,
            Err(_) => self.join(&position).ok_or(limit),
        }
    }

    /// During an outage, it lets others try after each timeout.
    async fn log_in_briefly(&self) -> Result<StreamPosition, Problem> {
        loop {
            // Each refused login takes the whole timeout, so a long queue must not try one by one.
            let overdue = async {
                sleep(self.gateway.options.timeout).await;
                self.identity.login_refused.notified().await;
            };
            let _turn = tokio::select! {
                turn = self.identity.logins.take() => turn,
                () = overdue => {
                    return Err(Kind::Unavailable.because("the nodes refuse the identity's earlier streams"));
                }
            };
            let login = self.subscribe()?.log_in().await;
            if login.as_ref().is_err_and(|problem| problem.kind == Kind::Unavailable) {
                self.identity.login_refused.notify_waiters();
            }
            if let Some(position) = login? {
                return Ok(position);
            }
        }
    }

    async fn read_alone(&mut self, quota: OwnedSemaphorePermit) -> Result<Reader, Problem> {
        let mut subscription = self.subscribe()?;
        let mut position = loop {
            if let Some(position) = subscription.log_in().await? {
                break position;
            }
        };
        self.start(position).await;
        let shared = &self.gateway.shared_streams;
        let mut renderer = Renderer::default();
        loop {
            if self.may_share() {
                if subscription.is_caught_up()
                    && let Some((reader, writer)) = shared.create(&position)
                {
                    tokio::spawn(writer.run(Arc::clone(self.gateway), subscription, quota));
                    return Ok(reader);
                }
                if let Some(reader) = shared.join(&position) {
                    return Ok(reader);
                }
            }
            let batch = subscription.next_batch().await?;
            position = batch.last().map_or(position, |last| last.position);
            let events = renderer.render(self.gateway, &batch).await;
            self.check_credential()?;
            self.send(&events).await;
        }
    }

    fn subscribe(&self) -> Result<Subscription, Problem> {
        self.check_credential()?;
        Subscription::open(self.gateway, self.identity, &self.cursor)
    }

    /// A subscriber logs in with whatever its credential file holds by then.
    fn check_credential(&self) -> Result<(), Problem> {
        self.gateway.directory.recheck(self.identity);
        if self.identity.is_withdrawn() { Err(withdrawn()) } else { Ok(()) }
    }

    /// Sends the start event, once. A caller's own position is kept, because its fingerprint lets the
    /// cluster check what the caller has read.
    async fn start(&mut self, fixed: StreamPosition) {
        if !std::mem::replace(&mut self.has_started, true) {
            let position = if let Cursor::After(own) = self.cursor { own } else { fixed };
            self.send(&[Event::start(position)]).await;
        }
    }

    async fn send(&mut self, events: &[Event]) {
        let (text, last) = match events {
            [] => return,
            [only] => (only.text.clone(), only),
            [.., last] => {
                (events.iter().map(|it| &*it.text).collect::<Vec<_>>().concat().into(), last)
            }
        };
        self.cursor = Cursor::After(last.position);
        // If the caller has gone, this task is about to be cancelled.
        let _ = self.output.send(Ok(text)).await;
    }
}

pub(super) fn withdrawn() -> Problem {
    Kind::Revoked.because("the credential was revoked or replaced, or its file was removed")
}
