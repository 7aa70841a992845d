//! Cursors let a pipeline resume reading: `--show-cursor`, `--after` and `--cursor-file`.

use core::fmt;
use core::str::FromStr;
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use zerocopy::FromBytes;

use crate::failure::Failure;
use quorate_base::frame::run::is_inner;
use quorate_base::frame::{FrameHeader, Predecessor};
use quorate_base::limits::{FRAME_BYTES_MAX, FRAME_HEADER_BYTES};
use quorate_base::types::{Chain, GroupId, Position};
use quorate_io::disk::ownership::create_replacement;
use quorate_io::log_reader::LogReader;
use quorate_io::log_reader::Target;
use quorate_journal::segment::reader::Found;

/// The largest cursor file. A cursor takes at most 42 bytes.
const FILE_BYTES_MAX: u64 = 4096;

/// Identifies the last entry that was read. The checksum detects whether another entry has replaced
/// it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cursor {
    group: GroupId,
    position: Position,
    chain: Chain,
}

#[derive(Debug, thiserror::Error)]
#[error("not a cursor; expected GROUP-POSITION-CHECKSUM, as printed by --show-cursor")]
pub struct NoCursor;

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:x}-{:08x}", self.group.0, self.position.0, self.chain.0)
    }
}

impl FromStr for Cursor {
    type Err = NoCursor;

    fn from_str(text: &str) -> Result<Self, NoCursor> {
        let mut parts = text.trim().split('-');
        let mut part = || {
            let digits = parts.next().filter(|part| !part.starts_with('+'));
            digits.and_then(|part| u64::from_str_radix(part, 16).ok())
        };
        let numbers = (part(), part(), part());
        let (Some(group), Some(position), Some(chain)) = numbers else { return Err(NoCursor) };
        let chain = u32::try_from(chain).map_err(|_| NoCursor)?;
        let cursor =
            Self { group: GroupId(group), position: Position(position), chain: Chain(chain) };
        parts.next().is_none().then_some(cursor).ok_or(NoCursor)
    }
}

impl Cursor {
    /// The place of an entry.
    pub fn of(group: GroupId, found: &Found<'_>) -> Self {
        Self { group, position: found.position, chain: found.header.chain() }
    }

    /// Returns the point from which to resume after the cursor's entry. `None` if that entry is not
    /// in the log.
    fn place(self, reader: &mut LogReader) -> Option<Predecessor> {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        let read = reader.bytes_at(self.position, &mut bytes).ok()?;
        let header = FrameHeader::read_from_bytes(&bytes).ok().filter(|_| read == bytes.len())?;
        if is_inner(self.position) || header.is_run() {
            reader.go_to(Target::Position(self.position)).ok()?;
            let same = Self::of(reader.group(), &reader.next_frame().ok()??) == self;
            return same.then(|| reader.before());
        }
        let possible = FRAME_HEADER_BYTES..=FRAME_BYTES_MAX;
        let same = header.chain() == self.chain && possible.contains(&(header.length() as usize));
        let before = Predecessor { position: self.position, ..reader.before() };
        (same && reader.group() == self.group).then(|| before.after(&header))
    }
}

/// From where, and what is left behind for the next time.
#[derive(clap::Args, Clone, Default)]
pub struct Cursors {
    /// Start after this cursor
    #[arg(long, value_name = "CURSOR", conflicts_with = "cursor_file")]
    after: Option<Cursor>,
    /// Print the cursor of the last entry read
    #[arg(long)]
    pub show_cursor: bool,
    /// Start after the cursor in this file, if it exists, and save the new cursor there
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
}

impl Cursors {
    /// Whether any cursor flag was given.
    pub fn are_used(&self) -> bool {
        self.after.is_some() || self.show_cursor || self.cursor_file.is_some()
    }

    /// Goes to the cursor that was given, if one was, and returns it.
    pub fn start(&self, reader: &mut LogReader) -> Result<Option<Cursor>, Failure> {
        let cursor = match (&self.after, &self.cursor_file) {
            (Some(cursor), _) => Some(*cursor),
            (None, Some(file)) => read(file).map_err(|failure| failure.at(file))?,
            (None, None) => None,
        };
        let Some(cursor) = cursor else { return Ok(None) };
        let Some(before) = cursor.place(reader) else {
            return Err(Failure::finding(format_args!(
                "the entry of cursor {cursor} is not in this log: it was truncated, was deleted by retention, or belongs to another log"
            )));
        };
        reader.restart(before);
        Ok(Some(cursor))
    }

    /// Saves the cursor to `--cursor-file`, if that was given, by replacing the file atomically.
    pub fn keep(&self, cursor: Option<Cursor>) -> Result<(), Failure> {
        let (Some(file), Some(cursor)) = (&self.cursor_file, cursor) else { return Ok(()) };
        let mut new = file.clone().into_os_string();
        new.push(".new");
        create_replacement(new.as_ref(), file, 0o666)
            .and_then(|mut new| new.write_all(format!("{cursor}\n").as_bytes()))
            .and_then(|()| fs::rename(&new, file))
            .map_err(|error| {
                Failure::failed(format_args!("cannot save the cursor: {error}")).at(file)
            })
    }
}

fn read(file: &Path) -> Result<Option<Cursor>, Failure> {
    let mut bytes = Vec::new();
    match File::open(file).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > FILE_BYTES_MAX => Err(Failure::usage(format_args!(
            "not a cursor file: it is larger than {FILE_BYTES_MAX} bytes"
        ))),
        Ok(_) => String::from_utf8_lossy(&bytes)
            .trim_start_matches('\u{feff}')
            .parse()
            .map(Some)
            .map_err(Failure::usage),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::failed(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_as_it_is_printed_and_nothing_else_is_one() {
        let cursor =
            Cursor { group: GroupId(0xa7), position: Position(1 << 40), chain: Chain(0xbeef) };
        assert_eq!(cursor.to_string(), "00000000000000a7-10000000000-0000beef");
        assert_eq!(cursor.to_string().parse::<Cursor>().unwrap(), cursor);
        for bad in ["", "1-2", "1-2-3-4", "1-2-123456789", "g-1-1", "+1-1-1", "1--1"] {
            assert!(bad.parse::<Cursor>().is_err(), "{bad}");
        }
    }
}
