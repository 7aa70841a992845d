//! Explains the slowest commands of a run by the waits that the leaders have recorded in the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use quorate_admin::telemetry::slow_files::{Held, SlowRecord};
use quorate_base::types::GroupId;
use quorate_replica::waits::{Cause, SLOW_BATCH_NS};

use super::svg::{Axis, Chart, Line, escape};
use crate::failure::Failure;
use crate::slow::{Collected, Recorders, awaited, milliseconds};

const QUICK: &str = "under 1 ms";
const GENERATOR: &str = "generator";
/// The wait of other entries counts only if it alone covers a latency divided by this.
const OUTAGE_DIVISOR: u64 = 8;
/// A node's clock is judged only by at least this many commands.
const CLOCK_SAMPLES_MIN: usize = 3;
const HEADINGS: [&str; 5] = ["tail by cause", "samples", "slowest", "entry", "waited for"];

/// How the leader knows the sender of a command.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Sender {
    Session(u64),
    /// A gateway does not reveal the session that it opens with its trader's identity.
    Identity(String),
}

impl Sender {
    fn is(&self, held: Held) -> bool {
        match self {
            Self::Session(session) => held.session == *session,
            Self::Identity(name) => held.identity.is_some_and(|it| it.as_str() == name),
        }
    }
}

/// The slowest command of one slice of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// Nanoseconds since 1970.
    due_ns: u64,
    latency_ns: u64,
    /// A gateway does not reveal it.
    entry: Option<u64>,
    sender: Option<Sender>,
    /// The part of the latency that the cause accounts for.
    explained_ns: u64,
    cause: String,
    waited_for: String,
}

impl Sample {
    /// `paused_ns` is the part of the latency in which the generator did not run.
    pub(super) fn new(due_ns: u64, latency_ns: u64, entry: Option<u64>, paused_ns: u64) -> Self {
        let (cause, waited_for, explained_ns) = if latency_ns < SLOW_BATCH_NS {
            (QUICK, "", latency_ns)
        } else if paused_ns >= latency_ns / 2 {
            (GENERATOR, "the CPU of the load generator", paused_ns)
        } else {
            ("unknown", "no node was read; pass --remote or --also", 0)
        };
        Self {
            due_ns,
            latency_ns,
            entry,
            sender: None,
            explained_ns,
            cause: cause.into(),
            waited_for: waited_for.into(),
        }
    }

    pub(super) fn sent_by(self, sender: Option<Sender>) -> Self {
        Self { sender, ..self }
    }

    fn period(&self) -> Range<u64> {
        self.due_ns..self.due_ns.saturating_add(self.latency_ns)
    }

