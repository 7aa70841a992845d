//! What the callers of one identity share: its credential, its sessions and its quotas.

use std::sync::Arc;

use quorate_base::frame::output::IdentityName;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::SharedGateway;
use quorate_sdk::security::credential::Credential;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::metrics::Gauge;
use crate::options::ServeOptions;
use crate::problem::{Kind, Problem};
use crate::sessions::SessionTable;
use crate::single::SharedSession;

const REQUESTS_MAX: usize = 1024;
const LOGINS_MAX: usize = 32;

#[derive(Clone, Copy)]
pub struct Limits {
    sessions: usize,
    streams: usize,
    subscriptions: usize,
}

impl Limits {
    pub fn of(options: &ServeOptions) -> Self {
        Self {
            sessions: options.sessions_max,
            streams: options.streams_max,
            subscriptions: options.subscriptions_max,
        }
    }
}

pub struct Identity {
    /// `None` for the anonymous callers.
    pub name: Option<IdentityName>,
    pub credential: Option<Credential>,
    pub config: ClientConfig,
    pub channel: SharedGateway,
    pub sessions: SessionTable,
    pub commanding: SharedSession,
    /// A session answers in order, so queries would wait behind commands that are stuck.
    pub querying: SharedSession,
    pub changes: Quota,
    pub queries: Quota,
    pub streams: Quota,
    /// For the subscriptions that serve one caller each.
    pub histories: Quota,
    /// For the shared subscriptions to public streams.
    pub rings: Quota,
    /// For the subscriptions that no node has accepted yet.
    pub logins: Quota,
    /// For the task that notices a revocation on behalf of `shared_readers`.
    pub watch: Quota,
    /// For ending the sessions whose ids no caller has received.
    pub endings: Quota,
    /// The callers that read a public stream from a shared subscription, which does not notice their revocation.
    pub shared_readers: Gauge,
    is_withdrawn: watch::Sender<bool>,
}

impl Identity {
    pub fn new(
        credential: Option<Credential>,
        config: ClientConfig,
        channel: SharedGateway,
        limits: Limits,
    ) -> Arc<Self> {
        Arc::new(Self {
            name: credential.as_ref().map(Credential::name),
            credential,
            commanding: SharedSession::new(config.clone(), channel.clone()),
            querying: SharedSession::new(config.clone(), channel.clone()),
            config,
            channel,
            sessions: SessionTable::new(limits.sessions),
            changes: Quota::new(REQUESTS_MAX, "commands in progress"),
            queries: Quota::new(REQUESTS_MAX, "queries in progress"),
            streams: Quota::new(limits.streams, "streams (--streams-max)"),
            histories: Quota::new(limits.subscriptions, "subscriptions (--subscriptions-max)"),
            rings: Quota::new(limits.subscriptions, "live streams"),
            logins: Quota::new(LOGINS_MAX, "logins"),
            watch: Quota::new(1, "watch"),
            endings: Quota::new(limits.sessions, "endings"),
            shared_readers: Gauge::default(),
            is_withdrawn: watch::Sender::new(false),
        })
    }

    pub fn shared_sessions(&self) -> [&SharedSession; 2] {
        [&self.commanding, &self.querying]
    }

    /// Ends its streams, because its credential is no longer valid. Later requests get a new `Identity`.
    pub fn withdraw(&self) {
        self.is_withdrawn.send_replace(true);
    }

    pub fn is_withdrawn(&self) -> bool {
        *self.is_withdrawn.borrow()
    }

    pub async fn withdrawn(&self) {
        // It cannot fail, because `self` has the sender.
        let _ = self.is_withdrawn.subscribe().wait_for(|it| *it).await;
    }
}

/// A limit on what is used at a time.
pub struct Quota {
    free: Arc<Semaphore>,
    limit: usize,
    noun: &'static str,
}

impl Quota {
    pub fn new(limit: usize, noun: &'static str) -> Self {
        Self { free: Arc::new(Semaphore::new(limit)), limit, noun }
    }

    pub fn try_take(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.free).try_acquire_owned().map_err(|_| {
            let Self { limit, noun, .. } = self;
            Kind::Limit.because(format!("the limit of {limit} {noun} is reached"))
        })
    }

    /// Waits in order of arrival.
    pub async fn take(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.free).acquire_owned().await.expect("the semaphore is never closed")
    }
}
