//! Checks the session names of credentials that were replaced or revoked with `--hold-names`.
//! `sessions.rs` checks that a kept name continues its numbers.
//!
//! # Invariants
//!
//! * `held_names`: a used name is suspended exactly if its credential was ended in that way.
//! * `held_names`: while an identity has a suspended name, its later credentials open only kept names.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checked, Violation};
use crate::host::machine::SimCore;
use quorate_base::frame::identities::{Action, Change, ChangeRecord};
use quorate_base::frame::output::IdentityName;
use quorate_machine::session::NameRow;

/// The credentials by the log. Their ids are unique in a run.
#[derive(Default)]
pub(super) struct HeldNames {
    current: BTreeMap<IdentityName, u64>,
    /// All credentials, in the order of their issue.
    issued: Vec<u64>,
    held: BTreeSet<u64>,
    /// The nonces to which an operator has moved a row.
    kept: BTreeSet<u64>,
}

impl HeldNames {
    /// Reads the payload of a cluster setting.
    pub(super) fn follow(&mut self, payload: &[u8]) {
        let Some((Change { name, id, action }, _)) = Change::read(payload) else { return };
        let ended = self.current.get(&name).copied().unwrap_or(0);
        match action {
            Action::Issue { replaces, .. } if replaces == ended => {
                self.current.insert(name, id);
                self.issued.push(id);
            }
            Action::Revoke if id == ended => _ = self.current.remove(&name),
            _ => return,
        }
        if ChangeRecord::holds_names(payload) {
            self.held.insert(ended);
        }
    }

    /// Returns whether a request to keep a row under this credential takes effect.
    pub(super) fn keep(&mut self, identity: IdentityName, credential: u64, nonce: u64) -> bool {
        self.kept.insert(nonce);
        self.current.get(&identity) == Some(&credential)
    }

    pub(super) fn is_held(&self, credential: Option<(IdentityName, u64)>) -> bool {
        credential.is_some_and(|(_, id)| self.held.contains(&id))
    }

    pub(super) fn compare(&self, core: &SimCore) -> Checked {
        if self.held.is_empty() {
            return Ok(());
        }
        let state = core.state();
        let rows = || state.names_below(usize::MAX).map(|(_, row)| row).filter(|it| it.last.0 > 0);
        let is_kept =
            |row: &NameRow| self.kept.iter().any(|it| state.name_with_nonce(*it) == Some(*row));
        let age = |row: &NameRow| {
            let (identity, id) = row.owner.credential()?;
            Some((identity, self.issued.iter().position(|it| *it == id)))
        };
        for row in rows() {
            if row.is_suspended != self.is_held(row.owner.credential()) {
                return Err(Violation::new(
                    "held_names",
                    format!("the suspension is wrong: {row:?}"),
                ));
            }
            let Some((identity, issued)) = age(&row).filter(|_| row.is_suspended) else { continue };
            let is_later =
                |other: &NameRow| age(other).is_some_and(|it| it.0 == identity && it.1 > issued);
            if let Some(later) = rows().find(|other| is_later(other) && !is_kept(other)) {
                return Err(Violation::new(
                    "held_names",
                    format!("{later:?} opened beside {row:?}"),
                ));
            }
        }
        Ok(())
    }
}
