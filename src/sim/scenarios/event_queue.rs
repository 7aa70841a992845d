//! Commands wait for room in the queue of service events.

use super::{MS, Script};
use crate::features::Feature;
use crate::host::machine::Part;
use quorate_base::link::ControlToCore;
use quorate_base::types::NodeId;

#[test]
fn leader_that_cancels_a_transfer_counts_the_events_of_its_pause() {
    let mut script = Script::of(3);
    script.plan.features.add(Feature::Effects);
    script.plan.in_flight = 16;
    script.plan.think_ns = MS;
    script.plan.load.events_max = 64;
    script.plan.load.event_burst = 5;
    script.plan.load.handler_ns = 500 * MS;
    let mut stage = script.stage();
    stage.world.clients.iter_mut().for_each(|client| client.allow(0));
    stage.until(500).unwrap();
    assert!(stage.serves(0));

    // Nine commands are appended before the pause, and applied in it.
    stage.suspend(0, Part::Sync, 30);
    stage.world.clients.iter_mut().for_each(|client| client.allow(3));
    stage.run(20).unwrap();
    stage.suspend(0, Part::Control, 100);
    stage.order(0, ControlToCore::HandOver { to: NodeId(1) });
    stage.run(2).unwrap();
    stage.world.clients.iter_mut().for_each(|client| client.allow(8));
    stage.run(30).unwrap();
    assert_eq!(stage.process(0).core.state().service().entries().len(), 9);

    stage.order(0, ControlToCore::KeepLead);
    stage.run(30).unwrap();
    assert!(stage.world.clients.iter().all(|client| !client.is_satisfied()), "they wait");
    assert_eq!(stage.world.coverage.of("events-full"), 0);
}
