//! The threads of a node and a FIX gateway, and what wires them together.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod calls;
pub mod engine;
pub mod erased;
#[cfg(feature = "fix")]
pub mod fix;
pub mod messages;
pub mod node;
pub(crate) mod subscription;

pub use engine::{
    Engine, EngineBuilder, EngineError, EngineStatus, ExecuteError, Executed, MemberChange,
    SnapshotInfo,
};
pub use node::control::cluster::membership::{member_json, members_json};
pub use node::control::{Ended, SourceError};
pub use node::{Node, NodeError, NodeOptions, state_limits};
pub use quorate_ops::admin::channel::{ask_leader, with_the_leader};
pub use quorate_ops::admin::client::AdminError;
pub use quorate_ops::admin::socket::{ask, ask_value};
pub use quorate_ops::admin::upgrade::{
    EdgeRelease, MemberRelease, OldClient, UpgradeState, UpgradeStatus,
};
#[doc(hidden)]
pub use quorate_ops::admin::{members, status};
pub use quorate_ops::edge::agent::{
    EdgeOptions, LogKeeping, run_edge, run_edge_with_nodes, run_plain_edge,
};
pub use quorate_ops::edge::api::admin::{LocationCaller, LocationError, location_order};
pub use quorate_ops::edge::api::client::LocationClient;
pub use quorate_ops::edge::api::client_credentials::{
    ClientOptions, make_client, make_client_with_nodes,
};
pub use quorate_ops::edge::api::format::{charge_text, write_incidents, write_locations};
pub use quorate_ops::edge::api::requests::{
    ClientEnd, LocationRequest, ModuleListener, RequestEnd,
};
#[doc(hidden)]
pub use quorate_ops::edge::api::views as location_views;
pub use quorate_ops::edge::api::views::{locations_json, record_json};
pub use quorate_ops::edge::guard::{
    AskError, GuardKey, GuardOptions, ask_guard, draw_guard_key, run_guard,
};
pub use quorate_ops::edge::net::secret::{check_location_secret, draw_location_secret};
#[cfg(feature = "main")]
pub use quorate_ops::edge::supervisor::{DriverPaths, check_drivers};
pub use quorate_ops::edge::supervisor::{
    LocationModule, ModuleContext, OwnModules, SupervisorOptions, run_crew,
};
#[cfg(feature = "http")]
pub use quorate_ops::http::edge::run_edge_with_https;
#[cfg(feature = "main")]
pub use quorate_ops::telemetry::event_page::EventPage;
pub use quorate_ops::telemetry::event_reader::EventReader;
pub use quorate_ops::telemetry::liveness;
pub use quorate_ops::telemetry::slow_files::{Held, SlowRecord};
pub use quorate_ops::telemetry::{counters, event_sink as events, stages};
pub use quorate_ops::{admin, doctor, terminal};
pub use quorate_sdk::client::file::{ClientConfig, ClientFileError};
pub use quorate_sdk::client::gateway::UdpGateway;
pub use quorate_sdk::client::reader::{Read, ReadError, UdpReader};
pub use quorate_sdk::client::session::{ConnectError, ConnectOptions, UdpClient};
pub use quorate_sdk::client::shared::{Client, ClientError, Pending, Untyped};
pub use quorate_sdk::environment::{Environment, Host};
pub use quorate_sdk::names::{BadEndpoint, Endpoint};
#[cfg(feature = "main")]
pub use quorate_sdk::security::certificates::WebCertificate;
pub use quorate_sdk::security::certificates::{
    Authority, CertificateFileError, Credentials, Trust, trusted, write_certificates,
};
pub use quorate_sdk::security::credential::{Credential, CredentialError};
pub use quorate_sdk::security::key_file::{KeyFileError, draw_key, read_keys, write_keys};
#[cfg(feature = "main")]
pub use quorate_sdk::security::key_file::{draw_secret, write_public, write_secret};
pub use quorate_sdk::subscription::async_subscriber::AsyncSubscriber;
pub use quorate_sdk::subscription::subscriber::{Message, Subscriber};
pub use quorate_sdk::{config, environment, idle};

#[doc(hidden)]
pub use self::{
    ModuleContext as ModuleCharge, SupervisorOptions as CrewOptions, UdpClient as HostClient,
    UdpGateway as HostGateway, UdpReader as HostReader,
};
