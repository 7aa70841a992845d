//! `quorate doctor`: checks this host against each running member.
//!
//! The probes open no session, use no replay counter, and bind none of the node's ports, so they
//! are safe beside a running group.

mod catch_up;
mod clock_sync;
mod cpu_quota;
mod diagnose;
mod edge_certificates;
mod edge_code;
pub mod host;
mod local;
mod probe;
mod report;
mod responder;
mod revocations;
mod service_events;
mod session_names;
mod survey;
mod voters;
mod wire;

use core::net::SocketAddr;
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use self::probe::Prober;
pub use self::report::{Check, Report, Verdict};
#[doc(hidden)]
pub use self::responder::{NodeState, Responder};
use self::survey::Survey;
use quorate_admin::peers;
use quorate_io::clock_sync::ClockSync;
use quorate_sdk::config::{Settings, TransportKind};

/// Options of [`examine`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DoctorOptions {
    /// How long each probe waits for its answer. The default is 2 s.
    pub timeout: Duration,
    /// Also report host settings that only affect latency. This takes one more second.
    pub tuning: bool,
}

impl Default for DoctorOptions {
    fn default() -> Self {
        Self { timeout: Duration::from_secs(2), tuning: false }
    }
}

/// Checks this host, and its connections to the other members. Blocks for a few timeouts at most.
///
/// The members are those of the running local node, or else those in `settings`.
///
/// # Errors
/// The host gives no random numbers or no threads. Everything else is part of the report.
pub fn examine(settings: &Settings, options: &DoctorOptions) -> io::Result<Report> {
    let node = settings.node.id;
    let listed = peers::of_running_node(settings);
    let admin_answers = listed.is_some();
    let mut members = listed.unwrap_or_else(|| peers::configured(settings));
    // The node binds its configured addresses, whatever the member list says.
    members.retain(|member| member.node != node);
    members.insert(0, peers::Peer::of(settings.own()));
    peers::resolve(settings, &mut members);
    let (own, others) = (&members[0], &members[1..]);

    let mut checks = local::host(settings, options.tuning);
    checks.push(cpu_quota::check(settings, admin_answers));
    checks.push(clock_sync::check(ClockSync::read()));
    let status = admin_answers.then(|| local::status(settings)).flatten();
    checks.extend(local::subscribers(settings, status.as_ref()));
    if admin_answers {
        checks.extend(local::module_code(settings, status.as_ref()));
        checks.extend(edge_code::checks(settings));
        checks.extend(session_names::check(settings));
        checks.extend(status.iter().flat_map(service_events::checks));
        checks.extend(revocations::checks(settings));
        checks.extend(voters::checks(settings));
    }
    let (keys_check, keys) = local::keys(settings);
    let (certificate_check, credentials) = local::certificate(settings, &members);
    let addresses = local::addresses(settings, own, others);
    let on_own_host = addresses.is_ok();
    checks.extend([keys_check, certificate_check, addresses.unwrap_or_else(|finding| finding)]);
    match keys {
        Ok(keys) if on_own_host => {
            let mut random = [0; 8];
            getrandom::getrandom(&mut random)?;
            let (group, nonces) = (settings.group.id, u64::from_le_bytes(random).into());
            let prober =
                Prober { group, keys, timeout: options.timeout, nonces, is_plain: false.into() };
            checks
                .extend(Survey { settings, own, prober, credentials }.run(others, admin_answers)?);
        }
        _ => checks.push(Check::unknown("peers", "not checked: fix the keys and addresses first")),
    }
    Ok(Report { node, checks })
}

/// The multicast group that a node with these settings joins.
fn multicast_group(settings: &Settings) -> Option<SocketAddr> {
    settings.transport.group.filter(|_| settings.transport.kind != TransportKind::Unicast)
}

/// The host's wall clock, in nanoseconds since the Unix epoch.
fn wall_clock_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}
