//! Simulated hosts on one machine: a network namespace for each node and one for the client,
//! joined by a bridge. The cluster tests include this file too, so it uses only `std`.
//!
//! A path is cut silently and in one direction, by giving the sender a neighbour entry with a MAC
//! address that no host has.

use std::ops::Deref;
use std::process::Command;

/// The MAC address to which frames on a cut path are sent.
const BLACK_HOLE: &str = "02:00:00:00:00:01";
/// Every node's data port. The control port is the next one.
const PORT: u16 = 9_000;

/// A set of namespaces. Hosts are numbered from 0, and the last one is the client's.
#[derive(Clone, Debug)]
pub(crate) struct Hosts {
    prefix: String,
    nodes: usize,
}

/// Namespaces that are deleted on drop.
pub(crate) struct OwnedHosts(Hosts);

impl OwnedHosts {
    /// Creates the namespaces, with names that start with `prefix`. Needs `CAP_NET_ADMIN`.
    pub(crate) fn create(prefix: String, nodes: usize) -> Result<Self, String> {
        let hosts = Self(Hosts { prefix, nodes });
        let bridge = hosts.bridge();
        ip(&["netns", "add", &bridge])?;
        ip(&["-n", &bridge, "link", "add", "br0", "type", "bridge"])?;
        ip(&["-n", &bridge, "link", "set", "br0", "up"])?;
        for node in 0..=nodes {
            let (host, port) = (hosts.name(node), format!("port{node}"));
            ip(&["netns", "add", &host])?;
            let pair = ["type", "veth", "peer", "name", "eth0", "netns", &host];
            ip(&[&["-n", &bridge, "link", "add", &port], &pair[..]].concat())?;
            ip(&["-n", &bridge, "link", "set", &port, "master", "br0", "up"])?;
            let address = format!("{}/24", address(node));
            ip(&["-n", &host, "address", "add", &address, "dev", "eth0"])?;
            ip(&["-n", &host, "link", "set", "eth0", "up"])?;
            ip(&["-n", &host, "link", "set", "lo", "up"])?;
        }
        Ok(hosts)
    }
}

impl Deref for OwnedHosts {
    type Target = Hosts;

    fn deref(&self) -> &Hosts {
        &self.0
    }
}

impl Drop for OwnedHosts {
    fn drop(&mut self) {
        for name in (0..=self.nodes).map(|node| self.name(node)).chain([self.bridge()]) {
            // After a failed `create`, some of them do not exist.
            let _ = ip(&["netns", "delete", &name]);
        }
    }
}

impl Hosts {
    /// Refers to namespaces that another process has created.
    pub(crate) fn existing(prefix: &str, nodes: usize) -> Self {
        Self { prefix: prefix.to_owned(), nodes }
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The namespace of the bridge, whose port to host N is `portN`.
    pub(crate) fn bridge(&self) -> String {
        format!("{}-bridge", self.prefix)
    }

    /// The namespace of a host.
    pub(crate) fn name(&self, host: usize) -> String {
        format!("{}-{host}", self.prefix)
    }

    /// The number of the client's host.
    pub(crate) const fn client(&self) -> usize {
        self.nodes
    }

    /// The member list for `quorate init --members`.
    pub(crate) fn members(&self) -> String {
        let lines: Vec<_> =
            (0..self.nodes).map(|node| format!("{},{PORT}", address(node))).collect();
        lines.join("\n")
    }

    /// Makes every host split offloaded sends into 1,500-byte packets. A veth link otherwise carries them whole,
    /// whatever its MTU. With `gro`, each receiver joins the packets again, as it does behind a network card.
    pub(crate) fn enforce_mtu(&self, gro: bool) -> Result<(), String> {
        for host in 0..=self.nodes {
            let name = self.name(host);
            ip(&["-n", &name, "link", "set", "eth0", "mtu", "1500"])?;
            if !gro {
                ip(&["-n", &name, "link", "set", "eth0", "gso_max_segs", "1"])?;
                continue;
            }
            // A veth device joins packets only if the other end of its link cannot send them whole.
            let port = format!("port{host}");
            for (namespace, device, joins) in
                [(&self.bridge(), &*port, "off"), (&name, "eth0", "on")]
            {
                let ethtool = ["netns", "exec", namespace, "ethtool", "-K", device];
                let offloads = ["tso", "off", "tx-udp-segmentation", "off", "gro", joins];
                ip(&[ethtool, offloads].concat())?;
            }
        }
        // A switch runs no firewall, which would reassemble IP fragments and cost time for each packet.
        ip(&[
            "netns",
            "exec",
            &self.bridge(),
            "sysctl",
            "-e",
            "net.bridge.bridge-nf-call-iptables=0",
        ])
    }

    /// Drops everything that `from` sends to `to`.
    pub(crate) fn cut(&self, from: usize, to: usize) -> Result<(), String> {
        let (host, address) = (self.name(from), address(to));
        let lost = ["lladdr", BLACK_HOLE, "dev", "eth0", "nud", "permanent"];
        ip(&[&["-n", &host, "neigh", "replace", &address], &lost[..]].concat())
    }

    /// Restores all paths.
    pub(crate) fn heal(&self) -> Result<(), String> {
        (0..=self.nodes).try_for_each(|host| {
            ip(&["-n", &self.name(host), "neigh", "flush", "nud", "permanent", "dev", "eth0"])
        })
    }
}

/// The IP address of a host.
pub(crate) fn address(host: usize) -> String {
    format!("10.77.0.{}", host + 1)
}

/// Runs `ip`, and returns its error output if it fails.
pub(crate) fn ip(arguments: &[&str]) -> Result<(), String> {
    let output = Command::new("ip").args(arguments).output();
    let output = output.map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(format!("ip {}: {why}", arguments.join(" ")))
}
