//! What a load costs the nodes and the clients: CPU time and datagrams.

use std::fs;

use quorate::runtime::ask_value;
use quorate::runtime::config::Settings;

/// The costs of one measurement.
pub(crate) struct Costs {
    pub(crate) leader: Option<Spent>,
    pub(crate) follower: Option<Spent>,
    /// Sent and received by all clients.
    pub(crate) client_datagrams: u64,
}

/// A node's cumulative CPU time and datagrams sent.
#[derive(Clone, Copy)]
pub(crate) struct Spent {
    pub(crate) leads: bool,
    /// CPU time of the core thread, including kernel time and idle polling; `None` if unavailable.
    pub(crate) core_ns: Option<u64>,
    pub(crate) datagrams: u64,
}

impl Spent {
    pub(crate) fn read(node: &Settings) -> Option<Self> {
        let status = ask_value(&node.node.admin_socket, "status").ok()?;
        let mut threads = fs::read_dir(format!("/proc/{}/task", status["process"])).ok()?.flatten();
        let core_ns = threads.find_map(|thread| {
            let read = |name| fs::read_to_string(thread.path().join(name)).ok();
            read("comm").filter(|name| name.trim() == "quorate-core")?;
            read("schedstat")?.split(' ').next()?.parse().ok()
        });
        let datagrams = status["words"]["datagrams_sent"].as_u64()?;
        Some(Self { leads: status["role"] == "leader", core_ns, datagrams })
    }

    /// The difference from `before`; `None` if the node's role has changed.
    pub(crate) fn since(self, before: Self) -> Option<Self> {
        let core_ns =
            self.core_ns.zip(before.core_ns).and_then(|(now, then)| now.checked_sub(then));
        let datagrams = self.datagrams.checked_sub(before.datagrams)?;
        (self.leads == before.leads).then_some(Self { core_ns, datagrams, ..self })
    }
}

/// The CPU frequency from `/proc/cpuinfo`. Virtual machines rarely expose cycle counters.
pub(crate) fn gigahertz() -> Option<f64> {
    let all = fs::read_to_string("/proc/cpuinfo").ok()?;
    let (_, megahertz) = all.lines().find(|line| line.starts_with("cpu MHz"))?.split_once(':')?;
    Some(megahertz.trim().parse::<f64>().ok()? / 1e3)
}
