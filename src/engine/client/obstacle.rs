//! Why a client gets no session.

use core::fmt;

use quorate_base::limits::NODES_MAX;
use quorate_transport::stream::datagram::{
    REFUSE_ANONYMOUS_LIMIT, REFUSE_BAD_CREDENTIAL, REFUSE_BAD_KEY, REFUSE_BOOTSTRAPPING,
    REFUSE_IDENTITY_LIMIT, REFUSE_NAMES_SUSPENDED, REFUSE_NO_IDENTITY_KEY, REFUSE_OVERLOADED,
    REFUSE_SUPERSEDED, RefuseBody, RefuseReason,
};

/// Why the nodes refuse to open or resume a session. The client keeps trying.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Obstacle {
    /// The client and the nodes do not share a client key, or only one side has keys.
    WrongKey,
    /// `group.sessions_max` sessions are open, or a new session name would exceed `names_max`.
    SessionsFull,
    /// A new cluster elects its first leader only once all its voters are running.
    Bootstrapping {
        /// Bit N is set if voter N has not been heard.
        absent: u16,
    },
    /// There is no leader with a quorum.
    NoQuorum {
        /// Bit N is set if voter N has not been heard.
        absent: u16,
    },
    /// The leader has no space for its log.
    NoSpace,
    /// The node is stopping, or has halted.
    Stopping,
    /// The leader does not accept the client's credential. For a takeover, that includes any other
    /// credential than the one that opened the session.
    BadCredential,
    /// The leader's key file lacks the identity key of the client's credential.
    NoIdentityKey,
    /// The client requires encryption, and the nodes answer without it.
    NotEncrypted,
    /// The cluster's feature level is too low for this client. An operator must finalize its upgrade.
    NeedsUpgrade,
    /// Another history has superseded that of the nodes that answer, and they know no leader of it.
    Superseded,
    /// The nodes that answer are in an older history than this client has seen.
    OlderHistory,
    /// The identity's credential was replaced with `--hold-names`, and an operator has yet to keep
    /// this session name or to end the suspended ones.
    NamesSuspended,
    /// The leader opens the session once it has applied a backlog of commands.
    Overloaded,
    /// The client's identity has as many open sessions as `node.identity_sessions_max` or
    /// `node.identity_sessions_max_of` allows. Those can still be resumed and taken over.
    IdentitySessionsFull {
        /// The most sessions of this identity.
        limit: u16,
    },
    /// The clients without a credential have as many open sessions as `node.anonymous_sessions_max` allows.
    AnonymousSessionsFull {
        /// The most sessions of all those clients together.
        limit: u16,
    },
}

impl Obstacle {
    /// The obstacle in a refusal; `None` for refusals that pass at once.
    pub(super) fn of(refusal: &RefuseBody) -> Option<Self> {
        let (reason, detail) = (refusal.reason.get(), refusal.reserved.get());
        match reason {
            REFUSE_BAD_KEY => return Some(Self::WrongKey),
            REFUSE_BAD_CREDENTIAL if detail & REFUSE_NAMES_SUSPENDED != 0 => {
                return Some(Self::NamesSuspended);
            }
            REFUSE_BAD_CREDENTIAL => return Some(Self::BadCredential),
            REFUSE_NO_IDENTITY_KEY => return Some(Self::NoIdentityKey),
            REFUSE_OVERLOADED => return Some(Self::Overloaded),
            _ => {}
        }
        let (absent, bootstrapping) = (detail as u16, detail & REFUSE_BOOTSTRAPPING != 0);
        match RefuseReason::from_u32(reason)? {
            RefuseReason::NoQuorum if detail & REFUSE_SUPERSEDED != 0 => Some(Self::Superseded),
            RefuseReason::NoQuorum if bootstrapping => Some(Self::Bootstrapping { absent }),
            RefuseReason::NoQuorum => Some(Self::NoQuorum { absent }),
            RefuseReason::SessionsFull if detail & REFUSE_IDENTITY_LIMIT != 0 => {
                Some(Self::IdentitySessionsFull { limit: detail as u16 })
            }
            RefuseReason::SessionsFull if detail & REFUSE_ANONYMOUS_LIMIT != 0 => {
                Some(Self::AnonymousSessionsFull { limit: detail as u16 })
            }
            RefuseReason::SessionsFull => Some(Self::SessionsFull),
            RefuseReason::NoSpace => Some(Self::NoSpace),
            RefuseReason::Stopping => Some(Self::Stopping),
            RefuseReason::UnknownSession | RefuseReason::BackPressure | RefuseReason::SayAgain => {
                None
            }
        }
    }
}

