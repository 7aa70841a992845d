//! `exchange bench`: the cost of an order, beside that of a plain commit in the same group.

use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Instant;

use hdrhistogram::Histogram;
use quorate::client::ClientConfig;
use quorate::client::raw::UdpClient;
use quorate::typed::Message;
use serde_json::{Value, json};

use crate::Result;
use crate::channel::check;
use crate::cluster::{self, Cluster, check_patience};
#[cfg(feature = "fix")]
use crate::fix_bench::{ACCOUNT, Initiator, start_gateway};
use crate::market::Command;
use crate::market::ouch::{Report, Request};
use crate::trader::{self, Trader};

pub(crate) const SYMBOL: &str = "ACME";
/// The paths take turns, so that a disturbance of the host affects all alike. One more round comes
/// first, as a warm-up.
pub(crate) const ROUNDS: u32 = 5;
const IN_FLIGHT: usize = 128;

/// Measure order-to-acknowledgement latency and orders per second, beside plain commits
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of orders on each path for the latency; the rate uses five times as many
    #[arg(long, value_name = "N", default_value = "50000",
          value_parser = clap::value_parser!(u32).range(100..=100_000))]
    orders: u32,
    /// Also measure a QuickFIX/J acceptor; `tools/examples/quickfixj/build` prints the class path
    #[cfg(feature = "fix")]
    #[arg(long, value_name = "CLASSPATH")]
    quickfixj: Option<String>,
    /// Measure a FIX session beside a flooding one instead, with a tenth as many orders
    #[cfg(feature = "fix")]
    #[arg(long, conflicts_with_all = ["quickfixj", "files", "json"])]
    flood: bool,
    /// Measure a running cluster that has had no orders; DIR has client.toml, operator.credential, and
    /// the credentials of direct, trader and alice in accounts/
    #[arg(long = "cluster", value_name = "DIR", requires = "ouch", conflicts_with = "set")]
    files: Option<PathBuf>,
    /// Address of that cluster's OUCH gateway
    #[arg(long, value_name = "ADDRESS", requires = "files")]
    ouch: Option<SocketAddr>,
    /// Address of its FIX gateway, which is VENUE for the counterparty ALICE
    #[cfg(feature = "fix")]
    #[arg(long, value_name = "ADDRESS", requires = "files")]
    fix: Option<SocketAddr>,
    /// Also print the result as one JSON object on the last line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: cluster::Options,
}

/// A way to submit orders.
pub(crate) trait Path {
    fn submit(&mut self, order: Request) -> Result;
    /// Waits until at most `in_flight` orders are unanswered.
    fn drain(&mut self, in_flight: usize) -> Result;
}

/// A polled client of its own.
struct Direct {
    host: UdpClient,
    command: fn(Request) -> Command,
    encoded: Vec<u8>,
}

impl Direct {
    fn log_in(config: &ClientConfig, command: fn(Request) -> Command) -> Result<Self> {
        let mut direct = Self { host: config.polled_client()?, command, encoded: Vec::new() };
        direct.send(&Command::Login)?;
        direct.drain(0).map(|()| direct)
    }

    fn send(&mut self, command: &Command) -> Result {
        self.encoded.clear();
        command.encode(&mut self.encoded)?;
        let mut began = None;
        while self.host.client.send(&self.encoded).is_err() {
            self.turn(&mut began)?;
        }
        Ok(())
    }

    fn turn(&mut self, began: &mut Option<Instant>) -> Result {
        let mut failure = None;
        self.host
            .turn_within(1_000_000, |answer| failure = failure.take().or(check(&answer).err()));
        failure
            .map_or_else(|| check_patience("a reply", *began.get_or_insert_with(Instant::now)), Err)
    }
}

impl Path for Direct {
    fn submit(&mut self, order: Request) -> Result {
        self.send(&(self.command)(order))
    }
    fn drain(&mut self, in_flight: usize) -> Result {
        let mut began = None;
        while self.host.client.unanswered() > in_flight {
            self.turn(&mut began)?;
        }
        Ok(())
    }
}

