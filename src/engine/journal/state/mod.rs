//! The small files beside the log: the term and vote, and what a node records about its service.

pub mod description;
pub mod divergence;
pub mod history_notes;
pub mod node_state;
pub mod peer_notes;
pub mod recorded_end;
pub mod replay_hashes;
pub mod service_name;
pub mod start_notes;
