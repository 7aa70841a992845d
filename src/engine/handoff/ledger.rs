//! Records when each side acted alone on a location and how many tasks it ran, for investigating
//! incidents. Each side keeps its own half. The edge reports its half, so the cluster's log has both.

use zerocopy::FromZeros;

use super::token::{Claim, Epoch, Side, Token};
use quorate_base::frame::locations::{LedgerRecord, SpanRecord};
use quorate_base::limits::LOCATION_SPANS_MAX;
use quorate_base::types::{Nanos, Timestamp};

/// How often an open span is extended. If the side dies, its end is known only to this precision.
const RENEW_NS: u64 = 30 * Nanos::SECOND;

type Spans = [SpanRecord; LOCATION_SPANS_MAX];

/// The ledger of a location, as one side keeps it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ledger {
    side: Side,
    record: LedgerRecord,
    /// Tasks that are not yet counted in `record`.
    tasks: u32,
}

/// The spans in which `side` acted alone, oldest first, each with its token.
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
    /// Loads the persisted record when an edge starts or a node becomes leader. A span that the
    /// predecessor left open is marked as interrupted.
    #[must_use]
    pub fn new(side: Side, record: Option<LedgerRecord>) -> Self {
        let record = record.unwrap_or_else(LedgerRecord::new_zeroed);
        let mut ledger = Self { side, record, tasks: 0 };
        interrupt(ledger.own());
        ledger
    }

    /// The record to persist.
    #[must_use]
    pub const fn record(&self) -> &LedgerRecord {
        &self.record
    }

    /// The token with which this side is acting alone, if it is.
    #[must_use]
    pub fn alone(&self) -> Option<Token> {
        let last = spans(&self.record, self.side).last();
        last.filter(|(_, span)| span.state == SpanRecord::GOES_ON).map(|(token, _)| token)
    }

    /// Records that the side acts with `token` at `time`, or not at all. Returns whether the record changed.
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

    /// Counts a task that may have changed a module's state.
    pub const fn count(&mut self) {
        self.tasks = self.tasks.saturating_add(1);
    }

    /// Merges the half that the edge reported. Spans that the edge has lost are kept.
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

/// Appends a span, and drops the oldest if the array is full.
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

    /// The edge's spans: start and end in seconds, tasks and state.
    fn span_summary(ledger: &Ledger) -> Vec<(u64, u64, u32, u8)> {
        let one = |(_, span): (_, &SpanRecord)| {
            let [began, until] = [span.began, span.until].map(|ns| ns.get() / Nanos::SECOND);
            (began, until, span.tasks.get(), span.state)
        };
        spans(ledger.record(), Side::Edge).map(one).collect()
    }

    #[test]
    fn only_acting_alone_is_recorded_and_a_restart_interrupts_the_span() {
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
            span_summary(&next),
            [(2, 5, 1, SpanRecord::ENDED), (10, 40, 0, SpanRecord::INTERRUPTED)]
        );
    }

    #[test]
    fn cluster_keeps_the_newest_reported_spans_without_duplicates() {
        let (mut edge, mut group) =
            (Ledger::new(Side::Edge, None), Ledger::new(Side::Master, None));
        for epoch in 1..=25 {
            acts(&mut edge, epoch, epoch, Claim::Autonomous);
            if epoch % 4 == 1 {
                group.hear(edge.record());
                group.hear(edge.record());
                assert_eq!(span_summary(&group), span_summary(&edge));
            }
        }
        group.hear(Ledger::new(Side::Edge, None).record());
        let kept = span_summary(&group);
        assert_eq!((kept[0].0, kept[9]), (16, (25, 25, 0, SpanRecord::INTERRUPTED)));
    }
}
