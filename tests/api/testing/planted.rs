//! `Simulation` finds the mistakes planted in a service, and repeats each failure exactly.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, Read, Write};
use std::time::UNIX_EPOCH;

use quorate::service::{StreamName, read_words, write_words};
use quorate::testing::{Cause, Failure, Simulation};
use quorate::{CloseReason, Context, Fingerprint, Rejection, Reply, Role, Service};

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    Clock,
    ClockInSeconds,
    HashMapOrder,
    FieldNotInSnapshot,
    UnhashedFieldNotInSnapshot,
    RestoreKeepsOldState,
    IncompleteRollback,
    UnhashedFieldNotRolledBack,
    ExpiryKeepsLocks,
    RoleInState,
    Panic,
    QueryPanic,
    OtherReply,
}

#[derive(Clone, Default)]
struct Data {
    /// The session that holds each lock.
    owners: BTreeMap<u64, u64>,
    sessions: BTreeSet<u64>,
    changed_at: u64,
    /// Not in the state hash, so only replies show it.
    grants: u64,
}

/// A lock service. The command `[key]` takes or releases a lock.
struct Locks {
    bug: Bug,
    data: Data,
    before: Data,
}

impl Locks {
    fn new(bug: Bug) -> Self {
        Self { bug, data: Data::default(), before: Data::default() }
    }

    fn words(&self) -> Vec<u64> {
        let Data { owners, sessions, .. } = &self.data;
        let mut words = vec![owners.len() as u64, sessions.len() as u64];
        words.extend(owners.iter().flat_map(|(key, owner)| [key, owner]).chain(sessions));
        words
    }
}

impl Service for Locks {
    fn name(&self) -> &'static str {
        "locks"
    }
    fn begin(&mut self) {
        self.before = self.data.clone();
    }
    fn keep(&mut self) {}
    fn roll_back(&mut self) {
        let undone = std::mem::replace(&mut self.data, self.before.clone());
        match self.bug {
            Bug::IncompleteRollback => self.data.changed_at = undone.changed_at,
            Bug::UnhashedFieldNotRolledBack => self.data.grants = undone.grants,
            _ => {}
        }
    }
    fn apply(
        &mut self,
        cx: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let (&[key], data) = (command, &mut self.data) else { panic!("{command:?}") };
        assert!(self.bug != Bug::Panic || key != 7, "unlucky key");
        data.changed_at = match self.bug {
            Bug::Clock => UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64,
            Bug::ClockInSeconds => UNIX_EPOCH.elapsed().unwrap().as_secs(),
            _ => cx.time.0,
        };
        match data.owners.insert(key.into(), cx.session.0) {
            Some(owner) if owner == cx.session.0 => drop(data.owners.remove(&key.into())),
            Some(_) => return Err(Rejection(1)),
            None => data.grants += 1,
        }
        let held: HashMap<_, _> = data.owners.iter().collect();
        let mut keys: Vec<_> = held.keys().map(|key| **key as u8).collect();
        if self.bug != Bug::HashMapOrder {
            keys.sort_unstable();
        }
        cx.publish(StreamName::public("held"), &keys)?;
        reply.write((data.grants + u64::from(self.bug == Bug::OtherReply)).to_string().as_bytes())
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        assert!(self.bug != Bug::QueryPanic || self.data.owners.len() < 3, "too many");
        Ok(())
    }
    fn session_opened(&mut self, cx: &Context<'_>) {
        self.data.sessions.insert(cx.session.0);
    }
    fn session_closed(&mut self, cx: &Context<'_>, why: CloseReason) {
        self.data.sessions.remove(&cx.session.0);
        if self.bug != Bug::ExpiryKeepsLocks || why != CloseReason::Silent {
            self.data.owners.retain(|_, owner| *owner != cx.session.0);
        }
    }
    fn role_changed(&mut self, role: Role) {
        self.data.changed_at += u64::from(self.bug == Bug::RoleInState && role == Role::Leader);
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        let unless = |bug, value| if self.bug == bug { 0 } else { value };
        write_words(writer, &[unless(Bug::FieldNotInSnapshot, self.data.changed_at)])?;
        write_words(writer, &[unless(Bug::UnhashedFieldNotInSnapshot, self.data.grants)])?;
        write_words(writer, &self.words())
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [changed_at, grants, owners, sessions] = read_words(reader)?;
        if self.bug != Bug::RestoreKeepsOldState {
            self.data = Data::default();
        }
        (self.data.changed_at, self.data.grants) = (changed_at, grants);
        for _ in 0..owners {
            let [key, owner] = read_words(reader)?;
            self.data.owners.insert(key, owner);
        }
        for _ in 0..sessions {
            let [session] = read_words(reader)?;
            self.data.sessions.insert(session);
        }
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.words()
            .into_iter()
            .fold(Fingerprint::new(self.data.changed_at), Fingerprint::word)
            .finish()
    }
}

