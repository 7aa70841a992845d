//! Runs tests among the network namespaces that `tools/bench/hosts.rs` builds.
//!
//! A test program that includes this file also includes `programs.rs`, as `mod programs`.
#![allow(dead_code)] // each test program uses a part of it
#![allow(unsafe_code)]

#[path = "../../tools/bench/hosts.rs"]
mod namespaces;

use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use crate::group::error_events;

use self::namespaces::{OwnedHosts, ip};

/// The namespaces, which are deleted on drop.
pub(crate) struct Hosts(OwnedHosts);

/// Runs `test` among so many hosts, on a thread that lives where the clients do; says why not, where there can be none.
pub(crate) fn among_hosts(nodes: u16, test: impl FnOnce(&Hosts) + Send + 'static) {
    let hosts = match Hosts::new(nodes) {
        Ok(hosts) => hosts,
        Err(why) => return println!("SKIPPED: no network namespaces: {why}"),
    };
    let allowed = error_events::allowed();
    let run = move || {
        error_events::allow(&allowed);
        hosts.enter();
        test(&hosts);
    };
    let name = thread::current().name().unwrap_or_default().to_owned();
    if let Err(panic) = thread::Builder::new().name(name).spawn(run).unwrap().join() {
        std::panic::resume_unwind(panic);
    }
}

impl Hosts {
    fn new(nodes: u16) -> Result<Self, String> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        if !crate::programs::installed("ip") {
            return Err("they need iproute2".to_owned());
        }
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("quorate-{}-{number}", std::process::id());
        OwnedHosts::create(prefix, nodes.into()).map(Self)
    }

    /// Name of a node's namespace; behind the last node, the clients'.
    pub(crate) fn host(&self, node: u16) -> String {
        self.0.name(node.into())
    }

    /// The member list, as `quorate init` reads it.
    pub(crate) fn members(&self) -> String {
        self.0.members()
    }

    /// Moves this thread to where the clients are; what it starts is there too.
    fn enter(&self) {
        move_to(&File::open(format!("/run/netns/{}", self.0.name(self.clients()))).unwrap());
    }

    /// What `from` sends to `to` gets lost.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.0.cut(from, to).unwrap();
    }

    /// As [`among_hosts`], on this thread, which comes back when what is returned is dropped.
    pub(crate) fn visit(nodes: u16) -> Result<Visit, String> {
        let home = File::open("/proc/thread-self/ns/net").map_err(|error| error.to_string())?;
        let hosts = Self::new(nodes)?;
        hosts.enter();
        Ok(Visit { hosts, home })
    }

    /// `ip link set` of the bridge's port to a host.
    pub(crate) fn set_link(&self, node: u16, how: &[&str]) {
        ip(&[&["-n", &self.0.bridge(), "link", "set", &format!("port{node}")], how].concat())
            .unwrap();
    }

    /// Sets the MTU at both ends of a host's link.
    pub(crate) fn set_mtu(&self, node: u16, mtu: u32) {
        let mtu = ["mtu", &mtu.to_string()];
        self.set_link(node, &mtu);
        ip(&[
            &["-n", &self.0.name(node.into()), "link", "set", "eth0", "gso_max_segs", "1"],
            &mtu[..],
        ]
        .concat())
        .unwrap();
    }

    /// Nothing gets from one side to the other, nor back.
    pub(crate) fn part(&self, one: &[usize], other: &[usize]) {
        for &a in one {
            for &b in other {
                self.cut(a, b);
                self.cut(b, a);
            }
        }
    }

    /// Where the clients are, among those between whom ways are cut.
    pub(crate) fn clients(&self) -> usize {
        self.0.client()
    }

    /// All ways are open again.
    pub(crate) fn heal(&self) {
        self.0.heal().unwrap();
    }
}

/// A thread that lives where the clients do, for a while.
pub(crate) struct Visit {
    pub(crate) hosts: Hosts,
    home: File,
}

impl Drop for Visit {
    fn drop(&mut self) {
        move_to(&self.home);
    }
}

fn move_to(network: &File) {
    // SAFETY: takes a live descriptor and a flag; moves this thread only.
    assert_eq!(unsafe { libc::setns(network.as_raw_fd(), libc::CLONE_NEWNET) }, 0);
}

pub(crate) fn address(node: u16) -> String {
    namespaces::address(node.into())
}
