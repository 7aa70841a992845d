//! Wraps a user's service, so that the code around it is compiled once, with the library.

use core::any::Any;
use core::mem;
use core::ops::RangeInclusive;
use std::io::{self, Read, Write};

use crate::service::fix_acceptor::FixAcceptor;
use crate::service::schema::TypeFaults;
use crate::service::{
    Capacity, CloseReason, Context, QueryContext, Rejection, Reply, Role, Service, TextForm,
};

pub trait AnyService: Service + Any {}

impl<S: Service + Any> AnyService for S {}

/// Recovers the type with which `service` was created.
pub fn downcast<S: 'static>(service: &dyn AnyService) -> &S {
    (service as &dyn Any).downcast_ref().expect("the caller has created the service")
}

pub struct Probe {
    pub inner: Box<dyn AnyService>,
    /// The newest version that the probe reports. A lower one imitates an older build.
    pub newest: u32,
    /// Applies the first command of each transaction twice, with a rollback in between.
    pub tests_rollback: bool,
    /// A rollback has not restored the state hash.
    pub rollback_failed: bool,
    /// The id and result of the last timer.
    pub(super) fired: Option<(u64, Result<(), Rejection>)>,
    hash_at_begin: u64,
    trial_is_due: bool,
}

impl Probe {
    #[must_use]
    pub fn new(inner: Box<dyn AnyService>) -> Self {
        Self {
            newest: inner.version(),
            inner,
            tests_rollback: false,
            rollback_failed: false,
            fired: None,
            hash_at_begin: 0,
            trial_is_due: false,
        }
    }
}

impl Service for Probe {
    fn name(&self) -> &'static str {
        self.inner.name()
    }
    fn version(&self) -> u32 {
        self.newest
    }
    fn versions(&self) -> RangeInclusive<u32> {
        *self.inner.versions().start()..=self.newest
    }
    fn set_version(&mut self, version: u32) {
        self.inner.set_version(version);
    }
    fn upgrade(&mut self, context: &Context<'_>, from: u32) {
        self.inner.upgrade(context, from);
    }
    fn text_form(&self) -> Option<&dyn TextForm> {
        self.inner.text_form()
    }
    fn command_kind(&self, start: &[u8]) -> u32 {
        self.inner.command_kind(start)
    }
    fn faults_in_use(&self) -> Option<TypeFaults> {
        self.inner.faults_in_use()
    }
    fn as_fix_acceptor(&mut self) -> Option<&mut dyn FixAcceptor> {
        self.inner.as_fix_acceptor()
    }
    fn begin(&mut self) {
        if self.tests_rollback {
            (self.hash_at_begin, self.trial_is_due) = (self.inner.state_hash(), true);
        }
        self.inner.begin();
    }
    fn keep(&mut self) {
        self.inner.keep();
    }
    fn roll_back(&mut self) {
        self.inner.roll_back();
        self.rollback_failed |=
            self.tests_rollback && self.inner.state_hash() != self.hash_at_begin;
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        if mem::take(&mut self.trial_is_due) {
            // The nested reply keeps the payload of a rejection out of the real one.
            let _ = reply.nested(|trial| self.inner.apply(context, command, trial).or(Ok(())));
            reply.truncate(0);
            self.roll_back();
            context.restart_transaction();
            self.inner.begin();
        }
        self.inner.apply(context, command, reply)
    }
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        self.inner.query(request, reply)
    }
    fn query_with(
        &self,
        context: &QueryContext<'_>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.inner.query_with(context, request, reply)
    }
    fn session_opened(&mut self, context: &Context<'_>) {
        self.inner.session_opened(context);
    }
    fn session_closed(&mut self, context: &Context<'_>, why: CloseReason) {
        self.inner.session_closed(context, why);
    }
    fn timer(&mut self, context: &Context<'_>, id: u64) -> Result<(), Rejection> {
        let result = self.inner.timer(context, id);
        self.fired = Some((id, result));
        result
    }
    fn role_changed(&mut self, role: Role) {
        self.inner.role_changed(role);
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        self.inner.snapshot(writer)
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.inner.restore(reader)
    }
    fn capacity(&self, index: usize) -> Option<Capacity> {
        self.inner.capacity(index)
    }
    fn set_limit(&mut self, index: usize, limit: u64) {
        self.inner.set_limit(index, limit);
    }
    fn reserve(&mut self, index: usize, room: u64) {
        self.inner.reserve(index, room);
    }
    fn state_hash(&self) -> u64 {
        self.inner.state_hash()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::built_in::echo::Echo;

    #[test]
    fn admission_sees_the_kinds_of_the_wrapped_service() {
        let probe = Probe::new(Box::new(Echo::new()));
        assert_eq!([b"a", b"b"].map(|command| probe.command_kind(command)), [97, 98]);
    }
}
