//! `exchange demo`: a trading day during which the leader's host crashes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use crate::capture::Capture;
use crate::cluster::{self, ABORTED, Cluster, NODES, check_patience};
use crate::market::itch::Itch;
use crate::market::ouch::{IMMEDIATE, Replacement, Report, Request, Symbol, Terms, code};
use crate::market::wire::Wire;
use crate::market::{Command, Quote};
use crate::trader::{self, Trader};
use crate::{Result, audit, feed};

const SYMBOLS: [&str; 4] = ["ACME", "BOLT", "CRUX", "DYNE"];
const TRADERS: [&str; 6] = ["alice", "bob", "carol", "dave", "erin", "frank"];
/// The unanswered orders of one trader.
const IN_FLIGHT: usize = 8;

/// Run three nodes and six traders, kill the leader, and check that the fills and the feed agree
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of orders that each trader enters
    #[arg(long, value_name = "N", default_value = "2000",
          value_parser = clap::value_parser!(u32).range(100..=20_000))]
    orders: u32,
    /// Leave the ITCH file, a packet capture and the closing book in this directory
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    #[command(flatten)]
    cluster: cluster::Options,
}

/// What the traders and the main thread tell each other.
#[derive(Default)]
struct Progress {
    /// Traders that have had a third of their orders answered, and all of them.
    started: AtomicUsize,
    finished: AtomicUsize,
    killed: AtomicBool,
}

pub(crate) fn run(args: &Args) -> Result {
    if let Some(directory) = &args.keep {
        let created = std::fs::create_dir_all(directory);
        let writable = created.and_then(|()| tempfile::tempfile_in(directory));
        writable.map_err(|error| format!("--keep {}: {error}", directory.display()))?;
    }
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let feeds = [socket.local_addr()?; NODES];
    let mut cluster = Cluster::start(&args.cluster, &SYMBOLS, &TRADERS, &feeds)?;
    let gateways =
        (0..NODES).map(|node| cluster.start_gateway(node)).collect::<Result<Vec<_>>>()?;
    println!("Started {NODES} nodes, each with a gateway. Listed {}.", SYMBOLS.join(", "));

    let (capture, progress) = (Capture::default(), Progress::default());
    let mut traders = Vec::new();
    for (index, name) in TRADERS.into_iter().enumerate() {
        let mut gateways = gateways.clone();
        gateways.rotate_left(index % NODES);
        traders.push(Trader::new(&cluster.credential(name)?, gateways, Some(&capture)));
    }
    let (feed, books) = thread::scope(|scope| {
        let progress = &progress;
        let feed = scope.spawn(|| abort_on_error(feed::receive(&socket, &capture)));
        let threads = traders.iter_mut().zip(TRADERS).map(|(trader, name)| {
            scope.spawn(move || abort_on_error(trade(trader, name, args.orders as usize, progress)))
        });
        let threads: Vec<_> = threads.collect();
        let books = abort_on_error(operate(&mut cluster, progress));
        let traded: Vec<_> = threads.into_iter().map(join).collect();
        let feed = join(feed)?;
        traded.into_iter().try_for_each(|result| result.map(drop))?;
        Ok::<_, crate::Failure>(feed.zip(books?).ok_or("interrupted")?)
    })?;
    drop(cluster);

    println!("\ntrader   orders   fills   reports   reconnections   requests resent");
    for (trader, name) in traders.iter().zip(TRADERS) {
        let Trader { answered, reports, reconnections, resent, .. } = trader;
        let fills = reports.iter().filter(|it| matches!(it, Report::Executed { .. })).count();
        let reports = reports.len();
        println!("{name:6} {answered:8} {fills:7} {reports:9} {reconnections:15} {resent:17}");
    }
    if let Some(directory) = &args.keep {
        keep(directory, &feed, &books, &capture)?;
        print_commands(directory, &gateways, feeds[0]);
    }
    report_audit(&traders, &feed, &books)
}

type Books = BTreeMap<&'static str, Vec<Quote>>;

