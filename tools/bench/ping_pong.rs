//! `stream`: round trips over the replication transport at several rates and sizes, with optional
//! loss, against raw UDP.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use quorate::cli::failure::Failure;
use quorate::io::clock::SystemClock;
use quorate::io::process::cpu::pin_thread;
use serde_json::{Map, Value, json};

use crate::distribution::Unit;
use crate::environment::Environment;
use crate::floor::{Cpus, Floor, NUMBER_BYTES};
use crate::output::Recorded;
use crate::report::{Validity, heading, row};
use crate::rounds::{Series, run as measure};
use crate::settings::{RATE_MAX, TurnArgs, distinct, within};
use crate::stream_end::{BUFFER_BYTES, End, Tally, pair};
use crate::subject::{Sent, Subject};
use crate::waiting::Waiting;

/// Largest message size. The most messages that can be in flight then fit in half a buffer.
pub(crate) const PAYLOAD_MAX: u64 = 8192;
/// Highest injected loss rate.
const LOSS_MAX: f64 = 0.5;
/// Most bytes echoed at once.
const BACK_BYTES: usize = 64 * 1024;
const UNIT: Unit = Unit::Microseconds;

/// The transport that carries the datagrams.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Medium {
    Unicast,
    Multicast,
}

impl Medium {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Unicast => "unicast",
            Self::Multicast => "multicast",
        }
    }
}

/// The options for the network between the two endpoints.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TransportArgs {
    /// Transports to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["unicast", "multicast"])]
    pub(crate) media: Vec<Medium>,
    /// Fraction of datagrams to drop at each end, from 0 to 0.5
    #[arg(long, default_value_t = 0.0)]
    loss: f64,
}

impl TransportArgs {
    pub(crate) fn check(&self) -> Result<(), Failure> {
        distinct("--media", &self.media)?;
        if (0.0..=LOSS_MAX).contains(&self.loss) {
            return Ok(());
        }
        Err(Failure::usage(format!("--loss {} is not between 0 and {LOSS_MAX}", self.loss)))
    }

    /// Opens two connected ends. `seed` determines which datagrams are dropped.
    pub(crate) fn pair(&self, medium: Medium, seed: u64) -> Result<[End; 2], Failure> {
        pair(medium == Medium::Multicast, self.loss, seed)
    }

    pub(crate) fn to_text(&self, turns: &TurnArgs) -> String {
        let (TurnArgs { rounds, seconds, wait, .. }, lost) = (turns, self.loss * 100.0);
        format!("{lost} % loss, {rounds} rounds of {seconds} s, wait strategy {}", wait.name())
    }

    /// The settings of a run.
    pub(crate) fn to_json(&self, turns: &TurnArgs, cpus: &Cpus) -> Value {
        let mut settings = turns.to_json(cpus);
        settings.remove("nodes");
        settings.insert("loss".to_owned(), json!(self.loss));
        settings.into()
    }
}

#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("rounds", |arg| arg.default_value("3")), mut_arg("seconds", |arg| arg.default_value("1")))]
#[command(mut_arg("nodes", |arg| arg.hide(true)))]
#[command(after_help = "\
Examples:
  quorate-bench stream --rates 1000,100000
  quorate-bench stream --payloads 32 --media unicast --loss 0.01 --out lossy")]
pub(crate) struct StreamArgs {
    /// Messages per second; 0 runs a closed loop
    #[arg(long, value_delimiter = ',', default_values_t = [0, 10_000])]
    rates: Vec<u64>,
    /// Message sizes in bytes; each is measured at every rate
    #[arg(long, value_delimiter = ',', default_values_t = [32, 288, 1344])]
    payloads: Vec<usize>,
    #[command(flatten)]
    way: TransportArgs,
    #[command(flatten)]
    turns: TurnArgs,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &StreamArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    args.check()?;
    args.turns.output.prepare()?;
    let cpus = args.turns.cpus()?;
    let environment = Environment::read();
    if let Some(first) = cpus.first() {
        pin_thread(*first).map_err(Failure::failed)?;
    }
    println!("quorate-bench stream: round trips, {}", args.way.to_text(&args.turns));
    println!("{}", environment.to_text());
    let mut cases = Vec::new();
    for (payload, rate) in args.grid() {
        match Case::measure(args, payload, rate, &cpus, stop) {
            Err(failure) if failure.is_interruption() => break,
            case => cases.push(case?),
        }
        let Some(case) = cases.last() else { break };
        print!("{}", case.to_text());
        if stop.load(Ordering::Relaxed) {
            break;
        }
    }
    if cases.is_empty() {
        return Err(Failure::interrupted());
    }
    let mut validity = Validity::of_host(&environment, stop);
    for case in &cases {
        let plan = args.turns.plan(case.rate)?;
        case.all.iter().for_each(|series| crate::report::judge(&mut validity, series, &plan));
    }
    print!("{}", validity.to_text());
    let mut report = Map::new();
    report.insert("verb".to_owned(), json!("stream"));
    validity.insert(&mut report);
    report.insert("streams".to_owned(), cases.iter().flat_map(Case::to_json).collect());
    report.insert("settings".to_owned(), args.way.to_json(&args.turns, &cpus));
    report.insert("environment".to_owned(), environment.to_json());
    let recorded: Vec<_> = cases.iter().flat_map(Case::recorded).collect();
    args.turns.output.give(report, &recorded)?;
    Ok(validity.is_valid())
}

