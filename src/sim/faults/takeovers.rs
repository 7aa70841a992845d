//! Lets clients claim each other's sessions during the faults.
//!
//! The client that loses its session stays alive. It may be paused, so that it returns after a failover.
//! The claim is often followed at once by a crash of the leader or of the claiming client, or by a second
//! claim with the same ticket or name. `check/sessions.rs` has the invariants.

use super::nemesis::Phase;
use crate::faults::{Fault, Strike};
use crate::features::Feature;
use crate::workload::client::Claim;
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// The mean number of claims in a run, apart from those that follow another at once.
const CLAIMS: u64 = 10;
/// The most round trips in which a lagging standby resends its commands.
const LAG_ROUND_TRIPS: usize = 96;

pub(crate) struct Takeovers {
    random: Prng,
}

impl Takeovers {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Prng::new(seed ^ 0x434C_4149) }
    }
}

impl Plan {
    /// How many commands a standby's copy may lag behind its client, in a run in which it does. With
    /// deep pipelines that is more than a session has digests.
    pub(crate) fn standby_lag(&self) -> Option<usize> {
        let lags = self.uses(Feature::Takeovers) && self.chance("lagging-standbys", 40);
        lags.then(|| LAG_ROUND_TRIPS * self.in_flight.min(12))
    }
}

impl Takeovers {
    pub(crate) fn draw_takeover(&mut self, world: &mut World) {
        if world.plan.uses(Feature::Takeovers) {
            let at = world.now.plus(self.random.below(2 * world.plan.chaos_ns / CLAIMS) + 1);
            world.schedule(at, Event::Takeover(None));
        }
    }

    /// Lets a client claim the session of `owner`, or of a random client.
    pub(crate) fn claim_session(&mut self, world: &mut World, owner: Option<usize>) {
        if world.phase != Phase::Chaos {
            return;
        }
        if owner.is_none() {
            self.draw_takeover(world);
        }
        let random = &mut self.random;
        let [other, mut claimer] =
            [(); 2].map(|()| random.below(world.clients.len() as u64) as usize);
        let owner = owner.unwrap_or(other);
        let how = [Claim::TakeOver, Claim::Resend, Claim::Careless][random.below(3) as usize];
        // The session that the claimer abandons stays until it times out; leave room for new ones.
        if !world.may_abandon_session()
            || world.clients[owner].credential != world.clients[claimer].credential
            || world.plan.has_gateway(owner) && claimer % 2 == 0
        {
            claimer = owner;
        }
        let Some(handover) = world.clients[owner].hand_over(how) else { return };
        world
            .trace
            .line(world.now, || format!("client {claimer}: {how:?} of client {owner}'s session"));
        world.clients[claimer].claim(&world.plan, handover);
        world.wake_client(claimer, world.now);
        self.disturb_claim(world, owner, claimer);
    }

    /// Schedules a fault at some step of the claim that has just begun.
    fn disturb_claim(&mut self, world: &mut World, owner: usize, claimer: usize) {
        let random = &mut self.random;
        let steps_ns = 6 * (world.plan.delay_ns.0 + world.plan.delay_ns.1) + world.plan.sync_ns;
        let soon = world.now.plus(random.below(steps_ns));
        let lasts_ns = random.below(Nanos::SECOND / world.plan.pace) + 1;
        let strike =
            |fault, aimed, node, sides| Strike { fault, aimed, node, other: 0, sides, lasts_ns };
        let (pauses, fault) = (owner != claimer && random.below(3) == 0, random.below(6));
        if pauses {
            world.pause_client(&strike(Fault::Nap, false, 0, owner as u64));
        }
        match fault {
            0 | 1 if world.plan.has(Fault::Crash) => {
                world.schedule(soon, Event::Strike(strike(Fault::Crash, true, 0, 0)));
            }
            2 => world.schedule(soon, Event::Takeover(Some(claimer))),
            3 => world.schedule(soon, Event::Takeover(Some(owner))),
            _ => {}
        }
    }
}
