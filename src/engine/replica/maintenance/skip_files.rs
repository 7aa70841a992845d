//! The files of a data directory that concern skipped entries. Each holds lines of text, and
//! ignores a torn line.

use core::sync::atomic::{AtomicU64, Ordering};
use std::io;

use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::skip::Skipped;
use quorate_base::types::Position;
use quorate_journal::recovery::Recovered;

/// Names an entry that the node has never applied. It is removed before the node may apply it.
pub const UNAPPLIED_NAME: &str = "unapplied-entry";
/// Names the entry before which applying is paused.
pub const PAUSE_NAME: &str = "apply-paused";
/// Lists the entries that committed records skip.
pub const SKIPPED_NAME: &str = "skipped-entries";

/// Small text files. Every change is durable when it returns.
pub trait TextFiles {
    /// A missing file is empty.
    fn read(&self, name: &str) -> io::Result<String>;
    fn append(&self, name: &str, line: &str) -> io::Result<()>;
    /// A missing file is no error.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// A pause, as its file has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredPause {
    pub entry: EntryId,
    /// The end of the log when the pause began. Set before the node confirms the pause to others,
    /// who rely on it from then on.
    pub since: Option<Position>,
    /// The message of the panic, if the node has paused by itself.
    pub cause: Option<PanicText>,
}

/// The files in one data directory.
#[derive(Clone, Debug)]
pub struct SkipFiles<F>(pub F);

impl<F: TextFiles> SkipFiles<F> {
    pub fn unapplied(&self) -> io::Result<Option<EntryId>> {
        Ok(entries(&self.0.read(UNAPPLIED_NAME)?).last())
    }

    pub fn pause(&self) -> io::Result<Option<StoredPause>> {
        let text = self.0.read(PAUSE_NAME)?;
        let since = |line: &str| line.strip_suffix(" since")?.parse().ok().map(Position);
        let since = text.lines().find_map(since);
        Ok(entries(&text).last().map(|entry| {
            let start = panic_line(entry, "");
            let cause = text.lines().find_map(|line| line.strip_prefix(&start));
            StoredPause { entry, since, cause: cause.map(PanicText::new) }
        }))
    }

    /// Makes a stopped node pause before `entry`. The inner error names the entry of a confirmed
    /// pause, which must stay.
    pub fn pause_before(&self, entry: EntryId) -> io::Result<Result<(), EntryId>> {
        match self.pause()? {
            Some(pause) if pause.entry == entry => Ok(Ok(())),
            Some(StoredPause { entry, since: Some(_), .. }) => Ok(Err(entry)),
            _ => self.0.append(PAUSE_NAME, &entry.to_string()).map(Ok),
        }
    }

    pub fn confirm_pause(&self, since: Position) -> io::Result<()> {
        self.0.append(PAUSE_NAME, &format!("{} since", since.0))
    }

    /// Stores a committed skip or resume record for `entry`.
    pub fn resolve(&self, entry: EntryId, is_new_skip: bool, ends_pause: bool) -> io::Result<()> {
        if is_new_skip {
            self.0.append(SKIPPED_NAME, &entry.to_string())?;
        }
        if ends_pause {
            self.0.remove(UNAPPLIED_NAME)?;
            self.0.remove(PAUSE_NAME)?;
        }
        Ok(())
    }

    pub(crate) fn skipped(&self) -> io::Result<Skipped> {
        let mut skipped = Skipped::default();
        for entry in entries(&self.0.read(SKIPPED_NAME)?) {
            skipped.insert(entry);
        }
        Ok(skipped)
    }
}

fn panic_line(entry: EntryId, cause: &str) -> String {
    format!("{entry} panicked: {cause}")
}

fn entries(text: &str) -> impl Iterator<Item = EntryId> {
    text.lines().filter_map(|line| line.parse().ok())
}

/// What a node can prove about the entries that it has never applied.
#[derive(Debug)]
pub struct Unapplied<F> {
    pub files: SkipFiles<F>,
    /// No earlier run has applied an entry at or above this position. `u64::MAX` if unknown.
    bound: AtomicU64,
}

