//! Passes operators' entries for FIX sessions and the starts of terms to the service, and copies its sessions.

use super::State;
use crate::service::fix_acceptor::{Copier, FixAcceptor, Operation, Table};
use crate::service::{Context, Service};
use quorate_base::frame::levels::Capability;
use quorate_base::types::{ClientSequence, SessionId};

impl<S: Service> State<S> {
    #[cold]
    pub(super) fn operate_fix_session(&mut self, operation: &Operation) {
        let context = self.context(SessionId(0), ClientSequence(0));
        let Some(acceptor) = self.service.as_fix_acceptor() else {
            // An older build must not go on without the changes that the other nodes make.
            let symptom = ", and a command for a FIX session needs it";
            self.stopped = self.stopped.or_else(|| self.schema.blame(self.sequence, symptom));
            return;
        };
        self.effects.get_mut().begin();
        let context = context.with(&self.effects).publishing(&self.output);
        if Capability::DialledEvidence.is_enabled_at(self.feature_level) {
            acceptor.note_earlier_loss(&context, operation.party);
        }
        acceptor.operate(&context, operation);
        self.effects.get_mut().keep();
        self.stop_if_undecided();
    }

    /// Runs a hook of the FIX sessions, if the service has any.
    #[cold]
    pub(super) fn call_fix_sessions(
        &mut self,
        hook: impl FnOnce(&mut dyn FixAcceptor, &Context<'_>),
    ) {
        let context = self.context(SessionId(0), ClientSequence(0));
        if let Some(acceptor) = self.service.as_fix_acceptor() {
            self.effects.get_mut().begin();
            hook(acceptor, &context.with(&self.effects).publishing(&self.output));
            self.effects.get_mut().keep();
            self.stop_if_undecided();
        }
    }

    /// Replaces the contents of `table`, if the service accepts FIX sessions.
    pub fn list_fix_sessions(&mut self, table: &mut Table) {
        let mut copier = Copier::default();
        while !self.copy_fix_sessions(&mut copier, table) {}
    }

    /// Takes one step of that, without allocating. Returns whether `table` is complete.
    pub fn copy_fix_sessions(&mut self, copier: &mut Copier, table: &mut Table) -> bool {
        let acceptor = self.service.as_fix_acceptor();
        acceptor.is_none_or(|acceptor| copier.step(table, acceptor, self.version, self.sequence))
    }
}