    /// `records` are in the order of their beginnings. `sent` has the entries that are known to be of this run.
    fn explain(&mut self, records: &[SlowRecord], sent: &BTreeSet<u64>) {
        let period = self.period();
        let shared =
            |it: &SlowRecord| it.batch.began().max(period.start)..it.batch.ended().min(period.end);
        // A command does not wait for later entries, except for the one that opens a term.
        let is_ahead = |it: &SlowRecord| {
            self.entry.is_none_or(|entry| it.batch.first <= entry)
                || it.batch.cause() == Cause::Election
        };
        let is_own = |it: &SlowRecord| sent.range(it.batch.first..=it.batch.last).next().is_some();
        let shared_ns = |it: &SlowRecord| covered_ns([shared(it)]);
        let mut near: Vec<_> = records.iter().filter(|it| !shared(it).is_empty()).collect();
        let may_be_held = self.sender.is_none() && near.iter().any(|it| it.held().is_some());
        near.retain(|&it| match it.held() {
            Some(held) => self.sender.as_ref().is_some_and(|sender| sender.is(held)),
            // Many short waits of other entries show that the cluster was serving, not what held this command.
            None => {
                is_ahead(it) && (is_own(it) || shared_ns(it) >= self.latency_ns / OUTAGE_DIVISOR)
            }
        });
        let half_ns = self.latency_ns / 2;
        let held_ns = covered_ns(near.iter().copied().filter(|it| it.held().is_some()).map(shared));
        if near.iter().any(|it| it.held().is_none() && shared_ns(it) > half_ns) {
            // A hold goes on during an outage, which is then the better explanation.
            near.retain(|it| it.held().is_none());
        } else if held_ns > half_ns {
            // The short waits in the log do not delay a command that is kept out of it.
            near.retain(|it| it.held().is_some());
        }
        let of = |cause: Cause| near.iter().copied().filter(move |it| it.batch.cause() == cause);
        let by_cause = Cause::ALL.map(|cause| (cause, covered_ns(of(cause).map(shared))));
        let large = by_cause.into_iter().filter(|(_, ns)| *ns > self.latency_ns / 3);
        let best = large.max_by_key(|(_, ns)| *ns);
        let recorded_ns = covered_ns(near.iter().copied().map(shared));
        // A generator that shares its CPU pauses often, but that matters only while no node waits.
        let rival_ns = if self.cause == GENERATOR {
            (self.explained_ns / 4 * 3).min(self.latency_ns / 2)
        } else {
            self.explained_ns
        };
        if let Some((cause, explained_ns)) = best.filter(|_| recorded_ns > rival_ns)
            && let Some(record) = of(cause).max_by_key(|it| shared_ns(it))
        {
            self.explained_ns = explained_ns;
            self.cause = record.batch.cause().name().into();
            self.waited_for = awaited(record);
        } else if self.explained_ns == 0 && may_be_held {
            self.waited_for =
                "the leader held a session; --credential shows whether it is this one".into();
        } else if self.explained_ns == 0 {
            self.waited_for = "no measured wait explains it".into();
        }
    }
}

/// The length of the union of periods, which are in the order of their starts.
pub(super) fn covered_ns(periods: impl IntoIterator<Item = Range<u64>>) -> u64 {
    let mut reached = 0;
    let new_ns = |period: Range<u64>| {
        let start = period.start.max(reached);
        reached = reached.max(period.end);
        period.end.saturating_sub(start)
    };
    periods.into_iter().map(new_ns).sum()
}

/// Gives the samples their causes. The other arguments are those of [`Recorders::collect`].
pub(super) fn explain(
    samples: &mut [Sample],
    recorders: &Recorders,
    own: Option<&Path>,
    group: Option<GroupId>,
) -> Result<(), Failure> {
    let periods = samples.iter().map(Sample::period);
    let period = periods.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end));
    let collected = recorders.collect(own, group, &period.unwrap_or_default())?;
    explain_by(samples, &collected);
    Ok(())
}

/// A lower bound on how far a leader's clock is from the generator's. With equal clocks, the wait of a
/// batch lies within the latency of its first entry.
fn disagreement_ns(samples: &[Sample], records: &[SlowRecord]) -> u64 {
    let periods: BTreeMap<_, _> = samples.iter().map(|it| (it.entry, it.period())).collect();
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for SlowRecord { node, batch, .. } in records.iter().filter(|it| it.held().is_none()) {
        let Some(period) = periods.get(&Some(batch.first)) else { continue };
        let early_ns = period.start.saturating_sub(batch.received);
        let late_ns = batch.ended().saturating_sub(period.end);
        by_node.entry(node).or_default().push(early_ns.max(late_ns));
    }
    // A few records may be of truncated entries, whose numbers were used again.
    let median = |mut gaps: Vec<u64>| {
        gaps.sort_unstable();
        gaps[gaps.len() / 2]
    };
    by_node.into_values().filter(|it| it.len() >= CLOCK_SAMPLES_MIN).map(median).max().unwrap_or(0)
}

