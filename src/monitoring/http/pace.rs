//! Bounds the rates of connections and of requests, and shares the latter among the clients' addresses.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The time between two turns, which bounds the CPU time of the thread.
pub(super) const PAUSE: Duration = Duration::from_millis(1);
/// How far the turns may catch up after a sleep that has lasted too long, as each one does on a busy host.
const BURST: Duration = Duration::from_millis(16);

/// Hands out one turn for each [`PAUSE`].
#[derive(Default)]
pub(super) struct Pace {
    last: Cell<Option<Instant>>,
}

impl Pace {
    pub(super) async fn turn(&self) {
        let now = Instant::now();
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let due = self.last.get().map_or(now, |last| earliest.max(last + PAUSE));
        self.last.set(Some(due));
        if due > now {
            sleep_until(due).await;
        }
    }
}

/// The requests of one address. Only the first waits for a turn, so another address waits behind one at most.
#[derive(Default)]
pub(super) struct Lane {
    queue: Mutex<()>,
    pace: Rc<Pace>,
}

impl Lane {
    pub(super) fn new(pace: &Rc<Pace>) -> Self {
        Self { queue: Mutex::default(), pace: Rc::clone(pace) }
    }

    pub(super) async fn turn(&self) {
        let _first = self.queue.lock().await;
        self.pace.turn().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;
    use tokio::task::{LocalSet, spawn_local, yield_now};

    use super::*;

    #[test]
    fn request_waits_behind_one_of_another_address() {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            // No stall of the host makes a turn due.
            let start = Instant::now() + Duration::from_secs(3600);
            let pace = Rc::new(Pace { last: Cell::new(Some(start)) });
            let crowd = Rc::new(Lane::new(&pace));
            let probe = Rc::new(Lane::new(&pace));
            for lane in std::iter::repeat_n(crowd, 20).chain([probe]) {
                spawn_local(async move { lane.turn().await });
                yield_now().await;
            }
            yield_now().await;
            assert_eq!(pace.last.get(), Some(start + 2 * PAUSE));
        });
    }
}
