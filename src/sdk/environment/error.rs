//! Why a node does not start. An environment returns these errors when it cannot open its storage or sockets.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::security::certificates::CertificateFileError;
use crate::security::key_file::KeyFileError;
use quorate_io::disk::files::DiskError;
use quorate_io::memory::hot_tier::HotTierError;
use quorate_io::net::error::NetworkError;
use quorate_io::net::port::{self, Holder, Protocol};
use quorate_journal::recovery::RecoveryError;
use quorate_journal::segment::reader::ReadFailure;
use quorate_journal::state::description::OtherSettings;
use quorate_journal::state::node_state::NodeStateError;
use quorate_journal::state::service_name::OtherService;

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The data directory cannot be opened or locked.
    #[error(transparent)]
    Disk(DiskError),
    /// The hot tier, which holds the newest segments in memory, cannot be opened.
    #[error(transparent)]
    HotTier(HotTierError),
    /// The stored term and vote cannot be read or written.
    #[error(transparent)]
    NodeState(NodeStateError),
    /// Recovery refuses the log.
    #[error("{}: {error}", directory.display())]
    Recovery {
        /// The node's data directory.
        directory: PathBuf,
        /// What recovery found.
        #[source]
        error: RecoveryError,
    },
    /// The log cannot be replayed to restore the service's state.
    #[error("{}: cannot replay the log: {trouble}{}", directory.display(), indented(refused))]
    Replay {
        /// The node's data directory.
        directory: PathBuf,
        /// Where and why reading failed.
        trouble: ReadFailure,
        /// The snapshots that could have replaced that part of the log, each with the reason why it is unusable.
        refused: Vec<String>,
    },
    /// The service panicked while its state was rebuilt. The text names the entry.
    #[error("{0}; fix the service, or see `quorate skip --help`")]
    Panicked(String),
    /// The node has halted because its state differed from that of other nodes.
    #[error(
        "{}: this node halted because its state diverged (Q-1105 or Q-1106). Fix the cause, then \
         run `quorate recover --rebuild-state`. If the other nodes serve, `quorate rejoin` copies \
         their state instead",
        directory.display()
    )]
    StateDiverged {
        /// The node's data directory.
        directory: PathBuf,
    },
    /// The data directory is in memory, but the durability counts on a disk.
    #[error("{0}")]
    NoDisk(String),
    /// A file has a format version that this program does not read.
    #[error("{}: {what}", path.display())]
    Version {
        /// The file with the other version.
        path: PathBuf,
        /// The kind of file, its version and the supported version.
        what: String,
    },
    /// The data directory belongs to another service.
    #[error("{}: {error}", directory.display())]
    OtherService {
        /// The node's data directory.
        directory: PathBuf,
        /// The names of both services.
        #[source]
        error: OtherService,
    },
    /// The data was restored from a backup whose settings differ from the node's.
    #[error(transparent)]
    OtherSettings(OtherSettings),
    /// The service has types that the encoding can write but not read. The text names them.
    #[error("{0}")]
    Types(String),
    /// The key file is unusable.
    #[error(transparent)]
    Keys(KeyFileError),
    /// The certificate file is unusable.
    #[error(transparent)]
    Certificates(CertificateFileError),
    /// The data sockets cannot be opened.
    #[error(transparent)]
    Network(NetworkError),
    /// The control, catch-up or admin socket cannot be opened.
    #[error(transparent)]
    Control(SourceError),
    /// An error of a custom environment.
    #[error(transparent)]
    Environment(Box<dyn std::error::Error + Send + Sync>),
    /// Another operation on the host failed.
    #[error("error {action}: {error}")]
    Host {
        /// The operation, such as `"starting a thread"`.
        action: &'static str,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
}

fn indented(lines: &[String]) -> String {
    lines.iter().flat_map(|line| ["\n  ", line]).collect()
}

/// Why the control thread's sockets cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The poll instance cannot be created, or refuses a socket.
    #[error("cannot set up the control thread's poll: {0}")]
    Poll(#[source] io::Error),
    /// The control socket cannot be bound.
    #[error("{}", bind_failure("control socket", *address, error, holder.as_ref()))]
    Control {
        /// The address to bind.
        address: SocketAddr,
        /// The operating system's error.
        #[source]
        error: io::Error,
        /// The process that uses the port, if the port is taken and the process is visible.
        holder: Option<Holder>,
    },
    /// The catch-up listener cannot be bound.
    #[error("{}", bind_failure("catch-up listener", *address, error, holder.as_ref()))]
    CatchUp {
        /// The address to bind.
        address: SocketAddr,
        /// The operating system's error.
        #[source]
        error: io::Error,
        /// The process that uses the port, if the port is taken and the process is visible.
        holder: Option<Holder>,
    },
    /// The admin socket cannot be created.
    #[error("cannot create the admin socket {}: {error}", path.display())]
    Admin {
        /// The value of `node.admin_socket`.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
}

impl SourceError {
    pub(crate) fn control(address: SocketAddr, error: io::Error) -> Self {
        Self::Control { address, holder: holder(Protocol::Udp, address, &error), error }
    }

    pub(crate) fn catch_up(address: SocketAddr, error: io::Error) -> Self {
        Self::CatchUp { address, holder: holder(Protocol::Tcp, address, &error), error }
    }
}

fn holder(protocol: Protocol, address: SocketAddr, error: &io::Error) -> Option<Holder> {
    (error.kind() == ErrorKind::AddrInUse).then(|| port::holder(protocol, address)).flatten()
}

fn bind_failure(
    socket: &str,
    address: SocketAddr,
    error: &io::Error,
    holder: Option<&Holder>,
) -> String {
    match error.kind() {
        ErrorKind::AddrNotAvailable => format!(
            "cannot bind the {socket} to {address}: the address is not on this host. Behind NAT, \
             set node.bind to a local address or to 0.0.0.0"
        ),
        ErrorKind::AddrInUse => {
            let holder = holder.map_or_else(|| "another process".to_owned(), Holder::to_string);
            let port = address.port();
            format!("port {port} is taken by {holder}: cannot bind the {socket} to {address}")
        }
        _ => format!("cannot bind the {socket} to {address}: {error}"),
    }
}
