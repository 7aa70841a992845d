//! Splits a stream into lines of bounded length.

use std::io::{self, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// Bytes requested from the reader at a time.
const CHUNK_BYTES: usize = 32 * 1024;
/// Stands for a malformed sequence among the decoded bytes. UTF-8 never contains it.
const MALFORMED: u8 = 0xFF;

/// Why an input cannot be read. The caller adds the name of the input.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // the messages describe the variants
pub enum ReadError {
    #[error(transparent)]
    Io(io::Error),
    #[error("line {line}: longer than the limit of {bytes_max} bytes")]
    LineTooLong { line: u64, bytes_max: usize },
    #[error("larger than the limit of {bytes_max} bytes")]
    FileTooLarge { bytes_max: usize },
    #[error(
        "line {line}: found a NUL byte, as in a spreadsheet, a compressed file or UTF-16 without a \
         byte order mark; save the file as plain text in UTF-8"
    )]
    Binary { line: u64 },
    #[error("line {line}: invalid UTF-8 or UTF-16; save the file as plain text in UTF-8")]
    Encoding { line: u64 },
}

/// A line reader whose memory is bounded by its line limit. It returns a line as soon as the line
/// end has arrived, so it works on terminals and pipes.
pub struct Lines<R> {
    reader: R,
    /// `None` for opaque lines.
    decoder: Option<Box<Decoder>>,
    bytes_max: usize,
    chunk: Box<[u8]>,
    /// Decoded bytes; those before `start` have been returned.
    buffer: Vec<u8>,
    start: usize,
    /// There is no line end between `start` and this offset.
    scanned: usize,
    number: u64,
    /// The previous line ended with CR, so a following LF belongs to it.
    after_cr: bool,
    ended: bool,
}

impl<R: Read> Lines<R> {
    /// Reads UTF-8, or UTF-16 with a byte order mark. Line ends are LF, CRLF or CR. Lines are returned in valid UTF-8, without
    /// the mark.
    pub fn text(reader: R, bytes_max: usize) -> Self {
        Self::new(reader, Some(Box::new(UTF_8.new_decoder())), bytes_max)
    }

    /// Reads lines that end with LF or CRLF, and changes no other byte.
    pub fn opaque(reader: R, bytes_max: usize) -> Self {
        Self::new(reader, None, bytes_max)
    }

    fn new(reader: R, decoder: Option<Box<Decoder>>, bytes_max: usize) -> Self {
        Self {
            reader,
            decoder,
            bytes_max,
            chunk: vec![0; CHUNK_BYTES].into(),
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            number: 0,
            after_cr: false,
            ended: false,
        }
    }

    /// Returns the next line without its line end, and its number from 1.
    ///
    /// # Errors
    /// [`ReadError`]. Do not read further after an error other than [`ReadError::Encoding`].
    pub fn next_line(&mut self) -> Result<Option<(u64, &[u8])>, ReadError> {
        let (number, bytes_max) = (self.number + 1, self.bytes_max);
        let too_long = ReadError::LineTooLong { line: number, bytes_max };
        while !self.is_ready() {
            // One more byte may be the CR of a CRLF.
            if self.buffer.len() - self.start > bytes_max.saturating_add(1) {
                return Err(too_long);
            }
            self.fill()?;
        }
        if self.start == self.buffer.len() {
            return Ok(None);
        }
        let mut line = &self.buffer[self.start..self.scanned];
        self.after_cr = self.buffer.get(self.scanned) == Some(&b'\r');
        self.start = self.buffer.len().min(self.scanned + 1);
        (self.scanned, self.number) = (self.start, number);
        if self.decoder.is_none() {
            line = line.strip_suffix(b"\r").unwrap_or(line);
        } else if line.contains(&0) {
            return Err(ReadError::Binary { line: number });
        } else if line.contains(&MALFORMED) {
            return Err(ReadError::Encoding { line: number });
        } else {
            // Concatenated files have a mark in the middle.
            line = line.strip_prefix("\u{FEFF}".as_bytes()).unwrap_or(line);
        }
        if line.len() > bytes_max { Err(too_long) } else { Ok(Some((number, line))) }
    }

    /// Whether [`Lines::next_line`] can return without waiting for the reader.
    pub fn is_ready(&mut self) -> bool {
        if self.after_cr && self.start < self.buffer.len() {
            self.start += usize::from(self.buffer[self.start] == b'\n');
            (self.scanned, self.after_cr) = (self.start, false);
        }
        let other_end = if self.decoder.is_none() { b'\n' } else { b'\r' };
        let rest = &self.buffer[self.scanned..];
        let end = rest.iter().position(|&byte| byte == b'\n' || byte == other_end);
        self.scanned += end.unwrap_or(rest.len());
        end.is_some() || self.ended
    }

    fn fill(&mut self) -> Result<(), ReadError> {
        self.buffer.drain(..self.start);
        (self.start, self.scanned) = (0, self.scanned - self.start);
        let count = match self.reader.read(&mut self.chunk) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            read => read.map_err(ReadError::Io)?,
        };
        self.ended = count == 0;
        match &mut self.decoder {
            Some(decoder) => decode(decoder, &self.chunk[..count], self.ended, &mut self.buffer),
            None => self.buffer.extend_from_slice(&self.chunk[..count]),
        }
        Ok(())
    }
}

