//! A subscriber's place in a stream, and its text form.

use core::fmt;
use core::str::FromStr;

use quorate_base::frame::crc::crc32c;
use quorate_base::frame::lineage::{Fingerprint, Lineage, Stamp};
use quorate_base::frame::output::StreamName;
use quorate_base::types::Generation;

/// The place after one message of a stream, with a fingerprint of the history up to there.
///
/// Save it as text, which is `STREAM:NUMBER:` and 72 hexadecimal digits, at most 126 bytes in all.
/// `str::parse` reads it back, and detects text that was damaged or edited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamPosition {
    #[doc(hidden)]
    pub stream: StreamName,
    pub number: u64,
    #[doc(hidden)]
    pub generation: Generation,
    pub fingerprint: Fingerprint,
}

/// Why a text is not a [`StreamPosition`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PositionError {
    /// The text has another form.
    #[error("expected a message's position: STREAM:NUMBER: and 72 hexadecimal digits")]
    Form,
    /// The text has changed since it was written.
    #[error("the position's checksum does not match; it was damaged or edited")]
    Checksum,
}

impl StreamPosition {
    /// The position in [`StreamName::ALL`] after the applied `entry`, at which the streams have these
    /// last numbers and this generation. `None` below feature level 4.
    #[doc(hidden)]
    #[must_use]
    pub fn after_entry(
        last_numbers: impl IntoIterator<Item = u64>,
        generation: Generation,
        lineage: &Lineage,
        entry: Stamp,
    ) -> Option<Self> {
        let (number, fingerprint) = (last_numbers.into_iter().sum(), lineage.fingerprint(entry));
        (fingerprint.term != 0).then_some(Self {
            stream: StreamName::ALL,
            number,
            generation,
            fingerprint,
        })
    }

    /// The stream that was read.
    #[must_use]
    pub fn stream(&self) -> StreamName {
        self.stream
    }

    /// The number of the last message that was read. In [`StreamName::ALL`] it is an *overall
    /// number*, which counts the messages of all streams, including those that the reader may not read.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    fn checksum(&self) -> u32 {
        let words = [self.number, self.generation.to_u64()].map(u64::to_be_bytes);
        let crc = crc32c(crc32c(0, &self.stream.to_bytes()), words.as_flattened());
        crc32c(crc, &self.fingerprint.to_bytes())
    }

    /// The position in `text`, and the checksum that it states.
    fn decode(text: &str) -> Option<(Self, u32)> {
        let (stream, rest) = text.split_once(':')?;
        let (number, digits) = rest.split_once(':')?;
        let bytes: [u8; 8 + Fingerprint::BYTES + 4] = from_hex(digits)?;
        let (&generation, rest) = bytes.split_first_chunk()?;
        let position = Self {
            stream: StreamName::parse_subscribed(stream.as_bytes()).ok()?,
            number: number.parse().ok().filter(|&number| number < u64::MAX)?,
            generation: Generation::from_u64(u64::from_be_bytes(generation)),
            fingerprint: Fingerprint::from_bytes(*rest.first_chunk()?),
        };
        Some((position, u32::from_be_bytes(*rest.last_chunk()?)))
    }
}

pub(super) fn from_hex<const BYTES: usize>(digits: &str) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    hex::decode_to_slice(digits, &mut bytes).ok().map(|()| bytes)
}

impl fmt::Display for StreamPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stream, number, generation, fingerprint } = self;
        let (generation, fingerprint) = (generation.to_u64(), hex::encode(fingerprint.to_bytes()));
        write!(f, "{stream}:{number}:{generation:016x}{fingerprint}{:08x}", self.checksum())
    }
}

impl FromStr for StreamPosition {
    type Err = PositionError;

    /// Ignores the white space and the byte order mark that a text file may add.
    fn from_str(text: &str) -> Result<Self, PositionError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let (position, checksum) = Self::decode(text).ok_or(PositionError::Form)?;
        if checksum == position.checksum() { Ok(position) } else { Err(PositionError::Checksum) }
    }
}
