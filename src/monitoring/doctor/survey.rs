//! Runs the probes: the local node first, then all peers in parallel, then multicast.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::io;
use std::thread;

use super::diagnose::{Local, Observed, WrongSource, diagnose};
use super::probe::{ControlReply, Failure, Prober};
use super::report::Check;
use super::wire::Reply;
use super::{catch_up, local, multicast_group};
use quorate_admin::client::AdminClient;
use quorate_admin::members::Members;
use quorate_admin::peers::Peer;
use quorate_admin::protocol::Request;
use quorate_base::types::NodeId;
use quorate_io::disk::custom_transport;
use quorate_io::net::interface::interfaces;
use quorate_io::net::probe_socket;
use quorate_io::net::udp::Transport;
use quorate_sdk::config::{Settings, TransportKind};
use quorate_sdk::environment::udp::udp_settings;
use quorate_sdk::security::certificates::Credentials;

/// One run of the network checks.
pub(super) struct Survey<'a> {
    pub(super) settings: &'a Settings,
    pub(super) own: &'a Peer,
    pub(super) prober: Prober,
    /// `None` also if the certificate file cannot be used.
    pub(super) credentials: Option<Credentials>,
}

impl Survey<'_> {
    /// The check of the local node, then those of each peer.
    pub(super) fn run(&self, peers: &[Peer], admin_answers: bool) -> io::Result<Vec<Check>> {
        let own_data = self.prober.data_port(self.source(self.own.data), self.here(self.own.data));
        // A node with other keys ignores the data probe, but refuses a diagnostic request.
        let running = admin_answers
            || own_data.is_ok()
            || (own_data == Err(Failure::Silent) && self.ask_own_node(&[]).is_some());
        let resolved: Vec<_> = peers.iter().filter(|it| local::unresolved(it).is_none()).collect();
        let mut observed = thread::scope(|scope| {
            let spawn = |&peer| {
                thread::Builder::new()
                    .spawn_scoped(scope, move || (peer, self.probe(peer, running)))
            };
            let threads = resolved.iter().map(spawn).collect::<io::Result<Vec<_>>>()?;
            let join = |thread: thread::ScopedJoinHandle<'_, _>| {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            };
            io::Result::Ok(threads.into_iter().map(join).collect::<Vec<_>>())
        })?;
        self.probe_multicast(&mut observed);

        let answers_data = own_data.is_ok();
        let own_control = if running { self.ask_own_node(&observed) } else { None };
        let own_info = own_control.as_ref().and_then(ControlReply::info);
        let mut checks = vec![match own_control.as_ref().map(|it| &it.reply) {
            _ if !running => local::stopped_node(self.settings, self.own),
            None | Some(Reply::Info { accepts_client_key: true, .. }) => {
                Check::good("node", "running")
            }
            Some(_) => Check::finding(
                "node",
                "running, with other keys than the key file has",
                "run `quorate key reload`, or restore the key file",
            ),
        }];
        let transport = &self.settings.transport;
        let custom = custom_transport::read(&self.settings.node.data_dir)
            .filter(|_| !answers_data || own_control.is_none());
        let hears = own_info.map(|info| info.hears.clone());
        let local = Local {
            node: self.own.node,
            running,
            hears: hears.or_else(|| custom.and_then(|_| self.reachable())),
            keyed: self.prober.keys.is_some(),
            tls: self.settings.keys.certificate.is_some(),
            datagram_bytes: transport.datagram_bytes,
            multicast: multicast_group(self.settings),
            transport: transport.kind,
            custom,
        };
        for peer in peers {
            let found = match observed.iter().find(|(probed, _)| probed.node == peer.node) {
                Some((_, seen)) => diagnose(&local, peer, seen),
                None => local::unresolved(peer).into_iter().collect(),
            };
            checks.extend(found.into_iter().map(|check| Check { peer: Some(peer.node), ..check }));
        }
        Ok(checks)
    }

    /// The members that the local node hears, according to its admin socket.
    fn reachable(&self) -> Option<Vec<NodeId>> {
        let node = AdminClient(&self.settings.node.admin_socket);
        let listed: Members = node.ask(&Request::Members).ok()?;
        let heard = listed.members.iter().filter(|it| it.reachable == Some(true));
        Some(heard.map(|it| NodeId(it.member.node)).collect())
    }

    /// The IP from which the node sends on the socket with this advertised address.
    fn source(&self, advertised: SocketAddr) -> IpAddr {
        self.settings.bound(advertised).ip()
    }

    /// The source of what the node sends to `to`, if this host has the advertised address and does
    /// not use it. Behind NAT, it is not known what the source becomes.
    fn wrong_source(&self, advertised: SocketAddr, to: SocketAddr) -> Option<WrongSource> {
        let listed = advertised.ip();
        let socket = probe_socket::connected(self.source(advertised), to).ok()?;
        let seen = socket.local_addr().ok()?.ip();
        let is_here = interfaces().ok()?.iter().any(|it| it.addresses.contains(&listed));
        (is_here && seen != listed).then_some(WrongSource { seen, listed })
    }

    /// Where this host reaches the node's own socket with this advertised address.
    fn here(&self, advertised: SocketAddr) -> SocketAddr {
        let mut bound = self.settings.bound(advertised);
        match bound.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => bound.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => bound.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        bound
    }

    fn probe(&self, peer: &Peer, running: bool) -> Observed {
        let (prober, own) = (&self.prober, self.own);
        let data = prober.data_port(self.source(own.data), peer.data);
        let expected = running.then_some(own.node);
        let control =
            prober.control_port(self.source(own.control), peer.control, expected.as_slice());
        let info = control.as_ref().ok().and_then(ControlReply::info);
        let credentials = self.credentials.as_ref().filter(|_| info.is_none_or(|info| info.tls));
        let from = self.source(own.catch_up);
        let catch_up = catch_up::probe(from, peer.node, peer.catch_up, credentials, prober.timeout);
        let wanted = self.settings.transport.datagram_bytes;
        let measure = || prober.largest_datagram(self.source(own.data), peer.data, wanted);
        let largest_datagram = data.is_ok().then(measure);
        let (multicast_out, multicast_in) = (None, None);
        let is_in_other_site = peer.site != own.site;
        // TCP always answers from the address that was called, so it shows that the peer is up.
        let peer_source = if catch_up.is_err() {
            None
        } else if control == Err(Failure::Silent) {
            let seen = prober.other_control_source(self.source(own.control), peer.control);
            seen.map(|seen| WrongSource { seen, listed: peer.control.ip() })
        } else if data == Err(Failure::Silent) && info.is_some() {
            let seen = prober.other_data_source(self.source(own.data), peer.data);
            seen.map(|seen| WrongSource { seen, listed: peer.data.ip() })
        } else {
            None
        };
        let own_source = self
            .wrong_source(own.control, peer.control)
            .or_else(|| self.wrong_source(own.data, peer.data));
        Observed {
            data,
            control,
            catch_up,
            largest_datagram,
            multicast_out,
            multicast_in,
            is_in_other_site,
            own_source,
            peer_source,
        }
    }

    /// Asks the local node which of the peers that answered it hears.
    fn ask_own_node(&self, observed: &[(&Peer, Observed)]) -> Option<ControlReply> {
        let up: Vec<NodeId> =
            observed.iter().filter_map(|(_, seen)| Some(seen.info()?.node)).collect();
        let control = self.own.control;
        self.prober.control_port(self.source(control), self.here(control), &up).ok()
    }

    fn probe_multicast(&self, observed: &mut [(&Peer, Observed)]) {
        let Some(group) = multicast_group(self.settings) else { return };
        let joined = |seen: &Observed| {
            seen.data.is_ok() && seen.info().is_none_or(|info| info.multicast == Some(group))
        };
        let mut members: Vec<_> = observed.iter_mut().filter(|(_, seen)| joined(seen)).collect();
        let expected: Vec<_> = members.iter().map(|(peer, _)| peer.node).collect();
        if expected.is_empty() {
            return;
        }
        let (udp, _) = udp_settings(&self.settings.resolved(), TransportKind::Multicast);
        let Transport::Multicast(settings) = udp.transport else { return };
        let from = self.source(self.own.data);
        let reached = self.prober.multicast_receivers(&settings, from, &expected);
        for (peer, seen) in &mut members {
            let reached = reached.as_ref().map(|nodes| nodes.contains(&peer.node));
            let leads = seen.info().is_some_and(|info| info.leader == Some(peer.node));
            if leads && matches!(reached, Ok(true)) {
                let received = self.prober.receives_multicast(
                    &settings,
                    self.own.node,
                    from,
                    peer.node,
                    peer.data.ip(),
                );
                seen.multicast_in = Some(received.map_err(|error| error.to_string()));
            }
            seen.multicast_out = Some(reached.map_err(ToString::to_string));
        }
    }
}
