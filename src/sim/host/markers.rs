//! The small files of a simulated data directory: markers, and the files about skipped entries.
//! The runtime syncs each change before it goes on, so they survive every crash.
//!
//! The notes about histories are the product's files. They have a disk of their own, so that the faults
//! that count a node's writes do not count theirs.
//!
//! # Invariants
//!
//! * `history_notes`: at each start, the notes read as they were stored, also after a power loss.

use core::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use crate::check::Violation;
use quorate_assembly::settings::LevelMarkers;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::generations::{Discarded, RestoredPoint, Wait};
use quorate_base::peer_notes::PeerNotes;
use quorate_base::types::{Leadership, Term};
use quorate_journal::state::history_notes;
use quorate_journal::state::peer_notes;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_replica::maintenance::skip_files::TextFiles;

const OVERWRITE_USED: &str = "overwrite-used";
const FINALIZING: &str = "finalizing";

#[derive(Clone, Debug, Default)]
pub(crate) struct Markers {
    files: Rc<RefCell<BTreeMap<String, String>>>,
    notes: MemoryDisk,
    /// What `notes` must contain.
    wait: Rc<Cell<Option<Wait>>>,
    unreported: Rc<Cell<Option<Discarded>>>,
    pub(crate) restored: Rc<Cell<Option<RestoredPoint>>>,
}

impl Markers {
    /// Other files with the same markers and notes.
    #[cfg(all(test, feature = "slow-tests"))]
    pub(crate) fn snapshot(&self) -> Self {
        Self {
            files: Rc::new(self.files.as_ref().clone()),
            notes: self.notes.snapshot(),
            ..Self::default()
        }
    }

    pub(crate) fn mark_level(&self, level: u64) {
        self.files.borrow_mut().insert(level.to_string(), String::new());
    }

    pub(crate) fn has_level(&self, level: u64) -> bool {
        self.files.borrow().contains_key(&level.to_string())
    }

    pub(crate) fn mark_finalizing(&self) {
        self.files.borrow_mut().insert(FINALIZING.to_owned(), String::new());
    }

    pub(crate) fn is_finalizing(&self) -> bool {
        self.files.borrow().contains_key(FINALIZING)
    }

    pub(crate) fn levels(&self) -> LevelMarkers {
        let used = (1..=NEWEST_LEVEL).filter(|level| self.has_level(*level)).collect();
        LevelMarkers { used, is_finalizing: self.is_finalizing() }
    }

    pub(crate) fn store_peers(&self, notes: &PeerNotes) {
        peer_notes::store(&self.notes, notes).expect("the disk is in memory");
    }

    pub(crate) fn peers(&self) -> PeerNotes {
        peer_notes::read(&self.notes).expect("the disk is in memory")
    }

    pub(crate) fn store_wait(&self, wait: Option<Wait>) {
        history_notes::store_wait(&self.notes, wait).expect("the disk is in memory");
        self.wait.set(wait);
    }

    pub(crate) fn wait(&self, promised: Leadership) -> Option<Wait> {
        history_notes::read_wait(&self.notes, promised).expect("the note was stored whole")
    }

    /// Returns the earlier note.
    pub(crate) fn store_unreported(&self, discarded: Option<Discarded>) -> Option<Discarded> {
        history_notes::store_discarded(&self.notes, discarded).expect("the disk is in memory");
        self.unreported.replace(discarded)
    }

    pub(crate) fn unreported(&self) -> Option<Discarded> {
        history_notes::read_discarded(&self.notes).expect("the note was stored whole")
    }

    /// `seed` selects which unsynced writes survive.
    pub(crate) fn check_notes(&self, node: usize, seed: u64) -> Result<(), Violation> {
        self.notes.crash(seed);
        let wait = self.wait.get();
        let own = wait.map(|wait| wait.own).unwrap_or_default();
        let later = Leadership { term: Term(own.term.0 + 1), ..own };
        // A wait has ended once the node has gone on to another leadership.
        let stored = (wait, None, self.unreported.get());
        let read = (self.wait(own), self.wait(later), self.unreported());
        if read == stored {
            return Ok(());
        }
        let text = format!("node {node} has stored {stored:?}, and reads {read:?}");
        Err(Violation::new("history_notes", text))
    }

    pub(crate) fn mark_overwrite(&self) {
        self.files.borrow_mut().insert(OVERWRITE_USED.to_owned(), String::new());
    }

    pub(crate) fn has_overwrite(&self) -> bool {
        self.files.borrow().contains_key(OVERWRITE_USED)
    }
}

impl TextFiles for Markers {
    fn read(&self, name: &str) -> io::Result<String> {
        Ok(self.files.borrow().get(name).cloned().unwrap_or_default())
    }

    fn append(&self, name: &str, line: &str) -> io::Result<()> {
        self.files.borrow_mut().entry(name.to_owned()).or_default().extend([line, "\n"]);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.borrow_mut().remove(name);
        Ok(())
    }
}
