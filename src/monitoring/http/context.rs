//! What route handlers know of their node.

use super::bridge::Bridge;
use super::console::ConsoleState;
use super::disk::DiskReader;
use super::probes::MetricsCache;
use super::tls::Certificates;
use quorate_admin::status::Identity;
use quorate_sdk::config::Settings;
use quorate_sdk::config::http::HttpSettings;

/// Lives on the server's only thread, so a handler's state can be a `RefCell` here.
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) http: HttpSettings,
    pub(crate) identity: Identity,
    pub(crate) bridge: Bridge,
    pub(crate) console: ConsoleState,
    pub(super) certificates: Certificates,
    pub(super) metrics: MetricsCache,
    /// Two readers, so that a stalled data disk does not delay logins.
    pub(super) event_reader: DiskReader,
    pub(super) operator_reader: DiskReader,
}
