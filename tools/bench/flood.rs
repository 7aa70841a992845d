//! `flood`: one-way throughput of the replication transport. Frames are built with header and
//! chained checksum as in the log, and verified as on a follower.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use quorate::cli::failure::Failure;
use quorate::frame::{FrameHeader, Kind, Predecessor, check_frame, crc, span};
use quorate::io::clock::SystemClock;
use quorate::io::process::cpu::pin_thread;
use quorate::limits::{FRAME_HEADER_BYTES, LOG_MAX};
use quorate::types::{Term, Timestamp};
use serde_json::{Map, Value, json};
use zerocopy::IntoBytes;

use crate::distribution::median;
use crate::environment::Environment;
use crate::ping_pong::{PAYLOAD_MAX, TransportArgs, pause};
use crate::report::Validity;
use crate::rounds::Plan;
use crate::settings::{TurnArgs, distinct, within};
use crate::stream_end::{BUFFER_BYTES, End};
use crate::waiting::Waiting;

/// Frames are built and verified in batches of this size, which fits one send call.
const BATCH_BYTES: usize = 60 * 1024;
/// Most unacknowledged bytes.
const UNDER_WAY_BYTES: usize = BUFFER_BYTES / 4;

#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("rounds", |arg| arg.default_value("3")), mut_arg("seconds", |arg| arg.default_value("1")))]
#[command(mut_arg("nodes", |arg| arg.hide(true)))]
#[command(after_help = "\
Examples:
  quorate-bench flood
  quorate-bench flood --payloads 32 --media multicast --loss 0.001")]
pub(crate) struct FloodArgs {
    /// Payload sizes in bytes, excluding the 32-byte header
    #[arg(long, value_delimiter = ',', default_values_t = [32, 256, 1024])]
    payloads: Vec<usize>,
    #[command(flatten)]
    way: TransportArgs,
    #[command(flatten)]
    turns: TurnArgs,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &FloodArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    let FloodArgs { payloads, way, turns } = args;
    distinct("--payloads", payloads)?;
    payloads.iter().try_for_each(|bytes| within("--payloads", *bytes as u64, 0, PAYLOAD_MAX))?;
    way.check()?;
    let (plan, cpus) = (turns.plan(0)?, turns.cpus()?);
    turns.output.prepare()?;
    let environment = Environment::read();
    if let Some(first) = cpus.first() {
        pin_thread(*first).map_err(Failure::failed)?;
    }
    println!("quorate-bench flood: one way, {}", way.to_text(turns));
    println!("{}", environment.to_text());
    println!("{:<30}{:>14}{:>10}", "median over rounds", "messages/s", "MB/s");
    let (mut floods, mut throughput) = (Vec::new(), Map::new());
    for &payload in payloads {
        for &medium in &way.media {
            let mut rates = Vec::new();
            for round in (1..=plan.rounds as u64).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let flood = Flood::new(payload, turns.wait);
                rates.extend(flood.turn(way.pair(medium, round)?, &plan, cpus.get(1), stop)?);
            }
            let Some(rate) = median(rates.clone()) else { continue };
            let (name, megabytes) = (medium.name(), rate * payload as f64 / 1e6);
            println!("{:<30}{rate:>14.0}{megabytes:>10.0}", format!("{name}, {payload} bytes"));
            throughput.insert(format!("{name}, {payload} bytes, a second"), json!(rate as i64));
            floods.push(json!({
                "subject": name, "payload_bytes": payload, "per_second": rate, "round_per_second": rates,
            }));
        }
    }
    let validity = Validity::of_host(&environment, stop);
    print!("{}", validity.to_text());
    let mut report = Map::from_iter([("verb".to_owned(), json!("flood"))]);
    validity.insert(&mut report);
    report.insert("floods".to_owned(), Value::Array(floods));
    report.insert("throughput".to_owned(), Value::Object(throughput));
    report.insert("settings".to_owned(), way.to_json(turns, &cpus));
    report.insert("environment".to_owned(), environment.to_json());
    turns.output.give(report, &[])?;
    Ok(validity.is_valid())
}

