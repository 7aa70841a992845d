//! The sessions of `drive`, and the loop that keeps them on schedule. It never sleeps, so it can time its own pauses.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use quorate::cli::failure::Failure;
use quorate::client::{ClientConfig, ClientState, ConnectError, Outcome, Refusal, UdpClient};
use quorate::io::clock::SystemClock;
use quorate::types::Nanos;

use super::measured::{Effort, Measured};
use super::tally::{Pace, Tally};

/// How often to check for a signal while connecting.
const CONNECT_STEP_NS: u64 = 100 * Nanos::MILLISECOND;
/// How long closing all sessions may take.
const CLOSE_NS: u64 = Nanos::SECOND;

/// Open sessions, which are closed on drop.
pub(crate) struct Generator {
    sessions: Vec<UdpClient>,
    commands: Vec<Vec<u8>>,
    /// Commands sent at earlier rates. The next rate continues the input from there.
    sent: u64,
    timeout_ns: u64,
    /// The outcomes of one poll, which share one reading of the clock.
    outcomes: Vec<Outcome>,
}

impl Generator {
    pub(crate) fn connect(
        config: &ClientConfig,
        sessions: usize,
        commands: Vec<Vec<u8>>,
        stop: &AtomicBool,
    ) -> Result<Self, Failure> {
        let timeout_ns = config.timeout.as_nanos() as u64;
        let mut generator =
            Self { sessions: Vec::new(), commands, sent: 0, timeout_ns, outcomes: Vec::new() };
        (0..sessions).try_for_each(|_| generator.open(config, stop))?;
        Ok(generator)
    }

    fn open(&mut self, config: &ClientConfig, stop: &AtomicBool) -> Result<(), Failure> {
        let failed = |what| Failure::during("connecting", what);
        let mut session = config.polled_client().map_err(|error| failed(error.to_string()))?;
        session.client.set_gather(config.gathers());
        let deadline = SystemClock.now().plus(self.timeout_ns);
        while !stop.load(Ordering::Relaxed) {
            for open in &mut self.sessions {
                open.poll(|_| ());
            }
            match session.connect(CONNECT_STEP_NS) {
                Ok(()) => {
                    self.sessions.push(session);
                    return Ok(());
                }
                Err(ConnectError::NoLeader { .. }) if SystemClock.now() < deadline => {}
                Err(ConnectError::NoLeader { state, .. }) => {
                    let error = ConnectError::NoLeader { state, waited_ns: self.timeout_ns };
                    return Err(failed(session.diagnosis().unwrap_or_else(|| error.to_string())));
                }
                Err(error) => return Err(failed(error.to_string())),
            }
        }
        Err(Failure::interrupted())
    }

    /// Runs one rate. After an aborted one, commands may be in flight, so no other rate may follow.
    pub(crate) fn measure(&mut self, pace: Pace, stop: &AtomicBool) -> Result<Measured, Failure> {
        let (mut tally, mut effort) = (Tally::new(pace, self.sessions.len()), Effort::default());
        let channels = self.channels();
        let begin = SystemTime::now() + Duration::from_nanos(pace.warm_up_ns);
        let (start, mut now_ns) = (SystemClock.now(), 0);
        let aborted = loop {
            let worked = self.turn(&mut tally, start)?;
            if !worked {
                thread::yield_now();
            }
            let before_ns = std::mem::replace(&mut now_ns, SystemClock.now().since(start));
            effort.add(now_ns.saturating_sub(before_ns.max(pace.warm_up_ns)), worked);
            if self.has_lost_a_session() {
                break Some("the cluster closed a session".to_owned());
            }
            match tally.oldest_ns() {
                None if now_ns >= pace.end_ns() => break None,
                Some(due_ns) if now_ns > due_ns + self.timeout_ns => break Some(self.timed_out()),
                _ if stop.load(Ordering::Relaxed) => break Some("interrupted".to_owned()),
                _ => {}
            }
        };
        tally.finish(now_ns);
        self.sent += pace.due_before(now_ns);
        Ok(Measured { tally, begin, effort, reconnects: self.channels() - channels, aborted })
    }

    /// Sends what is due and collects the answers. Returns whether there were any of either.
    ///
    /// Gathering commands does not count. At a high rate some are due in every turn, so the generator
    /// would never yield, and a node on the same CPU would wait for the end of its time slice.
    fn turn(&mut self, tally: &mut Tally, start: Nanos) -> Result<bool, Failure> {
        let Self { sessions, commands, sent, outcomes, .. } = self;
        let mut worked = false;
        for (index, session) in sessions.iter_mut().enumerate() {
            let (now, mut refusal) = (SystemClock.now(), None);
            let queued = tally.send_due(index, now.since(start), |number| {
                let command = &commands[(*sent + number) as usize % commands.len()];
                refusal = session.client.send(command).err();
                refusal.is_none()
            });
            if let Some(refusal @ Refusal::TooLong { .. }) = refusal {
                return Err(Failure::usage(format!("{refusal} (group.command_bytes_max)")));
            }
            let sends = queued && session.client.gathers_until().is_none_or(|until| until <= now);
            if sends {
                session.client.flush(now);
            }
            session.poll(|answer| outcomes.push(answer.outcome));
            worked |= sends || !outcomes.is_empty();
            let now_ns = SystemClock.now().since(start);
            for outcome in outcomes.drain(..) {
                tally.answer(index, outcome, now_ns);
            }
        }
        Ok(worked)
    }

    fn channels(&self) -> u64 {
        self.sessions.iter().map(|session| session.client.counters().lanes).sum()
    }

    fn has_lost_a_session(&self) -> bool {
        self.sessions.iter().any(|session| matches!(session.client.state(), ClientState::Closed(_)))
    }

    /// Describes a timeout, with its cause if a session knows one.
    fn timed_out(&self) -> String {
        let cause = self.sessions.iter().find_map(|session| match session.client.state() {
            ClientState::Open => None,
            ClientState::NoQuorum => Some(Refusal::NoQuorum.to_string()),
            ClientState::NoSpace => Some(Refusal::NoSpace.to_string()),
            _ => session.diagnosis().or_else(|| Some(Refusal::NotConnected.to_string())),
        });
        let cause = cause.map(|cause| format!("; {cause}")).unwrap_or_default();
        format!("a command waited over {} s (--timeout){cause}", self.timeout_ns / Nanos::SECOND)
    }
}

impl Drop for Generator {
    fn drop(&mut self) {
        let now = SystemClock.now();
        for session in &mut self.sessions {
            session.client.close(now);
            session.poll(|_| ());
        }
        for session in &mut self.sessions {
            session.close(CLOSE_NS.saturating_sub(SystemClock.now().since(now)));
        }
    }
}
