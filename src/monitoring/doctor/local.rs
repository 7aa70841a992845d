//! Checks that need no peer: this node's addresses, files and kernel limits.

use core::net::{IpAddr, SocketAddr};
use std::io::ErrorKind;
use std::net::UdpSocket;
use std::time::SystemTime;

use super::host::{HostInfo, check_host};
use super::report::{Check, Verdict};
use quorate_admin::peers::Peer;
use quorate_admin::socket::{ask, ask_value};
use quorate_admin::status::Status;
use quorate_io::net::port::{self, Protocol};
use quorate_sdk::config::Settings;
use quorate_sdk::security::certificates::{Credentials, EXPIRY_WARNING, date};
use quorate_sdk::security::key_file::read_keys;
use quorate_sdk::subscription::capacity::Capacity;
use quorate_transport::auth::keys::{KeyKind, Keyring};

/// The host checks that can cause packet loss or stop a node. The others only affect latency.
const ESSENTIAL: [&str; 3] = ["receive buffers", "send buffers", "open files"];

/// Checks the kernel settings. Those that only affect latency need `tuning`, and are at most notes.
pub(super) fn host(settings: &Settings, tuning: bool) -> Vec<Check> {
    let mut facts = if tuning { HostInfo::watch() } else { HostInfo::read() };
    facts.socket_buffer_bytes = Some(settings.transport.socket_buffer_bytes);
    let checks = check_host(&facts).into_iter().filter_map(|check| {
        let essential = ESSENTIAL.contains(&check.name);
        let detail =
            format!("{}; recommended: {}; otherwise {}", check.value, check.wanted, check.effect);
        (essential || tuning).then(|| match check.verdict {
            Verdict::Good => Check::good(check.name, check.value),
            Verdict::Unknown => Check::unknown(check.name, "not reported by the kernel"),
            Verdict::Finding if essential => Check::finding(check.name, detail, check.fix),
            Verdict::Finding | Verdict::Note => Check::note(check.name, detail, check.fix),
        })
    });
    checks.collect()
}

/// The status of the node, if it answers.
pub(super) fn status(settings: &Settings) -> Option<Status> {
    serde_json::from_value(ask_value(&settings.node.admin_socket, "status").ok()?).ok()
}

/// Checks the room for subscribers against `output.subscribers_max`, if the node has an output port.
pub(super) fn subscribers(settings: &Settings, status: Option<&Status>) -> Option<Check> {
    const NAME: &str = "subscribers";
    const FIX: &str = "raise `ulimit -Hn` (for a service: LimitNOFILE), or lower the setting";
    let expected = Capacity::expected(settings)?;
    let wanted = expected.wanted as u64;
    // A running node has its own limit of open files, which this shell's says nothing about.
    let running = status.and_then(|status| status.subscribers.as_ref()).map(|it| it.limit);
    Some(match (running, expected.shortage()) {
        (Some(limit), _) if limit < wanted => Check::finding(
            NAME,
            format!(
                "the running node accepts {limit} subscribers, but output.subscribers_max is {wanted}"
            ),
            format!(
                "restart the node; unless the setting has changed since its start, first {FIX}"
            ),
        ),
        (Some(limit), _) => Check::good(NAME, format!("the running node accepts {limit}")),
        (None, Some(detail)) => Check::finding(NAME, detail, FIX),
        (None, None) => Check::good(
            NAME,
            format!("enough open files for {wanted}, if the node has this shell's limit"),
        ),
    })
}

/// Checks that the running node has the code that a failover would start.
pub(super) fn module_code(settings: &Settings, status: Option<&Status>) -> Option<Check> {
    const NAME: &str = "module code";
    const FIX: &str = "remove that cause; the node's user must be able to fetch the commit, unless `repository` has it";
    settings.edge.drivers.as_ref()?;
    Some(match status {
        Some(status) if status.missing_code.is_empty() => {
            Check::good(NAME, "no checkout has failed")
        }
        Some(status) => Check::finding(NAME, status.missing_code.join("; "), FIX),
        None => Check::unknown(NAME, "the node does not answer"),
    })
}

/// Reads the key file. `Err`: it cannot be used, so peers cannot be probed.
pub(super) fn keys(settings: &Settings) -> (Check, Result<Option<Keyring>, ()>) {
    const NAME: &str = "keys";
    let Some(path) = &settings.keys.file else {
        let detail = "none: anyone who reaches the ports can pose as a node";
        return (
            Check::note(NAME, detail, "see `quorate key --help`, and set keys.file"),
            Ok(None),
        );
    };
    match read_keys(path, &KeyKind::ALL) {
        Ok(keys) => (Check::good(NAME, path.display().to_string()), Ok(Some(keys))),
        Err(error) => {
            let fix = "copy the cluster's key file there with mode 600, and run as its owner";
            (Check::finding(NAME, error.to_string(), fix), Err(()))
        }
    }
}