impl StreamArgs {
    fn check(&self) -> Result<(), Failure> {
        distinct("--payloads", &self.payloads)?;
        distinct("--rates", &self.rates)?;
        for payload in &self.payloads {
            within("--payloads", *payload as u64, NUMBER_BYTES as u64, PAYLOAD_MAX)?;
        }
        for rate in &self.rates {
            within("--rates", *rate, 0, RATE_MAX)?;
        }
        self.way.check()
    }

    fn grid(&self) -> impl Iterator<Item = (usize, u64)> {
        self.payloads.iter().flat_map(|payload| self.rates.iter().map(|rate| (*payload, *rate)))
    }
}

/// The results for one message size and rate.
struct Case {
    payload: usize,
    rate: u64,
    all: Vec<Series>,
    /// Loss statistics of the stream series, which come first in `all`, in the same order.
    tallies: Vec<Tally>,
}

impl Case {
    fn measure(
        args: &StreamArgs,
        payload: usize,
        rate: u64,
        cpus: &[usize],
        stop: &AtomicBool,
    ) -> Result<Self, Failure> {
        let far = (cpus.len() > 1).then(|| cpus[1]);
        let (wait, loss) = (args.turns.wait, args.way.loss);
        let mut tallies = Vec::new();
        let mut subjects: Vec<Box<dyn Subject>> = Vec::new();
        for &medium in &args.way.media {
            let tally = Arc::new(Mutex::new(Tally::new()));
            tallies.push(Arc::clone(&tally));
            let bytes = vec![0; payload];
            let seed = 1;
            subjects.push(Box::new(Stream {
                medium,
                loss,
                seed,
                wait,
                far,
                bytes,
                tally,
                round: None,
            }));
        }
        if loss == 0.0 {
            subjects.push(Box::new(Floor::raw_udp(args.turns.floor(payload, &cpus.to_vec()))));
        }
        let all = measure(&mut subjects, &args.turns.plan(rate)?, cpus, stop, |_, _, _| ())?;
        drop(subjects);
        let tallies =
            tallies.into_iter().map(|tally| std::mem::replace(&mut *lock(&tally), Tally::new()));
        Ok(Self { payload, rate, all, tallies: tallies.collect() })
    }

    fn name(&self, series: &Series) -> String {
        format!("{}_{}_{}", series.name, self.payload, self.rate)
    }

    fn to_text(&self) -> String {
        let rate =
            if self.rate == 0 { "closed loop".to_owned() } else { format!("{} /s", self.rate) };
        let mut lines = vec![heading(&format!("{} bytes, {rate}, us", self.payload))];
        for (place, series) in self.all.iter().enumerate() {
            lines.push(row(series.name, &series.response(), UNIT));
            let Some(tally) = self.tallies.get(place).filter(|tally| tally.lost > 0) else {
                continue;
            };
            let Tally { lost, asked, repaired, repairs } = tally;
            lines.push(row("  gap detected to repaired", repairs, UNIT));
            lines
                .push(format!("  {lost} datagrams lost, {asked} NAKs, {repaired} retransmissions"));
        }
        lines.into_iter().map(|line| line + "\n").collect()
    }

