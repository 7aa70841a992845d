//! Collects the slow batches and the holds that leaders have recorded, and puts them into words.

pub mod list;

use std::cmp::Reverse;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use quorate_admin::client::AdminClient;
use quorate_admin::operator_file::OperatorFile;
use quorate_admin::protocol::Request;
use quorate_admin::protocol::response::Exported;
use quorate_admin::remote_list;
use quorate_admin::telemetry::slow_files::{Held, SlowRecord};
use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_base::types::{GroupId, Timestamp};
use quorate_replica::waits::{Cause, SlowBatch};

use crate::failure::Failure;
use crate::log::render::time_text;

// Not a doc comment: clap would use it as the help of the enclosing subcommand.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct Recorders {
    /// Also read the timings in this data directory, or in this directory of a local cluster (repeatable)
    #[arg(long, value_name = "DIR")]
    pub(crate) also: Vec<PathBuf>,
    /// Also fetch the slow batches from these HTTP addresses of nodes, comma-separated
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    remote: Vec<String>,
    /// Credential for --remote, from `quorate operator issue` [default: `QUORATE_OPERATOR`]
    #[arg(long, value_name = "FILE", requires = "remote")]
    operator: Option<PathBuf>,
}

/// What the nodes have recorded, oldest first.
#[derive(Default)]
pub(crate) struct Collected {
    pub(crate) records: Vec<SlowRecord>,
    /// How many nodes were read, and how many could not be.
    pub(crate) nodes: usize,
    pub(crate) failures: usize,
    /// See [`SlowRecord::overwritten`].
    pub(crate) overwritten: Vec<(u64, u64)>,
}

impl Recorders {
    pub(crate) fn is_empty(&self) -> bool {
        self.also.is_empty() && self.remote.is_empty()
    }

    /// The nodes in `QUORATE_REMOTE`, unless the flags name some.
    fn or_from_environment(&self) -> Self {
        let mut all = self.clone();
        if all.is_empty() {
            let list = std::env::var("QUORATE_REMOTE").unwrap_or_default();
            all.remote
                .extend(list.split([',', ' ']).filter(|it| !it.is_empty()).map(str::to_owned));
        }
        all
    }

    /// Reads the credential, if one is needed.
    pub(crate) fn operator(&self) -> Result<Option<OperatorFile>, Failure> {
        if self.remote.is_empty() {
            return Ok(None);
        }
        let file = self.operator.clone().or(std::env::var_os("QUORATE_OPERATOR").map(Into::into));
        let file = file.ok_or_else(|| Failure::usage("--remote needs --operator FILE"))?;
        OperatorFile::read(&file).map(Some).map_err(Failure::usage)
    }

    /// Reads the nodes of the flags, and those at `own`. One that fails is reported and left out,
    /// because the failure of a node is often what is being investigated.
    pub(crate) fn collect(
        &self,
        own: Option<&Path>,
        group: Option<GroupId>,
        period: &Range<u64>,
    ) -> Result<Collected, Failure> {
        let mut results = Vec::new();
        let mut directories = own.map(data_directories).unwrap_or_default();
        for path in &self.also {
            let found = data_directories(path);
            if found.is_empty() {
                results.push(Err(Failure::file(path, "not the data directory of a node")));
            }
            directories.extend(found);
        }
        directories.sort_unstable();
        directories.dedup();
        // A caller that names a cluster compares the times itself, and may be reading an undone log.
        let wants_undone = group.is_some() || own.is_some_and(is_set_aside);
        let read = if wants_undone { SlowRecord::read } else { SlowRecord::read_current };
        for path in &directories {
            results.push(read(path, period).map_err(|error| Failure::file(path, error)));
        }
        for address in &self.remote {
            results.extend(self.operator()?.map(|operator| fetch(address, operator, period)));
        }
        let mut all = Collected::default();
        for result in results {
            match result {
                Ok(records) => {
                    all.nodes += 1;
                    all.overwritten.extend(
                        SlowRecord::overwritten(&records).filter(|(time, _)| *time > period.start),
                    );
                    all.records.extend(records.iter().filter(|record| record.overlaps(period)));
                }
                Err(failure) => {
                    all.failures += 1;
                    complain(&format_args!("cannot read slow batches: {failure}"));
                }
            }
        }
        all.records.retain(|record| group.is_none_or(|group| group.0 == record.group));
        all.records.retain(|record| record.batch.first <= record.batch.last);
        all.records.sort_by_key(|record| (record.batch.began(), record.batch.first));
        all.records.dedup_by_key(|record| record.batch);
        for &(time, bound_ns) in &all.overwritten {
            let bound = (bound_ns < u64::MAX).then(|| format!(" under {}", milliseconds(bound_ns)));
            complain(&format_args!(
                "a node has overwritten waits{} from before {}",
                bound.unwrap_or_default(),
                time_text(Timestamp(time))
            ));
        }
        let missed = all.records.iter().fold(0, |sum, record| record.missed.saturating_add(sum));
        if missed > 0 {
            complain(&format_args!(
                "warning: a full disk or an overloaded host has kept {missed} slow batches from being recorded"
            ));
        }
        drop_outgrown(&mut all.records);
        Ok(all)
    }
}

