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
use quorate_base::frame::levels::LEVEL_5;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// The mean number of claims in a run, apart from those that follow another at once.
const CLAIMS: u64 = 10;

pub(crate) struct Takeovers {
    random: Prng,
}

impl Takeovers {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Prng::new(seed ^ 0x434C_4149) }
    }
}

impl Plan {
    /// Commands from below level 5 have no digests, so a careless client would get their replies.
    pub(crate) fn compares_all_commands(&self) -> bool {
        !self.upgrade || self.older_level(0) >= LEVEL_5
    }
}

impl World {
    pub(crate) fn draw_takeover(&mut self) {
        if self.plan.uses(Feature::Takeovers) {
            let at = self
                .now
                .plus(self.faults.takeovers.random.below(2 * self.plan.chaos_ns / CLAIMS) + 1);
            self.schedule(at, Event::Takeover(None));
        }
    }

    /// Below level 5, nothing fences a client or compares its commands.
    pub(super) fn has_fencing(&self) -> bool {
        !self.plan.upgrade || self.machines.iter().all(|machine| machine.files.0.has_level(LEVEL_5))
    }

    /// Lets a client claim the session of `owner`, or of a random client.
    pub(crate) fn claim_session(&mut self, owner: Option<usize>) {
        if self.phase != Phase::Chaos {
            return;
        }
        if owner.is_none() {
            self.draw_takeover();
        }
        if !self.has_fencing() {
            return;
        }
        let random = &mut self.faults.takeovers.random;
        let [other, mut claimer] =
            [(); 2].map(|()| random.below(self.clients.len() as u64) as usize);
        let owner = owner.unwrap_or(other);
        let kinds = if self.plan.compares_all_commands() { 3 } else { 2 };
        let how = [Claim::TakeOver, Claim::Resend, Claim::Careless][random.below(kinds) as usize];
        // The session that the claimer abandons stays until it times out; leave room for new ones.
        if !self.may_abandon_session()
            || self.clients[owner].credential != self.clients[claimer].credential
            || self.plan.has_gateway(owner) && claimer % 2 == 0
        {
            claimer = owner;
        }
        let Some(handover) = self.clients[owner].hand_over(how) else { return };
        self.trace
            .line(self.now, || format!("client {claimer}: {how:?} of client {owner}'s session"));
        self.clients[claimer].claim(&self.plan, handover);
        self.wake_client(claimer, self.now);
        self.disturb_claim(owner, claimer);
    }

    /// Schedules a fault at some step of the claim that has just begun.
    fn disturb_claim(&mut self, owner: usize, claimer: usize) {
        let random = &mut self.faults.takeovers.random;
        let steps_ns = 6 * (self.plan.delay_ns.0 + self.plan.delay_ns.1) + self.plan.sync_ns;
        let soon = self.now.plus(random.below(steps_ns));
        let lasts_ns = random.below(Nanos::SECOND / self.plan.pace) + 1;
        let strike =
            |fault, aimed, node, sides| Strike { fault, aimed, node, other: 0, sides, lasts_ns };
        let (pauses, fault) = (owner != claimer && random.below(3) == 0, random.below(6));
        if pauses {
            self.pause_client(&strike(Fault::Nap, false, 0, owner as u64));
        }
        match fault {
            0 | 1 if self.plan.has(Fault::Crash) => {
                self.schedule(soon, Event::Strike(strike(Fault::Crash, true, 0, 0)));
            }
            2 => self.schedule(soon, Event::Takeover(Some(claimer))),
            3 => self.schedule(soon, Event::Takeover(Some(owner))),
            _ => {}
        }
    }
}
