//! The messages with which one client channel carries many sessions.
//!
//! A carried session has the usual handshake and messages. An *envelope*, a bare header, precedes
//! each message and names its session. For an authenticated session it also has the message's MAC,
//! so the channel itself needs no credential. A *slot* is the gateway's own index of a session.

/// Request: the next message belongs to session `client_sequence`. `received_through` is its MAC.
/// `reserved` is the sender's slot plus 1, or 0 from a gateway before release 0.1.4.
pub const REQUEST_ENVELOPE: u8 = 7;
/// Request: the payload is the body of a hello for slot `reserved`. `client_sequence` and
/// `received_through` stand for the `position` and `commit` of that datagram.
pub const REQUEST_HELLO: u8 = 8;
/// Answer: the next message belongs to session `client_sequence` in slot `code`. `sequence` is its MAC.
pub const ANSWER_ENVELOPE: u8 = 11;
/// Answer: the payload is the body of a welcome or refusal for slot `code`. `flags` is the kind of
/// that datagram, `sequence` its stamp, and `client_sequence` its flags of feature level 5.
pub const ANSWER_HANDSHAKE: u8 = 12;
/// Answer: the channel no longer carries epoch `sequence` of the session in slot `code`.
pub const ANSWER_DETACHED: u8 = 13;