    fn to_json(&self) -> Vec<Value> {
        let one = |(place, series): (usize, &Series)| {
            let mut object = json!({
                "name": self.name(series),
                "subject": series.name,
                "payload_bytes": self.payload,
                "rate_per_second": self.rate,
                "answered_per_second": series.per_second().round(),
                "unanswered": series.sum(|outcome| outcome.lost),
                "us": series.response().to_json(UNIT),
            });
            if let Some(tally) = self.tallies.get(place) {
                object["datagrams_lost"] = json!(tally.lost);
                object["questions"] = json!(tally.asked);
                object["repairs"] = json!(tally.repaired);
                object["repair_us"] = tally.repairs.to_json(UNIT);
            }
            object
        };
        self.all.iter().enumerate().map(one).collect()
    }

    fn recorded(&self) -> Vec<Recorded<'_>> {
        let one = |(place, series)| {
            let is_floor = place >= self.tallies.len();
            Recorded { name: self.name(series), ..Series::recorded(series, is_floor) }
        };
        self.all.iter().enumerate().map(one).collect()
    }
}

fn lock(tally: &Mutex<Tally>) -> std::sync::MutexGuard<'_, Tally> {
    // The tally stays usable even if a thread panicked while holding the lock.
    tally.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Two stream ends: one on this thread, and one on its own thread that echoes everything.
struct Stream {
    medium: Medium,
    loss: f64,
    /// Seed of the injected loss. It changes each round.
    seed: u64,
    wait: Waiting,
    /// CPU of the other end.
    far: Option<usize>,
    /// Buffer for one message.
    bytes: Vec<u8>,
    tally: Arc<Mutex<Tally>>,
    round: Option<Round>,
}

struct Round {
    near: End,
    over: Arc<AtomicBool>,
    far: JoinHandle<Tally>,
}

impl Subject for Stream {
    fn name(&self) -> &'static str {
        self.medium.name()
    }

    fn begin(&mut self) -> Result<(), Failure> {
        let [near, far] = pair(self.medium == Medium::Multicast, self.loss, self.seed)?;
        self.seed += 1;
        let over = Arc::<AtomicBool>::default();
        let (ends, wait, cpu) = (Arc::clone(&over), self.wait, self.far);
        let thread = std::thread::Builder::new().name("far end".to_owned());
        let far = thread.spawn(move || send_back(far, &ends, wait, cpu));
        let far = far.map_err(Failure::host("starting a thread"))?;
        self.round = Some(Round { near, over, far });
        Ok(())
    }

    fn together(&self) -> u32 {
        64
    }

    fn try_send(&mut self, number: u64) -> Result<Sent, Failure> {
        let round = self.round.as_mut().expect("between begin and end");
        if round.near.under_way() + self.bytes.len() > BUFFER_BYTES / 2 {
            return Ok(Sent::Refused);
        }
        self.bytes[..NUMBER_BYTES].copy_from_slice(&number.to_le_bytes());
        round.near.write(&self.bytes);
        Ok(Sent::Yes)
    }

    fn poll(&mut self, answered: &mut dyn FnMut(u64)) -> Result<usize, Failure> {
        let round = self.round.as_mut().expect("between begin and end");
        round.near.send(SystemClock.now());
        let worked = round.near.receive(SystemClock.now());
        while round.near.take(self.bytes.len(), &mut self.bytes) {
            let number = self.bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
            answered(number);
        }
        Ok(worked)
    }

    fn idle(&mut self) {
        pause(self.wait);
    }

    fn end(&mut self) {
        let Some(Round { near, over, far }) = self.round.take() else { return };
        over.store(true, Ordering::Release);
        let mut tally = lock(&self.tally);
        tally.add(&near.tally());
        if let Ok(far) = far.join() {
            tally.add(&far);
        }
    }
}

/// Runs the echoing end until `over` is set.
fn send_back(mut end: End, over: &AtomicBool, wait: Waiting, cpu: Option<usize>) -> Tally {
    if let Some(cpu) = cpu {
        // If pinning fails, run unpinned.
        let _ = pin_thread(cpu);
    }
    let mut scratch = vec![0; BACK_BYTES];
    while !over.load(Ordering::Acquire) {
        let worked = end.receive(SystemClock.now()) + end.send_back(&mut scratch);
        end.send(SystemClock.now());
        if worked == 0 {
            pause(wait);
        }
    }
    end.tally()
}

/// Waits briefly. It never blocks, because a retransmission timer may be due.
pub(crate) fn pause(wait: Waiting) {
    match wait {
        Waiting::Spin => std::hint::spin_loop(),
        Waiting::Yield | Waiting::YieldPoll => std::thread::yield_now(),
    }
}
