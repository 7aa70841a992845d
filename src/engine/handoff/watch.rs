//! The edge's connection monitor: heartbeats, reconnects and failure detection. An idle, broken or
//! half-open connection looks the same after three seconds.

use quorate_base::types::Nanos;

/// The heartbeat interval of both sides.
pub const BEAT_NS: u64 = Nanos::SECOND;
/// A connection is closed after this long without a message.
pub const SILENCE_NS: u64 = 3 * Nanos::SECOND;
/// The interval between connection attempts, plus or minus up to [`RETRY_SPREAD_NS`].
pub const RETRY_NS: u64 = 3 * Nanos::SECOND;
/// The jitter of [`RETRY_NS`].
pub const RETRY_SPREAD_NS: u64 = Nanos::SECOND;
/// The shortest failover timeout of a location. By then a live edge has detected that it is
/// isolated, and has persisted that.
pub const TIMEOUT_MIN_NS: u64 = 10 * Nanos::SECOND;

// Detection takes up to three periods: the silence, a hanging attempt that began just before its
// end, and the next attempt, which is the first that counts.
const _: () = assert!(TIMEOUT_MIN_NS > 3 * SILENCE_NS);

/// An action concerning the edge's connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum WatchOutput {
    /// Send a heartbeat.
    Beat,
    /// Close the silent connection, and send [`SiteInput::Broken`](super::SiteInput::Broken).
    Close,
    /// Try to connect to the cluster.
    Dial,
    /// The cluster is silent. Send [`SiteInput::Silent`](super::SiteInput::Silent).
    Silent,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum State {
    /// Connected. The next heartbeat is due at `beat_at`.
    Up { beat_at: Nanos },
    /// A connection attempt began at this time.
    Dialling(Nanos),
    /// The next attempt is due at this time.
    Waiting(Nanos),
}

/// The edge's view of its connection to the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SiteWatch {
    state: State,
    /// When the cluster was last heard. Initially, when the edge started.
    last_received: Nanos,
    /// The cluster has heard the edge at this time or later.
    confirmed: Nanos,
    silent: bool,
}

impl SiteWatch {
    /// A monitor that dials at once.
    #[must_use]
    pub const fn new(now: Nanos) -> Self {
        Self { state: State::Waiting(now), last_received: now, confirmed: Nanos(0), silent: false }
    }

    /// Reports that the connection is up.
    pub const fn connected(&mut self, now: Nanos) {
        if let State::Dialling(since) = self.state {
            self.confirmed = since; // the cluster has answered the hello of this attempt
        }
        (self.state, self.last_received, self.silent) = (State::Up { beat_at: now }, now, false);
    }

    /// Reports that a message arrived.
    pub const fn heard(&mut self, now: Nanos) {
        self.last_received = now;
    }

    /// Reports that the cluster has echoed the heartbeat that was sent at `said`.
    pub fn confirm(&mut self, now: Nanos, said: Nanos) {
        if said <= now {
            self.confirmed = self.confirmed.max(said);
        }
    }

    /// The start of the lease: the cluster is known to have heard from this edge at this time or
    /// later.
    #[must_use]
    pub const fn confirmed(&self) -> Nanos {
        self.confirmed
    }

    /// The time since the cluster was last heard.
    #[must_use]
    pub fn silent_ns(&self, now: Nanos) -> u64 {
        now.since(self.last_received)
    }

    /// Reports that the connection closed or an attempt failed. Returns `Silent` once per outage: when
    /// nothing has arrived for three seconds and an attempt that began after that has failed.
    pub fn closed(&mut self, now: Nanos, random: u64) -> Option<WatchOutput> {
        let since = match self.state {
            State::Up { .. } => {
                // It worked until now. Redial at once, since most breaks are brief.
                (self.state, self.last_received) = (State::Waiting(now), now);
                return None;
            }
            State::Dialling(since) => since,
            State::Waiting(_) => return None,
        };
        let spread = random % (2 * RETRY_SPREAD_NS);
        let overdue = now.since(since) >= RETRY_NS;
        let first = !self.silent && now.since(self.last_received) < SILENCE_NS;
        // Schedule one attempt for the moment when the three seconds have passed.
        let next = if first {
            self.last_received.plus(SILENCE_NS)
        } else if overdue {
            now
        } else {
            since.plus(RETRY_NS - RETRY_SPREAD_NS + spread)
        };
        self.state = State::Waiting(next);
        let silent = !self.silent && since.since(self.last_received) >= SILENCE_NS;
        self.silent |= silent;
        silent.then_some(WatchOutput::Silent)
    }

