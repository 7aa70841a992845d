//! The name of one log entry, as events print it and operators type it.

use core::fmt;
use core::str::FromStr;

use super::{FrameHeader, run};
use crate::types::{Chain, Position, Sequence};

/// Identifies an entry. The checksum covers all earlier entries too, so the name fits only one log.
///
/// The text form is `SEQUENCE:POSITION:CHECKSUM`, such as `1042:66816:9f3a01c2`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct EntryId {
    /// The entry's number.
    pub sequence: Sequence,
    /// Where its frame starts, or its inner position in a [run].
    pub position: Position,
    /// The checksum in its header.
    pub checksum: Chain,
}

impl EntryId {
    /// The entry with this header at `position`.
    #[inline]
    #[must_use]
    pub fn of(position: Position, header: &FrameHeader) -> Self {
        Self { sequence: header.sequence(), position, checksum: header.chain() }
    }

    /// Whether this is an entry of the frame at `frame`.
    #[must_use]
    pub fn is_in(&self, frame: Position, header: &FrameHeader) -> bool {
        self.checksum == header.chain()
            && run::index_at(frame, header, self.position)
                .is_some_and(|index| header.first_sequence().0 + index == self.sequence.0)
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{:08x}", self.sequence.0, self.position.0, self.checksum.0)
    }
}

/// The text is not an [`EntryId`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("expected SEQUENCE:POSITION:CHECKSUM as in event Q-1270, such as 1042:66816:9f3a01c2")]
pub struct InvalidEntryId;

impl FromStr for EntryId {
    type Err = InvalidEntryId;

    fn from_str(text: &str) -> Result<Self, InvalidEntryId> {
        let parse = || {
            let (sequence, rest) = text.split_once(':')?;
            let (position, checksum) = rest.split_once(':').filter(|(_, hex)| hex.len() == 8)?;
            Some(Self {
                sequence: Sequence(sequence.parse().ok()?),
                position: Position(position.parse().ok()?),
                checksum: Chain(u32::from_str_radix(checksum, 16).ok()?),
            })
        };
        parse().ok_or(InvalidEntryId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips_and_no_truncation_parses() {
        let text = "1042:66816:003a01c2";
        assert_eq!(text.parse::<EntryId>().unwrap().to_string(), text);
        assert!((0..text.len()).all(|end| text[..end].parse::<EntryId>().is_err()));
    }
}
