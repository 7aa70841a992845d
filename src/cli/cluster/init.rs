//! `quorate init`: founds a group by writing one configuration for each of its nodes.

use std::collections::hash_map::RandomState;
use std::fs::{self, OpenOptions};
use std::hash::BuildHasher;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_USAGE};
use quorate::limits::NODES_MAX;
use quorate::runtime::config::{
    Founding, FoundingMember, SERVICES, TransportKind, certificate_name, write_members,
};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{Authority, Endpoint, draw_key};
use quorate::stream::keys::{KeyKind, Keyring};
use quorate::types::{GroupId, NodeId};

use super::member_file::{self, ListedNode, MemberFileError};
use crate::cli::flags::SetFlags;
use crate::cli::security::cert::DAYS;

/// Pairs of neighbouring ports that are tried before the host is held to have none.
const PORT_TRIES: usize = 200;
/// Ports of new groups on loopback: below those that the host gives to whoever asks for any (Linux: from 32,768 on), or some
/// socket may have one of them when a node starts.
const PORTS: Range<u16> = 20_000..32_000;
/// As [`PORTS`], for doors that are opened to edges later: a group that was made and does not run yet has none of these.
const DOOR_PORTS: Range<u16> = 16_000..20_000;

/// Founds a group: draws its identity and writes one configuration for each node
#[derive(clap::Args)]
pub(crate) struct Args {
    /// So many nodes on this host, on loopback
    #[arg(long, value_name = "N", required_unless_present = "members",
          value_parser = clap::value_parser!(u16).range(1..=NODES_MAX as i64))]
    nodes: Option<u16>,
    /// So many of them, the last ones, are observers: they get the whole log, but neither vote nor lead
    #[arg(long, value_name = "N", default_value = "0", conflicts_with = "members")]
    observers: u16,
    /// The nodes of this list: `host,port` to a line (`host,port,observer` for one that never votes), in the order of
    /// leadership; control takes port + 1
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "base_port"])]
    members: Option<PathBuf>,
    /// Folder to write to; made when absent
    #[arg(long, value_name = "DIR", env = "QUORATE_CONFIG")]
    dir: PathBuf,
    /// How the leader's bytes reach the others
    #[arg(long, value_name = "KIND", default_value = "auto",
          value_parser = clap::builder::PossibleValuesParser::new(TransportKind::NAMES))]
    transport: String,
    /// The state machine that the group runs
    #[arg(long, value_name = "NAME", default_value = "echo",
          value_parser = clap::builder::PossibleValuesParser::new(SERVICES))]
    service: String,
    /// First of the ports, two for each node and one for multicast [default: free ones]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    base_port: Option<u16>,
    /// Makes no keys and no certificates: whoever reaches the nodes can speak as one, and read what they send each other
    #[arg(long)]
    no_keys: bool,
    #[command(flatten)]
    set: SetFlags,
}

/// The group's keys, beside the configurations.
const KEY_FILE: &str = "group.key";
/// What makes the certificates of its nodes.
const AUTHORITY_FILE: &str = "authority.pem";

pub(crate) fn run(args: &Args) -> u8 {
    let written = members(args).and_then(|Listed { members, named, observers, multicast_port }| {
        let mut settings = vec![("group.service".to_owned(), args.service.clone())];
        settings.extend(named);
        settings.extend(observers.into_iter().map(observer));
        if !args.no_keys {
            settings.push(("keys.file".to_owned(), key_file(args)?.to_string_lossy().into_owned()));
        }
        settings.extend_from_slice(args.set.pairs());
        let founding = Founding {
            group: draw_group(),
            transport: TransportKind::from_name(&args.transport).expect("clap knows the words"),
            multicast_port,
            members,
            settings,
        };
        write_all(args, &founding)
    });
    match written {
        Ok(paths) => with_stdout(|out| {
            for path in paths {
                writeln!(out, "{}", path.display())?;
            }
            Ok(EXIT_DONE)
        }),
        Err(Failure { message, code }) => {
            complain(&message);
            code
        }
    }
}

/// Where the keys go.
fn key_file(args: &Args) -> Result<PathBuf, Failure> {
    let dir = std::path::absolute(&args.dir).map_err(|error| Failure::host(&args.dir, &error))?;
    Ok(dir.join(KEY_FILE))
}

/// The text of a key file with one key of each kind.
fn new_keys() -> Result<String, Failure> {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        let key = draw_key(kind, 1).map_err(|error| Failure::host(Path::new(KEY_FILE), &error))?;
        keys.add(key).expect("the first of its kind");
    }
    Ok(keys.text(&KeyKind::ALL))
}

