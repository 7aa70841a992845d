//! The documented topic modules. Each re-exports what a user needs from the internal modules.

/// The arguments and results of the admin methods of [`Engine`](crate::Engine).
pub mod admin {
    pub use crate::frame::controls::GroupControl;
    pub use crate::runtime::members::{LocatedMember, Member, Members};
    pub use crate::runtime::{AdminError, Endpoint, MemberChange, SnapshotInfo};
    pub use crate::runtime::{EdgeRelease, MemberRelease, OldClient, UpgradeState, UpgradeStatus};
}

/// A node's configuration.
///
/// [`ConfigBuilder`](config::ConfigBuilder) merges files, environment variables and single keys, and validates
/// them into [`Settings`](config::Settings). `quorate config reference` describes every key.
pub mod config {
    pub use crate::runtime::config::{
        Bootstrap, BootstrapMember, ConfigBuilder, ConfigError, ConfigErrors, Settings,
        TransportKind, Values,
    };
}

/// Traits for running a node on a custom transport or storage.
///
#[doc = include_str!("environment.md")]
pub mod environment {
    pub use crate::io::MappedHotTier;
    pub use crate::io::disk::files::{DiskFile, FileDisk};
    pub use crate::io::memory::bus_error::exit_on_mapping_fault;
    pub use crate::io::wake::WAITS_MAX;
    pub use crate::journal::{Disk, DurableFile, HotTier, SegmentMemory, SegmentView};
    pub use crate::runtime::environment::{
        CatchUpNet, CatchUpStream, ControlNetwork, DatagramSocket, Datagrams, Environment, Host,
        InMemory, InProcess, LiveNetwork, SharedMemoryCounters, Storage, Transport,
    };
    pub use crate::stream::transport::network::{Destination, Network};
}

/// Events that a node reports, and events that a service emits.
pub mod events {
    pub use crate::link::{EventKey, EventReceiver, ServiceEvent};
    pub use crate::runtime::calls::{Call, Calls};
    pub use crate::runtime::events::{EventCode, EventInfo, NodeEvent, Severity};
}

/// Edge handoff: modules that control a remote location, and clients that call them.
pub mod locations {
    pub use crate::edge::{GuardAnswer, GuardQuestion, Ownership, Token};
    pub use crate::frame::locations::RecordId;
    #[cfg(feature = "http")]
    pub use crate::runtime::run_edge_with_https;
    pub use crate::runtime::{
        AskError, ClientEnd, EdgeOptions, GuardKey, LocationCaller, LocationClient, LocationError,
        LocationModule, LocationRequest, LogKeeping, ModuleContext, OwnModules, RequestEnd,
        ask_guard, run_edge,
    };
}

/// Messages between the programs on the nodes, outside the log.
pub mod messages {
    pub use crate::runtime::messages::{MESSAGE_BYTES_MAX, MessageError, Messenger};
}

/// Reading a node's log from another process, while the node runs or after it has stopped.
pub mod log {
    pub use crate::frame::{FrameHeader, Kind};
    pub use crate::io::log_reader::{
        Ignored, IgnoredCommands, LogReader, OpenError, ReadOptions, Repeats, Target, Tiers,
    };
    pub use crate::journal::segment::reader::{Found, ReadFailure};
}
