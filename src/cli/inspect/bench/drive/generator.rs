//! The loop that keeps the sessions of `drive` on schedule. It never sleeps, so it can time its own pauses.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;
use quorate_sdk::client::file::ClientConfig;

use super::link::{Link, Replies, Session, connect};
use super::measured::{Effort, Measured};
use super::pattern::Commands;
use super::tally::{Pace, Tally};
use crate::codec::Codec;
use crate::failure::Failure;

/// How long closing all sessions may take.
const CLOSE_NS: u64 = Nanos::SECOND;

/// Open sessions, which are closed on drop.
pub struct Generator {
    pub(super) links: Vec<Box<dyn Link>>,
    pub(super) commands: Commands,
    /// The places of the atomic batches among the commands.
    pub(super) batches: BTreeSet<usize>,
    /// Commands sent at earlier rates. The next rate continues the input from there.
    sent: u64,
    timeout_ns: u64,
    /// The replies of one poll, which share one reading of the clock.
    replies: Replies,
}

impl Generator {
    pub fn new(commands: impl Into<Commands>, timeout: Duration) -> Self {
        Self {
            links: Vec::new(),
            commands: commands.into(),
            batches: BTreeSet::new(),
            sent: 0,
            timeout_ns: timeout.as_nanos() as u64,
            replies: Replies::default(),
        }
    }

    /// Adds a session. `codec` describes its rejections.
    pub fn open(
        &mut self,
        config: &ClientConfig,
        codec: Codec,
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        let keep_alive = || self.links.iter_mut().for_each(|link| link.poll(&mut self.replies));
        let udp = connect(config, stop, keep_alive)?;
        self.links.push(Box::new(Session { udp, codec, max_age: config.max_age }));
        Ok(())
    }

    /// Runs one rate. After an aborted one, commands may be in flight, so no other rate may follow.
    pub fn measure(&mut self, pace: Pace, stop: &AtomicBool) -> Result<Measured, Failure> {
        self.run(Tally::new(pace, self.links.len()), stop)
    }

    pub(super) fn run(&mut self, mut tally: Tally, stop: &AtomicBool) -> Result<Measured, Failure> {
        let pace = tally.pace;
        let mut effort = Effort::default();
        let channels = self.channels();
        let senders = self.links.iter().map(|link| link.sender()).collect();
        let begin = SystemTime::now() + Duration::from_nanos(pace.warm_up_ns);
        let start = SystemClock.now();
        let mut now_ns = 0;
        let aborted = loop {
            let worked = self.turn(&mut tally, start)?;
            if !worked {
                thread::yield_now();
            }
            let before_ns = std::mem::replace(&mut now_ns, SystemClock.now().since(start));
            effort.add(now_ns.saturating_sub(before_ns.max(pace.warm_up_ns)), worked);
            if let Some(why) = self.links.iter().find_map(|link| link.ended()) {
                break Some(why);
            }
            match tally.oldest_ns() {
                None if now_ns >= pace.end_ns() => break None,
                Some(due_ns) if now_ns > due_ns + self.timeout_ns => break Some(self.timed_out()),
                _ if stop.load(Ordering::Relaxed) => break Some("interrupted".to_owned()),
                _ => {}
            }
        };
        for (index, link) in self.links.iter_mut().enumerate() {
            link.abandon(&mut self.replies);
            for reply in self.replies.all.drain(..) {
                tally.answer(index, reply, reply.at.map_or(now_ns, |at| at.since(start)));
            }
        }
        tally.finish(now_ns);
        let due = pace.due_before(now_ns);
        self.sent += due;
        // The next rate starts with the session whose turn it is.
        let turn = due as usize % self.links.len();
        self.links.rotate_left(turn);
        let rejection = self.replies.first_rejection.take();
        Ok(Measured {
            tally,
            senders,
            begin,
            effort,
            reconnects: self.channels() - channels,
            aborted,
            rejection,
        })
    }

    /// Sends what is due and collects the answers. Returns whether there were any of either.
    ///
    /// Gathering commands does not count. At a high rate some are due in every turn, so the generator
    /// would never yield, and a node on the same CPU would wait for the end of its time slice.
    fn turn(&mut self, tally: &mut Tally, start: Nanos) -> Result<bool, Failure> {
        let Self { links, commands, batches, sent, replies, .. } = self;
        let mut worked = false;
        for (index, link) in links.iter_mut().enumerate() {
            let now = SystemClock.now();
            let mut taken = Ok(true);
            let queued = tally.send_due(index, now.since(start), |number, due_ns| {
                let place = (*sent + number) as usize % commands.count();
                let Some(command) = commands.get(place) else { return false };
                taken = link.send(command, batches.contains(&place), start.plus(due_ns));
                matches!(taken, Ok(true))
            });
            taken?;
            worked |= queued && link.flush(now);
            link.poll(replies);
            worked |= !replies.all.is_empty();
            let now = SystemClock.now();
            for reply in replies.all.drain(..) {
                tally.answer(index, reply, reply.at.unwrap_or(now).since(start));
            }
        }
        Ok(worked)
    }

    fn channels(&self) -> u64 {
        self.links.iter().map(|link| link.channels()).sum()
    }

    /// Describes a timeout, with its cause if a session knows one.
    fn timed_out(&self) -> String {
        let cause = self.links.iter().find_map(|link| link.obstacle());
        let cause = cause.map(|cause| format!("; {cause}")).unwrap_or_default();
        format!("a command waited over {} s (--timeout){cause}", self.timeout_ns / Nanos::SECOND)
    }
}

impl Drop for Generator {
    fn drop(&mut self) {
        let deadline = SystemClock.now().plus(CLOSE_NS);
        for link in &mut self.links {
            link.close(0);
        }
        for link in &mut self.links {
            link.close(deadline.since(SystemClock.now()));
        }
    }
}
