//! When each side was in charge of a location by itself, and how much it had done meanwhile: what somebody needs to know who
//! looks into an incident. Each side keeps its own half; the edge tells its half, and the group's log has both.

use zerocopy::FromZeros;

use super::token::{Claim, Epoch, Side, Token};
use crate::frame::locations::{LedgerRecord, SpanRecord};
use crate::limits::LOCATION_SPANS_MAX;
use crate::types::{Nanos, Timestamp};

/// So often it is noted that a side still acts by itself, ns: of one that dies, the end is known no better.
const RENEW_NS: u64 = 30 * Nanos::SECOND;

type Spans = [SpanRecord; LOCATION_SPANS_MAX];

/// The ledger of a location, as one side keeps it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ledger {
    side: Side,
    record: LedgerRecord,
    /// Tasks that the record does not count yet.
    tasks: u32,
}

/// The times of one side, oldest first, each with its token.
pub fn spans(record: &LedgerRecord, side: Side) -> impl Iterator<Item = (Token, &SpanRecord)> {
    let (all, claim) = match side {
        Side::Edge => (&record.edge, Claim::Autonomous),
        Side::Master => (&record.group, Claim::Failover),
    };
    all.iter().take_while(|span| span.state != 0).map(move |span| {
        let (epoch, incarnation) = (Epoch(span.epoch.get()), span.incarnation.get());
        (Token { epoch, claim, incarnation }, span)
    })
}

impl Ledger {
    /// An edge starts, or a node begins to lead, with what is written down: what its predecessor left open is over.
    #[must_use]
    pub fn new(side: Side, record: Option<LedgerRecord>) -> Self {
        let record = record.unwrap_or_else(LedgerRecord::new_zeroed);
        let mut ledger = Self { side, record, tasks: 0 };
        interrupt(ledger.own());
        ledger
    }

    /// What is to be written down.
    #[must_use]
    pub const fn record(&self) -> &LedgerRecord {
        &self.record
    }

    /// With what this side acts by itself, if it does.
    #[must_use]
    pub fn alone(&self) -> Option<Token> {
        let last = spans(&self.record, self.side).last();
        last.filter(|(_, span)| span.state == SpanRecord::GOES_ON).map(|(token, _)| token)
    }

    /// At this time the side acts with that token, or not at all. Returns whether the record has changed.
    pub fn acts(&mut self, time: Timestamp, token: Option<Token>) -> bool {
        let token = token.filter(|token| token.claim != Claim::Granted);
        let (changes, tasks) = (token != self.alone(), self.tasks);
        match self.own().iter_mut().find(|span| span.state == SpanRecord::GOES_ON) {
            Some(open) if changes || open.until.get().abs_diff(time.0) >= RENEW_NS => {
                open.until = time.0.into();
                open.tasks = open.tasks.get().saturating_add(tasks).into();
                open.state = if changes { SpanRecord::ENDED } else { SpanRecord::GOES_ON };
            }
            None if changes => {}
            _ => return false,
        }
        self.tasks = 0;
        if let Some(token) = token.filter(|_| changes) {
            let span = SpanRecord {
                epoch: token.epoch.0.into(),
                incarnation: token.incarnation.into(),
                began: time.0.into(),
                until: time.0.into(),
                state: SpanRecord::GOES_ON,
                ..SpanRecord::new_zeroed()
            };
            push(self.own(), span);
        }
        true
    }

    /// A module was given a task that changes something.
    pub const fn count(&mut self) {
        self.tasks = self.tasks.saturating_add(1);
    }

    /// The edge tells its half. What it has lost of it stays.
    pub fn hear(&mut self, told: &LedgerRecord) {
        interrupt(&mut self.record.edge);
        let key = |span: &SpanRecord| (span.epoch, span.incarnation, span.began);
        for (_, span) in spans(told, Side::Edge) {
            match self.record.edge.iter_mut().find(|known| key(known) == key(span)) {
                Some(known) => *known = *span,
                None => push(&mut self.record.edge, *span),
            }
        }
    }

    const fn own(&mut self) -> &mut Spans {
        match self.side {
            Side::Edge => &mut self.record.edge,
            Side::Master => &mut self.record.group,
        }
    }
}

fn interrupt(spans: &mut Spans) {
    for span in spans.iter_mut().filter(|span| span.state == SpanRecord::GOES_ON) {
        span.state = SpanRecord::INTERRUPTED;
    }
}

/// Behind the others; the oldest makes room.
fn push(spans: &mut Spans, span: SpanRecord) {
    let free = spans.iter().position(|span| span.state == 0).unwrap_or_else(|| {
        spans.rotate_left(1);
        LOCATION_SPANS_MAX - 1
    });
    spans[free] = span;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acts(ledger: &mut Ledger, second: u64, epoch: u64, claim: Claim) -> bool {
        let token = Token { epoch: Epoch(epoch), claim, incarnation: 1 };
        ledger.acts(Timestamp(second * Nanos::SECOND), Some(token))
    }

    /// Of the edge: from which second until which, tasks, state.
    fn told(ledger: &Ledger) -> Vec<(u64, u64, u32, u8)> {
        let one = |(_, span): (_, &SpanRecord)| {
            let [began, until] = [span.began, span.until].map(|ns| ns.get() / Nanos::SECOND);
            (began, until, span.tasks.get(), span.state)
        };
        spans(ledger.record(), Side::Edge).map(one).collect()
    }

    #[test]
    fn only_what_a_side_does_by_itself_is_noted_and_one_that_dies_has_no_sure_end() {
        let mut edge = Ledger::new(Side::Edge, None);
        assert!(!acts(&mut edge, 1, 4, Claim::Granted));
        edge.count();
        assert!(acts(&mut edge, 2, 4, Claim::Autonomous));
        edge.count();
        assert!(!acts(&mut edge, 3, 4, Claim::Autonomous), "nothing is written for each task");
        assert!(acts(&mut edge, 5, 5, Claim::Granted));
        assert!(acts(&mut edge, 10, 5, Claim::Autonomous));
        assert!(acts(&mut edge, 40, 5, Claim::Autonomous));
        let next = Ledger::new(Side::Edge, Some(*edge.record()));
        assert_eq!(
            told(&next),
            [(2, 5, 1, SpanRecord::ENDED), (10, 40, 0, SpanRecord::INTERRUPTED)]
        );
    }

    #[test]
    fn the_group_keeps_the_newest_that_it_was_told_each_once() {
        let (mut edge, mut group) =
            (Ledger::new(Side::Edge, None), Ledger::new(Side::Master, None));
        for epoch in 1..=25 {
            acts(&mut edge, epoch, epoch, Claim::Autonomous);
            if epoch % 4 == 1 {
                group.hear(edge.record());
                group.hear(edge.record());
                assert_eq!(told(&group), told(&edge));
            }
        }
        group.hear(Ledger::new(Side::Edge, None).record());
        let kept = told(&group);
        assert_eq!((kept[0].0, kept[9]), (16, (25, 25, 0, SpanRecord::INTERRUPTED)));
    }
}
