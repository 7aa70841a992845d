//! Wait strategies of the baselines. On shared CPUs, the strategy affects latency more than the code does.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

/// Idle time after which [`Waiting::YieldPoll`] blocks.
const PARK_AFTER: Duration = Duration::from_millis(2);
/// Timeout of one blocking wait.
const PARK_MAX: Duration = Duration::from_millis(100);

/// The ways to wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Waiting {
    /// Call `sched_yield` in a loop
    Yield,
    /// Yield, then block in the kernel after 2 ms without traffic
    YieldPoll,
    /// Busy-wait without yielding
    Spin,
}

impl Waiting {
    /// Its name on the command line and in reports.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Yield => "yield",
            Self::YieldPoll => "yield-poll",
            Self::Spin => "spin",
        }
    }
}

/// Applies a [`Waiting`] strategy to one socket.
pub(crate) struct Waiter {
    waiting: Waiting,
    silent_since: Option<Instant>,
    park: Option<(Poll, Events)>,
}

impl Waiter {
    /// `socket` must be non-blocking, and drained before each [`Waiter::idle`].
    pub(crate) fn new(waiting: Waiting, socket: &impl AsRawFd) -> io::Result<Self> {
        let park = match waiting {
            Waiting::YieldPoll => Some(register(socket.as_raw_fd())?),
            Waiting::Yield | Waiting::Spin => None,
        };
        Ok(Self { waiting, silent_since: None, park })
    }

    /// Resets the idle timer, because a datagram arrived.
    pub(crate) fn busy(&mut self) {
        self.silent_since = None;
    }

    /// Waits briefly, because no datagram arrived.
    pub(crate) fn idle(&mut self) -> io::Result<()> {
        match (self.waiting, &mut self.park) {
            (Waiting::Spin, _) => std::hint::spin_loop(),
            (Waiting::YieldPoll, Some((poll, events))) => {
                let since = *self.silent_since.get_or_insert_with(Instant::now);
                if since.elapsed() < PARK_AFTER {
                    std::thread::yield_now();
                } else if let Err(error) = poll.poll(events, Some(PARK_MAX))
                    && error.kind() != io::ErrorKind::Interrupted
                {
                    return Err(error);
                }
            }
            (Waiting::Yield | Waiting::YieldPoll, _) => std::thread::yield_now(),
        }
        Ok(())
    }
}

fn register(socket: RawFd) -> io::Result<(Poll, Events)> {
    let poll = Poll::new()?;
    poll.registry().register(&mut SourceFd(&socket), Token(0), Interest::READABLE)?;
    Ok((poll, Events::with_capacity(4)))
}
