//! `quorate init`: writes the configuration, keys and certificates of a new cluster.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::members::sites::SiteName;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{GroupId, NodeId};
use quorate_data::backup::copy_settings::recorded;
use quorate_data::flags::{SetFlags, directory};
use quorate_data::host::free_ports::free_ports;
use quorate_data::program::is_custom;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::random::random_u64;
use quorate_journal::backup::read_manifest;
use quorate_sdk::config::{
    Bootstrap, BootstrapMember, SERVICES, TransportKind, certificate_name, service, write_members,
};
use quorate_sdk::names::Endpoint;
use quorate_sdk::security::certificates::Authority;
use quorate_sdk::security::key_file::draw_keys;
use quorate_transport::auth::keys::KeyKind;

use super::delta_control;
use super::member_file::{self, ListedNode, MemberFileError};
use crate::failure::{Failure, Outcome};
use crate::security::cert::DAYS;
use quorate_base::text::escape;
use quorate_sdk::config::permit::Permit;

/// Create the configuration files, keys and certificates of a new cluster
///
/// Writes one configuration per node, and prints the paths of all files. Never overwrites a file.
///
/// Nodes that start from these files before the next reboot create the cluster. With copies of the
/// files, start all voters and run `quorate bootstrap` once.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of nodes, all on this host's loopback address
    #[arg(long, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=NODES_MAX as i64))]
    nodes: Option<u16>,
    /// Make the last N nodes observers (non-voting members)
    #[arg(long, value_name = "N", default_value = "0", conflicts_with = "members")]
    observers: u16,
    /// Read the nodes from a file with `host,port` or `host,port,observer` per line, preferred
    /// leader first; each node also uses port + 1. The header row `host,port,site` adds sites
    /// [default: `failover.csv` in `DELTA_CONFIG`]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "base_port"])]
    members: Option<PathBuf>,
    /// Directory to write to; created if necessary
    #[arg(long, value_name = "DIR", env = "QUORATE_CONFIG", value_parser = directory())]
    dir: PathBuf,
    /// How the leader replicates the log; auto uses multicast where it works
    #[arg(long, value_name = "KIND", default_value = "auto",
          value_parser = clap::builder::PossibleValuesParser::new(TransportKind::NAMES))]
    transport: String,
    /// Built-in state machine to run
    #[arg(long, value_name = "NAME", hide = is_custom(), default_value = (!is_custom()).then_some("echo"),
          value_parser = clap::builder::PossibleValuesParser::new(SERVICES))]
    service: Option<String>,
    /// First port of a range with two ports per node and one for multicast [default: free ports]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    base_port: Option<u16>,
    /// Create no keys or certificates; anyone on the network can then pose as a node
    #[arg(long)]
    no_keys: bool,
    /// Encrypt all datagrams, or only authenticate them
    #[arg(long, value_name = "MODE", conflicts_with = "no_keys", value_parser = ["on", "off"])]
    #[arg(default_value = "on", default_missing_value = "on", num_args = 0..=1, require_equals = true)]
    encrypt: String,
    /// Take the service and its settings from this backup, for `recover --as-new-cluster`
    #[arg(long, value_name = "DIR", conflicts_with = "service")]
    from_backup: Option<PathBuf>,
    #[command(flatten)]
    set: SetFlags,
}

pub(crate) const KEY_FILE: &str = "group.key";
const AUTHORITY_FILE: &str = "authority.pem";

