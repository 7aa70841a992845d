//! The session layer through crashes and partitions. Two connections compete for each counterparty,
//! and lose, repeat and reorder messages.

use quorate::fix::{self, BusinessReject, Outgoing, PlantedBug, tag};
use quorate::service::IdentityName;
use quorate::testing::{Cause, Failure, Simulation, Summary};
use quorate::typed::prelude::*;

use super::{DUPLICATE, LOGON, TIME, input_at, order};

/// Message N of a counterparty is always the same: a Logon if this divides N - 1, and otherwise an order.
const LOGON_INTERVAL: u64 = 5;

fn message(number: u64, header: &str) -> fix::Input {
    if number % LOGON_INTERVAL == 1 {
        return input_at(TIME, "A", number, &format!("{header}{LOGON}"));
    }
    let parties = "453=2|448=p|448=q|452=3";
    input_at(TIME, "D", number, &format!("{header}{}|{parties}", order("id", 1, 1, "1")))
}

state! {
    struct Checker {
        connections: Map<IdentityName, SessionId>,
        last_orders: Map<IdentityName, u64>,
        is_violated: Cell<bool>,
    }
}

impl Checker {
    /// An order must be the counterparty's next one, whole, and from its newest connection.
    fn order(&mut self, session: SessionId, from: IdentityName, order: fix::Message<'_>) {
        let next = self.last_orders.get(&from).unwrap_or(&0) + 1;
        let next = next + u64::from(next % LOGON_INTERVAL == 1);
        let holds = order.number(tag::MSG_SEQ_NUM) == Some(next)
            && order.group(453).map(|party| party.number(452)).eq([None, Some(3)])
            && self.connections.get(&from) == Some(&session);
        self.is_violated.update(|is_violated| *is_violated |= !holds);
        self.last_orders.insert(from, next);
    }
}

macro_rules! simulate {
    ($bug:expr) => {{
        state! {
            struct Desk {
                sessions: fix::Sessions,
                checker: Checker,
            }
        }

        impl Machine for Desk {
            const NAME: &'static str = "desk";
            type Command = fix::Input;
            type Reply = ();
            type Error = ();
            type Query = ();
            type Answer = ();
            type Event = ();

            fn apply(&mut self, cx: &mut Cx<'_, Self>, input: fix::Input) -> Result<(), ()> {
                fix::apply(self, cx, &input);
                if cx.sequence.0.is_multiple_of(17) { Err(()) } else { Ok(()) }
            }

            fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
                fix::session_closed(self, cx);
            }

            fn query(&self, (): ()) {}
        }

        impl fix::Application for Desk {
            const PLANTED_BUG: Option<PlantedBug> = $bug;

            fn command(input: fix::Input) -> fix::Input {
                input
            }

            fn sessions(&mut self) -> &mut fix::Sessions {
                &mut self.sessions
            }

            fn logged_on(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
                self.checker.connections.insert(party, cx.session);
            }

            fn message(
                &mut self,
                cx: &mut Cx<'_, Self>,
                from: IdentityName,
                order: fix::Message<'_>,
            ) -> Result<(), BusinessReject> {
                self.checker.order(cx.session, from, order);
                self.sessions.send(cx, from, &Outgoing::new("8"));
                Ok(())
            }
        }

        run(|desk: &Desk| (&desk.sessions, &desk.checker))
    }};
}

fn run<D>(parts: fn(&D) -> (&fix::Sessions, &Checker)) -> Result<Summary, Failure>
where
    D: Machine<Command = fix::Input> + Clone + Default,
{
    Simulation::new(D::default)
        .clients(&[Some("alice"), Some("alice"), Some("bob"), Some("bob")])
        .workload_with(move |rng, desk, name| {
            let (sessions, name) = (parts(desk).0, name.unwrap().parse().unwrap());
            let next = sessions.next_inbound(name);
            if !sessions.is_logged_on(name) || rng.one_in(30) {
                return message((next - 1).next_multiple_of(LOGON_INTERVAL) + 1, "");
            }
            message(rng.range(next.max(2) - 1..next + 3), &format!("{DUPLICATE}|"))
        })
        .invariant(move |desk| !parts(desk).1.is_violated.get())
        .invariant(move |desk| {
            // No order's number is consumed without its effect, and no effect lacks its number.
            let (sessions, checker) = parts(desk);
            checker.last_orders.iter().all(|(&name, &last)| {
                let received = sessions.next_inbound(name) - 1;
                last == received - u64::from(received % LOGON_INTERVAL == 1)
            })
        })
        .run(0..2)
}

#[test]
fn each_order_applies_once_and_in_sequence() {
    let summary = simulate!(None).unwrap();
    assert!(summary.messages > 100 && summary.rejected > 0 && summary.crashes > 0, "{summary:?}");
}

#[test]
fn planted_bugs_are_found() {
    assert_eq!(simulate!(Some(PlantedBug::DeliverDuplicates)).unwrap_err().cause, Cause::Invariant);
    assert_eq!(simulate!(Some(PlantedBug::IgnoreGaps)).unwrap_err().cause, Cause::Invariant);
    assert_eq!(simulate!(Some(PlantedBug::IgnoreFence)).unwrap_err().cause, Cause::Invariant);
}
