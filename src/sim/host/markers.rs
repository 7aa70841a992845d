//! The small files of a simulated data directory: markers, and the files about skipped entries.
//! The runtime syncs each change before it goes on, so they survive every crash.

use core::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use quorate_assembly::settings::LevelMarkers;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::generations::{Discarded, RestoredPoint, Wait};
use quorate_base::types::Leadership;
use quorate_replica::maintenance::skip_files::TextFiles;

const OVERWRITE_USED: &str = "overwrite-used";
const FINALIZING: &str = "finalizing";

#[derive(Clone, Debug, Default)]
pub(crate) struct Markers {
    files: Rc<RefCell<BTreeMap<String, String>>>,
    wait: Rc<Cell<Option<Wait>>>,
    pub(crate) restored: Rc<Cell<Option<RestoredPoint>>>,
    pub(crate) unreported: Rc<Cell<Option<Discarded>>>,
}

impl Markers {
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

    pub(crate) fn store_wait(&self, wait: Option<Wait>) {
        self.wait.set(wait);
    }

    pub(crate) fn wait(&self, promised: Leadership) -> Option<Wait> {
        self.wait.get().filter(|wait| wait.own == promised)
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
