//! The encoding of the engine's own types in messages and stored values.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::service::fix_acceptor::Ending;
use crate::service::{CloseReason, IdentityName, StreamName};
use crate::types::{ClientSequence, Sequence, SessionId, Timestamp};

macro_rules! as_text {
    ($name:ident) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_newtype_struct(stringify!($name), self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                #[derive(Deserialize)]
                struct $name(String);

                $name::deserialize(deserializer)?.0.parse().map_err(D::Error::custom)
            }
        }
    };
}

as_text!(IdentityName);
as_text!(StreamName);

macro_rules! as_number {
    ($($name:ident),*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_newtype_struct(stringify!($name), &self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                #[derive(Deserialize)]
                struct $name(u64);

                Ok(Self($name::deserialize(deserializer)?.0))
            }
        }
    )*};
}

as_number!(ClientSequence, Sequence, SessionId, Timestamp);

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
