//! Per-stage latency of commands: joins the nodes' sampled timestamps with the client's send and reply
//! times. No time is subtracted from that of another machine's clock.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::path::Path;

use quorate::io::clock::SystemClock;
use quorate::io::memory::hot_tier::told_tier;
use quorate::io::memory::shared_page::SharedReader;
use quorate::link::{EntryStages, Stage};
use quorate::types::{Nanos, Sequence};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::distribution::{Distribution, Unit};
use crate::report::{heading, row};
use crate::rounds::Series;

/// The consecutive stages from the client's send to its reply. The last, `follower`, is a part of
/// `quorum`, and has one sample per follower.
const PARTS: [&str; 8] =
    ["ingress", "appended", "sent", "quorum", "applied", "replied", "returned", "follower"];
/// The stages if the leader has another clock than the client.
const REMOTE_PARTS: [&str; 7] =
    ["ingress+returned", "appended", "sent", "quorum", "applied", "replied", "follower"];
/// The leader's trace points, in order.
const LED: [Stage; 6] =
    [Stage::Received, Stage::Appended, Stage::Sent, Stage::Quorum, Stage::Applied, Stage::Replied];

/// The client's send and reply times for the commands that the nodes sample.
#[derive(Default)]
pub(crate) struct Calls {
    /// The nodes sample one entry in this many; 0 for none.
    every: u64,
    /// The last command that was given to the client.
    last: u64,
    /// For each flush: its last command and its time.
    sendings: VecDeque<(u64, Nanos)>,
    answered: Vec<Call>,
}

/// A command that was answered.
struct Call {
    sequence: Sequence,
    sent: Nanos,
    answered: Nanos,
}

impl Calls {
    /// `every` is the nodes' `node.stages_every`.
    pub(crate) fn new(every: u64) -> Self {
        let every = if every == 0 { 0 } else { every.next_power_of_two() };
        Self { every, ..Self::default() }
    }

    /// Records that a command was passed to the client.
    pub(crate) fn given(&mut self, command: u64) {
        self.last = command;
    }

    /// Records that the client flushes its pending commands.
    pub(crate) fn sent(&mut self, now: Nanos) {
        if self.sendings.back().is_none_or(|(last, _)| *last < self.last) {
            self.sendings.push_back((self.last, now));
        }
    }

    /// Records the reply to `command`, which became log entry `sequence`.
    pub(crate) fn answered(&mut self, command: u64, sequence: Sequence) {
        while self.sendings.front().is_some_and(|(last, _)| *last < command) {
            self.sendings.pop_front();
        }
        if self.every > 0
            && sequence.0.is_multiple_of(self.every)
            && let Some(&(_, sent)) = self.sendings.front()
        {
            self.answered.push(Call { sequence, sent, answered: SystemClock.now() });
        }
    }
}

/// What one node has recorded about an entry, by its own clock.
#[derive(Serialize, Deserialize)]
pub(crate) struct Sample {
    sequence: u64,
    chain: u32,
    /// The times of [`LED`], if the node led.
    led: Option<[u64; LED.len()]>,
    follower_ns: Option<u64>,
}

impl Sample {
    /// The samples of a node on this host.
    pub(crate) fn read(data_dir: &Path) -> Option<Vec<Self>> {
        let page = SharedReader::open(&told_tier(data_dir).ok()?).ok()?;
        Some(EntryStages::all(page.layout(), &page.values()).iter().map(Self::of).collect())
    }

    fn of(entry: &EntryStages) -> Self {
        let led: Vec<_> = LED.iter().filter_map(|stage| Some(entry.at(*stage)?.0)).collect();
        Self {
            sequence: entry.sequence.0,
            chain: entry.chain.0,
            led: led.try_into().ok(),
            follower_ns: entry.between(Stage::Received, Stage::Acknowledged),
        }
    }
}

