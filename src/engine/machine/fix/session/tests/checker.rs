//! Compares what the venue has published with what the counterparty and the operator have learned.

use std::collections::{BTreeMap, BTreeSet};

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
    /// Its application does not recognise a repeat.
    pub(super) is_stock: bool,
    pub(super) has_recovered: bool,
}

impl Outcome<'_> {
    /// Returns the number of reports whose loss was announced.
    pub(super) fn check(&self) -> Result<u64, String> {
        if let Some(id) = self.peer.duplicates.first().filter(|_| self.is_stock) {
            return Err(format!("report {id} was booked twice"));
        }
        if let Some(id) = self.peer.unmarked_duplicates.first() {
            return Err(format!("report {id} came twice without a flag"));
        }
        self.check_orders()?;
        for alarm in self.alarms.iter().chain(&self.peer.news) {
            let is_false = match alarm {
                _ if alarm.starts_with("Inbound") => !self.has_lost_inbound,
                _ if alarm.contains("recovery of the cluster") => !self.has_recovered,
                _ if alarm.contains("not repeated") => !self.is_stock,
                _ => self.is_diligent,
            };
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

    /// No order is applied twice, and each that the engine can still resend has an answer.
    fn check_orders(&self) -> Result<(), String> {
        let mut executions = BTreeMap::new();
        for report in self.stream.iter().filter(|it| it.kind() == "8" && it.get("11").is_some()) {
            let (order, id) = (report.number("11"), report.number("17"));
            if *executions.entry(order).or_insert(id) != id {
                return Err(format!("order {order} was applied twice"));
            }
        }
        let is_rejected =
            |id| self.stream.iter().any(|it| it.kind() == "j" && it.number("379") == id);
        let mut orders = self.peer.orders.values().map(|&(id, _)| id);
        let lost = orders.find(|&id| !executions.contains_key(&id) && !is_rejected(id));
        lost.map_or(Ok(()), |id| Err(format!("order {id} was lost in silence")))
    }

    /// Returns the reports that a notice names. Its last id tells which day's numbers it means.
    fn named_by(&self, notice: &str) -> Vec<u64> {
        if let Some((_, ids)) = notice.split_once("In doubt: ExecID ") {
            return ids.split([',', ' ', '.']).filter_map(|id| id.parse().ok()).collect();
        }
        let number_after = |prefix: &str| -> Option<u64> {
            notice.split_once(prefix)?.1.split([' ', '.']).next()?.parse().ok()
        };
        let (Some(first), Some(last)) = (number_after("Outbound messages "), number_after(" to "))
        else {
            return Vec::new();
        };
        let id = number_after("The last has ExecID ");
        let messages: Vec<_> = self.stream.iter().filter(|it| it.is_original()).collect();
        // A reject has no id.
        let is_last = |it: &Text| match id {
            Some(id) => it.kind() == "8" && (it.number("34"), it.number("17")) == (last, id),
            None => it.kind() == "j" && it.number("34") == last,
        };
        let ends = (0..messages.len()).filter(|&at| is_last(messages[at]));
        let count = (last - first) as usize;
        ends.flat_map(|end| reports(messages[end.saturating_sub(count)..=end].iter().copied()))
            .collect()
    }
}

fn reports<'a>(messages: impl Iterator<Item = &'a Text>) -> impl Iterator<Item = u64> {
    messages.filter(|it| it.kind() == "8").map(|it| it.number("17"))
}
