//! `quorate events`: prints a node's events, from its data directory or through its HTTP server.

use std::io::{self, Write};
use std::time::Duration;

use jiff::Timestamp;
use quorate_admin::client::AdminError;
use quorate_admin::protocol::Request;
use quorate_admin::telemetry::event_page::EventPage;
use quorate_admin::telemetry::event_reader::EventReader;
use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_data::node::admin::{Admin, NodeFlags, Target};
use quorate_data::streams::follow::{StoredEvent, event_code, follow_events};
use quorate_sdk::config::units;

use crate::failure::{Failure, Outcome, with_output};

/// How often `--follow` checks the file for new events.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REMOTE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Print the events of a running or stopped node
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Keep printing new events
    #[arg(short, long)]
    follow: bool,
    /// Print only events after a time (2026-11-22T09:00Z) or within an age (90s, 10m, 2h, 3d)
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<Timestamp>,
    /// Print only events with these comma-separated codes (Q-1014,Q-1104)
    #[arg(long, value_name = "CODES", value_delimiter = ',', value_parser = event_code)]
    code: Vec<u16>,
    /// Print one JSON object per event, as stored in events.jsonl
    #[arg(long)]
    json: bool,
}

fn since(text: &str) -> Result<Timestamp, &'static str> {
    let ago = || Timestamp::now().checked_sub(units::duration(text).ok()?).ok();
    let time = text.parse().ok().or_else(ago);
    time.ok_or("expected a time such as 2026-11-22T09:00Z, or an age such as 90s, 10m, 2h or 3d")
}

impl Args {
    fn selects(&self, event: &StoredEvent) -> bool {
        self.since.is_none_or(|since| i128::from(event.time.0) >= since.as_nanosecond())
            && (self.code.is_empty() || self.code.contains(&event.code))
    }

    fn show(&self, out: &mut dyn Write, event: &StoredEvent) -> io::Result<()> {
        let StoredEvent { time_text, node, code, text, line, .. } = event;
        if self.json {
            return writeln!(out, "{}", escape::json(line));
        }
        writeln!(out, "{}", escape::text(&format!("{time_text} node {node} Q-{code} {text}")))
    }
}

/// Where the lines of the event files come from.
enum Source<'a> {
    Files(EventReader),
    Remote { node: Admin<'a>, lines: std::vec::IntoIter<String>, next: String, is_down: bool },
}

impl<'a> Source<'a> {
    fn open(target: &'a Target) -> Result<Self, Failure> {
        let Some(settings) = target.settings() else {
            let node = target.admin();
            let EventPage { lines, next } = page(node, "")?;
            return Ok(Self::Remote { node, lines: lines.into_iter(), next, is_down: false });
        };
        let directory = &settings.node.data_dir;
        EventReader::open(directory).map(Self::Files).map_err(|error| {
            let directory = escape::path(directory);
            Failure::failed(format!("cannot read the events in {directory}: {error}"))
        })
    }

    /// `None` at the current end. With `follow`, also while a remote node is down.
    fn next_line(&mut self, follow: bool) -> Result<Option<String>, Failure> {
        match self {
            Self::Files(reader) => reader
                .next_line()
                .map_err(|error| Failure::failed(format!("cannot read the events: {error}"))),
            Self::Remote { node, lines, next, is_down } => {
                if lines.as_slice().is_empty() {
                    match page(*node, next) {
                        Ok(page) => {
                            (*lines, *next, *is_down) = (page.lines.into_iter(), page.next, false);
                        }
                        Err(error @ AdminError::Unreachable { .. }) if follow => {
                            if !core::mem::replace(is_down, true) {
                                complain(&format_args!("{error}; retrying"));
                            }
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
                Ok(lines.next())
            }
        }
    }
}

fn page(node: Admin<'_>, cursor: &str) -> Result<EventPage, AdminError> {
    node.ask(&Request::Events(Some(cursor.to_owned())))
}

pub(crate) fn run(args: &Args) -> Outcome {
    let target = args.node.target()?;
    let mut source = Source::open(&target)?;
    let interval = if target.settings().is_some() { POLL_INTERVAL } else { REMOTE_POLL_INTERVAL };
    let mut skipped = 0_u64;
    let next = || {
        while let Some(line) = source.next_line(args.follow)? {
            match StoredEvent::parse(&line) {
                Some(event) if args.selects(&event) => return Ok(Some(event)),
                Some(_) => {}
                None => skipped += 1,
            }
        }
        Ok(None)
    };
    let outcome = with_output(|out| {
        let pause = args.follow.then_some(interval);
        follow_events(out, usize::MAX, pause, next, |out, event| args.show(out, event))?;
        Ok(EXIT_DONE)
    });
    skipped += u64::from(matches!(&source, Source::Files(reader) if reader.is_torn()));
    if skipped > 0 {
        complain(&format!("skipped {skipped} lines that are not events"));
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_accepts_times_and_ages() {
        let now = Timestamp::now();
        let ago = |text: &str| now.duration_since(since(text).expect(text)).as_secs();
        for (text, seconds) in [("90s", 90), ("10m", 600), ("2h", 7200), ("3d", 259_200)] {
            assert!((seconds - 2..=seconds).contains(&ago(text)), "{text}");
        }
        assert_eq!(since("2026-11-22T09:00Z").ok(), "2026-11-22T09:00:00Z".parse().ok());
        for text in ["", "yesterday", "-5m", "5"] {
            assert!(since(text).is_err(), "{text}");
        }
        assert_eq!((event_code("Q-1014"), event_code("1014")), (Ok(1014), Ok(1014)));
        assert!(event_code("HA-1014").is_err());
    }
}
