//! Refuses the requests that the cluster would not answer in time, so that it answers the others.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::frame::output::IdentityName;
use tokio::time::Instant;

use crate::lock;
use crate::problem::{Kind, Problem};

/// `None` stands for the anonymous callers.
type Owner = Option<IdentityName>;

/// The requests in progress, and the pace at which such requests have lately ended.
struct Queue {
    timeout: Duration,
    /// By ticket, and so by age.
    began: BTreeMap<u64, Instant>,
    next_ticket: u64,
    counts: HashMap<Owner, u32>,
    /// The time with a request in progress, and the requests that ended in it. Both fade.
    busy: Duration,
    ended: f64,
    counted_until: Instant,
}

impl Queue {
    fn new(timeout: Duration, now: Instant) -> Self {
        Self {
            timeout,
            began: BTreeMap::new(),
            next_ticket: 0,
            counts: HashMap::new(),
            busy: Duration::ZERO,
            ended: 0.0,
            counted_until: now,
        }
    }

    /// The cluster serves the identities in turn, so one with few requests does not wait for all of another's.
    fn is_overloaded(&self, owner: Owner, now: Instant) -> bool {
        let oldest = self.began.values().next().map_or(Duration::ZERO, |at| now - *at);
        let own = self.counts.get(&owner).copied().unwrap_or(0);
        let ahead = self.began.len().min(own as usize * self.counts.len());
        let ahead = f64::from(u32::try_from(ahead).unwrap_or(u32::MAX));
        oldest > self.timeout / 10
            && ahead * self.busy.as_secs_f64() > self.ended * (self.timeout / 4).as_secs_f64()
    }

    fn begin(&mut self, owner: Owner, now: Instant) -> Option<u64> {
        if self.is_overloaded(owner, now) {
            return None;
        }
        if self.began.is_empty() {
            self.counted_until = now;
        }
        self.next_ticket += 1;
        self.began.insert(self.next_ticket, now);
        *self.counts.entry(owner).or_default() += 1;
        Some(self.next_ticket)
    }

    fn end(&mut self, owner: Owner, ticket: u64, now: Instant) {
        self.began.remove(&ticket);
        if let Some(count @ 2..) = self.counts.remove(&owner) {
            self.counts.insert(owner, count - 1);
        }
        self.busy += now - std::mem::replace(&mut self.counted_until, now);
        self.ended += 1.0;
        if self.busy > self.timeout / 4 {
            self.busy /= 2;
            self.ended /= 2.0;
        }
    }
}

/// The commands or the queries of all callers.
pub struct Load(Arc<Mutex<Queue>>);

impl Load {
    pub fn new(timeout: Duration) -> Self {
        Self(Arc::new(Mutex::new(Queue::new(timeout, Instant::now()))))
    }

    /// Whether a request has been in progress for longer than `patience`.
    pub fn is_waiting(&self, patience: Duration) -> bool {
        lock(&self.0).began.values().next().is_some_and(|at| at.elapsed() > patience)
    }

    pub fn admit(&self, owner: Owner) -> Result<Admitted, Problem> {
        let ticket = lock(&self.0).begin(owner, Instant::now()).ok_or_else(|| {
            Kind::Limit.because("the cluster is overloaded, so this request was not sent")
        })?;
        Ok(Admitted { queue: Arc::clone(&self.0), owner, ticket })
    }
}

/// A request counts until this is dropped.
pub struct Admitted {
    queue: Arc<Mutex<Queue>>,
    owner: Owner,
    ticket: u64,
}

impl Drop for Admitted {
    fn drop(&mut self) {
        lock(&self.queue).end(self.owner, self.ticket, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// For a minute, a request arrives every `arrival_ms`, and one is served every `service_ms`, except during
    /// `stall_ms`. Returns how many were answered in time, answered late, and refused.
    fn run(arrival_ms: u64, service_ms: u64, stall_ms: std::ops::Range<u64>) -> [u64; 3] {
        let start = Instant::now();
        let mut queue = Queue::new(TIMEOUT, start);
        let mut waiting = VecDeque::new();
        let mut counts = [0; 3];
        for ms in 0..60_000 {
            let now = start + Duration::from_millis(ms);
            if ms % arrival_ms == 0 {
                match queue.begin(None, now) {
                    Some(ticket) => waiting.push_back((ticket, now)),
                    None => counts[2] += 1,
                }
            }
            let is_serving = ms % service_ms == 0 && !stall_ms.contains(&ms);
            if let Some((ticket, began)) = is_serving.then(|| waiting.pop_front()).flatten() {
                queue.end(None, ticket, now);
                counts[usize::from(now - began > TIMEOUT)] += 1;
            }
        }
        counts
    }

    #[test]
    fn overload_leaves_the_whole_capacity_to_requests_that_are_answered() {
        // At ten times the capacity, the first second alone would fill the whole timeout.
        for arrival_ms in [25, 10, 6] {
            let [answered, late, _] = run(arrival_ms, 50, 0..0);
            assert_eq!([answered, late], [1200, 0], "{arrival_ms}");
        }
    }

    #[test]
    fn election_at_half_the_capacity_sheds_nothing() {
        assert_eq!(run(4, 2, 20_000..22_000), [15_000, 0, 0]);
    }

    #[test]
    fn identity_with_few_requests_is_admitted_beside_a_flood() {
        let start = Instant::now();
        let mut queue = Queue::new(TIMEOUT, start);
        let tickets: Vec<_> = (0..100).filter_map(|_| queue.begin(None, start)).collect();
        let later = start + TIMEOUT / 5;
        for ticket in &tickets[..10] {
            queue.end(None, *ticket, later);
        }
        assert_eq!(queue.begin(None, later), None);
        let quiet = "quiet".parse().ok();
        let admitted = (0..100).filter_map(|_| queue.begin(quiet, later)).count();
        assert_eq!(admitted, 7);
    }
}
