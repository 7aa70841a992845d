//! `tag`: the cost of computing and verifying a datagram's MAC, against a cluster without keys.

use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::io::clock::SystemClock;
use quorate::limits::DATAGRAM_HEADER_BYTES;
use quorate::stream::auth::authenticator::Authenticator;
use quorate::stream::auth::keys::{Key, KeyKind, Keyring, SECRET_BYTES};
use quorate::stream::transport::datagram::{DatagramHeader, DatagramKind, FLAG_AEGIS};
use quorate::types::{GroupId, Leadership, NodeId};
use serde_json::{Map, Value, json};
use zerocopy::IntoBytes;

use crate::distribution::{Distribution, Unit};
use crate::environment::Environment;
use crate::output::{Output, Recorded, Round, When};
use crate::report::{Validity, heading, row};
use crate::settings::{distinct, within};

/// Datagrams per timed batch. Reading the clock costs as much as processing one.
const BATCH: usize = 32;
const UNIT: Unit = Unit::NanosecondsOfBatch(BATCH as u32);
const GROUP: GroupId = GroupId(1);

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench tag
  quorate-bench tag --sizes 64,1408 --out tags")]
pub(crate) struct TagArgs {
    /// Datagram sizes in bytes, including the header but not the MAC
    #[arg(long, value_delimiter = ',', default_values_t = [64, 256, 1408])]
    sizes: Vec<usize>,
    /// Number of batches of 32 datagrams at each size
    #[arg(long, default_value_t = 20_000)]
    batches: u64,
    #[command(flatten)]
    output: Output,
}

/// The results for one size: signing and verifying, with and without keys.
struct Measured {
    bytes: usize,
    when: When,
    series: [(&'static str, Distribution); 4],
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &TagArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    within("--batches", args.batches, 20, 10_000_000)?;
    for bytes in &args.sizes {
        within("--sizes", *bytes as u64, DATAGRAM_HEADER_BYTES as u64, 65_000)?;
    }
    distinct("--sizes", &args.sizes)?;
    args.output.prepare()?;
    let environment = Environment::read();
    let mut all = Vec::new();
    for &bytes in &args.sizes {
        all.push(measure(bytes, args.batches, stop));
    }
    let validity = Validity::of_host(&environment, stop);
    println!("quorate-bench tag: {} batches of {BATCH} datagrams", args.batches);
    println!("{}", environment.to_text());
    println!("{}", heading("one datagram, ns (batch mean)"));
    for one in &all {
        for (name, distribution) in &one.series {
            println!("{}", row(&format!("{name}, {} bytes", one.bytes), distribution, UNIT));
        }
    }
    print!("{}", validity.to_text());
    let recorded: Vec<_> = all.iter().flat_map(Measured::recorded).collect();
    args.output.give(report(&all, &validity, &environment), &recorded)?;
    Ok(validity.is_valid())
}

impl Measured {
    /// The series for the run's files. Those without keys are the baseline.
    fn recorded(&self) -> impl Iterator<Item = Recorded<'_>> {
        self.series.iter().map(|(name, distribution)| Recorded {
            name: format!("{}_{}", key(name), self.bytes),
            is_floor: name.ends_with("no keys"),
            unit: UNIT,
            rounds: vec![Round { when: self.when, distribution }],
        })
    }
}

/// A series name without spaces or commas, for file names and JSON keys.
fn key(name: &str) -> String {
    name.replace(", ", "_").replace(' ', "_")
}

fn guard(keyed: bool) -> Authenticator {
    let mut keys = Keyring::default();
    let added = keys.add(Key::new(KeyKind::Group, 1, [7; SECRET_BYTES]));
    assert!(added.is_ok(), "it is the first");
    Authenticator::new(GROUP, keyed.then_some(keys), 0, None)
}

fn measure(bytes: usize, batches: u64, stop: &AtomicBool) -> Measured {
    let mut series = ["sign", "sign, no keys", "check", "check, no keys"]
        .map(|name| (name, Distribution::new()));
    let mut ends = [true, false].map(|keyed| (guard(keyed), guard(keyed)));
    let body = vec![3; bytes - DATAGRAM_HEADER_BYTES];
    let mut template =
        DatagramHeader::new(DatagramKind::Data, GROUP, Some(NodeId(0)), Leadership::default());
    // The MAC that a cluster of such hosts would use.
    template.flags = if guard(true).offers_aegis() { FLAG_AEGIS } else { 0 };
    let (begin, clock) = (SystemTime::now(), Instant::now());
    let mut datagrams = vec![vec![0; bytes + size_of::<u64>()]; BATCH];
    for _ in 0..batches {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        for (n, (sender, receiver)) in ends.iter_mut().enumerate() {
            let mut made = [(template, 0.into()); BATCH];
            let begin = SystemClock.now();
            for (header, tag) in &mut made {
                sender.number(header);
                if sender.is_keyed() {
                    *tag = sender.tag(header, [&[], black_box(&body)]);
                }
            }
            series[n].1.record_ns(SystemClock.now().since(begin));
            for (datagram, (header, tag)) in datagrams.iter_mut().zip(&made) {
                datagram[..DATAGRAM_HEADER_BYTES].copy_from_slice(header.as_bytes());
                datagram[DATAGRAM_HEADER_BYTES..bytes].copy_from_slice(&body);
                datagram[bytes..].copy_from_slice(tag.as_bytes());
            }
            let length = bytes + sender.tag_bytes();
            let begin = SystemClock.now();
            let admitted = datagrams.iter().filter(|datagram| {
                let datagram = black_box(&datagram[..length]);
                black_box(receiver.admit(datagram, |_| false)) == Some(bytes)
            });
            let admitted = admitted.count();
            series[2 + n].1.record_ns(SystemClock.now().since(begin));
            assert_eq!(admitted, BATCH, "all of them are right");
        }
    }
    Measured { bytes, when: When { begin, lasted: clock.elapsed() }, series }
}

fn report(all: &[Measured], validity: &Validity, environment: &Environment) -> Map<String, Value> {
    let mut report = Map::new();
    report.insert("verb".to_owned(), json!("tag"));
    validity.insert(&mut report);
    let sizes = all.iter().map(|one| {
        let mut entry = Map::new();
        entry.insert("datagram_bytes".to_owned(), json!(one.bytes));
        for (name, distribution) in &one.series {
            entry.insert(format!("{}_ns", key(name)), distribution.to_json(UNIT));
        }
        Value::Object(entry)
    });
    report.insert("sizes".to_owned(), Value::Array(sizes.collect()));
    report.insert("environment".to_owned(), environment.to_json());
    report
}
