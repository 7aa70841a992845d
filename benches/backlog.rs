//! Many payments fall due at once against a slow bank, while another client sends commands that emit nothing.
//!
//! `cargo bench -p quorate --bench backlog -- [PAYMENTS]` exits with 1 if a payment is out of order, if
//! the log grows by more than three entries for each, or if the client's median more than triples.

use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use quorate::Engine;
use quorate::events::{Call, Calls};
use quorate::typed::Message;
use quorate::typed::prelude::*;

const ACCOUNTS: u64 = 1000;
const BANK_DELAY: Duration = Duration::from_millis(5);
const PING_INTERVAL: Duration = Duration::from_millis(2);
const CALM_PINGS: usize = 1000;
const TIMERS_PER_COMMAND: u64 = 500;

static PAID: AtomicU64 = AtomicU64::new(0);
static OVERTAKEN: AtomicU64 = AtomicU64::new(0);

#[derive(Serialize, Deserialize)]
enum Command {
    Ping,
    Schedule { first: u64, end: u64, due: Timestamp },
    Paid,
}

state! {
    struct Payroll {
        paid: Cell<u64>,
    }
}

impl Machine for Payroll {
    const NAME: &'static str = "payroll";
    type Command = Command;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = u64;

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<(), ()> {
        match command {
            Command::Ping => {}
            Command::Schedule { first, end, due } => {
                (first..end).for_each(|id| cx.schedule_at(id, due));
            }
            Command::Paid => self.paid.update(|paid| *paid += 1),
        }
        Ok(())
    }

    fn timer(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
        cx.emit(&id);
    }

    fn query(&self, (): ()) {}
}

/// Returns the command's entry.
fn execute(engine: &Engine, command: &Command) -> Result<u64, Box<dyn Error>> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes)?;
    Ok(engine.execute(&bytes, Duration::from_secs(60))?.sequence.0)
}

/// The sorted latencies of the pings that are sent while `goes_on` holds.
fn ping(engine: &Engine, goes_on: impl Fn(usize) -> bool) -> Result<Vec<Duration>, Box<dyn Error>> {
    let mut latencies = Vec::new();
    while latencies.is_empty() || goes_on(latencies.len()) {
        let began = Instant::now();
        execute(engine, &Command::Ping)?;
        latencies.push(began.elapsed());
        std::thread::sleep(PING_INTERVAL);
    }
    latencies.sort_unstable();
    Ok(latencies)
}

fn main() -> Result<(), Box<dyn Error>> {
    let given = std::env::args().skip(1).find(|argument| argument != "--bench");
    let payments = given.map_or(Ok(1_000_000), |text| text.parse::<u64>())?.max(1);
    let directory = tempfile::tempdir()?;
    let timers = payments.max(1_000_000);
    let engine = Engine::builder(directory.path())
        .set("capacity.timers_max", &timers.to_string())
        .open(Payroll::default())?;

    engine.raise_limit("timers_max", timers)?;
    let newest: Vec<_> = (0..ACCOUNTS).map(|_| AtomicU64::new(0)).collect();
    let pay = move |_: &Call, id: &u64| {
        let is_late = newest[(id % ACCOUNTS) as usize].fetch_max(id + 1, Relaxed) > *id;
        std::thread::sleep(BANK_DELAY);
        OVERTAKEN.fetch_add(is_late.into(), Relaxed);
        PAID.fetch_add(1, Relaxed);
        Ok::<_, std::io::Error>(Command::Paid)
    };
    Calls::new(|id: &u64| id % ACCOUNTS, pay, |_, _| Command::Ping)
        .concurrency(32)
        .start(engine.service_events())?;

    let calm = ping(&engine, |count| count < CALM_PINGS)?;
    let loading = Duration::from_secs(2) + Duration::from_micros(20 * payments);
    let due = Timestamp(std::time::UNIX_EPOCH.elapsed()?.as_nanos() as u64) + loading;
    let mut before = 0;
    for first in (0..payments).step_by(TIMERS_PER_COMMAND as usize) {
        let end = payments.min(first + TIMERS_PER_COMMAND);
        before = execute(&engine, &Command::Schedule { first, end, due })?;
    }
    if PAID.load(Relaxed) > 0 {
        return Err("the timers fell due before all were set; use a host that is less busy".into());
    }
    while PAID.load(Relaxed) == 0 {
        std::thread::sleep(PING_INTERVAL);
    }
    let began = Instant::now();
    let busy = ping(&engine, |_| PAID.load(Relaxed) < payments)?;
    let entries = execute(&engine, &Command::Ping)? - before - busy.len() as u64;

    let overtaken = OVERTAKEN.load(Relaxed);
    let [calm, busy] = [calm, busy].map(|latencies| latencies[latencies.len() / 2]);
    println!("payments      {payments} in {:.1?}", began.elapsed());
    println!("out of order  {overtaken}");
    println!("log entries   {entries}");
    println!("median ping   {calm:.0?} calm, {busy:.0?} during the backlog");
    if overtaken > 0 || entries > 3 * payments || busy > 3 * calm {
        return Err("a goal was missed".into());
    }
    Ok(())
}
