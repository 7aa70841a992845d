//! Stops of the whole cluster.

use super::{MS, Script};
use crate::campaigns::closing::{self, CLOSE_NS};
use crate::check::Violation;
use crate::host::machine::Part;
use crate::world::paths::Traffic;
use quorate_base::frame::controls::Who;

#[test]
fn follower_stays_while_only_its_core_hears_the_leader() -> Result<(), Violation> {
    let mut script = Script::of(3);
    script.plan.chaos_ns = 10 * CLOSE_NS;
    let timeout_ms = script.plan.leader_timeout_ns / MS;
    let mut stage = script.serving();
    stage.world.paths.cut(0, 2, Traffic::Both, true);
    stage.run(3 * timeout_ms)?;
    stage.world.paths.cut(0, 2, Traffic::Data, false);
    stage.run(timeout_ms)?;
    let local = stage.world.machines[2].clock.local(stage.world.now);
    assert!(!stage.process(2).controller.election().hears(local));

    let now = stage.world.machines[0].clock.local(stage.world.now);
    stage.world.process(0).controller.stop_cluster(now, Who::default()).unwrap();
    stage.world.carry_out(0)?;
    // The leader waits until node 2 has synced the last entry.
    stage.suspend(2, Part::Sync, 2 * timeout_ms);
    closing::begin_closing(&mut stage.world)?;
    stage.world.paths.cut(0, 2, Traffic::Control, true);
    stage.run(4 * timeout_ms)?;
    stage.world.paths.heal();
    let played = stage.end()?;
    assert_eq!(played.lines("ClusterStopFailed").len(), 0);
    assert_eq!(played.lines("ends with its group").len(), 3);
    Ok(())
}
