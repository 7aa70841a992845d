//! Resolves the node's own DNS name before its sockets are bound.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use crate::node::{NodeError, NodeOptions};
use quorate_admin::terminal::complain;
use quorate_base::types::NodeId;
use quorate_io::net::interface::{interfaces, unplugged};
use quorate_sdk::config::Settings;
use quorate_sdk::names::Names;

/// How long a node waits for its own name. A restarted pod's record can be stale for a while.
const PATIENCE: Duration = Duration::from_secs(120);
const RETRY: Duration = Duration::from_millis(200);

/// The settings with the node's own addresses resolved.
pub(crate) struct Located {
    pub(crate) settings: Settings,
    /// The node's name, and the loopback address that the node does not use although the name resolves to it.
    pub(crate) replaced: Option<(String, IpAddr)>,
}

/// `settings` with the node's own addresses resolved. Other members are resolved later, in the
/// background. Without `node.bind`, waits until the name resolves to an address of this host.
pub(crate) fn resolve(settings: &Settings, options: &NodeOptions) -> Result<Located, NodeError> {
    let Some(host) = settings.own().host.as_deref() else {
        return Ok(Located { settings: settings.clone(), replaced: None });
    };
    let own: NodeId = settings.node.id;
    let mut names = Names::new(settings.family(), None);
    names.set_hosts([(own, host)].into_iter());
    let (deadline, mut reported) = (Instant::now() + PATIENCE, String::new());
    loop {
        names.wait();
        let found = names.answer(own);
        let is_local = found.is_some_and(|ip| ip.is_loopback()) && {
            let others = other_members(settings);
            for ip in &others {
                names.add_peer(*ip);
            }
            let may_be_local = !others.is_empty() || settings.members.len() == 1;
            may_be_local && others.iter().all(IpAddr::is_loopback)
        };
        let ip = names.locate(own, ([0, 0, 0, 0], 0).into()).ip();
        let problem = if ip.is_unspecified() {
            let why = names.failures().next().map_or("no answer from DNS", |(_, why)| why);
            Some(format!("{host} does not resolve: {why}"))
        } else if ip.is_loopback() && !is_local {
            Some(format!(
                "{host} resolves to the loopback address {ip}, and no other member's name resolves \
                 to an address that this host can reach"
            ))
        } else if let Some((found, rival)) =
            found.filter(|found| *found != ip).and_then(|found| Some((found, rival_of(ip)?)))
        {
            Some(format!(
                "{host} resolves to the loopback address {found}, and the other members may know \
                 this host as {ip} or as {rival}; give the name its address in /etc/hosts"
            ))
        } else {
            let elsewhere = UdpSocket::bind((ip, 0)).is_err();
            elsewhere.then(|| format!("{host} resolves to {ip}, which is not on this host"))
        };
        let Some(problem) = problem.filter(|_| settings.node.bind.is_none()) else {
            let replaced = found.filter(|found| *found != ip).map(|found| (host.to_owned(), found));
            return Ok(Located { settings: settings.located(&names), replaced });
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

/// Another address of this host by which members could know it. They ignore datagrams from any but one.
fn rival_of(chosen: IpAddr) -> Option<IpAddr> {
    let is_routable = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => chosen.is_ipv4() && !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => chosen.is_ipv6() && !ip.is_loopback() && !ip.is_unicast_link_local(),
    };
    let has_carrier = |ip: &IpAddr| !matches!(unplugged(*ip, [0, 0, 0, 0].into()), Ok(Some(_)));
    let all = interfaces().ok()?.into_iter().flat_map(|interface| interface.addresses);
    all.filter(is_routable).filter(has_carrier).find(|ip| *ip != chosen)
}

/// The known IP addresses of the other members, as the configuration or DNS gives them.
fn other_members(settings: &Settings) -> Vec<IpAddr> {
    let own = settings.node.id;
    let mut names = Names::new(settings.family(), None);
    names.set_hosts(settings.hosts().filter(|(node, _)| *node != own));
    names.wait();
    let others = settings.members.iter().filter(|member| member.id != own);
    let found = others.map(|member| names.locate(member.id, member.data).ip());
    found.filter(|ip| !ip.is_unspecified()).collect()
}
