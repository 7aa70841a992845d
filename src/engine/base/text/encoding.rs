//! Reads small text files whole.

use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8};

use super::ReadError;

/// Names what an editor has probably added to the first line of an opaque input.
#[must_use]
pub fn editor_artifact(first_line: &[u8]) -> Option<&'static str> {
    let is_text = |byte: &u8| !byte.is_ascii_control() || b"\r\t".contains(byte);
    match Encoding::for_bom(first_line) {
        Some((encoding, _)) if encoding != UTF_8 => Some("starts with a UTF-16 byte order mark"),
        Some(_) => Some("starts with a byte order mark"),
        None if first_line.contains(&b'\r') && first_line.iter().all(is_text) => {
            Some("has CR line ends, but only LF ends a line here")
        }
        None => None,
    }
}

/// Reads a small text file: UTF-8, or UTF-16 with a byte order mark. Line ends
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

/// As [`read_to_string`], but replaces invalid bytes. It is for files that come from other systems and whose
/// values are ASCII, so that a comment in another encoding does not keep a node or a
/// gateway from starting.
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
    let (text, _, malformed) = UTF_8.decode(&bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // UTF-16 without a byte order mark can be valid UTF-8, but then it has NUL bytes.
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
        let forms: [&[u8]; 5] = [
            b"ab\nc\n",
            b"\xEF\xBB\xBFab\r\nc\r\n",
            b"ab\rc\r",
            b"\xFF\xFEa\0b\0\r\0\n\0c\0\n\0",
            b"\xFE\xFF\0a\0b\0\n\0c\0\n",
        ];
        for form in forms {
            assert_eq!(read(form).as_deref(), Ok("ab\nc\n"), "{form:?}");
        }
    }

    #[test]
    fn refusals_name_their_cause() {
        let cases: [(&[u8], &str); 8] = [
            (&[b'a'; 65], "larger than the limit of 64 bytes"),
            (b"a\ncaf\xE9\n", "line 2: invalid UTF-8"),
            (b"\xFF\xFEa\0\n\0\0\xD8", "line 2: invalid UTF-8 or UTF-16"),
            (b"abc\n\0\0", "line 2: found a NUL byte"),
            (b"a\0b\0\n\0", "line 1: found a NUL byte"),
            (b"\0a\0b\0\n", "line 1: found a NUL byte"),
            (b"\xFF\xFE\0\0a\0\0\0", "line 1: found a NUL byte"),
            (b"\x1F\x8B\x08\0", "line 1: found a NUL byte"),
        ];
        for (bytes, cause) in cases {
            let error = read(bytes).expect_err(cause);
            assert!(error.contains(cause), "{error}");
        }
        assert!(read(&[b'a'; 64]).is_ok());
        assert!(read_to_string(io::repeat(b'a'), 64).is_err(), "an endless input is cut off");
        assert_eq!(read_to_string_lossy(&b"caf\xE9"[..], 64).expect("lossy"), "caf\u{FFFD}");
        assert!(read_to_string_lossy(&b"a\0\n\0"[..], 64).is_err(), "UTF-16 needs its mark");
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
