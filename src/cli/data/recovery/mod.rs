//! What `recover` and `rejoin` do to a stopped node without a backup.

pub mod accept_loss;
pub mod confirmation;
pub mod discard;
pub mod rebuild;
pub mod set_aside;
pub mod since_fork;
pub mod stopped_node;
