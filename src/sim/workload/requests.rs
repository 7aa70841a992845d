//! The requests that clients send to the ledger, and what their answers mean.

use super::client::ClientResult;
use super::ledger::{Ledger, REFUSED};
use super::library::Library;
use super::load::BATCH_COMMANDS_MAX;
use crate::check::command_hash;
use crate::features::Feature;
use crate::world::plan::Plan;
use quorate_base::frame::Kind;
use quorate_base::frame::payload::batch_items;
use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, Nanos, Timestamp};
use quorate_client::{Outcome, Refusal};
use quorate_machine::service::Rejection;

/// The bytes of a command's number, and of the place in its reply.
const WORD_BYTES: usize = size_of::<u64>();
/// The length before each item of a batch or of its reply.
const LENGTH_BYTES: usize = size_of::<u32>();

/// One command, or a batch of commands with consecutive numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Commands {
    pub(super) first: u64,
    pub(super) count: u64,
    is_batch: bool,
    /// The length of each, in bytes.
    pub(super) length: usize,
}

impl Commands {
    pub(super) fn draw(first: u64, plan: &Plan, random: &mut Prng) -> Self {
        let padding = random.below(plan.command_bytes_max as u64) as usize;
        let is_batch = plan.uses(Feature::Batches) && random.below(4) == 0;
        let count = if is_batch { 1 + random.below(BATCH_COMMANDS_MAX) } else { 1 };
        Self { first, count, is_batch, length: WORD_BYTES + padding / count as usize }
    }

    fn numbers(self) -> impl Iterator<Item = u64> {
        self.first..self.first + self.count
    }

    fn command(self, number: u64) -> Vec<u8> {
        let mut command = vec![number as u8; self.length];
        command[..WORD_BYTES].copy_from_slice(&number.to_le_bytes());
        command
    }

    /// The hash that the log entry must have.
    pub(super) fn hash(self) -> u64 {
        if !self.is_batch {
            return command_hash(Kind::Command, &self.command(self.first));
        }
        let length = (self.length as u32).to_le_bytes();
        let items = self.numbers().flat_map(|number| [length.to_vec(), self.command(number)]);
        command_hash(Kind::CommandBatch, &items.collect::<Vec<_>>().concat())
    }

    pub(super) fn send(
        self,
        library: &mut Library,
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        if !self.is_batch {
            return library.send_before(&self.command(self.first), deadline);
        }
        let commands: Vec<_> = self.numbers().map(|number| self.command(number)).collect();
        library.send_batch(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>(), deadline)
    }

    /// The result of each command, or one result for all.
    pub(super) fn results(self, plan: &Plan, outcome: Outcome, reply: &[u8]) -> Vec<ClientResult> {
        let each = |result: &dyn Fn(u64) -> ClientResult| self.numbers().map(result).collect();
        let wrong = || vec![ClientResult::Wrong(outcome)];
        let why = match outcome {
            Outcome::Applied => return self.places(plan, reply).unwrap_or_else(wrong),
            Outcome::Rejected { code } => Rejection(code),
            Outcome::Forgotten | Outcome::Unknown => return vec![ClientResult::Unknown],
            Outcome::TooLong => return wrong(),
        };
        let refused = |number| ClientResult::Refused { number };
        match why {
            REFUSED if self.numbers().any(Ledger::refuses) => each(&refused),
            Rejection::REPLY_TOO_LONG if self.has_too_long_reply(plan) => each(&refused),
            Rejection::AFTER_REJECTION => each(&refused),
            Rejection::EXPIRED => each(&|number| ClientResult::Expired { number }),
            Rejection::REPLY_SPACE | Rejection::EVENTS_FULL | Rejection::TIMERS_FULL => {
                each(&|number| ClientResult::NoRoom { number, why })
            }
            _ => wrong(),
        }
    }

    fn has_too_long_reply(self, plan: &Plan) -> bool {
        let padding = |number| Ledger::padding(number, plan.load.padding_bytes);
        let lengths = self.numbers().map(|number| LENGTH_BYTES + WORD_BYTES + padding(number));
        self.is_batch && lengths.sum::<usize>() > plan.load.reply_bytes_max()
    }

