//! Derives the paths and listening addresses of an added member from those of an existing node.

use core::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::addresses::endpoint;
use super::error::Origin;
use super::layers::ConfigBuilder;
use super::settings::Settings;
use super::value::Value;
use crate::names::Endpoint;
use quorate_base::types::NodeId;

/// A member in the JSON of `quorate members`. The values stay JSON, so that the configuration's own
/// checks report an invalid one.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct MemberFields {
    pub(super) node: serde_json::Value,
    pub(super) name: serde_json::Value,
    pub(super) role: serde_json::Value,
    pub(super) priority: serde_json::Value,
    pub(super) data: serde_json::Value,
    pub(super) control: serde_json::Value,
    pub(super) catch_up: serde_json::Value,
}

/// The members in the JSON of `quorate members`, without the removed ones.
pub(super) fn current_members(list: &serde_json::Value) -> Vec<MemberFields> {
    #[derive(Default, Deserialize)]
    struct List {
        members: Vec<serde_json::Value>,
    }
    let rows = List::deserialize(list).unwrap_or_default().members.into_iter();
    let members = rows.map(|row| MemberFields::deserialize(row).unwrap_or_default());
    members.filter(|member| member.role != "removed").collect()
}

/// The id and data address of each current member, from the JSON of `quorate members`.
#[must_use]
pub fn data_addresses(list: &serde_json::Value) -> Vec<(NodeId, Endpoint)> {
    let parse = |member: &MemberFields| {
        let node = NodeId(member.node.as_u64()?.try_into().ok()?);
        Some((node, member.data.as_str()?.parse().ok()?))
    };
    current_members(list).iter().filter_map(parse).collect()
}

/// The output addresses of the members with these data addresses, the node of `like` first.
#[must_use]
pub fn output_addresses(
    like: &Settings,
    members: &[(NodeId, Endpoint)],
) -> Vec<(NodeId, Endpoint)> {
    let output = |node| Some((node, Sibling::new(like, node, members)?.output()?));
    let mut outputs: Vec<_> = members.iter().filter_map(|(node, _)| output(*node)).collect();
    outputs.sort_by_key(|(node, _)| *node != like.node.id);
    outputs
}

/// A current member, seen from the configuration `like`, which may not list it.
pub(crate) struct Sibling<'a> {
    like: &'a Settings,
    node: NodeId,
    data: &'a Endpoint,
    /// Another member is on its host, so it needs its own ports and paths.
    shares_host: bool,
}

impl<'a> Sibling<'a> {
    pub(crate) fn new(
        like: &'a Settings,
        node: NodeId,
        members: &'a [(NodeId, Endpoint)],
    ) -> Option<Self> {
        let (_, data) = members.iter().find(|(id, _)| *id == node)?;
        let shares_host = members.iter().any(|(id, at)| *id != node && is_same_host(at, data));
        Some(Self { like, node, data, shares_host })
    }

    /// Where subscribers reach the member. The log does not store that, so an added or moved
    /// member is assumed to follow the pattern of the first configured one.
    pub(crate) fn output(&self) -> Option<Endpoint> {
        let outputs = self.like.subscription().addresses;
        let configured = |node| {
            let member = self.like.members.iter().find(|member| member.id == node)?;
            let [data, ..] = self.like.endpoints(member);
            Some(data)
        };
        if configured(self.node).as_ref() == Some(self.data) {
            return outputs.into_iter().find(|(node, _)| *node == self.node).map(|(_, at)| at);
        }
        let (model, at) = outputs.iter().min_by_key(|(node, _)| (*node != self.node, *node))?;
        let port = self.port(at.address().port(), configured(*model)?.address().port())?;
        Some(self.data.with_port(port))
    }