/// Writes `before` and the nodes, if there are any.
fn write_nodes(f: &mut fmt::Formatter<'_>, before: &str, nodes: u16) -> fmt::Result {
    let mut separator = before;
    for node in (0..NODES_MAX).filter(|node| nodes >> node & 1 != 0) {
        write!(f, "{separator}node {node}")?;
        separator = ", ";
    }
    Ok(())
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::WrongKey => f.write_str(
                "the nodes are running but do not accept this client's key: it was removed, or is \
                 another cluster's. Replace keys.file or key_file with `quorate key clients`. A client \
                 without such a file needs a new credential, from `quorate identity issue --replace`",
            ),
            Self::BadCredential => f.write_str(
                "the leader does not accept this credential: it was revoked, replaced or altered, \
                 or the session to take over was opened with another; check `quorate identity list`. \
                 A session without a credential needs key_file in the client file",
            ),
            Self::NamesSuspended => f.write_str(
                "the session names of this identity are suspended, because its credential was \
                 replaced: run `quorate names keep IDENTITY NAME` to continue this name's journal, \
                 or `quorate names end IDENTITY --suspended` to start the names again at 0",
            ),
            Self::NoIdentityKey => f.write_str(
                "the leader's keys.file lacks the identity key of this credential: after a \
                 rotation, run `quorate identity issue --replace`. Otherwise copy the \
                 key file to every node, and run `quorate key reload` on each",
            ),
            Self::NotEncrypted => f.write_str(
                "this client requires encryption, but the nodes do not encrypt: run `quorate key \
                 reload` on each, or restart the client with the cluster's current client key file",
            ),
            Self::SessionsFull => f.write_str(
                "the session table is full (sessions_max): close other clients, wait for their \
                 sessions to expire, or raise that limit. For a new name, names_max may be reached \
                 instead: run `quorate names end`, or raise that limit",
            ),
            Self::IdentitySessionsFull { limit } => write!(
                f,
                "this identity has reached its limit of {limit} open sessions \
                 (node.identity_sessions_max): close its other clients, wait for their sessions to \
                 expire, or give it more in node.identity_sessions_max_of"
            ),
            Self::AnonymousSessionsFull { limit } => write!(
                f,
                "the clients without a credential have reached their limit of {limit} open \
                 sessions (node.anonymous_sessions_max): use a credential, close other \
                 clients, wait for their sessions to expire, or raise that limit"
            ),
            Self::Bootstrapping { absent } => {
                f.write_str(
                    "no quorum (NO_QUORUM): a new cluster needs all voters for its first election",
                )?;
                write_nodes(f, ", and is waiting for ", absent)
            }
            Self::NoQuorum { absent } => {
                f.write_str("the reachable nodes have no quorum (NO_QUORUM)")?;
                write_nodes(f, "; not reachable: ", absent)
            }
            Self::NeedsUpgrade => f.write_str(
                "the cluster's feature level is too low for this client; run `quorate upgrade \
                 finalize`",
            ),
            Self::Superseded => f.write_str(
                "the reachable nodes have stopped serving, because another history has superseded \
                 theirs (NO_QUORUM); make sure that this client can reach the other members",
            ),
            Self::OlderHistory => f.write_str(
                "the nodes that serve are in an older history than this client has seen, so it \
                 ignores them; make sure that it can reach the other members. If the cluster was \
                 restored, or a recovery was given up, restart this client",
            ),
            Self::Overloaded => {
                f.write_str("the leader is overloaded, and has not opened the session yet")
            }
            Self::NoSpace => f.write_str("the leader has no space for its log (NO_SPACE)"),
            Self::Stopping => f.write_str("the node that answers is stopping or has halted"),
        }
    }
}
