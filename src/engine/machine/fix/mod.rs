//! FIX sessions as part of a service's replicated state. `quorate-fix-gateway` has their gateway.
//!
//! The gateway turns each FIX message into a command, and writes a counterparty's *private stream*
//! to its connection. The session layer and the service run on every node, in the transaction that
//! applies the command. Files of the gateway are in `src/fix-gateway`, and the others in this folder.
//!
//! # The path of an order from a counterparty
//!
//! | Step | Where | File | Function |
//! |---|---|---|---|
//! | Split the connection's bytes into frames | gateway | `reader.rs` | `Reader::frame` |
//! | Validate the message | gateway | `inbound.rs` | `read`, `validate` |
//! | Apply the rate limit, and check the header | gateway | `inbound.rs` | `admit` |
//! | Wait for room in the connection's window | gateway | `inbound.rs` | `send` |
//! | Encode it as an [`Input`], and send it to the leader | gateway | `commands.rs` | `push`, `submit` |
//! | Append, commit and apply the command | cluster | | see `src/engine/replica/lib.rs` |
//! | Ignore a connection that has been replaced | session layer | `session/mod.rs` | [`apply`], `serve` |
//! | Check its `MsgSeqNum`, and keep it if it follows a gap | session layer | `session/layer/inbound.rs` | `receive`, `hold` |
//! | Consume its number, and call the service | session layer | `session/layer/inbound.rs` | `handle` |
//! | Execute the order | service | | [`Application::message`] |
//!
//! # The path of a report to that counterparty
//!
//! | Step | Where | File | Function |
//! |---|---|---|---|
//! | Send it, in the order's transaction or a later one | service | | [`Sessions::send`] |
//! | Choose the path for this kind of counterparty | session layer | `session/outbound/carry.rs` | `send_with` |
//! | Give it a number | session layer | `session/outbound/carry.rs` | `append` |
//! | Publish it on the private stream | session layer | `session/mod.rs` | `store` |
//! | Keep a copy | session layer | `session/outbound/unconfirmed.rs` | `add_copy` |
//! | Read the stream, and complete the message | gateway | `outbound.rs` | `fill`, `take_record` |
//! | Write it to the connection | gateway | `outbound.rs` | `flush` |
//! | Drop the copy once the counterparty has confirmed it | session layer | `session/outbound/carry.rs` | `take_evidence` |
//!
//! # The path of an order to a dialled counterparty
//!
//! A counterparty that a gateway dials is a *venue*, and the state of its session is a *line*. The
//! line's *register* follows each order, so that an operator's `fix cancel` or `fix kill` can tell
//! whether the order has ended. The table shows the newest feature level.
//!
//! | Step | Where | File | Function |
//! |---|---|---|---|
//! | Send it | service | | [`Sessions::send`] |
//! | Tell it from the session's own messages | session layer | `session/outbound/orders.rs` | `send_to_dialled` |
//! | Enter it in the register | session layer | `session/kill_switch/register/requests.rs` | `Register::enter` |
//! | Queue it, unless it may leave at once | session layer | `session/outbound/queue.rs` | `queue_message` |
//! | Release it, or give it up when it is too old | session layer | `session/outbound/queue.rs` | `release_queued` |
//! | Give it a number, publish it, and keep a copy | session layer | `session/outbound/queue.rs` | `transmit` |
//! | Note its number in the register | session layer | `session/kill_switch/register/requests.rs` | `note_transmitted` |
//! | Read the stream | gateway | `outbound.rs` | `fill`, `take_record` |
//! | Complete the message, or withhold it if it is too old by now | gateway | `outlet.rs` in this folder | `Outlet::take` |
//! | Write it to the connection | gateway | `outbound.rs` | `flush` |
//! | Drop the copy once the venue has echoed a later TestRequest | session layer | `session/outbound/orders.rs` | `take_echo` |
//!
//! The service learns of an order that was given up from [`Notice::Undelivered`].
//!
//! # The path of the venue's answer
//!
//! It arrives like an order from a counterparty. `handle` shows it to the register before it calls the service.
//!
//! | Step | Where | File | Function |
//! |---|---|---|---|
//! | Pass it to the register | session layer | `session/kill_switch/kill.rs` | `follow_cancels` |
//! | Find the order that it names | session layer | `session/kill_switch/register/answer.rs` | `Register::take` |
//! | Decide what it proves about that order | session layer | `session/kill_switch/register/order.rs` | `Order::take` |
//! | Handle a report, unless it only answers the register's own status request | service | | [`Application::message`] |
//! | Or handle a Reject or a BusinessMessageReject | service | | [`Application::notice`] |

#[doc(hidden)]
pub mod additions;
mod buffer;
#[doc(hidden)]
pub mod deadlines;
#[doc(hidden)]
pub mod dialect;
pub(crate) mod dictionary;
#[doc(hidden)]
pub mod file;
#[doc(hidden)]
pub mod input;
#[doc(hidden)]
pub mod liveness;
mod logon;
pub(crate) mod message;
mod order_state;
pub(crate) mod outgoing;
#[doc(hidden)]
pub mod outlet;
#[doc(hidden)]
pub mod record;
mod recycled;
#[doc(hidden)]
pub mod resend;
#[doc(hidden)]
pub mod schedule;
mod secret;
pub(crate) mod session;
pub mod tag;
#[doc(hidden)]
pub mod terms;
#[doc(hidden)]
pub mod throttle;
mod validate;
pub(crate) mod value;
mod version;
#[doc(hidden)]
pub mod window;
#[doc(hidden)]
pub mod wire;

pub use dictionary::{Dictionary, DictionaryError};
pub use input::Input;
pub use logon::{Logon, LogonError};
pub use message::{Field, Message};
pub use order_state::OrderState;
pub use outgoing::Outgoing;
pub use record::message_text;
#[doc(hidden)]
pub use session::PlantedBug;
pub use session::{
    Application, BusinessReject, Notice, OrderNews, Sessions, apply, session_closed,
};
pub use value::{Decimal, FieldValue};
pub use version::Version;
pub use wire::{BODY_BYTES_MAX, Frame};
