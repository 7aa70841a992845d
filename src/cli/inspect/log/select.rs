//! The flags that select entries by position, sequence number, term, time, kind, session or content.

use core::ops::Range;
use std::sync::Once;

use quorate_admin::terminal::complain;
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::holder::HolderRecord;
use quorate_base::frame::order::strict_order_in;
use quorate_base::frame::payload::{CommandPrefix, SessionClose};
use quorate_base::frame::run::{Unpacker, stored_ranges};
use quorate_base::frame::{Kind, Predecessor};
use quorate_base::limits::COMMAND_PREFIX_BYTES;
use quorate_base::types::{Position, Sequence, Timestamp};
use quorate_io::log_reader::LogReader;
use quorate_journal::segment::reader::Found;
use zerocopy::FromBytes;

use crate::log::parse::{kind, pattern, range, time};
use crate::log::walk::start_at;
use crate::program::{Pattern, parsers};

/// How much further to read on both sides of a selected time range. Timestamps should never
/// decrease along a log, but if they do, those may be the entries that the user is looking for.
const TIME_SLACK_NS: u64 = 60_000_000_000;

// One stretch of the log; what is left out does not bound it.
#[derive(clap::Args, Clone, Default)]
pub struct Stretch {
    /// Select by byte position: `A..B` (B is excluded), `A..`, `..B` or `A`
    #[arg(long, value_name = "RANGE", value_parser = range, help_heading = SELECTION)]
    position: Option<Range<u64>>,
    /// Select by sequence number
    #[arg(long, value_name = "RANGE", value_parser = range, help_heading = SELECTION)]
    sequence: Option<Range<u64>>,
    /// Select by term
    #[arg(long, value_name = "RANGE", value_parser = range, help_heading = SELECTION)]
    term: Option<Range<u64>>,
    /// Select entries at or after this time: 2026-11-22T09:30:00Z, 09:30 (today, UTC), 5m, "2 hours ago", or nanoseconds
    /// since 1970
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = SELECTION)]
    pub(crate) since: Option<Timestamp>,
    /// Select entries before this time
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = SELECTION)]
    until: Option<Timestamp>,
}

/// Which entries; what is left out does not matter.
#[derive(clap::Args, Clone, Default)]
pub struct Selection {
    #[command(flatten)]
    stretch: Stretch,
    /// Select by entry kind; padding is shown only if it is listed
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', value_parser = kind)]
    #[arg(help_heading = SELECTION)]
    kind: Vec<Kind>,
    /// Select the entries of one client session
    #[arg(long, value_name = "ID", help_heading = SELECTION)]
    session: Option<u64>,
    /// Select commands by the client's sequence number
    #[arg(long, value_name = "RANGE", value_parser = range, help_heading = SELECTION)]
    client_sequence: Option<Range<u64>>,
    /// Select entries whose payload matches this regular expression
    #[arg(long, value_name = "REGEX", value_parser = pattern, help_heading = SELECTION)]
    #[arg(hide = parsers().is_err())]
    text: Option<Pattern>,
    /// Select entries whose payload, in hexadecimal, matches this regular expression
    #[arg(long, value_name = "REGEX", value_parser = pattern, help_heading = SELECTION)]
    #[arg(hide = parsers().is_err())]
    hex: Option<Pattern>,
    /// Padding, too, where no kinds are named.
    #[arg(skip)]
    padding: bool,
}

/// Heading over these flags in `--help`.
const SELECTION: &str = "Selection";

impl Stretch {
    /// Whether the range includes the entry `found`, which ends at `after`.
    pub fn holds(&self, found: &Found<'_>, after: Predecessor) -> bool {
        let header = &found.header;
        let overlaps = self
            .position
            .as_ref()
            .is_none_or(|range| found.position.0 < range.end && after.position.0 > range.start);
        overlaps
            && within(self.sequence.as_ref(), header.sequence().0)
            && within(self.term.as_ref(), header.term().0.into())
            && self.since.is_none_or(|since| header.timestamp() >= since)
            && self.until.is_none_or(|until| header.timestamp() < until)
    }

    /// Whether the range excludes `found` and every later entry. Positions, sequence numbers and
    /// terms never decrease, and timestamps are assumed to decrease by at most `TIME_SLACK_NS`.
    pub fn is_over(&self, found: &Found<'_>) -> bool {
        let past = |range: &Option<Range<u64>>, value: u64| {
            range.as_ref().is_some_and(|range| value >= range.end)
        };
        past(&self.position, found.position.0)
            || past(&self.sequence, found.header.first_sequence().0)
            || past(&self.term, found.header.term().0.into())
            || self.until.is_some_and(|until| {
                found.header.timestamp().0 >= until.0.saturating_add(TIME_SLACK_NS)
            })
    }