/// The files of an authority, and of a certificate for each node.
fn new_certificates(dir: &Path, founding: &Founding) -> Result<Vec<(PathBuf, String)>, Failure> {
    let path = dir.join(AUTHORITY_FILE);
    let failed =
        |why| Failure { message: format!("{}: {why}", path.display()), code: EXIT_FAILURE };
    let authority = Authority::new(founding.group).map_err(failed)?;
    let mut files = vec![(path.clone(), authority.text())];
    for node in (0..founding.members.len()).map(|node| NodeId(node as u16)) {
        let text = authority.certify(node, SystemTime::now(), DAYS).map_err(failed)?;
        files.push((dir.join(certificate_name(node)), text));
    }
    Ok(files)
}

/// Why nothing was founded.
struct Failure {
    message: String,
    code: u8,
}

impl Failure {
    fn usage(message: &impl ToString) -> Self {
        Self { message: message.to_string(), code: EXIT_USAGE }
    }
    fn host(path: &Path, error: &io::Error) -> Self {
        Self { message: format!("{}: {error}", path.display()), code: EXIT_FAILURE }
    }
}

/// A group's identity: 64 random bits of the host, which is where a new hasher gets its keys from. Never 0.
fn draw_group() -> GroupId {
    GroupId(RandomState::new().hash_one(std::process::id()).max(1))
}

/// The setting that makes a member an observer.
fn observer(place: usize) -> (String, String) {
    (format!("members.{place}.observer"), "true".to_owned())
}

/// The nodes of a group, the places of its observers, and a port for multicast.
struct Listed {
    members: Vec<FoundingMember>,
    /// Settings that replace the addresses of members with DNS names.
    named: Vec<(String, String)>,
    observers: Vec<usize>,
    multicast_port: u16,
}

fn members(args: &Args) -> Result<Listed, Failure> {
    if let Some(path) = &args.members {
        return listed(path);
    }
    let (members, multicast_port) = on_loopback(args)?;
    let voters = members.len().saturating_sub(args.observers.into());
    if voters == 0 {
        let text =
            format!("--observers {}: {} nodes would have no voter", args.observers, members.len());
        return Err(Failure::usage(&text));
    }
    let observers = (voters..members.len()).collect();
    Ok(Listed { members, named: Vec::new(), observers, multicast_port })
}

fn on_loopback(args: &Args) -> Result<(Vec<FoundingMember>, u16), Failure> {
    match args.base_port {
        Some(base) => {
            let nodes = args.nodes.expect("clap requires it");
            if u32::from(base) + 2 * u32::from(nodes) > u32::from(u16::MAX) {
                let message = format!(
                    "--base-port {base}: {nodes} nodes need {} ports from there on",
                    2 * nodes + 1
                );
                return Err(Failure::usage(&message));
            }
            let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let member = |node| FoundingMember {
                data: at(base + 2 * node),
                control: at(base + 2 * node + 1),
            };
            Ok(((0..nodes).map(member).collect(), base + 2 * nodes))
        }
        None => free_ports(args.nodes.expect("clap requires it")),
    }
}

/// Where to begin: groups that are made at the same time do so at places of their own.
fn draw(ports: &Range<u16>) -> u16 {
    let drawn = RandomState::new().hash_one(());
    ports.start + (drawn % u64::from(ports.end - ports.start)) as u16 / 2 * 2
}

/// Where nodes on loopback can let edges in.
///
/// # Errors
/// The host's, of the last port that was tried.
pub(crate) fn free_doors(nodes: u16) -> io::Result<Vec<SocketAddr>> {
    let mut next = draw(&DOOR_PORTS);
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    // All are held until the last one is known, so that they differ.
    let held = (0..nodes).map(|_| hold(&mut next, &DOOR_PORTS, bind));
    let held: Vec<_> = held.collect::<io::Result<_>>()?;
    held.iter().map(TcpListener::local_addr).collect()
}

/// Ports that are free now on loopback. All are held until the last one is known, so that they differ.
fn free_ports(nodes: u16) -> Result<(Vec<FoundingMember>, u16), Failure> {
    let fail = |error| Failure::host(Path::new("free ports on loopback"), &error);
    let mut next = draw(&PORTS);
    let mut held = Vec::new();
    let mut members = Vec::new();
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    for _ in 0..nodes {
        // Two in a row, the second one for UDP and TCP.
        let pair = |port| {
            let (data, control) = (at(port), at(port + 1));
            let sockets = (UdpSocket::bind(data)?, UdpSocket::bind(control)?);
            Ok((FoundingMember { data, control }, (sockets, TcpListener::bind(control)?)))
        };
        let (member, sockets) = hold(&mut next, &PORTS, pair).map_err(fail)?;
        members.push(member);
        held.push(sockets);
    }
    let multicast = |port| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port));
    let multicast = hold(&mut next, &PORTS, multicast).map_err(fail)?;
    Ok((members, multicast.local_addr().map_err(fail)?.port()))
}

