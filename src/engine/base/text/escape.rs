//! Makes untrusted text safe to print: client names, payloads, file contents and paths.
//!
//! Such text must not move the cursor, start a new line, reorder what a terminal shows, or become a spreadsheet formula.
//! Backslashes are left alone, so ordinary text is unchanged and escaping twice is harmless. The result is for display: it
//! cannot be decoded back into the original bytes.

use core::fmt::Write;
use std::borrow::Cow;
use std::path::Path;

/// The longest [`excerpt`], in characters, not counting its ellipsis.
pub const EXCERPT_CHARS: usize = 60;

/// Whether a character changes the terminal's state or the layout of the text around it, or is invisible.
///
/// The zero-width joiners are allowed, because Persian, Indic scripts and emoji need them.
fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            // Bidirectional marks, embeddings, overrides and isolates.
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{206f}'
            // Line and paragraph separators.
            | '\u{2028}' | '\u{2029}'
            // Zero-width spaces, the byte order mark and annotation marks.
            | '\u{200b}' | '\u{2060}'..='\u{2064}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}'
        )
}

/// Whether [`needs_escape`] holds for any character, with a fast path for printable ASCII.
fn any_needs_escape(text: &str) -> bool {
    let ascii = text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    !ascii && text.contains(needs_escape)
}

/// Returns the bytes as a string if they are UTF-8 and need no escaping.
#[must_use]
pub fn printable(bytes: &(impl AsRef<[u8]> + ?Sized)) -> Option<&str> {
    str::from_utf8(bytes.as_ref()).ok().filter(|text| !any_needs_escape(text))
}

/// Escapes text or bytes for one line of a terminal.
///
/// Line ends and tabs become `\n`, `\r` and `\t`. Other ASCII control characters and bytes that are not UTF-8 become `\x1b`
/// or `\xff`. Other unsafe characters become `\u{202e}`.
#[must_use]
pub fn text(bytes: &(impl AsRef<[u8]> + ?Sized)) -> Cow<'_, str> {
    printable(bytes).map_or_else(|| escape(bytes.as_ref(), usize::MAX).into(), Cow::Borrowed)
}

/// Escapes a path as [`text`] does.
#[must_use]
pub fn path(path: &Path) -> Cow<'_, str> {
    text(path.as_os_str().as_encoded_bytes())
}

/// Escapes the start of the input for an error message: at most [`EXCERPT_CHARS`] characters, then `…` if there is more.
#[must_use]
pub fn excerpt(bytes: &(impl AsRef<[u8]> + ?Sized)) -> String {
    // A character takes at most four bytes, so the rest of a large input need not be read.
    let bytes = bytes.as_ref();
    escape(&bytes[..bytes.len().min(4 * (EXCERPT_CHARS + 1))], EXCERPT_CHARS)
}

/// An [`excerpt`] in double quotes.
#[must_use]
pub fn quoted(bytes: &(impl AsRef<[u8]> + ?Sized)) -> String {
    format!("\"{}\"", excerpt(bytes))
}

/// Escapes a text cell for a CSV file. A cell that a spreadsheet would evaluate as a formula gets a leading apostrophe.
///
/// Spreadsheets in some locales split at semicolons whatever the file's separator is, so a formula after a semicolon gets an
/// apostrophe too. The caller still applies the CSV quoting.
#[must_use]
pub fn cell(bytes: &(impl AsRef<[u8]> + ?Sized)) -> String {
    const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
    let mut cell = String::new();
    for part in text(bytes).split_inclusive(';') {
        let start = part.trim_start_matches(|first: char| first.is_whitespace() || first == '"');
        if start.starts_with(FORMULA_STARTS) {
            cell.push('\'');
        }
        cell.push_str(part);
    }
    cell
}

