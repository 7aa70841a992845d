//! The threads of a node, an edge and a FIX gateway, and what wires them together.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod admin;
pub mod calls;
mod catch_up_rate;
pub mod doctor;
mod edge;
pub mod engine;
pub mod erased;
#[cfg(feature = "fix")]
pub mod fix;
#[cfg(feature = "http")]
pub(crate) mod http;
pub mod messages;
pub mod node;
pub(crate) mod subscription;
mod telemetry;
pub mod terminal;

pub use admin::channel::{ask_leader, with_the_leader};
pub use admin::client::AdminError;
pub use admin::socket::{ask, ask_value};
pub use admin::upgrade::{EdgeRelease, MemberRelease, OldClient, UpgradeState, UpgradeStatus};
#[doc(hidden)]
pub use admin::{members, status};
pub use edge::agent::{EdgeOptions, LogKeeping, run_edge, run_edge_with_nodes, run_plain_edge};
pub use edge::api::admin::{LocationCaller, LocationError, location_order};
pub use edge::api::client::LocationClient;
pub use edge::api::client_credentials::{ClientOptions, make_client, make_client_with_nodes};
pub use edge::api::format::{charge_text, write_incidents, write_locations};
pub use edge::api::requests::{ClientEnd, LocationRequest, ModuleListener, RequestEnd};
#[doc(hidden)]
pub use edge::api::views as location_views;
pub use edge::api::views::{locations_json, record_json};
pub use edge::guard::{AskError, GuardKey, GuardOptions, ask_guard, draw_guard_key, run_guard};
pub use edge::net::secret::{check_location_secret, draw_location_secret};
#[cfg(feature = "main")]
pub use edge::supervisor::{DriverPaths, check_drivers};
pub use edge::supervisor::{
    LocationModule, ModuleContext, OwnModules, SupervisorOptions, run_crew,
};
pub use engine::{
    Engine, EngineBuilder, EngineError, EngineStatus, ExecuteError, Executed, MemberChange,
    SnapshotInfo,
};
#[cfg(feature = "http")]
pub use http::edge::run_edge_with_https;
pub use node::control::cluster::membership::{member_json, members_json};
pub use node::control::{Ended, SourceError};
pub use node::{Node, NodeError, NodeOptions, state_limits};
pub use quorate_host::client::file::{ClientConfig, ClientFileError};
pub use quorate_host::client::gateway::UdpGateway;
pub use quorate_host::client::reader::{Read, ReadError, UdpReader};
pub use quorate_host::client::session::{ConnectError, ConnectOptions, UdpClient};
pub use quorate_host::client::shared::{Client, ClientError, Pending, Untyped};
pub use quorate_host::environment::{Environment, Host};
pub use quorate_host::names::{BadEndpoint, Endpoint};
#[cfg(feature = "main")]
pub use quorate_host::security::certificates::WebCertificate;
pub use quorate_host::security::certificates::{
    Authority, CertificateFileError, Credentials, Trust, trusted, write_certificates,
};
pub use quorate_host::security::credential::{Credential, CredentialError};
pub use quorate_host::security::key_file::{KeyFileError, draw_key, read_keys, write_keys};
#[cfg(feature = "main")]
pub use quorate_host::security::key_file::{draw_secret, write_public, write_secret};
pub use quorate_host::subscription::async_subscriber::AsyncSubscriber;
pub use quorate_host::subscription::subscriber::{Message, Subscriber};
pub use quorate_host::{config, environment, idle};
#[cfg(feature = "main")]
pub use telemetry::event_page::EventPage;
pub use telemetry::event_reader::EventReader;
pub use telemetry::liveness;
pub use telemetry::slow_files::{Held, SlowRecord};
pub use telemetry::{counters, event_sink as events, stages};

#[doc(hidden)]
pub use self::{
    ModuleContext as ModuleCharge, SupervisorOptions as CrewOptions, UdpClient as HostClient,
    UdpGateway as HostGateway, UdpReader as HostReader,
};
