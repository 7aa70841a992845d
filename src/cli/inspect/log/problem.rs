//! A range of a log that cannot be decoded, and its severity.

use core::fmt;

use serde_json::{Value, json};

use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate_base::frame::{FrameError, Predecessor};
use quorate_base::text::escape;
use quorate_base::types::Position;
use quorate_journal::segment::reader::{Cause, ReadFailure};
use quorate_journal::segment::sync_marker::Seal;

/// A range of a log that could not be decoded.
#[derive(Clone, PartialEq, Debug)]
pub struct Problem {
    /// The segment file, or its expected name if it is missing.
    pub file: String,
    /// The byte offset in that file.
    pub offset: u64,
    /// First position that is not decoded.
    pub from: Position,
    /// The position at which decoding resumes. `None` if nothing after it can be decoded.
    pub to: Option<Position>,
    pub what: What,
    /// A description of the check that failed.
    pub rule: String,
}

/// The kind of a problem, from least to most severe. It depends on whether the range had been
/// synced.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum What {
    /// Padding contains non-zero bytes. No checksum covers them and no entry is affected, but
    /// something wrote there.
    Stray,
    /// A complete entry with a valid checksum, which only a newer version can decode.
    Newer,
    /// A write that a crash interrupted before any sync. The node truncates it at its next start.
    Torn,
    /// Damage in a range whose sync had started and may have completed. At its next start the node
    /// truncates it, and does not vote until it has caught up.
    Doubtful,
    /// Uncommitted entries that were read, and that the node has truncated since. The log is
    /// intact.
    Cut,
    /// Retention deleted the range before the reader got there. The log is intact.
    Left,
    /// The range was synced, but is absent.
    Missing,
    /// The range was synced, but is corrupt.
    Damaged,
}

impl What {
    fn name(self) -> &'static str {
        match self {
            Self::Stray => "stray",
            Self::Newer => "newer",
            Self::Torn => "torn",
            Self::Doubtful => "doubtful",
            Self::Cut => "cut",
            Self::Left => "left",
            Self::Missing => "missing",
            Self::Damaged => "damaged",
        }
    }

    /// The exit code for this problem. With `findings`, harmless problems such as a torn tail also
    /// give a non-zero code.
    pub fn code(self, findings: bool) -> u8 {
        match self {
            Self::Stray | Self::Newer | Self::Torn | Self::Doubtful if findings => EXIT_FINDINGS,
            Self::Stray | Self::Newer | Self::Torn | Self::Doubtful => EXIT_DONE,
            Self::Cut | Self::Left => EXIT_FINDINGS, // the output has extra entries, or a gap
            Self::Missing | Self::Damaged => EXIT_FAILURE,
        }
    }
}

/// Classifies a read failure in a synced range as missing or damaged.
pub fn lost(trouble: &ReadFailure) -> What {
    let absent = match &trouble.cause {
        Cause::Frame(FrameError::Unpublished) => true,
        // Not even a header: the file ends, or is not there.
        Cause::Frame(FrameError::Short { needed }) => *needed <= 32,
        _ => false,
    };
    if absent { What::Missing } else { What::Damaged }
}

/// Classifies the failure at which a walk stopped. `resumes` means that valid frames follow it.
pub fn judge(trouble: &ReadFailure, seal: Option<Seal>, resumes: bool) -> What {
    let promised = lost(trouble);
    match seal {
        Some(seal) if trouble.position < seal.certain.position => promised,
        Some(seal) if trouble.position < seal.claimed.position => What::Doubtful,
        // No seal records how far the log was synced, but valid frames after the failure show that
        // the range was once intact.
        None if resumes => promised,
        _ => What::Torn,
    }
}

impl Problem {
    pub fn json(&self) -> Value {
        json!({
            "problem": self.what.name(),
            "file": self.file,
            "offset": self.offset,
            "from": self.from.0,
            "to": self.to.map(|to| to.0),
            "rule": self.rule,
        })
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offset, from, what, rule, .. } = self;
        let (file, rule) = (escape::text(file), escape::text(rule));
        write!(f, "{} at {from} ({file} at byte {offset}): {rule}; ", what.name())?;
        match (self.to, what) {
            (Some(to), What::Stray) => write!(f, "{} bytes, no entry is affected", to.since(*from)),
            (Some(to), What::Cut) => write!(f, "discard the entries read up to {to}"),
            (Some(to), _) if to == *from => write!(f, "no entry was skipped"),
            (Some(to), _) => write!(f, "skipped {} bytes, continuing at {to}", to.since(*from)),
            (None, _) => write!(f, "nothing after it can be decoded"),
        }
    }
}

/// Describes a segment header or seal whose recorded predecessor disagrees with the frames.
pub fn contradiction(what: &str, says: Predecessor, frames: Predecessor) -> String {
    let show = |at: Predecessor| {
        format!("sequence {}, term {}, checksum {:08x}", at.sequence, at.term, at.chain.0)
    };
    format!("{what} records {}, but the entries give {}", show(says), show(frames))
}
