//! What the leader and operators are told about session names.

use super::NameOwner;
use quorate_base::frame::controls::Who;
use quorate_base::frame::names::ExpiredNames;
use quorate_base::frame::output::IdentityName;
use quorate_base::types::{ClientSequence, Sequence, Timestamp};

/// One row of the table. It lacks the nonce, with which a client could open the name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct NameRow {
    /// The id of the name's first session.
    pub id: u64,
    pub owner: NameOwner,
    /// The number of its last command.
    pub last: ClientSequence,
    /// When its session last opened or closed.
    pub used: Timestamp,
    pub is_open: bool,
    /// Its credential was replaced or revoked.
    pub is_retired: bool,
    pub is_suspended: bool,
    /// It is suspended, but continues by itself, because its credential was only renewed.
    pub is_renewed: bool,
}

/// The setting `expired_names`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExpiryRule {
    pub value: ExpiredNames,
    /// The entry with which an operator chose the value, or 0.
    pub entry: Sequence,
    pub time: Timestamp,
    pub by: Who,
}

/// The totals of the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NameSummary {
    pub suspended: u64,
    /// The rows with an unknown owner.
    pub unowned: u64,
    /// `None` below feature level 8.
    pub expiry: Option<ExpiryRule>,
    /// How many rows this copy of the state has seen lose their credential without a suspension.
    pub restarted: u64,
    /// The identity of the last of those.
    pub last_restarted: Option<IdentityName>,
}

/// Why a client may not open a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameRefusal {
    /// The row of its nonce belongs to another credential.
    OtherOwner,
    /// The name has no row, and may be one of the identity's suspended rows.
    Suspended,
    /// The name may have a row under a credential that this one renews.
    Renewed {
        /// The identity also has rows that wait for an operator.
        has_held: bool,
    },
}