    /// Whether the range ends before this entry.
    pub fn ends_before(&self, found: &Found<'_>) -> bool {
        let past = self.until.is_some_and(|until| found.header.timestamp() >= until);
        past || self.is_over(found)
    }

    /// Whether the range extends at least to `at`, where the cluster time is `time`.
    pub fn reaches(&self, at: &Predecessor, time: Timestamp) -> bool {
        let goes_on = |range: &Option<Range<u64>>, value: u64| {
            range.as_ref().is_none_or(|range| value < range.end)
        };
        self.position.as_ref().is_none_or(|range| at.position.0 <= range.end)
            && goes_on(&self.sequence, at.sequence.0)
            && goes_on(&self.term, at.term.0.into())
            && self.until.is_none_or(|until| time < until)
    }

    /// Whether the whole range lies after `at`, where the cluster time is `time`.
    pub fn is_above(&self, at: &Predecessor, time: Timestamp) -> bool {
        self.is_under(at) || self.since.is_some_and(|since| time < since)
    }

    /// Whether the whole range lies after `next`, so that everything up to there can be skipped.
    pub fn is_under(&self, next: &Predecessor) -> bool {
        self.position.as_ref().is_some_and(|range| next.position.0 <= range.start)
            || self.sequence.as_ref().is_some_and(|range| next.sequence.0 < range.start)
            || self.term.as_ref().is_some_and(|range| u64::from(next.term.0) < range.start)
    }

    /// Moves the reader to the segment in which the range begins, judging by its position, sequence
    /// number and time bounds.
    pub fn start(&self, reader: &mut LogReader) {
        self.warn_if_start_is_missing(reader);
        let position = self.position.as_ref().map(|range| Position(range.start));
        let sequence = self.sequence.as_ref().map(|range| Sequence(range.start));
        let since = self.since.map(|since| Timestamp(since.0.saturating_sub(TIME_SLACK_NS)));
        let earliest = since.and_then(|since| reader.segment_before(since));
        if position.is_none() && sequence.is_none() && earliest.is_none() {
            return;
        }
        start_at(reader, |start: &Predecessor| {
            position.is_none_or(|position| start.position <= position)
                && sequence.is_none_or(|sequence| start.sequence < sequence)
                && (since.is_none() || earliest.is_some_and(|at| start.position <= at.position))
        });
    }

    /// Warns, once, if the range names a start that is earlier than the first segment.
    pub fn warn_if_start_is_missing(&self, reader: &LogReader) {
        static WARNED: Once = Once::new();
        // A segment with a damaged header is reported as a problem instead.
        let Some(Ok(first)) = reader.segments().first().map(|segment| segment.header) else {
            return;
        };
        let (sequence, position) =
            (first.before.sequence.0.saturating_add(1), first.before.position.0);
        // A range without a start has the start 0.
        let starts_before = |range: Option<&Range<u64>>, first: u64| {
            range.is_some_and(|range| (1..first).contains(&range.start))
        };
        if starts_before(self.sequence.as_ref(), sequence)
            || starts_before(self.position.as_ref(), position)
        {
            WARNED.call_once(|| {
                complain(&format_args!(
                    "the range starts before this log, which begins with entry {sequence} at \
                     position {position}; look for earlier entries in an archive or a backup"
                ));
            });
        }
    }

    /// Whether any flag sets a lower bound.
    pub(crate) fn has_start(&self) -> bool {
        let ranges = [&self.position, &self.sequence, &self.term];
        self.since.is_some() || ranges.into_iter().flatten().any(|range| range.start > 0)
    }

    /// Whether it is the whole log.
    pub fn is_everything(&self) -> bool {
        self.position.is_none()
            && self.sequence.is_none()
            && self.term.is_none()
            && self.since.is_none()
            && self.until.is_none()
    }
}

impl Selection {
    /// Entries of one kind.
    pub fn of_kind(kind: Kind) -> Self {
        Self { kind: vec![kind], ..Self::default() }
    }

    /// All entries of a stretch.
    pub fn within(stretch: Stretch) -> Self {
        Self { stretch, ..Self::default() }
    }

