//! Decides whether the gateway is cut off from the cluster. It then closes its port, because
//! initiators and load balancers try another gateway only if they cannot connect.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use super::config::{Counterparty, GatewayConfig};
use super::shared::Shared;
use super::{Result, TICK};
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;
use quorate_machine::service::StreamName;
use quorate_sdk::security::credential::Credential;
use quorate_sdk::subscription::subscriber::Subscriber;
use quorate_subscription::history::Start;

/// One counterparty's bad credential must not close the port for the others.
const FAILED_PROBES_MIN: usize = 2;

pub(super) const OWN_CREDENTIAL_REFUSED: &str = "the leader does not accept the gateway's own credential, which is \
     credential_file in its client file: it was revoked or replaced";

#[derive(Default)]
pub(super) struct Reach {
    is_doubted: AtomicBool,
    is_cut_off: AtomicBool,
    is_refused: AtomicBool,
    /// When the event loop last had a channel to a leader, or 0.
    led_at_ns: AtomicU64,
}

impl Reach {
    /// Starts probing, because a connection could not use the cluster.
    pub(super) fn doubt(&self) {
        self.is_doubted.store(true, Relaxed);
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Relaxed)
    }

    pub(super) fn note_leader(&self, now: Nanos) {
        self.led_at_ns.store(now.0, Relaxed);
    }

    pub(super) fn note_refusal(&self, is_refused: bool) {
        self.is_refused.store(is_refused, Relaxed);
    }

    /// Returns why a load balancer should avoid this gateway. An election within `timeout` is no reason.
    pub(super) fn problem(&self, timeout: Duration) -> Option<String> {
        let led_at = Nanos(self.led_at_ns.load(Relaxed));
        if self.is_refused.load(Relaxed) {
            Some(OWN_CREDENTIAL_REFUSED.to_owned())
        } else if self.is_cut_off() {
            Some("the port is closed until the cluster answers".to_owned())
        } else if led_at.0 == 0 {
            Some("no leader has answered yet".to_owned())
        } else {
            let is_late = Duration::from_nanos(SystemClock.now().since(led_at)) > timeout;
            is_late.then(|| format!("no leader with a quorum has answered for {timeout:?}"))
        }
    }
}

/// While there is a doubt, probes the cluster with each counterparty's credential in turn.
pub(super) fn watch(shared: &Shared, stop: &AtomicBool) {
    let Shared { report, reach, .. } = shared;
    let (mut next, mut failures) = (0, 0);
    while !stop.load(Relaxed) {
        thread::sleep(4 * TICK);
        let roster = shared.roster();
        if !reach.is_doubted.load(Relaxed) {
            continue;
        }
        let parties = &roster.config.counterparties;
        // Without a counterparty, there is no credential to probe with.
        let Some(index) = usize::checked_rem(next, parties.len()) else { continue };
        if let Err(why) = probe(&roster.config, &parties[index]) {
            (next, failures) = (next + 1, failures + 1);
            let is_unused = roster.members().all(|it| it.account.counters.logged_on.get() == 0);
            if failures >= FAILED_PROBES_MIN && is_unused && !reach.is_cut_off.swap(true, Relaxed) {
                let subject = "the port is closed until the cluster answers";
                report.event(EventCode::FIX_PORT_CLOSED, subject, why);
            }
        } else {
            failures = 0;
            reach.is_doubted.store(false, Relaxed);
            if reach.is_cut_off.swap(false, Relaxed) {
                report.event(
                    EventCode::FIX_PORT_REOPENED,
                    "the port reopens",
                    "the cluster answers",
                );
            }
        }
    }
}

/// Opens a session and subscribes, with a counterparty's rights. Both fail after the cluster timeout.
fn probe(config: &GatewayConfig, party: &Counterparty) -> Result {
    let mut client = config.client.clone();
    client.credential_file = Some(party.credential.clone());
    let mut host = client.polled_client()?;
    host.connect(client.timeout.as_nanos() as u64)?;
    host.close(Nanos::SECOND);
    let stream = StreamName::private(Credential::load(&party.credential)?.name());
    let mut subscriber = Subscriber::begin(&client, stream, Start::New)?;
    while subscriber.position().is_none() {
        subscriber.recv(TICK)?;
    }
    Ok(())
}
