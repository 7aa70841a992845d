//! Latency traces as JSON: when a sampled entry reached each stage on a node.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use quorate_base::link::{EntryStages, Layout, Stage};
use quorate_base::types::{Chain, Nanos, Sequence};

/// The key in the result of [`told`] for the time at which the node received the entry, in
/// nanoseconds since the Unix epoch. Its value is null if the node has not read its wall clock yet.
pub const TIME_KEY: &str = "time_ns";

/// The answer to the admin command `stages`. It serializes as the object that [`told`] returns.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Trace {
    /// `received_ns` is the value of [`TIME_KEY`]. `stages` has the nanoseconds from then until each
    /// later stage that the entry has reached.
    Recorded { received_ns: Option<u64>, stages: Vec<(Stage, u64)> },
    /// The entry has no trace. The node samples one entry in `every`, and holds `first` to `last`.
    Missing { every: u64, first: Option<u64>, last: Option<u64> },
}

impl Trace {
    fn to_object(&self) -> Map<String, Value> {
        let mut object = Map::new();
        match self {
            Self::Recorded { received_ns, stages } => {
                object.insert(TIME_KEY.into(), json!(received_ns));
                for (stage, after) in stages {
                    object.insert(format!("{}_ns", stage.name()), json!(after));
                }
            }
            Self::Missing { every, first, last } => {
                object.insert("recorded_every".into(), json!(every));
                object.insert("recorded_first".into(), json!(first));
                object.insert("recorded_last".into(), json!(last));
            }
        }
        object
    }
}

impl Serialize for Trace {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        self.to_object().serialize(output)
    }
}

impl<'de> Deserialize<'de> for Trace {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let object = Map::deserialize(input)?;
        let number = |key: &str| object.get(key).and_then(Value::as_u64);
        let latency = |stage: &Stage| Some((*stage, number(&format!("{}_ns", stage.name()))?));
        Ok(if object.contains_key(TIME_KEY) {
            let stages = Stage::ALL[1..].iter().filter_map(latency).collect();
            Self::Recorded { received_ns: number(TIME_KEY), stages }
        } else {
            Self::Missing {
                every: number("recorded_every").unwrap_or(0),
                first: number("recorded_first"),
                last: number("recorded_last"),
            }
        })
    }
}

/// The latency trace of one entry, from a page of counters. It has [`TIME_KEY`], by the node's wall
/// clock, and the nanoseconds from then until each later stage.
///
/// If the entry was not sampled or has been overwritten, the result instead says which entries are
/// recorded: `recorded_every`, `recorded_first` and `recorded_last`.
#[must_use]
pub fn told(
    layout: &Layout,
    values: &[u64],
    sequence: Sequence,
    chain: Chain,
) -> Map<String, Value> {
    trace(layout, values, sequence, chain).to_object()
}

/// Finds the latency trace of one entry in a page of counters.
#[doc(hidden)]
#[must_use]
pub fn trace(layout: &Layout, values: &[u64], sequence: Sequence, chain: Chain) -> Trace {
    let word = |name: &str| {
        let number = layout.names().iter().position(|found| found == name)?;
        values.get(number).copied()
    };
    let all = EntryStages::all(layout, values);
    let every = word("stages_every").unwrap_or(0);
    // The sampled commands of a run share its checksum, and the row of the last of them.
    let is_sampled = sequence.0.is_multiple_of(every);
    let rows = all.iter().filter(|one| {
        one.chain == chain && (one.sequence == sequence || is_sampled && one.sequence > sequence)
    });
    let found = rows.min_by_key(|one| one.sequence);
    let Some((found, received)) = found.and_then(|one| Some((one, one.at(Stage::Received)?)))
    else {
        let numbers = || all.iter().map(|one| one.sequence.0);
        return Trace::Missing { every, first: numbers().min(), last: numbers().max() };
    };
    let anchor = word("time").zip(word("clock")).filter(|(time, _)| *time > 0);
    let latency = |stage: &Stage| Some((*stage, found.between(Stage::Received, *stage)?));
    Trace::Recorded {
        received_ns: anchor.map(|(time, clock)| by_the_wall(received, time, clock)),
        stages: Stage::ALL[1..].iter().filter_map(latency).collect(),
    }
}

