//! Turns what the probes of one peer observed into checks with fixes. No I/O.

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use super::catch_up::Connected;
use super::probe::{ControlReply, DataReply, Failure};
use super::report::{Check, Verdict};
use super::wire::{NodeInfo, Refusal, Reply};
use quorate_admin::peers::Peer;
use quorate_base::types::NodeId;
use quorate_io::disk::custom_transport::CustomTransport;
use quorate_sdk::config::TransportKind;

/// A clock offset that is certainly larger than this is a finding.
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(100);

const COPY_KEYS: &str =
    "give every node the same key file (keys.file), then run `quorate key reload` on each";

/// What the checks of a peer need to know about this host.
#[derive(Clone, Debug)]
pub(super) struct Local {
    pub(super) node: NodeId,
    pub(super) running: bool,
    /// The members that the running local node hears, if it said so.
    pub(super) hears: Option<Vec<NodeId>>,
    pub(super) keyed: bool,
    pub(super) tls: bool,
    pub(super) datagram_bytes: usize,
    pub(super) multicast: Option<SocketAddr>,
    pub(super) transport: TransportKind,
    /// The node's custom transport, unless that has answered both UDP probes on this host.
    pub(super) custom: Option<CustomTransport>,
}

/// A node sends from another IP address than the member list has for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct WrongSource {
    pub(super) seen: IpAddr,
    pub(super) listed: IpAddr,
}

/// What the probes of one peer observed. `None`: not tried.
#[derive(Clone, Debug)]
pub(super) struct Observed {
    pub(super) data: Result<DataReply, Failure>,
    pub(super) control: Result<ControlReply, Failure>,
    pub(super) catch_up: Result<Connected, Failure>,
    pub(super) largest_datagram: Option<Result<usize, Failure>>,
    /// Whether multicast from this host reaches the peer.
    pub(super) multicast_out: Option<Result<bool, String>>,
    /// Whether multicast from the peer reaches this host. Tried for the leader only.
    pub(super) multicast_in: Option<Result<bool, String>>,
    pub(super) is_in_other_site: bool,
    /// The source that this host's routes choose for the peer.
    pub(super) own_source: Option<WrongSource>,
    /// The source of the peer's answer.
    pub(super) peer_source: Option<WrongSource>,
}

impl Observed {
    fn control_reply(&self) -> Option<&ControlReply> {
        self.control.as_ref().ok()
    }

    pub(super) fn info(&self) -> Option<&NodeInfo> {
        self.control_reply()?.info()
    }

    /// Whether the peer is known to drop this host's probes of its data port.
    fn rejects_client_key(&self) -> bool {
        self.control_reply().is_some_and(|control| {
            matches!(
                control.reply,
                Reply::Refused(_) | Reply::Info { accepts_client_key: false, .. }
            )
        })
    }

    /// Why a check that needs the answer of the control port was not made.
    const fn why_no_info(&self) -> &'static str {
        match self.control {
            Err(_) => "needs an answer from the control port",
            Ok(_) => "needs matching keys",
        }
    }
}

/// The checks of one peer.
pub(super) fn diagnose(local: &Local, peer: &Peer, seen: &Observed) -> Vec<Check> {
    let is_answered = seen.data.is_ok() && seen.control_reply().is_some();
    if let Some(custom) = local.custom.filter(|_| !is_answered && !seen.rejects_client_key()) {
        return without_udp(local, custom, peer, seen);
    }
    if let Some(check) = down(peer, seen).or_else(|| wrong_node(peer, seen)) {
        return vec![check];
    }
    let sources = sources(local, peer, seen);
    if sources.iter().any(|check| check.verdict == Verdict::Finding) {
        // The checks of the ports would blame the firewall.
        return sources;
    }
    let checks = [
        Some(data_port(peer, seen)),
        Some(control_port(local, peer, seen)),
        Some(catch_up_port(local, peer, seen)),
        multicast(local, seen),
        Some(path_mtu(local, peer, seen)),
        Some(clock(seen)),
        keys(local, seen),
        certificate(local, seen),
    ];
    checks.into_iter().flatten().chain(sources).collect()
}

