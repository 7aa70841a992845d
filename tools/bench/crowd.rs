//! A closed-loop load generator: many sessions on one thread, which take turns at being active.

mod gateway;
mod script;
mod sockets;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quorate::cli::failure::Failure;
use quorate::client::{Credential, Outcome, Refusal};
use quorate::io::clock::SystemClock;
use quorate::io::net::udp::UdpNetwork;
use quorate::limits::SESSION_IN_FLIGHT_MAX;
use quorate::runtime::config::Settings;
use quorate::service::Rejection;
use quorate::types::{ClientSequence, Nanos};
use serde_json::Value;

use self::gateway::SharedChannel;
pub(crate) use self::script::Script;
use self::sockets::Sockets;
use crate::commit::failed;
use crate::distribution::Distribution;

/// Sessions that saturate a cluster when each has a deep pipeline.
pub(crate) const SATURATING: usize = 4;
/// The default depth of a session's pipeline, in commands and in bytes.
const DEEP_COMMANDS: usize = 4096;
const DEEP_BYTES: usize = 256 << 10;
/// How long the cluster may take to start, open a batch of sessions or send its last replies, in nanoseconds.
const PATIENCE_NS: u64 = 30 * Nanos::SECOND;
/// How much longer a measurement waits for its first reply. On a slow host, deep pipelines are answered in bursts.
const OVERTIME_NS: u64 = 10 * Nanos::SECOND;

/// A load. At any time, `active` of the `sessions` keep `in_flight` commands in flight each.
#[derive(Clone, Copy)]
pub(crate) struct Workload {
    pub(crate) payload: usize,
    pub(crate) sessions: usize,
    pub(crate) active: usize,
    pub(crate) in_flight: usize,
    /// All sessions share the channel of one gateway client.
    pub(crate) gateway: bool,
}

impl Workload {
    /// The default load, at which a cluster reaches its full rate.
    pub(crate) fn saturating(payload: usize) -> Self {
        let in_flight = deep(payload, SATURATING);
        Self { payload, sessions: SATURATING, active: SATURATING, in_flight, gateway: false }
    }
}

/// The default depth. It is lower for large commands or many sessions, whose replies would not fit the nodes' memory.
pub(crate) fn deep(payload: usize, active: usize) -> usize {
    let each = DEEP_COMMANDS.min(DEEP_BYTES / payload);
    (each * SATURATING / active.max(SATURATING)).max(SESSION_IN_FLIGHT_MAX)
}

/// Open sessions, however they reach the cluster.
trait Sessions {
    /// Times the replies that have arrived, and refills the active sessions. Returns the amount of work done.
    fn turn(&mut self, script: &mut Script, times: &mut Distribution) -> Result<usize, Failure>;
    /// Stops refilling. Returns whether all commands are answered.
    fn wind_down(&mut self) -> bool;
    /// Datagrams sent and received so far.
    fn datagrams(&self) -> u64;
}

pub(crate) struct Crowd {
    sessions: Box<dyn Sessions>,
    /// What the sessions send, and expect back. At first it is filler for the echo service.
    pub(crate) script: Script,
}

impl Crowd {
    /// Opens the sessions. The cluster of `node` must be ready.
    pub(crate) fn open(
        node: &Settings,
        load: Workload,
        credential: Option<&Credential>,
        stop: &AtomicBool,
    ) -> Result<Self, Failure> {
        let sessions: Box<dyn Sessions> = if load.gateway {
            Box::new(SharedChannel::open(node, load, credential, stop)?)
        } else {
            Box::new(Sockets::open(node, load, credential, stop)?)
        };
        let filler = (0..load.payload).map(|place| (place % 251) as u8).collect();
        Ok(Self { sessions, script: Script::echoed(filler) })
    }

    /// Sends each command once, in order, and waits until all are applied.
    pub(crate) fn send_once(
        node: &Settings,
        commands: &[Vec<u8>],
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        let in_flight = SESSION_IN_FLIGHT_MAX;
        let load = Workload { payload: 0, sessions: 1, active: 1, in_flight, gateway: false };
        let mut crowd = Self::open(node, load, None, stop)?;
        crowd.script = Script::once(commands.to_vec());
        let (mut answered, mut until) = (0, SystemClock.now().plus(PATIENCE_NS));
        while answered < commands.len() as u64 {
            keep_waiting(until, stop, || format!("only {answered} commands were answered"))?;
            let count = crowd.send_for(Nanos::MILLISECOND, stop)?.count();
            if count > 0 {
                answered += count;
                until = SystemClock.now().plus(PATIENCE_NS);
            }
        }
        Ok(())
    }

