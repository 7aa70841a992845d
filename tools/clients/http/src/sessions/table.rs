//! The sessions of one identity that this gateway has served lately. One request at a time has each.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_sdk::client::shared::Client;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout_at};

use super::SessionId;
use crate::lock;
use crate::problem::{Kind, Problem};

/// A client that had the session when its last request ended. Another gateway may have it by now.
pub(super) struct Held {
    pub(super) client: Client,
    /// The caller's number for the next command.
    pub(super) next: u64,
}

pub(super) struct Slot {
    /// A request takes it out while it waits, so a cancelled request leaves nothing stale behind.
    pub(super) held: Option<Held>,
    /// The cluster has the session, which therefore counts towards the limit even if it is not held.
    pub(super) exists: bool,
    /// The cluster's id of the session at the last takeover. A name gets a new one after each expiry.
    pub(super) incarnation: u64,
    used_at: Instant,
}

type Shared = Arc<tokio::sync::Mutex<Slot>>;

pub struct SessionTable {
    slots: Mutex<HashMap<SessionId, Shared>>,
    limit: usize,
}

impl SessionTable {
    pub fn new(limit: usize) -> Self {
        Self { slots: Mutex::default(), limit }
    }

    pub fn count(&self) -> usize {
        lock(&self.slots).len()
    }

    /// Waits for the earlier requests of the session.
    pub(super) async fn lease(
        &self,
        id: SessionId,
        deadline: Instant,
    ) -> Result<Lease<'_>, Problem> {
        self.lease_within(self.limit, id, deadline).await
    }

    /// As [`lease`](Self::lease), but also at the limit, because ending a session is the way to get below it.
    pub(super) async fn lease_to_end(
        &self,
        id: SessionId,
        deadline: Instant,
    ) -> Result<Lease<'_>, Problem> {
        self.lease_within(usize::MAX, id, deadline).await
    }

    async fn lease_within(
        &self,
        limit: usize,
        id: SessionId,
        deadline: Instant,
    ) -> Result<Lease<'_>, Problem> {
        let slot =
            timeout_at(deadline, self.slot(id, limit)?.lock_owned()).await.map_err(|_| {
                Kind::Unavailable.because("an earlier request of this session is still in progress")
            })?;
        Ok(Lease { table: self, id, slot })
    }

    fn slot(&self, id: SessionId, limit: usize) -> Result<Shared, Problem> {
        let mut slots = lock(&self.slots);
        if slots.len() >= limit && !slots.contains_key(&id) {
            return Err(Kind::Limit.because(format!(
                "this identity has reached its limit of {limit} sessions (--sessions-max); a \
                 place is freed when a session is deleted, or has had no request for --session-idle"
            )));
        }
        let empty = || {
            Shared::new(
                Slot { held: None, exists: false, incarnation: 0, used_at: Instant::now() }.into(),
            )
        };
        Ok(Arc::clone(slots.entry(id).or_insert_with(empty)))
    }

    /// Stops keeping idle sessions alive. They stay open in the cluster until their timeout.
    pub fn release_idle(&self, idle: Duration) {
        lock(&self.slots).retain(|_, slot| {
            Arc::strong_count(slot) > 1
                || slot.try_lock().is_ok_and(|slot| slot.exists && slot.used_at.elapsed() < idle)
        });
    }
}

pub(super) struct Lease<'a> {
    table: &'a SessionTable,
    pub(super) id: SessionId,
    pub(super) slot: OwnedMutexGuard<Slot>,
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        self.slot.used_at = Instant::now();
        if !self.slot.exists {
            let mut slots = lock(&self.table.slots);
            // Any reference besides the table's and this one is a request that waits.
            if Arc::strong_count(OwnedMutexGuard::mutex(&self.slot)) == 2 {
                slots.remove(&self.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn refusal(table: &SessionTable, id: u8) -> Option<Kind> {
        table.lease(SessionId([id; 16]), Instant::now()).await.err().map(|problem| problem.kind)
    }

    #[tokio::test]
    async fn only_sessions_that_exist_use_up_the_limit() {
        let table = SessionTable::new(1);
        assert_eq!(refusal(&table, 1).await, None);
        let mut lease = table.lease(SessionId([2; 16]), Instant::now()).await.unwrap();
        lease.slot.exists = true;
        drop(lease);
        assert_eq!(refusal(&table, 1).await, Some(Kind::Limit));
        assert_eq!(refusal(&table, 2).await, None);
        assert!(table.lease_to_end(SessionId([1; 16]), Instant::now()).await.is_ok());

        table.release_idle(Duration::from_secs(3600));
        assert_eq!(table.count(), 1);
        table.release_idle(Duration::ZERO);
        assert_eq!(table.count(), 0);
    }

    #[tokio::test]
    async fn session_has_one_request_at_a_time_and_is_not_released_under_it() {
        let table = SessionTable::new(2);
        let _first = table.lease(SessionId([1; 16]), Instant::now()).await.unwrap();
        table.release_idle(Duration::ZERO);
        assert_eq!(refusal(&table, 1).await, Some(Kind::Unavailable));
        assert_eq!(refusal(&table, 2).await, None);
    }
}
