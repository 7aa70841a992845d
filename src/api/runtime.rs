//! What the topic modules, the tools and the tests take from the inner crates.

pub use quorate_admin::client::AdminError;
#[doc(hidden)]
pub use quorate_admin::members;
pub use quorate_admin::socket::{ask, ask_value};
pub use quorate_admin::telemetry::event_reader::EventReader;
pub use quorate_admin::telemetry::event_sink as events;
pub use quorate_admin::terminal;
pub use quorate_admin::upgrade::{
    EdgeRelease, MemberRelease, OldClient, UpgradeState, UpgradeStatus,
};
pub use quorate_edge::agent::{EdgeOptions, LogKeeping, run_edge};
pub use quorate_edge::api::admin::{LocationCaller, LocationError};
pub use quorate_edge::api::client::LocationClient;
pub use quorate_edge::api::format::write_locations;
pub use quorate_edge::api::requests::{ClientEnd, LocationRequest, RequestEnd};
pub use quorate_edge::api::views::locations_json;
pub use quorate_edge::guard::{AskError, GuardKey, ask_guard, draw_guard_key};
pub use quorate_edge::supervisor::{LocationModule, ModuleContext, OwnModules};
pub use quorate_monitoring::doctor;
#[cfg(feature = "http")]
pub use quorate_monitoring::http::edge::run_edge_with_https;
pub use quorate_runtime::*;
pub use quorate_sdk::client::reader::{ReadError, UdpReader};
pub use quorate_sdk::client::session::{ConnectError, ConnectOptions, UdpClient};
pub use quorate_sdk::environment::{Environment, Host};
pub use quorate_sdk::names::Endpoint;
pub use quorate_sdk::security::certificates::{Authority, Trust, trusted, write_certificates};
pub use quorate_sdk::security::key_file::{draw_key, read_keys, write_keys};
pub use quorate_sdk::{config, environment, idle};
