//! Tells an event loop which requests of a shared client have ended.

use std::collections::VecDeque;
use std::ffi::c_int;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, Mutex, PoisonError};

use crate::boundary::{call, create, free, required};
use crate::status::{Failure, Status};

/// A queue of tokens for an event loop: see quorate_pending_notify.
pub struct Notifier(pub(crate) Arc<Tokens>);

/// `reader` holds one datagram while the queue has tokens, and none otherwise.
pub(crate) struct Tokens {
    queue: Mutex<VecDeque<u64>>,
    reader: UnixDatagram,
    writer: UnixDatagram,
}

impl Tokens {
    fn new() -> io::Result<Self> {
        let (reader, writer) = UnixDatagram::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self { queue: Mutex::default(), reader, writer })
    }

    pub(crate) fn push(&self, token: u64) {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        if queue.is_empty() {
            // Both ends are open and the socket is empty, so this succeeds.
            let _ = self.writer.send(&[0]);
        }
        queue.push_back(token);
    }

    fn pop(&self) -> Option<u64> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let token = queue.pop_front()?;
        if queue.is_empty() {
            let _ = self.reader.recv(&mut [0]);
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
        let tokens = Tokens::new().map_err(|error| {
            Failure::new(Status::QUORATE_SYSTEM, format_args!("cannot create sockets: {error}"))
        })?;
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
        let reader = &required(notifier, "notifier")?.0.reader;
        required(descriptor, "descriptor")?.write(reader.as_raw_fd());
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
