//! The result of one rate: its figures, and the reasons to distrust them.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use quorate_base::types::Nanos;
use quorate_machine::service::Rejection;
use quorate_replica::waits::STALL_NS;
use serde_json::{Value, json};

use super::tally::{Counts, Tally};
use crate::bench::distribution::{Distribution, Unit};
use crate::bench::output::{Recorded, Round, When, since_epoch};
use crate::bench::report::{RATE_REACHED_MIN, row};
use crate::bench::tail::{Sample, Sender, covered_ns};

const UNIT: Unit = Unit::Microseconds;
/// A turn of the generator that takes longer than this is a pause.
const PAUSE_NS: u64 = 2 * Nanos::MILLISECOND;
const STALLS_MAX: usize = 1 << 20;
/// The share of time in pauses above which latencies describe the generator instead of the cluster.
const PAUSED_PERCENT_MAX: u64 = 5;
/// The share of busy time above which the generator is blamed for a missed rate.
const BUSY_PERCENT_MAX: u64 = 90;

/// How the generator spent its time after the warm-up.
#[derive(Default)]
pub(super) struct Effort {
    total_ns: u64,
    busy_ns: u64,
    paused_ns: u64,
    longest_turn_ns: u64,
    /// The turns that can explain a slow command, as times since the warm-up.
    stalls: Vec<Range<u64>>,
}

impl Effort {
    pub(super) fn add(&mut self, turn_ns: u64, worked: bool) {
        if turn_ns >= STALL_NS && self.stalls.len() < STALLS_MAX {
            self.stalls.push(self.total_ns..self.total_ns + turn_ns);
        }
        self.total_ns += turn_ns;
        self.busy_ns += if worked { turn_ns } else { 0 };
        self.paused_ns += if turn_ns > PAUSE_NS { turn_ns } else { 0 };
        self.longest_turn_ns = self.longest_turn_ns.max(turn_ns);
    }

    /// How much of a command's latency the generator can have caused. It sends within two turns, and reads a reply
    /// within two. During the stalls in between, the command was waiting for something else.
    fn delay_ns(&self, from: u64, to: u64) -> u64 {
        let stalls = &self.stalls[self.stalls.partition_point(|it| it.end <= from)..];
        let stalls = &stalls[..stalls.partition_point(|it| it.start < to)];
        let ends = stalls.iter().take(2).chain(&stalls[stalls.len().saturating_sub(2)..]);
        covered_ns(ends.map(|it| it.start.max(from)..it.end.min(to)))
    }

    /// The busy and the paused share.
    fn percents(&self) -> [u64; 2] {
        [self.busy_ns, self.paused_ns].map(|ns| 100 * ns / self.total_ns.max(1))
    }
}

pub struct Measured {
    pub(super) tally: Tally,
    /// One for each of its sessions.
    pub(super) senders: Vec<Option<Sender>>,
    /// The end of the warm-up.
    pub(super) begin: SystemTime,
    pub(super) effort: Effort,
    /// Channels that the sessions opened anew, as after a failover.
    pub(super) reconnects: u64,
    /// Why the run ended early.
    pub(super) aborted: Option<String>,
    /// The reason of the first rejection.
    pub(super) rejection: Option<String>,
}

impl Measured {
    /// The reasons why this result is invalid.
    pub fn faults(&self, allow_rejections: bool) -> Vec<String> {
        let Counts { rejected, unanswered, unsent, .. } = &self.tally.counts;
        let [busy, paused] = self.effort.percents();
        let mut faults = Vec::from_iter(self.aborted.clone());
        if self.due() == 0 && self.aborted.is_none() {
            faults.push("no command was due; raise --seconds".to_owned());
        }
        if unanswered + unsent > 0 {
            faults.push(format!(
                "{unanswered} commands got no reply and {unsent} were not sent, so the latencies \
                 are lower bounds"
            ));
        }
        if !self.reaches_rate() {
            let cause = if busy > BUSY_PERCENT_MAX {
                "the generator was saturated: divide the rate among several"
            } else if paused > PAUSED_PERCENT_MAX {
                "the limit may be the generator"
            } else {
                "the limit is the cluster, the network or --in-flight"
            };
            faults.push(format!("reached only {:.0}/s; {cause}", self.per_second()));
        }
        if paused > PAUSED_PERCENT_MAX {
            faults.push(format!(
                "the generator fell behind its schedule for {paused} % of the time, which the \
                 latencies include; give it a CPU of its own"
            ));
        }
        for (&code, count) in rejected {
            // A gateway has no codes.
            let text = if code == 0 {
                format!("{count} commands were rejected")
            } else {
                format!("{count} commands were {}", Rejection(code))
            };
            if code == Rejection::EXPIRED.0 {
                if !allow_rejections {
                    faults.push(format!(
                        "{count} commands expired; lower the rate, or pass --allow-rejections to \
                         measure an overload"
                    ));
                }
            } else if code >= Rejection::ENGINE {
                faults.push(text);
            } else if !allow_rejections {
                let first = self.rejection.as_deref().unwrap_or("unknown");
                faults.push(format!("{text}; the first reason was: {first}. Pass --input with commands that the service accepts, and {{n}} for each id; or --allow-rejections to measure rejections"));
            }
        }
        faults
    }

    pub(super) fn samples(&self) -> impl Iterator<Item = Sample> {
        self.tally.slowest.iter().filter(|it| it.latency_ns > 0).map(|slowest| {
            let from = slowest.due_ns - self.tally.pace.warm_up_ns;
            let to = from + slowest.latency_ns;
            let paused_ns = self.effort.delay_ns(from, to);
            let due_ns = since_epoch(self.begin).as_nanos() as u64 + from;
            Sample::new(
                due_ns,
                slowest.latency_ns,
                (slowest.entry > 0).then_some(slowest.entry),
                paused_ns,
            )
            .sent_by(self.senders[slowest.session].clone())
        })
    }

