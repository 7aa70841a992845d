//! Prints entries, problems and tables as text or JSON. All text from a log is escaped here.

use std::borrow::Cow;
use std::io::{self, Write};

use jiff::Timestamp as Time;
use serde_json::{Value, json};

use quorate_admin::terminal::table::print_aligned;
use quorate_base::frame::Kind;
use quorate_base::text::escape;
use quorate_base::types::Timestamp;
use quorate_journal::segment::reader::Found;

use crate::log::args::colour;
use crate::log::decode::{Commands, Fields, fields};
use crate::log::problem::Problem;
use crate::log::select::digits;

/// ANSI colour codes: cyan, faint and red.
const KIND_COLOUR: &str = "36";
const KEY_COLOUR: &str = "2";
const PROBLEM_COLOUR: &str = "31";
/// Bytes on a line of a dump.
const HEXDUMP_BYTES: usize = 16;

/// The heading over entries.
pub fn heading(out: &mut dyn Write, show: Commands<'_>) -> io::Result<()> {
    if show.json {
        return Ok(());
    }
    writeln!(
        out,
        "{:>12} {:>10} {:>5} {:<30} {:<13} {:>7}  DETAIL",
        "POSITION", "SEQUENCE", "TERM", "TIME", "KIND", "BYTES"
    )
}

/// The header fields that every entry has.
pub fn head(found: &Found<'_>) -> [(&'static str, Value); 8] {
    let header = &found.header;
    [
        ("position", json!(found.position.0)),
        ("sequence", json!(header.sequence().0)),
        ("term", json!(header.term().0)),
        ("time", json!(time_text(header.timestamp()))),
        ("time_ns", json!(header.timestamp().0)),
        ("kind", json!(header.kind().map_or("unknown", Kind::name))),
        ("bytes", json!(header.length())),
        ("chain", json!(format!("{:08x}", header.chain().0))),
    ]
}

/// One line of JSON.
pub fn json_line(out: &mut dyn Write, value: &Value) -> io::Result<()> {
    writeln!(out, "{}", escape::json(&value.to_string()))
}

/// A value as unescaped text: a string without quotes, anything else as JSON.
pub fn plain(value: &Value) -> Cow<'_, str> {
    value.as_str().map_or_else(|| value.to_string().into(), Cow::Borrowed)
}

/// `key=value`, not yet escaped.
pub fn pair(key: &str, value: &Value) -> String {
    format!("{key}={}", plain(value))
}

/// Fields as one JSON object, or as one `key value` line each.
pub fn print_record(out: &mut dyn Write, json: bool, fields: Fields) -> io::Result<()> {
    if json {
        return json_line(out, &fields.into_iter().collect());
    }
    let width = fields.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    for (key, value) in &fields {
        let text = if value.is_null() { "-".into() } else { plain(value) };
        writeln!(out, "{key:<width$}  {}", escape::text(&*text))?;
    }
    Ok(())
}

/// Bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    String::from_utf8(digits(bytes)).expect("digits are ASCII")
}

pub fn entry(out: &mut dyn Write, show: Commands<'_>, found: &Found<'_>) -> io::Result<()> {
    with_details(out, show, found, fields(found, show))
}

/// Prints an entry's header followed by `details`.
pub fn with_details(
    out: &mut dyn Write,
    show: Commands<'_>,
    found: &Found<'_>,
    details: Fields,
) -> io::Result<()> {
    let header = &found.header;
    let kind = header.kind().map_or("unknown", Kind::name);
    if show.json {
        return print_record(out, true, head(found).into_iter().chain(details).collect());
    }
    write!(
        out,
        "{:>12} {:>10} {:>5} {:<30} {} {:>7} ",
        found.position,
        header.sequence(),
        header.term(),
        time_text(header.timestamp()),
        paint(KIND_COLOUR, &format!("{kind:<13}")),
        header.length(),
    )?;
    for (key, value) in details {
        write!(out, " {}={}", paint(KEY_COLOUR, key), escape::text(&*plain(&value)))?;
    }
    writeln!(out)?;
    if show.hexdump { hexdump(out, found.payload) } else { Ok(()) }
}

/// Prints a hex dump with sixteen bytes per line: the offset, the hexadecimal digits and the text.
pub fn hexdump(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    for (number, line) in bytes.chunks(HEXDUMP_BYTES).enumerate() {
        write!(out, "    {:08x} ", number * HEXDUMP_BYTES)?;
        for at in 0..HEXDUMP_BYTES {
            let gap = if at == HEXDUMP_BYTES / 2 { "  " } else { " " };
            match line.get(at) {
                Some(byte) => write!(out, "{gap}{byte:02x}")?,
                None => write!(out, "{gap}  ")?,
            }
        }
        let text = |&byte: &u8| {
            let shown = byte == b' ' || byte.is_ascii_graphic();
            if shown { char::from(byte) } else { '.' }
        };
        writeln!(out, "  |{}|", line.iter().map(text).collect::<String>())?;
    }
    Ok(())
}

/// Text in a colour, where colours are wanted.
pub fn paint(code: &str, text: &str) -> String {
    if colour() { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
}

/// One range that cannot be decoded, in its place among the entries.
pub fn problem(out: &mut dyn Write, json: bool, problem: &Problem) -> io::Result<()> {
    if json {
        return json_line(out, &problem.json());
    }
    writeln!(out, "{}", paint(PROBLEM_COLOUR, &format!("! {problem}")))
}

/// Formats a time as RFC 3339 in UTC, with nanoseconds.
pub fn time_text(time: Timestamp) -> String {
    Time::from_nanosecond(time.0.into()).map_or_else(|_| time.to_string(), |t| format!("{t:.9}"))
}

/// Prints a table whose first row holds the headings. The columns named in `left` are left-aligned,
/// and the others are right-aligned.
pub fn table(out: &mut dyn Write, rows: &[Vec<String>], left: &[&str]) -> io::Result<()> {
    let escaped = |row: &Vec<String>| row.iter().map(|cell| escape::text(cell).into()).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(escaped).collect();
    print_aligned(out, &rows, |heading| !left.contains(&heading))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_utc_to_the_nanosecond() {
        let text = time_text(Timestamp(1_795_338_000_000_000_001));
        assert_eq!(text, "2026-11-22T09:00:00.000000001Z");
    }

    #[test]
    fn bytes_are_dumped_in_digits_and_as_text() {
        let mut out = Vec::new();
        hexdump(&mut out, b"0123456789abcdef\x00\xffz").unwrap();
        let text = String::from_utf8(out).unwrap();
        let first =
            "    00000000  30 31 32 33 34 35 36 37  38 39 61 62 63 64 65 66  |0123456789abcdef|";
        let second = format!("    00000010  00 ff 7a{}  |..z|", " ".repeat(13 * 3 + 1));
        assert_eq!(text, format!("{first}\n{second}\n"));
    }

    #[test]
    fn tables_align_numbers_right_and_names_left() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let rows = [row(["NAME", "BYTES", "END"]), row(["a", "10", "-"]), row(["bcdef", "7", "5"])];
        let mut out = Vec::new();
        table(&mut out, &rows, &["NAME"]).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text, "NAME   BYTES  END\na         10    -\nbcdef      7    5\n");
    }
}
