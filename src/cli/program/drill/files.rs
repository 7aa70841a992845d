//! Writes the configuration files, keys and client file of a drill.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_base::types::{GroupId, NodeId};
use quorate_data::host::free_ports::{free_doors, free_ports};
use quorate_inspect::bench::drive::{drill_id, drill_name};
use quorate_io::random::random_u64;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::config::{
    Bootstrap, BootstrapMember, Settings, TransportKind, Value, certificate_name,
};
use quorate_sdk::security::key_file::read_keys;
use quorate_transport::auth::keys::KeyKind;

use super::directory::MARKER_NAME;
use super::layout::Layout;
use crate::cluster::init::{KEY_FILE, member_key, new_secrets, path_setting, write_new};
use crate::failure::Failure;

pub(super) const CLIENT_FILE: &str = "client.toml";
const CLIENT_KEY_FILE: &str = "client.key";
const HOT_FOLDER: &str = "hot";
/// How often other ports are drawn because the real cluster has one of them.
const PORT_DRAWS: usize = 50;

/// Settings for several nodes that share a host with other work. Any other source overrides them.
const DEFAULTS: [(&str, &str); 4] = [
    ("threads.idle", "park"),
    ("timing.leader_timeout_ms", "1000"),
    ("timing.session_timeout_min_ms", "2000"),
    ("catch_up.bytes_per_second", "64 MiB"),
];

/// The beginnings of the keys that a drill takes from a configuration. None of them names a path or
/// an address, and a key that a later release adds elsewhere is left out by default.
const INHERITED: [&str; 10] = [
    "group.",
    "capacity.",
    "timing.",
    "snapshot.",
    "retention.",
    "disk.",
    "output.retention_",
    "transport.client_pool_bytes",
    "node.pack_runs",
    "node.skip_panics",
];

pub(super) type Pairs = Vec<(String, String)>;

/// A node of the drill.
pub(super) struct Node {
    pub(super) file: PathBuf,
    pub(super) settings: Settings,
}

pub(super) fn file_name(node: NodeId) -> String {
    Bootstrap::file_name(node.0.into())
}

/// The limits, timeouts and other tuning of the real cluster.
pub(super) fn inherited(source: &Settings) -> Pairs {
    let keys = source.effective().iter();
    let keys = keys.filter(|(key, _)| INHERITED.iter().any(|start| key.starts_with(start)));
    keys.filter_map(|(key, assigned)| {
        let text = match &assigned.as_ref()?.value {
            Value::Number(number) => number.to_string(),
            Value::Flag(flag) => flag.to_string(),
            Value::Text(word) if key.starts_with("group.durability.") => word.clone(),
            _ => return None,
        };
        Some((key.clone(), text))
    })
    .collect()
}

/// Whether the drill chooses the value of this key, so that `--set` cannot.
pub(super) fn is_reserved(key: &str) -> bool {
    let own = ["group.id", "group.name", "group.drill", "transport.kind", "http.listen"];
    let of_node =
        ["node.id", "node.data_dir", "node.hot_dir", "node.admin_socket", "output.listen"];
    own.contains(&key)
        || of_node.contains(&key)
        || ["members.", "keys.", "retention.archive_dir"].iter().any(|start| key.starts_with(start))
}

/// Writes the files of a new cluster that copies the cluster `real`, with the settings `tuning`.
pub(super) fn write(
    dir: &Path,
    real: GroupId,
    layout: &Layout,
    tuning: Pairs,
) -> Result<Vec<Node>, Failure> {
    let (members, listeners) = addresses(layout)?;
    let (outputs, consoles) = listeners.split_at(members.len());
    let mut settings: Pairs = DEFAULTS.map(|(key, text)| (key.to_owned(), text.to_owned())).into();
    settings.extend(tuning);
    settings.extend([
        ("group.name".to_owned(), drill_name(real)),
        path_setting("group.drill", &dir.join(MARKER_NAME)),
        path_setting("keys.file", &dir.join(KEY_FILE)),
    ]);
    for (place, member) in layout.members.iter().enumerate() {
        let fields = [
            ("id", Some(member.id.to_string())),
            ("name", Some(member.name.clone()).filter(|name| !name.is_empty())),
            ("priority", Some(member.priority.to_string())),
            ("observer", Some(member.observer.to_string())),
            ("site", member.site.clone()),
            ("output", Some(outputs[place].to_string())),
        ];
        let set = |(field, text): (&str, Option<String>)| Some((member_key(place, field), text?));
        settings.extend(fields.into_iter().filter_map(set));
    }
    let group = drill_id(real, random_u64());
    let transport = TransportKind::Unicast;
    let cluster = Bootstrap { group, transport, multicast_port: 0, members, settings };

    let ids = layout.members.iter().map(|member| member.id);
    let (mut files, mut nodes) = (new_secrets(dir, group, ids.clone(), true)?, Vec::new());
    for (place, id) in ids.enumerate() {
        let (mut own, folder) = (cluster.clone(), format!("node-{id}"));
        own.settings.extend([
            ("node.id".to_owned(), id.to_string()),
            ("http.listen".to_owned(), consoles[place].to_string()),
            path_setting("node.data_dir", &dir.join(&folder)),
            path_setting("node.hot_dir", &dir.join(HOT_FOLDER).join(&folder)),
            path_setting("keys.certificate", &dir.join(certificate_name(id))),
        ]);
        let file = dir.join(file_name(id));
        files.push((file.clone(), own.file(dir, place)?));
        nodes.push(Node { file, settings: own.settings(dir, place)? });
    }
    write_new(dir, &files)?;
    let hot = dir.join(HOT_FOLDER);
    fs::create_dir(&hot).map_err(|error| Failure::file(&hot, error))?;
    write_client_files(dir, &nodes[0].settings)?;
    Ok(nodes)
}

fn write_client_files(dir: &Path, settings: &Settings) -> Result<(), Failure> {
    let keys = read_keys(&dir.join(KEY_FILE), &[KeyKind::Client]).map_err(Failure::failed)?;
    let client = ClientConfig::of(settings).to_toml(Some(CLIENT_KEY_FILE));
    write_new(
        dir,
        &[(dir.join(CLIENT_FILE), client), (dir.join(CLIENT_KEY_FILE), keys.client_text())],
    )
}

/// Free loopback addresses for the members, and for two TCP listeners of each.
fn addresses(layout: &Layout) -> Result<(Vec<BootstrapMember>, Vec<SocketAddr>), Failure> {
    let count = layout.members.len() as u16;
    for _ in 0..PORT_DRAWS {
        let (members, _) = free_ports(count)?;
        let listeners = free_doors(2 * count).map_err(Failure::host("looking for free ports"))?;
        let of_members = members.iter().flat_map(|member| [member.data, member.control]);
        let is_real = |address: SocketAddr| layout.real_ports.contains(&address.port());
        if !of_members.chain(listeners.iter().copied()).any(is_real) {
            return Ok((members, listeners));
        }
    }
    Err(Failure::failed("cannot find free ports on loopback that the real cluster does not use"))
}
