//! Decides whether the gateway is cut off from the cluster. It then closes its port, because
//! initiators and load balancers try another gateway only if they cannot connect.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::thread;

use super::config::{Counterparty, GatewayConfig};
use super::connection::Shared;
use super::roster::Roster;
use super::{Result, TICK};
use crate::telemetry::event_sink::EventCode;
use quorate_base::types::Nanos;
use quorate_host::security::credential::Credential;
use quorate_host::subscription::subscriber::Subscriber;
use quorate_machine::service::StreamName;
use quorate_subscription::history::Start;

/// One counterparty's bad credential must not close the port for the others.
const FAILED_PROBES_MIN: usize = 2;

#[derive(Default)]
pub(super) struct Reach {
    is_doubted: AtomicBool,
    is_cut_off: AtomicBool,
}

impl Reach {
    /// Starts probing, because a connection could not use the cluster.
    pub(super) fn doubt(&self) {
        self.is_doubted.store(true, Relaxed);
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Relaxed)
    }
}

/// While there is a doubt, probes the cluster with each counterparty's credential in turn.
pub(super) fn watch(shared: &Shared, stop: &AtomicBool) {
    let Shared { report, reach, .. } = shared;
    let (mut next, mut failures) = (0, 0);
    // A client without a session follows the members, which shows a rotation the key of an idle gateway.
    let (mut idle_client, mut made_for) = (None, Weak::<Roster>::new());
    while !stop.load(Relaxed) {
        thread::sleep(4 * TICK);
        let roster = shared.roster();
        if idle_client.is_none() || !made_for.ptr_eq(&Arc::downgrade(&roster)) {
            idle_client = roster.config.client.polled_client().ok();
            made_for = Arc::downgrade(&roster);
        }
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

/// Opens a session and subscribes, as a connection does. Both fail after the cluster timeout.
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
