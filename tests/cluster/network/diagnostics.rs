//! Nodes and clients name the cause of a network problem.
#![allow(unsafe_code)]

use std::net::UdpSocket;
use std::os::unix::process::CommandExt;

use quorate::client::Obstacle;
use quorate::runtime::{ConnectOptions, UdpClient, draw_key, write_keys};
use quorate::stream::auth::keys::{KeyKind, Keyring};

use crate::group::{Group, err, out, quorate_on};
use crate::network::lab::{commit, in_lab};
use crate::programs::installed;

/// Checks that `quorate send` fails with `cause`. The timeout grows until a busy node has answered.
fn assert_send_names(group: &Group, args: &[&str], cause: &str) {
    let mut message = String::new();
    for timeout in ["1", "4", "16"] {
        let sent = group.run(0, "send", &[&["--timeout", timeout], args].concat());
        assert_eq!(sent.status.code(), Some(3));
        message = err(&sent);
        if !message.contains("no leader answered") {
            break;
        }
    }
    assert!(message.contains(cause), "{message}");
}

#[test]
fn a_client_with_another_key_or_none_is_told_so() {
    let group = Group::start(1, "echo", &[]);
    let (mut keys, path) = (Keyring::default(), group.path().join("other.key"));
    keys.add(draw_key(KeyKind::Client, 1).unwrap()).unwrap();
    write_keys(&path, &keys).unwrap();
    let other = format!("keys.file={}", path.display());
    assert_send_names(&group, &["--set", &other], "do not accept this client's key");

    let options = ConnectOptions::of(&group.nodes[0].settings, "keyless");
    let mut keyless = UdpClient::new(ConnectOptions { keys: None, ..options }).unwrap();
    let found = (0..400).find_map(|_| keyless.connect(100_000_000).err().and(keyless.diagnosis()));
    assert_eq!(found, Some(Obstacle::WrongKey.to_string()));
}

#[test]
fn a_client_is_told_that_the_session_table_is_full() {
    let set = ["group.sessions_max=1", "timing.session_timeout_min_ms=60000"];
    let group = Group::start(1, "echo", &set);
    let _first = group.client("first");
    assert_send_names(&group, &[], "the session table is full");
}

#[test]
fn a_client_is_told_which_node_a_new_group_is_waiting_for() {
    let mut group = Group::found(3, "echo", &[]);
    group.start_node(0);
    group.start_node(1);
    group.wait_until("they have met", |all| {
        all.iter().all(|status| status["words"]["absent_voters"] == (1 << 16 | 1 << 2))
    });
    assert_send_names(&group, &[], "is waiting for node 2\n");
}

#[test]
fn the_leader_reports_a_member_whose_data_port_is_blocked() {
    if !installed("nft") {
        return;
    }
    in_lab(3, |lab| {
        lab.on(2, "nft 'table ip f { chain in { type filter hook input priority 0; udp dport { 9000, 9002 } drop; }; }'");
        let priorities = ["members.1.priority=0", "members.2.priority=0"];
        let group = lab.init(&lab.hosts.members(), "echo", &priorities).start_all();
        group.wait_for_text(0, "Q-1204 node 2 answers control messages but does not acknowledge");
        assert!(!group.told(0).contains("Q-1204 node 1"));
    });
}

#[test]
fn a_failed_send_is_reported_with_its_error() {
    in_lab(2, |lab| {
        let mut group = lab.init("10.77.0.1,9000\n10.99.0.1,9000,observer", "echo", &[]);
        group.start_node(0);
        group.wait_for_text(0, "Q-1205 cannot send on the data socket: Network is unreachable");
        assert!(out(&group.run(0, "status", &[])).contains("send_error   Network is unreachable"));
    });
}

#[test]
fn datagrams_that_the_kernel_drops_are_counted() {
    let mut group = Group::start(1, "echo", &["transport.socket_buffer_bytes=4096"]);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    group.signal(0, "STOP");
    for _ in 0..100 {
        socket.send_to(&[0; 1000], group.nodes[0].settings.own().data).unwrap();
    }
    group.signal(0, "CONT");
    group.wait_until("it counts them", |all| all[0]["words"]["dropped_kernel"].as_u64() > Some(80));
    assert!(out(&group.run(0, "status", &[])).contains("kernel "));
}

/// Makes `setsockopt(IPV6_MULTICAST_ALL)` fail in the child, as it does on Linux before 4.20.
fn without_ipv6_multicast_all(command: &mut std::process::Command) {
    let step = |code: u32, jf, k: u32| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let load = |offset| step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, offset);
    let skip_unless =
        |value: i32, steps| step(libc::BPF_JMP | libc::BPF_JEQ, steps, value.cast_unsigned());
    let mut filter = [
        load(0),
        skip_unless(libc::SYS_setsockopt as i32, 5),
        load(24),
        skip_unless(libc::IPPROTO_IPV6, 3),
        load(32),
        skip_unless(libc::IPV6_MULTICAST_ALL, 1),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::ENOPROTOOPT.cast_unsigned()),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let install = move || {
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        // SAFETY: the program and its steps outlive the call, which copies them.
        let failed =
            unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) };
        if failed == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
    };
    // SAFETY: the closure makes one system call and allocates nothing.
    unsafe { command.pre_exec(install) };
}

#[test]
fn ipv6_works_on_a_kernel_without_ipv6_multicast_all() {
    in_lab(2, |lab| {
        for n in 0..=2 {
            lab.on(n, &format!("ip addr add fd77::{}/64 dev eth0 nodad", n + 1));
        }
        let mut group = lab.init("fd77::1,9000\nfd77::2,9000", "echo", &[]);
        for node in 0..2 {
            let mut command = quorate_on(&lab.hosts.host(node));
            without_ipv6_multicast_all(&mut command);
            group.start_node_as(node.into(), command, &[]);
        }
        commit(&mut group, 10, 2000);
        group.wait_until("multicast works", |all| all[0]["transport"] == "multicast");
    });
}
