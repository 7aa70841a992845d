//! The core's end of the operators' commands for session names.
//!
//! A change gets no answer, and is dropped if it cannot be appended. The operator's program looks
//! the rows up until it sees the effect, and repeats the change meanwhile.

use crossbeam_channel::{Receiver, Sender, bounded};

use quorate_base::frame::controls::Who;
use quorate_base::frame::names::NameChange;
use quorate_base::frame::output::IdentityName;
use quorate_base::link::mail;
use quorate_machine::service::Service;
use quorate_machine::session::{NameRow, NameSummary, State};

/// The most rows in one query or page.
pub const PAGE: usize = 128;
/// The most rows that one query visits.
const VISITS_MAX: usize = 2048;
const QUERIES_MAX: usize = 8;

/// Which rows a listing includes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameFilter {
    All,
    Of(IdentityName),
    /// Those whose credential was replaced or revoked.
    Retired,
}

impl NameFilter {
    fn includes(self, row: &NameRow) -> bool {
        match self {
            Self::All => true,
            Self::Of(identity) => row.owner.credential().is_some_and(|it| it.0 == identity),
            Self::Retired => row.is_retired,
        }
    }
}

#[derive(Clone, Copy, Debug)]
#[allow(clippy::large_enum_variant)] // the core must not free a box
pub enum NameQuery {
    /// Visits the places below `below`, downwards. A removal moves a row only to a lower place, so
    /// a listing may repeat a row, but misses none.
    List {
        below: usize,
        filter: NameFilter,
    },
    Nonce(u64),
    /// No row has the id 0.
    Ids([u64; PAGE]),
}

#[derive(Clone, Copy, Debug)]
pub struct FoundNames {
    pub rows: [Option<NameRow>; PAGE],
    /// Where a listing continues, or 0 at its end.
    pub below: usize,
}

impl NameQuery {
    fn run<S: Service>(&self, state: &State<S>) -> FoundNames {
        let mut found = FoundNames { rows: [None; PAGE], below: 0 };
        match *self {
            Self::Nonce(nonce) => found.rows[0] = state.name_with_nonce(nonce),
            Self::Ids(ref ids) => found.rows = ids.map(|id| state.name_with_id(id)),
            Self::List { below, filter } => {
                let mut count = 0;
                for (place, row) in state.names_below(below).take(VISITS_MAX) {
                    if count == PAGE {
                        break;
                    }
                    found.below = place;
                    if filter.includes(&row) {
                        found.rows[count] = Some(row);
                        count += 1;
                    }
                }
            }
        }
        found
    }
}

/// The control thread's ends of the channels. A query and its result carry the same ticket.
#[derive(Debug)]
pub struct NameChannels {
    pub changes: Sender<(NameChange, Who)>,
    pub queries: Sender<(u64, NameQuery)>,
    pub results: Receiver<(u64, FoundNames)>,
    pub summaries: Receiver<NameSummary>,
}

/// The core's ends of the channels.
#[derive(Debug)]
pub struct NameLink {
    changes: Receiver<(NameChange, Who)>,
    queries: Receiver<(u64, NameQuery)>,
    results: Sender<(u64, FoundNames)>,
    summaries: Sender<NameSummary>,
    reported: Option<NameSummary>,
}

impl NameLink {
    #[must_use]
    pub fn new() -> (Self, NameChannels) {
        let changes = bounded(2 * PAGE);
        let queries = bounded(QUERIES_MAX);
        let results = bounded(QUERIES_MAX);
        let summaries = bounded(1);
        let link = Self {
            changes: changes.1,
            queries: queries.1,
            results: results.0,
            summaries: summaries.0,
            reported: None,
        };
        let channels = NameChannels {
            changes: changes.0,
            queries: queries.0,
            results: results.1,
            summaries: summaries.1,
        };
        (link, channels)
    }

    pub(super) fn next_change(&self) -> Option<(NameChange, Who)> {
        mail(&self.changes)
    }

    /// Answers one query, and sends the totals if they have changed. Returns whether it has sent those.
    pub(super) fn serve<S: Service>(&mut self, state: &State<S>) -> bool {
        if !self.queries.is_empty() && !self.results.is_full() {
            self.answer(state);
        }
        let summary = state.name_summary();
        let is_sent = self.reported != Some(summary) && self.summaries.try_send(summary).is_ok();
        if is_sent {
            self.reported = Some(summary);
        }
        is_sent
    }

    /// Apart from its caller, because a page needs a large stack frame.
    #[cold]
    #[inline(never)]
    fn answer<S: Service>(&self, state: &State<S>) {
        if let Some((ticket, query)) = mail(&self.queries) {
            // There is room, so this fails only after control has ended.
            let _ = self.results.try_send((ticket, query.run(state)));
        }
    }
}
