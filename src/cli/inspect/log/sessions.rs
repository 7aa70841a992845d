//! `quorate-log sessions`: lists client sessions and their command counts.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde_json::{Value, json};

use crate::failure::Outcome;
use quorate_base::frame::Kind;
use quorate_base::frame::expiry::Expiry;
use quorate_base::types::Timestamp;
use quorate_io::log_reader::LogReader;
use quorate_journal::segment::reader::Found;

use crate::log::args::Source;
use crate::log::decode::{Commands, fields};
use crate::log::pass::pass;
use crate::log::render::{json_line, plain, table, time_text};
use crate::log::select::{Selection, client_sequence_of, own_bytes, session_of};

/// List client sessions and their command counts
///
/// CLOSED is the reason why the session ended, LAST is the client's highest sequence number, and SEEN is the time of the
/// session's last entry.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log sessions cluster/node-0
  quorate-log sessions cluster/node-0 --session 2 --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    selection: Selection,
}

/// A session, as far as its entries are in the log.
#[derive(Default)]
struct Session {
    name: Option<String>,
    opened: Option<Timestamp>,
    closed: Option<(Timestamp, String)>,
    commands: u64,
    bytes: u64,
    last_number: Option<u64>,
    last: Timestamp,
}

pub fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| list(out, args, reader))
}

fn list(out: &mut dyn Write, args: &Args, reader: &mut LogReader) -> io::Result<u8> {
    let mut sessions: BTreeMap<u64, Session> = BTreeMap::new();
    let passed = pass(reader, &args.selection, |_, found| {
        if let Some(id) = session_of(found) {
            sessions.entry(id).or_default().count(found);
        }
    })?;
    if args.source.json {
        for (id, session) in &sessions {
            json_line(out, &session.object(*id))?;
        }
    } else {
        let titles = ["SESSION", "NAME", "OPENED", "CLOSED", "COMMANDS", "BYTES", "LAST", "SEEN"];
        let mut rows = vec![titles.map(str::to_owned).to_vec()];
        rows.extend(sessions.iter().map(|(id, session)| session.row(*id)));
        table(out, &rows, &["NAME", "OPENED", "CLOSED", "SEEN"])?;
    }
    passed.say(out, args.source.json, reader)
}

impl Session {
    fn count(&mut self, found: &Found<'_>) {
        let time = found.header.timestamp();
        self.last = self.last.max(time);
        let field = |name: &str| {
            let all = fields(found, Commands::PLAIN);
            let value = all.into_iter().find(|(key, _)| *key == name)?.1;
            Some(plain(&value).into_owned())
        };
        match found.header.kind() {
            Some(Kind::SessionOpen) => {
                self.name = field("name");
                self.opened = Some(time);
            }
            Some(Kind::SessionClose) => {
                self.closed = Some((time, field("reason").unwrap_or_default()));
            }
            Some(Kind::GroupSetting) => {
                let expired = Expiry::read(found.payload).map(|expiry| expiry.last.0);
                self.last_number = self.last_number.max(expired);
            }
            _ => {
                self.commands += 1;
                self.bytes += own_bytes(found).len() as u64;
                self.last_number = self.last_number.max(client_sequence_of(found));
            }
        }
    }

    fn object(&self, id: u64) -> Value {
        json!({
            "session": id,
            "name": self.name,
            "opened": self.opened.map(time_text),
            "closed": self.closed.as_ref().map(|(time, _)| time_text(*time)),
            "reason": self.closed.as_ref().map(|(_, reason)| reason),
            "commands": self.commands,
            "command_bytes": self.bytes,
            "last_client_sequence": self.last_number,
            "last_time": time_text(self.last),
        })
    }

    fn row(&self, id: u64) -> Vec<String> {
        let absent = || "-".to_owned();
        vec![
            id.to_string(),
            self.name.clone().unwrap_or_else(absent),
            self.opened.map_or_else(absent, time_text),
            self.closed.as_ref().map_or_else(absent, |(_, reason)| reason.clone()),
            self.commands.to_string(),
            self.bytes.to_string(),
            self.last_number.map_or_else(absent, |number| number.to_string()),
            time_text(self.last),
        ]
    }
}
