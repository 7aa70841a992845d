//! The state that all requests share, and its upkeep.

use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::limits::HTTP_GATEWAY_NAME;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::SharedGateway;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::directory::Directory;
use crate::identity::Quota;
use crate::load::Load;
use crate::metrics::Metrics;
use crate::options::ServeOptions;
use crate::readiness::{self, Readiness};
use crate::schemas::Schemas;
use crate::single::SharedSession;
use crate::streams::{self, SharedStreams, Taps};
use crate::tokens::Provider;
use crate::{Fatal, lock, report};

const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// With more shared sessions than this, an idle one is closed after one interval.
const LINGERING_SESSIONS_MAX: usize = 256;
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub struct Gateway {
    pub options: ServeOptions,
    pub directory: Directory,
    pub schemas: Schemas,
    pub provider: Option<Provider>,
    pub commands: Load,
    pub queries: Load,
    /// `None` if the client file has no output address.
    pub taps: Option<Taps>,
    pub shared_streams: SharedStreams,
    /// It leaves an eighth of the connections to commands and probes.
    pub streams: Quota,
    pub readiness: Readiness,
    pub metrics: Metrics,
    is_stopping: watch::Sender<bool>,
    warned_at: Mutex<Option<Instant>>,
}

impl Gateway {
    /// Does not wait for the cluster.
    pub fn start(options: ServeOptions) -> Result<Arc<Self>, Fatal> {
        let mut config = ClientConfig::load(&options.client)?;
        HTTP_GATEWAY_NAME.clone_into(&mut config.name);
        config.timeout = options.timeout;
        config.session_timeout = options.session_timeout;
        config.check()?;
        let channel = SharedGateway::new(&config)?;
        let schemas = Schemas::follow(&channel.unconnected(config.clone()), options.timeout);
        // The client file's own credential must never serve a caller.
        config.credential_file = None;
        let streams_max = options.connections_max - options.connections_max.div_ceil(8);
        let gateway = Arc::new(Self {
            schemas,
            provider: Provider::start(&options)?,
            commands: Load::new(options.timeout),
            queries: Load::new(options.timeout),
            taps: Taps::start(&config)?,
            streams: Quota::new(streams_max, "streams of all identities (--connections-max)"),
            readiness: Readiness::default(),
            directory: Directory::new(&options, config, channel)?,
            options,
            shared_streams: SharedStreams::default(),
            metrics: Metrics::default(),
            is_stopping: watch::Sender::new(false),
            warned_at: Mutex::default(),
        });
        tokio::spawn(Arc::clone(&gateway).keep_up());
        tokio::spawn(readiness::watch_space(Arc::clone(&gateway)));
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
        let closing: Vec<_> = identities
            .iter()
            .flat_map(|it| it.shared_sessions())
            .filter_map(SharedSession::close)
            .collect();
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        for closed in closing {
            let _ = timeout_at(deadline, closed).await;
        }
    }

    async fn keep_up(self: Arc<Self>) {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            let idle = self.options.session_idle;
            self.readiness.close_if_idle(idle);
            let identities = self.directory.identities();
            let open = identities
                .iter()
                .flat_map(|it| it.shared_sessions())
                .filter(|it| it.is_open())
                .count();
            let shared_idle = if open > LINGERING_SESSIONS_MAX { UPKEEP_INTERVAL } else { idle };
            for identity in identities {
                self.directory.recheck(&identity);
                identity.sessions.release_idle(idle);
                for session in identity.shared_sessions() {
                    session.close_if_idle(shared_idle);
                }
                if identity.shared_readers.get() > 0
                    && let Some(name) = identity.name
                    && let Ok(turn) = identity.watch.try_take()
                {
                    tokio::spawn(streams::watch(Arc::clone(&self), identity, name, turn));
                }
            }
        }
    }
}
