//! The loads of `overload --mixed`. docs/internals/measuring.md describes each of them.

/// Light sessions, which are measured, beside heavy ones.
#[derive(Debug)]
pub(super) struct MixedLoad {
    pub(super) name: &'static str,
    /// Each asks for less than an equal share of the service's time.
    pub(super) light: Senders,
    pub(super) heavy: Senders,
}

/// Sessions that all send alike.
#[derive(Clone, Copy, Debug)]
pub(super) struct Senders {
    pub(super) sessions: usize,
    /// The service's time for each command. With 0, the service only echoes it.
    pub(super) cost_us: u64,
    pub(super) pace: Pace,
}

/// When a session sends.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    /// It sends `commands` at once in each period, whatever has been answered.
    Periodic { commands: u64, period_us: u64, first_us: u64 },
    /// It keeps this many commands unanswered.
    Unanswered(u64),
}

const fn steady(sessions: usize, cost_us: u64, per_second: u64) -> Senders {
    let pace = Pace::Periodic { commands: 1, period_us: 1_000_000 / per_second, first_us: 0 };
    Senders { sessions, cost_us, pace }
}

/// One session, which sends `commands` at `first_ms` and then every 600 ms.
const fn bursts(cost_us: u64, commands: u64, first_ms: u64) -> Senders {
    let pace = Pace::Periodic { commands, period_us: 600_000, first_us: first_ms * 1_000 };
    Senders { sessions: 1, cost_us, pace }
}

const fn saturating(sessions: usize, cost_us: u64, unanswered: u64) -> Senders {
    Senders { sessions, cost_us, pace: Pace::Unanswered(unanswered) }
}

const CHEAP_FEED: Senders = steady(1, 0, 300);
const SLOW_SINGLES: Senders = saturating(20, 2_000, 1);
const SLOW_PIPELINES: Senders = saturating(4, 1_000, 64);
/// The service works for 320 ms of each period, and is then idle.
const SLOW_BURSTS: Senders = bursts(2_000, 160, 0);

/// The light sessions of each send at least 1,000 commands in the default time, which a p99 needs.
pub(super) static LOADS: [MixedLoad; 8] = [
    MixedLoad { name: "feed-singles", light: CHEAP_FEED, heavy: SLOW_SINGLES },
    MixedLoad { name: "feed-pipelines", light: CHEAP_FEED, heavy: SLOW_PIPELINES },
    MixedLoad { name: "feed-bursts", light: CHEAP_FEED, heavy: SLOW_BURSTS },
    MixedLoad { name: "burst-singles", light: bursts(0, 200, 300), heavy: SLOW_SINGLES },
    MixedLoad { name: "burst-pipelines", light: bursts(0, 200, 300), heavy: SLOW_PIPELINES },
    MixedLoad { name: "burst-idle", light: bursts(0, 200, 500), heavy: SLOW_BURSTS },
    MixedLoad {
        name: "slow-pipelines",
        light: steady(4, 2_000, 45),
        heavy: saturating(2, 250, 256),
    },
    MixedLoad { name: "slow-idle", light: bursts(1_000, 120, 450), heavy: SLOW_BURSTS },
];

#[cfg(test)]
mod tests {
    use super::*;

    /// The fraction of the service's time that one of the sessions asks for.
    fn demand(senders: Senders) -> f64 {
        match senders.pace {
            Pace::Periodic { commands, period_us, .. } => {
                (commands * senders.cost_us) as f64 / period_us as f64
            }
            Pace::Unanswered(_) => 1.0,
        }
    }

    #[test]
    fn only_light_sessions_ask_for_less_than_an_equal_share() {
        for load in &LOADS {
            let share = 1.0 / (load.light.sessions + load.heavy.sessions) as f64;
            assert!(demand(load.light) < share && demand(load.heavy) > share, "{}", load.name);
        }
    }
}
