//! The requests of a client whose messages are those of a [`Machine`].

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::{Client, ClientError, Completion, Operation, Pending, Response};
use quorate_base::types::Sequence;
use quorate_client::{Lag, ReadConsistency, StoredReply};
use quorate_machine::service::batch_items;
use quorate_machine::typed::{MACHINE_ERROR, Machine, Message, schema};

/// A queued request, or why it was not queued.
type Submitted = Result<oneshot::Receiver<Completion>, String>;

impl<M: Machine> Client<M> {
    /// Sends a command. An error of the machine arrives as [`ClientError::Service`].
    pub fn execute(&self, command: &M::Command) -> Pending<M::Reply, M::Error> {
        pending(self.command(command), M::Error::decode, |_, bytes| M::Reply::decode(bytes))
    }

    /// Like `execute`, but first blocks until the queue has room, at most for the client's timeout.
    ///
    /// Under strict order the command has its place from this call on: a later command of any
    /// thread or task first queues this one.
    pub fn send(&self, command: &M::Command) -> Pending<M::Reply, M::Error> {
        let queued = self.encode_command(command).map(|bytes| self.start_with_room(bytes));
        pending(queued, M::Error::decode, |_, bytes| M::Reply::decode(bytes))
    }

    /// Like `send`, for async code. The future ends when the command is queued. If it is dropped
    /// before that, the command is not sent, unless a later one has queued it under strict order.
    #[allow(clippy::async_yields_async)] // the caller awaits the reply separately, to pipeline
    pub fn send_async(
        &self,
        command: &M::Command,
    ) -> impl Future<Output = Pending<M::Reply, M::Error>> {
        let waiting = self.encode_command(command).map(|bytes| self.start_with_room_async(bytes));
        async move {
            let queued = match waiting {
                Ok(waiting) => Ok(waiting.await),
                Err(why) => Err(why),
            };
            pending(queued, M::Error::decode, |_, bytes| M::Reply::decode(bytes))
        }
    }

    /// Like `execute`, and also returns the sequence number of the command's log entry. Pass it as
    /// [`ReadConsistency::at_least`] to read your own write.
    pub fn execute_at(&self, command: &M::Command) -> Pending<(Sequence, M::Reply), M::Error> {
        pending(self.command(command), M::Error::decode, |(entry, _), bytes| {
            Some((entry, M::Reply::decode(bytes)?))
        })
    }

    /// Sends commands as one transaction. The first error rolls all of them back.
    pub fn execute_batch(&self, commands: &[M::Command]) -> Pending<Vec<M::Reply>, M::Error> {
        let encoded: Result<_, _> = commands.iter().map(|it| self.encode_command(it)).collect();
        let submitted = encoded.map(|batch| self.start(Operation::Batch(batch)));
        pending(submitted, M::Error::decode, |_, bytes| {
            batch_items(bytes).map(|item| M::Reply::decode(item.ok()?)).collect()
        })
    }

    /// Sends a read-only query to the leader. It is not ordered with unanswered commands.
    pub fn query(&self, query: &M::Query) -> Pending<M::Answer> {
        pending(self.ask(Operation::Query, query), |_| None, |_, bytes| M::Answer::decode(bytes))
    }

    /// Like `query`, but an error of [`Machine::query_with`] arrives as [`ClientError::Service`].
    pub fn try_query(&self, query: &M::Query) -> Pending<M::Answer, M::Error> {
        pending(self.ask(Operation::Query, query), M::Error::decode, |_, bytes| {
            M::Answer::decode(bytes)
        })
    }

    /// Reads one node's own state, which works without a leader. The service sees no identity.
    ///
    /// The client starts with the first member of its file, and moves on when a member is silent or
    /// cannot meet `demand`. If all fail, the error is [`ClientError::Unanswered`]. Up to 4,096 reads
    /// may be queued.
    pub fn query_local(
        &self,
        query: &M::Query,
        demand: ReadConsistency,
    ) -> Pending<(Lag, M::Answer), M::Error> {
        let submitted = self.ask(|query| Operation::LocalQuery(query, demand), query);
        pending(submitted, M::Error::decode, |(_, lag), bytes| lag.zip(M::Answer::decode(bytes)))
    }

    /// Decodes one of the replies of a [`Takeover`](quorate_client::Takeover), as `execute` would have.
    ///
    /// # Errors
    /// The command's own error, or [`ClientError::Undecodable`], as for the reply to a batch.
    pub fn stored_reply(&self, stored: &StoredReply) -> Result<M::Reply, ClientError<M::Error>> {
        let ended = Response::of(stored.outcome, stored.sequence, stored.reply.clone());
        decoded(ended, M::Error::decode, |_, bytes| M::Reply::decode(bytes))
    }

    fn command(&self, command: &M::Command) -> Submitted {
        Ok(self.start(Operation::Command(self.encode_command(command)?)))
    }

    /// A command counts as not sent if encoding it fails or panics.
    fn encode_command(&self, command: &M::Command) -> Result<Vec<u8>, String> {
        let encoded = catch_unwind(AssertUnwindSafe(|| self.encode(command)));
        if !matches!(encoded, Ok(Ok(_))) {
            self.report_unsent();
        }
        encoded.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn ask(&self, wrap: impl FnOnce(Vec<u8>) -> Operation, request: &impl Message) -> Submitted {
        Ok(self.start(wrap(self.encode(request)?)))
    }

    fn encode(&self, request: &impl Message) -> Result<Vec<u8>, String> {
        self.link.require(schema::<M>).encode_request(request)
    }
}

fn pending<T, E: Send + 'static>(
    submitted: Submitted,
    error: fn(&[u8]) -> Option<E>,
    decode: impl FnOnce((Sequence, Option<Lag>), &[u8]) -> Option<T> + Send + 'static,
) -> Pending<T, E> {
    let response = match submitted {
        Ok(response) => response,
        Err(why) => return Pending::failed(ClientError::NotSent(why)),
    };
    Pending::new(response, move |ended| decoded(ended, error, decode))
}

fn decoded<T, E>(
    ended: Result<Response, ClientError>,
    error: fn(&[u8]) -> Option<E>,
    decode: impl FnOnce((Sequence, Option<Lag>), &[u8]) -> Option<T>,
) -> Result<T, ClientError<E>> {
    if let Err(ClientError::Rejected(MACHINE_ERROR, bytes)) = &ended
        && let Some(error) = error(bytes)
    {
        return Err(ClientError::Service(error));
    }
    let Response { bytes, sequence, lag, .. } = ended.map_err(ClientError::widen)?;
    decode((sequence, lag.map(|lag| *lag)), &bytes).ok_or(ClientError::Undecodable(bytes))
}
