//! The log of one run with the reference instance's results, and the check that they are reproducible.

#[cfg(feature = "io")]
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::difference::{image_of, state_difference};
use super::report::{Cause, Failure, Finding, guarded};
use super::{CLOCK_TICK, Setup};
use crate::limits::REPLY_BYTES_MAX;
use crate::service::{MessageKind, TextForm};
use crate::session::StateLimits;
use crate::sim::workload::guest::Frame;
use crate::types::{Sequence, SessionId};
use quorate_machine::testing::instance::Instance;
use quorate_machine::testing::step::{Entry, Rejected, list};

/// What it means if each part of [`Results`] differs, in the order in which they are compared.
const DIFFERENCES: [&str; 6] = [
    "the state hash differs",
    "the result differs",
    "the published messages differ",
    "the service events differ",
    "the timers differ",
    "the answer to a query differs",
];
/// How many further instances are tried, to show the values in which two of them differ.
const CONTRASTS: usize = 8;

/// A hash of each part of [`Results`].
#[cfg(feature = "io")]
pub(super) type Digest = [u64; DIFFERENCES.len()];

/// An entry, and possibly a query to ask after it, with the caller's session.
pub(super) struct Input {
    pub(super) frame: Frame,
    pub(super) query: Option<(SessionId, Vec<u8>)>,
}

/// Everything that can be observed of an instance after one [`Input`].
pub(super) struct Results {
    pub(super) entry: Entry,
    pub(super) service_hash: u64,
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
        first_difference([
            self.service_hash == other.service_hash,
            self.entry.action == other.entry.action,
            self.entry.messages == other.entry.messages,
            self.entry.emitted == other.entry.emitted,
            self.state_hash == other.state_hash,
            self.answer == other.answer,
        ])
    }

    #[cfg(feature = "io")]
    pub(super) fn digest(&self) -> Digest {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let messages = self.entry.messages.iter();
        let messages: Vec<_> =
            messages.map(|it| (it.stream.as_str(), it.number, &it.bytes)).collect();
        [
            self.service_hash,
            hasher.hash_one(&self.entry.action),
            hasher.hash_one(messages),
            hasher.hash_one(&self.entry.emitted),
            self.state_hash,
            hasher.hash_one(&self.answer),
        ]
    }

    /// Like [`Results::compare`], with the results of another process.
    #[cfg(feature = "io")]
    pub(super) fn compare_digest(&self, other: &Digest) -> Result<(), String> {
        let digest = self.digest();
        first_difference(core::array::from_fn(|part| digest[part] == other[part]))
    }

    /// Describes the reply, the messages, the events and the answer.
    pub(super) fn text(&self, form: Option<&dyn TextForm>) -> String {
        let answer = self.answer.as_ref().map(|answer| match answer {
            Ok(bytes) => {
                format!("answer {}", list(form, MessageKind::Answer, core::slice::from_ref(bytes)))
            }
            Err(rejected) => format!("the query is {rejected}"),
        });
        let mut parts = self.entry.result_texts(form);
        parts.extend(answer);
        parts.join(", ")
    }

    /// Sets the [text](Results::text) of other results against this one's, if they differ.
    pub(super) fn contrast(&self, other: &str, form: Option<&dyn TextForm>) -> Option<String> {
        let own = self.text(form);
        (own != other).then(|| format!("the results are [{other}] instead of [{own}]"))
    }
}

fn first_difference(same: [bool; DIFFERENCES.len()]) -> Result<(), String> {
    same.iter().position(|same| !same).map_or(Ok(()), |part| Err(DIFFERENCES[part].to_owned()))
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
        let (mut agreed, mut found) = (&self.records[..], None);
        let mut buffer = vec![0; REPLY_BYTES_MAX];
        for _ in 0..times {
            let mut instance = Instance::new((setup.build)(), self.limits);
            for (index, (input, expected)) in agreed.iter().enumerate() {
                let results = Results::of(&mut instance, input, &mut buffer);
                if let Err(what) = results.and_then(|results| results.compare(expected)) {
                    found = Some((index, what, instance));
                    agreed = &agreed[..index];
                    break;
                }
            }
        }
        let Some((index, what, instance)) = found else { return Ok(()) };
        let mut parts = vec![format!("when another instance applies the same log, {what}")];
        parts.extend(self.unstable_value(setup, index, &instance));
        let entry = self.records[index].1.entry.sequence;
        Err(self.failure(setup, entry, (Cause::Nondeterminism, parts.join("; "))))
    }

    /// The state of the reference instance is gone. So this looks for another instance whose state
    /// differs from that of `odd` after the record `index`.
    fn unstable_value(&self, setup: &Setup, index: usize, odd: &Instance) -> Option<String> {
        let odd = odd.service();
        odd.text_form()?.schema()?;
        if guarded("", || odd.state_hash()).ok()? == self.records[index].1.service_hash {
            return None;
        }
        let image = image_of(odd);
        (1..=CONTRASTS).find_map(|attempt| {
            if attempt == CONTRASTS {
                std::thread::sleep(CLOCK_TICK);
            }
            state_difference(self.instance_after(setup, index)?.service(), &image)
        })
    }

    /// A new instance that has applied the records up to and including `index`.
    pub(super) fn instance_after(&self, setup: &Setup, index: usize) -> Option<Instance> {
        let mut instance = Instance::new((setup.build)(), self.limits);
        let mut buffer = vec![0; REPLY_BYTES_MAX];
        for (input, _) in &self.records[..=index] {
            Results::of(&mut instance, input, &mut buffer).ok()?;
        }
        Some(instance)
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
