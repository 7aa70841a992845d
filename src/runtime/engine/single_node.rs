//! The directory of a single-node group: its configuration file, its keys and its ports.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::{EngineError, StartOptions};
use crate::erased::AnyEnvironment;
use crate::node::NodeError;
use crate::node::control::SourceError;
use quorate_base::types::GroupId;
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::ownership::Owner;
use quorate_io::net::error::NetworkError;
use quorate_journal::Disk;
use quorate_journal::state::node_state::NODE_STATE_NAME;
use quorate_sdk::config::{
    Bootstrap, BootstrapMember, ConfigBuilder, Origin, Settings, TransportKind, Value,
};
use quorate_sdk::security::key_file::{draw_keys, replace};
use quorate_transport::auth::keys::KeyKind;

/// The name of the configuration file in an engine's directory.
pub const ENGINE_FILE: &str = "engine.toml";
/// The node's data directory, inside the engine's directory.
const NODE_FOLDER: &str = "node-0";
const KEY_FILE: &str = "group.key";

/// Loads the settings of the cluster in `folder`, or bootstraps a cluster if there is none.
pub(super) fn settings(
    folder: &Path,
    environment: &dyn AnyEnvironment,
    start: &StartOptions,
    service: &str,
) -> Result<Settings, EngineError> {
    let folder = std::path::absolute(folder).map_err(at(folder))?;
    let (file, data_dir) = (folder.join(ENGINE_FILE), folder.join(NODE_FOLDER));
    // The data directory's lock also protects the configuration file. The node takes the lock again
    // when it starts. If another process gets it in between, the start only fails.
    let lock =
        FileDisk::open(&data_dir).map_err(|error| EngineError::Node(NodeError::Disk(error)))?;
    let settings = match fs::read_to_string(&file) {
        Ok(mut text) => {
            // The clients of an engine whose addresses its program has set may be on other hosts, and lack the keys.
            if !has_fixed_addresses(&check(&file, &text, start)?, &file) {
                text = with_keys(&file, text, start)?;
            }
            reopen(&file, &text, environment, start)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let disk = environment.disk(&lock).map_err(EngineError::Node)?;
            if disk.open(NODE_STATE_NAME).is_ok() {
                return Err(EngineError::Orphan { file, data_dir });
            }
            found(&folder, &file, environment, start, service)
        }
        Err(error) => Err(at(&file)(error)),
    }?;
    // No other node shares these keys, so lost ones can be replaced, as after a restore.
    let keys = folder.join(KEY_FILE);
    if settings.keys.file.as_ref() == Some(&keys) && settings.members.len() == 1 && !keys.exists() {
        create_keys(&keys, environment).map_err(at(&keys))?;
    }
    Ok(settings)
}

/// Makes the configuration file name a key file, unless the settings have one. Returns the file's text.
fn with_keys(file: &Path, text: String, start: &StartOptions) -> Result<String, EngineError> {
    if check(file, &text, start)?.keys.file.is_some() {
        return Ok(text);
    }
    let line = format!("[keys]\nfile = \"{KEY_FILE}\"");
    let text = if text.contains("\n[keys]") {
        text.replacen("\n[keys]", &format!("\n{line}"), 1)
    } else {
        format!("{text}\n{line}\n")
    };
    check(file, &text, start)?;
    write_whole(file, &text).map_err(at(file))?;
    Ok(text)
}

