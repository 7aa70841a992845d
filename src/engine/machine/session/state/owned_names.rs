//! The rules for the owners of session names, and for operators' changes, from feature level 8.
//!
//! # Invariants
//!
//! * Only its owner opens a name.
//! * Only a record of an operator or of a renewal moves a number to another credential.
//! * No record moves or removes a row whose session is open, or overwrites a row.

use super::State;
use crate::service::Service;
use crate::session::names::{ExpiryRule, Name, NameOwner, NameRefusal, NameRow, NameSummary};
use quorate_base::frame::controls::Who;
use quorate_base::frame::identities::Change;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::names::{ExpiredNames, NameChange};
use quorate_base::frame::output::IdentityName;
use quorate_base::mutants::Mutant;
use quorate_base::types::SessionId;

impl<S: Service> State<S> {
    pub(super) fn has_owned_names(&self) -> bool {
        Capability::OwnedNames.is_enabled_at(self.feature_level)
    }

    /// Why a client with this credential may not open a session with this nonce.
    #[doc(hidden)]
    pub fn name_refusal(
        &self,
        nonce: u64,
        credential: Option<(IdentityName, u64)>,
        is_named: bool,
    ) -> Option<NameRefusal> {
        let Some(Name { owner, .. }) = self.names.get(nonce) else {
            let (identity, id) = credential?;
            let owners = self.names.owners();
            let is_suspended = is_named && owners.has_suspended(identity);
            let is_suspended = is_suspended && !self.mutants.has(Mutant::IgnoreSuspension);
            let is_renewed = owners.renewed_rows(identity, id) > 0
                && Capability::RenewedNames.is_enabled_at(self.feature_level);
            return is_suspended.then(|| {
                if is_renewed {
                    NameRefusal::Renewed { has_held: owners.has_held(identity, id) }
                } else {
                    NameRefusal::Suspended
                }
            });
        };
        (owner != NameOwner::Unknown && owner.credential() != credential)
            .then_some(NameRefusal::OtherOwner)
    }

    /// Applies the switch from the feature level `before`. The cluster keeps its behaviour after an expiry.
    pub(super) fn start_owned_names(&mut self, before: u64) {
        let is_new_cluster = self.sequence.0 <= 1;
        let value = if is_new_cluster || Capability::KeptNames.is_enabled_at(before) {
            ExpiredNames::Keep
        } else {
            ExpiredNames::Forget
        };
        self.names.set_expiry(ExpiryRule { value, ..ExpiryRule::default() });
        // The last use is unknown, so no row counts as idle for longer than since the switch.
        for place in 0..self.names.rows().len() {
            self.note_use_of_name(self.names.rows()[place].nonce);
        }
    }

    /// Sets the last use of the nonce's row, if it has one. A row without an owner gets that of its session.
    pub(super) fn note_use_of_name(&mut self, nonce: u64) {
        let Some(mut name) = self.names.get(nonce).filter(|_| self.has_owned_names()) else {
            return;
        };
        if name.owner == NameOwner::Unknown
            && let Some(session) = self.sessions.find_nonce(nonce)
        {
            name.owner = self.owner_of(session);
        }
        self.names.set(Name { used: self.time, ..name });
    }

    fn owner_of(&self, session: SessionId) -> NameOwner {
        let Some((identity, id)) = self.identities.of_session(session) else {
            return NameOwner::Anonymous;
        };
        let key = self.identities.registry().current(identity, id).map_or(0, |issued| issued.key);
        NameOwner::Credential { identity, id, key }
    }

    /// Applies a change of the identities, and its effect on the names of a credential that it ends.
    pub(super) fn change_identity(&mut self, change: &Change, holds_names: bool) {
        let before = self.identities.registry().find(change.name).copied();
        self.identities.apply(change, self.sequence, self.time);
        let after = self.identities.registry().find(change.name);
        // A repeated request replaces a credential with itself.
        if let Some(before) = before.filter(|before| after.is_none_or(|it| it.id != before.id)) {
            self.names.retire(&before, holds_names);
        }
        if let Some(after) = after {
            self.names.reinstate(after);
        }
    }

    pub(super) fn change_names(&mut self, change: NameChange, by: Who) {
        let is_closed = |nonce| self.sessions.find_nonce(nonce).is_none();
        match change {
            NameChange::Keep { row, identity, credential, nonce } => {
                if let Some(name) = self.names.with_id(row)
                    && let Some(issued) = self.identities.registry().current(identity, credential)
                    && (name.owner == NameOwner::Unknown
                        || name.owner.credential().is_some_and(|it| it.0 == identity))
                    && is_closed(name.nonce)
                    && is_closed(nonce)
                    && self.names.get(nonce).is_none_or(|other| other == name)
                {
                    // This counts as a use, so that a delayed end does not remove the row.
                    self.names.set(Name { nonce, owner: issued.into(), used: self.time, ..name });
                }
            }
            NameChange::End { row, used } => {
                if let Some(name) = self.names.with_id(row)
                    && name.used <= used
                    && is_closed(name.nonce)
                {
                    self.names.remove(name.nonce);
                }
            }
            NameChange::SetExpired(value) => {
                if self.names.expiry().is_some_and(|rule| rule.value != value || rule.entry.0 == 0)
                {
                    self.names.set_expiry(ExpiryRule {
                        value,
                        entry: self.sequence,
                        time: self.time,
                        by,
                    });
                }
            }
        }
    }

    #[doc(hidden)]
    pub fn name_summary(&self) -> NameSummary {
        self.names.summary()
    }

    #[doc(hidden)]
    pub fn name_with_nonce(&self, nonce: u64) -> Option<NameRow> {
        self.names.get(nonce).map(|name| self.describe_name(&name))
    }

    #[doc(hidden)]
    pub fn name_with_id(&self, id: u64) -> Option<NameRow> {
        self.names.with_id(id).map(|name| self.describe_name(&name))
    }

    /// The rows below a place in the table with their places, from the highest.
    #[doc(hidden)]
    pub fn names_below(&self, place: usize) -> impl Iterator<Item = (usize, NameRow)> {
        let rows = self.names.rows();
        (0..place.min(rows.len())).rev().map(move |place| (place, self.describe_name(&rows[place])))
    }

    fn describe_name(&self, name: &Name) -> NameRow {
        let session = self.sessions.find_nonce(name.nonce).and_then(|id| self.sessions.info(id));
        let is_invalid =
            |(identity, id)| self.identities.registry().current(identity, id).is_none();
        let is_suspended = self.names.owners().is_suspended(name.owner);
        NameRow {
            id: name.since.0,
            owner: name.owner,
            last: session.map_or(name.last, |session| session.last),
            used: name.used,
            is_open: session.is_some(),
            is_retired: name.owner.credential().is_some_and(is_invalid),
            is_suspended,
            is_renewed: is_suspended
                && name.owner.credential().is_some_and(|(identity, id)| {
                    self.names.owners().renewed_rows(identity, id) > 0
                }),
        }
    }
}
