//! The threads that watch a cluster under load: one counts its snapshots and finds its longest duty cycle,
//! and one subscribes to a stream.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::client::ClientConfig;
use quorate::io::process::run_on;
use quorate::runtime::config::Settings;
use quorate::subscribe::{Start, Subscriber};

use super::longest_cycle::LongestCycle;
use super::turn::Candidate;
use crate::group::Group;

/// How often the node is asked for its newest snapshot. Two snapshots within this time count as one.
const SNAPSHOT_POLL: Duration = Duration::from_secs(1);
/// How long the subscriber waits before it checks whether the load has ended.
const MESSAGE_WAIT: Duration = Duration::from_millis(20);
/// The subscriber reads the clocks once in this many messages, and whenever it has to wait.
const MESSAGES_PER_LOOK: u64 = 64;

pub(super) struct Observed {
    /// Snapshots that the node completed, including those of the warm-up.
    pub(super) snapshots: usize,
    /// Since the nodes started, so it covers the setup too.
    pub(super) longest_cycle: Option<LongestCycle>,
    pub(super) received: Option<Received>,
}

/// What the subscriber received after the warm-up.
#[derive(Clone, Copy)]
pub(super) struct Received {
    pub(super) per_second: f64,
    /// The longest time from logging a command to receiving its message, among the sampled messages.
    pub(super) lag: Duration,
}

/// Runs `load`, which warms up and then measures for the given times. The threads run on the CPUs of the nodes.
pub(super) fn observe<T>(
    group: &Group,
    nodes: &[Settings],
    candidate: &Candidate<'_>,
    [warm_up, measured]: [Duration; 2],
    load: impl FnOnce() -> Result<T, Failure>,
) -> Result<(T, Observed), Failure> {
    let (node, stream, cpus) = (&nodes[0], candidate.stream, &candidate.settings.allowed);
    let subscribe = |stream| Subscriber::new(&ClientConfig::of(node), stream, Start::New);
    let subscriber = stream.map(subscribe).transpose().map_err(subscriber_failed)?;
    let (begin, ended) = (Instant::now() + warm_up, &AtomicBool::new(false));
    thread::scope(|scope| {
        let counter = scope.spawn(move || poll_nodes(group, nodes, candidate, ended));
        let reader = subscriber.map(|subscriber| {
            scope.spawn(move || receive(subscriber, &(begin..begin + measured), cpus, ended))
        });
        let result = load();
        ended.store(true, Ordering::Relaxed);
        counter.thread().unpark();
        let (polled, received) = (join(counter), reader.map(join).transpose());
        Ok((result?, Observed { received: received?, ..polled? }))
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn unpin(cpus: &[usize]) -> Result<(), Failure> {
    run_on(cpus).map_err(Failure::host("setting the CPU affinity"))
}

fn poll_nodes(
    group: &Group,
    nodes: &[Settings],
    candidate: &Candidate<'_>,
    ended: &AtomicBool,
) -> Result<Observed, Failure> {
    unpin(&candidate.settings.allowed)?;
    let (mut positions, mut longest_cycle) = (BTreeSet::new(), None);
    loop {
        thread::park_timeout(SNAPSHOT_POLL);
        let is_last = ended.load(Ordering::Relaxed);
        let status = group.ask(0, "status").unwrap_or_default();
        positions.extend(status["snapshot"]["newest"]["position"].as_u64());
        LongestCycle::update(&mut longest_cycle, nodes, candidate.schema);
        if is_last {
            return Ok(Observed { snapshots: positions.len(), longest_cycle, received: None });
        }
    }
}

fn receive(
    mut subscriber: Subscriber,
    span: &Range<Instant>,
    cpus: &[usize],
    ended: &AtomicBool,
) -> Result<Received, Failure> {
    unpin(cpus)?;
    let (mut count, mut lag) = (0_u64, Duration::ZERO);
    while !ended.load(Ordering::Relaxed) {
        let Some(first) = subscriber.recv(MESSAGE_WAIT).map_err(subscriber_failed)? else {
            continue;
        };
        let age = first.time.and_then(|time| SystemTime::from(time).elapsed().ok());
        let mut batch = 1;
        while batch < MESSAGES_PER_LOOK && subscriber.poll().map_err(subscriber_failed)?.is_some() {
            batch += 1;
        }
        if span.contains(&Instant::now()) {
            count += batch;
            lag = lag.max(age.unwrap_or_default());
        }
    }
    Ok(Received { per_second: count as f64 / (span.end - span.start).as_secs_f64(), lag })
}

fn subscriber_failed(error: impl std::fmt::Display) -> Failure {
    Failure::during("--subscribe", error)
}
