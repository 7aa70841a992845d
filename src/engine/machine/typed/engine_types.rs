//! The encoding of the engine's own types in messages and stored values.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::service::CloseReason;
use crate::service::fix_acceptor::Ending;

/// Stored values depend on this order.
#[derive(Serialize, Deserialize)]
#[serde(remote = "CloseReason", rename = "CloseReason")]
enum StoredReason {
    Asked,
    Silent,
    Operator,
    Protocol,
    GivenUp,
}

impl Serialize for CloseReason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredReason::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for CloseReason {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StoredReason::deserialize(deserializer)
    }
}

/// Stored values depend on this order, and admin answers on these names.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Ending", rename = "Ending", rename_all = "snake_case")]
enum StoredEnding {
    Done,
    NotLoggedOn,
    LoggedOn,
    NumbersMoved,
    CannotCancel,
    Failed(u16),
}

impl Serialize for Ending {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredEnding::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Ending {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StoredEnding::deserialize(deserializer)
    }
}
