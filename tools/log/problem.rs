//! A range of a log that cannot be decoded, and its severity.

use core::fmt;

use serde_json::{Value, json};

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate::frame::{FrameError, Predecessor};
use quorate::journal::segment::reader::{Cause, ReadFailure};
use quorate::journal::segment::sync_marker::Seal;
use quorate::text::escape;
use quorate::types::Position;

/// A range of a log that could not be decoded.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Problem {
    /// The file, as far as there is one.
    pub(crate) file: String,
    /// Where in it.
    pub(crate) offset: u64,
    /// First position that is not decoded.
    pub(crate) from: Position,
    /// Where decoding goes on; none: nowhere.
    pub(crate) to: Option<Position>,
    /// What it is.
    pub(crate) what: What,
    /// The rule that is broken, in words.
    pub(crate) rule: String,
}

/// What a problem is, by what was promised about its place.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum What {
    /// Bytes of padding that are not zero. No checksum covers them and no entry is the worse for it, but something wrote
    /// there.
    Stray,
    /// A whole entry, which chains, of a kind that this version does not know.
    Newer,
    /// Never promised: a write that a crash cut short. A start of the node cuts it.
    Torn,
    /// A sync was asked for and perhaps returned: a start of the node cuts it and comes back provisional.
    Doubtful,
    /// Entries that were read above the commit position, and that the node has cut since. Nothing is wrong with the log.
    Cut,
    /// Retention took it from the beginning of the log before the reader got there. Nothing is wrong with the log.
    Left,
    /// Promised, and not there.
    Missing,
    /// Promised, and damaged.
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

    /// The exit code of a verb that decodes. `findings`: also what is no damage counts.
    pub(crate) fn code(self, findings: bool) -> u8 {
        match self {
            Self::Stray | Self::Newer | Self::Torn | Self::Doubtful if findings => EXIT_FINDINGS,
            Self::Stray | Self::Newer | Self::Torn | Self::Doubtful => EXIT_DONE,
            Self::Cut | Self::Left => EXIT_FINDINGS, // the answer has too much, or a hole
            Self::Missing | Self::Damaged => EXIT_FAILURE,
        }
    }
}

/// What the trouble is at a place that was synced.
pub(crate) fn lost(trouble: &ReadFailure) -> What {
    let absent = match &trouble.cause {
        Cause::Frame(FrameError::Unpublished) => true,
        // Not even a header: the file ends, or is not there.
        Cause::Frame(FrameError::Short { needed }) => *needed <= 32,
        _ => false,
    };
    if absent { What::Missing } else { What::Damaged }
}

/// Judges the place where a walk stopped. `resumes`: something behind it chains again.
pub(crate) fn judge(trouble: &ReadFailure, seal: Option<Seal>, resumes: bool) -> What {
    let promised = lost(trouble);
    match seal {
        Some(seal) if trouble.position < seal.certain.position => promised,
        Some(seal) if trouble.position < seal.claimed.position => What::Doubtful,
        // Nobody says what was promised: a log that goes on behind it was whole once.
        None if resumes => promised,
        _ => What::Torn,
    }
}

impl Problem {
    pub(crate) fn json(&self) -> Value {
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

/// A header page or a seal speaks of another predecessor than the frames do.
pub(crate) fn contradiction(what: &str, says: Predecessor, frames: Predecessor) -> String {
    let show = |at: Predecessor| {
        format!("sequence {}, term {}, checksum {:08x}", at.sequence, at.term, at.chain.0)
    };
    format!("{what} records {}, but the entries give {}", show(says), show(frames))
}