fn simulation(bug: Bug) -> Simulation<Locks> {
    Simulation::new(move || Locks::new(bug))
        .workload_raw(|rng, _, _| vec![rng.range(0..16) as u8])
        .queries_raw(|_| b"count".to_vec())
        .invariant(|Locks { data, .. }| data.owners.values().all(|it| data.sessions.contains(it)))
}

fn fails(simulation: &Simulation<Locks>, cause: Cause, words: &[&str]) -> Failure {
    let failure = simulation.run(5..7).unwrap_err();
    let text = failure.to_string();
    println!("{text}");
    assert_eq!(failure.cause, cause);
    assert!(text.starts_with(&format!("seed {}, entry {}: ", failure.seed, failure.entry)));
    assert!(failure.history.last().unwrap().starts_with(&format!("entry {}: ", failure.entry)));
    assert!(words.iter().all(|word| text.contains(word)), "expected {words:?}");
    failure
}

fn fails_repeatably(bug: Bug, cause: Cause, words: &[&str]) {
    let failure = fails(&simulation(bug), cause, words);
    assert_eq!(simulation(bug).run([failure.seed]), Err(failure));
}

#[test]
fn service_without_a_bug_passes() {
    simulation(Bug::None).run(5..7).unwrap();
}

#[test]
fn wall_clock_in_the_state_is_found() {
    fails_repeatably(Bug::Clock, Cause::Nondeterminism, &["state hash differs", "wall clock"]);
}

#[test]
fn coarse_clock_is_found_at_its_first_use() {
    let failure = fails(&simulation(Bug::ClockInSeconds), Cause::Nondeterminism, &["seed 5"]);
    assert_eq!(failure.history.iter().filter(|line| line.contains("sends")).count(), 1);
}

#[test]
fn iteration_over_a_hash_map_is_found() {
    fails_repeatably(Bug::HashMapOrder, Cause::Nondeterminism, &["messages differ", "HashMap"]);
}

#[test]
fn field_left_out_of_the_snapshot_is_found() {
    fails_repeatably(Bug::FieldNotInSnapshot, Cause::Snapshot, &["left out of the snapshot"]);
    fails(&simulation(Bug::UnhashedFieldNotInSnapshot), Cause::Snapshot, &["result differs"]);
}

#[test]
fn restore_that_keeps_old_state_is_found() {
    fails(&simulation(Bug::RestoreKeepsOldState), Cause::Snapshot, &["another state before"]);
}

#[test]
fn incomplete_rollback_is_found() {
    fails_repeatably(Bug::IncompleteRollback, Cause::Rollback, &["incomplete rollback"]);
    fails(&simulation(Bug::UnhashedFieldNotRolledBack), Cause::Rollback, &["result differs"]);
}

#[test]
fn invariant_that_breaks_only_when_a_session_expires_is_found() {
    fails_repeatably(
        Bug::ExpiryKeepsLocks,
        Cause::Invariant,
        &["expires, the invariant at", "planted.rs:"],
    );
}

#[test]
fn state_that_depends_on_the_role_is_found() {
    fails(&simulation(Bug::RoleInState), Cause::Divergence, &["role_changed"]);
}

#[test]
fn panic_names_its_command_or_query() {
    fails(&simulation(Bug::Panic), Cause::Panic, &["the service panics: unlucky key"]);
    fails(&simulation(Bug::QueryPanic), Cause::Panic, &["count", "panics: too many"]);
}

#[test]
fn rule_that_changes_without_a_version_is_found() {
    let upgrade = simulation(Bug::OtherReply).upgrade_from(|| Locks::new(Bug::None));
    fails(&upgrade, Cause::Upgrade, &["old build", "result differs"]);
}
