//! A closed-loop load generator: many clients on one thread, which take turns at being active.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use quorate::client::{Client, ClientState, Outcome, Refusal};
use quorate::io::clock::HostClock;
use quorate::io::udp::UdpNetwork;
use quorate::runtime::config::Settings;
use quorate::types::Nanos;

use crate::commit::{connect, failed};
use crate::distribution::Distribution;
use crate::failure::Failure;

/// Sessions that saturate a cluster when each has the most commands in flight.
pub(crate) const SATURATING: usize = 4;
/// Most clients that connect at the same time.
const OPENING_MAX: usize = 64;
/// How long the cluster may take to open their sessions, in nanoseconds.
const OPEN_NS: u64 = 30 * Nanos::SECOND;
/// Delay before a client that has become inactive is polled once more, so that it acknowledges its
/// replies. In nanoseconds.
const SETTLE_NS: u64 = 100 * Nanos::MICROSECOND;

struct Member {
    client: Client<UdpNetwork>,
    /// The unanswered commands, by batch: when it was sent, and how many remain. Timing whole
    /// batches keeps the harness's cost per command to one comparison.
    sent: VecDeque<(Nanos, usize)>,
}

/// The clients.
pub(crate) struct Crowd {
    all: Vec<Member>,
    /// What every client sends, and expects back.
    pub(crate) command: Vec<u8>,
    /// The active clients, and how many commands each keeps in flight.
    active: Vec<usize>,
    each: usize,
    /// The inactive clients in rotation order, and those awaiting their last poll, with its due time.
    waiting: VecDeque<usize>,
    settling: VecDeque<(usize, Nanos)>,
}

impl Crowd {
    /// Opens `sessions` clients. At any time, `active` of them keep `each` commands of `payload` bytes in flight.
    pub(crate) fn open(
        settings: &Settings,
        (sessions, active, each): (usize, usize, usize),
        payload: usize,
        stop: &AtomicBool,
    ) -> Result<Self, Failure> {
        let mut all: Vec<Member> = Vec::with_capacity(sessions);
        while all.len() < sessions {
            let (first, until) = (all.len(), HostClock.now().plus(OPEN_NS));
            for _ in first..sessions.min(first + OPENING_MAX) {
                all.push(Member { client: connect(settings)?, sent: VecDeque::new() });
            }
            while all[first..].iter().any(|member| member.client.state() != ClientState::Open) {
                let now = HostClock.now();
                if stop.load(Ordering::Relaxed) {
                    return Err(Failure::Interrupted);
                }
                if now >= until {
                    return Err(failed(format!("only {first} of {sessions} sessions were opened")));
                }
                // Also poll the connected clients when due, so that they send keep-alives.
                let is_due = |client: &Client<_>| {
                    client.state() != ClientState::Open || now >= client.deadline()
                };
                for member in all.iter_mut().filter(|member| is_due(&member.client)) {
                    member.client.poll(now, |_| ());
                }
                thread::yield_now();
            }
        }
        let command = (0..payload).map(|place| (place % 251) as u8).collect();
        let (active, waiting) = ((0..active).collect(), (active..sessions).collect());
        Ok(Self { all, command, active, each, waiting, settling: VecDeque::new() })
    }

    /// Sends for `ns` nanoseconds. Returns the latencies of the commands answered in that time.
    pub(crate) fn send_for(&mut self, ns: u64, stop: &AtomicBool) -> Result<Distribution, Failure> {
        let (mut times, until) = (Distribution::new(), HostClock.now().plus(ns));
        while HostClock.now() < until && !stop.load(Ordering::Relaxed) {
            let mut work = 0;
            for place in 0..self.active.len() {
                work += self.turn(place, &mut times)?;
            }
            let now = HostClock.now();
            while let Some(&(number, _)) = self.settling.front().filter(|(_, at)| now >= *at) {
                self.settling.pop_front();
                self.all[number].receive(&self.command, &mut times)?;
            }
            if work == 0 {
                thread::yield_now();
            }
        }
        Ok(times)
    }

    fn turn(&mut self, place: usize, times: &mut Distribution) -> Result<usize, Failure> {
        let mut number = self.active[place];
        let work = self.all[number].receive(&self.command, times)?;
        if let Some(&next) = self.waiting.front() {
            if !self.all[number].sent.is_empty() {
                return Ok(work);
            }
            self.settling.push_back((number, HostClock.now().plus(SETTLE_NS)));
            self.waiting.pop_front();
            self.waiting.push_back(number);
            (self.active[place], number) = (next, next);
        }
        self.all[number].send(&self.command, self.each)?;
        Ok(work)
    }
}

impl Member {
    fn receive(&mut self, command: &[u8], times: &mut Distribution) -> Result<usize, Failure> {
        let (mut answers, mut wrong) = (0_usize, None);
        let work = self.client.poll(HostClock.now(), |answer| {
            answers += 1;
            if answer.outcome != Outcome::Applied || answer.reply != command {
                wrong = Some(answer.outcome);
            }
        });
        if let Some(outcome) = wrong {
            return Err(failed(format!(
                "a command failed or got the wrong reply (outcome {outcome:?})"
            )));
        }
        let now = HostClock.now();
        while let Some((sent, left)) = self.sent.front_mut().filter(|_| answers > 0) {
            let count = answers.min(*left);
            times.record_many_ns(now.since(*sent), count as u64);
            answers -= count;
            *left -= count;
            if *left == 0 {
                self.sent.pop_front();
            }
        }
        Ok(work)
    }

    fn send(&mut self, command: &[u8], under_way: usize) -> Result<(), Failure> {
        let now = HostClock.now();
        let mut count = 0;
        for _ in self.client.unanswered()..under_way {
            match self.client.send(command) {
                Ok(_) => count += 1,
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => {
                    return Err(failed(refusal.to_string()));
                }
                Err(_) => break,
            }
        }
        if count > 0 {
            self.sent.push_back((now, count));
        }
        self.client.flush(now);
        Ok(())
    }
}