/// State that sender and receiver share during one round.
struct Flood {
    /// Length of a frame, and its span including padding.
    length: u32,
    span: usize,
    wait: Waiting,
    /// Frames that the receiver has verified.
    judged: AtomicU64,
    over: AtomicBool,
}

impl Flood {
    fn new(payload: usize, wait: Waiting) -> Self {
        let length = (FRAME_HEADER_BYTES + payload) as u32;
        Self { length, span: span(length) as usize, wait, judged: 0.into(), over: false.into() }
    }

    /// Runs one round. Returns the messages verified per second; `None` if stopped during the warm-up.
    fn turn(
        &self,
        [near, far]: [End; 2],
        plan: &Plan,
        far_cpu: Option<&usize>,
        stop: &AtomicBool,
    ) -> Result<Option<f64>, Failure> {
        thread::scope(|scope| {
            let far = scope.spawn(|| {
                far_cpu.map(|cpu| pin_thread(*cpu)).transpose().map_err(Failure::failed)?;
                self.judge(far)
            });
            let rate = self.send(near, plan, stop);
            self.over.store(true, Ordering::Release);
            far.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|()| rate)
        })
    }

    fn batch(&self) -> Vec<u8> {
        vec![0; BATCH_BYTES / self.span * self.span]
    }

    fn send(&self, mut end: End, plan: &Plan, stop: &AtomicBool) -> Option<f64> {
        let payload = vec![7; self.length as usize - FRAME_HEADER_BYTES];
        let (mut batch, mut tail) = (self.batch(), Predecessor::default());
        let (warm, mut counts_from) = (SystemClock.now().plus(plan.warm_up_ns), None);
        loop {
            let (now, judged) = (SystemClock.now(), self.judged.load(Ordering::Relaxed));
            let is_over = counts_from.is_some_and(|(from, _)| now.since(from) >= plan.measure_ns);
            if is_over || stop.load(Ordering::Relaxed) {
                let (from, before) = counts_from?;
                return Some(((judged - before) as f64 * 1e9 / now.since(from) as f64).round());
            }
            if now >= warm {
                counts_from.get_or_insert((now, judged));
            }
            end.receive(now);
            if end.unacknowledged() < UNDER_WAY_BYTES {
                for frame in batch.chunks_exact_mut(self.span) {
                    let (sequence, time) = (tail.sequence.next(), Timestamp(now.0));
                    let mut header =
                        FrameHeader::new(self.length, Kind::Command, Term(1), sequence, time);
                    header.crc = crc::chain(tail.chain, &header, tail.position, &payload).0.into();
                    frame[..FRAME_HEADER_BYTES].copy_from_slice(header.as_bytes());
                    frame[FRAME_HEADER_BYTES..][..payload.len()].copy_from_slice(&payload);
                    tail = tail.after(&header);
                }
                end.write(&batch);
            } else {
                pause(self.wait);
            }
            end.send(SystemClock.now());
        }
    }

    fn judge(&self, mut end: End) -> Result<(), Failure> {
        let (mut batch, mut tail) = (self.batch(), Predecessor::default());
        while !self.over.load(Ordering::Acquire) {
            let came = end.receive(SystemClock.now());
            while end.take(batch.len(), &mut batch) {
                for frame in batch.chunks_exact(self.span) {
                    let header =
                        check_frame(tail, LOG_MAX, self.length, frame).map_err(|error| {
                            Failure::during("flood", format!("at {}: {error}", tail.position))
                        })?;
                    tail = tail.after(&header);
                }
                self.judged.store(tail.sequence.0, Ordering::Relaxed);
            }
            end.send(SystemClock.now());
            if came == 0 {
                pause(self.wait);
            }
        }
        Ok(())
    }
}
