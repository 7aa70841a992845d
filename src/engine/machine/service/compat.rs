//! The released paths of public modules that are defined in the folders of `service`.

pub use super::built_in::book;
pub use super::built_in::echo;
pub use super::built_in::feature_gate;
pub use super::built_in::generator;
pub use super::built_in::lobster;
pub use super::built_in::sequencer;
