//! Tests an upgrade from an old build of a service to a new one.
//!
//! Keep the old build's type in your tests, and pass [`check`] a constructor for each.

use super::service::{self, check_subjects};
use super::subject::Subject;
use crate::service::Service;
use crate::service::schema::{Severity, schema_of};

/// A requirement that the upgrade violated. Indexes refer to the commands passed to [`check`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// The new build has another name, or cannot run the old build's version.
    #[error("the new build must have the old build's name and list version {0} in its versions")]
    Incompatible(u32),
    /// Under the old version, the builds differ in a reply, the state hash, a timer, an event or a
    /// published message.
    #[error(
        "before the upgrade, the builds differ at command {0}; make the change depend on the version"
    )]
    ChangedHistory(usize),
    /// Under the old version, one build cannot restore the other's snapshot exactly.
    #[error("before the upgrade, a snapshot of the {0} build is not restored exactly by the other")]
    Snapshot(&'static str),
    /// The migration, or the new version after it, fails [`service::check`].
    #[error("after the upgrade: {0}")]
    Upgraded(#[source] service::Failure),
    /// The new build of a typed service reads the old one's bytes differently.
    #[error("the new build cannot read the old build's data: {0}")]
    Schema(String),
}

/// Checks that a group can move from `old` to `new` one node at a time, and then raise its version.
///
/// The types of a typed service may only have gained additions, or lost an empty collection.
/// Under the old version both builds must give the same results, and restore each other's
/// snapshots. The migration must give the same state on a node that replayed the log and on one
/// that restored a snapshot. The new version must then pass the checks of [`service::check`], whose
/// summary is returned. Include the new build's commands in `commands`: they run before and after.
///
/// # Errors
/// The first [`Failure`].
pub fn check<Old: Service, New: Service>(
    old: impl Fn() -> Old,
    new: impl Fn() -> New,
    commands: &[Vec<u8>],
) -> Result<service::Passed, Failure> {
    let before = Subject::new(old());
    let (version, service) = (before.version(), new());
    if service.name() != before.service.name() || !service.versions().contains(&version) {
        return Err(Failure::Incompatible(version));
    }
    let schemas = schema_of(&before.service).zip(schema_of(&service));
    let removed = match schemas.and_then(|(old, new)| new.difference(old.json())) {
        Some(change) if change.severity > Severity::MissingCollection => {
            return Err(Failure::Schema(change.text));
        }
        removed => removed,
    };
    let replayed = Subject::at(service, version);
    check_behaviour(old, new, before, replayed, commands).map_err(|failure| match failure {
        Failure::Upgraded(_) => failure,
        _ => {
            removed.map_or(failure.clone(), |it| Failure::Schema(format!("{}; {failure}", it.text)))
        }
    })
}

fn check_behaviour<Old: Service, New: Service>(
    old: impl Fn() -> Old,
    new: impl Fn() -> New,
    mut before: Subject<Old>,
    mut replayed: Subject<New>,
    commands: &[Vec<u8>],
) -> Result<service::Passed, Failure> {
    let version = before.version();
    for (index, command) in commands.iter().enumerate() {
        let same = before.step(index, command) == replayed.step(index, command);
        if !same || before.hashes() != replayed.hashes() {
            return Err(Failure::ChangedHistory(index));
        }
    }
    let end = commands.len();
    let restored = before.copy_to(new(), end).ok().filter(|copy| copy.hashes() == before.hashes());
    let mut restored = restored.ok_or(Failure::Snapshot("old"))?;
    let mut back = match replayed.copy_to(old(), end) {
        Ok(copy) if copy.hashes() == before.hashes() => copy,
        _ => return Err(Failure::Snapshot("new")),
    };
    // On copies, so that the timers are still pending at the upgrade.
    let mut ahead = before.copy_to(new(), end).map_err(|_| Failure::Snapshot("old"))?;
    back.fire_all(end);
    ahead.fire_all(end);
    if back.hashes() != ahead.hashes() {
        return Err(Failure::ChangedHistory(end));
    }
    if replayed.service.version() != version {
        replayed.upgrade(end);
        restored.upgrade(end);
    }
    check_subjects(&new, replayed, restored, end, commands).map_err(Failure::Upgraded)
}
