//! The answer to the admin command `rotate show`: one member's keys and certificate. It holds no secret.

use core::net::SocketAddr;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::runtime::security::certificates::renewal::Holdings;
use crate::stream::auth::rotation::Phase;

/// `docs/reference/status.md` describes the keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MemberKeys {
    pub(crate) phase: Option<Phase>,
    pub(crate) group: Vec<u8>,
    pub(crate) client: Vec<u8>,
    pub(crate) new_client_key: Option<u8>,
    pub(crate) new_identity_key: Option<u8>,
    pub(crate) certificate_until: Option<String>,
    pub(crate) certificates: Option<Holdings>,
    /// Why the node cannot replace its key file.
    pub(crate) key_file_problem: Option<String>,
    pub(crate) certificate_file_problem: Option<String>,
    /// Why the node's last step has failed.
    pub(crate) problem: Option<String>,
    pub(crate) old_key_subscribers: Named<SocketAddr>,
    /// Only the leader knows them, while the rotation waits for the operator.
    pub(crate) old_key_users: Option<OldKeyUsers>,
}

impl Serialize for Phase {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Phase {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Self::of_name(&String::deserialize(input)?).ok_or_else(|| Error::custom("unknown phase"))
    }
}

/// A count, and the first few of what it counts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Named<T> {
    pub(crate) count: usize,
    pub(crate) first: Vec<T>,
}

/// Who would be locked out if the rotation finished now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OldKeyUsers {
    pub(crate) sessions: Named<OldKeySession>,
    /// Sessions whose client has not connected to this leader, so that its key is unknown.
    pub(crate) unconnected_sessions: usize,
    /// Identities whose credential comes from an old identity key.
    pub(crate) credentials: Named<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OldKeySession {
    pub(crate) session: u64,
    pub(crate) address: SocketAddr,
    /// The member that forwards the client's datagrams. It signs them again, which hides the client's key.
    pub(crate) forwarded_by: Option<u16>,
}
