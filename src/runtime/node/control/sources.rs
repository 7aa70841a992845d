//! What wakes the control thread: the control socket, the admin socket and other threads.

use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};

use crate::erased::AnyControl;
use quorate_admin::socket::{AdminSocket, FIRST_TOKEN, Line};
use quorate_base::link::Wake;
use quorate_sdk::environment::ControlNetwork;
use quorate_sdk::environment::error::SourceError;

const SOCKET: Token = Token(0);
const ADMIN: Token = Token(1);
const WAKER: Token = Token(2);
/// How soon an admin request whose answer was put off is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);
const _: () = assert!(WAKER.0 < FIRST_TOKEN);

/// The poll and its waker. They exist before the control network, which needs the waker.
#[derive(Debug)]
pub(crate) struct Bell {
    poll: Poll,
    waker: Arc<Waker>,
}

impl Bell {
    pub(crate) fn new() -> Result<Self, SourceError> {
        let poll = Poll::new().map_err(SourceError::Poll)?;
        let waker = Waker::new(poll.registry(), WAKER).map_err(SourceError::Poll)?;
        Ok(Self { poll, waker: Arc::new(waker) })
    }

    pub(crate) fn waker(&self) -> Arc<dyn Wake> {
        Arc::clone(&self.waker) as Arc<dyn Wake>
    }

    /// Registers the control network and binds the admin socket. With `others`, other users may connect to it.
    pub(crate) fn sources(
        self,
        network: AnyControl,
        admin: &Path,
        others: bool,
    ) -> Result<Sources, SourceError> {
        let poll = self.poll;
        let registry = poll.registry();
        for descriptor in network.descriptors() {
            let descriptor = descriptor.as_raw_fd();
            let registered =
                registry.register(&mut SourceFd(&descriptor), SOCKET, Interest::READABLE);
            registered.map_err(SourceError::Poll)?;
        }
        let admin = AdminSocket::open(admin, others, registry, ADMIN)
            .map_err(|error| SourceError::Admin { path: admin.into(), error })?;
        Ok(Sources { poll, ready: Events::with_capacity(64), network, admin })
    }
}

/// The control thread's sockets. They are opened before the thread starts, so that errors fail the node's start.
pub(crate) struct Sources {
    poll: Poll,
    ready: Events,
    pub(super) network: AnyControl,
    admin: AdminSocket,
}

impl Sources {
    /// Sleeps until a source is ready, a signal arrives or `timeout` passes.
    pub(super) fn wait(&mut self, timeout: Duration) -> io::Result<()> {
        let timeout = if self.admin.has_waiting() { timeout.min(RETRY_INTERVAL) } else { timeout };
        match self.poll.poll(&mut self.ready, Some(timeout)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            result => result,
        }
    }

    /// Makes `stream` end a wait when it becomes readable or closes.
    pub(super) fn watch(&self, stream: &impl AsRawFd) -> io::Result<()> {
        let registry = self.poll.registry();
        registry.register(&mut SourceFd(&stream.as_raw_fd()), SOCKET, Interest::READABLE)
    }

    /// Accepts admin connections, and calls `answer` for each complete request line, until it gives an answer.
    pub(super) fn serve_admin(&mut self, mut answer: impl FnMut(Line<'_>) -> Option<String>) {
        self.admin.retry(&mut answer);
        for event in &self.ready {
            match event.token() {
                ADMIN => self.admin.accept(self.poll.registry()),
                token if token.0 >= FIRST_TOKEN => self.admin.ready(token, &mut answer),
                _ => {}
            }
        }
    }
}