/// Keeps only the longest record of each hold, and puts all in the order of their beginnings.
fn drop_outgrown(records: &mut Vec<SlowRecord>) {
    let hold = |it: &SlowRecord| it.held().map(|held| (it.group, it.batch.term, held));
    records.sort_by_cached_key(|it| hold(it).map(|hold| (hold, Reverse(it.batch.unread_ns))));
    records.dedup_by(|next, kept| next.held().is_some() && hold(next) == hold(kept));
    records.sort_by_key(|it| (it.batch.began(), it.batch.first));
}

fn is_set_aside(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".set-aside-"))
}

/// `path` if a node has run there, and the other nodes of a cluster that is laid out as `init` does it.
fn data_directories(path: &Path) -> Vec<PathBuf> {
    let Ok(mut path) = path.canonicalize() else { return Vec::new() };
    // The files stay behind when a log is set aside.
    if is_set_aside(&path) {
        path.pop();
    }
    let is_named = |path: &Path| {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"node-"))
    };
    let cluster = path.parent().filter(|_| is_named(&path)).unwrap_or(&path);
    let entries = fs::read_dir(cluster).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> = entries.filter(|path| is_named(path)).collect();
    all.push(path);
    all.retain(|path| SlowRecord::may_be_in(path));
    all
}

fn fetch(
    address: &str,
    operator: OperatorFile,
    period: &Range<u64>,
) -> Result<Vec<SlowRecord>, Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::failed(format_args!("{}: {error}", escape::text(address)))
    };
    let channel = remote_list::open(address, operator).map_err(|error| failed(&error))?;
    let answer = AdminClient(&*channel).ask(&Request::Slow(period.start, period.end));
    let Exported { text } = answer.map_err(|error| failed(&error))?;
    let bytes = hex::decode(text.unwrap_or_default()).map_err(|error| failed(&error))?;
    Ok(SlowRecord::decode(&bytes))
}

pub(crate) fn milliseconds(ns: u64) -> String {
    format!("{:.1} ms", ns as f64 / 1e6)
}

fn followers(batch: &SlowBatch) -> Vec<u16> {
    batch.followers.iter().filter_map(|stored| stored.checked_sub(1)).collect()
}

/// What the batch has mostly waited for.
pub(crate) fn awaited(record: &SlowRecord) -> String {
    describe(record, record.batch.cause())
}

/// A sentence on the first `ns` of a hold.
pub(crate) fn hold_sentence(record: &SlowRecord, held: Held, ns: u64) -> String {
    let who = match held {
        Held { session: 0, .. } => "the timers".to_owned(),
        Held { session, identity: None, .. } => format!("session {session}"),
        Held { session, identity: Some(name), .. } => {
            format!("session {session} ({})", name.as_str())
        }
    };
    format!("{who} waited {} for {}", milliseconds(ns), awaited(record))
}

