//! The general form of a shared client's requests.

use std::ffi::c_void;

use quorate_base::limits::COMMAND_BYTES_MAX;
use quorate_base::types::NodeId;
use quorate_base::types::Sequence;
use quorate_client::Refusal;
use quorate_machine::typed::Schema;
use quorate_sdk::client::shared::Operation;

use crate::boundary;
use crate::config::ticket_of;
use crate::shared::{client_of, with_timeout, Shared};
use crate::status::{Failure, Result, Status};

/// A request's kind: one command.
pub const QUORATE_COMMAND: u32 = 0;
/// `count` separate commands, for quorate_queue_request. Their tokens count up from the given one.
pub const QUORATE_COMMANDS: u32 = 1;
/// `count` commands that are applied atomically. Split the reply with quorate_batch_next.
pub const QUORATE_BATCH: u32 = 2;
/// A linearizable read.
pub const QUORATE_QUERY: u32 = 3;
/// A read of one node's own state. It needs neither a session nor a leader.
pub const QUORATE_LOCAL_QUERY: u32 = 4;
/// Ends when the session is open.
pub const QUORATE_OPEN: u32 = 5;
/// Waits for the earlier requests. The reply is the text for quorate_config_set_ticket, without a NUL.
pub const QUORATE_TICKET: u32 = 6;
/// The reply is the input of quorate_schema_new.
pub const QUORATE_SCHEMA: u32 = 7;
/// As quorate_shared_close.
pub const QUORATE_CLOSE: u32 = 8;
/// Ends when the send queue has room, as quorate_shared_wait_room does, or with QUORATE_NOT_SENT.
pub const QUORATE_ROOM: u32 = 9;
/// quorate_shared_take_over without blocking. It must be the first request of a new client, and
/// `data` is the ticket, without a NUL. Read the result with quorate_pending_takeover.
pub const QUORATE_TAKE_OVER: u32 = 10;
/// As quorate_shared_end_session.
pub const QUORATE_END_SESSION: u32 = 11;
/// The rejection code whose payload is a typed service's error.
pub const QUORATE_SERVICE_ERROR: u16 = 1;
/// The rejection code of a message that a typed service cannot decode, or that needs a later
/// service version.
pub const QUORATE_UNKNOWN_MESSAGE: u16 = 2;
/// The rejection code of a command that missed its deadline. It has used its number, and does not stop
/// a client with strict order.
pub const QUORATE_COMMAND_EXPIRED: u16 = 0xFF23;

const _: () = assert!(QUORATE_COMMAND_EXPIRED == quorate_machine::service::Rejection::EXPIRED.0);
const _: () = assert!(QUORATE_SERVICE_ERROR == quorate_machine::typed::MACHINE_ERROR.0);
const _: () = assert!(QUORATE_UNKNOWN_MESSAGE == quorate_machine::typed::UNKNOWN_MESSAGE.0);

/// JSON is longer than the command that it becomes.
const JSON_BYTES_MAX: usize = 16 * COMMAND_BYTES_MAX;

/// The consistency that a local read requires.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Demand {
    /// The maximum staleness. 0 is linearizable, and UINT64_MAX accepts any state.
    pub within_ns: u64,
    /// The log entry that the answer must reflect, such as that of your own command.
    pub at_least: u64,
    /// How long a node may wait to meet these two.
    pub wait_ns: u64,
    /// The only node that may answer, or -1 to try each.
    pub node: i32,
}

/// A request of a quorate_shared. Set unused fields to 0.
#[repr(C)]
pub struct Request {
    /// QUORATE_COMMAND, or one of the kinds after it.
    pub kind: u32,
    /// For a typed service: each command or query, the reply and the payload of QUORATE_SERVICE_ERROR
    /// are JSON. The reply to a batch is an array. The library fetches the schema.
    pub json: bool,
    /// The command or query. Several commands follow each other.
    pub data: *const c_void,
    pub length: usize,
    /// The length of each command of QUORATE_COMMANDS or QUORATE_BATCH.
    pub lengths: *const usize,
    pub count: usize,
    /// 0 selects the configured timeout, or no timeout in a named session.
    pub timeout_ns: u64,
    /// For QUORATE_LOCAL_QUERY. NULL accepts any state of any node.
    pub demand: Option<&'static Demand>,
}