fn explain_by(samples: &mut [Sample], collected: &Collected) {
    let apart_ns = disagreement_ns(samples, &collected.records);
    let sent: BTreeSet<_> = samples.iter().filter_map(|it| it.entry).collect();
    for sample in samples.iter_mut().filter(|it| collected.nodes > 0 && it.cause != QUICK) {
        if sample.latency_ns < apart_ns {
            if sample.explained_ns == 0 {
                sample.waited_for =
                    format!("the clocks differ by {} or more", milliseconds(apart_ns));
            }
            continue;
        }
        sample.explain(&collected.records, &sent);
        let is_lost = |&(time, bound_ns): &(u64, u64)| {
            sample.due_ns < time && sample.latency_ns / 3 < bound_ns
        };
        if sample.explained_ns == 0 && collected.overwritten.iter().any(is_lost) {
            sample.waited_for = "the node has overwritten its records".into();
        }
    }
}

/// The samples of each cause. The slowest sample is first, and so is its cause.
fn by_cause(samples: &[Sample]) -> Vec<Vec<&Sample>> {
    let mut sorted: Vec<_> = samples.iter().collect();
    sorted.sort_by_key(|sample| u64::MAX - sample.latency_ns);
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for sample in sorted {
        groups.entry(&sample.cause).or_default().push(sample);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| u64::MAX - group[0].latency_ns);
    groups
}

/// The headings and a row for each cause, or nothing.
fn rows(samples: &[Sample]) -> Vec<[String; HEADINGS.len()]> {
    let row = |group: Vec<&Sample>| {
        let Sample { cause, latency_ns, entry, waited_for, .. } = group[0].clone();
        let entry = entry.map_or("-".to_owned(), |entry| entry.to_string());
        [cause, group.len().to_string(), milliseconds(latency_ns), entry, waited_for]
    };
    let headings = (!samples.is_empty()).then(|| HEADINGS.map(str::to_owned));
    headings.into_iter().chain(by_cause(samples).into_iter().map(row)).collect()
}

pub(super) fn to_text(samples: &[Sample]) -> String {
    let mut text = String::new();
    for [cause, count, slowest, entry, waited_for] in rows(samples) {
        let line = format!("{cause:<14}{count:>8}{slowest:>12}{entry:>12}  {waited_for}");
        let _ = writeln!(text, "{}", line.trim_end()); // writing to a `String` cannot fail
    }
    text
}

pub(super) fn to_html(samples: &[Sample]) -> String {
    let Some(start_ns) = samples.iter().map(|it| it.due_ns).min() else { return String::new() };
    let dot = |it: &&Sample| ((it.due_ns - start_ns) as f64 / 1e9, it.latency_ns as f64 / 1e6);
    let line = |group: Vec<&Sample>| Line {
        name: group[0].cause.clone(),
        points: Vec::new(),
        dots: group.iter().map(dot).collect(),
    };
    let chart = Chart {
        title: "The slowest commands over time, by cause".to_owned(),
        x: Axis::linear("seconds since the start"),
        y: Axis::logarithmic("ms"),
        lines: by_cause(samples).into_iter().map(line).collect(),
        ..Chart::default()
    };
    let mut html = chart.to_svg() + "<table class=\"tail\">";
    for (index, [first, rest @ ..]) in rows(samples).into_iter().enumerate() {
        let tag = if index == 0 { "th" } else { "td" };
        let cells = rest.map(|cell| format!("<{tag}>{}</{tag}>", escape(&cell))).concat();
        let _ = writeln!(html, "<tr><th>{}</th>{cells}</tr>", escape(&first));
    }
    html + "</table>\n"
}

#[cfg(test)]
mod tests {
    use quorate_base::types::{Nanos, SessionId, Timestamp};
    use quorate_replica::waits::Hold;

    use super::*;

    const MS: u64 = SLOW_BATCH_NS;

