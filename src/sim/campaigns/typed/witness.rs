//! Reports what an instance of the typed service has done in each entry. A node has several: its
//! core's, and those that replay the log for a snapshot.

use core::ops::RangeInclusive;
use std::io::{self, Read, Write};

use crossbeam_channel::Sender;

use super::contents::Contents;
use quorate_base::types::Sequence;
use quorate_machine::service::{CloseReason, Context, Rejection, Reply, Service, TextForm};
use quorate_machine::typed::Machine;

/// The state is copied after one entry in this many.
const COPY_EVERY: u64 = 32;

/// The result and the reply of a command, a timer or a hook.
pub(super) type Call = (Result<(), Rejection>, Vec<u8>);

pub(super) struct Report {
    pub(super) entry: Sequence,
    pub(super) calls: Vec<Call>,
    pub(super) contents: Contents,
    pub(super) state_hash: u64,
    /// Now and then, the contents and the state hash of a copy that was made through a snapshot.
    pub(super) copy: Option<io::Result<(Contents, u64)>>,
    /// This is the instance's first report since it has read a snapshot.
    pub(super) follows_restore: bool,
}

pub(super) struct Witness<M> {
    machine: M,
    reports: Sender<Report>,
    entry: Sequence,
    calls: Vec<Call>,
    is_restored: bool,
}

impl<M: Machine<Query = (), Answer = Contents> + Default> Witness<M> {
    pub(super) fn new(reports: Sender<Report>) -> Self {
        let machine = M::default();
        Self { machine, reports, entry: Sequence(0), calls: Vec::new(), is_restored: false }
    }

    fn note(&mut self, context: &Context<'_>, result: Result<(), Rejection>, reply: &[u8]) {
        self.entry = context.sequence;
        self.calls.push((result, reply.to_vec()));
    }

    /// A node tests its snapshots and drops a wrong one, so no instance would ever read that.
    fn copy(&self) -> io::Result<(Contents, u64)> {
        let mut snapshot = Vec::new();
        Service::snapshot(&self.machine, &mut snapshot)?;
        let mut copy = M::default();
        Service::restore(&mut copy, &mut &snapshot[..])?;
        Ok((Machine::query(&copy, ()), Service::state_hash(&copy)))
    }

    fn report(&mut self) {
        let report = Report {
            entry: self.entry,
            calls: core::mem::take(&mut self.calls),
            contents: Machine::query(&self.machine, ()),
            state_hash: Service::state_hash(&self.machine),
            copy: self.entry.0.is_multiple_of(COPY_EVERY).then(|| self.copy()),
            follows_restore: core::mem::take(&mut self.is_restored),
        };
        self.reports.send(report).expect("the campaign outlives its nodes' steps");
    }

    fn report_hook(&mut self, context: &Context<'_>) {
        self.note(context, Ok(()), &[]);
        self.report();
    }
}

impl<M: Machine<Query = (), Answer = Contents> + Default> Service for Witness<M> {
    fn name(&self) -> &'static str {
        self.machine.name()
    }
    fn version(&self) -> u32 {
        self.machine.version()
    }
    fn versions(&self) -> RangeInclusive<u32> {
        self.machine.versions()
    }
    fn text_form(&self) -> Option<&dyn TextForm> {
        self.machine.text_form()
    }
    fn command_kind(&self, start: &[u8]) -> u32 {
        self.machine.command_kind(start)
    }
    fn begin(&mut self) {
        self.machine.begin();
    }
    fn keep(&mut self) {
        Service::keep(&mut self.machine);
        self.report();
    }
    fn roll_back(&mut self) {
        Service::roll_back(&mut self.machine);
        self.report();
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let result = Service::apply(&mut self.machine, context, command, reply);
        self.note(context, result, reply.written());
        result
    }
    fn timer(&mut self, context: &Context<'_>, id: u64) -> Result<(), Rejection> {
        let result = Service::timer(&mut self.machine, context, id);
        self.note(context, result, &[]);
        result
    }
    fn session_opened(&mut self, context: &Context<'_>) {
        Service::session_opened(&mut self.machine, context);
        self.report_hook(context);
    }
    fn session_closed(&mut self, context: &Context<'_>, why: CloseReason) {
        Service::session_closed(&mut self.machine, context, why);
        self.report_hook(context);
    }
    fn upgrade(&mut self, context: &Context<'_>, from: u32) {
        Service::upgrade(&mut self.machine, context, from);
        self.report_hook(context);
    }
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        Service::query(&self.machine, request, reply)
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        Service::snapshot(&self.machine, writer)
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.is_restored = true;
        Service::restore(&mut self.machine, reader)
    }
    fn state_hash(&self) -> u64 {
        Service::state_hash(&self.machine)
    }
}