fn sources(local: &Local, peer: &Peer, seen: &Observed) -> Vec<Check> {
    const NAME: &str = "source address";
    let finding = |node: NodeId, to: NodeId, WrongSource { seen, listed }| {
        let detail =
            format!("node {node} sends to node {to} from {seen}, but the member list has {listed}");
        let fix = format!(
            "set node.bind = \"{listed}\" on node {node}, or remove that setting, and restart the node; behind NAT, translate the source to {listed}"
        );
        Check::finding(NAME, detail, fix)
    };
    let is_unheard = |info: &NodeInfo| {
        local.running && !info.hears.contains(&local.node) && !info.apart.contains(&local.node)
    };
    let is_refused =
        matches!(seen.catch_up, Ok(Connected::HungUp)) || seen.info().is_some_and(is_unheard);
    // A NAT rule may correct this host's source, so it is a finding only if the peer refuses it.
    let verdict = if is_refused { Verdict::Finding } else { Verdict::Note };
    let own = seen.own_source.map(|it| Check { verdict, ..finding(local.node, peer.node, it) });
    let theirs = seen.peer_source.map(|it| finding(peer.node, local.node, it));
    own.into_iter().chain(theirs).collect()
}

/// A transport may wrap its datagrams or use no UDP, so an unanswered probe shows nothing.
fn without_udp(local: &Local, custom: CustomTransport, peer: &Peer, seen: &Observed) -> Vec<Check> {
    const NAME: &str = "control port";
    let control = match &local.hears {
        Some(hears) if hears.contains(&peer.node) => {
            Check::good(NAME, "this node hears the peer over its custom transport")
        }
        Some(_) => {
            let detail =
                "down or unreachable: this node does not hear it over its custom transport";
            let fix = format!(
                "start node {}; if it runs, check that transport, and look for refusals in `quorate events`",
                peer.node
            );
            return vec![Check::finding("peer", detail, fix)];
        }
        None => {
            Check::unknown(NAME, "on a custom transport, this check needs the running local node")
        }
    };
    let unprobed = |name| Check::unknown(name, "cannot be probed on this custom transport");
    let mut checks = vec![unprobed("data port"), control];
    if custom.has_tcp_catch_up {
        checks.push(catch_up_port(local, peer, seen));
        checks.extend(certificate(local, seen));
    } else {
        checks.push(unprobed("catch-up port"));
    }
    checks.extend(["path MTU", "clock"].map(unprobed));
    checks
}

fn down(peer: &Peer, seen: &Observed) -> Option<Check> {
    let control = seen.control.as_ref().err()?;
    let failures = [seen.data.as_ref().err()?, control, seen.catch_up.as_ref().err()?];
    let (node, ip) = (peer.node, peer.data.ip());
    if failures.contains(&&Failure::Closed) {
        let detail = format!("down: {ip} is reachable, but no port of node {node} is open");
        let fix = format!("start node {node}; if it runs, check its addresses and firewall");
        return Some(Check::finding("peer", detail, fix));
    }
    let cause = failures.iter().find_map(|failure| match failure {
        Failure::Error(error) => Some(error.as_str()),
        _ => None,
    });
    let detail = format!("down or unreachable: {ip}: {}", cause.unwrap_or("no port answers"));
    let [data, control, tcp] = [peer.data, peer.control, peer.catch_up].map(|at| at.port());
    let fix = format!(
        "check that the host is up and routed, and that UDP ports {data} and {control} and TCP port {tcp} are open to this host"
    );
    Some(Check::finding("peer", detail, fix))
}

fn wrong_node(peer: &Peer, seen: &Observed) -> Option<Check> {
    let fix = "correct the member's addresses; compare `quorate members` on both hosts";
    if seen.control_reply().is_some_and(|it| it.reply == Reply::Refused(Refusal::OtherGroup)) {
        let detail = format!("{} belongs to a node with another group.id", peer.control);
        return Some(Check::finding("peer", detail, "correct group.id, or the member's addresses"));
    }
    let data = seen.data.as_ref().ok().map(|reply| (reply.node, peer.data));
    let control = seen.info().map(|info| (info.node, peer.control));
    let (other, at) = data.into_iter().chain(control).find(|(node, _)| *node != peer.node)?;
    Some(Check::finding("peer", format!("node {other} answers at {at}"), fix))
}

fn blocked(name: &'static str, protocol: &str, at: SocketAddr, failure: &Failure) -> Check {
    let allow = format!("allow {protocol} port {} from this host in every firewall", at.port());
    let (what, fix) = match failure {
        Failure::Closed => ("is closed", format!("check the member's address, and {allow}")),
        Failure::Silent => ("does not answer", allow),
        Failure::Error(error) => (error.as_str(), format!("check the route, and {allow}")),
    };
    let colon = if matches!(failure, Failure::Error(_)) { ":" } else { "" };
    Check::finding(name, format!("{protocol} {at}{colon} {what}"), fix)
}

fn data_port(peer: &Peer, seen: &Observed) -> Check {
    const NAME: &str = "data port";
    match &seen.data {
        Ok(_) => Check::good(NAME, format!("UDP {} answers", peer.data)),
        Err(Failure::Silent) if seen.rejects_client_key() => {
            Check::unknown(NAME, "needs matching keys")
        }
        Err(failure) => blocked(NAME, "UDP", peer.data, failure),
    }
}

