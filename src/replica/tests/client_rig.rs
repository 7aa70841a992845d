//! What the tests of clients and gateways share.

use super::{TestNetwork, World};
use quorate_base::types::{ClientSequence, Nanos};
use quorate_client::{Client, ClientState, Gateway, SessionKey};

impl World {
    /// Runs the nodes `steps` times, and lets `microseconds` pass before each.
    pub(super) fn run_paced(&mut self, steps: u32, microseconds: u64) {
        for _ in 0..steps {
            self.now = self.now.plus(microseconds * Nanos::MICROSECOND);
            self.run(1, |_| false);
        }
    }
}

/// A session on its own channel, or in a gateway.
pub(super) enum Library {
    Own(Box<Client<TestNetwork>>),
    Gateway(Box<Gateway<TestNetwork>>, SessionKey),
}

impl Library {
    /// `None` once a gateway has forgotten the session.
    pub(super) fn state(&self) -> Option<ClientState> {
        match self {
            Self::Own(client) => Some(client.state()),
            Self::Gateway(gateway, key) => gateway.state(*key),
        }
    }

    pub(super) fn send(&mut self, command: &[u8]) -> ClientSequence {
        match self {
            Self::Own(client) => client.send(command),
            Self::Gateway(gateway, key) => gateway.send(*key, command),
        }
        .unwrap()
    }
}
