//! The resting orders of a simulated venue. `OrderID` is an order's first `ClOrdID`.

use std::collections::BTreeMap;

use super::peer::Text;

#[derive(Default)]
pub(super) struct Book {
    /// The current `ClOrdID` of each live order, by `OrderID`.
    pub(super) live: BTreeMap<u64, u64>,
    pub(super) replaced: u64,
    pub(super) batches: u64,
}

impl Book {
    /// Returns the type and the fields of each answer.
    pub(super) fn handle(&mut self, message: &Text) -> Vec<(&'static str, String)> {
        match message.kind() {
            "D" => {
                let id = message.number("11");
                self.live.insert(id, id);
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
        if self.live.get(&order) != Some(&named) {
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
