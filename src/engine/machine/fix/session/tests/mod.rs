//! A seeded simulation of delivery. A counterparty trades across resets, misses some of them, and
//! closes without reading at any moment, while gateways die and messages are garbled. Operators
//! intervene, retention deletes messages, and standby sites take over.
#![allow(clippy::struct_excessive_bools, clippy::unwrap_used)]

mod book;
mod checker;
mod dealer;
mod dialled;
mod initiator;
mod kinds;
mod lossy;
mod matrices;
mod peer;
mod venue;
mod venues;
mod world;

use serde::{Deserialize, Serialize};

use self::world::{Rules, Totals, World};
use super::{Application, BusinessReject, PlantedBug, Sessions};
use crate::fix;
use crate::fix::{Input, Message, Outgoing, tag};
use crate::service::{CloseReason, IdentityName};
use crate::typed::{Cell, Cx, Machine};

const SEEDS: u64 = 300;

#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)]
enum Command {
    Fix(Input),
    /// A resting order trades.
    Fill,
    /// An operator resets the numbers.
    Reset,
}

fn alice() -> IdentityName {
    "alice".parse().unwrap()
}

thread_local! {
    /// With `Application::PLANTED_BUG`, each bug would compile the whole session layer again.
    pub(super) static PLANTED: core::cell::Cell<Option<PlantedBug>> = const { core::cell::Cell::new(None) };
}

// A service that numbers its reports from 1 in `ExecID`.
crate::state! {
    struct Desk {
        sessions: Sessions,
        reports: Cell<u64>,
    }
}

impl Desk {
    fn report(&mut self, cx: &mut Cx<'_, Self>, order: Option<&[u8]>) {
        self.reports.update(|count| *count += 1);
        let mut report = Outgoing::new("8");
        report.field(tag::EXEC_ID, *self.reports.get()).field(tag::CL_ORD_ID, order);
        self.sessions.send(cx, alice(), &report);
    }
}

impl Machine for Desk {
    const NAME: &'static str = "desk";
    type Command = Command;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<(), ()> {
        match command {
            Command::Fix(input) => fix::apply(self, cx, &input),
            Command::Fill => self.report(cx, None),
            Command::Reset if self.sessions.is_logged_on(alice()) => {}
            Command::Reset => self.sessions.reset(cx, alice()),
        }
        assert!(self.sessions.unconfirmed(alice()) <= super::outbound::unconfirmed::COPIES_MAX);
        Ok(())
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
        fix::session_closed(self, cx);
    }

    fn query(&self, (): ()) {}
}

impl Application for Desk {
    fn command(input: Input) -> Command {
        Command::Fix(input)
    }

    fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    fn message(
        &mut self,
        cx: &mut Cx<'_, Self>,
        _: IdentityName,
        order: Message<'_>,
    ) -> Result<(), BusinessReject> {
        self.report(cx, order.get(tag::CL_ORD_ID));
        Ok(())
    }

    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, _: IdentityName) {
        self.report(cx, None);
    }
}

fn simulate(bug: Option<PlantedBug>) -> Result<Totals, String> {
    PLANTED.set(bug);
    let mut totals = Totals::default();
    for seed in 0..SEEDS {
        let rules = [Rules::Level5, Rules::Repeats, Rules::Stock][(seed % 3) as usize];
        let world = World::<Desk>::new(seed, rules, &mut totals);
        world.run().map_err(|why| format!("seed {seed}, {rules:?}: {why}"))?;
    }
    Ok(totals)
}

#[test]
fn each_order_and_report_takes_effect_once_or_is_announced() {
    let totals = simulate(None).unwrap();
    let Totals {
        carried,
        announced,
        missed_resets,
        unread,
        deaths,
        resent_orders,
        operations,
        restored,
        take_overs,
        probes,
    } = totals;
    let counts = [
        carried,
        announced,
        missed_resets,
        unread,
        deaths,
        resent_orders,
        operations,
        restored,
        take_overs,
        probes,
    ];
    assert!(counts.iter().all(|&count| count >= 10), "{totals:?}");
}

#[test]
fn checker_finds_planted_bugs() {
    for result in [
        simulate(Some(PlantedBug::TrustLogout)),
        simulate(Some(PlantedBug::IgnoreMissedReset)),
        simulate(Some(PlantedBug::HideLoss)),
        simulate(Some(PlantedBug::ForgetLogout)),
        simulate(Some(PlantedBug::IgnoreEvidence)),
    ] {
        // A bug can have both effects, and the run ends at the first.
        let found = result.unwrap_err();
        assert!(found.contains("lost in silence") || found.contains("false alarm"), "{found}");
    }
}

#[test]
fn checker_finds_a_report_that_a_stock_application_books_twice() {
    for result in
        [simulate(Some(PlantedBug::RepeatReports)), simulate(Some(PlantedBug::KeepVoidNumbers))]
    {
        let found = result.unwrap_err();
        assert!(found.contains("Stock") && found.contains("booked twice"), "{found}");
    }
}
