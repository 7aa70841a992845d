//! The answer to the admin command `rotate show`: one member's keys and certificate. It holds no secret.

use core::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use quorate_sdk::security::certificates::renewal::Holdings;
use quorate_transport::auth::rotation::Phase;

/// The status pages in `docs` describe the keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberKeys {
    pub phase: Option<Phase>,
    pub group: Vec<u8>,
    pub client: Vec<u8>,
    pub new_client_key: Option<u8>,
    pub new_identity_key: Option<u8>,
    pub certificate_until: Option<String>,
    pub certificates: Option<Holdings>,
    /// Why the node cannot replace its key file.
    pub key_file_problem: Option<String>,
    pub certificate_file_problem: Option<String>,
    /// Why the node's last step has failed.
    pub problem: Option<String>,
    pub old_key_subscribers: Named<SocketAddr>,
    /// Only the leader knows them, while the rotation waits for the operator.
    pub old_key_users: Option<OldKeyUsers>,
    /// The hosts from which a reader or an idle client has just asked this node with an old key.
    #[serde(default)]
    pub old_key_hosts: Vec<IpAddr>,
    /// Only the leader knows them, while its certificate is not from its newest authority.
    #[serde(default)]
    pub edges_without_authority: Vec<EdgeWithoutAuthority>,
    /// The removed members in this node's list. `None` until the node has joined the cluster.
    pub removed: Option<Vec<u16>>,
    /// The removed members that may hold the group and client keys that stay in use.
    #[serde(default)]
    pub held_by_removed: Vec<u16>,
    /// The removed members that may hold the identity key that stays in use.
    #[serde(default)]
    pub identity_held_by_removed: Vec<u16>,
    #[serde(default)]
    pub aborting: bool,
}

/// A location whose edge is not known to trust the newest authority.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EdgeWithoutAuthority {
    pub location: String,
    pub connected: bool,
}

/// A count, and the first few of what it counts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Named<T> {
    pub count: usize,
    pub first: Vec<T>,
}

/// Who would be locked out if the rotation finished now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OldKeyUsers {
    pub sessions: Named<OldKeySession>,
    /// Sessions whose client has not connected to this leader, so that its key is unknown.
    pub unconnected_sessions: usize,
    /// Identities whose credential comes from an old identity key.
    pub credentials: Named<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OldKeySession {
    pub session: u64,
    pub address: SocketAddr,
    /// The member that forwards the client's datagrams. It signs them again, which hides the client's key.
    pub forwarded_by: Option<u16>,
}