fn control_port(local: &Local, peer: &Peer, seen: &Observed) -> Check {
    const NAME: &str = "control port";
    let reply = match &seen.control {
        Err(failure) => return blocked(NAME, "UDP", peer.control, failure),
        Ok(reply) => reply,
    };
    let deaf = |receiver: NodeId, sender: NodeId| {
        let detail = format!("node {receiver} gets no control messages from node {sender}");
        let fix = format!(
            "allow UDP between the two control ports, and look for refusals in `quorate events` on node {receiver}"
        );
        Check::finding(NAME, detail, fix)
    };
    let unheard_here = local.hears.as_ref().is_some_and(|hears| !hears.contains(&peer.node));
    match reply.info() {
        Some(info) if local.running && info.apart.contains(&local.node) => {
            let detail = format!("node {} has another history than node {}", peer.node, local.node);
            Check::finding(NAME, detail, "follow the line `next` of `quorate status` on both nodes")
        }
        Some(info) if local.running && !info.hears.contains(&local.node) => {
            deaf(peer.node, local.node)
        }
        Some(_) if unheard_here => deaf(local.node, peer.node),
        _ => {
            let ms = reply.round_trip.as_secs_f64() * 1e3;
            Check::good(NAME, format!("UDP {} answers in {ms:.2} ms", peer.control))
        }
    }
}

fn catch_up_port(local: &Local, peer: &Peer, seen: &Observed) -> Check {
    const NAME: &str = "catch-up port";
    let at = peer.catch_up;
    match &seen.catch_up {
        Err(failure) => blocked(NAME, "TCP", at, failure),
        Ok(Connected::HungUp) => {
            let mut fix = format!(
                "the peer accepts only members' addresses: check that its `quorate members` lists node {} at this host's source address",
                local.node
            );
            if local.tls && seen.info().is_none() {
                fix += ", and that it has keys.certificate set";
            }
            Check::finding(NAME, format!("TCP {at} closes the connection"), fix)
        }
        Ok(Connected::Stalled) => Check::finding(
            NAME,
            format!("TCP {at} connects, but the TLS handshake stalls"),
            "check the path MTU in both directions, and any proxy on the path",
        ),
        Ok(Connected::Garbled(error)) => Check::finding(
            NAME,
            format!("TCP {at} does not speak TLS 1.3: {error}"),
            "check the member's catch_up address",
        ),
        Ok(_) => Check::good(NAME, format!("TCP {at} accepts connections")),
    }
}

fn multicast(local: &Local, seen: &Observed) -> Option<Check> {
    const NAME: &str = "multicast";
    // Unicast is the usual way to another site.
    let is_wanted = local.transport == TransportKind::Multicast || !seen.is_in_other_site;
    let group = local.multicast.filter(|_| is_wanted)?;
    let problem = |detail: String, fix: &str| {
        let mut check = Check::note(NAME, detail, fix);
        if local.transport == TransportKind::Multicast {
            check.verdict = Verdict::Finding;
            check.fix = Some(format!("{fix}; or set transport.kind = \"auto\""));
        } else {
            check.detail += "; unicast is used instead";
        }
        check
    };
    let network = "enable multicast on the path (IGMP querier, routing, transport.ttl, firewalls)";
    Some(match (seen.info().map(|info| info.multicast), &seen.multicast_out, &seen.multicast_in) {
        (Some(theirs), ..) if theirs != Some(group) => {
            let theirs =
                theirs.map_or_else(|| "no multicast group".to_owned(), |it| it.to_string());
            let fix = "give both nodes the same transport.kind and transport.group";
            problem(format!("the peer has joined {theirs}, not {group}"), fix)
        }
        (_, None, _) => Check::unknown(NAME, "needs an answer from the data port"),
        (_, Some(Err(error)), _) | (_, _, Some(Err(error))) => {
            problem(format!("this host cannot use {group}: {error}"), "check transport.interface")
        }
        (_, Some(Ok(false)), _) => problem(format!("{group} does not reach the peer"), network),
        (_, _, Some(Ok(false))) => {
            problem(format!("{group} does not reach this host from the leader"), network)
        }
        (_, _, Some(Ok(true))) => Check::good(NAME, format!("{group} works in both directions")),
        (_, _, None) => Check::good(NAME, format!("{group} reaches the peer")),
    })
}

