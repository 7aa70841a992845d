//! One history's log: what really happened in it, beside the shipped facts that its nodes store.

use quorate_base::frame::history::{HistoryFacts, Plan, Scope, Seen, Summary};
use quorate_base::frame::lineage::Stamp;
use quorate_base::types::{Generation, Sequence, Term, Timestamp};

/// A set of sides, by their index.
pub(super) type Names = [bool; 3];

/// A generation that an operator or a bootstrap has begun, with those that a designated primary adds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Branch {
    /// The true time, which also identifies it.
    pub(super) began: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Command {
    branch: Branch,
    /// The true time, which also identifies it.
    at: u64,
}

/// A loss that an operator has accepted. Only the checks read it.
#[derive(Clone, Hash, Debug)]
struct Consent {
    scope: Scope,
    branches: Vec<Branch>,
    at: u64,
}

impl Consent {
    fn covers(&self, command: Command, clock_error: u64) -> bool {
        let is_named = self.branches.contains(&command.branch);
        match self.scope {
            Scope::Recovery => is_named && command.at <= self.at + clock_error,
            Scope::TakeOver => is_named,
            Scope::Overwrite => command.branch.began <= self.at + clock_error,
        }
    }
}

/// The logs that a node has read or heard of.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Known {
    logs: Vec<Summary>,
    generations: Vec<Generation>,
    branches: Vec<Branch>,
    pub(super) counter: u32,
}

impl Known {
    pub(super) fn add_generation(&mut self, history: &History) {
        if !self.generations.contains(&history.generation()) {
            self.generations.push(history.generation());
            self.add_branches(history);
        }
    }

    pub(super) fn add(&mut self, history: &History) {
        self.logs.extend(history.facts.summary().filter(|it| !self.logs.contains(it)));
        self.add_branches(history);
    }

    fn add_branches(&mut self, history: &History) {
        self.branches.push(history.branch);
        self.branches.push(history.commands.last().map_or(history.root, |it| it.branch));
        self.branches.sort_unstable();
        self.branches.dedup();
        self.counter = self.counter.max(history.generation().counter);
    }
}

/// One moment: the true time, and what a host's clock shows.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) real: u64,
    pub(super) shown: u64,
}

#[derive(Clone, Hash, Debug)]
pub(super) struct History {
    pub(super) facts: HistoryFacts,
    pub(super) generations: Vec<Generation>,
    pub(super) commands: Vec<Command>,
    /// These vote again only on an operator's command.
    pub(super) demoted: Names,
    pub(super) removed: Names,
    /// These are told to discard what conflicts.
    pub(super) recalled: Names,
    root: Branch,
    branch: Branch,
    consents: Vec<Consent>,
    sequence: Sequence,
    time: Timestamp,
}

impl History {
    /// An empty log below the level that stores facts.
    pub(super) fn new(generation: Generation, now: Moment) -> Self {
        Self {
            facts: HistoryFacts::default(),
            generations: vec![generation],
            commands: Vec::new(),
            demoted: Names::default(),
            removed: Names::default(),
            recalled: Names::default(),
            root: Branch { began: now.real },
            branch: Branch { began: now.real },
            consents: Vec::new(),
            sequence: Sequence(0),
            time: Timestamp(0),
        }
    }

    pub(super) fn generation(&self) -> Generation {
        *self.generations.last().expect("a history has a generation")
    }

    pub(super) fn has_facts(&self) -> bool {
        self.facts.summary().is_some()
    }

    /// Switches to the level that stores facts. After the first entry, that counts as a command.
    pub(super) fn raise_level(&mut self, now: Moment) {
        let entry = self.append(now);
        self.facts = HistoryFacts::begin(self.generation(), Term(1), entry);
        if entry.sequence > Sequence(1) {
            self.commands.push(Command { branch: self.branch, at: now.real });
        }
    }

    pub(super) fn take_command(&mut self, now: Moment) {
        let entry = self.append(now);
        self.commands.push(Command { branch: self.branch, at: now.real });
        if self.has_facts() {
            self.facts.add_commands(1, entry.time);
        }
    }

    pub(super) fn open(&mut self, generation: Generation, is_automatic: bool, now: Moment) {
        let entry = self.append(now);
        self.generations.push(generation);
        if !is_automatic {
            self.branch = Branch { began: now.real };
        }
        if self.has_facts() {
            self.facts.start_term(generation, Term(1), entry, is_automatic);
        }
    }

    /// Writes a plan, and with it the generation that it `opens`.
    pub(super) fn plan(
        &mut self,
        scope: Scope,
        known: &Known,
        opens: Option<Generation>,
        now: Moment,
    ) {
        let seen = known.logs.iter().fold(Seen::default(), Seen::with_log);
        let seen = seen.with_generations(known.generations.iter().copied());
        let plan = self.facts.summary().map(|own| Plan::new(scope, &own, &seen));
        let mut known = known.clone();
        known.add(self);
        self.consents.push(Consent { scope, branches: known.branches, at: now.real });
        if let Some(generation) = opens {
            self.open(generation, false, now);
        }
        let entry = self.append(now);
        if let Some(plan) = plan {
            self.facts.add_plan(&plan, entry.time);
        }
    }

    /// Whether it has no take-over and no overwrite, which give up later commands too.
    pub(super) fn has_only_recoveries(&self) -> bool {
        self.consents.iter().all(|it| it.scope == Scope::Recovery)
    }

    pub(super) fn holds(&self, other: &Self) -> bool {
        self.commands.starts_with(&other.commands)
    }

    /// Whether `other` has a command that this history lacks, and that none of its plans gave up.
    /// An operator who gives up a command gives up the log before it too.
    pub(super) fn would_lose(&self, other: &Self, clock_error: u64) -> bool {
        let is_given_up = |it: &Command| self.consents.iter().any(|by| by.covers(*it, clock_error));
        !self.holds(other) && !other.commands.last().is_some_and(is_given_up)
    }

    /// The cluster time never goes back.
    fn append(&mut self, now: Moment) -> Stamp {
        self.sequence = self.sequence.next();
        self.time = self.time.max(Timestamp(now.shown));
        Stamp { sequence: self.sequence, time: self.time }
    }
}