/// Escapes one line of serialized JSON without changing its value.
///
/// JSON requires escapes only below U+0020. This adds `\u` escapes for the other characters that [`text`] escapes.
#[must_use]
pub fn json(line: &str) -> Cow<'_, str> {
    if !any_needs_escape(line) {
        return Cow::Borrowed(line);
    }
    let mut escaped = String::with_capacity(line.len());
    for character in line.chars() {
        match character {
            // In valid JSON these occur only as white space between tokens.
            '\t' | '\n' | '\r' => escaped.push(' '),
            _ if needs_escape(character) => {
                let _ = write!(escaped, "\\u{:04x}", u32::from(character));
            }
            _ => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

/// Escapes `bytes` until the output would exceed `chars_max` characters. An escape sequence is never split.
fn escape(bytes: &[u8], chars_max: usize) -> String {
    let units = bytes
        .utf8_chunks()
        .flat_map(|chunk| chunk.valid().chars().map(Ok).chain(chunk.invalid().iter().map(Err)));
    let (mut escaped, mut chars) = (String::new(), 0);
    for unit in units {
        let start = escaped.len();
        // Writing to a string cannot fail.
        let _ = match unit {
            Ok(character) if !needs_escape(character) => escaped.write_char(character),
            Ok(character) if character.is_ascii() => {
                write!(escaped, "{}", (character as u8).escape_ascii())
            }
            Ok(character) => write!(escaped, "{}", character.escape_unicode()),
            Err(byte) => write!(escaped, "\\x{byte:02x}"),
        };
        chars += escaped[start..].chars().count();
        if chars > chars_max {
            escaped.truncate(start);
            escaped.push('…');
            break;
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_text_is_unchanged() {
        for plain in ["", "desk 7", r#"C:\new "x""#, "Zürich 東京 می\u{200c}خواهم 👩\u{200d}💻"]
        {
            assert!(matches!(text(plain), Cow::Borrowed(same) if same == plain), "{plain}");
        }
    }

    #[test]
    fn controls_overrides_and_invalid_bytes_are_escaped() {
        assert_eq!(text("a\x1b[31m\r\n\t\0\x7f"), r"a\x1b[31m\r\n\t\x00\x7f");
        assert_eq!(text("\u{9b}\u{202e}\u{2028}\u{feff}é"), r"\u{9b}\u{202e}\u{2028}\u{feff}é");
        assert_eq!(text(b"a\xff\x9b\xe2\x80"), r"a\xff\x9b\xe2\x80");
        assert_eq!(path(Path::new("a\nb")), r"a\nb");
    }

    #[test]
    fn escaped_text_needs_no_further_escaping() {
        let every: String = ('\0'..='\u{ffff}').collect();
        assert!(printable(&every).is_none());
        assert!(printable(&*text(&every)).is_some());
        assert!(printable(&*json(&every)).is_some());
    }

    #[test]
    fn excerpt_is_short_and_splits_no_escape() {
        let full = "😀".repeat(EXCERPT_CHARS);
        assert_eq!(excerpt(&full), full);
        assert_eq!(excerpt(&format!("{full}😀😀")), format!("{full}…"));
        let start = "x".repeat(EXCERPT_CHARS - 3);
        assert_eq!(excerpt(&format!("{start}\x1b")), format!("{start}…"));
        assert_eq!(excerpt(&vec![0; 1 << 20]), format!("{}…", r"\x00".repeat(EXCERPT_CHARS / 4)));
        assert_eq!(quoted("a\n"), r#""a\n""#);
    }

    #[test]
    fn formulas_become_text_cells() {
        for formula in ["=1+1", "+1", "-1+1", "@SUM(A1)", " =1", "\"=1", "＝1"] {
            assert_eq!(cell(formula), format!("'{formula}"));
        }
        assert_eq!(cell("name=a;=1+1;b"), "name=a;'=1+1;b");
        assert_eq!(cell("\t=1"), r"\t=1");
    }

    #[test]
    fn json_uses_json_escapes() {
        assert_eq!(json("{\"a\":\r\"\u{9b}\u{202e}\x7fé\"}"), r#"{"a": "\u009b\u202e\u007fé"}"#);
    }
}
