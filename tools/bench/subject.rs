//! The interface of a latency benchmark's subject: it accepts numbered sends and returns the numbers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use quorate::cli::failure::Failure;
use quorate::types::Nanos;

use crate::load::{Load, Outcome};
use crate::stages::Stages;

/// The result of a send attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sent {
    /// Accepted.
    Yes,
    /// Refused by back pressure. The caller retries.
    Refused,
}

/// A system under test. Outside `begin`..`end`, it is idle and uses almost no CPU.
pub(crate) trait Subject {
    /// Its name in reports.
    fn name(&self) -> &'static str;
    /// Starts it for one round.
    fn begin(&mut self) -> Result<(), Failure>;
    /// Most due sends to issue before the next poll.
    fn together(&self) -> u32 {
        1
    }
    /// Sends a message that carries `number`, at the latest during the next [`Subject::poll`].
    fn try_send(&mut self, number: u64) -> Result<Sent, Failure>;
    /// Calls `answered` with each number that has come back. Returns 0 if there was no work.
    fn poll(&mut self, answered: &mut dyn FnMut(u64)) -> Result<usize, Failure>;
    /// Waits briefly, with this subject's wait strategy. Called when there is no reply and no due send.
    fn idle(&mut self);
    /// After a round: fails if the subject did not run the way its name says.
    fn verify(&self) -> Result<(), Failure> {
        Ok(())
    }
    /// Per-stage latencies of the sends at or after `since`, if available. Call it before `end`.
    fn stages(&self, _since: Nanos) -> Option<Stages> {
        None
    }
    /// After a failure, looks for its root cause.
    ///
    /// # Errors
    /// The root cause, if one was found.
    fn explain(&mut self) -> Result<(), Failure> {
        Ok(())
    }
    /// Stops it until the next round.
    fn end(&mut self);
}

/// Runs one round on the schedule of `load`. If `stop` is set, returns the results so far.
pub(crate) fn drive(
    subject: &mut dyn Subject,
    mut load: Load,
    clock: Clock,
    stop: &AtomicBool,
) -> Result<Outcome, Failure> {
    let mut cycles = 0_u32;
    loop {
        let now_ns = clock.now_ns();
        cycles = cycles.wrapping_add(1);
        if cycles.is_multiple_of(256) {
            load.expire(now_ns);
            if stop.load(Ordering::Relaxed) {
                return Ok(load.finish());
            }
        }
        let mut worked = false;
        for _ in 0..subject.together() {
            let Some(number) = load.next(now_ns) else { break };
            let sent_ns = clock.now_ns();
            if subject.try_send(number)? == Sent::Refused {
                load.refused();
                break;
            }
            load.sent(sent_ns);
            worked = true;
        }
        worked |= subject.poll(&mut |number| load.answered(number, clock.now_ns()))? > 0;
        if worked {
            continue;
        }
        if load.is_over(now_ns) {
            return Ok(load.finish());
        }
        subject.idle();
    }
}

/// Monotonic nanoseconds since `start`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock(Instant);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }
    pub(crate) fn now_ns(self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}
