//! The stored facts that decide which of two histories continues: a log's client commands, and the
//! commands that its operators have given up. They are replicated state, so they outlast retention.
//!
//! # Invariants
//!
//! * Two logs that have a command with the same term and number have the same commands up to it.
//! * What is forgotten counts as not held and not given up, which can only make a side wait.

mod plan;
#[cfg(test)]
mod tests;

use zerocopy::FromBytes;

pub use self::plan::{Plan, Scope, Seen};
use super::Kind;
use super::levels::Capability;
use super::lineage::Stamp;
use super::output::{LevelRecord, SETTING_FEATURE_LEVEL};
use super::payload::{GroupSetting, TermStart, batch_items};
use crate::generations::is_automatic;
use crate::limits::COMMAND_PREFIX_BYTES;
use crate::types::{Generation, NodeId, Sequence, Term, Timestamp, split_mix};

/// How many earlier terms with commands are remembered.
const TERMS_KEPT: usize = 64;
/// How many generations that plans have named are remembered.
const NAMED_KEPT: usize = 32;
/// How many branch points a summary has. No more fit into a control datagram.
const FORKS_KEPT: usize = 4;
const FOREVER: Timestamp = Timestamp(u64::MAX);

/// Identifies a log's commands up to one of them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct CommandId {
    /// A hash of the entry that began its term.
    pub term: u64,
    /// Commands count from 1, and 0 stands for none.
    pub number: u64,
}

/// A log's last client command. Without one, it has the log's first generation and the time 0.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct LastCommand {
    pub id: CommandId,
    pub time: Timestamp,
    /// See [`Summary::branch`].
    pub branch: Generation,
    pub branch_began: Timestamp,
}

/// What a history says about itself.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Summary {
    /// The generation of the last entry.
    pub generation: Generation,
    /// The newest generation that no designated primary has opened by itself.
    pub branch: Generation,
    /// The generation in which the facts began.
    pub root: Generation,
    /// The time of the newest plan, or 0.
    pub planned: Timestamp,
    pub last: LastCommand,
    /// The last command before each of the latest branches began, newest first.
    pub inherited: [CommandId; FORKS_KEPT],
}

impl Summary {
    pub const WORDS: usize = 9 + 2 * FORKS_KEPT;

    /// Stays the same while [`Findings`] about this history stay true, also under load.
    #[must_use]
    pub fn key(&self) -> u64 {
        hash(&[self.generation.to_u64(), self.last.id.term])
    }

    #[must_use]
    pub fn to_words(&self) -> [u64; Self::WORDS] {
        let head = [
            self.generation.to_u64(),
            self.branch.to_u64(),
            self.root.to_u64(),
            self.planned.0,
            self.last.id.term,
            self.last.id.number,
            self.last.time.0,
            self.last.branch.to_u64(),
            self.last.branch_began.0,
        ];
        let forks = self.inherited.iter().flat_map(|it| [it.term, it.number]);
        let mut words = head.into_iter().chain(forks);
        core::array::from_fn(|_| words.next().unwrap_or_default())
    }

    /// Takes the words of [`Summary::to_words`] from `next`.
    pub fn from_words(mut next: impl FnMut() -> u64) -> Self {
        Self {
            generation: Generation::from_u64(next()),
            branch: Generation::from_u64(next()),
            root: Generation::from_u64(next()),
            planned: Timestamp(next()),
            last: LastCommand {
                id: CommandId { term: next(), number: next() },
                time: Timestamp(next()),
                branch: Generation::from_u64(next()),
                branch_began: Timestamp(next()),
            },
            inherited: core::array::from_fn(|_| CommandId { term: next(), number: next() }),
        }
    }
}

/// What one history's facts say about another history. These are bounds, so that the other can
/// apply them to a command that it has taken since.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Findings {
    /// This many of the other's first commands are known to be in this history too.
    pub shared: u64,
    /// A plan has given up the other's last command, if that is not later than this.
    pub given_up_until: Option<Timestamp>,
    /// A plan has named the other's current generation.
    pub is_named: bool,
}

impl Findings {
    /// Whether a take-over or an overwrite has given up the other's commands, whenever they were taken.
    #[must_use]
    pub fn is_given_up_at_any_time(&self) -> bool {
        self.given_up_until == Some(FOREVER)
    }
}

