//! Messages between the programs on the nodes: the program's handle, and its queues to the control thread.

use core::fmt;
use core::marker::PhantomData;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TrySendError, bounded};

use quorate_base::limits::NODES_MAX;
use quorate_base::link::Wake;
use quorate_base::types::NodeId;
use quorate_control::controller::Controller;
pub use quorate_control::program_message::MESSAGE_BYTES_MAX;
use quorate_control::program_message::{BURST, MESSAGES_PER_SECOND, RateLimit};
use quorate_io::clock::SystemClock;
use quorate_machine::typed::Message;

/// The most received messages that wait for the program. A further one replaces the oldest.
const UNREAD_MAX: usize = 1024;

/// The receiver, or `None` for all other members, and the payload.
type Outgoing = (Option<NodeId>, Vec<u8>);
type Incoming = (NodeId, Vec<u8>);

/// Why a message was not sent or received.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// The encoding has this many bytes, which is more than [`MESSAGE_BYTES_MAX`].
    #[error("the message has {0} bytes; the limit is {MESSAGE_BYTES_MAX}")]
    TooLarge(usize),
    /// The message's `encode` has failed.
    #[error("cannot encode the message: {0}")]
    Encode(#[source] io::Error),
    /// The node has used up its rate, or is restarting. Try again later.
    #[error("too many messages; a node may send {MESSAGES_PER_SECOND} a second")]
    Busy,
    /// The receiver is not in this node's member list.
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    /// The cluster's feature level has no messages. No node returns this error.
    #[error("the cluster's feature level has no messages")]
    FeatureLevel,
    /// A message from this node was not of the expected type, and was dropped.
    #[error("cannot decode a message from node {0}")]
    Decode(NodeId),
    /// No message has arrived in time.
    #[error("no message has arrived")]
    Timeout,
    /// The node has stopped for good.
    #[error("the node has stopped")]
    Stopped,
}

/// Sends messages of type `M` to the programs on other members, and receives theirs.
///
/// Messages bypass the log and need no quorum. They may be lost or reordered, so never let one change
/// replicated state. All messengers of a node share one queue, and each message goes to one of them.
pub struct Messenger<M> {
    outbox: Sender<Outgoing>,
    inbox: Receiver<Incoming>,
    state: Arc<State>,
    message: PhantomData<fn(M) -> M>,
}

impl<M> Clone for Messenger<M> {
    fn clone(&self) -> Self {
        self.with_type()
    }
}

impl<M> fmt::Debug for Messenger<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Messenger").finish_non_exhaustive()
    }
}

impl<M> Messenger<M> {
    #[doc(hidden)]
    #[must_use]
    pub fn with_type<N>(&self) -> Messenger<N> {
        Messenger {
            outbox: self.outbox.clone(),
            inbox: self.inbox.clone(),
            state: Arc::clone(&self.state),
            message: PhantomData,
        }
    }
}

impl<M: Message> Messenger<M> {
    /// Queues a message for one member, which may be this node. It does not wait.
    ///
    /// # Errors
    /// Nothing was sent. `Ok` does not mean that the message arrives.
    pub fn send(&self, to: NodeId, message: &M) -> Result<(), MessageError> {
        if !self.state.members.get(usize::from(to.0)).is_some_and(|it| it.load(Ordering::Relaxed)) {
            return Err(MessageError::NotMember(to));
        }
        self.queue(Some(to), message)
    }

    /// Queues a message for all other members, including observers. It counts once towards the rate.
    ///
    /// # Errors
    /// As for [`Messenger::send`].
    pub fn broadcast(&self, message: &M) -> Result<(), MessageError> {
        self.queue(None, message)
    }

    /// Waits for the next message, and returns it with its sender.
    ///
    /// # Errors
    /// [`MessageError::Timeout`], [`MessageError::Decode`] or [`MessageError::Stopped`].
    pub fn receive(&self, timeout: Duration) -> Result<(NodeId, M), MessageError> {
        let (from, bytes) = self.inbox.recv_timeout(timeout).map_err(|error| match error {
            RecvTimeoutError::Timeout => MessageError::Timeout,
            RecvTimeoutError::Disconnected => MessageError::Stopped,
        })?;
        Ok((from, M::decode_request(&bytes, u32::MAX, true).ok_or(MessageError::Decode(from))?))
    }

    fn queue(&self, to: Option<NodeId>, message: &M) -> Result<(), MessageError> {
        let mut bytes = Vec::new();
        message.encode(&mut bytes).map_err(MessageError::Encode)?;
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(MessageError::TooLarge(bytes.len()));
        }
        if !self.state.rate.lock().unwrap_or_else(PoisonError::into_inner).admit(SystemClock.now())
        {
            return Err(MessageError::Busy);
        }
        self.outbox.try_send((to, bytes)).map_err(|error| match error {
            TrySendError::Full(_) => MessageError::Busy,
            TrySendError::Disconnected(_) => MessageError::Stopped,
        })?;
        if let Some(waker) = &*self.state.waker.lock().unwrap_or_else(PoisonError::into_inner) {
            waker.wake();
        }
        Ok(())
    }
}

/// The control thread takes neither lock, so no program can hold it up.
struct State {
    /// By node id.
    members: [AtomicBool; NODES_MAX],
    rate: Mutex<RateLimit>,
    waker: Mutex<Option<Arc<dyn Wake>>>,
}

/// The node's end. It outlives restarts, and the messengers notice when its last clone is dropped.
#[derive(Clone)]
pub struct MessagePort {
    pub messenger: Messenger<()>,
    outbox: Receiver<Outgoing>,
    inbox: Sender<Incoming>,
}

impl MessagePort {
    pub(crate) fn new() -> Self {
        let (to_node, outbox) = bounded(BURST);
        let (inbox, from_node) = bounded(UNREAD_MAX);
        let state = Arc::new(State {
            members: [const { AtomicBool::new(false) }; NODES_MAX],
            rate: Mutex::default(),
            waker: Mutex::default(),
        });
        let messenger =
            Messenger { outbox: to_node, inbox: from_node, state, message: PhantomData };
        Self { messenger, outbox, inbox }
    }

    /// Connects the control thread of a new start.
    pub(crate) fn attach(&self, waker: Arc<dyn Wake>) {
        *self.messenger.state.waker.lock().unwrap_or_else(PoisonError::into_inner) = Some(waker);
    }

    /// Publishes what a messenger checks before it accepts a message.
    pub(crate) fn follow(&self, controller: &Controller) {
        let state = &self.messenger.state;
        let mut listed = [false; NODES_MAX];
        for member in controller.members().list().members() {
            listed[usize::from(member.node().0)] = true;
        }
        for (member, is_listed) in state.members.iter().zip(listed) {
            member.store(is_listed, Ordering::Relaxed);
        }
    }

    pub(crate) fn outgoing(&self) -> impl Iterator<Item = Outgoing> {
        self.outbox.try_iter().take(BURST)
    }

    pub(crate) fn deliver(&self, from: NodeId, payload: &[u8]) {
        if self.inbox.is_full() {
            let _ = self.messenger.inbox.try_recv(); // the program may have made room meanwhile
        }
        let _ = self.inbox.try_send((from, payload.to_vec())); // there is no other sender
    }
}
