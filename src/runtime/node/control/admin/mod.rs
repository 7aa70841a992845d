//! The state that admin commands need for themselves: roles, and answers that other nodes still owe.

pub(super) mod exports;
mod group_survey;
#[cfg(feature = "http")]
pub(crate) mod http;
mod last_backup;

use self::exports::Exports;
use self::group_survey::GroupSurvey;
use self::last_backup::LastBackup;
use quorate_admin::authorization::Access;
use quorate_admin::forward::Forwarded;
use quorate_sdk::config::Settings;

pub(crate) struct Admin {
    pub(super) access: Access,
    pub(super) forwarded: Forwarded,
    pub(super) survey: GroupSurvey,
    pub(super) exports: Exports,
    pub(super) last_backup: LastBackup,
    /// `None` if the node has no HTTP server.
    #[cfg(feature = "http")]
    pub(super) http: Option<http::HttpHandler>,
}

impl Admin {
    pub(crate) fn new(
        settings: &Settings,
        #[cfg(feature = "http")] http: Option<http::HttpHandler>,
    ) -> Self {
        Self {
            access: Access::new(settings.access.clone()),
            forwarded: Forwarded::default(),
            survey: GroupSurvey::default(),
            exports: Exports::new(settings),
            last_backup: LastBackup::read(&settings.node.data_dir),
            #[cfg(feature = "http")]
            http,
        }
    }
}