    #[test]
    fn sample_gets_only_a_cause_that_covers_much_of_its_wait() {
        let waits = [(Cause::Cpu, 100, 9), (Cause::Cpu, 100, 9), (Cause::Disk, 105, 15)];
        let records = waits.map(|(cause, at, ms)| {
            let mut record = SlowRecord::default();
            record.batch.first = 5;
            record.batch.last = 5;
            record.batch.received = at * MS;
            record.batch.waits_ns[cause as usize] = ms * MS;
            record
        });
        for (latency, entry, paused, cause) in [
            (21, 5, 0, "disk"),
            (21, 5, 21, "disk"),
            (21, 4, 0, "unknown"),
            (90, 5, 0, "unknown"),
            (30, 5, 30, "disk"),
            (50, 5, 45, "generator"),
        ] {
            let mut sample = Sample::new(100 * MS, latency * MS, Some(entry), paused * MS);
            sample.explain(&records, &BTreeSet::from([entry]));
            assert_eq!(sample.cause, cause, "{sample:?}");
        }
    }

    #[test]
    fn wait_shorter_than_the_disagreement_of_the_clocks_has_no_cause() {
        let waits = [(1, 0, 10), (2, 10, 10), (3, 20, 10), (4, 30, 500), (5, 530, 10)];
        for (node_ms, short) in [(1000, "disk"), (1020, "unknown"), (980, "unknown")] {
            let records = waits.map(|(entry, at, ms)| {
                let mut record = SlowRecord::default();
                record.batch.first = entry;
                record.batch.last = entry;
                record.batch.received = (node_ms + at) * MS;
                record.batch.waits_ns[Cause::Disk as usize] = ms * MS;
                record
            });
            let mut samples =
                waits.map(|(entry, at, ms)| Sample::new((1000 + at) * MS, ms * MS, Some(entry), 0));
            let collected = Collected { records: records.into(), nodes: 1, ..Collected::default() };
            explain_by(&mut samples, &collected);
            assert_eq!(samples[0].waited_for.contains("differ by 20.0 ms"), node_ms != 1000);
            assert_eq!(samples.map(|it| it.cause), [short, short, short, "disk", short]);
        }
    }

    #[test]
    fn text_of_a_run_file_stays_text_in_the_page() {
        let sample =
            Sample { cause: "<b>".into(), waited_for: "<b>".into(), ..Sample::new(0, MS, None, 0) };
        assert_eq!(to_html(&[sample]).matches("&lt;b&gt;").count(), 3);
    }

    #[test]
    fn hold_explains_only_the_commands_of_its_sender_and_no_outage() {
        let record = |entry| {
            let mut record = SlowRecord::default();
            record.batch.first = entry;
            record.batch.last = entry;
            record.batch.received = entry * MS;
            record.batch.waits_ns[Cause::Cpu as usize] = MS;
            record
        };
        let mut records: Vec<_> = (0..100_u64).map(record).collect();
        let hold = Hold {
            session: SessionId(7),
            identity: "alice".parse().ok(),
            cause: Cause::Events,
            until: Nanos(80 * MS),
            ..Hold::default()
        };
        records.insert(0, SlowRecord::of_hold(&hold, Timestamp(80 * MS)));
        let cause = |records: &[SlowRecord], sender, own_entries: u64| {
            let mut sample = Sample::new(0, 92 * MS, None, 0).sent_by(sender);
            sample.explain(records, &(0..own_entries).collect());
            sample.cause
        };
        assert_eq!(cause(&records, Some(Sender::Session(7)), 100), "events");
        assert_eq!(cause(&records, Some(Sender::Identity("alice".into())), 0), "events");
        for other in [Some(Sender::Session(8)), Some(Sender::Identity("bob".into())), None] {
            assert_eq!(cause(&records, other, 0), "unknown");
        }
        records[9].batch.waits_ns[Cause::Disk as usize] = 70 * MS;
        assert_eq!(cause(&records, Some(Sender::Session(7)), 0), "disk");
    }
}
