//! Resolves the DNS names of members without blocking the caller.
//!
//! Each lookup runs on a short-lived thread, so a slow name delays neither the caller nor another
//! name. At most one lookup per node id is in flight. DNS supplies only an address: a member is
//! always identified by its authenticated node id.
//!
//! Debian and cloud-init map a host's own name to 127.0.1.1. If other members are not on loopback,
//! such a name stands for the address from which this host reaches them.

mod endpoint;
mod known;
mod members;

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::io;
use std::net::{ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};

pub use self::endpoint::{BadEndpoint, Endpoint};
pub use self::known::{KnownMembers, LiveMembers, data_endpoints};
pub use self::members::MemberAddresses;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::Wake;
use quorate_base::types::{Nanos, NodeId};
use quorate_io::clock::SystemClock;
use quorate_io::process::cpu;
use quorate_io::process::host_process::spawn_without_signals;

/// A name is looked up again when its member has been silent for this long, and then at this
/// interval, in nanoseconds. Members announce themselves twice a second.
const REFRESH_NS: u64 = Nanos::SECOND;
/// Longest time that [`Names::wait`] blocks.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How much longer [`Names::wait`] blocks once one name has resolved.
const WAIT_FOR_OTHERS: Duration = Duration::from_millis(300);

/// The address family that a group uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Family {
    V4,
    V6,
    /// IPv4 if the name has such an address, otherwise IPv6.
    Any,
}

/// The result of a lookup that differs from the previous one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resolution {
    pub node: NodeId,
    pub host: String,
    /// After a failure, the last known address stays in use.
    pub result: Result<IpAddr, String>,
    /// The name still has the previous address, but the member is silent there.
    pub rotated: bool,
}

type Answer = (NodeId, String, io::Result<Vec<IpAddr>>);

#[derive(Debug)]
struct Entry {
    node: NodeId,
    host: String,
    ip: Option<IpAddr>,
    failure: Option<String>,
    /// Where the node last sent from. Only used to choose among the name's addresses.
    seen_at: Option<IpAddr>,
    due: Nanos,
}

/// The named members of a group and their current addresses.
#[derive(Debug)]
pub struct Names {
    /// Lookups run on the CPUs of the thread that created this, not on those of a pinned caller.
    cpus: Vec<usize>,
    family: Family,
    entries: Vec<Entry>,
    /// The address of some member that is not on loopback.
    remote: Option<IpAddr>,
    /// The address that replaces a loopback address.
    outward: Option<IpAddr>,
    in_flight: Vec<NodeId>,
    answers: (Sender<Answer>, Receiver<Answer>),
    wake: Option<Arc<dyn Wake>>,
    lookup: fn(&str) -> io::Result<Vec<IpAddr>>,
}

impl Family {
    pub(crate) const fn of(ip: IpAddr) -> Self {
        if ip.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// The addresses of this family among `all`.
    pub(crate) fn select(self, mut all: Vec<IpAddr>) -> io::Result<Vec<IpAddr>> {
        all.retain(|ip| !ip.is_unspecified() && !ip.is_multicast());
        let v4 = self == Self::V4 || (self == Self::Any && all.iter().any(IpAddr::is_ipv4));
        all.retain(|ip| ip.is_ipv4() == v4);
        match self {
            _ if !all.is_empty() => Ok(all),
            Self::V4 => Err(io::Error::other("the name has no IPv4 address")),
            Self::V6 => Err(io::Error::other("the name has no IPv6 address")),
            Self::Any => Err(io::Error::other("the name has no address")),
        }
    }
}

/// Asks the system's resolver. Blocks.
fn system_lookup(host: &str) -> io::Result<Vec<IpAddr>> {
    let found = (host, 0).to_socket_addrs()?;
    Ok(found.map(|address| address.ip()).collect())
}

/// The address from which this host would send to `peer`. Nothing is sent.
fn source_address(peer: IpAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((peer, 1)).and_then(|()| socket.local_addr()).ok().map(|local| local.ip())
}

impl Names {
    /// No names yet. `wake` is called whenever a lookup ends.
    #[must_use]
    pub fn new(family: Family, wake: Option<Arc<dyn Wake>>) -> Self {
        let (entries, in_flight, answers) = (Vec::new(), Vec::new(), bounded(NODES_MAX));
        Self {
            cpus: cpu::allowed_cpus(),
            family,
            entries,
            remote: None,
            outward: None,
            in_flight,
            answers,
            wake,
            lookup: system_lookup,
        }
    }