impl Request {
    /// A handle with the request's options.
    pub(crate) fn client(
        &self,
        shared: Option<&Shared>,
    ) -> Result<quorate_sdk::client::shared::Client> {
        // The earlier requests have their own timeouts, which may exceed the configured one.
        let is_last = matches!(self.kind, QUORATE_TICKET | QUORATE_CLOSE | QUORATE_END_SESSION)
            && self.timeout_ns == 0;
        let mut client = with_timeout(shared, if is_last { u64::MAX } else { self.timeout_ns })?;
        if let Some(node) = self.demand.map(|demand| demand.node).filter(|node| *node != -1) {
            let wrong =
                |_| Failure::invalid(format_args!("`node` is {node}; expected an id or -1"));
            client = client.reading_from(NodeId(node.try_into().map_err(wrong)?));
        }
        Ok(if self.json && self.kind != QUORATE_SCHEMA { client.with_json() } else { client })
    }

    /// The pointers must be NULL, or valid for their lengths.
    pub(crate) unsafe fn operation(&self) -> Result<Operation> {
        // SAFETY: the caller guarantees it.
        let data = unsafe { boundary::bytes(self.data, self.length) };
        Ok(match self.kind {
            QUORATE_COMMAND => Operation::Command(self.copy(data?)?),
            // SAFETY: the caller gives the same guarantee.
            QUORATE_BATCH => Operation::Batch(unsafe { self.commands() }?),
            QUORATE_QUERY => Operation::Query(self.copy(data?)?),
            QUORATE_LOCAL_QUERY => {
                let demand = self.demand.map(|&Demand { within_ns, at_least, wait_ns, .. }| {
                    quorate_client::ReadConsistency {
                        within_ns,
                        at_least: Sequence(at_least),
                        wait_ns,
                    }
                });
                Operation::LocalQuery(self.copy(data?)?, demand.unwrap_or_default())
            }
            QUORATE_OPEN => Operation::Open,
            QUORATE_TICKET => Operation::Ticket,
            QUORATE_SCHEMA => Operation::Query(Schema::QUERY.to_vec()),
            QUORATE_CLOSE => Operation::Close,
            QUORATE_END_SESSION => Operation::EndSession,
            QUORATE_ROOM => Operation::Room,
            QUORATE_TAKE_OVER => Operation::TakeOver(ticket_of(data?)?),
            kind => return Err(Failure::invalid(format_args!("`kind` cannot be {kind} here"))),
        })
    }

    /// As for [`Request::operation`].
    pub(crate) unsafe fn commands(&self) -> Result<Vec<Vec<u8>>> {
        // SAFETY: the caller guarantees it.
        let data = unsafe { boundary::bytes(self.data, self.length) }?;
        // SAFETY: the caller guarantees it.
        let commands = unsafe { boundary::split(data, self.lengths, self.count) }?;
        commands.into_iter().map(|command| self.copy(command)).collect()
    }

    pub(crate) fn has_commands(&self) -> bool {
        matches!(self.kind, QUORATE_COMMAND | QUORATE_COMMANDS | QUORATE_BATCH)
    }

    fn copy(&self, request: &[u8]) -> Result<Vec<u8>> {
        copy_at_most(request, if self.json { JSON_BYTES_MAX } else { COMMAND_BYTES_MAX })
    }
}

/// Copies a command. `data` must be NULL, or point to `length` bytes.
pub(crate) unsafe fn command_of(data: *const c_void, length: usize) -> Result<Operation> {
    // SAFETY: the caller guarantees it.
    within_limit(unsafe { boundary::bytes(data, length) }?).map(Operation::Command)
}

/// Passes on the status of a call that was to queue commands. A command that is refused here leaves
/// the same gap as one that the client refuses. After QUORATE_AGAIN, the program repeats the call.
pub(crate) fn keep_order(shared: Option<&Shared>, has_commands: bool, status: Status) -> Status {
    if has_commands && !matches!(status, Status::QUORATE_OK | Status::QUORATE_AGAIN) {
        client_of(shared).into_iter().for_each(quorate_sdk::client::shared::Client::report_unsent);
    }
    status
}

/// Copies a request, unless no cluster accepts its size.
pub(crate) fn within_limit(request: &[u8]) -> Result<Vec<u8>> {
    copy_at_most(request, COMMAND_BYTES_MAX)
}

fn copy_at_most(request: &[u8], bytes_max: usize) -> Result<Vec<u8>> {
    let bytes = request.len();
    if bytes > bytes_max {
        return Err(Failure::new(Status::QUORATE_TOO_LONG, Refusal::TooLong { bytes, bytes_max }));
    }
    Ok(request.to_vec())
}