/// What `bind` gets at the first even port from `next` on where it gets anything.
fn hold<T>(
    next: &mut u16,
    ports: &Range<u16>,
    bind: impl Fn(u16) -> io::Result<T>,
) -> io::Result<T> {
    let mut last = io::Error::from(io::ErrorKind::AddrInUse);
    for _ in 0..PORT_TRIES {
        let port = *next;
        *next = if port + 2 < ports.end { port + 2 } else { ports.start };
        match bind(port) {
            Ok(held) => return Ok(held),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// The nodes of a list. Multicast takes the port behind the highest one in it.
fn listed(path: &Path) -> Result<Listed, Failure> {
    let nodes = member_file::read(path).map_err(|error| match error {
        MemberFileError::Unreadable(error) => Failure::host(path, &error),
        MemberFileError::Invalid(errors) => Failure::usage(&errors),
    })?;
    let (mut members, mut named) = (Vec::new(), Vec::new());
    let stand_in = stand_in(&nodes);
    for (place, node) in nodes.iter().enumerate() {
        let mut data = node.data.address();
        if node.data.host().is_some() {
            data.set_ip(stand_in);
            let setting = |(key, at): (&str, Endpoint)| (address_key(place, key), at.to_string());
            named.extend(node.addresses().map(setting));
        }
        let mut control = data;
        control.set_port(data.port() + 1);
        members.push(FoundingMember { data, control });
    }
    let highest = members.iter().map(|member| member.control.port()).max().expect("never empty");
    let observers = (0..nodes.len()).filter(|place| nodes[*place].observer).collect();
    let multicast_port = highest.checked_add(1).unwrap_or(members[0].data.port());
    Ok(Listed { members, named, observers, multicast_port })
}

fn address_key(place: usize, field: &str) -> String {
    format!("members.{place}.{field}")
}

/// The address that stands for a named member in [`Founding`], where only its family matters: it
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

/// Writes all files, or none: everything is looked at before anything is written.
fn write_all(args: &Args, founding: &Founding) -> Result<Vec<PathBuf>, Failure> {
    let dir = &std::path::absolute(&args.dir).map_err(|error| Failure::host(&args.dir, &error))?;
    let mut files = Vec::new();
    for node in 0..founding.members.len() {
        let mut own = founding.clone();
        if !args.no_keys {
            let certificate = dir.join(certificate_name(NodeId(node as u16)));
            let set = ("keys.certificate".to_owned(), certificate.to_string_lossy().into_owned());
            own.settings.insert(0, set);
        }
        let text = own.file(dir, node).map_err(|errors| Failure::usage(&errors))?;
        files.push((dir.join(Founding::file_name(node)), text));
    }
    if !args.no_keys {
        files.push((key_file(args)?, new_keys()?));
        files.extend(new_certificates(dir, founding)?);
    }
    let list = dir.join("failover.csv");
    if !args.members.as_ref().is_some_and(|given| same_file(given, &list)) {
        files.push((list, list_text(founding)));
    }
    if let Some((path, _)) = files.iter().find(|(path, _)| path.exists()) {
        let message = format!("{}: exists already; nothing was written", path.display());
        return Err(Failure::usage(&message));
    }
    fs::create_dir_all(dir).map_err(|error| Failure::host(dir, &error))?;
    for (index, (path, text)) in files.iter().enumerate() {
        let is_secret = path.extension().is_some_and(|kind| kind == "key" || kind == "pem");
        let permissions = if is_secret { 0o600 } else { 0o666 };
        let file = OpenOptions::new().write(true).create_new(true).mode(permissions).open(path);
        if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
            // Half a group would be worse than none; these files were made just now, by this very loop.
            let made = index + usize::from(error.kind() != io::ErrorKind::AlreadyExists);
            for (path, _) in &files[..made] {
                let _ = fs::remove_file(path);
            }
            return Err(Failure::host(path, &error));
        }
    }
    Ok(files.into_iter().map(|(path, _)| path).collect())
}

fn same_file(one: &Path, other: &Path) -> bool {
    match (one.canonicalize(), other.canonicalize()) {
        (Ok(one), Ok(other)) => one == other,
        _ => false,
    }
}

/// The member list of the group: data addresses, for each control address is the next port.
fn list_text(founding: &Founding) -> String {
    let host = |(place, member): (usize, &FoundingMember)| {
        let set = founding.settings.iter().rfind(|(key, _)| *key == address_key(place, "data"));
        let named = set.and_then(|(_, text)| text.parse::<Endpoint>().ok());
        let host = named.and_then(|named| named.host().map(str::to_owned));
        (host.unwrap_or_else(|| member.data.ip().to_string()), member.data.port())
    };
    let hosts: Vec<_> = founding.members.iter().enumerate().map(host).collect();
    let lines = hosts.iter().enumerate();
    let observes = |place| founding.settings.contains(&observer(place));
    write_members(lines.map(|(place, (host, port))| (host.as_str(), *port, observes(place))))
}
