//! Polls the other members from a stopped node, before a forced recovery or a discard.
//!
//! A member counts as absent only if it could be asked and shows no sign of life.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use zerocopy::IntoBytes;

use super::force_new_cluster::ForcedRecoveryError;
use crate::erased::AnyEnvironment;
use crate::node::control::Bell;
use crate::node::control::cluster::address_book::reachable;
use crate::node::control::security::keys::KeyHandler;
use crate::node::start::own_address;
use crate::node::start::settings::node_settings;
use crate::node::{NodeError, NodeOptions, host};
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::types::{Leadership, Nanos, NodeId};
use quorate_control::forced_recovery::poll::Poll;
use quorate_control::forced_recovery::rules::OverrideRefusal;
use quorate_control::message::PreVoteReply;
use quorate_io::net::interface::unplugged;
use quorate_io::random::random_u64;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::ControlNetwork;
use quorate_sdk::names::Names;

/// Interval between checks for answers.
const POLL: Duration = Duration::from_millis(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for a member's DNS lookup and the connections to all its addresses.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const PROBING: &str = "probing the other members";
const TOO_SLOW: &str = "a DNS lookup has not finished in time. Repair DNS or, if the silent nodes \
                        are certainly down, name them with --assume-down";

/// Returns the other members' pre-vote responses. Fails if a member without one may be running,
/// unless the operator has named it in `down`.
pub(super) fn ask_peers(
    transport: &dyn AnyEnvironment,
    settings: &Settings,
    service: &str,
    list: &MemberList,
    promised: Leadership,
    down: &[u16],
) -> Result<Vec<(NodeId, PreVoteReply)>, ForcedRecoveryError> {
    let settings = &own_address::resolve(settings, &NodeOptions::default())?.settings;
    let (list, names) = reachable(settings, list);
    let bell = Bell::new().map_err(NodeError::Control)?;
    let mut network = transport.control(settings, bell.waker())?;
    let mut others: Vec<_> = list.members().filter(|it| it.node() != settings.node.id).collect();
    let said = canvass(&mut network, settings, service, &others, promised)?.finish()?;
    if said.iter().any(|(_, pre_vote)| pre_vote.hears) {
        return Ok(said);
    }
    let has_answered = |node| said.iter().any(|(from, _)| *from == node);
    others.retain(|it| !has_answered(it.node()) && !down.contains(&it.node().0));
    let probe =
        check_silent((&list, &names), settings.node.id, &others, network.has_tcp_catch_up())?;
    while !probe.has_passed()? {
        thread::sleep(POLL);
    }
    Ok(said)
}

/// Fails if a silent member could not be asked. Otherwise starts to probe the members' ports, if
/// the transport is the host's IP network. Does not block.
pub(crate) fn check_silent(
    (list, names): (&MemberList, &Names),
    own: NodeId,
    silent: &[&ListedMember],
    uses_ip: bool,
) -> Result<PortProbe, ForcedRecoveryError> {
    for node in silent.iter().map(|member| member.node()) {
        if let Some((host, why)) = names.unresolved(node) {
            return Err(ForcedRecoveryError::Unresolved {
                node,
                host: host.into(),
                why: why.into(),
            });
        }
        if uses_ip {
            check_route(list, own, node)?;
        }
    }
    PortProbe::start(list, if uses_ip { silent } else { &[] })
}

/// Fails if a datagram for `node` cannot leave this host: it has no route or no carrier, or its
/// firewall drops it. Does not block, so a router's report that the member is gone does not count.
fn check_route(list: &MemberList, own: NodeId, node: NodeId) -> Result<(), ForcedRecoveryError> {
    let address = |node| list.find(node).map(|member| SocketAddr::from(member.control));
    let Some(to) = address(node) else { return Ok(()) };
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Routes may depend on the source. Behind NAT, the listed address is not on this host.
    let source = address(own).map_or(any, |own| own.ip());
    let socket = UdpSocket::bind((source, 0)).or_else(|_| UdpSocket::bind((any, 0)));
    let sent = socket.and_then(|socket| {
        socket.set_nonblocking(true)?;
        socket.connect(to)?;
        if let Some(name) = unplugged(socket.local_addr()?.ip(), to.ip())? {
            return Err(io::Error::other(format!("{name} has no carrier")));
        }
        socket.send(&[]).map(drop).map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => io::Error::other("its firewall drops the datagrams"),
            _ => error,
        })
    });
    sent.map_err(|why| ForcedRecoveryError::NoRoute { node, why })
}