/// For each stage, the latency from an entry's arrival over all traces in a page of counters: the
/// 50th, 90th and 99th percentile, and the maximum.
#[must_use]
#[inline]
pub fn summary(layout: &Layout, values: &[u64]) -> Value {
    let all = EntryStages::all(layout, values);
    let of = |stage: &Stage| {
        let times = all.iter().filter_map(|one| one.between(Stage::Received, *stage));
        let mut times: Vec<_> = times.collect();
        times.sort_unstable();
        let last = times.len().checked_sub(1)?;
        let at = |percent: usize| times[last * percent / 100];
        Some(json!({
            "name": stage.name(), "count": times.len(), "p50_ns": at(50), "p90_ns": at(90),
            "p99_ns": at(99), "longest_ns": at(100),
        }))
    };
    Stage::ALL[1..].iter().filter_map(of).collect()
}

/// Converts a monotonic time to nanoseconds since the Unix epoch. `time` and `clock` are
/// simultaneous readings of the wall clock and the monotonic clock.
fn by_the_wall(at: Nanos, time: u64, clock: u64) -> u64 {
    let since = at.0.wrapping_sub(clock).cast_signed();
    time.saturating_add_signed(since)
}

#[cfg(test)]
mod tests {
    use core::sync::atomic::Ordering::Relaxed;

    use super::*;
    use quorate_base::frame::Predecessor;
    use quorate_base::link::SharedWords;
    use quorate_base::types::{Position, Term};

    #[test]
    fn trace_is_read_as_it_was_written() {
        for trace in [
            Trace::Recorded { received_ns: Some(7), stages: vec![(Stage::Sent, 3)] },
            Trace::Recorded { received_ns: None, stages: Vec::new() },
            Trace::Missing { every: 64, first: Some(128), last: None },
        ] {
            assert_eq!(Trace::deserialize(json!(trace)).unwrap(), trace);
        }
    }

    #[test]
    fn an_entry_is_told_by_what_came_after_its_arrival_or_why_it_is_not() {
        let words = SharedWords::default();
        words.stages_every.store(64, Relaxed);
        words.clock.store(5_000, Relaxed);
        words.time.store(1_000_000, Relaxed);
        let layout = Layout::parse(&SharedWords::layout()).unwrap();
        let entry = |sequence: u64| Predecessor {
            position: Position(sequence * 96),
            sequence: Sequence(sequence),
            term: Term(1),
            chain: Chain(7),
        };
        let tell = |number: u64, chain| {
            let told = told(&layout, &words.values(), Sequence(number), Chain(chain));
            Value::Object(told)
        };
        assert_eq!(
            tell(64, 7),
            json!({ "recorded_every": 64, "recorded_first": null, "recorded_last": null })
        );
        for (row, number) in [(0, 64), (1, 128)] {
            let row = words.stage_row(row);
            row.begin(entry(number));
            row.received.store(4_000, Relaxed);
            row.applied.store(4_000 + number, Relaxed);
        }
        assert_eq!(tell(128, 7), json!({ "time_ns": 999_000, "applied_ns": 128 }));
        let none = json!({ "recorded_every": 64, "recorded_first": 64, "recorded_last": 128 });
        assert_eq!(tell(128, 8), none, "another entry had that number");
        assert_eq!(tell(65, 7), none);
        let applied = json!([{
            "name": "applied", "count": 2, "p50_ns": 64, "p90_ns": 64, "p99_ns": 64, "longest_ns": 128,
        }]);
        assert_eq!(summary(&layout, &words.values()), applied);
    }
}
