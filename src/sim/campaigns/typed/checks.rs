//! Compares every instance of the typed service with the model.
//!
//! # Invariants
//!
//! * `typed_state`: after each entry, an instance has the model's results, replies and contents, also
//!   if it has read a snapshot. Different contents have different state hashes.
//! * `typed_effects`: a node has the model's timers, events and number of messages. A command or a
//!   timer that fails therefore leaves none of them.

use std::collections::BTreeMap;

use super::contents::{COLLECTIONS, Contents};
use super::model::{Expected, Model};
use super::store::FEED;
use super::witness::Report;
use super::{Checked, require};
use crate::workload::service::SimService;
use crate::world::coverage::Coverage;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::types::Sequence;
use quorate_machine::service::{Rejection, Reply};
use quorate_machine::session::State;
use quorate_machine::typed::{MACHINE_ERROR, Message, UNKNOWN_MESSAGE};

#[derive(Default)]
pub(super) struct Audit {
    pub(super) model: Model,
    /// By entry, from 1 on.
    expected: Vec<Expected>,
    /// A replay for a snapshot may be ahead of every core, and so of the model.
    early: Vec<Report>,
    by_hash: BTreeMap<u64, Contents>,
}

impl Audit {
    pub(super) fn follow(&mut self, header: &FrameHeader, payload: &[u8], coverage: &mut Coverage) {
        let expected = self.model.apply(header, payload);
        let state = match (header.kind(), &expected.calls[..]) {
            (Some(Kind::GroupSetting), [_]) => Some("typed-upgraded"),
            (Some(Kind::Timer), [(Ok(()), _)]) => Some("typed-timer-fired"),
            (Some(Kind::Timer), [(Err(_), _)]) => Some("typed-timer-failed"),
            (Some(Kind::Timer), []) => Some("typed-timer-outdated"),
            (_, [_, .., (Err(_), _)]) => Some("typed-batch-rolled-back"),
            (_, [(Err(MACHINE_ERROR), _)]) => Some("typed-error"),
            (_, [(Err(UNKNOWN_MESSAGE), _)]) => Some("typed-command-too-new"),
            (_, [(Err(Rejection::EVENT_TOO_LONG), _)]) => Some("typed-limit-met"),
            _ => None,
        };
        if let Some(state) = state {
            coverage.hit(state, 1);
        }
        self.expected.push(expected);
    }

    fn expected(&self, entry: Sequence) -> Option<&Expected> {
        self.expected.get(entry.0 as usize - 1)
    }

    pub(super) fn reports(
        &mut self,
        reports: impl Iterator<Item = Report>,
        coverage: &mut Coverage,
    ) -> Checked {
        for report in core::mem::take(&mut self.early).into_iter().chain(reports) {
            let entry = report.entry;
            let Some(expected) = self.expected(entry) else {
                self.early.push(report);
                continue;
            };
            coverage.hit("typed-restored", report.follows_restore.into());
            require(report.calls == expected.calls, "typed_state", || {
                format!("entry {entry} returns {:?}, and not {:?}", report.calls, expected.calls)
            })?;
            compare(entry, &report.contents, &expected.contents)?;
            if let Some(copy) = report.copy {
                let is_equal = copy.as_ref().ok() == Some(&(report.contents, report.state_hash));
                require(is_equal, "typed_state", || {
                    format!("a snapshot after entry {entry} restores another state: {copy:?}")
                })?;
            }
            let first = self.by_hash.entry(report.state_hash).or_insert(report.contents);
            require(*first == report.contents, "typed_state", || {
                format!("the state hash after entry {entry} is that of other contents")
            })?;
        }
        Ok(())
    }

    /// Checks a node between its steps. It may have restarted, and applied nothing since.
    pub(super) fn node(&self, node: usize, state: &State<SimService>) -> Checked {
        let entry = state.sequence();
        let expected = self.expected(entry).expect("the model has read what a core has applied");
        let mut buffer = [0; 2 * size_of::<Contents>()];
        let mut answer = Reply::new(&mut buffer);
        let contents = state.query(&[], &mut answer).ok();
        let contents = contents.and_then(|()| Contents::decode(answer.written()));
        compare(entry, &contents.unwrap_or_default(), &expected.contents)?;

        let effects = state.effects();
        let timers = effects.timers.unordered().iter().map(|timer| (timer.id, timer.due.0));
        let timers: BTreeMap<_, _> = timers.collect();
        let found = (&timers, effects.outbox.last(), state.output().last(FEED.name()));
        let wanted = (&expected.timers, expected.events, expected.messages);
        require(found == wanted, "typed_effects", || {
            format!(
                "after entry {entry}, node {node} has the timers, events and messages {found:?}, \
                 and not {wanted:?}"
            )
        })?;
        (effects.outbox.cursor() + 1..=expected.events).try_for_each(|number| {
            let is_right = effects.outbox.event(number) == Some(&self.model.event(number));
            require(is_right, "typed_effects", || format!("node {node} has another event {number}"))
        })
    }
}

fn compare(entry: Sequence, found: &Contents, wanted: &Contents) -> Checked {
    COLLECTIONS.iter().zip(found.iter().zip(wanted)).try_for_each(|(name, (found, wanted))| {
        require(found == wanted, "typed_state", || {
            format!("after entry {entry}, `{name}` differs from the model")
        })
    })
}
