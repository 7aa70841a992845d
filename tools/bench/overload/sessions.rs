//! The sessions of one overload. They are shared clients, so their commands queue, expire and time
//! out as a program's do.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use quorate::Client;
use quorate::cli::failure::Failure;
use quorate::client::{ClientConfig, ClientError, Collector, Completion, Operation};
use quorate::service::Rejection;

use crate::commit::failed;
use crate::distribution::Distribution;
use crate::output::When;
use crate::own_service::{slow_command, slow_count};

pub(super) const BUSY_SESSIONS: usize = 4;
/// The busy sessions together offer this many times the service's capacity.
pub(super) const OVERLOAD_FACTOR: u64 = 3;
/// The calm session sends once in the time of this many commands. A default run then has a p99.
const CALM_INTERVAL_COMMANDS: u64 = 16;
/// A latency is normal if it is at most the time of this many commands.
const NORMAL_COMMANDS: u64 = 50;
/// The leader has measured the service's speed after this many commands.
pub(super) const WARM_UP_COMMANDS: u64 = 16;
/// How many commands a session may try after the load until one has a normal latency.
const PROBES_MAX: usize = 20;
pub(super) const POLL: Duration = Duration::from_millis(10);

pub(super) struct Load {
    pub(super) command_us: u64,
    pub(super) warm_up_ns: u64,
    pub(super) measure_ns: u64,
}

pub(super) struct Measured {
    pub(super) when: When,
    pub(super) calm: Tally,
    pub(super) busy: Tally,
    /// By the service's own count, which includes the commands that their clients gave up.
    pub(super) applied_under_load: u64,
    /// How long a session took to open in the middle of the load, if it opened.
    pub(super) new_session_ns: Option<u64>,
    /// From the end of the load until every busy session had a normal latency, if that happened.
    pub(super) recovery_ns: Option<u64>,
}

/// The results of some requests.
#[derive(Default)]
pub(super) struct Tally {
    /// From the time at which a request was due until its result, whatever that is.
    pub(super) latencies: Distribution,
    pub(super) succeeded: u64,
    pub(super) expired: u64,
    pub(super) rejected: u64,
    pub(super) not_sent: u64,
    pub(super) unknown: u64,
    submitted: u64,
    /// The highest count in a reply that arrived during the load.
    service_count: u64,
}

/// Fills a [`Tally`] on the clients' threads. A request's token is the time at which it was due.
struct Results {
    begin: Instant,
    measure_ns: u64,
    tally: Mutex<Tally>,
}

impl Results {
    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("no thread panics with the lock")
    }

    fn submit(self: &Arc<Self>, client: &Client, operation: Operation, due_ns: u64) {
        self.tally().submitted += 1;
        client.submit(operation, Arc::<Self>::clone(self), due_ns);
    }

    /// Waits for all results, which the clients' timeout bounds.
    fn finish(&self, stop: &AtomicBool) -> Result<Tally, Failure> {
        let submitted = self.tally().submitted;
        while self.tally().latencies.count() < submitted {
            pause(POLL, stop)?;
        }
        Ok(std::mem::take(&mut *self.tally()))
    }
}

impl Collector for Results {
    fn collect(&self, due_ns: u64, completion: Completion) {
        let now_ns = elapsed_ns(self.begin);
        let mut tally = self.tally();
        tally.latencies.record_ns(now_ns.saturating_sub(due_ns));
        match completion.result() {
            Ok(response) => {
                tally.succeeded += 1;
                if now_ns <= self.measure_ns {
                    // The warm-up has checked the service.
                    let count = slow_count(&response.bytes).unwrap_or_default();
                    tally.service_count = tally.service_count.max(count);
                }
            }
            Err(ClientError::Rejected(Rejection::EXPIRED, _)) => tally.expired += 1,
            Err(ClientError::Rejected(..)) => tally.rejected += 1,
            Err(ClientError::NotSent(_)) => tally.not_sent += 1,
            Err(_) => tally.unknown += 1,
        }
    }
}