/// Reads the certificate file and checks it against the members' names.
pub(super) fn certificate(settings: &Settings, members: &[Peer]) -> (Check, Option<Credentials>) {
    const NAME: &str = "certificate";
    const FIX: &str = "install a valid certificate (`quorate cert node`, or your own authority), then run `quorate key reload`";
    let Some(path) = &settings.keys.certificate else {
        let detail = "none: catch-up connections are not encrypted";
        return (Check::note(NAME, detail, "see `quorate cert --help`"), None);
    };
    let (group, node) = (settings.group.id, settings.node.id);
    let credentials = match Credentials::read_with_hosts(path, group, node, Peer::hosts(members)) {
        Ok(credentials) => credentials,
        Err(error) => return (Check::finding(NAME, error.to_string(), FIX), None),
    };
    let (now, until) = (SystemTime::now(), credentials.until());
    let check = match credentials.check(now) {
        Err(why) => Check::finding(NAME, format!("{}: {why}", path.display()), FIX),
        Ok(()) if until <= now + EXPIRY_WARNING => Check::note(
            NAME,
            format!("{} expires at {}", credentials.expiry.subject, date(until)),
            FIX,
        ),
        Ok(()) => Check::good(NAME, format!("valid until {}", date(until))),
    };
    (check, Some(credentials))
}

/// Checks that this host has the node's addresses, and that the other members could reach them.
pub(super) fn addresses(settings: &Settings, own: &Peer, others: &[Peer]) -> Result<Check, Check> {
    const NAME: &str = "addresses";
    if let Some(check) = unresolved(own) {
        return Err(Check { name: NAME, ..check });
    }
    for (_, address) in sockets(settings, own) {
        // Port 0: binding the node's own port could make a starting node fail.
        UdpSocket::bind((address.ip(), 0)).map_err(|error| {
            let detail = format!("cannot bind {}: {error}", address.ip());
            let fix = "run this on the node's own host; behind NAT, set node.bind";
            Check::finding(NAME, detail, fix)
        })?;
    }
    let [data, control, catch_up] = sockets(settings, own).map(|(_, address)| address);
    let peers = others.iter().map(|peer| peer.data.ip());
    if let Some(host) = own.host.as_deref().filter(|host| is_cut_off(host, data.ip(), peers)) {
        let detail = format!("{host} resolves to {}, which other hosts cannot reach", data.ip());
        return Ok(Check::finding(
            NAME,
            detail,
            "give that name its network address in /etc/hosts",
        ));
    }
    Ok(Check::good(NAME, format!("data {data}, control {control}, catch-up {catch_up}")))
}

/// Debian's installer maps a host's own name to 127.0.1.1, where no member on another host finds it.
fn is_cut_off(host: &str, own: IpAddr, mut peers: impl Iterator<Item = IpAddr>) -> bool {
    host != "localhost"
        && own.is_loopback()
        && peers.any(|peer| !peer.is_loopback() && !peer.is_unspecified())
}

/// A finding if the member's DNS name has no address.
pub(super) fn unresolved(member: &Peer) -> Option<Check> {
    let addresses = [member.data, member.control, member.catch_up];
    let host =
        member.host.as_ref().filter(|_| addresses.iter().any(|it| it.ip().is_unspecified()))?;
    let fix = format!("add the DNS record, or correct the name; try `getent hosts {host}`");
    Some(Check::finding("peer", format!("{host} does not resolve"), fix))
}

/// Checks that no other process has a port of the stopped node. Sees only this user's processes.
pub(super) fn stopped_node(settings: &Settings, own: &Peer) -> Check {
    let taken = sockets(settings, own)
        .into_iter()
        .find_map(|(protocol, address)| Some((address, port::holder(protocol, address)?)));
    let Some((address, holder)) = taken else {
        return match ask(&settings.node.admin_socket, "status").map_err(|error| error.kind()) {
            Err(ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {
                Check::good("node", "not running")
            }
            _ => {
                Check::unknown("node", "may be running: its admin socket gives this user no answer")
            }
        };
    };
    let detail = format!("does not answer, and {holder} has {address}");
    Check::finding("node", detail, "stop that process, or give the node other ports")
}

fn sockets(settings: &Settings, own: &Peer) -> [(Protocol, SocketAddr); 3] {
    [(Protocol::Udp, own.data), (Protocol::Udp, own.control), (Protocol::Tcp, own.catch_up)]
        .map(|(protocol, address)| (protocol, settings.bound(address)))
}

#[cfg(test)]
mod tests {
    use super::is_cut_off;

    #[test]
    fn own_name_on_loopback_is_a_fault_only_beside_a_remote_member() {
        for (own, peer, expected) in [
            ("127.0.1.1", "10.0.0.2", true),
            ("127.0.1.1", "127.0.0.2", false),
            ("127.0.1.1", "0.0.0.0", false),
            ("10.0.0.1", "10.0.0.2", false),
        ] {
            let peers = [peer.parse().unwrap()].into_iter();
            assert_eq!(is_cut_off("a", own.parse().unwrap(), peers), expected, "{own} {peer}");
        }
    }
}