/// `own_service` is the name of the service, unless the program has the built-in ones.
pub(crate) fn run(args: &Args, own_service: Option<&str>) -> Outcome {
    let is_set = args.set.pairs().iter().any(|(key, _)| key == "group.service");
    if is_custom() && (args.service.is_some() || is_set) {
        return Err(Failure::usage(
            "this program runs its own service; --service and group.service select a built-in one",
        ));
    }
    let dir = std::path::absolute(&args.dir).map_err(|error| Failure::file(&args.dir, error))?;
    let Listed { members, named, observers, multicast_port } = members(args)?;
    let service = own_service.or(args.service.as_deref()).and_then(service::setting);
    let mut settings: Vec<_> = service.into_iter().collect();
    if let Some(path) = &args.from_backup {
        let backup = BesideDisk::new(path);
        let manifest = read_manifest(&backup).map_err(|error| Failure::usage(error).at(path))?;
        settings.extend(recorded(&backup, &manifest).map_err(|error| Failure::file(path, error))?);
    }
    settings.extend(named);
    settings.extend(observers.into_iter().map(observer));
    if !args.no_keys {
        settings.push(path_setting("keys.file", &dir.join(KEY_FILE)));
    }
    settings.extend_from_slice(args.set.pairs());
    let founding = Bootstrap {
        group: GroupId(random_u64().max(1)),
        transport: TransportKind::from_name(&args.transport).expect("validated by clap"),
        multicast_port,
        members,
        settings,
    };
    let first = with_certificate(args, &dir, &founding, 0).settings(&dir, 0)?;
    if let Some(why) = first.sites_in_other_case() {
        return Err(Failure::usage(format!("{why}. Nothing was written")));
    }
    let (paths, voters) = write_all(args, &dir, &founding)?;
    if args.from_backup.is_none()
        && let Err(error) = Permit::grant(&dir, founding.group)
    {
        complain(&format!(
            "warning: {}: {error}. Run `quorate bootstrap` once the nodes have started",
            escape::path(&dir)
        ));
    }
    if let Some(warning) = first.site_warning() {
        complain(&format_args!("warning: {warning}"));
    }
    if voters == 2 {
        complain(
            &"warning: two voters cannot fail over unaided, because a quorum needs both. Add a \
              third voter, name a designated primary with `quorate member solo`, or run \
              `quorate recover` on the survivor",
        );
    }
    Ok(with_stdout(|out| {
        for path in paths {
            writeln!(out, "{}", path.display())?;
        }
        Ok(EXIT_DONE)
    }))
}

/// Adds the path of the certificate that `node` gets. Some settings are invalid without one.
fn with_certificate(args: &Args, dir: &Path, founding: &Bootstrap, node: usize) -> Bootstrap {
    let mut own = founding.clone();
    if !args.no_keys {
        let certificate = dir.join(certificate_name(NodeId(node as u16)));
        own.settings.insert(0, path_setting("keys.certificate", &certificate));
    }
    own
}

/// A setting for a literal path, in which `$` does not start a variable.
pub(crate) fn path_setting(key: &str, path: &Path) -> (String, String) {
    (key.to_owned(), path.to_string_lossy().replace('$', "$$"))
}

/// The path and text of a new key file, an authority, and a certificate for each node.
pub(crate) fn new_secrets(
    dir: &Path,
    group: GroupId,
    nodes: impl Iterator<Item = NodeId>,
    encrypt: bool,
) -> Result<Vec<(PathBuf, String)>, Failure> {
    let path = dir.join(AUTHORITY_FILE);
    let failed = |why| Failure::file(&path, why);
    let authority = Authority::new(group).map_err(failed)?;
    let mut keys = draw_keys().map_err(|error| Failure::file(Path::new(KEY_FILE), error))?;
    keys.choose_encryption(encrypt);
    let mut files =
        vec![(dir.join(KEY_FILE), keys.text(&KeyKind::ALL)), (path.clone(), authority.text())];
    for node in nodes {
        let text = authority.certify(node, SystemTime::now(), DAYS).map_err(failed)?;
        files.push((dir.join(certificate_name(node)), text));
    }
    Ok(files)
}

/// The setting that makes a member an observer.
fn observer(place: usize) -> (String, String) {
    (format!("members.{place}.observer"), "true".to_owned())
}

/// The nodes of a cluster, the places of its observers, and a port for multicast.
struct Listed {
    members: Vec<BootstrapMember>,
    /// Settings for the members' sites, and for the addresses of members with DNS names.
    named: Vec<(String, String)>,
    observers: Vec<usize>,
    multicast_port: u16,
}