/// Stops the other threads if this one has failed. Only the first failure stays an error.
fn abort_on_error<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(_) if ABORTED.swap(true, Relaxed) => Ok(None),
        result => result.map(Some),
    }
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Kills the leader while orders are in flight, and closes the market. Returns the closing books.
fn operate(cluster: &mut Cluster, progress: &Progress) -> Result<Books> {
    let wait_for = |count: &AtomicUsize, traders: usize| -> Result {
        // The traders have deadlines of their own.
        while count.load(Relaxed) < traders {
            check_patience("the traders", Instant::now())?;
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    };
    wait_for(&progress.started, TRADERS.len())?;
    let leader = cluster.leader()?;
    cluster.kill(leader);
    progress.killed.store(true, Relaxed);
    println!("Killed the leader, node {leader}, and its gateway.");
    println!("Node {} leads now.", cluster.leader()?);
    wait_for(&progress.finished, TRADERS.len())?;

    let (operator, mut books) = (cluster.operator()?, Books::new());
    for symbol in SYMBOLS {
        books.insert(symbol, operator.query(&symbol.to_owned()).wait()?.unwrap_or_default());
    }
    operator.execute(&Command::Close).wait()?;
    operator.close().wait()?;
    Ok(books)
}

/// One trader's day.
fn trade(trader: &mut Trader<'_>, name: &str, orders: usize, progress: &Progress) -> Result {
    let mut started = false;
    while trader.entered < orders {
        if !started && trader.answered >= orders / 3 {
            started = true;
            progress.started.fetch_add(1, Relaxed);
        }
        if started && !progress.killed.load(Relaxed) {
            // Slow down, so that orders are left for the new leader however fast this host is.
            let left = (orders - trader.entered) as u32;
            thread::sleep(Duration::from_secs(1) / left);
            if left == 1 {
                trader.wait("the leader's crash", |_| progress.killed.load(Relaxed))?;
            }
        }
        // The last request is an order, so its answer shows that all were processed.
        trader.send(next_request(name, &trader.requests));
        trader.wait("an acknowledgement", |trader| trader.entered - trader.answered < IN_FLIGHT)?;
    }
    trader.wait("an acknowledgement", |trader| trader.answered == orders)?;
    progress.finished.fetch_add(1, Relaxed);
    let is_end =
        |report: &Report| matches!(report, Report::SystemEvent { event, .. } if event.0 == *b"E");
    trader.wait("the end of the day", |trader| trader.reports.last().is_some_and(is_end))?;
    trader.log_out()
}

/// A pseudo-random order around 100.00, or a change to a recent one.
fn next_request(name: &str, earlier: &[Request]) -> Request {
    let mut hasher = DefaultHasher::new();
    (name, earlier.len()).hash(&mut hasher);
    let mut random = |below: u32| {
        hasher.write_u8(0);
        (hasher.finish() % u64::from(below)) as u32
    };
    let (token, buy) = (trader::token(earlier.len()), random(2) == 0);
    let shares = 100 * (1 + random(9));
    let price = 100 * (if buy { 9990 } else { 9996 } + random(15));
    let recent = earlier.len().checked_sub(1 + random(20) as usize).map(trader::token);
    let symbol = SYMBOLS[random(SYMBOLS.len() as u32) as usize];
    let mut terms = trader::terms(token, symbol, buy, shares, price);
    match (random(50), recent) {
        (0..8, Some(token)) => return Request::Cancel { token, shares: 100 * random(2) },
        (8..16, Some(old)) => {
            let Terms { time_in_force, display, .. } = terms;
            let (sweep, minimum) = (code(b'N'), 0);
            let new = Replacement { token, shares, price, time_in_force, display, sweep, minimum };
            return Request::Replace { old, new };
        }
        (16..20, _) => terms.time_in_force = IMMEDIATE,
        (20..24, _) => terms.display = code(b'A'),
        (24, _) => terms.price = 0,
        _ => {}
    }
    trader::enter(terms)
}

fn report_audit(traders: &[Trader<'_>], feed: &[Vec<u8>], books: &Books) -> Result {
    let feed: Option<Vec<_>> = feed.iter().map(|message| Itch::parse(message)).collect();
    let feed = feed.ok_or("the feed has a malformed message")?;
    let mut book = audit::Book::new();
    for (symbol, quotes) in books {
        let symbol = Symbol::new(symbol).ok_or("invalid symbol")?;
        book.extend(quotes.iter().map(|quote| (quote.reference, (symbol, *quote))));
    }
    let reports: Vec<_> = traders.iter().map(|trader| &trader.reports[..]).collect();
    let trades = audit::check(&reports, &feed, &book)?;
    println!("\nEvery order was answered once.");
    println!("The traders' fills and the feed agree: {trades} trades, {} messages.", feed.len());
    println!("The feed's book equals the service's: {} orders at the close.", book.len());
    Ok(())
}

/// The name that Nasdaq gives a day's file, from which ITCH tools take the date.
fn itch_file() -> String {
    format!("{}.NASDAQ_ITCH50", jiff::Timestamp::now().strftime("%m%d%Y"))
}

fn keep(directory: &Path, feed: &[Vec<u8>], books: &Books, capture: &Capture) -> Result {
    let framed = |message: &Vec<u8>| [&(message.len() as u16).to_be_bytes()[..], message].concat();
    for (name, bytes) in [
        (&itch_file()[..], feed.iter().flat_map(framed).collect()),
        ("capture.pcap", capture.to_pcap()),
        ("book.json", serde_json::to_vec(books)?),
    ] {
        let path = directory.join(name);
        std::fs::write(&path, bytes).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}

fn print_commands(directory: &Path, gateways: &[SocketAddr], feed: SocketAddr) {
    println!("\nTo read the files, run these in {}:", directory.display());
    println!("  itch2parquet verify {}", itch_file());
    print!("  tshark -r capture.pcap -d udp.port=={},moldudp64", feed.port());
    for gateway in gateways {
        print!(" -d tcp.port=={},soupbintcp", gateway.port());
    }
    println!();
}
