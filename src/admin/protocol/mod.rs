//! The admin protocol: a [`Request`] gets a [`Response`] or a [`Refusal`].
//!
//! On the wire a request is one line of text, and an answer is one JSON object. Programs and nodes
//! of different releases talk to each other, so that form never changes. Only `codec` knows it, and
//! only `codec` may recognise an error by its text.
//!
//! A request takes this path:
//!
//! 1. `AdminClient` gives it to an `AdminChannel`, which writes its line to the socket or to HTTPS.
//! 2. The control thread's `commands` parses the line, authorizes it, and forwards it or calls a handler.
//! 3. The handler returns an [`Answer`], which is audited and encoded.
//! 4. The channel decodes a refusal, and `AdminClient` decodes the response that its caller expects.
//!
//! The control thread never waits, so the caller polls in two cases. The answer to a forwarded
//! request is a number, with which `AdminChannel::await_relay` fetches the real answer. The answer
//! to a change says only that it has begun, and `AdminClient` then asks until it has ended.
//!
//! For example, `Engine::change_member` and `quorate member add` both call
//! `AdminClient::change_member`, which sends `Request::Member`. On the leader, the handler
//! `member_request::request` gives the change to `control::membership::changes`, and returns its
//! number. `AdminClient::commit_change` then sends `Request::Members` until the change with that
//! number has committed or failed.
//!
//! To add a command, add a row to the table in `request`, an arm to `ControlThread::execute`, and a
//! row to `docs/internals/admin-protocol.md`.

mod argument;
pub mod codec;
pub mod edges;
pub mod locations;
mod request;
pub mod response;
#[cfg(test)]
mod tests;
pub mod views;

pub use self::request::{
    Addresses, Form, Hex, MemberAction, MemberRequest, Owner, Request, Route, Scope, Setting,
};
pub use self::response::{Answer, Refusal, Reply, Response};

/// The path at which the HTTP server takes admin commands.
#[cfg(feature = "http")]
pub const HTTP_PATH: &str = "/admin";

/// An HTTPS client that offers this ALPN protocol always gets the node's certificate.
#[cfg(feature = "http")]
pub const NODE_PROTOCOL: &[u8] = b"quorate";