fn decode(decoder: &mut Decoder, mut bytes: &[u8], last: bool, target: &mut Vec<u8>) {
    let mut piece = [0; 4096];
    loop {
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(bytes, &mut piece, last);
        target.extend_from_slice(&piece[..written]);
        bytes = &bytes[read..];
        match result {
            DecoderResult::InputEmpty => return,
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => target.push(MALFORMED),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prng::Prng;

    /// Delivers its bytes in pieces of random size.
    struct Pieces<'a>(&'a [u8], Prng);

    impl Read for Pieces<'_> {
        fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
            let count = 1 + self.1.below(9) as usize;
            self.0.read(&mut target[..count])
        }
    }

    /// Fails the test if it is read, as a terminal would block.
    struct Blocks;

    impl Read for Blocks {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            panic!("waited for more input");
        }
    }

    fn all(mut lines: Lines<impl Read>) -> Result<Vec<Vec<u8>>, String> {
        let mut all = Vec::new();
        while let Some((number, line)) = lines.next_line().map_err(|error| error.to_string())? {
            all.push(line.to_vec());
            assert_eq!(number, all.len() as u64);
        }
        Ok(all)
    }

    #[test]
    fn lines_survive_every_encoding_line_end_and_chunking() {
        let alphabet = ['a', '7', ' ', ',', 'é', '\u{0A0D}', '具', '😀'];
        for seed in 0..2000 {
            let mut random = Prng::new(seed);
            let mut pick = |bound: usize| random.below(bound as u64) as usize;
            let (mut text, mut expected) = (String::from("ab\n"), vec![b"ab".to_vec()]);
            for _ in 0..pick(8) {
                let line: String = (0..pick(6)).map(|_| alphabet[pick(alphabet.len())]).collect();
                text += &line;
                // LF directly after CR would be one line end.
                let first = usize::from(text.ends_with('\r'));
                text += ["\n", "\r\n", "\r"][first + pick(3 - first)];
                expected.push(line.into_bytes());
            }
            if pick(2) == 0 {
                text += "last";
                expected.push(b"last".to_vec());
            }
            let marked = format!("\u{FEFF}{text}");
            let bytes = match pick(4) {
                0 => text.into_bytes(),
                1 => marked.into_bytes(),
                2 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                _ => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            };
            assert_eq!(all(Lines::text(Pieces(&bytes, random), 24)), Ok(expected), "seed {seed}");
        }
    }

    #[test]
    fn opaque_lines_keep_every_byte_but_the_line_end() {
        let lines = all(Lines::opaque(&b"\xEF\xBB\xBFa\r\n\n\0\rb\xFF\n# c"[..], 8));
        let expected: [&[u8]; 4] = [b"\xEF\xBB\xBFa", b"", b"\0\rb\xFF", b"# c"];
        assert_eq!(lines.expect("valid"), expected);
    }

    #[test]
    fn a_line_is_returned_without_waiting_for_the_next() {
        for typed in ["\n", "a\n", "best\r", "best\r\n"] {
            let mut lines = Lines::text(typed.as_bytes().chain(Blocks), 8);
            let line = lines.next_line().expect("valid");
            assert_eq!(line, Some((1, typed.trim_end().as_bytes())));
            assert!(!lines.is_ready());
        }
    }

    #[test]
    fn the_line_limit_is_exact_and_stops_an_endless_line() {
        for open in [Lines::text, Lines::opaque] {
            let read = |reader: Box<dyn Read>| all(open(reader, 4)).map(|lines| lines.len());
            let refused = Err("line 2: longer than the limit of 4 bytes".to_owned());
            assert_eq!(read(Box::new(&b"abcd\r\nabcd"[..])), Ok(2));
            assert_eq!(read(Box::new(&b"abcd\nabcde\n"[..])), refused);
            assert_eq!(read(Box::new(b"a\n".chain(io::repeat(b'x')))), refused);
        }
    }

    #[test]
    fn memory_does_not_grow_with_the_input() {
        let input = "a line\n".repeat(100_000);
        let mut lines = Lines::text(input.as_bytes(), 80);
        while lines.next_line().expect("valid").is_some() {}
        assert_eq!(lines.number, 100_000);
        assert!(lines.buffer.capacity() <= 4 * CHUNK_BYTES);
    }

    #[test]
    fn other_encodings_and_binary_input_are_refused_with_their_line() {
        let cases: [(&[u8], &str); 8] = [
            (b"text\na\0\n", "line 2: found a NUL byte"),
            (b"\x1F\x8B\x08\0\0", "line 1: found a NUL byte"),
            (b"a\0b\0\n\0", "line 1: found a NUL byte"),
            (b"\0a\0b\0\n", "line 1: found a NUL byte"),
            (b"text\ncaf\xE9\nmore\n", "line 2: invalid UTF-8"),
            (b"text\ncut \xC3", "line 2: invalid UTF-8"),
            (b"\xEF\xBB\xBFtext\ncaf\xE9\n", "line 2: invalid UTF-8"),
            (b"\xFF\xFEa\0\n\0\0\xD8\n\0", "line 2: invalid UTF-8 or UTF-16"),
        ];
        for (bytes, start) in cases {
            for seed in 0..20 {
                let error = all(Lines::text(Pieces(bytes, Prng::new(seed)), 80)).expect_err(start);
                assert!(error.starts_with(start), "{bytes:?}: {error}");
            }
        }
    }

    #[test]
    fn reading_continues_after_a_malformed_line() {
        let mut lines = Lines::text(&b"caf\xE9\r\n\xEF\xBF\xBD\n"[..], 80);
        assert!(matches!(lines.next_line(), Err(ReadError::Encoding { line: 1 })));
        assert_eq!(lines.next_line().expect("valid"), Some((2, "\u{FFFD}".as_bytes())));
    }
}
