//! The sessions in which a gateway connects to the counterparty. `line` has the state of one such session.

pub(super) mod dial;
pub(super) mod gaps;
pub(super) mod initiator;
pub(super) mod line;
pub(super) mod reconcile;
pub(super) mod retry;
