//! A location is removed just after the leader has logged that it takes the location over.

use zerocopy::FromZeros;

use super::Script;
use super::stage::Stage;
use crate::check::Violation;
use crate::host::machine::Part;
use quorate_base::frame::locations::{Body, LocationRecord, Ordered, Record, RecordKind, Text};

impl Stage {
    /// Has the leader append `record`, and waits until its core has queued `queued` changes for the control thread.
    fn log_record(&mut self, record: &Record, queued: usize) -> Result<(), Violation> {
        self.process(0).control_link.to_locations.try_send(*record).unwrap();
        self.world.wake_soon(0, Part::Core);
        self.until_so(|stage| stage.process(0).control_link.from_locations.len() == queued)
    }
}

/// The leader's core has applied the takeover and the removal. Its control thread has read neither.
fn taken_over_and_removed() -> Result<Stage, Violation> {
    let mut stage = Script::of(3).serving();
    let id = Text::new("london").unwrap();
    let mut location = LocationRecord::new_zeroed();
    (location.failover, location.timeout) = (1, 50.into());
    location.name = Text::new("London").unwrap();
    let ordered = Ordered { order: 1, ..Ordered::default() };
    stage.log_record(&Record::new(id, ordered, &Body::Location(&location)).unwrap(), 1)?;
    let queued = |stage: &Stage| stage.process(0).control_link.from_locations.len();
    stage.until_so(|stage| queued(stage) == 0)?;
    stage.until_so(|stage| queued(stage) == 1)?;
    stage.suspend(0, Part::Control, 50);
    let locations = stage.process(0).core.state().locations();
    let after = locations.find(RecordKind::Location, &id).unwrap().sequence;
    let removal = Record::removal(RecordKind::Location, id, Ordered { after, ..ordered });
    stage.log_record(&removal.unwrap(), 2)?;
    Ok(stage)
}

#[test]
fn location_that_is_known_to_be_removed_is_not_started() -> Result<(), Violation> {
    let played = taken_over_and_removed()?.end()?;
    assert_eq!(played.outcome.coverage.of("location-taken"), 0);
    Ok(())
}

#[test]
fn location_may_be_started_until_its_removal_reaches_the_control_thread() -> Result<(), Violation> {
    let mut world = taken_over_and_removed()?.world;
    let now = world.machines[0].clock.local(world.now);
    let process = world.process(0);
    let (place, takeover) = process.control_link.from_locations.try_recv().unwrap();
    process.locations.put(place, takeover);
    process.masters.see(now, place, &takeover);
    world.faults.locations.lend().drive_location_ownership(&mut world, 0, now)?;
    assert_eq!(world.coverage.of("location-taken"), 1);
    Ok(())
}