fn canvass(
    network: &mut impl ControlNetwork,
    settings: &Settings,
    service: &str,
    others: &[&ListedMember],
    promised: Leadership,
) -> Result<Poll, NodeError> {
    let mut keys = KeyHandler::for_probe(settings)?;
    let (own, group) = (settings.node.id, settings.group.id);
    let constants = node_settings(settings).constants(service).listed_by_log();
    let nodes = others.iter().map(|member| member.node()).collect();
    let mut poll = Poll::new(nodes, promised, random_u64());
    let question = poll.question(own).encode(group, &constants);
    let begin = Instant::now();
    let now = || Nanos(begin.elapsed().as_nanos() as u64);
    let mut buffer = [0; 2048];
    while poll.is_open(now()) {
        let due = poll.due(now());
        for member in others.iter().filter(|member| due.contains(&member.node())) {
            let mut datagram = question.as_bytes().to_vec();
            keys.protect(own, &mut datagram);
            network.send(member.control.into(), &datagram);
        }
        while let Some((length, from)) = network.receive(&mut buffer) {
            let sender = others.iter().find(|it| from == it.control.into()).map(|it| it.node());
            let is_listed = |node| sender == Some(node);
            let bytes = keys.admit(now(), &mut buffer[..length], |_| false, is_listed);
            poll.receive(group, sender, bytes);
        }
        thread::sleep(POLL);
    }
    Ok(poll)
}

/// Connects to the catch-up ports of silent members, in the background. A member's kernel accepts
/// the connection even if the process hangs or has other keys, or a firewall drops UDP.
pub(crate) struct PortProbe {
    results: Receiver<(NodeId, Result<bool, ForcedRecoveryError>)>,
    deadline: Instant,
}

impl PortProbe {
    fn start(list: &MemberList, silent: &[&ListedMember]) -> Result<Self, ForcedRecoveryError> {
        let (sender, results) = bounded(silent.len());
        for member in silent {
            let (node, address, sender) = (member.node(), member.catch_up.into(), sender.clone());
            let name = list.host(node).map(str::to_owned);
            let probe = move || {
                // This fails only if another member has already decided the result.
                let _ = sender.send((node, is_open(node, address, name.as_deref())));
            };
            let thread = thread::Builder::new().name("quorate-probe".to_owned());
            thread.spawn(probe).map_err(host(PROBING))?;
        }
        Ok(Self { results, deadline: Instant::now() + PROBE_TIMEOUT })
    }

    /// Whether all ports have proved closed. Fails if one is open or cannot be checked.
    pub(crate) fn has_passed(&self) -> Result<bool, ForcedRecoveryError> {
        loop {
            match self.results.try_recv() {
                Ok((_, Ok(false))) => {}
                Ok((node, Ok(true))) => return Err(OverrideRefusal::Listening(node).into()),
                Ok((_, Err(error))) => return Err(error),
                Err(TryRecvError::Disconnected) => return Ok(true),
                Err(TryRecvError::Empty) if Instant::now() < self.deadline => return Ok(false),
                Err(TryRecvError::Empty) => {
                    return Err(host(PROBING)(io::Error::new(ErrorKind::TimedOut, TOO_SLOW)).into());
                }
            }
        }
    }
}

/// Tries `address`, and the other addresses of the DNS name.
fn is_open(
    node: NodeId,
    address: SocketAddr,
    name: Option<&str>,
) -> Result<bool, ForcedRecoveryError> {
    let resolve = |name: &str| {
        (name, address.port()).to_socket_addrs().map_err(|why| ForcedRecoveryError::Unresolved {
            node,
            host: name.to_owned(),
            why: why.to_string(),
        })
    };
    let named = name.map(resolve).transpose()?;
    let others = named.into_iter().flatten();
    let others = others.filter(|other| *other != address && other.is_ipv4() == address.is_ipv4());
    let mut all = core::iter::once(address).chain(others);
    Ok(all.any(|at| TcpStream::connect_timeout(&at, CONNECT_TIMEOUT).is_ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_lookup_names_the_member_and_the_remedy() {
        // The lookup of a name with a NUL fails before any name server is asked.
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let text = is_open(NodeId(2), address, Some("london\0")).unwrap_err().to_string();
        assert!(
            text.contains("cannot resolve london") && text.contains("--assume-down 2"),
            "{text}"
        );
    }
}
