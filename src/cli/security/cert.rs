//! `quorate cert`: makes the certificates by which the nodes of a group know each other on their connections.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate::error::{EXIT_DONE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::frame::locations::{RecordId, is_id};
use quorate::runtime::config::Settings;
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{
    Authority, GuardKey, LocationCaller, Trust, location_order, trusted, write_certificates,
};
use serde_json::Map;

use crate::cli::flags::ConfigFlags;

/// Days that a certificate is good for.
pub(crate) const DAYS: u32 = 3650;
/// How long the group may take to know a new site.
const PATIENCE: Duration = Duration::from_secs(10);

/// Makes the certificates by which nodes know each other on TCP connections: an `authority` for the group, and one for each
/// `node`
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Makes a new authority: a private key that no node needs, and its certificate
    Authority(AuthorityArgs),
    /// Writes the file `keys.certificate` of this configuration's node: a new key, and a certificate for it
    Node(NodeArgs),
    /// Writes a file by which edges of locations know the nodes of this group; there is no secret in it
    Trust(AuthorityArgs),
    /// Writes all that the edge of a new location needs into a new folder, and has the running group know its secret
    Site(SiteArgs),
}

#[derive(clap::Args)]
pub(crate) struct SiteArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// Id of the location; it is created unless it is there, without a secret
    location: String,
    /// Folder to make; it must not exist
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct AuthorityArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// File to write; it must not exist
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// File of the authority that vouches for the node
    #[arg(long, value_name = "FILE")]
    authority: PathBuf,
    /// File of another authority that the node is to trust, while certificates of both are in use
    #[arg(long, value_name = "FILE")]
    trust: Vec<PathBuf>,
    /// Days that the certificate is good for
    #[arg(long, value_name = "N", default_value_t = DAYS,
          value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,
}

pub(crate) fn run(args: &Args) -> u8 {
    let config = match args {
        Args::Authority(AuthorityArgs { config, .. })
        | Args::Trust(AuthorityArgs { config, .. })
        | Args::Site(SiteArgs { config, .. })
        | Args::Node(NodeArgs { config, .. }) => config,
    };
    let settings = match config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let written = match args {
        Args::Authority(AuthorityArgs { to, .. }) => authority(&settings, to),
        Args::Trust(AuthorityArgs { to, .. }) => trust(&settings, to),
        Args::Site(args) => site(args, &settings),
        Args::Node(args) => {
            let Some(path) = &settings.keys.certificate else {
                complain(&"keys.certificate is not set: it names the file that is to be written");
                return EXIT_USAGE;
            };
            node(args, &settings, path)
        }
    };
    match written {
        Ok(text) => with_stdout(|out| {
            writeln!(out, "{text}")?;
            Ok(EXIT_DONE)
        }),
        Err(why) => {
            complain(&why);
            EXIT_FINDINGS
        }
    }
}

fn authority(settings: &Settings, to: &Path) -> Result<String, String> {
    if to.exists() {
        return Err(format!("{}: exists already; nothing was written", to.display()));
    }
    let made = Authority::new(settings.group.id)?;
    write_certificates(to, &made.text()).map_err(|error| error.to_string())?;
    Ok(format!("{} is an authority; keep it where no node is", to.display()))
}

fn trust(settings: &Settings, to: &Path) -> Result<String, String> {
    let own = settings.keys.certificate.as_ref();
    let own = own.ok_or("keys.certificate is not set: it names the file with the authorities")?;
    let text = Trust::text_with_members(own, settings).map_err(|error| error.to_string())?;
    write_certificates(to, &text).map_err(|error| error.to_string())?;
    Ok(format!("{}: for the edges of this group's locations", to.display()))
}

fn site(args: &SiteArgs, settings: &Settings) -> Result<String, String> {
    let SiteArgs { location, to, .. } = args;
    let id = RecordId::new(location).filter(is_id);
    let id = id.ok_or_else(|| format!("{location:?} is no id of a location"))?;
    let caller = LocationCaller::new(&settings.node.admin_socket, PATIENCE);
    let found = caller.find("location", location).map_err(|error| error.to_string())?;
    if !found["verifier"].is_null() {
        return Err(format!("location {id:?} has a secret: `quorate location secret` replaces it"));
    }
    let made = DirBuilder::new().mode(0o700).create(to);
    made.map_err(|error| format!("{}: {error}; nothing was written", to.display()))?;
    let [secret, authorities, guard] =
        ["secret", "trust.pem", "guard.key"].map(|name| to.join(name));
    let mut flags = format!("--secret-file {} --trust {}", secret.display(), authorities.display());
    let mut write = || {
        trust(settings, &authorities)?;
        if let Some(all) = &settings.edge.guard_key {
            GuardKey::read(all)?.of(id)?.write(&guard)?;
            flags = format!("{flags} --guard-key {}", guard.display());
        }
        let (what, after) = found["entry"].as_u64().map_or(("create", 0), |entry| ("edit", entry));
        let order = location_order(what, ("location", location), after, Map::new());
        caller.change_with_secret(order, &secret, &mut |_| {}).map_err(|error| error.to_string())
    };
    write().inspect_err(|_| {
        if !secret.exists() {
            let _ = fs::remove_dir_all(to); // so that it can be tried again
        }
    })?;
    let run = format!("quorate edge {id} {flags} --data-dir DIR --nodes NODE=IP:PORT,…");
    Ok(format!("take {} to the edge, and there:\n  {run}", to.display()))
}

fn node(args: &NodeArgs, settings: &Settings, path: &Path) -> Result<String, String> {
    let failed = |error: quorate::runtime::CertificateFileError| error.to_string();
    let authority = Authority::read(&args.authority, settings.group.id).map_err(failed)?;
    let node = settings.node.id;
    let mut text = authority.certify(node, SystemTime::now(), args.days)?;
    for other in &args.trust {
        text += &trusted(other).map_err(failed)?;
    }
    write_certificates(path, &text).map_err(failed)?;
    Ok(format!(
        "{}: node {node} for {} days, from its next start or reload on",
        path.display(),
        args.days
    ))
}
