//! The group's controls, as orders and answers of the admin socket.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::control::controls::ControlError;
use crate::control::election::Election;
use crate::frame::controls::{GroupControl, InForce, Who};
use crate::link::{CoreToControl, Durability};
use crate::service::Service;
use crate::session::State;

/// What is in force, and since when.
#[derive(Debug)]
pub(crate) struct ControlsDesk {
    founded_with: Durability,
    set: [Option<InForce>; GroupControl::COUNT],
}

impl ControlsDesk {
    /// What the log says so far.
    pub(crate) fn new<S: Service>(state: &State<S>, founded_with: Durability) -> Self {
        Self { founded_with, set: GroupControl::ALL.map(|control| state.control(control)) }
    }

    /// Takes note of changes.
    pub(crate) fn on_core(&mut self, fact: &CoreToControl) {
        if let CoreToControl::Control { control, now, .. } = fact {
            self.set[control.index()] = Some(*now);
        }
    }

    /// `set NAME VALUE`: whether it was asked for. When it is in force the status says so.
    pub(crate) fn set(machine: &mut Election, order: &str, who: &str) -> Value {
        let (name, value) = order.trim().split_once(' ').unwrap_or((order.trim(), ""));
        match parse(order) {
            Ok((control, value)) => match machine.set(control, value, Who::new(who.as_bytes())) {
                Ok(()) => json!({"control": control.name(), "asked": control.text(value)}),
                Err(refusal) => json!({"error": refusal.to_string(), "refused": true}),
            },
            Err(error @ ControlError::Unknown) => json!({"error": format!("{name:?}: {error}")}),
            Err(error @ ControlError::Value(_)) => json!({"error": format!("{value:?}: {error}")}),
        }
    }

    /// For the status: each control with its value, where that is from, and who changed it when.
    pub(crate) fn json(&self) -> Value {
        let one = |control: GroupControl| {
            let set = self.set[control.index()];
            let unset = match control {
                GroupControl::Durability => self.founded_with.value(),
                _ => control.unset(),
            };
            let mut shown = json!({"value": control.text(set.map_or(unset, |set| set.value))});
            match set {
                Some(set) if !set.by.bytes().is_empty() => {
                    shown["from"] = "log".into();
                    shown["by"] = set.by.to_string().into();
                    shown["entry"] = set.sequence.0.into();
                    let since = Timestamp::UNIX_EPOCH + Duration::from_nanos(set.time.0);
                    shown["since"] = format!("{since:.3}").into();
                }
                _ if control == GroupControl::Durability => shown["from"] = "configuration".into(),
                _ => shown["from"] = "default".into(),
            }
            (control.name().to_owned(), shown)
        };
        Value::Object(GroupControl::ALL.into_iter().map(one).collect())
    }
}

fn parse(order: &str) -> Result<(GroupControl, u64), ControlError> {
    let (name, value) = order.trim().split_once(' ').unwrap_or((order.trim(), ""));
    let control = GroupControl::of_name(name)?;
    control.parse(value.trim()).map(|value| (control, value))
}

/// Whether an order makes less of an acknowledgement: what was acknowledged since may be lost where it was not before.
pub(crate) fn loosens(now: Durability, order: &str) -> bool {
    match parse(order) {
        Ok((GroupControl::Durability, value)) => {
            Durability::of_value(value).is_some_and(|wanted| wanted.stricter(now) != wanted)
        }
        _ => false,
    }
}

/// For the status.
pub(crate) fn durability(of: Durability) -> Value {
    json!({"leader": of.leader.name(), "follower": of.follower.name()})
}
