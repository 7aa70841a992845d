//! The lines of a trace.

use std::io::{self, Write};

use serde_json::{Value, json};

use quorate_base::text::escape;
use quorate_base::types::Timestamp;

use crate::log::render::{json_line, pair, plain, time_text};

/// One step in the life of the traced command.
pub(super) struct Event {
    pub(super) what: &'static str,
    pub(super) time: Option<Timestamp>,
    /// An object. As text, its `value` is printed without that key, and its `text` replaces all the rest.
    pub(super) detail: Value,
}

impl Event {
    pub(super) fn new(what: &'static str, detail: Value) -> Self {
        Self { what, time: None, detail }
    }

    /// Lists the first of `count` entries that match except for their sender.
    pub(super) fn skipped(entries: &[u64], count: u64) -> Self {
        let why = "the value matches, but the sender is unknown; see --entry";
        Self::new("skipped", json!({ "count": count, "entries": entries, "value": why }))
    }

    /// Flushes the line, because a long replay may follow.
    pub(super) fn print(&self, out: &mut dyn Write, as_json: bool) -> io::Result<()> {
        let members = self.detail.as_object().into_iter().flatten();
        if as_json {
            let mut object = json!({ "event": self.what, "time": self.time.map(time_text) });
            for (key, value) in members {
                object[key] = value.clone();
            }
            json_line(out, &object)?;
            return out.flush();
        }
        let words = members.filter(|(_, value)| !value.is_null()).map(|(key, value)| {
            if key == "value" { plain(value).into_owned() } else { pair(key, value) }
        });
        let words: Vec<_> = self.time.map(time_text).into_iter().chain(words).collect();
        let detail = self.detail["text"].as_str().map_or_else(|| words.join(" "), str::to_owned);
        writeln!(out, "{}", format!("{:<15} {}", self.what, escape::text(&detail)).trim_end())?;
        out.flush()
    }
}
