//! Keeps outbound messages until they have arrived, or until their loss has been announced.
//!
//! A counterparty that connects gets each message at once, and `unconfirmed` keeps a copy. For one that a gateway
//! dials, `orders` puts the message into the `queue`.

pub(super) mod carry;
pub(super) mod copies;
pub(super) mod exposure;
pub(super) mod intake;
pub(super) mod orders;
pub(super) mod purge;
pub(super) mod queue;
pub(super) mod unconfirmed;