/// The core's answer when control shows it another history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Compared {
    /// The log ends in this generation, and is empty or below [`Capability::HistoryFacts`].
    NoFacts(Generation),
    Facts(Summary, Findings),
}

/// See the [module](self). Both lists are newest first.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct HistoryFacts {
    summary: Summary,
    /// The current term's hash, or 0 while the log is below [`Capability::HistoryFacts`].
    term: u64,
    branch_began: Timestamp,
    /// The last entry that is accounted for.
    through: Sequence,
    /// The time of the newest overwrite, or 0.
    overwrote: Timestamp,
    /// The last command of each earlier term.
    terms: [CommandId; TERMS_KEPT],
    /// The generations whose commands are given up, each until a time.
    named: [(Generation, Timestamp); NAMED_KEPT],
}

impl Default for HistoryFacts {
    fn default() -> Self {
        Self::from_words(|| 0)
    }
}

impl HistoryFacts {
    pub const WORDS: usize = Summary::WORDS + 4 + 2 * (TERMS_KEPT + NAMED_KEPT);

    /// The facts of a log that reaches their feature level with `entry`.
    #[must_use]
    pub fn begin(generation: Generation, term: Term, entry: Stamp) -> Self {
        let mut facts = Self::default();
        facts.start_term(generation, term, entry, false);
        facts.summary.root = generation;
        facts.summary.last.branch = generation;
        facts.summary.last.branch_began = entry.time;
        // Older snapshots do not say whether the log had commands, so an upgrade counts as one.
        if entry.sequence > Sequence(1) {
            facts.add_commands(1, entry.time);
        }
        facts
    }

    /// `None` below [`Capability::HistoryFacts`].
    #[must_use]
    pub fn summary(&self) -> Option<Summary> {
        (self.term != 0).then_some(self.summary)
    }

    #[must_use]
    pub fn about(&self, other: &Summary) -> Findings {
        let shared = |theirs: CommandId| {
            let mut own = self.terms.iter().chain([&self.summary.last.id]);
            own.find(|it| it.term == theirs.term).map_or(0, |it| it.number.min(theirs.number))
        };
        let until = |generation: Generation| {
            let named = self.named.iter().find(|(it, _)| *it == generation && it.counter > 0);
            named.map(|(_, until)| *until)
        };
        // A poll shows only a log's current generation, which then stands for its last command's.
        let current = until(other.generation).max(until(other.branch));
        let overwritten = (other.last.branch_began < self.overwrote).then_some(FOREVER);
        Findings {
            shared: other.inherited.into_iter().map(shared).fold(shared(other.last.id), u64::max),
            given_up_until: until(other.last.branch).max(current).max(overwritten),
            is_named: current.is_some(),
        }
    }

    /// A term begins with `entry`. `is_automatic` says that a designated primary has continued alone.
    pub fn start_term(
        &mut self,
        generation: Generation,
        term: Term,
        entry: Stamp,
        is_automatic: bool,
    ) {
        self.term = hash(&[generation.to_u64(), term.0.into(), entry.sequence.0, entry.time.0]) | 1;
        if generation != self.summary.generation && !is_automatic {
            self.summary.branch = generation;
            // Repeated attempts at one recovery must not displace the earlier points.
            if self.summary.inherited[0] != self.summary.last.id {
                self.summary.inherited.rotate_right(1);
                self.summary.inherited[0] = self.summary.last.id;
            }
            self.branch_began = entry.time;
        }
        self.summary.generation = generation;
    }

    /// Adds `count` commands, the last of which has this time.
    pub fn add_commands(&mut self, count: u64, time: Timestamp) {
        let before = self.summary.last.id;
        if before.term != self.term {
            self.terms.rotate_right(1);
            self.terms[0] = before;
        }
        self.summary.last = LastCommand {
            id: CommandId { term: self.term, number: before.number.saturating_add(count) },
            time,
            branch: self.summary.branch,
            branch_began: self.branch_began,
        };
    }

    /// Adds a plan whose entry has this time.
    pub fn add_plan(&mut self, plan: &Plan, written: Timestamp) {
        // Whatever the clock says, a plan is later than everything that it has seen.
        let seen = plan.seen.latest().max(self.summary.planned);
        let time = written.max(Timestamp(seen.0.saturating_add(1)));
        self.summary.planned = time;
        if plan.scope == Scope::Overwrite {
            self.overwrote = time;
        }
        let until = if plan.scope == Scope::Recovery { time } else { FOREVER };
        for generation in plan.seen.generations() {
            let known = self.named.iter().position(|(it, _)| *it == generation);
            let until = known.map_or(until, |place| self.named[place].1.max(until));
            self.named[..=known.unwrap_or(NAMED_KEPT - 1)].rotate_right(1);
            self.named[0] = (generation, until);
        }
    }

