//! The result of one request of a shared client.

use std::mem::MaybeUninit;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

use quorate_sdk::client::shared::{yield_until, ClientError, Collector, Completion, Operation};

use crate::boundary::{call, required, Bytes};
use crate::notifier::{Listener, Notifier};
use crate::process::{free_own, interruptible, Owner};
use crate::status::{Failure, Result, Status};

/// A request of a quorate_shared, and later its result.
#[derive(Default)]
pub struct Pending {
    pub(crate) slot: Arc<Slot>,
    /// A client that exists only for this request.
    pub(crate) client: Option<quorate_sdk::client::shared::Client>,
    owner: Owner,
}

/// The reply to a request of a quorate_shared.
#[repr(C)]
#[derive(Default)]
pub struct Reply {
    /// The service's reply, or the payload of a rejection.
    pub bytes: Bytes,
    /// With QUORATE_REJECTED, the service's code. Codes from 0xFF00 are the engine's.
    pub rejection: u16,
}

/// Where a reply came from.
#[repr(C)]
pub struct ReplyInfo {
    /// The command's log entry, or the last entry that a local read reflects.
    pub sequence: u64,
    /// An upper bound of a local read's staleness; UINT64_MAX if there is none.
    pub staleness_ns: u64,
    /// The node that answered a local read; otherwise -1.
    pub node: i32,
}

#[derive(Default)]
pub(crate) struct Slot {
    completion: OnceLock<Arc<Completion>>,
    audience: Mutex<Audience>,
    ended: Condvar,
}

#[derive(Default)]
struct Audience {
    listener: Option<Listener>,
    /// Waking costs a system call even if nobody sleeps.
    has_sleepers: bool,
}

impl Slot {
    fn audience(&self) -> MutexGuard<'_, Audience> {
        self.audience.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn fill(&self, completion: Arc<Completion>) {
        let mut audience = self.audience();
        self.completion.get_or_init(|| completion);
        // Under the lock, so that no token is queued after `quorate_pending_free` has returned.
        if let Some(Listener(tokens, token)) = audience.listener.take() {
            tokens.push(token);
        }
        if audience.has_sleepers {
            drop(audience);
            self.ended.notify_all();
        }
    }
}

impl Collector for Slot {
    fn collect(&self, _: u64, completion: Completion) {
        self.fill(Arc::new(completion));
    }
}

impl Pending {
    pub(crate) fn start(
        client: &quorate_sdk::client::shared::Client,
        operation: Operation,
    ) -> Self {
        let pending = Self::default();
        client.submit(operation, pending.slot.clone(), 0);
        pending
    }

    pub(crate) fn wait(&self, timeout_ns: u64) -> Result<&Completion> {
        self.owner.check()?;
        let slot = &*self.slot;
        let has_ended = || slot.completion.get().is_some();
        interruptible(timeout_ns, "the request is still running", |wait| {
            if !wait.is_zero() && !yield_until(wait, has_ended) {
                let mut audience = slot.audience();
                audience.has_sleepers = true;
                drop(slot.ended.wait_timeout_while(audience, wait, |_| !has_ended()));
            }
            Ok(slot.completion.get().map(Arc::as_ref))
        })
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.slot.audience().listener = None;
    }
}

/// Waits up to `timeout_ns` for the request to end; 0 never blocks. Later calls give the same
/// result. The reply is valid until `pending` is freed.
///
/// QUORATE_AGAIN: the request is still running. Otherwise it has ended with QUORATE_OK,
/// QUORATE_REJECTED, QUORATE_NOT_SENT, QUORATE_UNKNOWN, or a status of quorate_shared_stopped. A
/// local read can also end with QUORATE_UNAVAILABLE. A JSON request can also end with QUORATE_UNTYPED,
/// QUORATE_UNDECODABLE, or QUORATE_INVALID, where the reply is the path of the wrong field.
#[no_mangle]
pub extern "C" fn quorate_pending_wait(
    pending: Option<&Pending>,
    timeout_ns: u64,
    reply: Option<&mut MaybeUninit<Reply>>,
) -> Status {
    call(|| {
        let reply = required(reply, "reply")?.write(Reply::default());
        let result = required(pending, "pending")?.wait(timeout_ns)?.result();
        let bytes: &[u8] = match result {
            Ok(response) => &response.bytes,
            Err(ClientError::Rejected(rejection, payload)) => {
                reply.rejection = rejection.0;
                payload
            }
            Err(ClientError::Undecodable(bytes)) => bytes,
            Err(ClientError::Unencodable { path, .. }) => path.as_bytes(),
            Err(_) => &[],
        };
        if !bytes.is_empty() {
            reply.bytes = bytes.into();
        }
        result.as_ref().map(drop).map_err(Failure::from)
    })
}

/// Describes the reply of a request that has succeeded. Otherwise it returns the status of
/// quorate_pending_wait. Never blocks.
#[no_mangle]
pub extern "C" fn quorate_pending_info(
    pending: Option<&Pending>,
    info: Option<&mut MaybeUninit<ReplyInfo>>,
) -> Status {
    call(|| {
        let info = required(info, "info")?;
        let response = required(pending, "pending")?.wait(0)?.result().as_ref()?;
        let lag = response.lag.as_deref();
        info.write(ReplyInfo {
            sequence: response.sequence.0,
            staleness_ns: lag.and_then(|lag| lag.lag_ns).unwrap_or(u64::MAX),
            node: lag.and_then(|lag| lag.node).map_or(-1, |node| node.0.into()),
        });
        Ok(())
    })
}

/// Queues `token` in `notifier` when the request ends, or at once if it has ended. A second call
/// replaces the first, if the request is still running.
#[no_mangle]
pub extern "C" fn quorate_pending_notify(
    pending: Option<&Pending>,
    notifier: Option<&Notifier>,
    token: u64,
) -> Status {
    call(|| {
        let tokens = &required(notifier, "notifier")?.0;
        let pending = required(pending, "pending")?;
        pending.owner.check()?;
        let mut audience = pending.slot.audience();
        if pending.slot.completion.get().is_some() {
            tokens.push(token);
        } else {
            audience.listener = Some(Listener(Arc::clone(tokens), token));
        }
        Ok(())
    })
}

/// Frees the result. It does not cancel a request that is still running, but does cancel its
/// notification unless the token is already queued.
#[no_mangle]
pub extern "C" fn quorate_pending_free(pending: Option<Box<Pending>>) {
    free_own(pending, |pending| pending.owner);
}
