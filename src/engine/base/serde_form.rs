//! The encoding of identifiers in a typed service's messages and stored values.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::frame::output::{IdentityName, StreamName};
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
