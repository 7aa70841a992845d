//! The configurations of Aeron that are tried. Properties that start with `peer.` are read by our Java classes.

/// One way to configure Aeron.
pub(crate) struct Tuning {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    /// Each member merges its agents onto one thread, and is pinned like a Quorate node.
    pub(crate) merges: bool,
    /// System properties. A later value replaces an earlier one.
    pub(crate) properties: &'static [&'static [&'static str]],
}

/// The configuration whose datagrams fit an Ethernet packet.
pub(crate) const UNFRAGMENTED: &str = "unfragmented";

const INVOKER: &[&str] = &["aeron.threading.mode=INVOKER"];
const BATCHING: &[&str] = &[
    "aeron.mtu.length=8k",
    "aeron.socket.so_rcvbuf=2m",
    "aeron.socket.so_sndbuf=2m",
    "aeron.rcv.initial.window.length=1m",
    "aeron.cluster.ingress.fragment.limit=1024",
    "aeron.cluster.log.fragment.limit=1024",
];
/// The size of Quorate's offloaded sends. On a smaller link, IP fragments these datagrams.
const JUMBO: &[&str] = &["peer.mtu=63k"];
/// The Java driver moves only one datagram per channel in a duty cycle. Draining it lets one sync cover many.
const DRAINING: &[&str] = &[
    "peer.cycles=32",
    "peer.driver.agent=true",
    "aeron.socket.so_rcvbuf=4m",
    "aeron.rcv.initial.window.length=2m",
    "aeron.cluster.log.fragment.limit=16384",
    "aeron.archive.file.io.max.length=2m",
];
/// Shortens the waits of a repair. A unicast NAK and a retransmission have no delay to remove, and the driver's heartbeat,
/// which reveals the loss of a stream's last datagram, is fixed at 100 ms.
const REPAIR: &[&str] = &[
    // The log has several destinations, so its receivers may delay their NAKs as for multicast.
    "aeron.nak.multicast.max.backoff=100us",
    "aeron.nak.multicast.group.size=2",
    "aeron.retransmit.unicast.linger=200us",
    "aeron.send.to.status.poll.ratio=1",
    "peer.keep.alive.us=1000",
];
/// These repeat lost positions sooner, but cost CPU time.
const HEARTBEATS: &[&str] =
    &["aeron.cluster.leader.heartbeat.interval=1ms", "aeron.rcv.status.message.timeout=10ms"];

/// The configuration for failover, which merged members cannot do.
pub(crate) const FAILOVER: Tuning = Tuning {
    name: "invoker",
    description: "the archive's thread also runs the driver",
    merges: false,
    properties: &[INVOKER],
};

/// The candidates. Aeron's default of seven busy threads per member needs many more cores.
pub(crate) static TUNINGS: [Tuning; 10] = [
    Tuning {
        name: "shared",
        description: "one thread each for driver, archive, consensus module and service",
        merges: false,
        properties: &[&["aeron.threading.mode=SHARED"]],
    },
    FAILOVER,
    Tuning {
        name: "batching",
        description: "as invoker, with 8 KiB datagrams, a 1 MiB window, 1,024 fragments per poll",
        merges: false,
        properties: &[INVOKER, BATCHING],
    },
    Tuning {
        name: "one-thread",
        description: "as batching, with one pinned thread per member and 63 KiB datagrams",
        merges: true,
        properties: &[INVOKER, BATCHING, JUMBO],
    },
    Tuning {
        name: "small-terms",
        description: "as one-thread, with 1 MiB term buffers, which stay in the CPU's cache",
        merges: true,
        properties: &[
            INVOKER,
            BATCHING,
            JUMBO,
            &["aeron.term.buffer.length=1m", "peer.log.term=1m"],
        ],
    },
    Tuning {
        name: "draining",
        description: "as one-thread, with a 2 MiB window; each agent runs until it is idle",
        merges: true,
        properties: &[INVOKER, BATCHING, JUMBO, DRAINING],
    },
    Tuning {
        name: "archive-thread",
        description: "as draining, with a second thread that writes and syncs the archive",
        merges: true,
        properties: &[INVOKER, BATCHING, JUMBO, DRAINING, &["peer.archive.thread=true"]],
    },
    Tuning {
        name: UNFRAGMENTED,
        description: "as draining, with datagrams that fit a 1,500-byte link",
        merges: true,
        properties: &[INVOKER, BATCHING, DRAINING, &["peer.mtu=1472"]],
    },
    Tuning {
        name: "repair",
        description: "as draining, with short NAK timers, and keep-alives from a waiting client",
        merges: true,
        properties: &[INVOKER, BATCHING, JUMBO, DRAINING, REPAIR],
    },
    Tuning {
        name: "heartbeats",
        description: "as repair, with a heartbeat from the leader every millisecond",
        merges: true,
        properties: &[INVOKER, BATCHING, JUMBO, DRAINING, REPAIR, HEARTBEATS],
    },
];
