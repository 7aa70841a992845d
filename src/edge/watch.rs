//! Whether the other side is silent: a link that is quiet, broken or half open looks the same after three seconds.

use crate::types::Nanos;

/// Each side says at least something this often, ns.
pub const BEAT_NS: u64 = Nanos::SECOND;
/// A link on which nothing comes for so long is given up, ns.
pub const SILENCE_NS: u64 = 3 * Nanos::SECOND;
/// Between two attempts to reach the group, ns; each is up to [`RETRY_SPREAD_NS`] sooner or later.
pub const RETRY_NS: u64 = 3 * Nanos::SECOND;
/// See [`RETRY_NS`].
pub const RETRY_SPREAD_NS: u64 = Nanos::SECOND;
/// Shortest time-out of a location, ns: an edge that lives knows by then that it is alone, and has written it down.
pub const TIMEOUT_MIN_NS: u64 = 10 * Nanos::SECOND;

// Three seconds of silence; an attempt that began just before may hang, and only the one after it counts.
const _: () = assert!(TIMEOUT_MIN_NS > 3 * SILENCE_NS);

/// What the edge is to do about its link.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum WatchOutput {
    /// Say that it lives.
    Beat,
    /// Close the link: nothing comes. [`SiteInput::Broken`](super::SiteInput::Broken).
    Close,
    /// Try to reach the group.
    Dial,
    /// The group is silent. [`SiteInput::Silent`](super::SiteInput::Silent).
    Silent,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum State {
    /// Since the last word: the next beat.
    Up { beat_at: Nanos },
    /// An attempt is under way since.
    Dialling(Nanos),
    /// The next attempt.
    Waiting(Nanos),
}

/// The edge's view of its link to the group.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SiteWatch {
    state: State,
    /// When something came last; before the first time, when it started.
    heard: Nanos,
    /// The group has heard it at this time or later.
    confirmed: Nanos,
    silent: bool,
}

impl SiteWatch {
    /// An edge that starts, and dials at once.
    #[must_use]
    pub const fn new(now: Nanos) -> Self {
        Self { state: State::Waiting(now), heard: now, confirmed: Nanos(0), silent: false }
    }

    /// The link is up.
    pub const fn connected(&mut self, now: Nanos) {
        if let State::Dialling(since) = self.state {
            self.confirmed = since; // it answers what was said then
        }
        (self.state, self.heard, self.silent) = (State::Up { beat_at: now }, now, false);
    }

    /// Something came.
    pub const fn heard(&mut self, now: Nanos) {
        self.heard = now;
    }

    /// The group has heard what was said at this time.
    pub fn confirm(&mut self, now: Nanos, said: Nanos) {
        if said <= now {
            self.confirmed = self.confirmed.max(said);
        }
    }

    /// The last time of which it is known that the group heard this edge then, or later.
    #[must_use]
    pub const fn confirmed(&self) -> Nanos {
        self.confirmed
    }

    /// For how long nothing has come, ns.
    #[must_use]
    pub fn silent_ns(&self, now: Nanos) -> u64 {
        now.since(self.heard)
    }

    /// The link was closed, or an attempt failed. Returns whether the group is silent from now on: nothing has come for three
    /// seconds, and an attempt that began after that has failed.
    pub fn closed(&mut self, now: Nanos, random: u64) -> Option<WatchOutput> {
        let since = match self.state {
            State::Up { .. } => {
                // It worked until now. The first attempt is made at once: most links that break are back.
                (self.state, self.heard) = (State::Waiting(now), now);
                return None;
            }
            State::Dialling(since) => since,
            State::Waiting(_) => return None,
        };
        let spread = random % (2 * RETRY_SPREAD_NS);
        let overdue = now.since(since) >= RETRY_NS;
        let first = !self.silent && now.since(self.heard) < SILENCE_NS;
        // One attempt falls right behind the three seconds.
        let next = if first {
            self.heard.plus(SILENCE_NS)
        } else if overdue {
            now
        } else {
            since.plus(RETRY_NS - RETRY_SPREAD_NS + spread)
        };
        self.state = State::Waiting(next);
        let silent = !self.silent && since.since(self.heard) >= SILENCE_NS;
        self.silent |= silent;
        silent.then_some(WatchOutput::Silent)
    }

    /// What is due.
    pub fn poll(&mut self, now: Nanos) -> Option<WatchOutput> {
        match self.state {
            State::Up { .. } if now.since(self.heard) >= SILENCE_NS => {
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

    /// When [`SiteWatch::poll`] has something to say. An attempt has a deadline of its own: [`SILENCE_NS`].
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        match self.state {
            State::Up { beat_at } => beat_at.min(self.heard.plus(SILENCE_NS)),
            State::Dialling(_) => Nanos(u64::MAX),
            State::Waiting(at) => at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = Nanos::SECOND;

    /// Plays a link that is lost at 10 s, where attempts fail after `fails_ns`; returns when it dialled, and when it was silent.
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
