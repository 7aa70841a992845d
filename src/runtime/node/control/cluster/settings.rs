//! The replicated cluster settings: the admin command `set`, and their part of the status.

use std::time::Duration;

use jiff::Timestamp;

use crate::node::answer::answer;
use quorate_admin::protocol::{Answer, Refusal, Response, Setting};
use quorate_admin::status::{Control, Controls};
use quorate_base::frame::controls::{GroupControl, InForce, Who};
use quorate_base::link::{CoreToControl, Durability};
use quorate_control::controller::Controller;
use quorate_machine::service::Service;
use quorate_machine::session::State;

/// The current value of each setting, and who set it.
#[derive(Debug)]
pub(crate) struct ClusterSettings {
    /// The configured durability, which applies until the log changes it.
    initial_durability: Durability,
    logged: [Option<InForce>; GroupControl::COUNT],
}

impl ClusterSettings {
    pub(crate) fn new<S: Service>(state: &State<S>, initial_durability: Durability) -> Self {
        Self { initial_durability, logged: GroupControl::ALL.map(|control| state.control(control)) }
    }

    pub(crate) fn on_core(&mut self, notification: &CoreToControl) {
        if let CoreToControl::Control { control, now, .. } = notification {
            self.logged[control.index()] = Some(*now);
        }
    }

    /// The admin command `set NAME VALUE`. The status shows when it takes effect. Unless the caller
    /// `may_lower` the durability, the core drops a change that would.
    pub(crate) fn set(
        controller: &mut Controller,
        setting: Setting,
        may_lower: bool,
        by: Who,
    ) -> Answer {
        let proposed = match requested_durability(setting) {
            Some(to) if !may_lower => controller.raise_durability(to, by),
            _ => controller.set(setting.control, setting.value, by),
        };
        proposed.map(|()| Response::SettingAccepted(setting)).map_err(|_| Refusal::NotLeader)
    }

    /// Whether an operator has set the durability since the group was bootstrapped.
    pub(crate) fn has_changed_durability(&self) -> bool {
        self.logged[GroupControl::Durability.index()].is_some_and(|set| !set.by.bytes().is_empty())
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
            GroupControl::Durability => (self.initial_durability.value(), "configuration"),
            GroupControl::Takeover | GroupControl::StartWait => (control.unset(), "default"),
        };
        let change = logged.filter(|set| !set.by.bytes().is_empty());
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
