//! The state that all requests share, and its upkeep.

use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::SharedGateway;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::directory::Directory;
use crate::identity::Identity;
use crate::metrics::Metrics;
use crate::options::ServeOptions;
use crate::schemas::Schemas;
use crate::streams::SharedStreams;
use crate::{Fatal, lock, report};

const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub struct Gateway {
    pub options: ServeOptions,
    pub directory: Directory,
    pub schemas: Schemas,
    pub shared_streams: SharedStreams,
    pub metrics: Metrics,
    is_stopping: watch::Sender<bool>,
    warned_at: Mutex<Option<Instant>>,
}

impl Gateway {
    /// Does not wait for the cluster.
    pub fn start(options: ServeOptions) -> Result<Arc<Self>, Fatal> {
        let mut config = ClientConfig::load(&options.client)?;
        "quorate-http".clone_into(&mut config.name);
        config.timeout = options.timeout;
        config.session_timeout = options.session_timeout;
        config.check()?;
        let channel = SharedGateway::new(&config)?;
        let gateway = Arc::new(Self {
            schemas: Schemas::follow(channel.unconnected(config.clone())),
            directory: Directory::new(&options, config, channel)?,
            options,
            shared_streams: SharedStreams::default(),
            metrics: Metrics::default(),
            is_stopping: watch::Sender::new(false),
            warned_at: Mutex::default(),
        });
        tokio::spawn(Arc::clone(&gateway).keep_up());
        Ok(gateway)
    }

    /// Writes one line for each interval, because the cause usually affects many streams at once.
    pub fn warn_of_unserved_stream(&self, reason: impl Display) {
        let mut warned_at = lock(&self.warned_at);
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            drop(warned_at);
            report("warning", reason);
        }
    }

    pub fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    pub async fn stopping(&self) {
        // It cannot fail, because `self` has the sender.
        let _ = self.is_stopping.subscribe().wait_for(|it| *it).await;
    }

    /// Closes the sessions that no other gateway can continue. Otherwise they keep their places until they expire.
    pub async fn close_shared_sessions(&self) {
        let identities = self.directory.identities();
        let closing: Vec<_> = identities.iter().filter_map(|it| it.shared.close()).collect();
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        for closed in closing {
            let _ = timeout_at(deadline, closed).await;
        }
    }

    async fn keep_up(self: Arc<Self>) {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            for identity in self.directory.identities() {
                self.directory.recheck(&identity);
                identity.sessions.release_idle(self.options.session_idle);
                identity.shared.close_if_idle(self.options.session_idle);
                if identity.name.is_some() && identity.shared_readers.get() > 0 {
                    tokio::spawn(withdraw_if_revoked(identity, self.options.timeout));
                }
            }
        }
    }
}

async fn withdraw_if_revoked(identity: Arc<Identity>, timeout: Duration) {
    if identity.shared.is_revoked(Instant::now() + timeout).await {
        identity.withdraw();
    }
}
