//! Delivers a stream to one caller, from a subscription of its own or from a shared one.
//!
//! Each caller first logs in by itself, so the cluster checks its credential and its position.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate_sdk::config::nearest;
use quorate_subscription::history::Start;
use quorate_subscription::position::StreamPosition;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::Cursor;
use super::event::{Event, Renderer};
use super::shared::Reader;
use super::subscription::Subscription;
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::problem::{Kind, Problem};

/// A start that no node has accepted after this long may be beyond the stream's end.
const END_CHECK_DELAY: Duration = Duration::from_secs(1);

/// Some events as one, or the problem that ends the stream.
pub(super) type Chunk = Result<Event, Problem>;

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
                self.send(&events).await;
            }
        }
    }

    /// For a stream that it may not share, it returns only with a problem.
    async fn reach_ring(&mut self) -> Result<Reader, Problem> {
        let mut awaited = None;
        loop {
            let (subscription, position) = self.log_in().await?;
            self.start(&subscription, position).await?;
            let subscription = match self.share(subscription, &position) {
                Ok(reader) => return Ok(reader),
                Err(subscription) => subscription,
            };
            let limit = match awaited.take().map_or_else(|| self.identity.histories.try_take(), Ok)
            {
                Ok(_quota) => return self.read_alone(subscription).await,
                Err(limit) => limit,
            };
            drop(subscription);
            // When many callers reconnect at once, each needs a subscription for only a few messages.
            let quota = timeout(self.gateway.options.timeout, self.identity.histories.take()).await;
            awaited = Some(quota.map_err(|_| limit)?);
        }
    }

    async fn log_in(&self) -> Result<(Box<Subscription>, StreamPosition), Problem> {
        let turn = timeout(self.gateway.options.timeout, self.identity.logins.take()).await;
        let _turn = turn.map_err(|_| {
            Kind::Unavailable.because("no node has accepted the identity's earlier streams")
        })?;
        let mut subscription =
            Box::new(Subscription::open(self.gateway, self.identity, self.cursor)?);
        let position = tokio::select! {
            position = subscription.log_in() => position?,
            Err(problem) = self.check_end() => return Err(problem),
        };
        Ok((subscription, position))
    }

    /// A node cannot tell a start beyond the end from its own lag, and refuses both alike.
    async fn check_end(&self) -> Result<(), Problem> {
        let (Cursor::Number(stream, number) | Cursor::Unfixed(stream, Start::At(number))) =
            self.cursor
        else {
            return pending().await;
        };
        sleep(END_CHECK_DELAY).await;
        let end = Cursor::Unfixed(stream, Start::New);
        let mut subscription = Subscription::open(self.gateway, self.identity, end)?;
        subscription.log_in().await?;
        match subscription.last_at_login() {
            Some(last) if number - 1 > last => Err(Kind::Invalid.because(format!(
                "start: the stream's next message is number {}, so it cannot start at {number}",
                last + 1
            ))),
            _ => Ok(()),
        }
    }

    /// Joins the stream's ring, or hands the subscription to a new one. Otherwise it returns the subscription.
    fn share(
        &self,
        subscription: Box<Subscription>,
        position: &StreamPosition,
    ) -> Result<Reader, Box<Subscription>> {
        let stream = position.stream;
        // A private stream is shared only among the callers of its owner.
        if stream.is_private() && stream.owner().is_none_or(|it| Some(it) != self.identity.name) {
            return Err(subscription);
        }
        let shared = &self.gateway.shared_streams;
        let quota = (!stream.is_private()).then(|| self.identity.rings.try_take()).transpose();
        if let Ok(quota) = quota
            && subscription.last_at_login().is_some_and(|last| position.number >= last)
            && let Some((reader, writer)) = shared.create(position)
        {
            tokio::spawn(writer.run(Arc::clone(self.gateway), subscription, quota));
            return Ok(reader);
        }
        shared.join(position).ok_or(subscription)
    }

    async fn read_alone(&mut self, mut subscription: Box<Subscription>) -> Result<Reader, Problem> {
        let mut renderer = Renderer::default();
        loop {
            let batch = subscription.next_batch().await?;
            let events = renderer.render(self.gateway, &batch).await;
            self.send(&events).await;
            if let Some(last) = batch.last() {
                subscription = match self.share(subscription, &last.position) {
                    Ok(reader) => return Ok(reader),
                    Err(subscription) => subscription,
                };
            }
        }
    }

    /// Sends the start event, once. A caller's own position is kept, because its fingerprint lets the
    /// cluster check what the caller has read.
    async fn start(
        &mut self,
        subscription: &Subscription,
        fixed: StreamPosition,
    ) -> Result<(), Problem> {
        if !std::mem::replace(&mut self.has_started, true) {
            if subscription.last_at_login() == Some(0) {
                self.check_name()?;
            }
            let position = if let Cursor::After(own) = self.cursor { own } else { fixed };
            self.send(&[Event::start(position)]).await;
        }
        Ok(())
    }

    /// For an empty stream. A service may publish on streams that it does not declare, so only a likely typo is refused.
    fn check_name(&self) -> Result<(), Problem> {
        let stream = self.cursor.stream();
        let recorded = self.gateway.schemas.current();
        let Some(schema) = recorded.as_ref().and_then(|it| it.schema.as_ref()) else {
            return Ok(());
        };
        let declared = schema.streams.keys().map(String::as_str);
        match nearest(stream.as_str(), declared) {
            Some(meant) if !stream.is_private() && schema.stream(stream.as_str()).is_none() => {
                Err(Kind::NoStream.because(format!(
                    "the service neither declares nor has published on {stream}; did you mean {meant}?"
                )))
            }
            _ => Ok(()),
        }
    }

    async fn send(&mut self, events: &[Event]) {
        let Some(last) = events.last() else { return };
        let text = match events {
            [only] => only.text.clone(),
            _ => events.iter().map(|it| &*it.text).collect::<Vec<_>>().concat().into(),
        };
        self.cursor = Cursor::After(last.position);
        // If the caller has gone, this task is about to be cancelled.
        let _ = self.output.send(Ok(Event { position: last.position, text })).await;
    }
}