    /// Sends for `ns` nanoseconds, or until the first reply if that is later. Returns the latencies of all replies.
    pub(crate) fn send_for(&mut self, ns: u64, stop: &AtomicBool) -> Result<Distribution, Failure> {
        let (mut times, until) = (Distribution::new(), SystemClock.now().plus(ns));
        let end =
            |times: &Distribution| until.plus(if times.count() == 0 { OVERTIME_NS } else { 0 });
        while SystemClock.now() < end(&times) && !stop.load(Ordering::Relaxed) {
            if self.sessions.turn(&mut self.script, &mut times)? == 0 {
                thread::yield_now();
            }
        }
        Ok(times)
    }

    /// Waits for the commands in flight, so that they do not disturb the next measurement.
    pub(crate) fn drain(mut self, stop: &AtomicBool) -> Result<(), Failure> {
        let until = SystemClock.now().plus(PATIENCE_NS);
        while !self.sessions.wind_down() {
            keep_waiting(until, stop, || "the last replies are missing".to_owned())?;
            self.send_for(Nanos::MILLISECOND, stop)?;
        }
        Ok(())
    }

    /// Datagrams that all sessions have sent and received so far.
    pub(crate) fn datagrams(&self) -> u64 {
        self.sessions.datagrams()
    }
}

/// Waits until a node has applied the first entry, which sets the feature level.
pub(crate) fn wait_for_final_level(
    status: impl Fn() -> Result<Option<Value>, Failure>,
    stop: &AtomicBool,
) -> Result<(), Failure> {
    let until = SystemClock.now().plus(PATIENCE_NS);
    while !status()?.as_ref().is_some_and(has_final_level) {
        keep_waiting(until, stop, || "the cluster did not reach its feature level".to_owned())?;
        thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

fn has_final_level(status: &Value) -> bool {
    status["words"]["feature_level"].as_u64() >= Some(1)
}

fn keep_waiting(
    until: Nanos,
    stop: &AtomicBool,
    why: impl FnOnce() -> String,
) -> Result<(), Failure> {
    if stop.load(Ordering::Relaxed) {
        return Err(Failure::interrupted());
    }
    if SystemClock.now() < until { Ok(()) } else { Err(failed(why())) }
}

fn datagrams(network: &UdpNetwork) -> u64 {
    let counters = network.counters();
    counters.datagrams_sent + counters.datagrams_received
}

fn wrong_reply(outcome: Outcome) -> Failure {
    failed(match outcome {
        Outcome::Applied => "a command got the wrong reply".to_owned(),
        Outcome::Rejected { code } => format!("a command was {}", Rejection(code)),
        _ => format!("a command failed (outcome {outcome:?})"),
    })
}

/// A session's unanswered commands, by batch: when it was sent, and how many remain. Timing whole batches keeps the
/// harness's cost per command to one comparison.
#[derive(Default)]
struct Batches(VecDeque<(Nanos, usize)>);

impl Batches {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Calls `send` up to `room` times, until it is refused.
    fn fill(
        &mut self,
        now: Nanos,
        room: usize,
        mut send: impl FnMut() -> Result<ClientSequence, Refusal>,
    ) -> Result<(), Failure> {
        let mut count = 0;
        while count < room {
            match send() {
                Ok(_) => count += 1,
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => {
                    return Err(failed(refusal.to_string()));
                }
                Err(_) => break,
            }
        }
        if count > 0 {
            self.0.push_back((now, count));
        }
        Ok(())
    }

    /// Records the latencies of the oldest commands.
    fn answer(&mut self, now: Nanos, mut answers: usize, times: &mut Distribution) {
        while let Some((sent, left)) = self.0.front_mut().filter(|_| answers > 0) {
            let count = answers.min(*left);
            times.record_many_ns(now.since(*sent), count as u64);
            answers -= count;
            *left -= count;
            if *left == 0 {
                self.0.pop_front();
            }
        }
    }
}