impl<F: TextFiles> Unapplied<F> {
    pub fn new(files: SkipFiles<F>, bound: Option<Position>) -> Self {
        Self { files, bound: AtomicU64::new(bound.map_or(u64::MAX, |bound| bound.0)) }
    }

    /// Works out how far earlier runs can have applied the log. `rolled_back` says that recovery
    /// has missed a segment.
    pub fn after_recovery<M, V>(
        files: SkipFiles<F>,
        recovered: &Recovered<M, V>,
        rolled_back: bool,
        is_observer: bool,
    ) -> io::Result<Self> {
        if recovered.stateless || rolled_back {
            files.0.remove(UNAPPLIED_NAME)?;
            return Ok(Self::new(files, None));
        }
        // A run that stopped cleanly applied at most to its commit position, any other to the end of its log.
        let bound = recovered.known_commit.position().max(recovered.state.unsure_to);
        // Observers are always provisional, but answer no commands.
        let bound = Some(bound).filter(|_| !recovered.state.provisional || is_observer);
        let proof = files.unapplied()?.map(|entry| entry.position);
        Ok(Self::new(files, proof.or(bound)))
    }

    /// Sets an unknown bound, once a node that lost data has caught up to `tail` again.
    pub fn caught_up(&self, tail: Position) {
        let _ = self.bound.compare_exchange(u64::MAX, tail.0, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Stores the proof for an entry that this run has not applied and will not apply. Returns
    /// false if an earlier run may have applied it.
    pub fn record(&self, entry: EntryId) -> io::Result<bool> {
        let proven = entry.position.0 >= self.bound.load(Ordering::Acquire);
        if proven && self.files.unapplied()? != Some(entry) {
            self.files.0.append(UNAPPLIED_NAME, &entry.to_string())?;
        }
        Ok(proven)
    }

    /// As [`Self::record`], and then stores a pause before the command that has panicked. With
    /// `since`, the pause is binding at once.
    pub fn pause_after_panic(
        &self,
        entry: EntryId,
        cause: &PanicText,
        since: Option<Position>,
    ) -> io::Result<bool> {
        if !self.record(entry)? {
            return Ok(false);
        }
        let binding = since.map_or_else(String::new, |since| format!("\n{} since", since.0));
        let lines = format!("{}\n{entry}{binding}", panic_line(entry, cause.as_str()));
        self.files.0.append(PAUSE_NAME, &lines).map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use core::cell::RefCell;
    use std::collections::BTreeMap;

    use super::*;
    use quorate_base::types::{Chain, Sequence};

    const ENTRY: EntryId =
        EntryId { sequence: Sequence(7), position: Position(640), checksum: Chain(9) };

    #[derive(Default)]
    struct Memory(RefCell<BTreeMap<String, String>>);

    impl TextFiles for Memory {
        fn read(&self, name: &str) -> io::Result<String> {
            Ok(self.0.borrow().get(name).cloned().unwrap_or_default())
        }
        fn append(&self, name: &str, line: &str) -> io::Result<()> {
            self.0.borrow_mut().entry(name.to_owned()).or_default().extend([line, "\n"]);
            Ok(())
        }
        fn remove(&self, name: &str) -> io::Result<()> {
            self.0.borrow_mut().remove(name);
            Ok(())
        }
    }

    #[test]
    fn pause_after_a_panic_is_stored_with_its_cause_if_no_earlier_run_applied_the_entry() {
        let cause = PanicText::new("overflow");
        let since = Some(Position(704));
        for (bound, is_proven) in [(640, true), (641, false)] {
            let unapplied = Unapplied::new(SkipFiles(Memory::default()), Some(Position(bound)));
            assert_eq!(unapplied.pause_after_panic(ENTRY, &cause, since).unwrap(), is_proven);
            let pause = StoredPause { entry: ENTRY, since, cause: Some(cause) };
            assert_eq!(unapplied.files.pause().unwrap(), is_proven.then_some(pause));
            assert_eq!(unapplied.files.unapplied().unwrap(), is_proven.then_some(ENTRY));
        }
    }
}
