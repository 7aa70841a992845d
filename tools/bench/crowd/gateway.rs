//! Sessions that share the channel of one gateway client. A turn visits only those that got a reply.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;

use quorate::cli::failure::Failure;
use quorate::client::raw::{ConnectOptions, UdpClient, UdpGateway};
use quorate::client::{Credential, SessionEvent, SessionKey, SessionOptions};
use quorate::io::clock::SystemClock;
use quorate::runtime::config::Settings;
use quorate::types::Nanos;

use super::{
    Batches, PATIENCE_NS, Script, Sessions, Workload, datagrams, keep_waiting, wrong_reply,
};
use crate::commit::failed;
use crate::distribution::Distribution;

struct Member {
    key: SessionKey,
    sent: Batches,
    /// Replies in the current turn.
    answers: usize,
}

pub(super) struct SharedChannel {
    host: UdpGateway,
    /// By the index of the key.
    all: Vec<Member>,
    in_flight: usize,
    /// The active sessions that got a reply in this turn, or have nothing in flight.
    ready: Vec<usize>,
    /// The inactive sessions in rotation order.
    waiting: VecDeque<usize>,
}

impl SharedChannel {
    pub(super) fn open(
        node: &Settings,
        load: Workload,
        credential: Option<&Credential>,
        stop: &AtomicBool,
    ) -> Result<Self, Failure> {
        let Workload { sessions, active, in_flight, .. } = load;
        let options = ConnectOptions {
            in_flight_max: in_flight,
            ..ConnectOptions::of(node, "quorate-bench")
        };
        let mut client = UdpClient::new(options).map_err(|error| failed(error.to_string()))?;
        client.set_shared_memory(false);
        let mut host = client.into_gateway();
        let member = |_| {
            let options = SessionOptions::named("quorate-bench");
            let key = match credential {
                Some(credential) => {
                    host.open_as(options, credential).map_err(|error| failed(error.to_string()))?
                }
                None => host.gateway.open(options).map_err(|error| failed(error.to_string()))?,
            };
            Ok(Member { key, sent: Batches::default(), answers: 0 })
        };
        let all = (0..sessions).map(member).collect::<Result<_, Failure>>()?;
        let (mut opened, mut result, until) = (0, Ok(()), SystemClock.now().plus(PATIENCE_NS));
        while opened < sessions && result.is_ok() {
            keep_waiting(until, stop, || {
                host.diagnosis()
                    .unwrap_or_else(|| format!("only {opened} of {sessions} sessions were opened"))
            })?;
            host.turn_within(Nanos::MILLISECOND, |_, event| match event {
                SessionEvent::Opened(_) => opened += 1,
                event => result = Err(ended(event)),
            });
        }
        let (ready, waiting) = ((0..active).collect(), (active..sessions).collect());
        result.map(|()| Self { host, all, in_flight, ready, waiting })
    }
}

impl Sessions for SharedChannel {
    fn turn(&mut self, script: &mut Script, times: &mut Distribution) -> Result<usize, Failure> {
        let Self { host: UdpGateway { gateway, .. }, all, in_flight, ready, waiting } = self;
        let mut result = Ok(());
        let work = gateway.poll(SystemClock.now(), |key, event| match event {
            SessionEvent::Answer(answer) if script.accepts(&answer) => {
                let answers = &mut all[key.index()].answers;
                if *answers == 0 {
                    ready.push(key.index());
                }
                *answers += 1;
            }
            SessionEvent::Answer(answer) => result = Err(wrong_reply(answer.outcome)),
            event => result = Err(ended(event)),
        });
        result?;
        let now = SystemClock.now();
        for number in &mut *ready {
            let Member { sent, answers, .. } = &mut all[*number];
            sent.answer(now, std::mem::take(answers), times);
            if let Some(&next) = waiting.front() {
                if !sent.is_empty() {
                    continue;
                }
                waiting.pop_front();
                waiting.push_back(std::mem::replace(number, next));
            }
            let Member { key, sent, .. } = &mut all[*number];
            let room = in_flight.saturating_sub(gateway.unanswered(*key));
            sent.fill(now, room, || script.send(|command| gateway.send(*key, command)))?;
        }
        ready.retain(|number| all[*number].sent.is_empty());
        gateway.flush(now);
        Ok(work)
    }

    fn wind_down(&mut self) -> bool {
        self.in_flight = 0;
        self.all.iter().all(|member| member.sent.is_empty())
    }

    fn datagrams(&self) -> u64 {
        datagrams(self.host.gateway.network())
    }
}

fn ended(event: SessionEvent<'_>) -> Failure {
    failed(format!("a session of the gateway ended: {event:?}"))
}