impl Path for Trader<'_> {
    fn submit(&mut self, order: Request) -> Result {
        self.send(order);
        Ok(())
    }
    fn drain(&mut self, in_flight: usize) -> Result {
        self.wait("an acknowledgement", |trader| trader.entered - trader.answered <= in_flight)
    }
}

pub(crate) struct Measured {
    pub(crate) latency_ns: Histogram<u64>,
    /// Orders per second in each round.
    pub(crate) rates: Vec<f64>,
    orders: usize,
}

impl Measured {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self { latency_ns: Histogram::new(3)?, rates: Vec::new(), orders: 0 })
    }

    /// Bids rest at eight prices, and then eight offers each trade with one of them.
    pub(crate) fn next_order(&mut self, symbol: &str) -> Request {
        let (buy, level) = (self.orders % 16 < 8, self.orders as u32 % 8);
        let price = 1_000_000 + if buy { 100 * level } else { 0 };
        self.orders += 1;
        trader::enter(trader::terms(trader::token(self.orders), symbol, buy, 100, price))
    }

    pub(crate) fn latency(&mut self, path: &mut dyn Path, orders: u32) -> Result {
        for _ in 0..orders {
            let order = self.next_order(SYMBOL);
            let began = Instant::now();
            path.submit(order)?;
            path.drain(0)?;
            self.latency_ns.record(began.elapsed().as_nanos() as u64)?;
            check_patience("an order", began)?;
        }
        Ok(())
    }

    fn round(&mut self, path: &mut dyn Path, orders: u32) -> Result {
        self.latency(path, orders)?;
        let began = Instant::now();
        for _ in 0..5 * orders {
            path.submit(self.next_order(SYMBOL))?;
            path.drain(IN_FLIGHT - 1)?;
        }
        path.drain(0)?;
        self.rates.push(f64::from(5 * orders) / began.elapsed().as_secs_f64());
        Ok(())
    }

    pub(crate) fn print_head() {
        println!(
            "{:36} {:>9} {:>9} {:>9} {:>11}",
            "", "p50 µs", "p99 µs", "p99.9 µs", "per second"
        );
    }

    /// Prints a row, and returns its figures.
    pub(crate) fn print(mut self, name: &str) -> Value {
        let micros = |quantile| self.latency_ns.value_at_quantile(quantile) as f64 / 1000.0;
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(micros);
        self.rates.sort_by(f64::total_cmp);
        let rate = self.rates[self.rates.len() / 2];
        println!("{name:36} {p50:9.1} {p99:9.1} {p999:9.1} {rate:11.0}");
        // As in `quorate-bench`, a percentile needs ten samples beyond it.
        let p99 = (self.latency_ns.len() >= 1000).then_some(p99);
        json!({"p50_us": p50, "p99_us": p99, "per_second": rate})
    }
}

pub(crate) fn print_host() -> Result {
    let build = if cfg!(debug_assertions) { "NOT OPTIMISED: use --release" } else { "optimised" };
    let cores = std::thread::available_parallelism()?;
    println!("3 nodes, a gateway and the client on one host with {cores} cores; {build}");
    Ok(())
}

/// How the benchmark reaches a cluster.
struct Target {
    files: PathBuf,
    ouch: SocketAddr,
    #[cfg(feature = "fix")]
    fix: Option<SocketAddr>,
}