    /// Sets in `layers` the member's counterpart of each key of `template` that belongs to one
    /// node. `folder` holds the member's configuration file.
    pub(super) fn inherit(
        &self,
        template: &ConfigBuilder,
        mut layers: ConfigBuilder,
        folder: &Path,
    ) -> ConfigBuilder {
        let value = |key: &str| template.get(key).map(|assigned| &assigned.value);
        let own = &self.like.node;
        let data_dir = if self.has_generated_data_dir(template) {
            folder.join(format!("node-{}", self.node))
        } else {
            self.path(&own.data_dir)
        };
        let socket = value("node.admin_socket").map(|_| &own.admin_socket);
        for (key, path) in [("node.hot_dir", own.hot_dir.as_ref()), ("node.admin_socket", socket)] {
            let Some(path) = path else { continue };
            let inside = path.strip_prefix(&own.data_dir).map(|rest| data_dir.join(rest));
            layers = layers.set(key, &inside.unwrap_or_else(|_| self.path(path)).to_string_lossy());
        }
        layers = layers.set("node.data_dir", &data_dir.to_string_lossy());
        if let Some(ip) = own.bind.filter(IpAddr::is_unspecified) {
            layers = layers.set("node.bind", &ip.to_string());
        }
        if value("transport.interface") == Some(&Value::Interface(Some(self.like.own().data.ip())))
        {
            layers = layers.set("transport.interface", "auto");
        }
        // Otherwise the node listens at its `members.N.output`.
        if let Some(listen) = value("output.listen").and_then(endpoint)
            && is_on_every_host(&listen)
            && let Some(output) = self.output()
        {
            layers =
                layers.set("output.listen", &listen.with_port(output.address().port()).to_string());
        }
        for key in ["http.listen", "edge.listen"] {
            if let Some(at) = value(key).and_then(endpoint).and_then(|at| self.listener(&at)) {
                layers = layers.set(key, &at.to_string());
            }
        }
        layers
    }

    /// Whether the data directory is `node-N` beside the node's files, where `init` puts it.
    fn has_generated_data_dir(&self, template: &ConfigBuilder) -> bool {
        let file = match template.origin("node.data_dir") {
            Origin::File { path, .. } => std::path::absolute(path).ok(),
            _ => None,
        };
        let name = format!("node-{}", self.like.node.id);
        let mut files = file.iter().chain(&self.like.keys.certificate);
        files.any(|file| file.with_file_name(&name) == self.like.node.data_dir)
    }

    fn path(&self, model: &Path) -> PathBuf {
        let (old, new) = (format!("node-{}", self.like.node.id), format!("node-{}", self.node));
        let parts = model.iter().map(|part| if part == old.as_str() { new.as_ref() } else { part });
        let mut path: PathBuf = parts.collect();
        if self.shares_host && path == model {
            path.as_mut_os_string().push(format!("-{}", self.node));
        }
        path
    }

    /// `None` if the model is on a network in which the member's address is unknown.
    fn listener(&self, model: &Endpoint) -> Option<SocketAddr> {
        let [own, ..] = self.like.endpoints(self.like.own());
        let ip = if is_on_every_host(model) || is_same_host(&own, self.data) {
            model.address().ip()
        } else if is_same_host(model, &own) && self.data.host().is_none() {
            self.data.address().ip()
        } else {
            return None;
        };
        Some(SocketAddr::new(ip, self.port(model.address().port(), own.address().port())?))
    }

    /// The same port; on a shared host, the one at the same distance from the data port.
    fn port(&self, model: u16, model_data: u16) -> Option<u16> {
        let shifted =
            i32::from(self.data.address().port()) + i32::from(model) - i32::from(model_data);
        if self.shares_host {
            u16::try_from(shifted).ok().filter(|port| *port != 0)
        } else {
            Some(model)
        }
    }
}

/// The keys of `template` whose values for another node cannot be derived.
#[cfg(feature = "main")]
#[must_use]
pub fn underived_keys(template: &ConfigBuilder, derived: &ConfigBuilder) -> Vec<&'static str> {
    let keys =
        ["node.bind", "transport.interface", "http.listen", "edge.listen", "output.mold.stream"];
    let is_underived = |key: &&str| match (template.get(key), derived.get(key)) {
        (Some(_), None) => true,
        (Some(old), Some(new)) if old.value == new.value => {
            matches!(old.value, Value::Interface(Some(ip)) if !ip.is_loopback())
                || endpoint(&old.value).is_some_and(|at| !is_on_every_host(&at))
        }
        _ => false,
    };
    keys.into_iter().filter(is_underived).collect()
}

fn is_on_every_host(at: &Endpoint) -> bool {
    at.address().ip().is_unspecified() || at.address().ip().is_loopback()
}

fn is_same_host(a: &Endpoint, b: &Endpoint) -> bool {
    a.with_port(1) == b.with_port(1) || [a, b].iter().all(|at| at.address().ip().is_loopback())
}
