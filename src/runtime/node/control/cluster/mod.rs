//! The cluster's members, settings and history, and the admin commands that change them.
//!
//! The controller decides. These handlers validate requests for it, and keep its files and sockets.

pub(crate) mod address_book;
mod crash_watch;
pub(crate) mod departure;
mod event_gate;
pub(crate) mod feature_level;
pub(crate) mod founding;
pub(super) mod limits;
pub(super) mod member_request;
pub(crate) mod membership;
pub(crate) mod overwrite;
pub(super) mod recovery;
pub(crate) mod service_version;
pub(crate) mod settings;
mod shutdown;
pub(super) mod sites;
pub(crate) mod skip;
pub(super) mod upgrade;

use self::crash_watch::CrashWatch;
use self::feature_level::LevelHandler;
use self::membership::Membership;
use self::overwrite::OverwriteHandler;
use self::recovery::RecoveryHandler;
use self::settings::ClusterSettings;
use self::shutdown::GroupStop;
use self::skip::SkipHandler;
use crate::node::recovery::forced_state::SharedForced;
use quorate_sdk::config::Settings;

pub(crate) struct Cluster {
    pub(super) members: Membership,
    pub(super) settings: ClusterSettings,
    pub(super) levels: LevelHandler,
    pub(super) skips: SkipHandler,
    pub(super) overwrite: OverwriteHandler,
    pub(super) recovery: RecoveryHandler,
    pub(super) group_stop: GroupStop,
    pub(super) crash_watch: CrashWatch,
}

impl Cluster {
    pub(crate) fn new(
        configuration: &Settings,
        members: Membership,
        settings: ClusterSettings,
        levels: LevelHandler,
        skips: SkipHandler,
        overwrite: OverwriteHandler,
        forced: SharedForced,
    ) -> Self {
        Self {
            members,
            settings,
            levels,
            skips,
            overwrite,
            recovery: RecoveryHandler::new(configuration, forced),
            group_stop: GroupStop::default(),
            crash_watch: CrashWatch::new(configuration),
        }
    }
}