    /// The next action that is due, if any.
    pub fn poll(&mut self, now: Nanos) -> Option<WatchOutput> {
        match self.state {
            State::Up { .. } if now.since(self.last_received) >= SILENCE_NS => {
                self.state = State::Waiting(now);
                Some(WatchOutput::Close)
            }
            State::Up { beat_at } if now >= beat_at => {
                self.state = State::Up { beat_at: now.plus(BEAT_NS) };
                Some(WatchOutput::Beat)
            }
            State::Waiting(at) if now >= at => {
                self.state = State::Dialling(now);
                Some(WatchOutput::Dial)
            }
            _ => None,
        }
    }

    /// When [`SiteWatch::poll`] next has an action. The caller limits each attempt to [`SILENCE_NS`].
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        match self.state {
            State::Up { beat_at } => beat_at.min(self.last_received.plus(SILENCE_NS)),
            State::Dialling(_) => Nanos(u64::MAX),
            State::Waiting(at) => at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = Nanos::SECOND;

    /// Simulates a connection that is lost at 10 s, after which each attempt fails after `fails_ns`.
    /// Returns the dial times and the time at which silence was reported, in milliseconds.
    fn lost(closed: bool, fails_ns: u64, random: u64) -> (Vec<u64>, u64) {
        let mut watch = SiteWatch::new(Nanos(0));
        assert_eq!(watch.poll(Nanos(0)), Some(WatchOutput::Dial));
        watch.connected(Nanos(0));
        let (mut dialled, mut silent) = (vec![], 0);
        let mut fails = None;
        for now in (0..60_000).map(|ms| Nanos(ms * Nanos::MILLISECOND)) {
            if now.0 < 10 * SECOND {
                watch.heard(now);
            } else if now.0 == 10 * SECOND && closed {
                assert_eq!(watch.closed(now, random), None);
            }
            if fails.is_some_and(|at| now >= at) {
                fails = None;
                if watch.closed(now, random) == Some(WatchOutput::Silent) {
                    assert_eq!(silent, 0, "said once");
                    silent = now.0;
                }
            }
            if watch.poll(now) == Some(WatchOutput::Dial) {
                dialled.push(now.0 / Nanos::MILLISECOND);
                fails = Some(now.plus(fails_ns));
            }
        }
        (dialled, silent / Nanos::MILLISECOND)
    }

    #[test]
    fn three_seconds_of_silence_and_one_failed_attempt() {
        for closed in [true, false] {
            let (dialled, silent) = lost(closed, 2 * Nanos::MILLISECOND, SECOND);
            let begin = if closed { 10_000 } else { 13_000 };
            assert_eq!(dialled[0], begin, "at once, when it is known");
            assert!((13_000..13_010).contains(&silent), "{silent}");
            let later = dialled.iter().skip_while(|at| **at <= silent).copied().collect::<Vec<_>>();
            assert!(later.windows(2).all(|pair| pair[1] - pair[0] == 3000), "{later:?}");
        }
    }

    #[test]
    fn attempts_are_spread_and_one_that_hangs_is_followed_by_the_next() {
        for (random, apart) in [(0, 2000), (SECOND, 3000), (2 * SECOND - 1, 3999)] {
            let (dialled, _) = lost(true, SECOND, random);
            let last = dialled[dialled.len() - 2..].to_vec();
            assert!((apart..=apart + 1).contains(&(last[1] - last[0])), "{last:?}");
        }
        let (dialled, silent) = lost(true, SILENCE_NS, 0);
        assert!(dialled.windows(2).all(|pair| pair[1] - pair[0] <= 3001), "{dialled:?}");
        assert!(silent <= 10_000 + (TIMEOUT_MIN_NS / Nanos::MILLISECOND), "{silent}");
    }

    #[test]
    fn a_link_that_is_back_within_three_seconds_was_never_silent() {
        let mut watch = SiteWatch::new(Nanos(0));
        watch.poll(Nanos(0));
        watch.connected(Nanos(0));
        assert_eq!(watch.closed(Nanos(SECOND), 0), None);
        assert_eq!(watch.poll(Nanos(SECOND)), Some(WatchOutput::Dial));
        assert_eq!(watch.closed(Nanos(SECOND), 0), None, "that attempt says nothing yet");
        assert_eq!(watch.poll(Nanos(3 * SECOND)), None);
        assert_eq!(watch.poll(Nanos(4 * SECOND)), Some(WatchOutput::Dial));
        watch.connected(Nanos(4 * SECOND));
        assert_eq!(watch.poll(Nanos(4 * SECOND)), Some(WatchOutput::Beat));
        assert_eq!(watch.deadline(), Nanos(5 * SECOND));
    }
}