/// The file that lists the members, unless `--nodes` is given.
fn member_list(args: &Args) -> Option<PathBuf> {
    args.members.clone().or_else(delta_control::member_list).filter(|_| args.nodes.is_none())
}

fn members(args: &Args) -> Result<Listed, Failure> {
    if let Some(path) = member_list(args) {
        if args.observers > 0 || args.base_port.is_some() {
            return Err(Failure::usage("--observers and --base-port need --nodes"));
        }
        return listed(&path);
    }
    if args.nodes.is_none() {
        return Err(Failure::usage(
            "pass --nodes N or --members FILE, or set DELTA_CONFIG to the directory of failover.csv",
        ));
    }
    if let Some(path) = delta_control::member_list().filter(|path| path.exists()) {
        complain(&format!("warning: ignoring {}, because of --nodes", path.display()));
    }
    let (members, multicast_port) = on_loopback(args)?;
    let voters = members.len().saturating_sub(args.observers.into());
    if voters == 0 {
        let (observers, nodes) = (args.observers, members.len());
        return Err(Failure::usage(format!(
            "--observers {observers} leaves no voter among {nodes} nodes"
        )));
    }
    let observers = (voters..members.len()).collect();
    Ok(Listed { members, named: Vec::new(), observers, multicast_port })
}

fn on_loopback(args: &Args) -> Result<(Vec<BootstrapMember>, u16), Failure> {
    match args.base_port {
        Some(base) => {
            let nodes = args.nodes.expect("checked by the caller");
            if u32::from(base) + 2 * u32::from(nodes) > u32::from(u16::MAX) {
                let message = format!(
                    "--base-port {base}: {nodes} nodes need {} ports, and the last port is 65535",
                    2 * nodes + 1
                );
                return Err(Failure::usage(message));
            }
            let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let member = |node| BootstrapMember {
                data: at(base + 2 * node),
                control: at(base + 2 * node + 1),
            };
            Ok(((0..nodes).map(member).collect(), base + 2 * nodes))
        }
        None => free_ports(args.nodes.expect("checked by the caller")),
    }
}

/// Reads a member list. Multicast uses the port after the highest listed one.
fn listed(path: &Path) -> Result<Listed, Failure> {
    let nodes = member_file::read_for_new_cluster(path).map_err(|error| match error {
        MemberFileError::Unreadable(error) => Failure::file(path, error),
        MemberFileError::Invalid(errors) => errors.into(),
    })?;
    let (mut members, mut named) = (Vec::new(), Vec::new());
    let stand_in = stand_in(&nodes);
    for (place, node) in nodes.iter().enumerate() {
        let mut data = node.data.address();
        if node.data.host().is_some() {
            data.set_ip(stand_in);
            let setting = |(key, at): (&str, Endpoint)| (member_key(place, key), at.to_string());
            named.extend(node.addresses().map(setting));
        }
        named.extend(node.site.clone().map(|site| (member_key(place, "site"), site)));
        let mut control = data;
        control.set_port(data.port() + 1);
        members.push(BootstrapMember { data, control });
    }
    let highest = members.iter().map(|member| member.control.port()).max().expect("never empty");
    let observers = (0..nodes.len()).filter(|place| nodes[*place].observer).collect();
    let multicast_port = highest.checked_add(1).unwrap_or(members[0].data.port());
    Ok(Listed { members, named, observers, multicast_port })
}

pub(crate) fn member_key(place: usize, field: &str) -> String {
    format!("members.{place}.{field}")
}

/// The address that stands for a named member in [`Bootstrap`], where only its family matters: it
/// selects the multicast group. IPv6 is chosen if the list has IPv6 addresses, or if the first
/// name that resolves has no other. Names that do not resolve yet get a warning.
fn stand_in(nodes: &[ListedNode]) -> IpAddr {
    let literal = nodes.iter().find(|node| node.data.host().is_none());
    let mut is_v6 = literal.map(|node| node.data.address().is_ipv6());
    for host in nodes.iter().filter_map(|node| node.data.host()) {
        match (host, 0).to_socket_addrs() {
            Ok(mut found) => is_v6 = is_v6.or(Some(found.all(|address| address.is_ipv6()))),
            Err(error) => complain(&format!("warning: {host} does not resolve yet: {error}")),
        }
    }
    if is_v6 == Some(true) { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() }
}

