//! Cluster configuration that is replicated through the log: the member list, the cluster settings,
//! the feature level, the limits, the edge locations, and operators' commands for FIX sessions.

pub mod designated_primary;
pub(crate) mod feature_level;
pub mod fix_sessions;
pub mod history;
pub(crate) mod limits;
mod locations;
pub mod members;
mod schema;
pub mod settings;

use self::feature_level::Levels;
use self::fix_sessions::FixSessions;
use self::history::HistoryReader;
use self::limits::RaisedLimits;
use self::locations::Placed;
use self::members::Listed;
use self::schema::SchemaProgress;
use self::settings::{Values, in_force};
use super::settings::CoreSettings;
use quorate_base::frame::controls::GroupControl;
use quorate_base::link::Durability;
use quorate_machine::service::Service;
use quorate_machine::session::State;

/// The replicated configuration as this core knows it.
#[derive(Debug)]
pub(super) struct ClusterConfig {
    /// The cluster settings as of the last applied entry.
    controls: Values,
    /// The durability setting from `controls`, decoded.
    pub(super) durability: Durability,
    pub(super) listed: Listed,
    pub(super) placed: Placed,
    schema: SchemaProgress,
    pub(super) levels: Levels,
    pub(super) limits: RaisedLimits,
    pub(super) fix: FixSessions,
    pub(super) history: Box<HistoryReader>,
}

impl ClusterConfig {
    pub(super) fn new<S: Service>(settings: &mut CoreSettings, state: &State<S>) -> Self {
        let listed = Listed::new(settings);
        let controls = in_force(state, settings.durability);
        let placed = Placed::new(state);
        let durability = controls[GroupControl::Durability.index()];
        let durability = Durability::of_value(durability).unwrap_or(settings.durability.policy);
        Self {
            controls,
            durability,
            listed,
            placed,
            schema: SchemaProgress::default(),
            levels: Levels::default(),
            limits: RaisedLimits::new(settings, state),
            fix: FixSessions::default(),
            history: Box::default(),
        }
    }
}
