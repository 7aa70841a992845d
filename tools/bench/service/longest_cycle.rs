//! The longest duty cycle of a cluster's core threads, and its cause in the service's own terms.

use std::collections::BTreeMap;
use std::path::Path;

use quorate::frame::Kind;
use quorate::io::log_reader::{LogReader, ReadOptions, Target};
use quorate::io::memory::hot_tier::told_tier;
use quorate::io::memory::shared_page::SharedReader;
use quorate::runtime::config::Settings;
use quorate::typed::Schema;
use quorate::types::Sequence;
use serde_json::{Value, json};

/// The most kinds of entry that a cause lists.
const KINDS_MAX: usize = 5;

#[derive(Clone, Debug)]
pub(super) struct LongestCycle {
    /// CPU time of the core thread.
    pub(super) ns: u64,
    node: usize,
    cause: String,
}

impl LongestCycle {
    /// Replaces `longest` if a node has had a longer cycle. Call it often, because the entries that
    /// it names may soon leave the log.
    pub(super) fn update(longest: &mut Option<Self>, nodes: &[Settings], schema: Option<&Schema>) {
        for (node, settings) in nodes.iter().enumerate() {
            let data_dir = &settings.node.data_dir;
            let Some([ns, cause, first, last]) = counters(data_dir) else { continue };
            if ns <= longest.as_ref().map_or(0, |it| it.ns) {
                continue;
            }
            let entries = || entries(data_dir, first, last, schema);
            let cause = match (cause, first) {
                (1, _) => entries(),
                (2, _) => "a query".to_owned(),
                (_, 0) => "network and log work; it applied no entry".to_owned(),
                _ => format!("no single entry; it applied {}", entries()),
            };
            *longest = Some(Self { ns, node, cause });
        }
    }

    pub(super) fn to_text(&self) -> String {
        let Self { ns, node, cause } = self;
        format!("{} us of CPU time on node {node}, caused by {cause}", ns / 1000)
    }

    pub(super) fn to_json(&self) -> Value {
        json!({"cpu_us": self.ns as f64 / 1e3, "node": self.node, "cause": self.cause})
    }
}

/// `None` for a node of a release that lacks these counters.
fn counters(data_dir: &Path) -> Option<[u64; 4]> {
    let page = SharedReader::open(&told_tier(data_dir).ok()?).ok()?;
    let words: BTreeMap<_, _> = page.words().collect();
    let word = |name: &str| words.get(format!("longest_cycle_{name}").as_str()).copied();
    Some([word("cpu_ns")?, word("cause")?, word("first")?, word("last")?])
}

fn entries(data_dir: &Path, first: u64, last: u64, schema: Option<&Schema>) -> String {
    let kinds = kinds(data_dir, first, last, schema).filter(|kinds| !kinds.is_empty());
    let mut kinds: Vec<_> = kinds.into_iter().flatten().collect();
    kinds.sort_by_key(|(_, count)| *count); // a rare command is the likelier cause
    let named = kinds.iter().take(KINDS_MAX);
    let named = named.map(|(kind, count)| match count {
        1 => kind.clone(),
        _ => format!("{count} x {kind}"),
    });
    let named = named.collect::<Vec<_>>().join(", ");
    let named = if named.is_empty() { "no longer in the log" } else { &named };
    if first == last {
        format!("entry {first} ({named})")
    } else {
        format!("entries {first} to {last} ({named})")
    }
}

/// Counts the entries from `first` to `last` by what they are.
fn kinds(
    data_dir: &Path,
    first: u64,
    last: u64,
    schema: Option<&Schema>,
) -> Option<BTreeMap<String, u64>> {
    let target = Target::Sequence(Sequence(first));
    let mut reader = LogReader::open_for(data_dir, ReadOptions::default(), target).ok()?;
    reader.go_to(target).ok()?;
    let mut kinds = BTreeMap::new();
    while let Some(entry) = reader.next_frame().ok()?.filter(|it| it.header.sequence().0 <= last) {
        let kind = entry.header.kind()?;
        let names: Vec<_> = match kind {
            Kind::Command | Kind::CommandBatch => {
                entry.commands().map(|command| command_name(command, schema)).collect()
            }
            Kind::Padding => Vec::new(),
            _ => vec![kind.name().to_owned()],
        };
        for name in names {
            *kinds.entry(name).or_default() += 1;
        }
    }
    Some(kinds)
}

/// A typed command is named by its variant.
fn command_name(command: &[u8], schema: Option<&Schema>) -> String {
    let variant = match schema.and_then(|schema| schema.decode(&schema.command, command).ok()) {
        Some(Value::String(name)) => Some(name),
        Some(Value::Object(fields)) if fields.len() == 1 => fields.keys().next().cloned(),
        _ => None,
    };
    variant.map_or_else(|| "command".to_owned(), |name| format!("command {name}"))
}