/// Writes all files, or none. Returns their paths, and the number of voters.
fn write_all(
    args: &Args,
    dir: &Path,
    founding: &Bootstrap,
) -> Result<(Vec<PathBuf>, usize), Failure> {
    let (mut files, mut voters) = (Vec::new(), 0);
    for node in 0..founding.members.len() {
        let own = with_certificate(args, dir, founding, node);
        let settings = own.settings(dir, node)?;
        voters += usize::from(settings.starts_as_voter(settings.own()));
        let text = own.file(dir, node)?;
        files.push((dir.join(Bootstrap::file_name(node)), text));
    }
    if !args.no_keys {
        let nodes = (0..founding.members.len()).map(|node| NodeId(node as u16));
        files.extend(new_secrets(dir, founding.group, nodes, args.encrypt == "on")?);
    }
    let list = dir.join("failover.csv");
    if !member_list(args).is_some_and(|given| same_file(&given, &list)) {
        files.push((list, list_text(founding)));
    }
    write_new(dir, &files)?;
    Ok((files.into_iter().map(|(path, _)| path).collect(), voters))
}

/// Creates all `files` in `dir`, or none. Only their owner can read keys and certificates.
pub(crate) fn write_new(dir: &Path, files: &[(PathBuf, String)]) -> Result<(), Failure> {
    if let Some((path, _)) = files.iter().find(|(path, _)| path.exists()) {
        let message = format!("{} already exists; nothing was written", path.display());
        return Err(Failure::usage(message));
    }
    fs::create_dir_all(dir).map_err(|error| Failure::file(dir, error))?;
    for (index, (path, text)) in files.iter().enumerate() {
        let is_secret = path.extension().is_some_and(|kind| kind == "key" || kind == "pem");
        let permissions = if is_secret { 0o600 } else { 0o666 };
        let file = OpenOptions::new().write(true).create_new(true).mode(permissions).open(path);
        if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
            // Remove only the files that this loop has created.
            let made = index + usize::from(error.kind() != io::ErrorKind::AlreadyExists);
            for (path, _) in &files[..made] {
                let _ = fs::remove_file(path);
            }
            return Err(Failure::file(path, error));
        }
    }
    Ok(())
}

fn same_file(one: &Path, other: &Path) -> bool {
    match (one.canonicalize(), other.canonicalize()) {
        (Ok(one), Ok(other)) => one == other,
        _ => false,
    }
}

/// The member list. It holds only data addresses: each control port is the next port.
fn list_text(founding: &Bootstrap) -> String {
    let host = |(place, member): (usize, &BootstrapMember)| {
        let set = founding.settings.iter().rfind(|(key, _)| *key == member_key(place, "data"));
        let named = set.and_then(|(_, text)| text.parse::<Endpoint>().ok());
        let host = named.and_then(|named| named.host().map(str::to_owned));
        (host.unwrap_or_else(|| member.data.ip().to_string()), member.data.port())
    };
    let hosts: Vec<_> = founding.members.iter().enumerate().map(host).collect();
    let lines = hosts.iter().enumerate();
    let observes = |place| founding.settings.contains(&observer(place));
    let site = |place| {
        let set = founding.settings.iter().rfind(|(key, _)| *key == member_key(place, "site"));
        set.map(|(_, site)| site.as_str())
    };
    if (0..hosts.len()).all(|place| site(place).is_none()) {
        return write_members(
            lines.map(|(place, (host, port))| (host.as_str(), *port, observes(place))),
        );
    }
    let default = SiteName::default();
    let rows = lines.map(|(place, (host, port))| {
        let role = if observes(place) { "observer" } else { "voter" };
        format!("{host},{port},{role},{}\n", site(place).unwrap_or(default.as_str()))
    });
    std::iter::once("host,port,role,site\n".to_owned()).chain(rows).collect()
}
