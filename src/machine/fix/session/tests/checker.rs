//! Compares what the venue has published with what the counterparty and the operator have learned.

use std::collections::BTreeSet;

use super::peer::{Peer, Text};

pub(super) struct Outcome<'a> {
    /// All records of the counterparty's stream.
    pub(super) stream: &'a [Text],
    pub(super) peer: &'a Peer,
    /// The losses that gateways have reported to the operator.
    pub(super) alarms: &'a BTreeSet<String>,
    /// The counterparty has always confirmed its reports before there were too many to keep.
    pub(super) is_diligent: bool,
    /// A message of the counterparty has not been handled.
    pub(super) has_lost_inbound: bool,
}

impl Outcome<'_> {
    /// Returns the number of reports whose loss was announced.
    pub(super) fn check(&self) -> Result<u64, String> {
        if let Some(id) = self.peer.unmarked_duplicates.first() {
            return Err(format!("report {id} came twice without a flag"));
        }
        for alarm in self.alarms.iter().chain(&self.peer.news) {
            let is_inbound = alarm.starts_with("Inbound");
            let is_false = if is_inbound { !self.has_lost_inbound } else { self.is_diligent };
            if is_false {
                return Err(format!("false alarm: {alarm}"));
            }
        }
        let known_to_both = self.alarms.intersection(&self.peer.news);
        let announced: BTreeSet<_> = known_to_both.flat_map(|text| self.named_by(text)).collect();
        let missing: BTreeSet<_> =
            reports(self.stream.iter()).filter(|id| !self.peer.reports.contains(id)).collect();
        match missing.difference(&announced).next() {
            Some(id) => Err(format!("report {id} was lost in silence")),
            None => Ok(missing.len() as u64),
        }
    }

    /// Returns the reports that a notice names. Its last id tells which day's numbers it means.
    fn named_by(&self, notice: &str) -> Vec<u64> {
        let number_after = |prefix: &str| -> Option<u64> {
            notice.split_once(prefix)?.1.split([' ', '.']).next()?.parse().ok()
        };
        let (Some(first), Some(last)) = (number_after("Outbound messages "), number_after(" to "))
        else {
            return Vec::new();
        };
        let id = number_after("The last has ExecID ").unwrap();
        let messages: Vec<_> = self.stream.iter().filter(|it| !it.kind().is_empty()).collect();
        let is_last =
            |it: &Text| it.kind() == "8" && (it.number("34"), it.number("17")) == (last, id);
        let ends = (0..messages.len()).filter(|&at| is_last(messages[at]));
        let count = (last - first) as usize;
        ends.flat_map(|end| reports(messages[end - count..=end].iter().copied())).collect()
    }
}

fn reports<'a>(messages: impl Iterator<Item = &'a Text>) -> impl Iterator<Item = u64> {
    messages.filter(|it| it.kind() == "8").map(|it| it.number("17"))
}