    fn due(&self) -> u64 {
        self.tally.intervals.iter().map(Distribution::count).sum()
    }

    pub fn rejected(&self) -> u64 {
        self.tally.counts.rejected.values().sum()
    }

    fn expired(&self) -> u64 {
        self.tally.counts.rejected.get(&Rejection::EXPIRED.0).copied().unwrap_or(0)
    }

    /// Judged by replies, because a deep pipeline accepts commands long after the cluster has fallen behind.
    fn reaches_rate(&self) -> bool {
        (self.tally.replies + 1) as f64 >= self.due() as f64 * RATE_REACHED_MIN
    }

    fn lasted_ns(&self) -> u64 {
        self.effort.total_ns.clamp(1, self.tally.pace.measure_ns)
    }

    pub fn per_second(&self) -> f64 {
        self.tally.replies as f64 * 1e9 / self.lasted_ns() as f64
    }

    pub fn latencies(&self) -> Distribution {
        Distribution::merged(&self.tally.intervals.iter().collect::<Vec<_>>())
    }

    pub(super) fn to_text(&self) -> String {
        format!(
            "{}\n  {:.0} replies/s, {} rejected, {} reconnects, longest generator pause {} ms{}",
            row(&format!("{}/s", self.tally.pace.rate), &self.latencies(), UNIT),
            self.per_second(),
            self.rejected(),
            self.reconnects,
            Unit::Milliseconds.to_text(Some(self.effort.longest_turn_ns)),
            self.rejection
                .as_ref()
                .map(|why| format!("\n  the latencies include rejections, such as: {why}"))
                .unwrap_or_default(),
        )
    }

    pub(super) fn to_json(&self) -> Value {
        let Counts { applied, rejected, unanswered, unsent } = &self.tally.counts;
        let [busy, paused] = self.effort.percents();
        let longest = Unit::Milliseconds.to_json(Some(self.effort.longest_turn_ns));
        json!({
            "rate_per_second": self.tally.pace.rate,
            "answered_per_second": self.per_second().round(),
            "keeps_up": self.aborted.is_none() && self.reaches_rate() && self.expired() == 0,
            "us": self.latencies().to_json(UNIT),
            "due": self.due(), "applied": applied, "rejected": self.rejected(),
            "unanswered": unanswered, "unsent": unsent, "expired": self.expired(),
            "rejected_by_code": rejected,
            "reconnects": self.reconnects,
            "generator": {
                "busy_percent": busy, "paused_percent": paused, "longest_pause_ms": longest,
            },
        })
    }

    pub(super) fn recorded(&self) -> Recorded<'_> {
        let (pace, lasted_ns) = (self.tally.pace, self.lasted_ns());
        let starts = (0..lasted_ns).step_by(pace.interval_ns() as usize);
        let rounds = starts.zip(&self.tally.intervals).map(|(start_ns, distribution)| {
            let begin = self.begin + Duration::from_nanos(start_ns);
            let lasted = Duration::from_nanos(pace.interval_ns().min(lasted_ns - start_ns));
            Round { when: When { begin, lasted }, distribution }
        });
        let name = format!("commit_{}", pace.rate);
        Recorded { name, is_floor: false, unit: UNIT, rounds: rounds.collect() }
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::Outcome;

    use super::super::tally::Pace;
    use super::*;

    /// A thousand commands in a second, with a reply every `reply_us`.
    fn faults(reply_us: u64, is_busy: bool, outcome: Outcome) -> String {
        let pace = Pace { rate: 1_000, warm_up_ns: 0, measure_ns: Nanos::SECOND };
        let (mut tally, mut effort) = (Tally::new(pace, 1), Effort::default());
        for now_ns in (1..=1_000).map(|count| count * reply_us * 1_000) {
            tally.send_due(0, now_ns, |_, _| true);
            tally.answer(0, outcome.into(), now_ns);
            effort.add(reply_us * 1_000, is_busy);
        }
        let begin = SystemTime::UNIX_EPOCH;
        Measured {
            tally,
            senders: vec![None],
            begin,
            effort,
            reconnects: 0,
            aborted: None,
            rejection: None,
        }
        .faults(true)
        .concat()
    }

    #[test]
    fn missed_rate_is_blamed_on_the_slower_side() {
        assert_eq!(faults(1_000, true, Outcome::Applied), "");
        assert!(faults(1_500, false, Outcome::Applied).contains("666/s; the limit is the cluster"));
        assert!(faults(1_500, true, Outcome::Applied).contains("the generator was saturated"));
        assert!(faults(3_000, false, Outcome::Applied).contains("fell behind its schedule"));
    }

    #[test]
    fn rejections_by_the_engine_cannot_be_allowed() {
        assert_eq!(faults(1_000, false, Outcome::Rejected { code: 7 }), "");
        let full = Outcome::Rejected { code: Rejection::REPLY_SPACE.0 };
        assert!(faults(1_000, false, full).starts_with("1000 commands were rejected"));
    }

    #[test]
    fn short_pauses_of_the_generator_do_not_explain_a_long_wait() {
        let mut effort = Effort::default();
        for _ in 0..100 {
            effort.add(PAUSE_NS, false);
        }
        assert_eq!(effort.delay_ns(0, 90 * PAUSE_NS), 4 * PAUSE_NS);
        assert_eq!(effort.delay_ns(0, 3 * PAUSE_NS), 3 * PAUSE_NS);
    }
}
