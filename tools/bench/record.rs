//! What outlives the temporary clusters of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate::cli::failure::Failure;

/// All clones share their content.
#[derive(Clone, Default)]
pub(crate) struct Record(Arc<Mutex<Content>>);

#[derive(Default)]
struct Content {
    /// Why a cluster had fewer working nodes than the report says, by node. The first reason stays.
    absences: BTreeMap<usize, String>,
    /// The end of what the last process of each name has printed.
    outputs: BTreeMap<String, String>,
    /// The outputs of the first cluster with an absence, which later ones must not replace.
    fixed: BTreeSet<String>,
}

impl Record {
    fn lock(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add_absence(&self, node: usize, why: String) {
        self.lock().absences.entry(node).or_insert(why);
    }

    pub(crate) fn absences(&self) -> Vec<String> {
        self.lock().absences.values().cloned().collect()
    }

    pub(crate) fn keep_output(&self, name: &str, output: String) {
        let mut content = self.lock();
        if !content.fixed.contains(name) {
            content.outputs.insert(name.to_owned(), output);
        }
        if !content.absences.is_empty() {
            content.fixed.insert(name.to_owned());
        }
    }

    /// Writes each output to `NAME.out` in `dir`. Returns a sentence for the user, if there is any output.
    pub(crate) fn save_outputs(&self, dir: Option<&Path>) -> Option<String> {
        let content = self.lock();
        if content.outputs.is_empty() {
            return None;
        }
        let Some(dir) = dir else {
            return Some("To keep the output of the nodes, pass --out.".to_owned());
        };
        let saved = content.outputs.iter().try_for_each(|(name, output)| {
            let file = dir.join(format!("{name}.out"));
            fs::write(&file, output).map_err(|error| Failure::file(&file, error))
        });
        Some(match saved {
            Ok(()) => format!("The output of the nodes is in {}.", dir.join("*.out").display()),
            Err(failure) => format!("The output of the nodes is lost: {failure}"),
        })
    }
}
