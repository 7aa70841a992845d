//! The arguments and answers of the admin commands for session names.

use serde::{Deserialize, Serialize};

use super::protocol::Hex;
pub use quorate_replica::clients::names::PAGE;

/// Why `finalize` and `doctor` ask an operator to set `expired_names`.
pub const INHERITED_FORGET: &str = "expired_names is `forget`, as before the upgrade: a session \
    name starts again at 0 after its session has expired";
/// The remedy for [`INHERITED_FORGET`].
pub const CHOOSE_EXPIRY: &str = "run `quorate set expired_names keep` if your gateways continue \
    their journal after an expiry, or `quorate set expired_names forget` if they start a new one";
/// What to do about suspended rows.
pub const RESOLVE_SUSPENDED: &str = "see `quorate names list`, and run `quorate names keep \
    IDENTITY NAME...` for the journals that continue; `quorate names end IDENTITY --suspended` \
    starts the others at 0";

/// The name of a session. It may contain any character, so a request has it as a JSON string.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionName(pub String);

/// The ids of 1 to [`PAGE`] rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowIds(pub Vec<u64>);

/// Who may open the name of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RowState {
    /// Its owner.
    Active,
    /// Nobody, because its credential was replaced or revoked.
    Retired,
    /// As `Retired`, and its identity can open no name without a row.
    Suspended,
    /// The credential that has renewed its own.
    Renewed,
    /// Whoever knows its nonce, because the row is from feature level 7.
    Unowned,
}

impl RowState {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Retired => "retired",
            Self::Renewed => "renewed",
            Self::Suspended => "suspended",
            Self::Unowned => "unowned",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedName {
    pub row: u64,
    /// This and the next two are `None` for an anonymous or unknown owner.
    pub identity: Option<String>,
    pub credential: Option<Hex>,
    /// The fingerprint of the credential's identity key.
    pub key: Option<Hex>,
    pub state: RowState,
    /// Whether its session is open.
    pub open: bool,
    /// The number of its last command.
    pub last: u64,
    /// The cluster time at which its session last opened or closed. It is 0 below feature level 8.
    pub used_ns: u64,
    /// The time since then, by the node's clock.
    pub idle_ms: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NamePage {
    pub names: Vec<ListedName>,
    /// Where a listing continues, or 0 at its end.
    pub below: u64,
}

/// `page` is `None` until the core has answered. The caller repeats the request with the same ticket.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NameAnswer {
    pub page: Option<NamePage>,
}
