//! The log of one run with the reference instance's results, and the check that they are reproducible.

use super::Setup;
use super::report::{Cause, Failure, Finding, guarded};
use crate::limits::REPLY_BYTES_MAX;
use crate::service::MessageKind;
use crate::session::StateLimits;
use crate::sim::workload::guest::Frame;
use crate::testing::instance::Instance;
use crate::testing::step::{Entry, Rejected, list};
use crate::types::{Sequence, SessionId};

/// An entry, and possibly a query to ask after it, with the caller's session.
pub(super) struct Input {
    pub(super) frame: Frame,
    pub(super) query: Option<(SessionId, Vec<u8>)>,
}

/// Everything that can be observed of an instance after one [`Input`].
pub(super) struct Results {
    pub(super) entry: Entry,
    service_hash: u64,
    /// Also covers replies, timers, events and streams.
    pub(super) state_hash: u64,
    answer: Option<Result<Vec<u8>, Rejected>>,
}

impl Results {
    /// Gives `input` to an instance. The error describes a panic, or why a node would stop.
    pub(super) fn of(
        instance: &mut Instance,
        input: &Input,
        buffer: &mut [u8],
    ) -> Result<Self, String> {
        let mut results = guarded("the service", || Self {
            entry: instance.apply(&input.frame.0, &input.frame.1),
            service_hash: instance.service().state_hash(),
            state_hash: instance.state.state_hash(),
            answer: None,
        })?;
        if let Some(why) = instance.state.stopped() {
            return Err(why.to_string());
        }
        if let Some((session, query)) = &input.query {
            let answer = guarded("", || instance.query(*session, query, buffer));
            results.answer = Some(answer.map_err(|panic| {
                let (form, query) = (instance.service().text_form(), core::slice::from_ref(query));
                format!("the query {}{panic}", list(form, MessageKind::Query, query))
            })?);
        }
        Ok(results)
    }

    /// Names the first difference.
    pub(super) fn compare(&self, other: &Self) -> Result<(), String> {
        let parts = [
            (self.service_hash == other.service_hash, "the state hash differs"),
            (self.entry.action == other.entry.action, "the result differs"),
            (self.entry.messages == other.entry.messages, "the published messages differ"),
            (self.entry.emitted == other.entry.emitted, "the service events differ"),
            (self.state_hash == other.state_hash, "the timers differ"),
            (self.answer == other.answer, "the answer to a query differs"),
        ];
        parts.iter().find(|(same, _)| !same).map_or(Ok(()), |(_, text)| Err((*text).to_owned()))
    }
}

pub(super) struct History {
    pub(super) seed: u64,
    pub(super) limits: StateLimits,
    /// From entry 1 on.
    pub(super) records: Vec<(Input, Results)>,
    /// The entry after those, if the reference instance panicked on it.
    pub(super) unfinished: Option<Entry>,
}

impl History {
    /// The last entry that the reference instance has seen.
    pub(super) fn last(&self) -> Sequence {
        Sequence(self.records.len() as u64 + u64::from(self.unfinished.is_some()))
    }

    /// Replays the log `times` in new instances, and fails at the earliest entry where one differs.
    pub(super) fn check_determinism(&self, setup: &Setup, times: usize) -> Result<(), Failure> {
        let (mut agreed, mut result) = (&self.records[..], Ok(()));
        let mut buffer = vec![0; REPLY_BYTES_MAX];
        for _ in 0..times {
            let mut instance = Instance::new((setup.build)(), self.limits);
            for (index, (input, expected)) in agreed.iter().enumerate() {
                let results = Results::of(&mut instance, input, &mut buffer);
                if let Err(what) = results.and_then(|results| results.compare(expected)) {
                    let detail = format!("when another instance applies the same log, {what}");
                    result = Err(self.failure(
                        setup,
                        expected.entry.sequence,
                        (Cause::Nondeterminism, detail),
                    ));
                    agreed = &agreed[..index];
                    break;
                }
            }
        }
        result
    }

    pub(super) fn failure(
        &self,
        setup: &Setup,
        entry: Sequence,
        (cause, detail): Finding,
    ) -> Failure {
        let service = (setup.build)().inner;
        let entries =
            self.records.iter().map(|(_, results)| &results.entry).chain(&self.unfinished);
        // The results of the failing entry may be missing, or differ from run to run.
        let has_results = !matches!(cause, Cause::Nondeterminism | Cause::Panic);
        let line = |it: &Entry| {
            if it.sequence < entry || has_results {
                it.text(service.text_form())
            } else {
                format!("entry {entry}: {}", it.call_text(service.text_form()))
            }
        };
        let history = entries.take(entry.0 as usize).map(line).collect();
        Failure { seed: self.seed, entry, cause, detail, history }
    }
}
