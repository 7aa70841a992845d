//! One subscription to the cluster, as a task reads it.

use std::sync::Arc;

use quorate_subscription::client::SubscribeError;
use quorate_subscription::position::StreamPosition;

use super::Cursor;
use super::taps::{Received, Update, Updates};
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::metrics::Counted;
use crate::problem::{Kind, Problem};

pub(super) struct Subscription {
    gateway: Arc<Gateway>,
    updates: Updates,
    /// What it means if the cluster denies access.
    denial: Kind,
    /// The parts of the last update that are not taken yet.
    update: Update,
    _counted: Counted,
}

impl Subscription {
    pub(super) fn open(
        gateway: &Arc<Gateway>,
        identity: &Identity,
        cursor: Cursor,
    ) -> Result<Self, Problem> {
        let taps = gateway.taps.as_ref().ok_or_else(|| {
            let detail =
                "the gateway's client file has no `outputs`; set output.listen on the nodes";
            Kind::Unsupported.because(detail)
        })?;
        // Every valid credential may read the public streams and its own.
        let denial = match (identity.name, cursor.stream().owner()) {
            (None, _) => Kind::Forbidden,
            (Some(name), Some(owner)) if name != owner => Kind::Forbidden,
            (Some(_), _) => Kind::Revoked,
        };
        Ok(Self {
            gateway: Arc::clone(gateway),
            updates: taps.open(identity.credential.clone(), cursor),
            denial,
            update: Update::default(),
            _counted: gateway.metrics.subscriptions.count(),
        })
    }

    /// Waits until a node has accepted the credential and the start. Returns the position before the first message.
    pub(super) async fn log_in(&mut self) -> Result<StreamPosition, Problem> {
        loop {
            if let Some(position) = self.update.start.take() {
                return Ok(position);
            }
            self.await_update().await?;
        }
    }

    /// Waits for at least one message. Cancelling it loses none.
    pub(super) async fn next_batch(&mut self) -> Result<Vec<Received>, Problem> {
        while self.update.batch.is_empty() {
            self.await_update().await?;
        }
        Ok(std::mem::take(&mut self.update.batch))
    }

    /// The stream's newest message when a current node first served the subscription.
    pub(super) fn last_at_login(&self) -> Option<u64> {
        self.update.last_at_login
    }

    async fn await_update(&mut self) -> Result<(), Problem> {
        if let Some(error) = &self.update.error {
            return Err(self.problem_of(error));
        }
        let update = self.updates.next().await;
        self.update =
            update.ok_or_else(|| Kind::Unavailable.because("the subscription has ended"))?;
        Ok(())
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
            _ => {
                self.gateway.warn_of_unserved_stream(error);
                Kind::Unavailable.because(error)
            }
        }
    }
}