fn create_keys(path: &Path, environment: &dyn AnyEnvironment) -> io::Result<()> {
    let mut keys = draw_keys()?;
    // A custom transport encrypts from the first entry on, if it can.
    if !environment.has_custom_transport() {
        keys.choose_encryption(true);
    }
    replace(&path.with_extension("new"), path, &keys.text(&KeyKind::ALL))
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> EngineError {
    let path = path.to_owned();
    move |error| EngineError::File { path, error }
}

fn check(file: &Path, text: &str, start: &StartOptions) -> Result<Settings, EngineError> {
    // Opening an empty directory is the request for a new cluster.
    start
        .lay(ConfigBuilder::new().text(file, text).set("node.bootstrap", "true"))
        .check()
        .map_err(EngineError::Config)
}

/// Generates a cluster ID, and writes the configuration file with the cluster's permanent settings.
fn found(
    folder: &Path,
    file: &Path,
    transport: &dyn AnyEnvironment,
    start: &StartOptions,
    service: &str,
) -> Result<Settings, EngineError> {
    let mut founding = Bootstrap {
        group: GroupId(quorate_io::random::random_u64().max(1)),
        transport: TransportKind::Unicast,
        multicast_port: 0, // unused with unicast
        members: vec![transport.addresses(None).map_err(at(folder))?],
        settings: Vec::new(),
    };
    let text = |founding: &Bootstrap| founding.file(folder, 0).map_err(EngineError::Config);
    let chosen = check(file, &text(&founding)?, start)?;
    // Tools decode the commands of the built-in services; those of others are bytes.
    if service.parse::<quorate_machine::service::ServiceKind>().is_ok() {
        founding.settings.push(("group.service".to_owned(), service.to_owned()));
    }
    for (name, assigned) in chosen.effective() {
        if let Some(assigned) = assigned
            && name.starts_with("group.")
            && assigned.origin != Origin::Default
        {
            founding.settings.push((name.clone(), plain(&assigned.value)));
        }
    }
    if chosen.keys.file.is_none() {
        let path = folder.join(KEY_FILE).to_string_lossy().replace('$', "$$");
        founding.settings.push(("keys.file".to_owned(), path));
    }
    let text = text(&founding)?;
    write_whole(file, &text).map_err(at(file))?;
    check(file, &text, start)
}

/// A value as [`ConfigBuilder::set`] takes it.
fn plain(value: &Value) -> String {
    match value {
        Value::Text(text) => text.clone(),
        Value::Identity(number) => format!("{number:016x}"),
        other => other.to_string(),
    }
}

/// Loads the configuration of an existing cluster. Addresses that are now in use are replaced with
/// free ones, because nothing outside this cluster depends on them.
fn reopen(
    file: &Path,
    text: &str,
    transport: &dyn AnyEnvironment,
    start: &StartOptions,
) -> Result<Settings, EngineError> {
    let settings = check(file, text, start)?;
    if has_fixed_addresses(&settings, file) {
        return Ok(settings);
    }
    let last = BootstrapMember { data: settings.own().data, control: settings.own().control };
    let fresh = transport.addresses(Some(last)).map_err(at(file))?;
    if fresh == last {
        return Ok(settings);
    }
    let pairs = [(last.data, fresh.data), (last.control, fresh.control)];
    let text = pairs.iter().fold(text.to_owned(), |text, (old, new)| {
        text.replacen(&format!("\"{old}\""), &format!("\"{new}\""), 1)
    });
    let settings = check(file, &text, start)?;
    write_whole(file, &text).map_err(at(file))?;
    Ok(settings)
}

/// Whether the program has set the node's addresses, or other members know them.
fn has_fixed_addresses(settings: &Settings, file: &Path) -> bool {
    let is_set = settings.effective().iter().any(|(name, assigned)| {
        let of_file = |origin: &Origin| matches!(origin, Origin::File { path, .. } if path == file);
        ["members.0.data", "members.0.control"].contains(&&**name)
            && assigned.as_ref().is_none_or(|assigned| !of_file(&assigned.origin))
    });
    is_set || settings.members.len() > 1
}

/// Whether a start has failed only because of a port that [`settings`] has chosen. Such a port is
/// free between the choice and the start, so any socket on the host may get it.
pub(super) fn has_lost_its_port(folder: &Path, settings: &Settings, error: &NodeError) -> bool {
    let is_taken = match error {
        NodeError::Network(NetworkError::PortTaken { address, .. }) => {
            *address == settings.own().data
        }
        NodeError::Control(SourceError::Control { error, .. }) => {
            error.kind() == ErrorKind::AddrInUse
        }
        _ => false,
    };
    let file = std::path::absolute(folder.join(ENGINE_FILE));
    is_taken && file.is_ok_and(|file| !has_fixed_addresses(settings, &file))
}

/// Writes a file atomically and durably.
fn write_whole(path: &Path, text: &str) -> io::Result<()> {
    Owner::default().replace(&path.with_extension("toml.new"), path, 0o666, text.as_bytes())
}
