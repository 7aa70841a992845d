//! The replicated cluster settings: the admin command `set`, and their part of the status.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::control::controller::Controller;
use crate::control::controls::ControlError;
use crate::frame::controls::{GroupControl, InForce, Who};
use crate::link::{CoreToControl, Durability};
use crate::runtime::admin::commands::{invalid, refused};
use crate::runtime::admin::status::{Control, Controls};
use crate::service::Service;
use crate::session::State;
use crate::text::escape;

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

    /// The admin command `set NAME VALUE`. The answer confirms only the request; the status shows when it takes effect.
    pub(crate) fn set(controller: &mut Controller, argument: &str, who: &str) -> Value {
        match parse(argument) {
            Ok((control, value)) => {
                match controller.set(control, value, Who::new(who.as_bytes())) {
                    Ok(()) => accepted(control, value),
                    Err(refusal) => refused(refusal),
                }
            }
            Err((word, error)) => invalid(format!("{}: {error}", escape::quoted(word))),
        }
    }

    /// `set durability VALUE` of an operator who may not lower it.
    pub(crate) fn raise(controller: &mut Controller, argument: &str, who: &str) -> Value {
        let Some(to) = requested_durability(argument) else {
            return invalid("expected `set durability VALUE`");
        };
        let raised = controller.raise_durability(to, Who::new(who.as_bytes()));
        raised.map_or_else(refused, |()| accepted(GroupControl::Durability, to.value()))
    }

    /// Whether an operator has set the durability since the group was bootstrapped.
    pub(crate) fn has_changed_durability(&self) -> bool {
        self.logged[GroupControl::Durability.index()].is_some_and(|set| !set.by.bytes().is_empty())
    }

    pub(crate) fn status(&self) -> Controls {
        Controls {
            durability: self.describe(GroupControl::Durability),
            takeover: self.describe(GroupControl::Takeover),
            start_wait: self.describe(GroupControl::StartWait),
        }
    }

    fn describe(&self, control: GroupControl) -> Control {
        let logged = self.logged[control.index()];
        let (initial, origin) = match control {
            GroupControl::Durability => (self.initial_durability.value(), "configuration"),
            GroupControl::Takeover | GroupControl::StartWait => (control.unset(), "default"),
        };
        let change = logged.filter(|set| !set.by.bytes().is_empty());
        let time = |set: InForce| Timestamp::UNIX_EPOCH + Duration::from_nanos(set.time.0);
        Control {
            value: control.text(logged.map_or(initial, |set| set.value)),
            from: if change.is_some() { "log" } else { origin }.to_owned(),
            by: change.map(|set| set.by.to_string()),
            entry: change.map(|set| set.sequence.0),
            since: change.map(|set| format!("{:.3}", time(set))),
        }
    }
}

/// Parses `NAME VALUE`. The error comes with the offending word.
fn parse(argument: &str) -> Result<(GroupControl, u64), (&str, ControlError)> {
    let (name, value) = argument.trim().split_once(' ').unwrap_or((argument.trim(), ""));
    let control = GroupControl::of_name(name).map_err(|error| (name, error))?;
    Ok((control, control.parse(value.trim()).map_err(|error| (value, error))?))
}

/// The policy that `set` with this argument asks for, if it sets the durability.
pub(crate) fn requested_durability(argument: &str) -> Option<Durability> {
    let Ok((GroupControl::Durability, value)) = parse(argument) else { return None };
    Durability::of_value(value)
}

fn accepted(control: GroupControl, value: u64) -> Value {
    json!({"control": control.name(), "asked": control.text(value)})
}
