//! `quorate cert`: issues the TLS certificates of nodes, and the credentials of edges.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_admin::peers;
use quorate_admin::protocol::Request;
use quorate_admin::protocol::views::{RecordKeys, read_or_default};
use quorate_base::frame::locations::{RecordId, is_id};
use quorate_base::text::escape;
use quorate_base::types::GroupId;
use quorate_data::flags::ConfigFlags;
use quorate_data::node::admin::{NodeFlags, Target};
use quorate_edge::api::admin::location_order;
use quorate_edge::guard::GuardKey;
use quorate_sdk::config::Settings;
use quorate_sdk::security::certificates::{Authority, trusted, write_certificates};
use quorate_sdk::security::key_file::{write_public, write_secret};
use serde_json::Map;

use crate::failure::{Failure, Outcome, print_line};

/// The default validity of a node certificate, in days.
pub(crate) const DAYS: u32 = 3650;
/// How long the cluster may take to register a location.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Issue TLS certificates for nodes and credentials for edges
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Create a certificate authority for the cluster, in a new file
    Authority(AuthorityArgs),
    /// Write a new private key and certificate to this node's keys.certificate file
    Node(NodeArgs),
    /// Write the trust file with which subscribers and edges verify the nodes; it holds no secret
    Trust(TrustArgs),
    /// Create the credentials of a location's edge, and register them with the running cluster
    Location(LocationArgs),
}

#[derive(clap::Args)]
pub(crate) struct TrustArgs {
    #[command(flatten)]
    node: NodeFlags,
    /// File to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct LocationArgs {
    #[command(flatten)]
    node: NodeFlags,
    /// Id of the location; it is created if necessary, and must not have a secret yet
    location: String,
    /// Directory to create; must not exist
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct AuthorityArgs {
    #[command(flatten)]
    node: NodeFlags,
    /// File to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// Certificate authority that signs the certificate
    #[arg(long, value_name = "FILE")]
    authority: PathBuf,
    /// Also trust this authority, during a change of authority (repeatable)
    #[arg(long, value_name = "FILE")]
    trust: Vec<PathBuf>,
    /// Validity of the certificate, in days
    #[arg(long, value_name = "N", default_value_t = DAYS,
          value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let written = match args {
        Args::Authority(AuthorityArgs { node, to }) => authority(node.target()?.group()?, to),
        Args::Trust(args) => trust(&args.node.target()?, &args.to),
        Args::Location(args) => location(args, &args.node.target()?),
        Args::Node(args) => {
            let settings = args.config.settings()?;
            let Some(path) = &settings.keys.certificate else {
                return Err(Failure::usage(
                    "keys.certificate is not set; set it to the file to write",
                ));
            };
            node(args, &settings, path)
        }
    };
    written.map(print_line)
}

fn authority(group: GroupId, to: &Path) -> Result<String, Failure> {
    if to.exists() {
        return Err(Failure::refused(format_args!(
            "{} already exists; nothing was written",
            to.display()
        )));
    }
    let made = Authority::new(group).map_err(Failure::refused)?;
    write_certificates(to, &made.text()).map_err(Failure::refused)?;
    Ok(format!("wrote the certificate authority to {}; store it away from the nodes", to.display()))
}

fn trust(target: &Target, to: &Path) -> Result<String, Failure> {
    let text = if let Some(settings) = target.settings() {
        let own = settings.keys.certificate.as_ref().ok_or_else(|| {
            Failure::refused(
                "keys.certificate is not set; the trusted authorities are read from it",
            )
        })?;
        peers::trust_text(own, settings).map_err(Failure::refused)?
    } else {
        target.export(&Request::ExportTrust)?.unwrap_or_default()
    };
    write_public(to, &text).map_err(Failure::refused)?;
    Ok(format!(
        "wrote {}; copy it to the subscribers and edges that verify the nodes",
        to.display()
    ))
}

/// The text of a location's guard key, if the cluster uses guards.
fn guard_key(target: &Target, location: RecordId) -> Result<Option<String>, Failure> {
    let Some(settings) = target.settings() else {
        return target.export(&Request::ExportGuardKey(location));
    };
    let key = settings.edge.guard_key.as_ref().map(|all| GuardKey::read(all)?.of(location));
    Ok(key.transpose().map_err(Failure::refused)?.map(|key| key.text()))
}

fn location(args: &LocationArgs, target: &Target) -> Result<String, Failure> {
    let LocationArgs { location, to, .. } = args;
    let id = RecordId::new(location).filter(is_id);
    let id = id.ok_or_else(|| {
        Failure::refused(format_args!("{} is not a valid location id", escape::quoted(location)))
    })?;
    let caller = target.locations(TIMEOUT);
    let found = caller.find("location", location).map_err(Failure::refused)?;
    let found: RecordKeys = read_or_default(&found);
    if found.verifier.is_some() {
        return Err(Failure::refused(format_args!(
            "location {id:?} already has a secret; replace it with `quorate location secret`"
        )));
    }
    let made = DirBuilder::new().mode(0o700).create(to);
    made.map_err(|error| {
        Failure::refused(format_args!("{}: {error}; nothing was written", to.display()))
    })?;
    let [secret, authorities, guard] =
        ["secret", "trust.pem", "guard.key"].map(|name| to.join(name));
    let mut flags = format!("--secret-file {} --trust {}", secret.display(), authorities.display());
    let mut write = || {
        trust(target, &authorities)?;
        if let Some(text) = guard_key(target, id)? {
            write_secret(&guard, &text).map_err(Failure::refused)?;
            flags = format!("{flags} --guard-key {}", guard.display());
        }
        let (what, after) = found.entry.map_or(("create", 0), |entry| ("edit", entry));
        let order = location_order(what, ("location", location), after, Map::new());
        caller.change_with_secret(order, &secret, &mut |_| {}).map_err(Failure::refused)
    };
    write().inspect_err(|_| {
        if !secret.exists() {
            let _ = fs::remove_dir_all(to); // so that it can be tried again
        }
    })?;
    let run = format!("quorate edge {id} {flags} --data-dir DIR --nodes NODE=IP:PORT,…");
    Ok(format!("copy {} to the edge host, and run there:\n  {run}", to.display()))
}

fn node(args: &NodeArgs, settings: &Settings, path: &Path) -> Result<String, Failure> {
    let authority =
        Authority::read(&args.authority, settings.group.id).map_err(Failure::refused)?;
    let node = settings.node.id;
    let mut text =
        authority.certify(node, SystemTime::now(), args.days).map_err(Failure::refused)?;
    for other in &args.trust {
        text += &trusted(other).map_err(Failure::refused)?;
    }
    write_certificates(path, &text).map_err(Failure::refused)?;
    Ok(format!(
        "wrote {}: certificate of node {node} for {} days; restart the node or run `quorate key reload`",
        path.display(),
        args.days
    ))
}
