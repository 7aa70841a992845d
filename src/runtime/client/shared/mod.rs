//! A client that threads and async tasks share. A background thread polls its session.

mod driver;
mod pending;

use std::convert::Infallible;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use self::driver::{Link, Work};
pub use self::pending::{ClientError, Pending};
use super::file::ClientConfig;
use crate::client::Outcome;
use crate::service::Rejection;
use crate::typed::{MACHINE_ERROR, Machine, Message};

/// A session with a group, for blocking and async code.
///
/// `M` is the group's [`Machine`]. For a service of raw bytes, write `Client` without a parameter.
/// Every call queues its request at once and returns a [`Pending`] result: `.await` it under any
/// runtime, or block with [`wait`](Pending::wait). To pipeline, make several calls before waiting.
/// Commands are applied exactly once, in the order of the calls, through failovers.
///
/// ```no_run
/// let client: quorate::Client = quorate::Client::connect("client.toml").wait()?;
/// let (first, second) = (client.execute(b"one"), client.execute(b"two"));
/// println!("{:?} {:?}", first.wait()?, second.wait()?);
/// client.close().wait()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Clones share the session. A background thread keeps it alive, and closes it when the last clone
/// is dropped. If the group expires the session, the outstanding requests fail and the next request
/// opens a new one. For the lowest latency, poll a [`HostClient`](crate::HostClient) instead.
pub struct Client<M = Untyped> {
    link: Arc<Link>,
    timeout: Duration,
    machine: PhantomData<fn(M)>,
}

/// The parameter of a [`Client`] whose messages are raw bytes.
#[derive(Debug)]
pub enum Untyped {}

impl<M> Clone for Client<M> {
    fn clone(&self) -> Self {
        self.with_timeout(self.timeout)
    }
}

impl<M> std::fmt::Debug for Client<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl<M> Client<M> {
    /// Returns a handle to the same session whose requests time out after `timeout`.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { link: Arc::clone(&self.link), timeout, machine: PhantomData }
    }
}

impl<M: 'static> Client<M> {
    /// Reads a client file and opens a session. See [`ClientConfig`].
    pub fn connect(path: impl AsRef<Path>) -> Pending<Self> {
        match ClientConfig::load(path) {
            Ok(config) => Self::connect_with(config),
            Err(error) => Pending::failed(ClientError::File(error)),
        }
    }

    /// Opens a session.
    pub fn connect_with(config: ClientConfig) -> Pending<Self> {
        let timeout = config.timeout;
        match Link::start(config) {
            Ok(link) => {
                let client = Self { link: Arc::new(link), timeout, machine: PhantomData };
                let opened = client.link.submit(Work::Open, timeout);
                Pending::new(opened, move |_, _| Ok(client))
            }
            Err(error) => Pending::failed(ClientError::NotSent(error.to_string())),
        }
    }

    /// Waits for the requests queued so far, and closes the session. A clone that is used
    /// afterwards opens a new session.
    pub fn close(self) -> Pending<()> {
        Pending::new(self.link.submit(Work::Close, self.timeout), |_, _| Ok(()))
    }
}

impl Client {
    /// Sends a command. The result is the service's reply.
    pub fn execute(&self, command: &[u8]) -> Pending<Vec<u8>> {
        Pending::new(self.link.submit(Work::Command(command.to_vec()), self.timeout), reply)
    }

    /// Sends a read-only query to the leader. It is not ordered with commands that are in flight.
    pub fn query(&self, query: &[u8]) -> Pending<Vec<u8>> {
        Pending::new(self.link.submit(Work::Query(query.to_vec()), self.timeout), reply)
    }
}

impl<M: Machine> Client<M> {
    /// Sends a command. An error of the machine arrives as [`ClientError::Service`].
    pub fn execute(&self, command: &M::Command) -> Pending<M::Reply, M::Error> {
        self.typed(Work::Command, command, M::Error::decode)
    }

    /// Sends a read-only query to the leader. It is not ordered with commands that are in flight.
    pub fn query(&self, query: &M::Query) -> Pending<M::Answer> {
        self.typed(Work::Query, query, |_| None::<Infallible>)
    }

    fn typed<T: Message, E: Send + 'static>(
        &self,
        work: fn(Vec<u8>) -> Work,
        request: &impl Message,
        error: fn(&[u8]) -> Option<E>,
    ) -> Pending<T, E> {
        let mut bytes = Vec::new();
        if let Err(error) = request.encode(&mut bytes) {
            return Pending::failed(ClientError::NotSent(format!("cannot encode it: {error}")));
        }
        Pending::new(self.link.submit(work(bytes), self.timeout), move |outcome, bytes| {
            if outcome == (Outcome::Rejected { code: MACHINE_ERROR.0 })
                && let Some(error) = error(&bytes)
            {
                return Err(ClientError::Service(error));
            }
            let bytes = reply(outcome, bytes)?;
            T::decode(&bytes).ok_or(ClientError::Undecodable(bytes))
        })
    }
}

fn reply<E>(outcome: Outcome, bytes: Vec<u8>) -> Result<Vec<u8>, ClientError<E>> {
    match outcome {
        Outcome::Applied => Ok(bytes),
        Outcome::Rejected { code } => Err(ClientError::Rejected(Rejection(code), bytes)),
        Outcome::TooLong => Err(ClientError::NotSent("it exceeds the size limit".to_owned())),
        Outcome::Forgotten | Outcome::Unknown => Err(ClientError::Unknown),
    }
}