/// The names are a key for JSON and a title.
type NamedPath = ([&'static str; 2], Box<dyn Path>, Measured);

#[cfg(feature = "fix")]
fn fix_paths(args: &Args, target: &Target) -> Result<Vec<NamedPath>> {
    let mut paths = Vec::<NamedPath>::new();
    if let Some(address) = target.fix {
        let credential = cluster::credential(&target.files, ACCOUNT)?;
        let ours = Box::new(Initiator::log_on(address, ACCOUNT, credential.soup_password(), None)?);
        paths.push((["fix", "FIX order to ExecutionReport"], ours, Measured::new()?));
    }
    if let Some(class_path) = &args.quickfixj {
        let mut theirs = Box::new(Initiator::to_quickfixj(class_path)?);
        // The JVM needs a longer warm-up than one round.
        Measured::new()?.round(&mut *theirs, args.orders / 2)?;
        paths.push((["quickfixj", "QuickFIX/J, unreplicated"], theirs, Measured::new()?));
    }
    Ok(paths)
}

pub(crate) fn run(args: &Args) -> Result {
    #[cfg(feature = "fix")]
    if args.flood {
        return crate::flood_bench::run(&args.cluster, args.orders / 10);
    }
    if let Some((files, ouch)) = args.files.clone().zip(args.ouch) {
        cluster::list_symbols(&files, &[SYMBOL])?;
        let target = Target {
            files,
            ouch,
            #[cfg(feature = "fix")]
            fix: args.fix,
        };
        return measure(args, &target);
    }
    // One node sends the feed, so that its cost is included. Nothing reads it.
    let feed = UdpSocket::bind("127.0.0.1:0")?;
    let accounts = ["direct", "trader", "alice"];
    let mut cluster = Cluster::start(&args.cluster, &[SYMBOL], &accounts, &[feed.local_addr()?])?;
    let leader = cluster.leader()?;
    let target = Target {
        files: cluster.path(""),
        ouch: cluster.start_gateway(leader)?,
        #[cfg(feature = "fix")]
        fix: Some(start_gateway(&mut cluster, leader, &[(ACCOUNT, "")])?),
    };
    print_host()?;
    measure(args, &target)
}

fn measure(args: &Args, target: &Target) -> Result {
    let mut trader =
        Trader::new(&cluster::credential(&target.files, "trader")?, vec![target.ouch], None);
    let config = cluster::client_config(&target.files, "direct")?;

    let mut results = [Measured::new()?, Measured::new()?, Measured::new()?];
    #[cfg(feature = "fix")]
    let mut fix = fix_paths(args, target)?;
    #[cfg(not(feature = "fix"))]
    let mut fix = Vec::<NamedPath>::new();
    for round in 0..=ROUNDS {
        // One write, so that a reader never sees half of the line.
        let progress = format!("round {} of {}\n", round + 1, ROUNDS + 1);
        eprint!("{progress}");
        let [plain, matched, ouch] = &mut results;
        let orders = args.orders / ROUNDS;
        let commands: [fn(Request) -> Command; 2] = [Command::Ignore, Command::Ouch];
        for (measured, command) in [plain, matched].into_iter().zip(commands) {
            // A session would expire while the other paths are measured.
            let mut path = Direct::log_in(&config, command)?;
            measured.round(&mut path, orders)?;
            path.host.close(1_000_000_000);
        }
        trader.turn()?;
        ouch.round(&mut trader, orders)?;
        trader.log_out()?;
        for (_, path, measured) in &mut fix {
            measured.round(&mut **path, orders)?;
        }
        let all = results.iter_mut().chain(fix.iter_mut().map(|(.., measured)| measured));
        for measured in all.filter(|_| round == 0) {
            measured.latency_ns.reset();
            measured.rates.clear();
        }
    }
    if let Some(report) = trader.reports.iter().find(|it| matches!(it, Report::Rejected { .. })) {
        return Err(format!("an order was rejected: {report:?}").into());
    }

    println!(
        "Latency with 1 in flight; median rate of {ROUNDS} rounds with {IN_FLIGHT} in flight\n"
    );
    Measured::print_head();
    let names = [
        ["plain", "plain commit"],
        ["direct", "order to reply, without gateway"],
        ["ouch", "OUCH order to acknowledgement"],
    ];
    let fix = fix.into_iter().map(|(name, _, measured)| (name, measured));
    let mut paths = json!({});
    for ([key, title], measured) in names.into_iter().zip(results).chain(fix) {
        paths[key] = measured.print(title);
    }
    if args.json {
        println!("{}", json!({"optimised": !cfg!(debug_assertions), "paths": paths}));
    }
    Ok(())
}