fn describe(SlowRecord { node, batch, .. }: &SlowRecord, cause: Cause) -> String {
    match cause {
        Cause::Disk => format!("the disk of node {node}"),
        Cause::Followers => {
            let ids: Vec<_> = followers(batch).iter().map(u16::to_string).collect();
            match &ids[..] {
                [] => "the followers".to_owned(),
                [only] => format!("follower {only}"),
                [others @ .., last] => format!("followers {} and {last}", others.join(", ")),
            }
        }
        Cause::Command => match batch.slow_entries {
            [first, last] if first == last => format!("the service to apply entry {first}"),
            [first, last] => format!("the service to apply entries {first} to {last}"),
        },
        Cause::Query => format!("a slow query on node {node}"),
        Cause::Election => format!("the election of node {node} in term {}", batch.term),
        Cause::Cpu => format!("the CPU of node {node}"),
        Cause::Backlog => format!("the backlog of entries on node {node}"),
        Cause::Overload => format!("a turn at the overloaded service of node {node}"),
        Cause::Events => format!("room in the queue of service events on node {node}"),
    }
}

/// A sentence on an entry of the batch that has waited `measured_ns` since the leader read it.
pub(crate) fn sentence(record: &SlowRecord, measured_ns: u64) -> String {
    let batch = &record.batch;
    // The times before and after the leader read the entry each have their own cause.
    let in_log = SlowBatch { unread_ns: 0, ..*batch };
    let after = match in_log.measured_ns() {
        0 => String::new(),
        _ => format!(" for {}", describe(record, in_log.cause())),
    };
    let before = Cause::ALL.get(batch.unread_cause as usize);
    let before = before.map_or("an unknown cause".to_owned(), |cause| describe(record, *cause));
    let unread = match batch.unread_ns {
        0 => String::new(),
        ns => {
            format!("up to {} for {before} before the leader read it, and then ", milliseconds(ns))
        }
    };
    let ending =
        if batch.applied_ns == SlowBatch::UNREACHED { ", until the leadership ended" } else { "" };
    format!("waited {unread}{}{after}{ending}", milliseconds(measured_ns))
}

pub(crate) fn to_json(record: &SlowRecord) -> Value {
    let batch = &record.batch;
    let stage = |ns: u64| (ns != SlowBatch::UNREACHED).then_some(ns);
    let waits = Cause::ALL.map(Cause::name).into_iter().zip(batch.waits_ns);
    let mut all = json!({
        "cause": batch.cause().name(),
        "waited_for": awaited(record),
        "time": time_text(Timestamp(batch.received)),
        "node": record.node,
        "term": batch.term,
        "first": batch.first,
        "last": batch.last,
        "waited_ns": batch.measured_ns(),
        "unread_ns": batch.unread_ns,
        "durable_ns": stage(batch.durable_ns),
        "quorum_ns": stage(batch.quorum_ns),
        "applied_ns": stage(batch.applied_ns),
        "waits_ns": waits.filter(|(_, ns)| *ns > 0).collect::<Value>(),
        "followers": followers(batch),
        "slow_entries": (batch.slow_entries != [0; 2]).then_some(batch.slow_entries),
    });
    if let Some(held) = record.held() {
        all["time"] = json!(time_text(Timestamp(batch.began())));
        all["followers"] = json!([]);
        all["slow_entries"] = Value::Null;
        all["session"] = json!(held.session);
        all["identity"] = json!(held.identity.map(|name| name.as_str().to_owned()));
    }
    all
}

#[cfg(test)]
mod tests {
    use quorate_base::types::{Nanos, SessionId};
    use quorate_replica::waits::Hold;

    use super::*;

    #[test]
    fn hold_that_was_recorded_while_it_grew_counts_once() {
        let mut records = Vec::from([(1, 10), (2, 20), (1, 30)].map(|(session, ns)| {
            let hold = Hold { session: SessionId(session), until: Nanos(ns), ..Hold::default() };
            SlowRecord::of_hold(&hold, Timestamp(ns))
        }));
        drop_outgrown(&mut records);
        assert!(records.iter().map(|it| it.batch.unread_ns).eq([30, 20]));
    }

    #[test]
    fn waits_before_and_in_the_log_keep_their_own_causes() {
        let mut record = SlowRecord::default();
        record.batch.waits_ns[Cause::Disk as usize] = 9_000_000;
        record.batch.unread_ns = 8_000_000;
        for (number, words) in [(Cause::Cpu as u64, "the CPU"), (99, "an unknown cause")] {
            record.batch.unread_cause = number;
            let text = sentence(&record, 9_000_000);
            assert!(text.starts_with(&format!("waited up to 8.0 ms for {words}")), "{text}");
            assert!(text.ends_with("9.0 ms for the disk of node 0"), "{text}");
        }
    }
}
