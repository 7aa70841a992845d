//! What the session layer knows about a counterparty from feature level 5.

use serde::{Deserialize, Serialize};

use super::Version;
use super::input::Policy;
use super::schedule::Schedule;

/// The settings that come with a Logon. They are the only way in which the gateway's file reaches
/// the replicated state, because nodes have no dictionary and no time zones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Terms {
    #[doc(hidden)]
    pub policy: Policy,
    pub schedule: Schedule,
    #[doc(hidden)]
    pub version: Version,
}
