//! The limits that can rise: the admin command that raises one, their part of the status, and their event.

use crate::node::answer::answer;
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::status::Capacity;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::controls::Who;
use quorate_base::link::CoreToControl;
use quorate_base::text::escape;
use quorate_control::admission::Constant;
use quorate_control::cluster::limits::{Limit, LimitRefusal};
use quorate_control::controller::Controller;

/// The admin command `raise-limit NAME VALUE`. The status shows when it takes effect.
///
/// Only a refusal that may go away by itself is [`Refusal::Declined`].
pub(crate) fn request(controller: &mut Controller, name: &str, value: u64, by: Who) -> Answer {
    let all = &controller.limits().all;
    let Some(limit) = all.iter().copied().find(|limit| limit.name == name) else {
        let (shown, why) = (escape::excerpt(name), why_not_a_limit(name, all));
        return Err(Refusal::Invalid(format!("cannot raise {shown}: {why}")));
    };
    controller.raise_limit(&limit, value, by).map_err(|why| {
        let text = format!("cannot set {name} to {value}: {why}");
        match why {
            LimitRefusal::Absent(_) | LimitRefusal::NoRoom { .. } => Refusal::Declined(text),
            _ => Refusal::Invalid(text),
        }
    })?;
    Ok(Response::LimitAccepted(limit.name, value))
}

fn why_not_a_limit(name: &str, all: &[Limit]) -> String {
    let key = format!("group.{name}");
    match Constant::ALL.iter().find(|constant| constant.key() == key) {
        Some(Constant::SegmentBytes) => {
            "it is the layout of the log files, and is fixed for the life of a cluster".to_owned()
        }
        Some(Constant::WindowBytes | Constant::HashInterval) => format!(
            "it is a parameter of the replication protocol, not a limit; to change it, run \
             `quorate stop --cluster`, edit {key} on every node, and start the nodes"
        ),
        _ => {
            let names: Vec<_> = all.iter().map(|limit| limit.name).collect();
            format!("this cluster's limits are {}", names.join(", "))
        }
    }
}

/// Reports a raised limit. The controller must not have seen the notification yet.
pub(crate) fn report(
    notification: &CoreToControl,
    controller: &Controller,
    events: &mut EventSink,
) {
    if let CoreToControl::LimitRaised { id, to, entry } = *notification
        && let Some(limit) = controller.limits().get(id)
    {
        events.limit_raised(limit.name, limit.in_force, to, entry);
    }
}

pub(crate) fn status(controller: &Controller) -> Vec<Capacity> {
    let limits = controller.limits();
    let describe = |limit: &Limit| {
        answer!(Capacity {
            name: limit.name.to_owned(),
            limit: limit.in_force,
            room: limit.room,
            used: limit.is_measured.then(|| limits.usage.get(limit.id)),
        })
    };
    limits.all.iter().map(describe).collect()
}
