//! The released paths below `quorate::runtime`. Our inner crates import each item from its owner.

pub use quorate_admin::channel::{ask_leader, with_the_leader};
pub use quorate_admin::client::AdminError;
pub use quorate_admin::socket::{ask, ask_value};
#[cfg(feature = "main")]
pub use quorate_admin::telemetry::event_page::EventPage;
pub use quorate_admin::telemetry::event_reader::EventReader;
pub use quorate_admin::telemetry::liveness;
pub use quorate_admin::telemetry::slow_files::{Held, SlowRecord};
pub use quorate_admin::telemetry::{counters, event_sink as events, stages};
pub use quorate_admin::terminal;
pub use quorate_admin::upgrade::{
    EdgeRelease, MemberRelease, OldClient, UpgradeState, UpgradeStatus,
};
#[doc(hidden)]
pub use quorate_admin::{members, status};
pub use quorate_edge::agent::{
    EdgeOptions, LogKeeping, run_edge, run_edge_with_nodes, run_plain_edge,
};
pub use quorate_edge::api::admin::{LocationCaller, LocationError, location_order};
pub use quorate_edge::api::client::LocationClient;
pub use quorate_edge::api::client_credentials::{
    ClientOptions, make_client, make_client_with_nodes,
};
pub use quorate_edge::api::format::{charge_text, write_incidents, write_locations};
pub use quorate_edge::api::requests::{ClientEnd, LocationRequest, ModuleListener, RequestEnd};
#[doc(hidden)]
pub use quorate_edge::api::views as location_views;
pub use quorate_edge::api::views::{locations_json, record_json};
pub use quorate_edge::guard::{
    AskError, GuardKey, GuardOptions, ask_guard, draw_guard_key, run_guard,
};
pub use quorate_edge::net::secret::{check_location_secret, draw_location_secret};
#[cfg(feature = "main")]
pub use quorate_edge::supervisor::{DriverPaths, check_drivers};
pub use quorate_edge::supervisor::{
    LocationModule, ModuleContext, OwnModules, SupervisorOptions, run_crew,
};
#[cfg(feature = "fix")]
pub use quorate_fix_gateway as fix;
pub use quorate_monitoring::doctor;
#[cfg(feature = "http")]
pub use quorate_monitoring::http::edge::run_edge_with_https;
pub use quorate_runtime::*;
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

pub mod admin {
    pub use quorate_admin::{
        authorization, calls, channel, client, fix_sessions, forks, forward, group, health_socket,
        members, operators, peers, protocol, recovery, rotation, session_names, sites, socket,
        status, upgrade, vitals,
    };
    #[cfg(feature = "main")]
    pub use quorate_admin::{deadline, operator_file, remote_list};
}
