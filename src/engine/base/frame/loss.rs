//! What a cut took away, counted entry by entry: the node that cut and `quorate-log` tell the same numbers.

use core::fmt;
use std::collections::BTreeMap;

use zerocopy::FromBytes;

use super::payload::SessionClose;
use super::{FrameHeader, Kind, run};
use crate::text::counted;
use crate::types::{Position, Sequence, SessionId};

/// Sessions named in a line of text; the others are counted.
const SESSIONS_NAMED: usize = 8;

/// Entries that were cut.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Loss {
    pub entries: u64,
    /// The first and the last of them.
    pub sequences: Option<(Sequence, Sequence)>,
    /// What they take in the log, bytes.
    pub bytes: u64,
    /// Commands among them, batches as one, by session; a session that was only opened or closed has none.
    pub sessions: BTreeMap<SessionId, u64>,
    /// Those that the node had promised to keep: they may have been committed.
    pub promised_entries: u64,
}

impl Loss {
    /// Takes an entry that stands at `position`; everything below `promised` had been promised.
    pub fn count(
        &mut self,
        position: Position,
        header: &FrameHeader,
        payload: &[u8],
        promised: Position,
    ) {
        self.bytes += header.span();
        let kind = header.kind();
        if kind == Some(Kind::Padding) {
            return;
        }
        let sequence = header.sequence();
        self.entries += header.entries();
        self.promised_entries +=
            header.entries() * u64::from(position.plus(header.span()) <= promised);
        self.sequences =
            Some((self.sequences.map_or(header.first_sequence(), |(first, _)| first), sequence));
        for (prefix, _) in run::commands(header, payload) {
            *self.sessions.entry(SessionId(prefix.session.get())).or_default() += 1;
        }
        let session = match kind {
            Some(Kind::SessionClose) => {
                SessionClose::ref_from_prefix(payload).ok().map(|(close, _)| close.session.get())
            }
            Some(Kind::SessionOpen) => Some(sequence.0),
            _ => None,
        };
        if let Some(session) = session {
            self.sessions.entry(SessionId(session)).or_default();
        }
    }

    /// Commands among the entries.
    #[must_use]
    pub fn commands(&self) -> u64 {
        self.sessions.values().sum()
    }

    /// The text of [`fmt::Display`] without the number of promised entries, for callers that do not know it.
    #[must_use]
    pub fn totals(&self) -> impl fmt::Display {
        Totals(self)
    }

    fn write_totals(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", counted(self.entries, "entry"))?;
        if let Some((first, last)) = self.sequences {
            write!(f, " ({first} to {last})")?;
        }
        write!(f, ", {} bytes, {} of ", self.bytes, counted(self.commands(), "command"))?;
        write!(f, "{}", counted(self.sessions.len(), "session"))?;
        let named: Vec<_> =
            self.sessions.keys().take(SESSIONS_NAMED).map(ToString::to_string).collect();
        if !named.is_empty() {
            let more = if self.sessions.len() > SESSIONS_NAMED { ", …" } else { "" };
            write!(f, " ({}{more})", named.join(", "))?;
        }
        Ok(())
    }
}

struct Totals<'a>(&'a Loss);

impl fmt::Display for Totals<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write_totals(f)
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_totals(f)?;
        match self.promised_entries {
            0 => write!(f, "; none had been acknowledged"),
            promised => write!(f, "; {promised} had been acknowledged and may have been committed"),
        }
    }
}
