//! A seeded simulation of delivery. A counterparty trades across resets, misses some of them, and
//! closes without reading at any moment, while gateways die and messages are garbled.
#![allow(clippy::struct_excessive_bools, clippy::unwrap_used)]

mod checker;
mod peer;
mod world;

use serde::{Deserialize, Serialize};

use self::world::{Totals, World};
use super::{Application, BusinessReject, PlantedBug, Sessions};
use crate::fix;
use crate::fix::{Input, Message, Outgoing, tag};
use crate::service::{CloseReason, IdentityName};
use crate::typed::{Cell, Cx, Machine};

const SEEDS: u64 = 150;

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

/// Runs all seeds against a service that numbers its reports from 1 in `ExecID`.
macro_rules! simulate {
    ($bug:expr) => {{
        crate::state! {
            struct Desk {
                sessions: Sessions,
                reports: Cell<u64>,
            }
        }

        impl Desk {
            fn report(&mut self, cx: &mut Cx<'_, Self>) {
                self.reports.update(|count| *count += 1);
                let mut report = Outgoing::new("8");
                self.sessions.send(cx, alice(), report.field(tag::EXEC_ID, *self.reports.get()));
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
                    Command::Fill => self.report(cx),
                    Command::Reset if self.sessions.is_logged_on(alice()) => {}
                    Command::Reset => self.sessions.reset(cx, alice()),
                }
                assert!(self.sessions.unconfirmed(alice()) <= super::unconfirmed::COPIES_MAX);
                Ok(())
            }

            fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
                fix::session_closed(self, cx);
            }

            fn query(&self, (): ()) {}
        }

        impl Application for Desk {
            const PLANTED_BUG: Option<PlantedBug> = $bug;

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
                _: Message<'_>,
            ) -> Result<(), BusinessReject> {
                self.report(cx);
                Ok(())
            }
        }

        run::<Desk>()
    }};
}

fn run<D: Machine<Command = Command> + Clone + Default>() -> Result<Totals, String> {
    let mut totals = Totals::default();
    for seed in 0..SEEDS {
        World::<D>::new(seed, &mut totals).run().map_err(|why| format!("seed {seed}: {why}"))?;
    }
    Ok(totals)
}

#[test]
fn each_report_is_received_or_announced_as_lost() {
    let totals = simulate!(None).unwrap();
    let Totals { carried, announced, missed_resets, unread, deaths } = totals;
    let counts = [carried, announced, missed_resets, unread, deaths];
    assert!(counts.iter().all(|&count| count >= 10), "{totals:?}");
}

#[test]
fn checker_finds_planted_bugs() {
    for result in [
        simulate!(Some(PlantedBug::TrustLogout)),
        simulate!(Some(PlantedBug::IgnoreMissedReset)),
        simulate!(Some(PlantedBug::HideLoss)),
        simulate!(Some(PlantedBug::ForgetLogout)),
        simulate!(Some(PlantedBug::IgnoreEvidence)),
    ] {
        // A bug can have both effects, and the run ends at the first.
        let found = result.unwrap_err();
        assert!(found.contains("lost in silence") || found.contains("false alarm"), "{found}");
    }
}
