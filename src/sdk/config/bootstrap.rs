//! Generates the configuration files of a new group, and of a node that joins a running group.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use serde_json::Value;

use super::enums::TransportKind;
use super::error::ConfigErrors;
use super::inherit::{Sibling, current_members, data_addresses};
use super::layers::ConfigBuilder;
use super::settings::Settings;
use super::show::chosen_toml;
use quorate_base::types::{GroupId, NodeId};

/// The description of a new group, from which each node's configuration is derived.
#[derive(Clone, PartialEq, Debug)]
pub struct Bootstrap {
    /// The group id: random, and not 0.
    pub group: GroupId,
    /// The value of `transport.kind`.
    pub transport: TransportKind,
    /// The port of the multicast address; unused with unicast.
    pub multicast_port: u16,
    /// The nodes, preferred leader first. A node's id is its index.
    pub members: Vec<BootstrapMember>,
    /// Further keys and values for every node, as for `--set`.
    pub settings: Vec<(String, String)>,
}

/// The file name of a node's certificate: `node-<id>.pem`.
#[must_use]
pub fn certificate_name(node: NodeId) -> String {
    format!("node-{node}.pem")
}

/// The addresses of one node of a new group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BootstrapMember {
    /// The UDP address for replication and clients.
    pub data: SocketAddr,
    /// The address for control messages (UDP) and catch-up (TCP).
    pub control: SocketAddr,
}

impl Bootstrap {
    /// The file name of a node's configuration: `node-<id>.toml`.
    #[must_use]
    pub fn file_name(node: usize) -> String {
        format!("node-{node}.toml")
    }

    /// The multicast address, in 239.255.0.0/16 or `ff15::/16`. It is derived from the group id, so
    /// that two groups on one network rarely share it.
    #[must_use]
    pub fn multicast(&self) -> SocketAddr {
        let [.., a, b] = self.group.0.to_be_bytes();
        let ip: IpAddr = match self.members.first().map(|member| member.data) {
            Some(SocketAddr::V6(_)) => {
                [0xff15, 0, 0, 0, 0, 0, 0, u16::from_be_bytes([a, b])].into()
            }
            _ => Ipv4Addr::new(239, 255, a, b).into(),
        };
        SocketAddr::new(ip, self.multicast_port)
    }

    /// The settings of one node. Its data directory is `node-<id>` in `folder`, an absolute path.
    ///
    /// # Errors
    /// An address or an entry of `settings` is invalid.
    pub fn settings(&self, folder: &Path, node: usize) -> Result<Settings, ConfigErrors> {
        let data_dir = folder.join(format!("node-{node}"));
        let mut layers = ConfigBuilder::new()
            .set("group.id", &format!("{:016x}", self.group.0))
            .set("node.id", &node.to_string())
            .set("node.data_dir", &data_dir.to_string_lossy())
            .set("transport.kind", self.transport.name());
        if self.transport != TransportKind::Unicast {
            layers = layers.set("transport.group", &self.multicast().to_string());
        }
        for (place, member) in self.members.iter().enumerate() {
            layers = layers
                .set(&format!("members.{place}.id"), &place.to_string())
                .set(&format!("members.{place}.data"), &member.data.to_string())
                .set(&format!("members.{place}.control"), &member.control.to_string())
                .set(&format!("members.{place}.catch_up"), &member.control.to_string());
        }
        for (key, text) in &self.settings {
            layers = layers.flag(&format!("--set {key}"), key, text);
        }
        layers.check()
    }

    /// The text of one node's configuration file, to be stored in `folder`. Defaults are omitted.
    ///
    /// # Errors
    /// As for [`Bootstrap::settings`].
    pub fn file(&self, folder: &Path, node: usize) -> Result<String, ConfigErrors> {
        let settings = self.settings(folder, node)?;
        let head = format!(
            "# Node {} of {}. `quorate config reference` describes all keys; `quorate config show` prints their values.\n\n",
            settings.node.id,
            self.members.len(),
        );
        Ok(head + &chosen_toml(&settings, folder))
    }
}

/// The configuration file of a node that joins a running group. `like` is the configuration of an
/// existing node, and `list` is the JSON of `quorate members`. The file belongs in `folder`, an
/// absolute path. Paths and listening addresses follow those of `like`.
///
/// # Errors
/// The resulting configuration is invalid.
#[allow(clippy::needless_pass_by_value)] // a released signature
pub fn joining_file(
    like: ConfigBuilder,
    folder: &Path,
    node: NodeId,
    list: &Value,
) -> Result<String, ConfigErrors> {
    let (model, current) = (like.clone().check().ok(), data_addresses(list));
    let sibling = |node| Sibling::new(model.as_ref()?, node, &current);
    let outputs: Vec<_> =
        current.iter().filter_map(|(id, _)| Some((*id, sibling(*id)?.output()?))).collect();
    let mut layers = like.clone().without_node().set("node.id", &node.to_string());
    layers = match sibling(node) {
        Some(added) => added.inherit(&like, layers, folder),
        None => layers.set("node.data_dir", &folder.join(format!("node-{node}")).to_string_lossy()),
    };
    if layers.get("keys.certificate").is_some() {
        let certificate = folder.join(certificate_name(node));
        layers = layers.set("keys.certificate", &certificate.to_string_lossy());
    }
    let mut members = current_members(list);
    members.sort_by_key(|member| member.node.as_u64());
    for (place, member) in members.into_iter().enumerate() {
        // The member list in the log has no output addresses.
        if let Some((_, at)) = outputs.iter().find(|(id, _)| member.node == id.0) {
            layers = layers.set(&format!("members.{place}.output"), &at.to_string());
        }
        // The log overrides the roles. The file keeps them as the intended ones.
        if member.role == "observer" && member.node != node.0 {
            layers = layers.set(&format!("members.{place}.observer"), "true");
        }
        for (key, value) in [
            ("id", &member.node),
            ("name", &member.name),
            ("priority", &member.priority),
            ("data", &member.data),
            ("control", &member.control),
            ("catch_up", &member.catch_up),
        ] {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            layers = layers.set(&format!("members.{place}.{key}"), &text);
        }
    }
    let settings = layers.check()?;
    let head = format!(
        "# Node {node}, added to a running cluster. The member list in its log overrides the one below.\n\n"
    );
    Ok(head + &chosen_toml(&settings, folder))
}