impl Load {
    pub(super) fn measure(
        &self,
        config: &ClientConfig,
        stop: &AtomicBool,
    ) -> Result<Measured, Failure> {
        let connect = || {
            Client::connect_with(config.clone()).wait().map_err(|error| failed(error.to_string()))
        };
        let calm_client: Client = connect()?;
        let busy_clients = (0..BUSY_SESSIONS).map(|_| connect()).collect::<Result<Vec<_>, _>>()?;
        let new_client: Client =
            Client::unconnected(config.clone()).map_err(Failure::host("starting a client"))?;
        let count_before = self.warm_up(&calm_client, config.timeout, stop)?;

        let when = When { begin: SystemTime::now(), lasted: Duration::from_nanos(self.measure_ns) };
        let begin = Instant::now();
        let [calm, busy, opening] = std::array::from_fn(|_| {
            Arc::new(Results { begin, measure_ns: self.measure_ns, tally: Mutex::default() })
        });
        let command = || Operation::Command(slow_command(self.command_us));
        let wait_until =
            |ns: u64| pause(Duration::from_nanos(ns.saturating_sub(elapsed_ns(begin))), stop);
        let tick_ns = self.command_us * 1_000;
        let ticks = self.measure_ns.div_ceil(tick_ns);
        let mut turns = busy_clients.iter().cycle();
        for tick in 0..ticks {
            let due_ns = tick * tick_ns;
            wait_until(due_ns)?;
            for client in turns.by_ref().take(OVERLOAD_FACTOR as usize) {
                busy.submit(client, command(), due_ns);
            }
            if tick.is_multiple_of(CALM_INTERVAL_COMMANDS) {
                calm.submit(&calm_client, command(), due_ns);
            }
            if tick == ticks / 2 {
                opening.submit(&new_client, Operation::Open, due_ns);
            }
        }
        wait_until(self.measure_ns)?;

        let busy = busy.finish(stop)?;
        let has_recovered = busy_clients.iter().all(|client| self.becomes_normal(client, stop));
        let recovery_ns = has_recovered.then(|| elapsed_ns(begin) - self.measure_ns);
        let calm = calm.finish(stop)?;
        let opening = opening.finish(stop)?;
        let new_session_ns = opening.latencies.max_ns().filter(|_| opening.succeeded > 0);
        let applied_under_load =
            calm.service_count.max(busy.service_count).saturating_sub(count_before);
        Ok(Measured { when, calm, busy, applied_under_load, new_session_ns, recovery_ns })
    }

    /// Sends one command at a time, and returns the service's count.
    fn warm_up(
        &self,
        client: &Client,
        timeout: Duration,
        stop: &AtomicBool,
    ) -> Result<u64, Failure> {
        let patient = client.with_max_age(timeout);
        let begin = Instant::now();
        let mut count = 0;
        while count < WARM_UP_COMMANDS || elapsed_ns(begin) < self.warm_up_ns {
            pause(Duration::ZERO, stop)?;
            match patient.execute(&slow_command(self.command_us)).wait() {
                Ok(reply) => count = slow_count(&reply)?,
                // A new cluster takes deadlines only once it has raised its feature level.
                Err(ClientError::NotSent(_)) if begin.elapsed() < timeout => thread::sleep(POLL),
                Err(error) => return Err(failed(error.to_string())),
            }
        }
        Ok(count)
    }

    /// Commands that the client has given up may still be ahead of the first probe.
    fn becomes_normal(&self, client: &Client, stop: &AtomicBool) -> bool {
        let normal = Duration::from_micros(NORMAL_COMMANDS * self.command_us);
        (0..PROBES_MAX).take_while(|_| !stop.load(Ordering::Relaxed)).any(|_| {
            let begin = Instant::now();
            client.execute(&slow_command(self.command_us)).wait().is_ok()
                && begin.elapsed() <= normal
        })
    }
}

pub(super) fn elapsed_ns(begin: Instant) -> u64 {
    begin.elapsed().as_nanos() as u64
}

/// Sleeps, and fails after a signal.
pub(super) fn pause(time: Duration, stop: &AtomicBool) -> Result<(), Failure> {
    thread::sleep(time);
    if stop.load(Ordering::Relaxed) { Err(Failure::interrupted()) } else { Ok(()) }
}
