//! Resolves the node's own DNS name before its sockets are bound.

use std::io::{self, ErrorKind};
use std::net::UdpSocket;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use crate::node::{NodeError, NodeOptions};
use crate::terminal::complain;
use quorate_base::types::NodeId;
use quorate_host::config::Settings;
use quorate_host::names::Names;

/// How long a node waits for its own name. A restarted pod's record can be stale for a while.
const PATIENCE: Duration = Duration::from_secs(120);
const RETRY: Duration = Duration::from_millis(200);

/// `settings` with the node's own addresses resolved. Other members are resolved later, in the
/// background. Without `node.bind`, waits until the name resolves to an address of this host.
pub(crate) fn resolve(settings: &Settings, options: &NodeOptions) -> Result<Settings, NodeError> {
    let Some(host) = settings.own().host.as_deref() else { return Ok(settings.clone()) };
    let own: NodeId = settings.node.id;
    let mut names = Names::new(settings.family(), None);
    names.set_hosts([(own, host)].into_iter());
    let (deadline, mut reported) = (Instant::now() + PATIENCE, String::new());
    loop {
        names.wait();
        let located = settings.located(&names);
        let ip = names.locate(own, ([0, 0, 0, 0], 0).into()).ip();
        let problem = if ip.is_unspecified() {
            let why = names.failures().next().map_or("no answer from DNS", |(_, why)| why);
            Some(format!("{host} does not resolve: {why}"))
        } else {
            let elsewhere = UdpSocket::bind((ip, 0)).is_err();
            elsewhere.then(|| format!("{host} resolves to {ip}, which is not on this host"))
        };
        let Some(problem) = problem.filter(|_| settings.node.bind.is_none()) else {
            return Ok(located);
        };
        let problem = format!("{problem}. Correct the DNS record, or set node.bind");
        if Instant::now() >= deadline || options.stop.load(Ordering::Acquire) {
            let error = io::Error::new(ErrorKind::AddrNotAvailable, problem);
            return Err(NodeError::Host { action: "resolving this node's name", error });
        }
        if !options.quiet && problem != reported {
            complain(&format!("node {own} is waiting for its name: {problem}"));
        }
        reported = problem;
        thread::sleep(RETRY);
    }
}
