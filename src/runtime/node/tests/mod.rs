//! Tests that each setting reaches the component that it configures. Settings that need a whole
//! node are tested in `tests/cluster/processes/settings.rs`.

mod cores;
mod network;

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::net::SocketAddr;
use std::path::Path;

use super::start::settings::node_settings;
use super::threads::group_delay;
use quorate_base::link::{CoreRole, SharedWords};
use quorate_base::types::{Nanos, NodeId, Position};
use quorate_control::admission::Constant;
use quorate_control::election::rig;
use quorate_journal::rig::Rig;
use quorate_journal::state::node_state::NodeState;
use quorate_replica::rig::{GROUP, leadership};
use quorate_sdk::config::{ConfigBuilder, KEYS, Settings};

/// A key and its value as text.
type Pair<'a> = (&'a str, &'a str);

/// A small configuration for one node of a cluster with these data addresses, with `set` applied.
fn layers(node: usize, members: &[SocketAddr], set: &[Pair<'_>]) -> ConfigBuilder {
    let member = |(place, data): (usize, &SocketAddr)| {
        // Below the ports of the data addresses.
        let control = 5001 + place;
        format!("[[members]]\ndata = \"{data}\"\ncontrol = \"127.0.0.1:{control}\"\n")
    };
    let group = format!("[group]\nid = \"{:016x}\"\n", GROUP.0);
    let members: Vec<_> = members.iter().enumerate().map(member).collect();
    let own = format!("[node]\nid = {node}\ndata_dir = \"data\"\n");
    let text = group + &members.concat() + &own;
    let small = [
        ("group.command_bytes_max", "1024"),
        ("group.window_bytes", "8192"),
        ("group.segment_bytes", "65536"),
        ("group.sessions_max", "16"),
        ("group.session_reply_bytes", "1 MiB"),
        ("group.reply_bytes_total", "1 MiB"),
        ("transport.client_pool_bytes", "4 MiB"),
    ];
    let layers = ConfigBuilder::new().text(Path::new("/node.toml"), &text);
    small.iter().chain(set).fold(layers, |layers, (key, value)| layers.set(key, value))
}

fn settings(node: usize, members: &[SocketAddr], set: &[Pair<'_>]) -> Settings {
    let settings = layers(node, members, set).check();
    settings.unwrap_or_else(|errors| panic!("{set:?}: {errors}"))
}

/// Settings of the first of three nodes.
fn of_three(set: &[Pair<'_>]) -> Settings {
    settings(0, &addresses(3), set)
}

/// A UDP port below the ephemeral ones that no other test has. Binding it to find that out would not do: while
/// another test starts a program, the child holds a copy of every socket.
fn free_port() -> u16 {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let taken = std::fs::read_to_string("/proc/net/udp").expect("Linux lists its sockets");
    // The tests of another checkout begin elsewhere.
    let start = std::process::id() % 2000 * 613;
    let mut ports = (0..2000).map(|_| 8000 + ((start + GIVEN.fetch_add(1, Relaxed)) % 2000) as u16);
    ports.find(|port| !taken.contains(&format!(":{port:04X} "))).expect("some port is free")
}

fn addresses(nodes: usize) -> Vec<SocketAddr> {
    (0..nodes).map(|_| ([127, 0, 0, 1], free_port()).into()).collect()
}

/// The leader that three nodes with equal logs elect.
fn leader(set: &[Pair<'_>]) -> NodeId {
    let members = addresses(3);
    let configured = |node: usize| {
        let settings = settings(node, &members, set);
        let mut state = NodeState::blank(settings.group.id, settings.node.id);
        state.found(leadership(1)).expect("it is new");
        node_settings(&settings).election(&state, false)
    };
    let mut rig = rig::Rig::new((0..3).map(configured));
    NodeId(rig.settle() as u16)
}

#[test]
fn setting_members_priority() {
    assert_eq!(leader(&[]), NodeId(0), "of equals the first");
    assert_eq!(leader(&[("members.0.priority", "0")]), NodeId(1), "0 never leads");
    assert_eq!(leader(&[("members.2.priority", "3"), ("members.1.priority", "2")]), NodeId(2));
    let nobody =
        ["members.0.priority", "members.1.priority", "members.2.priority"].map(|key| (key, "0"));
    let error = layers(0, &addresses(3), &nobody).check().unwrap_err().to_string();
    assert!(error.contains("no member can become leader"), "{error}");
}

#[test]
fn setting_members_observer() {
    assert_eq!(leader(&[("members.0.observer", "true")]), NodeId(1), "an observer never leads");
    let most = [("members.2.observer", "true"), ("members.2.priority", "9")];
    assert_eq!(leader(&most), NodeId(0), "whatever its priority");
    // An observer counts towards no quorum, in the election or in the core.
    let configured = of_three(&most);
    let election = node_settings(&configured).election(&NodeState::blank(GROUP, NodeId(0)), true);
    assert_eq!((election.voters(), election.quorum()), (2, 2));
    let core = node_settings(&configured).core(cores::identity());
    assert_eq!(core.peers.iter().map(|peer| peer.voter).collect::<Vec<_>>(), [true, true, false]);
    let refused = |set: &[Pair<'_>]| layers(0, &addresses(3), set).check().unwrap_err().to_string();
    let all = ["members.0.observer", "members.1.observer", "members.2.observer"];
    let error = refused(&all.map(|key| (key, "true")));
    assert!(error.contains("at least one must vote"), "{error}");
    let error =
        refused(&[(all[0], "true"), ("members.1.priority", "0"), ("members.2.priority", "0")]);
    assert!(error.contains("no member can become leader"), "{error}");
}

#[test]
fn setting_members_id() {
    let members = addresses(3);
    let of =
        |set: &[Pair<'_>]| layers(0, &members, set).check().map_err(|errors| errors.to_string());
    assert_eq!(of(&[("members.1.id", "1")]).map(|settings| settings.members[1].id), Ok(NodeId(1)));
    let gap = [("members.2.id", "7"), ("node.id", "7")];
    assert_eq!(of(&gap).map(|settings| settings.own().name.clone()), Ok("node-7".to_owned()));
    let error = of(&[("members.1.id", "2")]).unwrap_err();
    assert!(error.contains("members.2.id") && error.contains("must be greater than"), "{error}");
}

/// Lengths of the batches in which a log of 20,000 bytes becomes durable.
fn batches(set: &[Pair<'_>]) -> Vec<u64> {
    let mut rig = Rig::new();
    let configured = node_settings(&of_three(set)).syncer();
    rig.syncer.batch_bytes_max = configured.batch_bytes_max;
    rig.start().expect("an empty log starts");
    rig.append_term_start(1);
    rig.fill_to(20_000);
    let (mut batches, mut last) = (Vec::new(), Position(0));
    while rig.step_sync() > 0 && rig.reported > last {
        batches.push(rig.reported.since(last));
        last = rig.reported;
    }
    batches
}

#[test]
fn setting_sync_batch_bytes_max() {
    let whole = batches(&[]);
    assert_eq!(whole.len(), 1);
    let parts = batches(&[("sync.batch_bytes_max", "4096")]);
    assert!(parts.len() >= 4 && parts.iter().all(|part| *part < 4096 + 1100), "{parts:?}");
}

/// The sync thread's batching delay on a leader and on a follower.
fn delays(level: &str, delay_us: &str) -> [u64; 2] {
    let set = [
        ("group.durability.leader", level),
        ("group.durability.follower", level),
        ("sync.group_delay_us", delay_us),
    ];
    let settings = settings(0, &addresses(3), &set);
    let words = SharedWords::default();
    words.durability.store(settings.group.durability.value(), Relaxed);
    [CoreRole::Leader, CoreRole::Follower].map(|role| {
        words.set_role(role, None);
        group_delay(&words, settings.sync.group_delay_ns)
    })
}

#[test]
fn setting_sync_group_delay_us() {
    assert_eq!(delays("disk", "0"), [0, 0], "who waits for the disk is not kept waiting");
    for delay in [0, 3000, 20_000] {
        // The sync thread writes nothing until the first byte has waited for the delay.
        let text = delay.to_string();
        for gathered_ns in delays("disk", &text) {
            assert_eq!(gathered_ns, delay * Nanos::MICROSECOND);
            let mut rig = Rig::started();
            rig.sync_all();
            rig.node().syncer.set_group_delay_ns(gathered_ns);
            rig.append(b"one");
            let start = rig.now;
            while rig.step_sync() == 0 {
                assert!(rig.now.since(start) <= gathered_ns + 2 * Nanos::MILLISECOND);
            }
            assert!(rig.now.since(start) >= gathered_ns);
        }
    }
    assert_eq!(delays("memory", "20000")[1], 20 * Nanos::MILLISECOND);
}

/// The keys of `group` and `members` that the nodes do not compare: names, addresses that may
/// differ, and IDs that every datagram carries anyway.
const NOT_COMPARED: &[&str] = &[
    "group.id",
    "group.name",
    "group.drill",
    "members.*.id",
    "members.*.name",
    "members.*.site",
    "members.*.catch_up",
    "members.*.output",
];

#[test]
fn what_must_be_the_same_on_all_nodes_is_compared() {
    for key in KEYS.iter().filter(|key| ["group", "members"].contains(&key.section())) {
        let compared = Constant::ALL.iter().any(|constant| constant.key() == key.name);
        assert_ne!(compared, NOT_COMPARED.contains(&key.name), "{}", key.name);
    }
    let members = addresses(3);
    let constants = |set: &[Pair<'_>]| node_settings(&settings(0, &members, set)).constants("echo");
    // The default level of the followers is compared once the log's feature level is known.
    let own = constants(&[("group.durability.follower", "disk")]);
    let others = [
        ("group.book.orders_max", "7"),
        ("group.book.levels_max", "7"),
        ("group.book.changes_max", "7"),
        ("group.segment_bytes", "131072"),
        ("group.window_bytes", "9000"),
        ("group.command_bytes_max", "1025"),
        ("group.durability.leader", "memory"),
        ("group.durability.follower", "memory"),
        ("group.state_hash_interval", "7"),
        ("group.sessions_max", "7"),
        ("group.session_in_flight_max", "7"),
        ("group.reply_bytes_total", "2 MiB"),
        ("members.1.data", "127.0.0.1:7"),
        ("members.1.control", "127.0.0.1:7"),
        ("members.2.priority", "7"),
        ("members.2.observer", "true"),
    ];
    for pair in others {
        let found = own.difference(&constants(&[pair])).expect(pair.0).constant.key();
        assert_eq!(found, pair.0.replace(".1.", ".*.").replace(".2.", ".*."));
    }
    // The limit for one session cannot exceed the total, so raise the total too.
    let roomy = constants(&[("group.reply_bytes_total", "2 MiB")]);
    let both = [("group.reply_bytes_total", "2 MiB"), ("group.session_reply_bytes", "2 MiB")];
    let found = roomy.difference(&constants(&both)).expect("they differ");
    assert_eq!(found.constant, Constant::SessionReplyBytes);
    // The running service is compared, not the one that the file names.
    let service =
        node_settings(&settings(0, &members, &[("group.service", "book")])).constants("echo");
    assert_eq!(own.difference(&service), None);
    let service = node_settings(&settings(0, &members, &[])).constants("book");
    assert_eq!(own.difference(&service).map(|found| found.constant), Some(Constant::Service));
    assert_eq!(others.len() + 2, Constant::ALL.len(), "each has been tried");
    let named = constants(&[("group.name", "other"), ("members.1.name", "other")]);
    assert_eq!(own.difference(&named), None);
}