    /// Counts the entries up to `last` that [`HistoryFacts::apply`] has not seen. They are commands,
    /// which thus cost nothing when they are applied.
    #[inline]
    pub fn advance(&mut self, last: Stamp) {
        if last.sequence > self.through && self.term != 0 {
            self.add_commands(last.sequence.0 - self.through.0, last.time);
        }
        self.through = last.sequence;
    }

    /// Applies a frame of any kind but [`Kind::Command`]. `before` is the cluster time before it.
    #[inline]
    pub fn apply(
        &mut self,
        kind: Kind,
        term: Term,
        entry: Stamp,
        before: Timestamp,
        payload: &[u8],
    ) {
        if kind == Kind::Padding {
            return;
        }
        self.advance(Stamp {
            sequence: Sequence(entry.sequence.0.saturating_sub(1)),
            time: before,
        });
        if matches!(kind, Kind::TermStart | Kind::Membership | Kind::GroupSetting) {
            self.apply_record(kind, term, entry, payload);
        }
        if kind == Kind::CommandBatch {
            self.add_batch(payload, entry.time);
        }
        self.through = entry.sequence;
    }

    fn add_batch(&mut self, payload: &[u8], time: Timestamp) {
        let count = batch_items(payload.get(COMMAND_PREFIX_BYTES..).unwrap_or_default()).count();
        // A leader appends empty batches by itself, to release stored replies.
        if count > 0 && self.term != 0 {
            self.add_commands(count as u64, time);
        }
    }

    #[cold]
    fn apply_record(&mut self, kind: Kind, term: Term, entry: Stamp, payload: &[u8]) {
        let has_begun = self.term != 0;
        let begins = |level| Capability::HistoryFacts.is_enabled_at(level);
        if kind == Kind::TermStart
            && let Ok((start, uncertain_tail)) = TermStart::ref_from_prefix(payload)
        {
            let generation = Generation::from_u64(start.generation.get());
            let is_automatic =
                uncertain_tail.is_empty() && is_automatic(NodeId(start.leader.get()), generation);
            if has_begun {
                self.start_term(generation, term, entry, is_automatic);
            } else if begins(start.reserved.get().into()) {
                *self = Self::begin(generation, term, entry);
            }
        } else if kind == Kind::GroupSetting
            && !has_begun
            && let Ok((setting, _)) = GroupSetting::ref_from_prefix(payload)
            && setting.key.get() == SETTING_FEATURE_LEVEL
            && begins(setting.value.get())
            && let Ok((record, _)) = LevelRecord::ref_from_prefix(payload)
        {
            *self = Self::begin(Generation::from_u64(record.generation.get()), term, entry);
        } else if kind == Kind::Membership
            && has_begun
            && let Some(plan) = Plan::read(payload)
        {
            self.add_plan(&plan, entry.time);
        }
    }

    pub fn words(&self) -> impl Iterator<Item = u64> {
        let own = [self.term, self.branch_began.0, self.through.0, self.overwrote.0];
        let terms = self.terms.iter().flat_map(|it| [it.term, it.number]);
        let named = self.named.iter().flat_map(|(it, until)| [it.to_u64(), until.0]);
        self.summary.to_words().into_iter().chain(own).chain(terms).chain(named)
    }

    /// Takes the words of [`HistoryFacts::words`] from `next`.
    pub fn from_words(mut next: impl FnMut() -> u64) -> Self {
        Self {
            summary: Summary::from_words(&mut next),
            term: next(),
            branch_began: Timestamp(next()),
            through: Sequence(next()),
            overwrote: Timestamp(next()),
            terms: core::array::from_fn(|_| CommandId { term: next(), number: next() }),
            named: core::array::from_fn(|_| (Generation::from_u64(next()), Timestamp(next()))),
        }
    }
}

fn hash(words: &[u64]) -> u64 {
    words.iter().fold(0, |hash, word| split_mix(&mut (hash ^ word)))
}
