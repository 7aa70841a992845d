//! Sessions that each have their own client and socket.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::thread;

use quorate::cli::failure::Failure;
use quorate::client::{Client, ClientState, Credential};
use quorate::io::clock::SystemClock;
use quorate::io::net::udp::UdpNetwork;
use quorate::runtime::config::Settings;
use quorate::types::Nanos;

use super::{
    Batches, PATIENCE_NS, Script, Sessions, Workload, datagrams, keep_waiting, wrong_reply,
};
use crate::commit::connect;
use crate::distribution::Distribution;

/// Most clients that connect at the same time.
const OPENING_MAX: usize = 64;
/// Delay before a client that has become inactive is polled once more, so that it acknowledges its
/// replies. In nanoseconds.
const SETTLE_NS: u64 = 100 * Nanos::MICROSECOND;

struct Member {
    client: Client<UdpNetwork>,
    sent: Batches,
}

pub(super) struct Sockets {
    all: Vec<Member>,
    /// The active clients, and how many commands each keeps in flight.
    active: Vec<usize>,
    each: usize,
    /// The inactive clients in rotation order, and those awaiting their last poll, with its due time.
    waiting: VecDeque<usize>,
    settling: VecDeque<(usize, Nanos)>,
}

impl Sockets {
    pub(super) fn open(
        node: &Settings,
        load: Workload,
        credential: Option<&Credential>,
        stop: &AtomicBool,
    ) -> Result<Self, Failure> {
        let Workload { sessions, active, in_flight: each, .. } = load;
        let mut all: Vec<Member> = Vec::with_capacity(sessions);
        while all.len() < sessions {
            let (first, until) = (all.len(), SystemClock.now().plus(PATIENCE_NS));
            for _ in first..sessions.min(first + OPENING_MAX) {
                all.push(Member {
                    client: connect(node, each, credential)?,
                    sent: Batches::default(),
                });
            }
            while all[first..].iter().any(|member| member.client.state() != ClientState::Open) {
                let now = SystemClock.now();
                keep_waiting(until, stop, || {
                    format!("only {first} of {sessions} sessions were opened")
                })?;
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
        let (active, waiting) = ((0..active).collect(), (active..sessions).collect());
        Ok(Self { all, active, each, waiting, settling: VecDeque::new() })
    }

    fn serve(
        &mut self,
        place: usize,
        script: &mut Script,
        times: &mut Distribution,
    ) -> Result<usize, Failure> {
        let mut number = self.active[place];
        let work = self.all[number].receive(script, times)?;
        if let Some(&next) = self.waiting.front() {
            if !self.all[number].sent.is_empty() {
                return Ok(work);
            }
            self.settling.push_back((number, SystemClock.now().plus(SETTLE_NS)));
            self.waiting.pop_front();
            self.waiting.push_back(number);
            (self.active[place], number) = (next, next);
        }
        self.all[number].send(script, self.each)?;
        Ok(work)
    }
}

impl Sessions for Sockets {
    fn turn(&mut self, script: &mut Script, times: &mut Distribution) -> Result<usize, Failure> {
        let mut work = 0;
        for place in 0..self.active.len() {
            work += self.serve(place, script, times)?;
        }
        let now = SystemClock.now();
        while let Some(&(number, _)) = self.settling.front().filter(|(_, at)| now >= *at) {
            self.settling.pop_front();
            self.all[number].receive(script, times)?;
        }
        Ok(work)
    }

    fn wind_down(&mut self) -> bool {
        self.each = 0;
        self.all.iter().all(|member| member.sent.is_empty())
    }

    fn datagrams(&self) -> u64 {
        self.all.iter().map(|member| datagrams(member.client.network())).sum()
    }
}

impl Member {
    fn receive(&mut self, script: &mut Script, times: &mut Distribution) -> Result<usize, Failure> {
        let (mut answers, mut wrong) = (0_usize, None);
        let work = self.client.poll(SystemClock.now(), |answer| {
            answers += 1;
            if !script.accepts(&answer) {
                wrong = Some(answer.outcome);
            }
        });
        self.sent.answer(SystemClock.now(), answers, times);
        wrong.map_or(Ok(work), |outcome| Err(wrong_reply(outcome)))
    }

    fn send(&mut self, script: &mut Script, in_flight: usize) -> Result<(), Failure> {
        let (now, room) = (SystemClock.now(), in_flight.saturating_sub(self.client.unanswered()));
        self.sent.fill(now, room, || script.send(|command| self.client.send(command)))?;
        self.client.flush(now);
        Ok(())
    }
}
