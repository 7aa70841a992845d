//! `quorate events`: what a node has told, also when it no longer runs.

use std::io::Write;
use std::time::Duration;

use jiff::{Span, Timestamp, Zoned};
use quorate::error::{EXIT_DONE, EXIT_FAILURE};
use quorate::runtime::EventReader;
use quorate::runtime::terminal::{complain, with_stdout};
use serde_json::Value;

use crate::cli::flags::ConfigFlags;

/// How often a file that stands still is looked at.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Prints the events of a node from its data directory, whether it runs or not
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Goes on with new ones as they come
    #[arg(short, long)]
    follow: bool,
    /// Only later ones: a time (2026-11-22T09:00Z) or how long ago (90s, 10m, 2h, 3d)
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<Timestamp>,
    /// Only these codes, with commas between them (Q-1014,Q-1104)
    #[arg(long, value_name = "CODES", value_delimiter = ',', value_parser = code)]
    code: Vec<u16>,
    /// One JSON object for each event, as they stand in the file
    #[arg(long)]
    json: bool,
}

fn since(text: &str) -> Result<Timestamp, String> {
    let wrong = || "a time such as 2026-11-22T09:00Z, or how long ago: 90s, 10m, 2h, 3d".to_owned();
    if let Ok(time) = text.parse() {
        return Ok(time);
    }
    let span: Span = text.parse().map_err(|_| wrong())?;
    let now = Zoned::now();
    let then = if span.is_positive() { now.checked_sub(span) } else { return Err(wrong()) };
    then.map(|then| then.timestamp()).map_err(|_| wrong())
}

fn code(text: &str) -> Result<u16, String> {
    let digits = text.strip_prefix("Q-").unwrap_or(text);
    digits.parse().map_err(|_| "codes such as Q-1014".to_owned())
}

impl Args {
    fn wants(&self, event: &Value) -> bool {
        let time = event["time"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
        let code = event["code"].as_str().and_then(|text| code(text).ok());
        let late = self.since.is_none_or(|since| time.is_some_and(|time| time >= since));
        late && (self.code.is_empty() || code.is_some_and(|code| self.code.contains(&code)))
    }
}

pub(crate) fn run(args: &Args) -> u8 {
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let directory = &settings.node.data_dir;
    let mut reader = match EventReader::open(directory) {
        Ok(reader) => reader,
        Err(error) => {
            complain(&format!("no events in {}: {error}", directory.display()));
            return EXIT_FAILURE;
        }
    };
    let mut strange = 0_u64;
    let code = with_stdout(|out| {
        loop {
            let Some(line) = reader.next_line()? else {
                if !args.follow {
                    return Ok(EXIT_DONE);
                }
                out.flush()?;
                std::thread::sleep(LOOK_INTERVAL);
                continue;
            };
            match serde_json::from_str::<Value>(&line) {
                Ok(event) if event["code"].is_string() => {
                    if args.wants(&event) {
                        print(out, args.json, &line, &event)?;
                    }
                }
                _ => strange += 1,
            }
        }
    });
    strange += u64::from(reader.is_torn());
    if strange > 0 {
        complain(&format!("{strange} lines are no events, and were passed over"));
    }
    code
}

fn print(out: &mut dyn Write, json: bool, line: &str, event: &Value) -> std::io::Result<()> {
    if json {
        return writeln!(out, "{line}");
    }
    let [time, code, text] = ["time", "code", "text"].map(|key| event[key].as_str().unwrap_or(""));
    // Most say their code themselves.
    let text = text.strip_prefix(code).map_or(text, str::trim_start);
    writeln!(out, "{time} node {} {code} {text}", event["node"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_moments_and_as_how_long_ago() {
        let now = Timestamp::now();
        let ago = |text: &str| now.duration_since(since(text).expect(text)).as_secs();
        for (text, seconds) in [("90s", 90), ("10m", 600), ("2h", 7200)] {
            assert!((seconds - 2..=seconds).contains(&ago(text)), "{text}");
        }
        assert_eq!(
            since("2026-11-22T09:00Z"),
            "2026-11-22T09:00:00Z".parse().map_err(|_| String::new())
        );
        for text in ["", "yesterday", "-5m", "5"] {
            assert!(since(text).is_err(), "{text}");
        }
        assert_eq!((code("Q-1014"), code("1014")), (Ok(1014), Ok(1014)));
        assert!(code("HA-1014").is_err());
    }
}
