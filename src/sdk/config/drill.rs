//! The constraints that keep the nodes of a drill away from the network and from other clusters' files.

use std::path::{Component, Path};

use super::addresses::endpoint;
use super::error::Rule;
use super::layers::ConfigBuilder;
use super::settings::Values;

/// The keys that make a node send to the network, or start other programs.
const FORBIDDEN: [&str; 5] =
    ["transport.group", "output.mold.stream", "edge.listen", "edge.drivers", "edge.guard_key"];

/// The keys that a drill must not have as they are. Empty for any other cluster.
pub(super) fn rules(layers: &ConfigBuilder, values: &Values) -> Vec<(String, Rule)> {
    let Some(directory) = values.group.drill.as_deref().and_then(Path::parent) else {
        return Vec::new();
    };
    let mut wrong = Vec::new();
    let mut refuse = |key: &str, message: &str| {
        wrong.push((key.to_owned(), Rule::Syntax { message: message.to_owned() }));
    };
    for key in FORBIDDEN.into_iter().filter(|key| layers.get(key).is_some()) {
        refuse(key, "cannot be set in a drill, which must not reach the outside");
    }

    let loopback = "must be a loopback address in a drill";
    let of_member = |place| {
        ["data", "control", "catch_up", "output"].map(|field| format!("members.{place}.{field}"))
    };
    let listeners = ["http.listen", "output.listen"].map(str::to_owned);
    for key in (0..values.members.len()).flat_map(of_member).chain(listeners) {
        let Some(assigned) = layers.get(&key) else { continue };
        if !endpoint(&assigned.value).is_some_and(|at| at.address().ip().is_loopback()) {
            refuse(&key, loopback);
        }
    }
    if values.node.bind.is_some_and(|ip| !ip.is_loopback()) {
        refuse("node.bind", loopback);
    }

    let is_inside = |path: &Path| {
        let rest = path.strip_prefix(directory);
        rest.is_ok_and(|rest| rest.components().all(|part| part != Component::ParentDir))
    };
    let node = &values.node;
    for (key, holds) in [
        ("node.data_dir", is_inside(&node.data_dir)),
        ("node.hot_dir", node.hot_dir.as_deref().is_some_and(is_inside)),
        ("node.admin_socket", is_inside(&node.admin_socket)),
        ("keys.file", values.keys.file.as_deref().is_some_and(is_inside)),
        ("retention.archive_dir", values.retention.archive.as_deref().is_none_or(is_inside)),
    ] {
        if !holds {
            refuse(key, "must be a path inside the drill's directory");
        }
    }
    wrong
}
