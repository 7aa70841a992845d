//! The gateway's one channel to the cluster, and its replacement after a change of the client file or
//! of the key.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use mio::Token;

use super::event_loop::{Inbox, Mail};
use super::link::Link;
use super::shared::Shared;
use super::{Result, TICK, TICK_NS};
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_base::types::Nanos;
use quorate_client::{
    ClientState, Obstacle, SessionEvent, SessionKey, SessionOptions, SessionTicket,
};
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::gateway::{UdpGateway, channel_settings};
use quorate_sdk::client::session::ConnectError;

pub(super) struct Uplink {
    pub(super) host: UdpGateway,
    /// What the channel was made from.
    pub(super) settings: String,
    /// The connection of each session, by the index of its key.
    owners: Vec<Token>,
}

impl Uplink {
    /// It reads files and may wait for DNS, so the event loop must not call it.
    pub(super) fn new(client: &ClientConfig) -> core::result::Result<Self, ConnectError> {
        let settings = channel_settings(client);
        let client = client.for_channel();
        Ok(Self { host: client.polled_client()?.into_gateway(), settings, owners: Vec::new() })
    }

    pub(super) fn open(
        &mut self,
        link: &Link,
        resume: Option<SessionTicket>,
        owner: Token,
    ) -> Result<SessionKey> {
        let mut options = SessionOptions::default();
        // No other gateway can dial until the session of a dead one has expired.
        let client = &link.roster.config.client;
        let timeout = if link.party.is_dialled() {
            client.timeout.max(Duration::from_secs(2))
        } else {
            client.session_timeout
        };
        (options.timeout_ns, options.resume) = (timeout.as_nanos() as u64, resume);
        let key = self.host.open_as(options, &link.credential)?;
        if self.owners.len() <= key.index() {
            self.owners.resize(key.index() + 1, owner);
        }
        self.owners[key.index()] = owner;
        Ok(key)
    }

    /// Passes each event to `handler`, with the token of its connection.
    pub(super) fn poll(&mut self, mut handler: impl FnMut(Token, SessionEvent<'_>)) {
        self.host.poll(|key, event| handler(self.owners[key.index()], event));
    }

    pub(super) fn is_open(&self) -> bool {
        self.host.gateway.channel_state() == ClientState::Open
    }

    /// Whether the leader refuses the credential with which a gateway without the shared key reaches it.
    pub(super) fn is_refused(&self) -> bool {
        self.host.gateway.channel.obstacle() == Some(Obstacle::BadCredential)
    }

    /// Ends the channel's own session, if the leader is there to take that.
    pub(super) fn close(&mut self) {
        if self.is_open() {
            self.host.close(Nanos::SECOND);
        }
    }
}

/// Sends the event loop a new channel whenever the settings differ from `current`. The channel is open
/// by then, so wrong settings end no connection.
pub(super) fn renew(shared: &Shared, mut current: String, inbox: &Inbox, stop: &AtomicBool) {
    let mut candidate = None::<Uplink>;
    // The settings that are being tried, and since when unless their failure has been reported.
    let mut attempt = (String::new(), None);
    while !stop.load(Relaxed) {
        thread::sleep(4 * TICK);
        let roster = shared.roster();
        let client = &roster.config.client;
        let wanted = channel_settings(client);
        if wanted != attempt.0 {
            (candidate, attempt) = (None, (wanted, Some(Instant::now())));
        }
        if attempt.0 == current {
            continue;
        }
        let made = candidate.take().map_or_else(|| Uplink::new(client), Ok);
        let why = match made.map(|mut uplink| (uplink.host.connect(20 * TICK_NS), uplink)) {
            Ok((Ok(()), uplink)) => {
                current.clone_from(&uplink.settings);
                inbox.send(Mail::Uplink(Box::new(uplink)));
                continue;
            }
            Ok((Err(error), uplink)) => {
                candidate.insert(uplink).host.diagnosis().unwrap_or_else(|| error.to_string())
            }
            Err(error) => error.to_string(),
        };
        if attempt.1.take_if(|since| since.elapsed() > client.timeout).is_some() {
            let subject = "the previous client file and key stay in use until the new ones work";
            shared.report.event(EventCode::FIX_RELOAD_FAILED, subject, why);
        }
    }
}
