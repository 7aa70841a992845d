//! The sites in a node's status, and the answer to the admin command `sites`.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::counted::counted;

counted! {
    /// One site, as a node sees it.
    #[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Site {
        /// The site's name.
        pub name: String,
        /// `active` or `standby`. During a switch, the target is `activating`, and a site that still
        /// votes is `deactivating`.
        pub state: String,
        /// The site's nodes.
        pub members: Vec<u16>,
        /// The members that vote.
        pub voters: Vec<u16>,
        /// The members that answer.
        pub reachable: Vec<u16>,
        /// The members that vote while the site is active, can write to disk, and lag by at most a second.
        pub current: Vec<u16>,
        /// Reachable members whose log ends in another generation.
        pub other_history: Vec<u16>,
        /// Whether `current` is a majority of the members that vote while the site is active, and
        /// one of them hears enough members to lead.
        /// Metric by `site`: `quorate_site_ready`.
        pub ready: bool,
        /// The entries that the site's most advanced member lacks, or null if that is unknown.
        /// Metric by `site`: `quorate_site_lag_entries`.
        pub lag_entries: Option<u64>,
        /// The age of the oldest of those entries, or null if that is unknown.
        /// Metric by `site`: `quorate_site_lag_seconds`.
        pub lag_seconds: Option<f64>,
    }
}

impl Site {
    pub const ACTIVE: &str = "active";
    pub const ACTIVATING: &str = "activating";
    pub const DEACTIVATING: &str = "deactivating";
    pub const STANDBY: &str = "standby";
}

/// Everything but the name, in one line.
impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, ", self.state, if self.ready { "ready" } else { "NOT READY" })?;
        match self.lag_entries.zip(self.lag_seconds) {
            Some((entries, seconds)) => write!(f, "lag {entries} entries ({seconds:.3} s)")?,
            None => f.write_str("lag unknown")?,
        }
        write!(f, ", members {:?}, {} reachable", self.members, self.reachable.len())?;
        if !self.other_history.is_empty() {
            write!(f, ", {} in another generation", self.other_history.len())?;
        }
        Ok(())
    }
}

/// The answer to `sites`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SiteList {
    pub sites: Vec<Site>,
    /// On the leader: the target of a switch that it is still checking.
    pub checking: Option<String>,
    /// On the leader: why it refused the last switch.
    pub refusal: Option<String>,
}
