//! Detects the encoding of a text file, and reads small files whole.

use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use super::ReadError;

/// Files that are mistaken for text, by their first bytes.
const SIGNATURES: [(&[u8], &str); 7] = [
    (b"\xFF\xFE\0\0", "UTF-32; save it as UTF-8"),
    (b"\0\0\xFE\xFF", "UTF-32; save it as UTF-8"),
    (b"\x1F\x8B", "compressed with gzip; decompress it first"),
    (b"\x28\xB5\x2F\xFD", "compressed with zstd; decompress it first"),
    (b"7z\xBC\xAF", "a 7z archive; extract it first"),
    (b"PK\x03\x04", "a ZIP archive or a spreadsheet; extract it, or save it as CSV"),
    (b"\xD0\xCF\x11\xE0", "a spreadsheet; save it as CSV"),
];

/// Bytes that [`detect`] needs, unless the input is shorter.
pub(super) const DETECT_BYTES: usize = 4;

/// Returns the encoding of an input that starts with `head`, and the length of its byte order
/// mark. UTF-16 without a mark is recognised when it starts with an ASCII character.
pub(super) fn detect(head: &[u8]) -> Result<(&'static Encoding, usize), ReadError> {
    if let Some((_, format)) = SIGNATURES.iter().find(|(magic, _)| head.starts_with(magic)) {
        return Err(ReadError::Format(format));
    }
    Ok(Encoding::for_bom(head).unwrap_or(match head {
        [1..=0x7F, 0, 1..=0x7F, 0, ..] => (UTF_16LE, 0),
        [0, 1..=0x7F, 0, 1..=0x7F, ..] => (UTF_16BE, 0),
        _ => (UTF_8, 0),
    }))
}

/// Names what an editor has probably added to the first line of an opaque input.
#[must_use]
pub fn editor_artifact(first_line: &[u8]) -> Option<&'static str> {
    let is_text = |byte: &u8| !byte.is_ascii_control() || b"\r\t".contains(byte);
    match detect(first_line) {
        Ok((encoding, _)) if encoding != UTF_8 => Some("looks like UTF-16"),
        Ok((_, 1..)) => Some("starts with a byte order mark"),
        _ if first_line.contains(&b'\r') && first_line.iter().all(is_text) => {
            Some("has CR line ends, but only LF ends a line here")
        }
        _ => None,
    }
}

/// Reads a small text file: UTF-8 or UTF-16, with or without a byte order mark. Line ends
/// become LF. At most `bytes_max + 1` bytes are read.
///
/// # Errors
/// The reader's, or [`io::ErrorKind::InvalidData`] with a [`ReadError`] if the file is larger than
/// `bytes_max` or is not valid text.
pub fn read_to_string(reader: impl Read, bytes_max: usize) -> io::Result<String> {
    let (text, malformed) = read_whole(reader, bytes_max)?;
    match line_of(&text, char::REPLACEMENT_CHARACTER).filter(|_| malformed) {
        Some(line) => Err(invalid(ReadError::Encoding { line })),
        None => Ok(text),
    }
}

/// As [`read_to_string`], but replaces invalid bytes. Use it where all values are ASCII, so that
/// a comment in a legacy encoding does no harm.
///
/// # Errors
/// As [`read_to_string`].
pub fn read_to_string_lossy(reader: impl Read, bytes_max: usize) -> io::Result<String> {
    Ok(read_whole(reader, bytes_max)?.0)
}

/// Returns the text, and whether invalid bytes were replaced.
fn read_whole(reader: impl Read, bytes_max: usize) -> io::Result<(String, bool)> {
    let mut bytes = Vec::new();
    reader.take((bytes_max as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(invalid(ReadError::FileTooLarge { bytes_max }));
    }
    let (encoding, mark) = detect(&bytes).map_err(invalid)?;
    let (text, malformed) = encoding.decode_without_bom_handling(&bytes[mark..]);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    match line_of(&text, '\0') {
        Some(line) => Err(invalid(ReadError::Binary { line })),
        None => Ok((text, malformed)),
    }
}

fn line_of(text: &str, character: char) -> Option<u64> {
    text.lines().position(|line| line.contains(character)).map(|index| index as u64 + 1)
}

fn invalid(error: ReadError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        read_to_string(bytes, 64).map_err(|error| error.to_string())
    }

    #[test]
    fn marks_encodings_and_line_ends_are_normalised() {
        let forms: [&[u8]; 6] = [
            b"ab\nc\n",
            b"\xEF\xBB\xBFab\r\nc\r\n",
            b"ab\rc\r",
            b"\xFF\xFEa\0b\0\r\0\n\0c\0\n\0",
            b"\xFE\xFF\0a\0b\0\n\0c\0\n",
            b"a\0b\0\n\0c\0\n\0",
        ];
        for form in forms {
            assert_eq!(read(form).as_deref(), Ok("ab\nc\n"), "{form:?}");
        }
    }

    #[test]
    fn refusals_name_their_cause() {
        let cases: [(&[u8], &str); 6] = [
            (&[b'a'; 65], "larger than the limit of 64 bytes"),
            (b"a\ncaf\xE9\n", "line 2: invalid UTF-8"),
            (b"abc\n\0\0", "line 2: found a NUL byte"),
            (b"\xFF\xFE\0\0a\0\0\0", "UTF-32"),
            (b"\x1F\x8B\x08\0", "gzip"),
            (b"PK\x03\x04", "spreadsheet"),
        ];
        for (bytes, cause) in cases {
            let error = read(bytes).expect_err(cause);
            assert!(error.contains(cause), "{error}");
        }
        assert!(read(&[b'a'; 64]).is_ok());
        assert!(read_to_string(io::repeat(b'a'), 64).is_err(), "an endless input is cut off");
        assert_eq!(read_to_string_lossy(&b"caf\xE9"[..], 64).expect("lossy"), "caf\u{FFFD}");
    }

    #[test]
    fn editor_artifacts_in_opaque_input_are_named() {
        let named = |line: &[u8]| editor_artifact(line).unwrap_or_default();
        assert!(named(b"\xEF\xBB\xBFhello").contains("byte order mark"));
        assert!(named(b"\xFF\xFEh\0").contains("UTF-16"));
        assert!(named(b"one\rtwo").contains("CR"));
        assert_eq!([named(b"hello"), named(b"\x01\r\x02"), named(b"")], [""; 3]);
    }
}
