//! The settings for reading a backup, an archive or an edge's copy on a host that has no node's configuration.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_journal::backup::{Manifest, read_manifest};
use quorate_journal::state::description::Description;
use quorate_journal::state::service_name;
use quorate_sdk::config::{Bootstrap, BootstrapMember, ConfigBuilder, Settings, TransportKind};

use crate::failure::Failure;
use crate::flags::ConfigFlags;

/// Without a configuration file, the directory in `--set node.data_dir` describes itself.
pub(crate) fn load(flags: &ConfigFlags) -> Result<Settings, Failure> {
    let given = flags.set.pairs().iter().rfind(|(key, _)| key == "node.data_dir");
    let Some((_, directory)) = given.filter(|_| !flags.names_a_file()) else {
        return Ok(flags.settings()?);
    };
    let directory = Path::new(directory);
    let disk = BesideDisk::new(directory);
    let (group, settings) = match read_manifest(&disk) {
        Ok(manifest) => {
            let recorded = recorded(&disk, &manifest);
            (manifest.group, recorded.map_err(|error| Failure::file(directory, error))?)
        }
        // An archive does not record the limits, so this host's own file knows more.
        Err(_) if flags.file(None).is_ok_and(|file| file.exists()) => return Ok(flags.settings()?),
        Err(_) => {
            let log =
                LogReader::open(directory, ReadOptions::default()).map_err(Failure::failed)?;
            let description =
                Description::read(&disk).map_err(|error| Failure::file(directory, error))?;
            (
                log.group(),
                described(
                    &disk,
                    &description.unwrap_or_default(),
                    log.group(),
                    log.segment_bytes(),
                ),
            )
        }
    };
    // A configuration needs a member, but no socket is opened.
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let members = vec![BootstrapMember { data: address(7000), control: address(7001) }];
    let transport = TransportKind::Unicast;
    let cluster = Bootstrap { group, transport, multicast_port: 0, members, settings };
    let text = cluster.file(directory, 0)?;
    Ok(flags.set.apply(ConfigBuilder::new().text(directory, &text)).check()?)
}

/// The settings that a backup records.
pub fn recorded(
    backup: &BesideDisk,
    manifest: &Manifest,
) -> std::io::Result<Vec<(String, String)>> {
    let description = Description::of_backup(backup)?.unwrap_or_default();
    Ok(described(backup, &description, manifest.group, manifest.segment_bytes))
}

/// The settings with which the log on `disk` must be replayed.
fn described(
    disk: &BesideDisk,
    description: &Description,
    group: quorate_base::types::GroupId,
    segment_bytes: u64,
) -> Vec<(String, String)> {
    let is_limit = |(key, value): &(&str, &str)| {
        (key.starts_with("group.") || key.starts_with("capacity."))
            && !["group.id", "group.name", "group.drill"].contains(key)
            && value.parse::<u64>().is_ok()
    };
    let limits = description.values().filter(is_limit);
    let mut pairs: Vec<_> = limits.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    pairs.push(("group.segment_bytes".to_owned(), segment_bytes.to_string()));
    let service = description.get("service").map(str::to_owned);
    let service = service.or_else(|| service_name::owner(disk, group));
    pairs.extend(service.as_deref().and_then(quorate_sdk::config::service::setting));
    pairs
}
