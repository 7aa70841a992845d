//! Datagrams for hosts that answer no ARP must not fill the buffers that live hosts need.

use std::time::{Duration, Instant};

use quorate::runtime::{ConnectOptions, UdpClient};

use crate::group::{Caller, Group, SMALL};
use crate::network::lab::{Lab, in_lab, term};

/// What an unprivileged process gets with the kernel's default limit.
const SMALL_BUFFER: &str = "transport.socket_buffer_bytes=212992";

/// Keeps the group busy for longer than the kernel retries ARP.
fn load(group: &Group, caller: &mut Caller) {
    let (before, until) = (term(group), Instant::now() + Duration::from_secs(4));
    while Instant::now() < until {
        caller.load(10, 1000);
    }
    caller.assert_all_applied();
    assert_eq!(term(group), before);
}

fn power_off(lab: &Lab<'_>, host: u16) {
    lab.on(host, "ip addr flush dev eth0");
    lab.on(0, "ip neigh flush dev eth0");
}

#[test]
fn three_dead_members_of_seven_cause_no_failed_send() {
    in_lab(7, |lab| {
        let set = [SMALL, &[SMALL_BUFFER, "transport.kind=unicast", "threads.idle=park"]].concat();
        let mut group = lab.start(&set);
        let mut caller = group.client("load");
        for dead in 4..7 {
            group.kill(dead.into());
            power_off(lab, dead);
        }
        load(&group, &mut caller);
        assert_eq!(lab.udp_counter(0, "SndbufErrors"), 0);
    });
}

#[test]
fn replies_to_dead_clients_cause_no_failed_send() {
    in_lab(7, |lab| {
        let members = lab.hosts.members();
        let mut group =
            lab.init(members.lines().next().unwrap(), "echo", &[SMALL_BUFFER]).start_all();
        let mut caller = group.client("load");
        for host in 1..7 {
            let mut client = client_on(lab, host, &group);
            let now = client.now();
            // The host can still send, but answers no ARP, so its replies wait in the leader's kernel.
            let mac = lab.on(0, "cat /sys/class/net/eth0/address");
            lab.on(host, "ip link set eth0 arp off");
            lab.on(host, &format!("ip neigh replace 10.77.0.1 lladdr {} dev eth0", mac.trim()));
            lab.on(0, "ip neigh flush dev eth0");
            // The clock stands still for the client, so that it does not give up on the leader.
            let applied = group.word(0, "commands_applied") + 2;
            for _ in 0..2 {
                client.client.send(&vec![7; 30_000]).unwrap();
            }
            client.client.flush(now);
            group.wait_until("they are applied", |all| {
                all[0]["words"]["commands_applied"] == applied
            });
        }
        load(&group, &mut caller);
        assert_eq!(lab.udp_counter(0, "SndbufErrors"), 0);
    });
}

/// A connected client whose socket is on `host`.
#[allow(unsafe_code)]
fn client_on(lab: &Lab<'_>, host: u16, group: &Group) -> UdpClient {
    use std::os::fd::AsRawFd;
    let namespace = std::fs::File::open(format!("/run/netns/{}", lab.hosts.host(host))).unwrap();
    let options = ConnectOptions::of(&group.nodes[0].settings, "doomed");
    let connect = move || {
        // SAFETY: takes a live descriptor and a flag; moves this thread only.
        assert_eq!(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) }, 0);
        Caller::with(options).host
    };
    std::thread::spawn(connect).join().unwrap()
}