/// One latency distribution per stage.
pub(crate) struct Stages(Vec<(&'static str, Distribution)>);

impl Stages {
    /// Covers the commands sent at or after `since` whose samples the nodes still hold.
    pub(crate) fn of(
        calls: &Calls,
        nodes: &[Vec<Sample>],
        since: Nanos,
        is_one_clock: bool,
    ) -> Self {
        let names = if is_one_clock { &PARTS[..] } else { &REMOTE_PARTS[..] };
        let mut parts: Vec<_> = names.iter().map(|name| (*name, Distribution::new())).collect();
        let led = nodes
            .iter()
            .flatten()
            .filter_map(|entry| Some((entry.sequence, (entry.chain, entry.led?))));
        let led: BTreeMap<_, _> = led.collect();
        let mut known = BTreeMap::new();
        for call in calls.answered.iter().filter(|call| call.sent >= since) {
            let Some(&(chain, times)) = led.get(&call.sequence.0) else { continue };
            let [received, .., replied] = times;
            let mut took: Vec<_> =
                times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
            if is_one_clock {
                // A duty cycle's timestamp may be slightly earlier than the send of a command that it handles.
                took.insert(0, received.saturating_sub(call.sent.0));
                took.push(call.answered.0.saturating_sub(replied));
            } else {
                let on_leader = replied.saturating_sub(received);
                took.insert(0, call.answered.since(call.sent).saturating_sub(on_leader));
            }
            for ((_, part), ns) in parts.iter_mut().zip(took) {
                part.record_ns(ns);
            }
            known.insert(call.sequence.0, chain);
        }
        for entry in nodes.iter().flatten() {
            if known.get(&entry.sequence) == Some(&entry.chain)
                && let Some(took) = entry.follower_ns
            {
                parts[names.len() - 1].1.record_ns(took);
            }
        }
        Self(parts)
    }

    /// Merges the stages of one or more rounds.
    fn merged(rounds: &[&Self]) -> Self {
        let parts = rounds[0].parts().enumerate().map(|(at, (name, _))| {
            let all: Vec<_> = rounds.iter().map(|stages| &stages.0[at].1).collect();
            (name, Distribution::merged(&all))
        });
        Self(parts.collect())
    }

    fn parts(&self) -> impl Iterator<Item = (&'static str, &Distribution)> {
        self.0.iter().map(|(name, part)| (*name, part))
    }
}

/// The merged stages of each series that has any.
fn measured(all: &[Series]) -> Vec<(&'static str, Stages)> {
    let of = |series: &Series| {
        let rounds: Vec<_> = series.stages().collect();
        (!rounds.is_empty()).then(|| (series.name, Stages::merged(&rounds)))
    };
    all.iter().filter_map(of).collect()
}

/// Returns a text table for each series that has stages, and adds the same figures to `report`.
pub(crate) fn summarize(all: &[Series], report: &mut Map<String, Value>) -> String {
    let (mut text, mut by_series) = (String::new(), Map::new());
    for (name, stages) in measured(all) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{}", heading(&format!("stages of {name}, us")));
        let mut parts = Map::new();
        for (part, distribution) in stages.parts() {
            let _ = writeln!(text, "{}", row(part, distribution, Unit::Microseconds));
            parts.insert(part.to_owned(), distribution.to_json(Unit::Microseconds));
        }
        by_series.insert(name.to_owned(), Value::Object(parts));
    }
    report.insert("stages_us".to_owned(), Value::Object(by_series));
    text
}

#[cfg(test)]
mod tests {
    use core::sync::atomic::Ordering::Relaxed;

    use quorate::frame::Predecessor;
    use quorate::link::{Layout, SharedWords};
    use quorate::types::{Chain, Position, Term};

    use super::*;

    /// The samples of a node whose entry `sequence` reached each stage at the given time.
    fn shown(sequence: u64, times: &[(Stage, u64)]) -> Vec<Sample> {
        let words = SharedWords::default();
        let (position, sequence) = (Position(96), Sequence(sequence));
        words.stage_row(0).begin(Predecessor {
            position,
            sequence,
            term: Term(1),
            chain: Chain(5),
        });
        for (stage, at) in times {
            words.stage_row(0).of(*stage).store(*at, Relaxed);
        }
        let layout = Layout::parse(&SharedWords::layout()).expect("our own");
        EntryStages::all(&layout, &words.values()).iter().map(Sample::of).collect()
    }

    #[test]
    fn stages_add_up_to_the_round_trip() {
        let mut calls = Calls::new(3);
        calls.given(7);
        calls.sent(Nanos(1_000));
        calls.given(9);
        calls.sent(Nanos(2_000));
        calls.sent(Nanos(3_000));
        calls.answered(7, Sequence(5));
        calls.answered(8, Sequence(8));
        assert_eq!(calls.answered.len(), 1, "every 4th");
        assert_eq!(calls.answered[0].sent, Nanos(2_000), "it went out with the second sending");
        calls.answered[0].answered = Nanos(2_800);
        let times = LED.into_iter().zip([2_100, 2_110, 2_150, 2_500, 2_520, 2_600]);
        let leader = shown(8, &times.collect::<Vec<_>>());
        let follower = shown(8, &[(Stage::Received, 90), (Stage::Acknowledged, 120)]);
        let nodes = [leader, follower];
        let stages = Stages::of(&calls, &nodes, Nanos(2_000), true);
        let longest = stages.parts().map(|(_, part)| (part.count(), part.max_ns().unwrap_or(0)));
        let expected = [100, 10, 40, 350, 20, 80, 200, 30].map(|ns| (1, ns));
        assert_eq!(longest.collect::<Vec<_>>(), expected);
        assert_eq!(expected[..7].iter().map(|(_, ns)| ns).sum::<u64>(), 800);
        let none = Stages::of(&calls, &nodes, Nanos(2_001), true);
        assert!(none.parts().all(|(_, part)| part.count() == 0), "that was the warm-up");

        // The client's clock is now far ahead of the leader's.
        calls.answered[0].sent = Nanos(72_000);
        calls.answered[0].answered = Nanos(72_800);
        let apart = Stages::of(&calls, &nodes, Nanos(0), false);
        let longest: Vec<_> = apart.parts().filter_map(|(_, part)| part.max_ns()).collect();
        assert_eq!(longest, [300, 10, 40, 350, 20, 80, 30]);
    }
}
