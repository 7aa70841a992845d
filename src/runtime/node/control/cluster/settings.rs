//! The replicated cluster settings: the admin command `set`, and their part of the status.

use std::time::Duration;

use jiff::Timestamp;

use crate::node::answer::answer;
use quorate_admin::protocol::{Answer, Refusal, Response, Setting};
use quorate_admin::status::{Control, Controls};
use quorate_base::frame::controls::{GroupControl, InForce, Who};
use quorate_base::link::InitialDurability;
use quorate_base::link::{CoreToControl, Durability};
use quorate_control::controller::Controller;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_sdk::config::Settings;

/// The current value of each setting, and who set it.
#[derive(Debug)]
pub(crate) struct ClusterSettings {
    initial_durability: InitialDurability,

    /// The data directory is in memory, and the configuration does not let that pass for a disk.
    lacks_disk: bool,
    logged: [Option<InForce>; GroupControl::COUNT],
}

impl ClusterSettings {
    pub(crate) fn new<S: Service>(state: &State<S>, settings: &Settings) -> Self {
        Self {
            initial_durability: settings.initial_durability(),

            lacks_disk: settings.lacks_disk(),
            logged: GroupControl::ALL.map(|control| state.control(control)),
        }
    }

    pub(crate) fn on_core(&mut self, notification: &CoreToControl) {
        if let CoreToControl::Control { control, now, .. } = notification {
            self.logged[control.index()] = Some(*now);
        }
    }

    /// The admin command `set NAME VALUE`. The status shows when it takes effect. Unless the caller
    /// `may_lower` the durability, the core drops a change that would.
    pub(crate) fn set(
        &self,
        controller: &mut Controller,
        setting: Setting,
        may_lower: bool,
        by: Who,
    ) -> Answer {
        if self.lacks_disk && requested_durability(setting).is_some_and(Durability::needs_disk) {
            return Err(Refusal::invalid(
                "the leader's data directory is in memory, so the durability cannot be disk",
            ));
        }
        let proposed = match requested_durability(setting) {
            Some(to) if !may_lower => controller.raise_durability(to, by),
            _ => controller.set(setting.control, setting.value, by),
        };
        proposed.map(|()| Response::SettingAccepted(setting)).map_err(|_| Refusal::NotLeader)
    }

    /// Whether finalizing an upgrade from `level` changes the durability.
    pub(crate) fn changes_at_finalize(&self, level: u64) -> bool {
        self.initial_durability
            .changes_at_finalize(level, self.logged[GroupControl::Durability.index()])
    }

    pub(crate) fn status(&self, expired_names: Option<Control>) -> Controls {
        answer!(Controls {
            durability: self.describe(GroupControl::Durability),
            takeover: self.describe(GroupControl::Takeover),
            start_wait: self.describe(GroupControl::StartWait),
            expired_names,
        })
    }

    fn describe(&self, control: GroupControl) -> Control {
        let logged = self.logged[control.index()];
        let (initial, origin) = match control {
            GroupControl::Durability => (self.initial_durability.policy.value(), "configuration"),
            GroupControl::Takeover | GroupControl::StartWait => (control.unset(), "default"),
        };
        let change = logged.filter(InForce::is_chosen);
        let time = |set: InForce| Timestamp::UNIX_EPOCH + Duration::from_nanos(set.time.0);
        answer!(Control {
            value: control.text(logged.map_or(initial, |set| set.value)),
            from: if change.is_some() { "log" } else { origin }.to_owned(),
            by: change.map(|set| set.by.to_string()),
            entry: change.map(|set| set.sequence.0),
            since: change.map(|set| format!("{:.3}", time(set))),
        })
    }
}

/// The policy that a setting asks for, if it is the durability.
pub(crate) fn requested_durability(setting: Setting) -> Option<Durability> {
    Durability::of_value(setting.value).filter(|_| setting.control == GroupControl::Durability)
}
