//! The bytes that follow a message in which an [`Added`](super::Added) field is set.
//!
//! They are [`MARK`], the highest version of a field that is set, and one record for each field up to that version,
//! in the order of the encoding. A record has the field's version and the length of its value, which is 0 if it is
//! empty. Otherwise the length of the value's own trailer, the value as an `Option`, and that trailer follow. All
//! numbers are varints.

use std::io::Write;

use serde::Deserialize;

const MARK: [u8; 3] = *b"\xFFQA";

pub(in crate::typed) fn write_head(version: u32, writer: impl Write) -> postcard::Result<()> {
    postcard::to_io(&(MARK, version), writer).map(drop)
}

/// `lengths` are those of the value and of its trailer.
pub(in crate::typed) fn write_record_head(
    version: u32,
    lengths: Option<[usize; 2]>,
    writer: impl Write,
) -> postcard::Result<()> {
    match lengths {
        Some(lengths) => postcard::to_io(&(version, lengths), writer).map(drop),
        None => postcard::to_io(&(version, 0_usize), writer).map(drop),
    }
}

/// What a reader does with fields that it does not expect.
#[derive(Clone, Copy, Debug)]
pub(in crate::typed) enum Unknown {
    /// It skips those of later versions.
    Skipped,
    /// It refuses them, and all fields of the versions after this one.
    Refused(u32),
}

/// The value of a field that is set.
pub(in crate::typed) type Record<'a> = (&'a [u8], Trailer<'a>);

/// The records that are not read yet.
#[derive(Clone, Copy, Debug)]
pub(in crate::typed) struct Trailer<'a> {
    rest: &'a [u8],
    version: u32,
    unknown: Unknown,
    highest_read: u32,
    lowest_skipped: Option<u32>,
}

impl<'a> Trailer<'a> {
    /// That of a message without one.
    pub(in crate::typed) const NONE: Self = Self {
        rest: &[],
        version: 0,
        unknown: Unknown::Skipped,
        highest_read: 0,
        lowest_skipped: None,
    };

    /// Reads what follows a value. Returns `None` if that is neither empty nor a trailer that may be read.
    pub(in crate::typed) fn new(bytes: &'a [u8], unknown: Unknown) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::NONE);
        }
        let mut trailer = Self { rest: bytes.strip_prefix(&MARK)?, unknown, ..Self::NONE };
        trailer.version = trailer.take()?;
        let is_late = matches!(unknown, Unknown::Refused(highest) if trailer.version > highest);
        (!is_late && !trailer.rest.is_empty()).then_some(trailer)
    }

    fn take<T: Deserialize<'a>>(&mut self) -> Option<T> {
        let (value, rest) = postcard::take_from_bytes(self.rest).ok()?;
        self.rest = rest;
        Some(value)
    }

    /// The next record's version, value and trailer.
    fn record(&mut self) -> Option<(u32, &'a [u8], &'a [u8])> {
        let (version, length) = self.take::<(u32, usize)>()?;
        let trailer_length = if length == 0 { 0 } else { self.take()? };
        Some((version, self.rest.split_off(..length)?, self.rest.split_off(..trailer_length)?))
    }

    fn skip(&mut self, version: u32) {
        self.lowest_skipped = Some(self.lowest_skipped.map_or(version, |it| it.min(version)));
    }

    /// Reads the next field that `version` has added, which may be empty. Returns `None` if the trailer is malformed.
    #[allow(clippy::option_option)]
    pub(in crate::typed) fn field(&mut self, version: u32) -> Option<Option<Record<'a>>> {
        while version <= self.version {
            let (found, value, trailer) = self.record()?;
            if found == version {
                self.highest_read = self.highest_read.max(version);
                let trailer = Self::new(trailer, self.unknown)?;
                return Some((!value.is_empty()).then_some((value, trailer)));
            }
            self.skip(found);
        }
        Some(None)
    }

    /// Whether the reader has found its fields in the right records. One that knows a version must know all
    /// fields up to it.
    pub(in crate::typed) fn is_understood(mut self) -> bool {
        while !self.rest.is_empty() {
            let Some((version, ..)) = self.record() else { return false };
            self.skip(version);
        }
        self.lowest_skipped.is_none_or(|lowest| {
            lowest > self.highest_read && matches!(self.unknown, Unknown::Skipped)
        })
    }
}
