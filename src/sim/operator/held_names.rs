//! The operator replaces and revokes credentials with `--hold-names`, lists the suspended names, and
//! keeps or ends each. The client then opens a kept name. `check/held_names.rs` has the invariants.

use crate::faults::identities::{name, prover};
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::host::machine::Part;
use crate::world::World;
use quorate_base::frame::controls::Who;
use quorate_base::frame::names::NameChange;
use quorate_base::link::ControlToCore;
use quorate_base::types::{Nanos, Timestamp};
use quorate_client::name_nonce;
use quorate_machine::session::NameRow;
use quorate_replica::clients::names::{NameFilter, NameQuery, PAGE};

/// The longest time between two of the operator's commands.
const TURN_NS: u64 = 100 * Nanos::MILLISECOND;
/// Sets the names that the operator chooses apart from the clients' own.
const KEPT: u64 = 1 << 63;

#[derive(Default)]
pub(super) struct HeldNames {
    turn_at: Nanos,
    /// The row that the operator has asked to keep, until its client has opened it.
    keeping: Option<Keeping>,
}

#[derive(Clone, Copy)]
struct Keeping {
    row: u64,
    client: usize,
    credential: u64,
}

impl HeldNames {
    /// It goes on after the faults, because a client with suspended names cannot open a session.
    pub(super) fn release_names(&mut self, world: &mut World, node: usize) {
        let is_due = world.plan.uses(Feature::HeldNames) && world.now >= self.turn_at;
        if !is_due || !world.is_open_leader(node) {
            return;
        }
        let operator = &mut world.operator;
        self.turn_at = world.now.plus(operator.random.below(TURN_NS / world.plan.pace));
        let channels = world.process(node).names.as_ref().expect("the clients have names");
        if let Ok((_, found)) = channels.results.try_recv() {
            found.rows.iter().flatten().for_each(|row| self.decide_on_name(world, node, row));
        }
        if matches!(world.phase, Phase::Quorum { .. }) {
            // A client that was refused or replaced has lost its commands, and must still get an answer.
            for (client, before) in world.clients.iter_mut().zip(&world.nemesis.answered_before) {
                if client.answered == *before {
                    client.allow(1);
                }
            }
        }
        let query = self.next_name_query(world);
        let channels = world.process(node).names.as_ref().expect("the clients have names");
        // The operator repeats whatever the leader drops.
        let _ = channels.queries.try_send((0, query));
        let _ = world.process(node).control_link.to_core.try_send(ControlToCore::Identities);
        world.wake_soon(node, Part::Core);
    }

    fn next_name_query(&mut self, world: &mut World) -> NameQuery {
        let random = &mut world.operator.random;
        let identity = name(&world.plan, random.below(world.plan.clients as u64) as usize);
        let filter = match (self.keeping, random.below(4)) {
            (Some(keeping), 0) => return NameQuery::Nonce(nonce_of(world, keeping)),
            (Some(keeping), 1) => {
                let mut ids = [0; PAGE];
                ids[0] = keeping.row;
                return NameQuery::Ids(ids);
            }
            (_, 2) => NameFilter::Of(identity),
            _ => NameFilter::Retired,
        };
        NameQuery::List { below: usize::MAX, filter }
    }

    fn decide_on_name(&mut self, world: &mut World, node: usize, row: &NameRow) {
        let Some((identity, owner)) = row.owner.credential() else { return };
        let is_it = |it: &mut Keeping| it.row == row.id && it.credential == owner;
        if let Some(Keeping { client, .. }) = self.keeping.take_if(is_it)
            && world.clients[client].credential == Some(owner)
        {
            world.coverage.hit("name-kept", 1);
            world.clients[client].open_name(&world.plan, KEPT | row.id);
            world.wake_client(client, world.now);
        }
        if !row.is_suspended || row.is_open {
            return;
        }
        world.coverage.hit("name-suspended", 1);
        let client = (0..world.plan.clients).find(|client| name(&world.plan, *client) == identity);
        let client = client.expect("each identity is a client's");
        let change = match world.clients[client].credential {
            // The client has not been given its new credential yet.
            Some(credential) if credential == owner => return,
            Some(credential) if world.operator.random.below(3) > 0 => {
                let keeping = Keeping { row: row.id, client, credential };
                self.keeping = Some(keeping);
                NameChange::Keep {
                    row: row.id,
                    identity,
                    credential,
                    nonce: nonce_of(world, keeping),
                }
            }
            _ => NameChange::End { row: row.id, used: Timestamp(u64::MAX) },
        };
        world.trace.line(world.now, || format!("node {node}: is {change}"));
        let channels = world.process(node).names.as_ref().expect("the clients have names");
        let _ = channels.changes.try_send((change, Who::default()));
    }
}

/// Whether the next change of a credential suspends its names.
pub(crate) fn holds_names(world: &mut World) -> bool {
    world.plan.uses(Feature::HeldNames) && world.operator.random.below(4) > 0
}

fn nonce_of(world: &World, Keeping { row, client, credential }: Keeping) -> u64 {
    name_nonce(&(KEPT | row).to_string(), Some(&prover(&world.plan, client, credential)))
}
