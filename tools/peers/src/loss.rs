//! A network namespace whose loopback loses UDP datagrams. The machine's own network is never changed.

use serde_json::Value;

use crate::bench::last_line;
use crate::cluster::{command_in, unique_name};
use crate::hosts::{OwnedHosts, ip};

/// One host, on which both systems and their clients run. It is deleted on drop.
pub(crate) struct LossyHost(OwnedHosts);

impl LossyHost {
    /// Drops datagrams at random as they arrive, so that a sender gets no error.
    pub(crate) fn create(per_million: u64) -> Result<Self, String> {
        let needs = |why| format!("--loss needs root and nftables: {why}");
        let host = Self(OwnedHosts::create(unique_name(), 0).map_err(needs)?);
        let rules = format!(
            "table ip loss {{ counter arrived {{ }}; counter lost {{ }}; chain datagrams {{ \
             type filter hook input priority 0; ip protocol udp counter name arrived \
             numgen random mod 1000000 < {per_million} counter name lost drop; }}; }}"
        );
        ip(&["netns", "exec", &host.name(), "nft", &rules]).map_err(needs)?;
        Ok(host)
    }

    pub(crate) fn name(&self) -> String {
        self.0.name(0)
    }

    /// The share of the datagrams that the kernel has dropped so far.
    pub(crate) fn lost_percent(&self) -> Result<f64, String> {
        Ok(100.0 * self.counter("lost")? / self.counter("arrived")?)
    }

    fn counter(&self, name: &str) -> Result<f64, String> {
        let mut command = command_in(Some(self.name()), "nft");
        command.args(["--json", "list", "counter", "ip", "loss", name]);
        let listed = last_line(&mut command)?;
        let packets = listed.pointer("/nftables/1/counter/packets").and_then(Value::as_f64);
        packets.ok_or_else(|| format!("nft does not list the counter {name}: {listed}"))
    }
}