fn path_mtu(local: &Local, peer: &Peer, seen: &Observed) -> Check {
    const NAME: &str = "path MTU";
    let wanted = local.datagram_bytes;
    match &seen.largest_datagram {
        None => Check::unknown(NAME, "needs an answer from the data port"),
        Some(Err(_)) => Check::unknown(NAME, "the data port stopped answering"),
        Some(Ok(largest)) if *largest >= wanted => {
            Check::good(NAME, format!("datagrams of {wanted} bytes arrive unfragmented"))
        }
        Some(Ok(largest)) => {
            let setting = quorate_transport::stream::path_mtu::setting_for(*largest);
            let headers = if peer.data.is_ipv4() { 28 } else { 48 };
            let (mtu, needed) = (largest + headers, wanted + headers);
            Check::finding(
                NAME,
                format!("the path MTU is {mtu}; datagrams of {wanted} bytes need {needed}"),
                format!("set transport.datagram_bytes = {setting} on every node, or raise the MTU"),
            )
        }
    }
}

fn clock(seen: &Observed) -> Check {
    const NAME: &str = "clock";
    let Some((reply, info)) = seen.control_reply().zip(seen.info()) else {
        return Check::unknown(NAME, seen.why_no_info());
    };
    let offset = Duration::from_nanos(info.time_ns.abs_diff(reply.local_time_ns));
    let error = reply.round_trip / 2;
    let side = if info.time_ns >= reply.local_time_ns { "ahead of" } else { "behind" };
    let [offset_ms, error_ms] = [offset, error].map(|time| time.as_secs_f64() * 1e3);
    let detail = format!("the peer is {offset_ms:.1} ms {side} this host (±{error_ms:.1} ms)");
    if offset <= CLOCK_OFFSET_MAX + error {
        return Check::good(NAME, detail);
    }
    Check::finding(NAME, detail, "synchronize both hosts with NTP or PTP; see `timedatectl`")
}

fn keys(local: &Local, seen: &Observed) -> Option<Check> {
    const NAME: &str = "keys";
    let restart = "set keys.file on every node or on none, then restart the changed nodes";
    let unverified = seen.data.as_ref().is_ok_and(|reply| !reply.verified);
    let (detail, fix) = match seen.control_reply().map(|control| &control.reply) {
        Some(Reply::Refused(Refusal::KeyRequired)) => {
            ("the peer has keys and this node has none".to_owned(), restart)
        }
        Some(Reply::Refused(Refusal::NoKeys)) => {
            ("this node has keys and the peer has none".to_owned(), restart)
        }
        Some(Reply::Refused(Refusal::OtherEncryption)) => {
            ("the key files differ in whether they turn encryption on".to_owned(), COPY_KEYS)
        }
        Some(Reply::Refused(_)) => ("the peer rejects this host's group key".to_owned(), COPY_KEYS),
        Some(Reply::UnknownSigner(id)) => {
            (format!("the peer signs with group key {id}, which this host lacks"), COPY_KEYS)
        }
        Some(Reply::Info { accepts_client_key: false, .. }) => {
            ("the peer rejects this host's client key".to_owned(), COPY_KEYS)
        }
        _ if unverified => {
            ("the peer signs with a client key that this host lacks".to_owned(), COPY_KEYS)
        }
        _ if !local.keyed => return None,
        Some(Reply::Info { .. }) => {
            return Some(Check::good(NAME, "the group key and the client key match"));
        }
        None => return Some(Check::unknown(NAME, seen.why_no_info())),
    };
    Some(Check::finding(NAME, detail, fix))
}

fn certificate(local: &Local, seen: &Observed) -> Option<Check> {
    const NAME: &str = "certificate";
    if seen.info().is_some_and(|info| info.tls != local.tls) {
        let only = if local.tls { "this node" } else { "the peer" };
        let fix = "set keys.certificate on every node or on none, then restart the changed nodes";
        return Some(Check::finding(NAME, format!("only {only} has a certificate"), fix));
    }
    let replace = |whose: &str, other: &str| {
        format!(
            "replace {whose} certificate, or add its authority to {other} file; then run `quorate key reload` there"
        )
    };
    local.tls.then(|| match &seen.catch_up {
        Ok(Connected::Authenticated) => Check::good(NAME, "each side accepts the other's"),
        Ok(Connected::PeerRejected(why)) => {
            let detail = format!("this host rejects the peer's certificate: {why}");
            Check::finding(NAME, detail, replace("the peer's", "this node's"))
        }
        Ok(Connected::OwnRejected(alert)) => {
            let detail = format!("the peer rejects this node's certificate (TLS alert {alert})");
            Check::finding(NAME, detail, replace("this node's", "the peer's"))
        }
        _ => Check::unknown(NAME, "needs a TLS connection to the catch-up port"),
    })
}

#[cfg(test)]
mod tests;
