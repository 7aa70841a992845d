//! Clients that pause for longer than their session timeout, so that the leader expires their
//! sessions.

use crate::faults::{Fault, Strike};
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// Mean time between two pauses, ns.
const GAP_NS: u64 = 2 * Nanos::SECOND;
/// A pause lasts one to two times this long, ns. That exceeds a new leader's grace period for sessions.
const LASTS_NS: u64 = 3 * Nanos::SECOND;
/// The session timeout of these runs, ns: the shortest that the nodes allow.
const SESSION_TIMEOUT_NS: u64 = Nanos::SECOND;

pub(crate) struct ClientPauses {
    random: Prng,
}

impl ClientPauses {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Prng::new(seed ^ 0x4E41_5020) }
    }
}

impl Plan {
    /// Lets the sessions of paused clients expire within the run.
    pub(crate) fn shorten_session_timeout(&mut self) {
        self.session_timeout_ns = SESSION_TIMEOUT_NS;
    }
}

impl ClientPauses {
    pub(crate) fn draw_client_pause(&mut self, world: &mut World) {
        if !world.plan.has(Fault::Nap) {
            return;
        }
        let random = &mut self.random;
        let at = world.now.plus(random.below(2 * GAP_NS) + 1);
        let strike = Strike {
            fault: Fault::Nap,
            aimed: false,
            node: 0,
            other: 0,
            sides: random.below(world.plan.clients as u64),
            lasts_ns: LASTS_NS + random.below(LASTS_NS),
        };
        if at.0 < world.plan.chaos_ns {
            world.schedule(at, Event::PauseClient(strike));
        }
    }
}

impl World {
    /// Pauses a client.
    pub(crate) fn pause_client(&mut self, strike: &Strike) {
        let client = strike.sides as usize;
        let until = self.now.plus(strike.lasts_ns);
        self.clients[client].asleep_until = until;
        self.wake_client(client, until);
    }
}
