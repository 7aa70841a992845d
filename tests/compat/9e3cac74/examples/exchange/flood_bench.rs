//! `exchange bench --flood`: the latency of a quiet FIX session beside one that floods its gateway.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use crate::Result;
use crate::bench::{Measured, Path, ROUNDS, SYMBOL, print_host};
use crate::cluster::{self, Cluster, check_patience};
use crate::fix_bench::{Initiator, start_gateway};

const QUIET: &str = "quiet";
/// Each load's name, and the account of its flooder with that account's keys in the gateway file.
const LOADS: [(&str, Option<(&str, &str)>); 4] = [
    ("alone", None),
    ("beside a flood", Some(("flood", ""))),
    ("beside a flood, throttle_rate=1000", Some(("throttled", "throttle_rate = 1000"))),
    ("beside a flood, in_flight_max=2", Some(("narrow", "in_flight_max = 2"))),
];
/// The flooders trade in a symbol of their own, so that the quiet session gets no fills from them.
const FLOOD_SYMBOL: &str = "FLOOD";
/// Twice the largest default window, so that the flooder's socket is never empty.
const FLOOD_IN_FLIGHT: usize = 256;
/// The quiet session sends at least this many orders in a round.
const ROUND_ORDERS_MIN: u32 = 100;

/// A flooding counterparty, which logs on again whenever its throttle has logged it out.
struct Flood<'a> {
    gateway: SocketAddr,
    account: &'a str,
    password: &'a str,
    /// Its orders that were answered, also by a rejection.
    answered: AtomicUsize,
    must_stop: AtomicBool,
}

impl Flood<'_> {
    fn run(&self, orders: &mut Measured) -> Result {
        while !self.must_stop.load(Relaxed) {
            let mut session = Initiator::log_on(self.gateway, self.account, self.password, None)?;
            session.allows_rejections = true;
            let ended = self.send(&mut session, orders);
            if !session.is_logged_out {
                return ended;
            }
        }
        Ok(())
    }

    fn send(&self, session: &mut Initiator, orders: &mut Measured) -> Result {
        for count in 1.. {
            if self.must_stop.load(Relaxed) {
                break;
            }
            session.submit(orders.next_order(FLOOD_SYMBOL))?;
            session.drain(FLOOD_IN_FLIGHT - 1)?;
            self.answered.fetch_add(usize::from(count >= FLOOD_IN_FLIGHT), Relaxed);
        }
        session.drain(0)
    }

    /// Runs `measure` during the flood. Returns the flood's messages per second in that time.
    fn beside(&self, orders: &mut Measured, measure: impl FnOnce() -> Result) -> Result<f64> {
        thread::scope(|scope| {
            let flooder = scope.spawn(|| self.run(orders));
            let began = Instant::now();
            let rate = || -> Result<f64> {
                while self.answered.load(Relaxed) == 0 && !flooder.is_finished() {
                    check_patience("the flood", began)?;
                    thread::sleep(Duration::from_millis(1));
                }
                let (began, before) = (Instant::now(), self.answered.load(Relaxed));
                measure()?;
                Ok((self.answered.load(Relaxed) - before) as f64 / began.elapsed().as_secs_f64())
            };
            let rate = rate();
            self.must_stop.store(true, Relaxed);
            flooder.join().map_err(|_| "the flooder panicked")??;
            rate
        })
    }
}

/// Measures `orders` orders of the quiet session under each load.
pub(crate) fn run(options: &cluster::Options, orders: u32) -> Result {
    let flooders = LOADS.iter().filter_map(|(_, flooder)| *flooder);
    let parties: Vec<_> = flooders.chain([(QUIET, "")]).collect();
    let accounts: Vec<_> = parties.iter().map(|(account, _)| *account).collect();
    let mut cluster = Cluster::start(options, &[SYMBOL, FLOOD_SYMBOL], &accounts, &[])?;
    let leader = cluster.leader()?;
    let gateway = start_gateway(&mut cluster, leader, &parties)?;
    let credential = cluster.credential(QUIET)?;
    let mut quiet = Initiator::log_on(gateway, QUIET, credential.soup_password(), None)?;

    // The quiet session's `ClOrdID` values continue from load to load, and so do the flooders'.
    let (mut own, mut theirs) = (Measured::new()?, Measured::new()?);
    let mut results = LOADS.iter().map(|_| Measured::new()).collect::<Result<Vec<_>>>()?;
    let rounds = (orders / ROUND_ORDERS_MIN).clamp(1, ROUNDS);
    for _ in 0..rounds {
        for ((_, flooder), result) in LOADS.iter().zip(&mut results) {
            let mut measure = || own.latency(&mut quiet, orders / rounds);
            let rate = if let Some((account, _)) = *flooder {
                let credential = cluster.credential(account)?;
                let (password, answered, must_stop) =
                    (credential.soup_password(), 0.into(), false.into());
                let flood = Flood { gateway, account, password, answered, must_stop };
                flood.beside(&mut theirs, measure)?
            } else {
                measure().map(|()| 0.0)?
            };
            result.rates.push(rate);
            result.latency_ns.add(&own.latency_ns)?;
            own.latency_ns.reset();
        }
    }

    print_host()?;
    println!("Latency of a FIX session with 1 in flight; median rate of the flood's messages\n");
    Measured::print_head();
    for ((name, _), result) in LOADS.iter().zip(results) {
        result.print(name);
    }
    Ok(())
}
