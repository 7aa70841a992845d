//! The resting orders of a simulated venue. `OrderID` is an order's first `ClOrdID`.
//!
//! A book can also let orders follow those scenarios of the order state matrices that need no request.

use std::collections::BTreeMap;

use super::matrices::{Step, scenarios};
use super::peer::Text;

#[derive(Default)]
pub(super) struct Book {
    /// The current `ClOrdID` of each live order, by `OrderID`.
    pub(super) live: BTreeMap<u64, u64>,
    pub(super) replaced: u64,
    pub(super) batches: u64,
    /// The reports of each scenario.
    scenarios: Vec<Vec<Step>>,
    /// For each order that follows one, its `OrdStatus` and the remaining reports, last first.
    playing: BTreeMap<u64, (&'static str, Vec<Step>)>,
}

impl Book {
    pub(super) fn with_scenarios() -> Self {
        let is_unasked = |steps: &Vec<Step>| steps[1..].iter().all(|step| !step.is_request);
        let unasked = scenarios().map(|(_, steps)| steps).filter(is_unasked);
        let reports =
            |steps: Vec<Step>| steps.into_iter().filter(|it| !it.is_request).rev().collect();
        Self { scenarios: unasked.map(reports).collect(), ..Self::default() }
    }

    /// Returns the type and the fields of each report and answer. Each request moves the scenarios on.
    pub(super) fn handle(&mut self, message: &Text) -> Vec<(&'static str, String)> {
        let mut messages = Vec::new();
        self.playing.retain(|order, (status, steps)| {
            let Some((id, step)) = self.live.get(order).zip(steps.pop()) else { return false };
            messages.push((step.kind, format!("11={id}|37={order}{}", step.fields)));
            *status = step.status;
            if step.can_trade == Some(false) {
                self.live.remove(order);
            }
            self.live.contains_key(order)
        });
        messages.extend(self.answer(message));
        messages
    }

    fn answer(&mut self, message: &Text) -> Vec<(&'static str, String)> {
        match message.kind() {
            "D" => {
                let id = message.number("11");
                self.live.insert(id, id);
                if let Some(index) = (id as usize).checked_rem(self.scenarios.len()) {
                    self.playing.insert(id, ("0", self.scenarios[index].clone()));
                }
                vec![("8", format!("11={id}|37={id}|150=0|39=0"))]
            }
            "F" | "G" => vec![self.change(message)],
            // A batch cancel has no answer of its own.
            "U4" => {
                self.batches += 1;
                let mut reports = Vec::new();
                for order in message.get("9001").unwrap().split_terminator(',') {
                    self.live.remove(&order.parse::<u64>().unwrap());
                    reports.push(("8", format!("37={order}|150=4|39=4")));
                }
                reports
            }
            // One message lists all orders, so that it arrives whole or not at all.
            "AF" => {
                let all: Vec<_> =
                    self.live.iter().map(|(order, id)| format!("{order}:{id}")).collect();
                vec![("8", format!("584={}|9001=,{}", message.number("584"), all.join(",")))]
            }
            _ => Vec::new(),
        }
    }

    fn change(&mut self, request: &Text) -> (&'static str, String) {
        let order = request.number("37");
        let named = request.number("41");
        let ids = format!("11={}|41={named}|37={order}", request.get("11").unwrap());
        let is_replace = request.kind() == "G";
        let is_replaced = self.live.get(&order).is_some_and(|&id| id > named);
        if is_replaced && !is_replace && !self.scenarios.is_empty() {
            ("9", format!("{ids}|39=4|102=0|434=1"))
        } else if self.playing.get(&order).is_some_and(|it| it.0 == "3") && !is_replace {
            // The market is closed.
            ("9", format!("{ids}|39=3|102=2|434=1"))
        } else if self.live.get(&order) != Some(&named) {
            ("9", format!("{ids}|39=8|102=1|434={}", 1 + u8::from(is_replace)))
        } else if is_replace {
            self.replaced += 1;
            self.live.insert(order, request.number("11"));
            ("8", format!("{ids}|150=5|39=0"))
        } else {
            self.live.remove(&order);
            ("8", format!("{ids}|150=4|39=4"))
        }
    }
}
