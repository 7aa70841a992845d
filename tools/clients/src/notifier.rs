//! Tells an event loop which requests have ended, and which subscribers have news.

use std::collections::VecDeque;
use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Wake;

use crate::boundary::{call, create, free, required};
use crate::status::{Failure, Result, Status};

/// A queue of tokens for an event loop: see quorate_pending_notify.
pub struct Notifier(pub(crate) Arc<Tokens>);

/// A descriptor that is readable between `ring` and `silence`, which must alternate.
pub(crate) struct Bell {
    reader: UnixDatagram,
    writer: UnixDatagram,
}

impl Bell {
    pub(crate) fn new() -> Result<Self> {
        let bell = UnixDatagram::pair().and_then(|(reader, writer)| {
            reader.set_nonblocking(true)?;
            writer.set_nonblocking(true)?;
            Ok(Self { reader, writer })
        });
        bell.map_err(|error| Failure::system(format_args!("cannot create sockets: {error}")))
    }

    pub(crate) fn ring(&self) {
        // Both ends are open and the socket is empty, so this succeeds.
        let _ = self.writer.send(&[0]);
    }

    pub(crate) fn silence(&self) {
        let _ = self.reader.recv(&mut [0]);
    }

    pub(crate) fn descriptor(&self) -> c_int {
        self.reader.as_raw_fd()
    }
}

pub(crate) struct Tokens {
    queue: Mutex<VecDeque<u64>>,
    bell: Bell,
}

/// Queues a token when it is woken.
pub(crate) struct Listener(pub(crate) Arc<Tokens>, pub(crate) u64);

impl Wake for Listener {
    fn wake(self: Arc<Self>) {
        self.0.push(self.1);
    }
}

impl Tokens {
    pub(crate) fn push(&self, token: u64) {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        if queue.is_empty() {
            self.bell.ring();
        }
        queue.push_back(token);
    }

    fn pop(&self) -> Option<u64> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let token = queue.pop_front()?;
        if queue.is_empty() {
            self.bell.silence();
        }
        Some(token)
    }
}

/// Creates an empty notifier.
#[no_mangle]
pub extern "C" fn quorate_notifier_new(
    notifier: Option<&mut MaybeUninit<*mut Notifier>>,
) -> Status {
    create(notifier, "notifier", || {
        let tokens = Tokens { queue: Mutex::default(), bell: Bell::new()? };
        Ok(Notifier(Arc::new(tokens)))
    })
}

/// Stores a file descriptor that is readable while tokens are queued. Only wait for it, with
/// poll or epoll. Do not read or close it.
#[no_mangle]
pub extern "C" fn quorate_notifier_descriptor(
    notifier: Option<&Notifier>,
    descriptor: Option<&mut MaybeUninit<c_int>>,
) -> Status {
    call(|| {
        let bell = &required(notifier, "notifier")?.0.bell;
        required(descriptor, "descriptor")?.write(bell.descriptor());
        Ok(())
    })
}

/// Takes the oldest token, or returns QUORATE_AGAIN if there is none. Never blocks.
#[no_mangle]
pub extern "C" fn quorate_notifier_next(
    notifier: Option<&Notifier>,
    token: Option<&mut MaybeUninit<u64>>,
) -> Status {
    call(|| {
        let token = required(token, "token")?;
        let next = required(notifier, "notifier")?.0.pop();
        token.write(next.ok_or(Failure::again("no request has ended"))?);
        Ok(())
    })
}

/// Frees the notifier. Remove its descriptor from the event loop first.
#[no_mangle]
pub extern "C" fn quorate_notifier_free(notifier: Option<Box<Notifier>>) {
    free(notifier);
}
