//! `quorate key`: changes the keys of a group while it runs.

use std::path::Path;

use quorate::error::{EXIT_DONE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::runtime::config::Settings;
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{draw_key, read_keys, write_keys};
use quorate::stream::keys::{KeyKind, Keyring};

use crate::cli::cluster::status::request;
use crate::cli::flags::ConfigFlags;

/// Changes the keys that vouch for datagrams, without a stop: `add` a key and have all nodes `reload`, `use` it and reload,
/// `remove` the old one and reload
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Puts a new key into the key file, behind the others: accepted, not used yet
    Add(KindArgs),
    /// Has datagrams signed with this key of the key file from the next reload on
    Use(KeyArgs),
    /// Takes a key that does not sign out of the key file
    Remove(KeyArgs),
    /// Has the running node read its key file and its certificate again, as SIGHUP does
    Reload(ConfigFlags),
    /// Prints what clients elsewhere need: a key file with the keys of clients only
    Clients(ConfigFlags),
}

/// Which file, and which kind of key.
#[derive(clap::Args)]
pub(crate) struct KindArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// A key that clients have too, not one among the nodes
    #[arg(long)]
    client: bool,
}

/// Which key.
#[derive(clap::Args)]
pub(crate) struct KeyArgs {
    /// Its number
    id: u8,
    #[command(flatten)]
    of: KindArgs,
}

impl KindArgs {
    fn kind(&self) -> KeyKind {
        if self.client { KeyKind::Client } else { KeyKind::Group }
    }
}

pub(crate) fn run(args: &Args) -> u8 {
    match args {
        Args::Add(args) => change(args, |keys, kind| {
            let id = (1..=u8::MAX).find(|&id| keys.find(kind, id).is_none()).unwrap_or(1);
            let key = draw_key(kind, id).map_err(|error| error.to_string())?;
            keys.add(key).map_err(|fault| fault.to_string())?;
            Ok(format!("{} key {id} is new", kind.name()))
        }),
        Args::Use(KeyArgs { id, of }) => change(of, |keys, kind| {
            if !keys.put_first(kind, *id) {
                return Err(format!("there is no {} key {id}", kind.name()));
            }
            Ok(format!("{} key {id} signs", kind.name()))
        }),
        Args::Remove(KeyArgs { id, of }) => change(of, |keys, kind| {
            if keys.signer(kind).is_some_and(|key| key.id == *id) {
                return Err(format!("{} key {id} signs: use another one first", kind.name()));
            }
            if !keys.remove(kind, *id) {
                return Err(format!("there is no {} key {id}", kind.name()));
            }
            Ok(format!("{} key {id} is gone", kind.name()))
        }),
        Args::Reload(config) => with_file(config, |settings, _| reload(settings)),
        Args::Clients(config) => with_file(config, |_, path| {
            let keys = read_keys(path, &[KeyKind::Client]).map_err(|error| error.to_string())?;
            Ok(keys.text(&[KeyKind::Client]).trim_end().to_owned())
        }),
    }
}

/// Changes the key file, and says what it is like now.
fn change(
    args: &KindArgs,
    edit: impl FnOnce(&mut Keyring, KeyKind) -> Result<String, String>,
) -> u8 {
    with_file(&args.config, |_, path| {
        let mut keys = read_keys(path, &[]).map_err(|error| error.to_string())?;
        let done = edit(&mut keys, args.kind())?;
        write_keys(path, &keys).map_err(|error| error.to_string())?;
        Ok(format!("{done}; {} is to be on every node before they reload it", path.display()))
    })
}

/// Does something with the key file of a configuration, and prints what came of it.
fn with_file(
    config: &ConfigFlags,
    act: impl FnOnce(&Settings, &Path) -> Result<String, String>,
) -> u8 {
    let settings = match config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let Some(path) = settings.keys.file.clone() else {
        complain(&"keys.file is not set: the datagrams of this group have no tags");
        return EXIT_USAGE;
    };
    match act(&settings, &path) {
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

fn reload(settings: &Settings) -> Result<String, String> {
    let socket = &settings.node.admin_socket;
    let answer = request(socket, "reload-keys").map_err(|error| error.text(socket))?;
    match answer["error"].as_str() {
        Some(why) => Err(why.to_owned()),
        None => Ok(format!(
            "keys in use: group {}, client {}; certificate until {}",
            answer["group"], answer["client"], answer["certificate_until"]
        )),
    }
}
