//! Counts and reports the datagrams at the control port that are not a member's message.

use quorate_admin::protocol::codec::to_json;
use quorate_admin::status::ControlDropped;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::types::Nanos;
use quorate_control::message::{CONTROL_VERSION, ControlError};

/// Least time between two reports, ns.
const REPORT_NS: u64 = 60 * Nanos::SECOND;

/// The drops since the node started.
#[derive(Debug, Default)]
pub(crate) struct DropStats {
    counts: ControlDropped,
    /// The last foreign protocol version seen.
    other_version: Option<u8>,
    /// The total at the last report.
    reported: u64,
    report_at: Nanos,
}

impl DropStats {
    /// Counts a datagram that is not a message of this group.
    pub(crate) fn count(&mut self, error: ControlError) {
        match error {
            ControlError::Garbage => self.counts.garbage += 1,
            ControlError::Version(found) => {
                self.counts.version += 1;
                self.other_version = Some(found);
            }
            ControlError::Group(_) => self.counts.group += 1,
        }
    }

    /// Counts a well-formed message from a sender that is not accepted as a member.
    pub(crate) fn count_stranger(&mut self) {
        self.counts.stranger += 1;
    }

    /// Reports new drops: the first at once, later ones at most once a minute.
    pub(crate) fn report(&mut self, now: Nanos, events: &mut EventSink) {
        if let Some(text) = self.due_report(now) {
            events.control_datagrams_dropped(to_json(&self.counts), &text);
        }
    }

    fn due_report(&mut self, now: Nanos) -> Option<String> {
        let ControlDropped { garbage, version, group, stranger, .. } = self.counts;
        let total = garbage + version + group + stranger;
        if total == self.reported || now < self.report_at {
            return None;
        }
        (self.reported, self.report_at) = (total, now.plus(REPORT_NS));
        let versions = self.other_version.map_or_else(String::new, |found| {
            format!(" (last seen {found}, this node uses {CONTROL_VERSION})")
        });
        Some(format!(
            "dropped datagrams at the control port: so far {garbage} malformed, {version} of \
             another version{versions}, {group} of another cluster, {stranger} from non-members"
        ))
    }

    pub(crate) fn status(&self) -> ControlDropped {
        self.counts.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::answer::answer;
    use quorate_base::types::GroupId;

    #[test]
    fn drops_are_counted_by_reason_and_reported_once_a_minute() {
        let mut dropped = DropStats::default();
        assert_eq!(dropped.due_report(Nanos(5)), None, "nothing was dropped");
        dropped.count(ControlError::Garbage);
        let first = dropped.due_report(Nanos(5)).expect("the first drop is reported at once");
        assert!(first.contains("1 malformed, 0 of another version"), "{first}");
        for _ in 0..1000 {
            dropped.count(ControlError::Version(9));
            dropped.count(ControlError::Group(GroupId(3)));
            dropped.count_stranger();
            assert_eq!(dropped.due_report(Nanos(REPORT_NS)), None);
        }
        let second = dropped.due_report(Nanos(REPORT_NS + 5)).expect("a minute later");
        let versions =
            format!("1000 of another version (last seen 9, this node uses {CONTROL_VERSION})");
        assert!(
            second.contains(&format!("{versions}, 1000 of another cluster, 1000 from")),
            "{second}"
        );
        assert_eq!(dropped.due_report(Nanos(9 * REPORT_NS)), None, "nothing new");
        let counts =
            answer!(ControlDropped { garbage: 1, version: 1000, group: 1000, stranger: 1000 });
        assert_eq!(dropped.status(), counts);
    }
}
