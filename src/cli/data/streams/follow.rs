//! Following a node's log and its events, for `tail` and `events` in `quorate` and `quorate-log`.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use quorate_base::types::Timestamp;
use quorate_io::log_reader::LogReader;
use serde::Deserialize;

use crate::failure::Failure;

/// The shortest interval between two searches for new segments and for a restarted node.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// A search reads every segment's header. The next one waits this many times as long as it took.
pub const REST_PER_REFRESH: u32 = 50;

/// Waits at the end of a log for it to grow.
#[derive(Debug)]
pub struct LogFollower {
    pause: Duration,
    refresh_at: Instant,
}

impl LogFollower {
    /// `pause` is the time between two reads at the end of the log.
    #[must_use]
    pub fn new(pause: Duration) -> Self {
        Self { pause, refresh_at: Instant::now() }
    }

    /// Pauses, and refreshes `reader` if that is due.
    ///
    /// # Errors
    /// The log can no longer be opened.
    pub fn wait(&mut self, reader: &mut LogReader) -> Result<(), Failure> {
        std::thread::sleep(self.pause);
        let begun = Instant::now();
        if begun >= self.refresh_at {
            reader.keep_up().map_err(Failure::failed)?;
            let took = begun.elapsed();
            self.refresh_at = begun + took + REFRESH_INTERVAL.max(REST_PER_REFRESH * took);
        }
        Ok(())
    }
}

/// A line of `events.jsonl`.
#[derive(Debug)]
pub struct StoredEvent {
    /// When the node logged the event.
    pub time: Timestamp,
    /// That time as the node wrote it.
    pub time_text: String,
    /// The node's id.
    pub node: u64,
    /// The number of the event's code.
    pub code: u16,
    /// The description, without the code.
    pub text: String,
    /// The whole line.
    pub line: String,
}

impl StoredEvent {
    /// Returns `None` if the line is not an event.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Keys {
            time: String,
            node: u64,
            code: String,
            text: String,
        }
        let Keys { time, node, code, text } = serde_json::from_str(line).ok()?;
        Some(Self {
            time: Timestamp(time.parse::<jiff::Timestamp>().ok()?.as_nanosecond().try_into().ok()?),
            time_text: time,
            node,
            code: event_code(&code).ok()?,
            // In old files the text starts with the code.
            text: text.strip_prefix(&code).map_or(&*text, str::trim_start).to_owned(),
            line: line.to_owned(),
        })
    }
}

/// Parses an event code, with or without its prefix `Q-`.
///
/// # Errors
/// The text is not a code.
pub fn event_code(text: &str) -> Result<u16, &'static str> {
    text.strip_prefix("Q-").unwrap_or(text).parse().map_err(|_| "expected a code such as Q-1014")
}

/// Passes up to `count` events from `next` to `show`. When `next` has none, it ends, or with a
/// `pause` it waits that long and asks again.
///
/// # Errors
/// The first error of `next`, `show` or `out`.
pub fn follow_events(
    out: &mut dyn Write,
    mut count: usize,
    pause: Option<Duration>,
    mut next: impl FnMut() -> io::Result<Option<StoredEvent>>,
    show: impl Fn(&mut dyn Write, &StoredEvent) -> io::Result<()>,
) -> io::Result<()> {
    while count > 0 {
        if let Some(event) = next()? {
            show(out, &event)?;
            count -= 1;
        } else if let Some(pause) = pause {
            out.flush()?;
            std::thread::sleep(pause);
        } else {
            break;
        }
    }
    Ok(())
}