    /// Replaces the set of names. A member whose name is unchanged keeps its address.
    pub fn set_hosts<'a>(&mut self, hosts: impl Iterator<Item = (NodeId, &'a str)>) {
        let mut before = core::mem::take(&mut self.entries);
        for (node, host) in hosts {
            let known = before.iter().position(|entry| entry.node == node && entry.host == host);
            self.entries.push(known.map_or_else(
                || {
                    let (host, due) = (host.to_owned(), Nanos(0));
                    Entry { node, host, ip: None, failure: None, seen_at: None, due }
                },
                |index| before.swap_remove(index),
            ));
        }
    }

    /// Whether `node` is known by a DNS name.
    #[must_use]
    pub fn is_named(&self, node: NodeId) -> bool {
        self.entries.iter().any(|entry| entry.node == node)
    }

    /// `address`, with an unspecified IP replaced by the node's resolved one, if it has one yet.
    #[must_use]
    pub fn locate(&self, node: NodeId, address: SocketAddr) -> SocketAddr {
        match self.answer(node).map(|ip| self.outward.filter(|_| ip.is_loopback()).unwrap_or(ip)) {
            Some(ip) if address.ip().is_unspecified() => SocketAddr::new(ip, address.port()),
            _ => address,
        }
    }

    /// What the resolver has answered for the name of `node`.
    #[must_use]
    pub fn answer(&self, node: NodeId) -> Option<IpAddr> {
        self.entries.iter().find(|entry| entry.node == node)?.ip
    }

    /// Records the address of a member, which shows whether the cluster is on loopback.
    pub fn add_peer(&mut self, peer: IpAddr) {
        if !peer.is_loopback() && !peer.is_unspecified() {
            self.remote = Some(peer);
        }
        let has_loopback = self.entries.iter().filter_map(|it| it.ip).any(|ip| ip.is_loopback());
        if has_loopback && self.outward.is_none() {
            self.outward = self.remote.and_then(source_address);
        }
    }

    /// The names whose last lookup failed, each with the resolver's message.
    pub fn failures(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries.iter().filter_map(|entry| Some((&*entry.host, entry.failure.as_deref()?)))
    }

    /// Records an authenticated message from `node`. One from its known address postpones the
    /// next lookup.
    pub fn heard(&mut self, now: Nanos, node: NodeId, from: IpAddr) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.node == node) {
            entry.seen_at = Some(from);
            if entry.ip == Some(from) {
                entry.due = now.plus(REFRESH_NS);
            }
        }
    }

    /// Starts the lookups that are due, and returns what has changed. Never blocks.
    pub fn poll(&mut self, now: Nanos) -> Vec<Resolution> {
        let mut changes = Vec::new();
        while let Ok(answer) = self.answers.1.try_recv() {
            changes.extend(self.take(now, answer));
        }
        for entry in self.entries.iter_mut().filter(|entry| now >= entry.due) {
            if self.in_flight.contains(&entry.node) || self.in_flight.len() == NODES_MAX {
                continue;
            }
            entry.due = now.plus(REFRESH_NS);
            let (node, host, lookup) = (entry.node, entry.host.clone(), self.lookup);
            let (answers, wake, cpus) =
                (self.answers.0.clone(), self.wake.clone(), self.cpus.clone());
            let thread = spawn_without_signals("quorate-dns", move || {
                let _ = cpu::confine_thread(&cpus); // otherwise it runs on the caller's CPUs
                let result = lookup(&host);
                // The channel has a slot for each lookup, so this fails only if the owner is gone.
                let _ = answers.try_send((node, host, result));
                wake.inspect(|wake| wake.wake());
            });
            // Without a thread, the lookup is tried again at the next interval.
            self.in_flight.extend(thread.is_ok().then_some(node));
        }
        changes
    }

    /// Runs the lookups that are due and waits for them: at most 5 s, and at most 300 ms after
    /// the first success.
    pub fn wait(&mut self) {
        self.wait_at_most(WAIT_MAX);
    }

    /// As [`Names::wait`], but for every lookup.
    pub fn wait_for_all(&mut self) {
        self.collect(WAIT_MAX, WAIT_MAX);
    }

    /// The name of `node` and the resolver's message, if its last lookup failed. No message shows
    /// that the host is gone: with a source after `dns` in nsswitch.conf, an outage reads as "not known".
    #[must_use]
    pub fn unresolved(&self, node: NodeId) -> Option<(&str, &str)> {
        let entry = self.entries.iter().find(|entry| entry.node == node)?;
        Some((&entry.host, entry.failure.as_deref().or(entry.ip.is_none().then_some("no answer"))?))
    }

    fn wait_at_most(&mut self, limit: Duration) {
        self.collect(limit, WAIT_FOR_OTHERS);
    }

    fn collect(&mut self, limit: Duration, after_first_success: Duration) {
        self.poll(SystemClock.now());
        let mut deadline = Instant::now() + limit.min(WAIT_MAX);
        while !self.in_flight.is_empty() {
            if self.entries.iter().any(|entry| entry.ip.is_some()) {
                deadline = deadline.min(Instant::now() + after_first_success);
            }
            let Ok(answer) = self.answers.1.recv_deadline(deadline) else { return };
            self.take(SystemClock.now(), answer);
        }
    }

    fn take(&mut self, now: Nanos, (node, host, result): Answer) -> Option<Resolution> {
        self.in_flight.retain(|other| *other != node);
        let entry =
            self.entries.iter_mut().find(|entry| entry.node == node && entry.host == host)?;
        entry.due = now.plus(REFRESH_NS);
        let mut rotated = false;
        let result = result.and_then(|all| self.family.select(all));
        let result = result.map_err(|error| error.to_string()).map(|mut all| {
            all.sort_unstable();
            all.dedup();
            let current = all.iter().position(|ip| Some(*ip) == entry.ip);
            // Only silent members are looked up again, so the next address gets its turn.
            let seen = entry.seen_at.take().filter(|ip| all.contains(ip));
            rotated = current.is_some() && seen.is_none() && entry.failure.is_none();
            seen.unwrap_or(all[current.map_or(0, |index| (index + 1) % all.len())])
        });
        let failed_before = core::mem::replace(&mut entry.failure, result.clone().err()).is_some();
        let changed = match result {
            Ok(ip) => entry.ip.replace(ip) != Some(ip) || failed_before,
            Err(_) => !failed_before,
        };
        if let Ok(ip) = result {
            self.add_peer(ip);
        }
        changed.then_some(Resolution { node, host, result, rotated })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    fn ip(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    fn names(hosts: &[&str]) -> Names {
        let mut names = Names::new(Family::V4, None);
        names.lookup = |host| match host {
            "hangs" => loop {
                std::thread::park();
            },
            _ => Ok(vec![ip(1)]),
        };
        names.set_hosts((1..).map(NodeId).zip(hosts.iter().copied()));
        names
    }

    fn answer(names: &mut Names, result: Result<&[u8], &str>) -> Option<Result<IpAddr, String>> {
        let result =
            result.map(|all| all.iter().copied().map(ip).collect()).map_err(io::Error::other);
        names.take(Nanos(0), (NODE, "a".to_owned(), result)).map(|change| change.result)
    }

    fn located(names: &Names, node: u16) -> IpAddr {
        names.locate(NodeId(node), "0.0.0.0:7".parse().unwrap()).ip()
    }

    #[test]
    fn a_lookup_that_hangs_delays_no_other_name_and_is_not_repeated() {
        let mut names = names(&["hangs", "a"]);
        names.wait();
        assert!(located(&names, 1).is_unspecified());
        assert_eq!(located(&names, 2), ip(1));
        names.poll(Nanos(u64::MAX / 2));
        assert_eq!(names.in_flight, [NodeId(1), NodeId(2)]);
    }

    #[test]
    fn only_silent_members_are_looked_up_again() {
        let mut names = names(&["a"]);
        answer(&mut names, Ok(&[1]));
        names.heard(Nanos(REFRESH_NS), NODE, ip(1));
        names.poll(Nanos(2 * REFRESH_NS - 1));
        assert!(names.in_flight.is_empty());
        names.heard(Nanos(2 * REFRESH_NS), NODE, ip(9));
        names.poll(Nanos(2 * REFRESH_NS));
        assert_eq!(names.in_flight, [NODE], "a message from another address does not count");
    }

    #[test]
    fn a_failure_is_reported_once_and_keeps_the_last_address() {
        let mut names = names(&["a"]);
        assert_eq!(answer(&mut names, Ok(&[1])), Some(Ok(ip(1))));
        assert_eq!(answer(&mut names, Ok(&[1])), None);
        assert_eq!(answer(&mut names, Err("down")), Some(Err("down".to_owned())));
        assert_eq!(answer(&mut names, Err("down")), None);
        assert_eq!(located(&names, 1), ip(1));
    }

    #[test]
    fn each_address_of_a_silent_member_is_tried_in_turn() {
        let mut names = names(&["a"]);
        for (records, expected) in [([2, 1, 3], 1), ([1, 3, 2], 2), ([3, 2, 1], 3), ([2, 1, 3], 1)]
        {
            assert_eq!(answer(&mut names, Ok(&records)), Some(Ok(ip(expected))));
        }
    }

    #[test]
    fn a_source_address_is_believed_only_if_dns_confirms_it() {
        let mut names = names(&["a"]);
        names.heard(Nanos(0), NODE, ip(3));
        assert_eq!(answer(&mut names, Ok(&[1, 2])), Some(Ok(ip(1))));
        names.heard(Nanos(0), NODE, ip(3));
        assert_eq!(answer(&mut names, Ok(&[1, 2, 3])), Some(Ok(ip(3))));
    }
}
