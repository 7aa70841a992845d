//! The limit on open connections. Idle ones make room, so they cannot lock callers out.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::lock;

/// A connection is idle while the gateway waits for its caller, also in the middle of a request.
struct Load {
    /// The requests whose responses are unfinished.
    responses: usize,
    /// The requests whose bodies have yet to be read.
    bodies: usize,
    changed_at: Instant,
}

impl Load {
    fn idle_since(&self) -> Option<Instant> {
        (self.responses <= self.bodies).then_some(self.changed_at)
    }
}

struct Activity {
    load: Mutex<Load>,
    shed: Notify,
}

impl Activity {
    fn change(&self, change: impl FnOnce(&mut Load)) {
        let mut load = lock(&self.load);
        change(&mut load);
        load.changed_at = Instant::now();
    }
}

#[derive(Default)]
pub(super) struct Connections {
    open: Arc<Mutex<HashMap<u64, Arc<Activity>>>>,
    next_id: u64,
}

impl Connections {
    pub(super) fn count(&self) -> usize {
        lock(&self.open).len()
    }

    pub(super) fn add(&mut self) -> Connection {
        let load = Mutex::new(Load { responses: 0, bodies: 0, changed_at: Instant::now() });
        let activity = Arc::new(Activity { load, shed: Notify::new() });
        self.next_id += 1;
        lock(&self.open).insert(self.next_id, Arc::clone(&activity));
        Connection { open: Arc::clone(&self.open), id: self.next_id, activity }
    }

    /// Closes the connection that has been idle the longest. Returns false if none is idle.
    pub(super) fn shed(&self) -> bool {
        let mut open = lock(&self.open);
        let idle = open.iter().filter_map(|(id, it)| Some((lock(&it.load).idle_since()?, *id)));
        let longest = idle.min().and_then(|(_, id)| open.remove(&id));
        longest.inspect(|activity| activity.shed.notify_one()).is_some()
    }
}

pub(super) struct Connection {
    open: Arc<Mutex<HashMap<u64, Arc<Activity>>>>,
    id: u64,
    activity: Arc<Activity>,
}

impl Connection {
    /// Returns what the request's body and the response's body must own.
    pub(super) fn begin_request(&self) -> [Unfinished; 2] {
        self.activity.change(|load| {
            load.bodies += 1;
            load.responses += 1;
        });
        let ends: [fn(&mut Load); 2] = [|load| load.bodies -= 1, |load| load.responses -= 1];
        ends.map(|end| Unfinished { activity: Arc::clone(&self.activity), end })
    }

    /// Ends when the connection has been idle for this long.
    pub(super) async fn idle_for(&self, time: Duration) {
        loop {
            let now = Instant::now();
            let end = lock(&self.activity.load).idle_since().unwrap_or(now) + time;
            if end <= now {
                return;
            }
            sleep_until(end).await;
        }
    }

    /// Ends when the connection must make room.
    pub(super) async fn shed(&self) {
        self.activity.shed.notified().await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        lock(&self.open).remove(&self.id);
    }
}

/// One half of a request, which ends when this is dropped.
pub(super) struct Unfinished {
    activity: Arc<Activity>,
    end: fn(&mut Load),
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.activity.change(self.end);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn longest_idle_connection_is_shed_and_a_busy_one_never() {
        let mut connections = Connections::default();
        let [busy, older, newer] = [(); 3].map(|()| connections.add());
        let [body, response] = busy.begin_request();
        drop(body);
        let is_shed = |connection: &Connection| connection.shed().now_or_never().is_some();
        assert!(connections.shed());
        assert_eq!([&busy, &older, &newer].map(is_shed), [false, true, false]);
        drop(newer);
        assert!(!connections.shed());
        drop(response);
        assert!(connections.shed() && is_shed(&busy));
        assert_eq!(connections.count(), 0);
    }

    #[test]
    fn connection_whose_body_stalls_is_idle() {
        let mut connections = Connections::default();
        let stalled = connections.add();
        let _request = stalled.begin_request();
        assert!(connections.shed());
    }
}
