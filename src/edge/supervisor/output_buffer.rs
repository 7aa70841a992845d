//! A bounded buffer of a module's recent output. Each reader keeps its own cursor, so a slow reader
//! never blocks the module or other readers.

use std::collections::VecDeque;

use serde_json::{Value, json};

use crate::api::views::{OutputPage, to_json};
use crate::net::secret::random_id;
use quorate_handoff::TASK_TEXT_BYTES_MAX;

/// The most bytes of output that are kept. Line ends count, or empty lines would have no limit.
const KEPT_BYTES_MAX: usize = 32 * 1024;
/// Longer lines are cut. A line still fits into an answer if escaping doubles its size.
const LINE_BYTES_MAX: usize = 800;
/// The bytes of an answer that are reserved for everything but the lines.
const AROUND_BYTES: usize = 128;
const _: () = assert!(2 * LINE_BYTES_MAX + AROUND_BYTES + 8 < TASK_TEXT_BYTES_MAX);

/// A module's most recent lines, numbered consecutively.
#[derive(Debug)]
pub(super) struct OutputBuffer {
    /// Identifies this buffer, so that a cursor from another process or host is recognized.
    whose: u64,
    /// The number of the oldest line that is kept.
    first: u64,
    lines: VecDeque<String>,
    bytes: usize,
}

impl Default for OutputBuffer {
    fn default() -> Self {
        let whose = random_id() >> 16;
        Self { whose, first: 0, lines: VecDeque::new(), bytes: 0 }
    }
}

impl OutputBuffer {
    /// Appends a line of the module's output.
    pub(super) fn push(&mut self, line: &[u8]) {
        let line = cut(&String::from_utf8_lossy(line), LINE_BYTES_MAX);
        self.bytes += line.len() + 1;
        self.lines.push_back(line);
        while self.bytes > KEPT_BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len() + 1;
            self.first += 1;
        }
    }

    pub(super) fn last(&self) -> &str {
        self.lines.back().map_or("", String::as_str)
    }

    /// Returns as many lines as fit into an answer, starting at a cursor. The cursor is
    /// `WHOSE NEXT` from the previous answer, or empty for the oldest line.
    pub(super) fn since(&self, listener: &str) -> Value {
        let at = listener.split_once(' ').and_then(|(whose, next)| {
            (whose.parse() == Ok(self.whose)).then(|| next.parse::<u64>().ok()).flatten()
        });
        let from = at.unwrap_or(self.first).clamp(self.first, self.first + self.lines.len() as u64);
        let mut room = TASK_TEXT_BYTES_MAX - AROUND_BYTES;
        let fits = |line: &&String| {
            let bytes = json!(line).to_string().len() + 1;
            let fits = bytes <= room;
            room = room.saturating_sub(bytes);
            fits
        };
        let new = self.lines.iter().skip((from - self.first) as usize);
        let lines: Vec<_> = new.take_while(fits).cloned().collect();
        let next = from + lines.len() as u64;
        let missed = at.map_or(0, |at| from.saturating_sub(at));
        to_json(&OutputPage { at: format!("{} {next}", self.whose), missed, lines })
    }
}

/// Converts `text` to one line of at most `bytes_max` bytes.
pub(super) fn cut(text: &str, bytes_max: usize) -> String {
    let fits = |(at, char): &(usize, char)| at + char.len_utf8() <= bytes_max;
    let chars = text.trim_end().char_indices().take_while(fits).map(|(_, char)| char);
    chars.map(|char| if char.is_control() { ' ' } else { char }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_handoff::is_task_text;

    /// Reads all lines after the cursor. Returns them, and the number of lines that were missed.
    fn listen(said: &OutputBuffer, at: &mut String) -> (Vec<String>, u64) {
        let (mut heard, mut missed) = (Vec::new(), 0);
        loop {
            let reported = said.since(at);
            assert!(is_task_text(&reported.to_string()), "{reported}");
            *at = reported["at"].as_str().expect("it says where it is").to_owned();
            missed += reported["missed"].as_u64().expect("a number");
            let lines = reported["lines"].as_array().expect("a list");
            if lines.is_empty() {
                return (heard, missed);
            }
            heard.extend(lines.iter().map(|line| line.as_str().expect("text").to_owned()));
        }
    }

    #[test]
    fn empty_lines_count_towards_the_limit() {
        let mut output = OutputBuffer::default();
        for _ in 0..2 * KEPT_BYTES_MAX {
            output.push(b"\n");
        }
        assert_eq!(output.lines.len(), KEPT_BYTES_MAX);
    }

    #[test]
    fn two_listen_to_one_module_each_at_its_own_pace() {
        let mut said = OutputBuffer::default();
        let (mut quick, mut slow) = (String::new(), String::new());
        said.push(b"it begins\n");
        assert_eq!(listen(&said, &mut slow), (vec!["it begins".to_owned()], 0));
        let mut heard = Vec::new();
        for number in 0..5_000 {
            said.push(format!("line {number} \"\u{1b}\u{85}\\\n").as_bytes());
            let (lines, missed) = listen(&said, &mut quick);
            assert_eq!(missed, 0);
            heard.extend(lines);
        }
        assert_eq!(heard.len(), 5_001, "one that is quick hears all");
        assert_eq!(heard.last().map(String::as_str), Some("line 4999 \"  \\"));
        let (lines, missed) = listen(&said, &mut slow);
        assert_eq!(lines.len() as u64 + missed, 5_000, "one that is slow knows what it missed");
        assert!(missed > 0 && lines.last() == heard.last());
        assert_eq!(listen(&said, &mut slow), (vec![], 0));

        // The module has moved to another host, so an old cursor starts at the oldest line there.
        let mut other = OutputBuffer::default();
        other.push(&[b'\\'; 5_000]);
        assert_eq!(listen(&other, &mut slow).0, ["\\".repeat(LINE_BYTES_MAX)]);
        for nonsense in ["7", "a b", "7 7 7"] {
            assert_eq!(listen(&other, &mut nonsense.to_owned()).0.len(), 1);
        }
    }
}
