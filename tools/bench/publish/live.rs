//! The time from sending a command to its reply, or to its message at a subscriber.

use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::client::{Client, ClientState};
use quorate::io::clock::SystemClock;
use quorate::io::net::udp::UdpNetwork;
use quorate::runtime::config::Settings;
use quorate::subscribe::Subscriber;

use super::{check, timed};
use crate::commit::{connect, failed};
use crate::distribution::{Distribution, PERCENTILES};
use crate::load::UNANSWERED_MAX;
use crate::output::When;
use crate::own_service::{command, sequence_of};
use crate::rounds::Plan;

/// A client and perhaps a subscriber, polled in turn on one thread.
struct Ends<'a> {
    client: Client<UdpNetwork>,
    subscriber: Option<Subscriber>,
    stop: &'a AtomicBool,
}

/// Sends one command at a time. Times the messages if there is a subscriber, and the replies otherwise.
pub(super) fn measure(
    node: &Settings,
    subscriber: Option<Subscriber>,
    plan: &Plan,
    stop: &AtomicBool,
) -> Result<(When, Distribution), Failure> {
    let mut ends = Ends { client: connect(node, UNANSWERED_MAX, None)?, subscriber, stop };
    let begin = Instant::now();
    while ends.client.state() != ClientState::Open
        || ends.subscriber.as_ref().is_some_and(|subscriber| subscriber.node().is_none())
    {
        check(begin, "a session and a subscription", stop)?;
        ends.client.poll(SystemClock.now(), |_| ());
        ends.message()?;
        thread::sleep(Duration::from_micros(200));
    }
    ends.send_for(plan.warm_up_ns)?;
    timed(|| ends.send_for(plan.measure_ns))
}

impl Ends<'_> {
    /// On a slow host it takes longer than `ns`, until there are enough samples for a median.
    fn send_for(&mut self, ns: u64) -> Result<Distribution, Failure> {
        let (mut times, end) = (Distribution::new(), Instant::now() + Duration::from_nanos(ns));
        while Instant::now() < end || times.count() < PERCENTILES[0].samples_min {
            times.record_ns(self.round_trip()?.as_nanos() as u64);
        }
        Ok(times)
    }

    fn round_trip(&mut self) -> Result<Duration, Failure> {
        let begin = Instant::now();
        while self.client.send(&command(true)).is_err() {
            check(begin, "the cluster to accept a command", self.stop)?;
            self.client.poll(SystemClock.now(), |_| ());
        }
        self.client.flush(SystemClock.now());
        // Each is the entry's sequence number and the time of arrival.
        let (mut reply, mut message) = (None, None);
        loop {
            self.client.poll(SystemClock.now(), |answer| {
                reply = Some((answer.sequence.0, begin.elapsed()));
            });
            if let Some(sequence) = self.message()? {
                message = Some((sequence, begin.elapsed()));
            }
            match (reply, message) {
                (Some((_, took)), _) if self.subscriber.is_none() => return Ok(took),
                (Some((own, _)), Some((sequence, took))) if own == sequence => return Ok(took),
                _ => check(begin, "a reply or its message", self.stop)?,
            }
            thread::yield_now();
        }
    }

    /// The sequence number in the next message, if one has arrived.
    fn message(&mut self) -> Result<Option<u64>, Failure> {
        let Some(subscriber) = &mut self.subscriber else { return Ok(None) };
        let message = subscriber.poll().map_err(|error| failed(error.to_string()))?;
        Ok(message.and_then(|message| sequence_of(message.bytes)))
    }
}