    /// Returns `None` unless every byte of the reply is right.
    fn places(self, plan: &Plan, reply: &[u8]) -> Option<Vec<ClientResult>> {
        let replies = if self.is_batch {
            batch_items(reply).collect::<Result<_, _>>().ok()?
        } else {
            vec![reply]
        };
        let placed = |(number, reply): (u64, &[u8])| {
            let (place, padding) = reply.split_first_chunk()?;
            let is_right = padding.len() == Ledger::padding(number, plan.load.padding_bytes)
                && padding.iter().all(|byte| *byte == number as u8);
            is_right.then(|| ClientResult::Placed { number, place: u64::from_le_bytes(*place) })
        };
        let is_whole = replies.len() as u64 == self.count;
        self.numbers().zip(replies).map(placed).collect::<Option<_>>().filter(|_| is_whole)
    }
}

/// A query. It tells the service how to behave.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Question {
    pub(crate) cost_ns: u64,
    /// The bytes between the two words of its answer.
    pub(crate) padding: usize,
    pub(crate) panics: bool,
}

impl Question {
    /// In a run with slow queries, one in `slow_every` is slow.
    pub(super) fn draw(plan: &Plan, now: Nanos, slow_every: u64, random: &mut Prng) -> Self {
        let mut question = Self::default();
        if plan.load.padding_bytes > 0 && random.below(4) == 0 {
            question.padding = random.below(plan.load.padding_bytes as u64) as usize;
        }
        let may_be_slow = plan.uses(Feature::SlowQueries) && now.0 < plan.chaos_ns;
        if may_be_slow && random.below(slow_every) == 0 {
            question.panics = random.below(8) == 0;
            let stalls = plan.uses(Feature::StallingCommands) && random.below(4) == 0;
            let percent = if stalls { 150 } else { 5 };
            question.cost_ns = plan.leader_timeout_ns / 100 * percent;
        }
        question
    }

    /// Only a session's query may have so large an answer.
    pub(super) fn sometimes_large(self, plan: &Plan, now: Nanos, random: &mut Prng) -> Self {
        let bytes = plan.load.large_answer_bytes;
        let is_large = bytes > 0 && now.0 < plan.chaos_ns && random.below(8) == 0;
        if is_large { Self { padding: bytes, ..self } } else { self }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        if self == Self::default() {
            return Vec::new();
        }
        [self.cost_ns, self.padding as u64, self.panics.into()].map(u64::to_le_bytes).concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Self {
        let &[cost_ns, padding, panics] = bytes.as_chunks().0 else { return Self::default() };
        Self {
            cost_ns: u64::from_le_bytes(cost_ns),
            padding: u64::from_le_bytes(padding) as usize,
            panics: u64::from_le_bytes(panics) == 1,
        }
    }

    /// Whether the engine may reject it with this code.
    pub(crate) const fn explains(self, code: u16) -> bool {
        (self.panics && code == Rejection::QUERY_PANICKED.0)
            || (self.cost_ns > 0 && code == Rejection::QUERY_TOO_SLOW.0)
    }

    /// The number of applied commands and the last of them, if every byte of the answer is right.
    pub(super) fn parse_answer(self, answer: &[u8]) -> Option<(u64, u64)> {
        let (count, rest) = answer.split_first_chunk::<WORD_BYTES>()?;
        let (padding, last) = rest.split_last_chunk()?;
        let is_right = padding.len() == self.padding && padding.iter().all(|it| *it == count[0]);
        (is_right && !self.panics).then(|| (u64::from_le_bytes(*count), u64::from_le_bytes(*last)))
    }

    pub(super) fn result(self, outcome: Outcome, answer: &[u8]) -> ClientResult {
        match (outcome, self.parse_answer(answer)) {
            (Outcome::Applied, Some((count, _))) => ClientResult::Counted { count },
            (Outcome::Rejected { code }, _) if self.explains(code) => ClientResult::Unknown,
            (Outcome::Forgotten | Outcome::Unknown, _) => ClientResult::Unknown,
            _ => ClientResult::Wrong(outcome),
        }
    }
}
