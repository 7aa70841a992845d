//! The service of a simulated node: the ledger, or a user's service in its place.

use core::ops::{Deref, RangeInclusive};
use std::io::{self, Read, Write};

use super::guest::unpadded;
use super::ledger::Ledger;
use crate::world::plan::Plan;
use quorate_machine::service::fix_acceptor::FixAcceptor;
use quorate_machine::service::{
    Capacity, CloseReason, Context, QueryContext, Rejection, Reply, Role, Service, TextForm,
};

/// Dereferences to the ledger, which stays empty beside a guest.
pub(crate) struct SimService {
    ledger: Ledger,
    guest: Option<Box<dyn Service>>,
}

impl SimService {
    pub(crate) fn of(plan: &Plan, build: u32, ledger: Ledger) -> Self {
        Self { ledger, guest: plan.guest.as_ref().map(|guest| guest.instance(build)) }
    }

    pub(crate) const fn has_guest(&self) -> bool {
        self.guest.is_some()
    }

    fn active(&self) -> &dyn Service {
        self.guest.as_deref().unwrap_or(&self.ledger)
    }

    fn active_mut(&mut self) -> &mut dyn Service {
        self.guest.as_deref_mut().unwrap_or(&mut self.ledger)
    }
}

impl Deref for SimService {
    type Target = Ledger;

    fn deref(&self) -> &Ledger {
        &self.ledger
    }
}

impl Service for SimService {
    fn name(&self) -> &'static str {
        self.active().name()
    }
    fn as_fix_acceptor(&mut self) -> Option<&mut dyn FixAcceptor> {
        self.ledger.as_fix_acceptor()
    }
    fn version(&self) -> u32 {
        self.active().version()
    }
    fn versions(&self) -> RangeInclusive<u32> {
        self.active().versions()
    }
    fn set_version(&mut self, version: u32) {
        self.active_mut().set_version(version);
    }
    fn upgrade(&mut self, context: &Context<'_>, from: u32) {
        self.active_mut().upgrade(context, from);
    }
    fn text_form(&self) -> Option<&dyn TextForm> {
        self.active().text_form()
    }
    fn command_kind(&self, start: &[u8]) -> u32 {
        self.active().command_kind(start)
    }
    fn begin(&mut self) {
        self.active_mut().begin();
    }
    fn keep(&mut self) {
        self.active_mut().keep();
    }
    fn roll_back(&mut self) {
        self.active_mut().roll_back();
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        match &mut self.guest {
            Some(guest) => guest.apply(context, unpadded(command), reply),
            None => self.ledger.apply(context, command, reply),
        }
    }
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        self.active().query(request, reply)
    }
    fn query_with(
        &self,
        context: &QueryContext<'_>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.active().query_with(context, request, reply)
    }
    fn session_opened(&mut self, context: &Context<'_>) {
        self.active_mut().session_opened(context);
    }
    fn session_closed(&mut self, context: &Context<'_>, why: CloseReason) {
        self.active_mut().session_closed(context, why);
    }
    fn timer(&mut self, context: &Context<'_>, id: u64) -> Result<(), Rejection> {
        self.active_mut().timer(context, id)
    }
    fn role_changed(&mut self, role: Role) {
        self.active_mut().role_changed(role);
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        self.active().snapshot(writer)
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.active_mut().restore(reader)
    }
    fn capacity(&self, index: usize) -> Option<Capacity> {
        self.active().capacity(index)
    }
    fn set_limit(&mut self, index: usize, limit: u64) {
        self.active_mut().set_limit(index, limit);
    }
    fn reserve(&mut self, index: usize, room: u64) {
        self.active_mut().reserve(index, room);
    }
    fn state_hash(&self) -> u64 {
        self.active().state_hash()
    }
}
