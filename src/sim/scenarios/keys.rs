//! Clients repeat keyed commands at random, through a guest's faults, while the keys expire.

use std::collections::BTreeMap;
use std::io;

use crossbeam_channel::{Sender, unbounded};
use zerocopy::IntoBytes;

use crate::workload::guest::{Cluster, Guest};
use quorate_base::frame::Kind;
use quorate_base::frame::keyed::KeyItem;
use quorate_base::limits::COMMAND_PREFIX_BYTES;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;
use quorate_machine::service::{Context, Rejection, Reply, Service};
use quorate_replica::clients::key_expiry::set_key_lifetime;

const LIFETIME_NS: u64 = Nanos::SECOND / 2;
const KEYS: u64 = 40;

/// Counts its commands, and reports the entry of each with the count that it has reached.
struct Counter {
    count: u64,
    kept: u64,
    applied: Sender<(u64, u64)>,
}

impl Service for Counter {
    fn name(&self) -> &'static str {
        "counter"
    }
    fn begin(&mut self) {
        self.kept = self.count;
    }
    fn keep(&mut self) {}
    fn roll_back(&mut self) {
        self.count = self.kept;
    }
    fn apply(
        &mut self,
        cx: &Context<'_>,
        _: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.count += 1;
        let _ = self.applied.send((cx.sequence.0, self.count));
        reply.write(&self.count.to_le_bytes())
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, writer: &mut dyn io::Write) -> io::Result<()> {
        writer.write_all(&self.count.to_le_bytes())
    }
    fn restore(&mut self, reader: &mut dyn io::Read) -> io::Result<()> {
        reader.read_exact(self.count.as_mut_bytes())
    }
    fn state_hash(&self) -> u64 {
        self.count
    }
}

/// Returns how many commands were repeats, and how many came after their key's expiry.
fn run(seed: u64) -> [usize; 2] {
    let (applied, reports) = unbounded();
    let build = move || -> Box<dyn Service> {
        Box::new(Counter { count: 0, kept: 0, applied: applied.clone() })
    };
    let mut cluster = Cluster::new(seed, &Guest::new(Box::new(build), None, vec![None; 3]));
    let mut random = Prng::new(seed);
    let mut commands = Vec::new();
    while !cluster.is_over() {
        while let Some(client) = cluster.idle_client() {
            let key = 1 + random.below(KEYS) as u8;
            cluster.submit(client, vec![vec![key], KeyItem::new([key; 16], 0).as_bytes().to_vec()]);
        }
        for process in cluster.world.machines.iter_mut().filter_map(|it| it.process.as_mut()) {
            set_key_lifetime(&mut process.core, LIFETIME_NS);
        }
        cluster.step().unwrap_or_else(|it| panic!("seed {seed}: {}: {}", it.checker, it.text));
        while let Some((header, payload)) = cluster.next_entry() {
            if header.kind() == Some(Kind::CommandBatch) {
                let key = payload[COMMAND_PREFIX_BYTES + size_of::<u32>()];
                commands.push((header.sequence().0, header.timestamp().0, key));
            }
        }
        while cluster.next_state().is_some() {}
    }
    let mut counts = BTreeMap::new();
    for (entry, count) in reports.try_iter() {
        assert_eq!(*counts.entry(entry).or_insert(count), count, "seed {seed}: entry {entry}");
    }
    let mut applied_at = BTreeMap::new();
    let mut tallies = [0; 2];
    for (entry, time, key) in commands {
        if !counts.contains_key(&entry) {
            tallies[0] += usize::from(applied_at.contains_key(&key));
        } else if let Some(earlier) = applied_at.insert(key, time) {
            assert!(time - earlier > LIFETIME_NS, "seed {seed}: entry {entry} is applied twice");
            tallies[1] += 1;
        }
    }
    tallies
}

#[test]
fn no_key_is_applied_twice_within_its_lifetime() {
    let tallies: Vec<_> = (0..30).map(run).collect();
    let total = |index: usize| tallies.iter().map(|it| it[index]).sum::<usize>();
    assert!(total(0) > 1000 && total(1) > 100, "{tallies:?}");
}