    /// Selects the entries of these kinds between two times. An empty `kinds` selects all kinds.
    pub fn between(since: Option<Timestamp>, until: Option<Timestamp>, kinds: &[Kind]) -> Self {
        let stretch = Stretch { since, until, ..Stretch::default() };
        Self { stretch, kind: kinds.to_vec(), ..Self::default() }
    }

    /// A copy that also selects padding.
    pub fn with_padding(&self) -> Self {
        Self { padding: true, ..self.clone() }
    }

    /// The selected range of the log.
    pub fn stretch(&self) -> &Stretch {
        &self.stretch
    }

    /// Whether an entry is wanted.
    pub fn wants(&self, found: &Found<'_>, after: Predecessor) -> bool {
        if found.header.is_run() {
            let mut any = false;
            self.each_wanted_in(found, after, |_, _| any = true);
            return any;
        }
        let kind = found.header.kind();
        let kinds = if self.kind.is_empty() {
            self.padding || kind != Some(Kind::Padding)
        } else {
            kind.is_some_and(|kind| self.kind.contains(&kind))
        };
        kinds
            && self.stretch.holds(found, after)
            && self.session.is_none_or(|session| session_of(found) == Some(session))
            && self.client_sequence.as_ref().is_none_or(|range| {
                client_sequence_of(found).is_some_and(|number| range.contains(&number))
            })
            && self.text.as_ref().is_none_or(|text| text(own_bytes(found)))
            && self.hex.as_ref().is_none_or(|hex| hex(&digits(own_bytes(found))))
    }

    /// Calls `each` with every wanted command of a packed run, and the log bytes that it takes.
    #[inline(never)]
    pub fn each_wanted_in(
        &self,
        run: &Found<'_>,
        after: Predecessor,
        mut each: impl FnMut(&Found<'_>, u64),
    ) {
        let mut unpacker = Unpacker::default();
        unpacker.load(run.position, &run.header, run.payload);
        for stored in stored_ranges(run.position, run.payload) {
            let Some((position, header, payload)) = unpacker.next_entry() else { break };
            let command = Found { position, header, payload };
            if self.wants(&command, Predecessor { position, ..after }.after(&header)) {
                each(&command, stored.end.since(stored.start));
            }
        }
    }

    /// Whether everything is wanted.
    pub fn is_everything(&self) -> bool {
        self.stretch.is_everything()
            && self.kind.is_empty()
            && self.session.is_none()
            && self.client_sequence.is_none()
            && self.text.is_none()
            && self.hex.is_none()
    }
}

fn within(range: Option<&Range<u64>>, value: u64) -> bool {
    range.is_none_or(|range| range.contains(&value))
}

/// The session that an entry belongs to.
pub fn session_of(found: &Found<'_>) -> Option<u64> {
    match found.header.kind()? {
        Kind::SessionOpen => Some(found.header.sequence().0),
        Kind::SessionClose => {
            SessionClose::read_from_prefix(found.payload).ok().map(|(close, _)| close.session.get())
        }
        Kind::Command | Kind::CommandBatch => CommandPrefix::read_from_prefix(found.payload)
            .ok()
            .map(|(prefix, _)| prefix.session.get()),
        Kind::GroupSetting => HolderRecord::read(found.payload)
            .map(|record| record.session())
            .or_else(|| strict_order_in(found.payload))
            .or_else(|| Some(Expiry::read(found.payload)?.session))
            .map(|session| session.0),
        _ => None,
    }
}

/// The number that a client gave to a command.
pub fn client_sequence_of(found: &Found<'_>) -> Option<u64> {
    let is_command = matches!(found.header.kind(), Some(Kind::Command | Kind::CommandBatch));
    let (prefix, _) = CommandPrefix::read_from_prefix(found.payload).ok().filter(|_| is_command)?;
    Some(prefix.client_sequence.get())
}

/// An entry's payload. For a command, it is only the bytes that the client sent, without the
/// session prefix.
#[inline(always)]
pub fn own_bytes<'a>(found: &Found<'a>) -> &'a [u8] {
    match found.header.kind() {
        Some(Kind::Command | Kind::CommandBatch) => {
            found.payload.get(COMMAND_PREFIX_BYTES..).unwrap_or(found.payload)
        }
        _ => found.payload,
    }
}

/// Bytes as hexadecimal digits.
pub fn digits(bytes: &[u8]) -> Vec<u8> {
    let digit = |number: u8| b"0123456789abcdef"[usize::from(number)];
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}
