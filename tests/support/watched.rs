//! A service with hooks, through which a test observes it or plants a fault.
#![allow(dead_code)] // each test program uses a part of it

use std::borrow::Cow;
use std::io::{self, Read, Write};

use quorate::service::{CloseReason, Context, Rejection, Reply, Service};

/// The hooks around a service of type `S`.
pub(crate) trait Watch<S>: Send {
    /// A command is about to be applied.
    fn command(&mut self, _context: &Context<'_>, _command: &[u8]) {}
    /// The command that the service gets.
    fn rewrite(command: &[u8]) -> Cow<'_, [u8]> {
        command.into()
    }
    /// A query is about to be answered.
    fn query(&self, _request: &[u8]) {}
    /// A snapshot is about to be written. An error fails it.
    fn snapshot(&self, _service: &S) -> io::Result<()> {
        Ok(())
    }
    /// Turned into the service's state hash: 0 leaves it as it is.
    fn twist(&self) -> u64 {
        0
    }
}

/// The service and its watcher.
#[derive(Clone, Default)]
pub(crate) struct Watched<S, W> {
    pub(crate) service: S,
    pub(crate) watch: W,
}

impl<S: Service, W: Watch<S>> Service for Watched<S, W> {
    fn name(&self) -> &'static str {
        self.service.name()
    }
    fn begin(&mut self) {
        self.service.begin();
    }
    fn keep(&mut self) {
        self.service.keep();
    }
    fn roll_back(&mut self) {
        self.service.roll_back();
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.watch.command(context, command);
        self.service.apply(context, &W::rewrite(command), reply)
    }
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        self.watch.query(request);
        self.service.query(request, reply)
    }
    fn session_opened(&mut self, context: &Context<'_>) {
        self.service.session_opened(context);
    }
    fn session_closed(&mut self, context: &Context<'_>, why: CloseReason) {
        self.service.session_closed(context, why);
    }
    fn timer(&mut self, context: &Context<'_>, id: u64) -> Result<(), Rejection> {
        self.service.timer(context, id)
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        self.watch.snapshot(&self.service)?;
        self.service.snapshot(writer)
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.service.restore(reader)
    }
    fn state_hash(&self) -> u64 {
        self.service.state_hash() ^ self.watch.twist()
    }
}

/// Accepts every command and query, and keeps nothing.
#[derive(Clone, Default)]
pub(crate) struct Stateless;

impl Service for Stateless {
    fn name(&self) -> &'static str {
        "stateless"
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn apply(&mut self, _: &Context<'_>, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }
    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        0
    }
}
