//! Ends random rows of session names and changes `expired_names` during the faults, in the runs whose
//! clients have names. `check/sessions.rs` works out from the log what each name must then report.

use super::nemesis::Phase;
use crate::host::machine::Part;
use crate::world::World;
use quorate_base::frame::controls::Who;
use quorate_base::frame::names::{ExpiredNames, NameChange};
use quorate_base::link::ControlToCore;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Timestamp};
use quorate_replica::RoleState;

/// The mean number of changes in a run.
const CHANGES: u64 = 8;

pub(crate) struct NameOperator {
    random: Prng,
    change_at: Nanos,
}

impl NameOperator {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Prng::new(seed ^ 0x524F_5753), change_at: Nanos(0) }
    }

    /// Acts as the operator at `node`, if it serves as leader.
    pub(crate) fn manage_names(&mut self, world: &mut World, node: usize) {
        let process = world.machines[node].process.as_ref().expect("it runs");

        let Some(names) = &process.names else { return };
        if world.phase != Phase::Chaos
            || world.now < self.change_at
            || !matches!(process.core.observe().doing, RoleState::Leads { open: true, .. })
        {
            return;
        }
        let random = &mut self.random;
        self.change_at = world.now.plus(random.below(2 * world.plan.chaos_ns / CHANGES));
        let place = random.below(2 * world.plan.clients as u64) as usize;
        let change = match process.core.state().names_below(usize::MAX).nth(place) {
            Some((_, row)) => NameChange::End { row: row.id, used: Timestamp(u64::MAX) },
            None if random.below(3) == 0 => NameChange::SetExpired(ExpiredNames::Forget),
            None => NameChange::SetExpired(ExpiredNames::Keep),
        };
        // The leader may drop the request, or lose it with its leadership.
        let _ = names.changes.try_send((change, Who::default()));
        let _ = process.control_link.to_core.try_send(ControlToCore::Identities);
        world.trace.line(world.now, || format!("node {node}: is {change}"));
        world.wake_soon(node, Part::Core);
    }
}
