//! Changes location records during the faults, with both current and stale requests.
//!
//! # Invariants
//!
//! * `state_hash`: once up to date, the control thread's copy of the locations equals the core's.
//! * `in_charge`: only one node ever drives a location with a given fencing token, and only after
//!   it has applied that token's epoch.

use std::collections::BTreeMap;

use zerocopy::FromZeros;

use crate::check::Violation;
use crate::host::machine::Part;
use crate::world::World;
use quorate_base::frame::locations::{Body, LocationRecord, Ordered, Record, RecordKind, Text};
use quorate_base::link::mail;
use quorate_base::types::{Leadership, Nanos, Sequence};
use quorate_handoff::LocationsOutput;
use quorate_handoff::Token;

/// Few ids, so that each location is created, changed and removed many times.
const IDS: [&str; 3] = ["london", "paris", "tokyo"];

#[derive(Default)]
pub(crate) struct LocationChanges {
    /// The node that acted at each location (by index) with each fencing token.
    acted: BTreeMap<(usize, Token), usize>,
}

impl LocationChanges {
    /// Drives location ownership. These runs have no edges, so the leader takes each location after its
    /// timeout. Checks that no other node has used the token, and that its epoch is in the log.
    pub(crate) fn drive_location_ownership(
        &mut self,
        world: &mut World,
        node: usize,
        local: Nanos,
    ) -> Result<(), Violation> {
        let process = world.machines[node].process.as_mut().expect("it runs");
        if process.masters.leads() && !process.controller.election().leads() {
            process.masters.resign();
        }
        process.masters.tick(local);
        let mut ordered = false;
        while let Some(output) = process.masters.poll() {
            match output {
                LocationsOutput::Log(record) => {
                    ordered |= process.control_link.to_locations.try_send(*record).is_ok();
                }
                LocationsOutput::Drive(place, token) => {
                    process.masters.drives(local, place, token);
                    let Some(token) = token else { continue };
                    world.coverage.hit("location-taken", 1);
                    let first = *self.acted.entry((place, token)).or_insert(node);
                    // Use control's copy, which is checked against the core's: the core may already have
                    // removed the location.
                    let applied = process.locations.at(place);
                    let epoch = applied.map_or(0, |kept| kept.assigned.record.epoch.get());
                    if first != node || epoch < token.epoch.0 {
                        let text = format!(
                            "node {node} acts at place {place} with {token}, like node {first}; its \
                             log has epoch {epoch}"
                        );
                        return Err(Violation::new("in_charge", text));
                    }
                }
                _ => {}
            }
        }
        if ordered {
            world.wake_soon(node, Part::Core);
        }
        Ok(())
    }
}

/// Asks the leader to change a location. `bits` selects the location and the change.
pub(crate) fn change_location(world: &mut World, bits: u64) {
    let Some(leader) = world.leader() else { return };
    let Some(process) = &mut world.machines[leader].process else { return };
    let id = Text::new(IDS[(bits >> 4) as usize % IDS.len()]).expect("a short one");
    let found = process.locations.find(RecordKind::Location, &id);
    let after = found.map_or(Sequence(0), |kept| kept.sequence);
    let late = (bits >> 8).is_multiple_of(8);
    let after = if late { Sequence(after.0 + 1) } else { after };
    let ordered = Ordered { after, order: bits | 1, ..Ordered::default() };
    let record = if found.is_some() && (bits >> 12).is_multiple_of(4) {
        Record::removal(RecordKind::Location, id, ordered)
    } else {
        let mut location = LocationRecord::new_zeroed();
        (location.failover, location.timeout) = (1, ((bits >> 16) as u32 % 1000).into());
        location.name = Text::new(&bits.to_string()).expect("a short one");
        Record::new(id, ordered, &Body::Location(&location))
    };
    // A full channel drops the request; nothing waits for it.
    let _ = process.control_link.to_locations.try_send(record.expect("a record"));
    world.wake_soon(leader, Part::Core);
}

/// Applies the core's location updates to the control thread's copy, and compares the two.
pub(crate) fn see_locations(world: &mut World, node: usize, local: Nanos) -> Result<(), Violation> {
    let process = world.process(node);
    let mut changes = 0;
    while let Some((place, kept)) = mail(&process.control_link.from_locations) {
        process.locations.put(place, kept);
        process.masters.see(local, place, &kept);
        changes += 1;
    }
    let (known, real) = (&process.locations, process.core.state().locations());
    let same = known.state_hash() == real.state_hash();
    if known.newest() == real.newest() && !same {
        let text = format!("control of node {node} has other locations than its core");
        return Err(Violation::new("state_hash", text));
    }
    world.coverage.hit("location-changed", changes);
    Ok(())
}

/// Starts ownership decisions on a leader that has applied all earlier terms.
pub(crate) fn lead_locations(
    world: &mut World,
    node: usize,
    local: Nanos,
    leadership: Leadership,
) -> Result<(), Violation> {
    see_locations(world, node, local)?;
    let process = world.process(node);
    process.masters.lead(leadership);
    let start = process.controller.election().edge_waits_start(local);
    process.masters.see_all(start, process.locations.placed(), false);
    Ok(())
}
