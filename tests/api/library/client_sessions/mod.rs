//! What a program learns about its session, against an embedded node behind a link that can fail.

mod events;
mod keys;
mod named;
mod order;
mod relay;
mod schema;
mod takeover;

use std::time::Duration;

use quorate::client::{ClientConfig, ClientEvent, ClientEvents, SharedGateway};
use quorate::service::built_in::echo::Echo;
use quorate::{Client, Engine};

use self::relay::Relay;
use crate::polling::every_ms;

const PATIENCE: Duration = Duration::from_secs(40);

struct Node {
    engine: Engine,
    relay: Relay,
    directory: tempfile::TempDir,
}

impl Node {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let engine = Self::open(&directory);
        let relay = Relay::to(engine.settings().own().data);
        Self { engine, relay, directory }
    }

    fn open(directory: &tempfile::TempDir) -> Engine {
        let builder = Engine::builder(directory.path()).set("group.durability.leader", "memory");
        builder.set("threads.idle", "park").open(Echo::new()).unwrap()
    }

    /// The node leads again in a later term.
    fn restart(self) -> Self {
        let Self { engine, relay, directory } = self;
        engine.stop();
        let engine = Self::open(&directory);
        relay.redirect(engine.settings().own().data);
        Self { engine, relay, directory }
    }

    /// A client that bypasses the relay.
    fn direct(&self) -> ClientConfig {
        let mut config = ClientConfig::of(self.engine.settings());
        (config.timeout, config.session_timeout) = (PATIENCE, PATIENCE);
        config
    }

    /// A client whose datagrams pass through the relay.
    fn relayed(&self) -> ClientConfig {
        let settings = self.engine.settings();
        let text = self.direct().to_toml(settings.keys.file.as_ref().and_then(|it| it.to_str()));
        let file = self.directory.path().join("client.toml");
        let (node, relay) = (settings.own().data.to_string(), self.relay.address.to_string());
        std::fs::write(&file, text.replace(&node, &relay)).unwrap();
        let mut config = ClientConfig::load(file).unwrap();
        (config.timeout, config.session_timeout, config.shared_memory) =
            (PATIENCE, PATIENCE, false);
        config
    }

    /// Keeps the link down until the node has expired all sessions.
    fn expire_sessions(&self) {
        // The status lags, and may not show the sessions yet.
        wait_until(|| self.engine.status().sessions > 0);
        self.relay.set_up(false);
        wait_until(|| self.engine.status().sessions == 0);
        self.relay.set_up(true);
    }
}

/// A client with its own channel, and one of a gateway.
fn both_clients(config: &ClientConfig) -> [Client; 2] {
    let gateway = SharedGateway::new(config).unwrap();
    [Client::connect_with(config.clone()), gateway.connect(config.clone())]
        .map(|client| client.wait().unwrap())
}

#[track_caller]
fn wait_until(done: impl FnMut() -> bool) {
    every_ms(2).within(PATIENCE).until("the condition holds", done);
}

/// Takes events up to and including `last`.
#[track_caller]
fn events_until(events: &ClientEvents, last: ClientEvent) -> Vec<ClientEvent> {
    let mut taken = Vec::new();
    while taken.last() != Some(&last) {
        let Some(event) = events.wait_for(PATIENCE) else { panic!("no {last:?} after {taken:?}") };
        taken.push(event);
    }
    taken
}
