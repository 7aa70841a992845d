//! What a load costs the nodes and the clients: CPU time, datagrams and writes to the disk.

use std::fs;
use std::path::Path;

use quorate::runtime::ask_value;
use serde::{Deserialize, Serialize};

/// The costs of one measurement.
pub(crate) struct Costs {
    pub(crate) leader: Option<Spent>,
    pub(crate) follower: Option<Spent>,
    /// Sent and received by all clients.
    pub(crate) client_datagrams: u64,
}

/// A node's cumulative CPU time, datagrams sent and bytes written.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Spent {
    pub(crate) leads: bool,
    /// CPU time of the core thread, including kernel time and idle polling; `None` if unavailable.
    pub(crate) core_ns: Option<u64>,
    /// The frequency of its host's CPUs.
    pub(crate) gigahertz: Option<f64>,
    pub(crate) datagrams: u64,
    /// Bytes that the process has written to block devices, as the kernel counts them; `None` if unavailable.
    written_bytes: Option<u64>,
    /// Bytes of log that it has synced.
    log_bytes: u64,
    /// Bytes of log that retention has deleted.
    pub(crate) deleted_bytes: u64,
}

impl Spent {
    pub(crate) fn read(admin_socket: &Path) -> Option<Self> {
        let status = ask_value(admin_socket, "status").ok()?;
        let mut threads = fs::read_dir(format!("/proc/{}/task", status["process"])).ok()?.flatten();
        let core_ns = threads.find_map(|thread| {
            let read = |name| fs::read_to_string(thread.path().join(name)).ok();
            read("comm").filter(|name| name.trim() == "quorate-core")?;
            read("schedstat")?.split(' ').next()?.parse().ok()
        });
        let datagrams = status["words"]["datagrams_sent"].as_u64()?;
        let log_bytes = status["words"]["synced_bytes"].as_u64()?;
        let io = fs::read_to_string(format!("/proc/{}/io", status["process"])).unwrap_or_default();
        let written_bytes =
            io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
        Some(Self {
            leads: status["role"] == "leader",
            gigahertz: gigahertz(),
            core_ns,
            datagrams,
            written_bytes,
            log_bytes,
            deleted_bytes: status["retention"]["first"].as_u64().unwrap_or(0),
        })
    }

    /// The difference from `before`; `None` if the node's role has changed.
    pub(crate) fn since(self, before: Self) -> Option<Self> {
        let growth = |now: Option<u64>, then: Option<u64>| now?.checked_sub(then?);
        let core_ns = growth(self.core_ns, before.core_ns);
        let written_bytes = growth(self.written_bytes, before.written_bytes);
        let log_bytes = self.log_bytes.checked_sub(before.log_bytes)?;
        let datagrams = self.datagrams.checked_sub(before.datagrams)?;
        (self.leads == before.leads).then_some(Self {
            core_ns,
            datagrams,
            written_bytes,
            log_bytes,
            deleted_bytes: self.deleted_bytes.saturating_sub(before.deleted_bytes),
            ..self
        })
    }

    /// The bytes written for each byte of log. `None` if nothing went to a block device, as on tmpfs.
    pub(crate) fn write_ratio(self) -> Option<f64> {
        let written_bytes = self.written_bytes.filter(|&bytes| bytes > 0)?;
        (self.log_bytes > 0).then(|| written_bytes as f64 / self.log_bytes as f64)
    }
}

/// The CPU frequency from `/proc/cpuinfo`. Virtual machines rarely expose cycle counters.
fn gigahertz() -> Option<f64> {
    let all = fs::read_to_string("/proc/cpuinfo").ok()?;
    let (_, megahertz) = all.lines().find(|line| line.starts_with("cpu MHz"))?.split_once(':')?;
    Some(megahertz.trim().parse::<f64>().ok()? / 1e3)
}
