//! The released paths of public modules that are defined elsewhere in `control`.

#[doc(hidden)]
pub use super::cluster::settings as controls;
#[doc(hidden)]
pub use super::cluster::stop as closing;
#[doc(hidden)]
pub use super::forced_recovery::rules as rejoin;
#[doc(hidden)]
pub use super::monitor::disk;
#[doc(hidden)]
pub use super::monitor::peer_progress as holdings;
#[doc(hidden)]
pub use super::monitor::state_hashes as hashes;

// A crate-private module cannot be re-exported, so these re-export its public items.

#[doc(hidden)]
pub mod changes {
    pub use crate::membership::changes::*;
}

#[doc(hidden)]
pub mod constants {
    pub use crate::admission::*;
}

#[doc(hidden)]
pub mod event_code {
    pub use crate::event::code::*;
}

#[doc(hidden)]
pub mod lane {
    pub use crate::catch_up::*;
}
