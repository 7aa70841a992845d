//! One deadline for a whole operation, however many admin commands and waits it takes.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::channel::AdminChannel;
use super::protocol::{Request, Route};

/// How long answers are still accepted after the deadline. An operation needs them to make one
/// attempt with a wait of 0, and to say why it has timed out.
const GRACE: Duration = Duration::from_secs(2);

/// A channel whose commands all end by one deadline, even if the node hangs.
#[derive(Debug)]
pub struct Deadline {
    channel: Arc<dyn AdminChannel>,
    wait: Duration,
    start: Mutex<Instant>,
}

impl Deadline {
    /// The wait starts now.
    pub fn new(channel: Arc<dyn AdminChannel>, wait: Duration) -> Self {
        Self { channel, wait, start: Mutex::new(Instant::now()) }
    }

    fn start(&self) -> MutexGuard<'_, Instant> {
        self.start.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn remaining(&self) -> Duration {
        self.wait.saturating_sub(self.start().elapsed())
    }

    pub fn has_passed(&self) -> bool {
        self.remaining().is_zero()
    }

    /// Starts the wait again, because one step of a long list has succeeded.
    pub fn renew(&self) {
        *self.start() = Instant::now();
    }

    /// Runs local `work`, such as a prompt, without counting its time.
    pub fn excluding<T>(&self, work: impl FnOnce() -> T) -> T {
        let begin = Instant::now();
        let result = work();
        *self.start() += begin.elapsed();
        result
    }

    /// Calls `holds` at each `interval`, at least once. Returns whether it became true within
    /// `limit` and the deadline.
    pub fn poll_at_most(
        &self,
        limit: Duration,
        interval: Duration,
        mut holds: impl FnMut() -> bool,
    ) -> bool {
        let begin = Instant::now();
        while !holds() {
            if self.has_passed() || begin.elapsed() >= limit {
                return false;
            }
            std::thread::sleep(interval);
        }
        true
    }
}

impl AdminChannel for Deadline {
    fn send_within(&self, request: &Request, route: Route, limit: Duration) -> io::Result<Value> {
        let left = self.wait.saturating_add(GRACE).saturating_sub(self.start().elapsed());
        if left.is_zero() {
            let text = format!("the wait of {} s has ended", self.wait.as_secs());
            return Err(io::Error::new(ErrorKind::TimedOut, text));
        }
        self.channel.send_within(request, route, limit.min(left))
    }

    fn address(&self) -> &Path {
        self.channel.address()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use serde_json::json;

    use super::*;

    /// A node that never gets the leader's answer, and that remembers the longest limit.
    #[derive(Debug, Default)]
    struct Relay(Mutex<Duration>);

    impl AdminChannel for Relay {
        fn send_within(&self, _: &Request, _: Route, limit: Duration) -> io::Result<Value> {
            let mut longest = self.0.lock().unwrap();
            *longest = limit.max(*longest);
            Ok(json!({"relayed": 1, "waits": true}))
        }

        fn address(&self) -> &Path {
            Path::new("admin.sock")
        }
    }

    /// A deadline of which only `left` remains, including its grace.
    fn nearly_over(channel: Arc<dyn AdminChannel>, left: Duration) -> Deadline {
        let deadline = Deadline::new(channel, Duration::ZERO);
        *deadline.start() -= GRACE.saturating_sub(left);
        deadline
    }

    #[test]
    fn forwarded_command_ends_with_the_deadline() {
        let (relay, left) = (Arc::new(Relay::default()), Duration::from_millis(50));
        let error =
            nearly_over(relay.clone(), left).ask(&Request::Members, Route::Leader).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert!(*relay.0.lock().unwrap() <= left);
    }

    #[test]
    fn renewed_deadline_lets_commands_through_again() {
        let deadline = nearly_over(Arc::new(Relay::default()), Duration::ZERO);
        let send = || deadline.send_within(&Request::Status, Route::Direct, GRACE);
        assert!(send().is_err());
        deadline.renew();
        assert!(send().is_ok());
    }

    #[test]
    fn node_that_never_answers_is_given_up() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.sock");
        let _frozen = UnixListener::bind(&path).unwrap();
        let error = nearly_over(Arc::new(path), Duration::from_millis(50))
            .ask(&Request::Status, Route::Direct);
        assert!(matches!(error.unwrap_err().kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut));
    }

    #[test]
    fn operators_time_does_not_count() {
        let deadline = Deadline::new(Arc::new(Relay::default()), Duration::from_secs(60));
        let (start, pause) = (*deadline.start(), Duration::from_millis(5));
        deadline.excluding(|| std::thread::sleep(pause));
        assert!(*deadline.start() >= start + pause);
    }
}
