//! Gives the plan of a restore what only the replicated state at its point can tell.

use std::io;

use quorate_journal::Disk;
use quorate_journal::backup::point::Plan;
use quorate_journal::snapshot::SnapshotReader;
use quorate_machine::session::{Locations, read_locations};

/// Adds the rights at edge locations that the restore would give back to the plan's revocations.
///
/// # Errors
/// The newest kept snapshot or the log after it could not be read.
pub fn list_location_revocations<D: Disk>(plan: &mut Plan<'_, D>) -> io::Result<()> {
    if !plan.drops_location_rights() {
        return Ok(());
    }
    let mut table = match plan.snapshots.last() {
        Some(stamp) => {
            let image = SnapshotReader::open(&plan.log, plan.backup.group, stamp.before.position);
            read_locations(&mut image.map_err(io::Error::other)?)?
        }
        None => Locations::default(),
    };
    plan.replay_locations(|record, sequence, time| table.apply(record, sequence, time))?;
    plan.list_location_revocations(&table.all().collect::<Vec<_>>());
    Ok(())
}
